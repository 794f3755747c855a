//! Changes that a page offers: as buttons for visitors who may make them, and as commands for all others.

use maud::{Markup, html};
use quorus_proto::v1;
use quorus_spec::text;

use crate::{params::Params, visitor::Visitor};

/// A change that a page offers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Offer {
    /// The value of the form's field `change`.
    pub(super) change: &'static str,
    /// The text on the button.
    pub(super) label: String,
    /// A description of the change.
    pub(super) about: &'static str,
    /// True if the visitor has to enter a reason.
    pub(super) needs_reason: bool,
    /// The command line that makes the same change as the button.
    pub(super) command: String,
}

impl Offer {
    /// Creates an offer whose button is labelled with the name of the change.
    pub(super) fn new(change: &'static str, about: &'static str, command: String) -> Self {
        Self { change, label: change.to_owned(), about, needs_reason: false, command }
    }
}

/// Several buttons for changes in one form.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// The address to which the form is sent. Its parameters are those of the page that is shown afterwards.
    pub(super) address: String,
    /// Hidden fields of the form.
    pub(super) fields: Vec<(&'static str, String)>,
    /// Further fields that the visitor fills in.
    pub(super) questions: Markup,
    pub(super) offers: Vec<Offer>,
}

impl Offers {
    /// Shows the buttons. If `why_not` gives a reason why the visitor can't use them, shows the reason and the
    /// commands instead.
    pub(super) fn show(&self, why_not: Option<&str>) -> Markup {
        match why_not {
            None => self.form(),
            Some(why) => self.commands(why),
        }
    }

    fn form(&self) -> Markup {
        let needs_reason = self.offers.iter().any(|offer| offer.needs_reason);
        html! {
            form class="choose" method="post" action=(self.address) {
                @for (name, value) in &self.fields { input type="hidden" name=(name) value=(value); }
                // The Enter key in a field presses the first button. With several buttons, it must not choose one.
                @if self.offers.len() > 1 { button disabled hidden {} }
                (self.questions)
                label for="reason" { "Reason" }
                input id="reason" class="long" name="reason" maxlength="1000" autocomplete="off" required[needs_reason];
                @for offer in &self.offers {
                    // Browsers demand the reason only for buttons without `formnovalidate`.
                    button name="change" value=(offer.change) title=(offer.about) formnovalidate[needs_reason && !offer.needs_reason] {
                        (offer.label)
                    }
                }
            }
        }
    }

    fn commands(&self, why: &str) -> Markup {
        html! {
            p class="quiet" { (why) }
            ul class="commands" { @for offer in &self.offers { li { (offer.about) ": " code { (offer.command) } } } }
        }
    }
}

/// Links for changing everything that a filter finds. Each change has a name and a description.
pub(super) fn for_all(params: &Params, filter: &str, changes: impl IntoIterator<Item = (&'static str, &'static str)>) -> Markup {
    let link = |change: &str| params.elsewhere().with("change", change).with("filter", filter).link("bulk");
    html! { @for (change, about) in changes { a href=(link(change)) title=(about) { (change) } " " } }
}

/// Why the visitor can't call a method of the API from the console, such as `PauseQueue`. `None` if the visitor can.
pub(super) async fn why_not(visitor: &Visitor, params: &Params, method: &str) -> Option<String> {
    if let Some(why) = visitor.read_only {
        return Some(why.to_owned());
    }
    let check = v1::CheckAccessRequest { verb: method.to_owned(), namespace: params.namespace().to_owned(), who: String::new() };
    match visitor.api.access().check_access(check).await {
        Ok(answer) => Some(answer.into_inner()).filter(|answer| !answer.allowed).map(|answer| answer.reason),
        Err(status) => Some(status.message().to_owned()),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permitted_visitors_get_buttons_and_others_get_commands() {
        let skip = Offer { needs_reason: true, ..Offer::new("discard", "forget it", "quorus deadletters discard r".to_owned()) };
        let offers = Offers {
            address: "deadletters?id=r".to_owned(),
            fields: vec![("uid", "a1".to_owned())],
            offers: vec![Offer::new("redrive", "do it again", "quorus deadletters redrive r".to_owned()), skip],
            ..Offers::default()
        };
        let form = offers.show(None).into_string();
        for part in [
            r#"action="deadletters?id=r""#,
            r#"name="uid" value="a1""#,
            "<button disabled hidden>",
            r#"value="redrive" title="do it again" formnovalidate>redrive<"#,
            r#"value="discard" title="forget it">discard<"#,
            " required>",
        ] {
            assert!(form.contains(part), "{part} is not in {form}");
        }
        let commands = offers.show(Some("This console is read-only.")).into_string();
        assert!(commands.contains("read-only") && commands.contains("<code>quorus deadletters redrive r</code>"), "{commands}");
        assert!(!commands.contains("<form"), "{commands}");
    }

    #[test]
    fn commands_name_the_namespace_of_the_page() {
        assert_eq!((in_namespace(&Params::default()), in_namespace(&Params::parse("namespace=shop"))), (String::new(), " -n shop".into()));
    }
}
