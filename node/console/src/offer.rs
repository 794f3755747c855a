//! Changes that a page offers. Each is a button that opens a dialog. The dialog says what will happen, takes the
//! reason, and shows the command that does the same. Visitors who may not make a change get only the command.
//!
//! Dialogs are popovers, so they need no script. `question.rs` has their fields, and `refusal.rs` the page for a
//! refused change. `subject.rs` has parts of the pages around them. `forms.js` adds comfort: commands follow the fields, and a refusal is shown in the dialog.

mod question;
mod refusal;
mod subject;

use maud::{Html, html};
use quorus_proto::v1;
use quorus_text as text;
use tonic::Status;

pub(super) use self::{
    question::{Question, command_line},
    refusal::{form_again, refused},
    subject::{chosen, gauge},
};
use crate::{
    answer::fingerprint,
    params::Params,
    parts::{Fragment as _, icon, with_code},
    visitor::Visitor,
};

/// A change that a page offers.
#[derive(Clone, Debug, Default)]
pub(super) struct Offer {
    /// The value of the form's field `change`.
    pub(super) change: &'static str,
    /// The text on the button.
    pub(super) label: String,
    /// The heading of the dialog, such as `Retry release-7`. Empty for the label.
    pub(super) title: String,
    /// The text on the button that sends the form. Empty for the label.
    pub(super) confirm: String,
    /// What the change does, as one sentence.
    pub(super) about: &'static str,
    /// What it does to this subject, in detail.
    pub(super) effects: Html,
    /// The fields of the dialog, without the reason.
    pub(super) questions: Vec<Question>,
    /// Hidden fields that only this change has.
    pub(super) fields: Vec<(&'static str, String)>,
    /// True if the visitor has to enter a reason.
    pub(super) needs_reason: bool,
    /// True if the API records no reason for this change.
    pub(super) has_no_reason: bool,
    /// The command line that makes the same change, without the options for the questions and the reason.
    pub(super) command: String,
    /// The address of a page that asks, in place of the dialog.
    pub(super) page: Option<String>,
    /// The address to which the form is sent, if it is not that of the other offers.
    pub(super) address: Option<String>,
    /// True if the form changes nothing yet, but leads to a page that asks again.
    pub(super) asks_again: bool,
    pub(super) look: Look,
    /// True if the button is in the menu "More".
    pub(super) is_rare: bool,
    /// Why the visitor can't make this change, although they may be able to make others.
    pub(super) why_not: Option<String>,
}

/// The look of a button.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Look {
    #[default]
    Plain,
    /// The change that most visitors want.
    Primary,
    /// A change that stops or undoes work.
    Danger,
}

impl Offer {
    /// Creates an offer whose button is labelled with the name of the change.
    pub(super) fn new(change: &'static str, about: &'static str, command: String) -> Self {
        Self { change, label: change.to_owned(), about, command, ..Self::default() }
    }

    pub(super) fn labelled(self, label: impl Into<String>) -> Self {
        Self { label: label.into(), ..self }
    }

    pub(super) fn titled(self, title: impl Into<String>) -> Self {
        Self { title: title.into(), ..self }
    }

    pub(super) fn primary(self) -> Self {
        Self { look: Look::Primary, ..self }
    }

    pub(super) fn danger(self) -> Self {
        Self { look: Look::Danger, ..self }
    }

    pub(super) fn without_reason(self) -> Self {
        Self { has_no_reason: true, ..self }
    }

    /// Adds a field to the dialog, and its option to the command.
    pub(super) fn ask(mut self, question: Question) -> Self {
        self.questions.push(question);
        self
    }

    /// All fields, with the reason as the last one.
    fn asked(&self) -> Vec<Question> {
        self.questions.iter().cloned().chain((!self.has_no_reason).then(|| Question::reason(self.needs_reason))).collect()
    }

    /// The text, or the label if it is empty.
    fn or_label(&self, text: &str) -> String {
        capital(if text.is_empty() { &self.label } else { text })
    }

    fn class(&self) -> Option<&'static str> {
        match self.look {
            Look::Plain => None,
            Look::Primary => Some("primary"),
            Look::Danger => Some("danger"),
        }
    }

    /// The button that sends the form.
    fn submit(&self, skips_checks: bool) -> Html {
        html! {
            button name="change" value=(self.change) class=(if self.look == Look::Danger { "primary danger" } else { "primary" })
                formnovalidate[skips_checks] { (self.or_label(&self.confirm)) }
        }
    }
}

/// The changes that a page offers for one subject.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// The address to which the forms are sent. Its parameters are those of the page that is shown afterwards.
    pub(super) address: String,
    /// Hidden fields of each form.
    pub(super) fields: Vec<(&'static str, String)>,
    /// Fields that all changes share. With these, the form is always [in the page](Offers::in_page).
    pub(super) questions: Html,
    pub(super) offers: Vec<Offer>,
}

impl Offers {
    /// Shows the buttons with their dialogs. If `why_not` gives a reason why the visitor can't use them, one button
    /// leads to the reason and the commands.
    pub(super) fn show(&self, why_not: Option<&str>) -> Html {
        if !self.questions.is_empty() {
            return self.in_page(why_not);
        }
        let (denied, allowed): (Vec<_>, Vec<_>) = self.offers.iter().partition(|offer| why_not.is_some() || offer.why_not.is_some());
        let (mut rare, mut common): (Vec<&Offer>, Vec<&Offer>) = allowed.iter().partition(|offer| offer.is_rare);
        if rare.len() == 1 {
            common.append(&mut rare);
        }
        html! {
            @if !self.offers.is_empty() {
                div class="offers" {
                    @for offer in &common { (self.button(offer)) }
                    @if let Some(first) = rare.first() {
                        (menu(&format!("more-{}", self.id(first)), "More", &html! { @for offer in &rare { (self.button(offer)) } }))
                    }
                    @if let Some(first) = denied.first() {
                        @let id = format!("commands-{}", self.id(first));
                        button type="button" popovertarget=(id) data-offer="commands" { (icon("code")) "Commands" }
                        (dialog(&id, "Commands", &commands(why_not.or(first.why_not.as_deref()).unwrap_or_default(), &denied)))
                    }
                    @for offer in allowed.iter().filter(|offer| offer.page.is_none()) {
                        (dialog(&self.id(offer), &offer.or_label(&offer.title), &self.form(offer)))
                    }
                }
            }
        }
    }

    /// Shows one form for all changes, without a dialog. This is for pages that exist to ask for the change.
    pub(super) fn in_page(&self, why_not: Option<&str>) -> Html {
        if let Some(why) = why_not {
            return html! { div class="asking" { (commands(why, &self.offers.iter().collect::<Vec<_>>())) } };
        }
        let Some(strictest) = self.offers.iter().max_by_key(|offer| offer.needs_reason) else { return Html::default() };
        html! {
            form class="asking" method="post" action=(self.address) {
                (self.hidden(strictest))
                // The Enter key in a field presses the first button. With several buttons, it must not choose one.
                @if self.offers.len() > 1 { button disabled hidden {} }
                (self.questions)
                @for question in strictest.asked() { (question.show(false)) }
                @for offer in self.offers.iter().filter(|offer| !offer.command.is_empty()) { (command_line(&offer.command, &offer.asked())) }
                div class="buttons" {
                    // Browsers demand the reason only for buttons without `formnovalidate`.
                    @for offer in &self.offers { (offer.submit(strictest.needs_reason && !offer.needs_reason)) }
                }
            }
        }
    }

    /// The id of the dialog. It stays the same when the page is updated.
    fn id(&self, offer: &Offer) -> String {
        format!("{}-{}", offer.change, fingerprint(format!("{} {}", self.address, offer.command).as_bytes()))
    }

    fn button(&self, offer: &Offer) -> Html {
        let (label, about) = (capital(&offer.label), sentence(offer.about));
        html! {
            @match &offer.page {
                Some(page) => a class="button" href=(page) title=(about) data-offer=(offer.change) { (label) },
                None => button type="button" class=[offer.class()] popovertarget=(self.id(offer)) title=(about) data-offer=(offer.change) { (label) },
            }
        }
    }

    fn hidden(&self, offer: &Offer) -> Html {
        let typed: Vec<_> = offer.asked().iter().filter(|question| !question.is_check()).map(Question::name).collect();
        html! {
            @for (name, value) in self.fields.iter().chain(&offer.fields) { input type="hidden" name=(name) value=(value); }
            input type="hidden" name=(refusal::TYPED) value=(typed.join(" "));
        }
    }

    fn form(&self, offer: &Offer) -> Html {
        let asked = offer.asked();
        // A checkbox does not get the focus: a typed space would change it.
        let focused = asked.iter().position(|question| !question.is_check());
        html! {
            form method="post" action=(offer.address.as_ref().unwrap_or(&self.address)) data-asks-again[offer.asks_again] {
                (self.hidden(offer))
                p { (sentence(offer.about)) }
                (offer.effects)
                @for (number, question) in asked.iter().enumerate() { (question.show(Some(number) == focused)) }
                (command_line(&offer.command, &asked))
                p class="refusal" role="alert" hidden {}
                div class="buttons" {
                    button type="button" popovertarget=(self.id(offer)) popovertargetaction="hide" { "Back" }
                    (offer.submit(false))
                }
            }
        }
    }
}

fn dialog(id: &str, title: &str, content: &Html) -> Html {
    html! {
        dialog id=(id) class="offer" popover aria-label=(title) {
            div class="title" {
                div role="heading" aria-level="2" { (title) }
                button type="button" class="close" popovertarget=(id) popovertargetaction="hide" aria-label="Close" { (icon("close")) }
            }
            (content)
        }
    }
}

/// A button that opens a list of buttons or links.
fn menu(id: &str, label: &str, entries: &Html) -> Html {
    html! {
        button type="button" class="opens-menu" popovertarget=(id) data-offer="more" { (label) (icon("down")) }
        div id=(id) class="offer-menu" popover { (entries) }
    }
}

fn commands(why: &str, offers: &[&Offer]) -> Html {
    html! {
        p class="quiet" { (with_code(why)) }
        ul class="commands" { @for offer in offers { li { (sentence(offer.about)) (command_line(&offer.command, &offer.asked())) } } }
    }
}

/// The text with a capital letter at its beginning.
pub(super) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}

/// The text with a capital letter and a full stop.
pub(super) fn sentence(text: &str) -> String {
    format!("{}.", capital(text.trim_end_matches('.')))
}

/// A menu for changing all runs that a filter finds. Each change has a name and a description.
pub(super) fn for_all(params: &Params, filter: &str, changes: impl IntoIterator<Item = (&'static str, &'static str)>) -> Html {
    for_all_of("Change all", params, filter, changes)
}

/// Like [`for_all`], with another text on the button.
pub(super) fn for_all_of(
    label: &str,
    params: &Params,
    filter: &str,
    changes: impl IntoIterator<Item = (&'static str, &'static str)>,
) -> Html {
    let link = |change: &str| params.elsewhere().with("change", change).with("filter", filter).link("bulk");
    let entries = html! { @for (change, about) in changes { a href=(link(change)) { (capital(change)) small { (about) } } } };
    html! { div class="offers" { (menu(&format!("all-{}", fingerprint(label.as_bytes())), label, &entries)) } }
}

/// The changes that begin and end an override. `command` is the command without its options, and `subject` is what
/// is overridden, such as `calendar freeze`. [`lasts`] reads the form.
pub(super) fn overrides(command: &str, subject: &str, about: &'static str, is_overridden: bool) -> Vec<Offer> {
    let lasts = Question::text("lasts", "For how long", "--for").required().filled("1h").hint("Such as 30m or 2h, at most 7d.");
    let begin = Offer::new("override", about, command.to_owned()).titled(format!("Override {subject}")).ask(lasts);
    let end = Offer::new("end", "end the override before its time", format!("{command} --end")).without_reason();
    let end = end.labelled("End override").titled(format!("End the override of {subject}"));
    [Offer { needs_reason: true, ..begin.danger() }].into_iter().chain(is_overridden.then_some(end)).collect()
}

/// How long the override of a form lasts. `None` if the form ends an override.
pub(super) fn lasts(fields: &Params) -> Result<Option<prost_types::Duration>, Status> {
    let wrong = |error: quorus_language::DurationError| Status::invalid_argument(format!("{error}; {}", error.hint));
    match fields.get("change") {
        "override" => quorus_language::parse_duration(fields.get("lasts").trim()).map(Some).map_err(wrong),
        "end" => Ok(None),
        _ => Err(unknown()),
    }
}

/// The error for a form with an unknown change.
pub(super) fn unknown() -> Status {
    Status::invalid_argument("The form names no change that this version knows. Nothing was changed.")
}

/// The id of the request for a form. It is the same if the form is sent twice, so a double click makes one change. It
/// differs if two people send different values from the same page.
pub(super) fn request_id(fields: &Params) -> String {
    match fields.get("request") {
        "" => String::new(),
        _ => format!("console-{}", fingerprint(fields.text().as_bytes())),
    }
}

/// Why the visitor can't call a method of the API from the console, such as `PauseQueue`. `None` if the visitor can.
pub(super) async fn why_not(visitor: &Visitor, params: &Params, method: &str) -> Option<String> {
    if let Some(why) = visitor.read_only {
        return Some(why.to_owned());
    }
    denial(visitor, params, method).await.unwrap_or_else(|status| Some(status.message().to_owned()))
}

/// Why the roles of the visitor don't permit a method of the API. `None` if they do.
pub(super) async fn denial(visitor: &Visitor, params: &Params, method: &str) -> Result<Option<String>, Status> {
    let check = v1::CheckAccessRequest { verb: method.to_owned(), namespace: params.namespace().to_owned(), who: String::new() };
    let answer = visitor.api.access().check_access(check).await?.into_inner();
    Ok((!answer.allowed).then_some(answer.reason))
}

/// What the roles of a visitor permit in a namespace. Links to the pages for other changes are left out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Permitted {
    pub(super) start: bool,
    pub(super) repair: bool,
    pub(super) approve: bool,
}

impl Permitted {
    pub(super) const ALL: Self = Self { start: true, repair: true, approve: true };

    /// A check that fails hides nothing. The page for the change then shows the error.
    pub(super) async fn read(visitor: &Visitor, params: &Params) -> Self {
        if visitor.name.is_empty() {
            return Self::ALL;
        }
        let may = async |method: &str| !matches!(denial(visitor, params, method).await, Ok(Some(_)));
        let (start, repair, approve) = tokio::join!(may("StartRun"), may("CancelRun"), may("ApproveStep"));
        Self { start, repair, approve }
    }
}

/// The principal in requests for changes. An open cluster records it as it is. A secure cluster ignores it, and
/// records the verified caller.
pub(super) fn principal() -> Option<v1::Principal> {
    Some(v1::Principal { subject: "console".to_owned(), ..v1::Principal::default() })
}

/// The option for the namespace in a suggested command, such as ` -n shop`. Empty for the default namespace.
pub(super) fn in_namespace(params: &Params) -> String {
    text::namespace_option(params.namespace())
}

/// The text of markup without its tags, as people read it.
#[cfg(test)]
pub(super) fn words(markup: &Html) -> String {
    let text: String = markup.source().split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect();
    text.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offers() -> Offers {
        let discard = Offer { needs_reason: true, ..Offer::new("discard", "forget it", "quorus deadletters discard r".to_owned()) };
        Offers {
            address: "deadletters?id=r".to_owned(),
            fields: vec![("uid", "a1".to_owned())],
            offers: vec![Offer::new("redrive", "do it again", "quorus deadletters redrive r".to_owned()), discard.danger()],
            ..Offers::default()
        }
    }

    #[test]
    fn a_button_only_opens_the_dialog_that_asks() {
        let text = offers().show(None).into_string();
        let (buttons, dialogs) = text.split_once("<dialog").unwrap();
        assert!(
            buttons.contains(r#"<button type="button" class="danger" popovertarget="discard-"#) && !buttons.contains("<form"),
            "{text}"
        );
        for part in [r#"action="deadletters?id=r""#, r#"name="uid" value="a1""#, r#"value="discard" class="primary danger""#, "Forget it."]
        {
            assert!(dialogs.contains(part), "{part} is not in {dialogs}");
        }
        assert_eq!(dialogs.matches(" required").count(), 1, "only a discard needs a reason");
    }

    #[test]
    fn visitors_get_commands_for_the_changes_that_they_may_not_make() {
        let shown = offers().show(Some("This console is read-only."));
        assert!(
            words(&shown).contains("read-only") && words(&shown).contains("quorus deadletters discard r --reason TEXT"),
            "{}",
            shown.source()
        );
        assert!(!shown.source().contains("<form"), "{}", shown.source());
        let mut some = offers();
        some.offers[1].why_not = Some("no role".to_owned());
        let text = some.show(None).into_string();
        assert!(text.contains(r#"value="redrive""#) && !text.contains(r#"value="discard""#) && text.contains("no role"), "{text}");
    }

    #[test]
    fn in_a_shared_form_the_enter_key_chooses_no_change() {
        let text = offers().in_page(None).into_string();
        assert!(
            text.contains("<button disabled hidden>") && text.contains("formnovalidate>Redrive<") && !text.contains("<dialog"),
            "{text}"
        );
    }

    #[test]
    fn only_the_same_form_is_the_same_request() {
        let id = |form: &str| request_id(&Params::parse(form));
        assert_eq!(id("request=7&change=annotate&text=a"), id("text=a&request=7&change=annotate"));
        assert_ne!(id("request=7&change=annotate&text=a"), id("request=7&change=annotate&text=b"));
        assert_eq!(id("change=fire"), "", "without an id of the page, each form is a new request");
    }

    #[test]
    fn commands_name_the_namespace_of_the_page() {
        assert_eq!((in_namespace(&Params::default()), in_namespace(&Params::parse("namespace=shop"))), (String::new(), " -n shop".into()));
    }
}
