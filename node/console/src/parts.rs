//! Parts that several pages have: blocks, tables, figures, statuses and times.

use maud::{Html, html};
use prost_types::Timestamp;
use quorus_proto::v1::{Principal, RunStatus, StepStatus};
use quorus_text as text;
use tonic::Status;

use crate::{params::Params, zone};

/// The meaning of a status: it determines the colour and the icon. The status is always shown as a word, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Good,
    Bad,
    /// Needs attention, or can become a problem.
    Unsure,
    /// Work is in progress.
    Busy,
    /// Waits for a worker, a time or a signal.
    Waiting,
    /// Waits for a person.
    Approval,
    /// Waits for its next attempt.
    Retrying,
    /// Is compensated, or was.
    Undone,
    Paused,
    /// Has not begun.
    Pending,
    Skipped,
    /// Neither good nor bad, such as a cancelled run.
    Quiet,
}

impl Tone {
    /// The class in the style sheet.
    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Bad => "bad",
            Self::Unsure | Self::Retrying | Self::Paused => "unsure",
            Self::Busy => "busy",
            Self::Waiting => "waiting",
            Self::Approval => "approval",
            Self::Undone => "undone",
            Self::Pending | Self::Skipped | Self::Quiet => "soft",
        }
    }

    /// The name of the icon. In a drawing, `<use href="#i-NAME">` shows it.
    pub(super) fn symbol(self) -> &'static str {
        match self {
            Self::Retrying => "retry",
            Self::Paused => "paused",
            Self::Pending => "pending",
            Self::Skipped => "skipped",
            Self::Quiet => "quiet",
            _ => self.class(),
        }
    }

    pub(super) fn icon(self) -> Html {
        icon(self.symbol())
    }
}

/// An icon of `assets/symbols.svg`, in the colour of the text. Screen readers skip it.
pub(super) fn icon(name: &str) -> Html {
    html! { svg class="icon" aria-hidden="true" { use href={ "#i-" (name) } {} } }
}

/// Reads HTML without consuming it, which maud does not offer.
pub(crate) trait Fragment {
    fn source(&self) -> String;

    fn is_empty(&self) -> bool {
        self.source().is_empty()
    }
}

impl Fragment for Html {
    fn source(&self) -> String {
        self.clone().into_string()
    }
}

/// The first row of a page: its title, and its buttons.
pub(super) fn heading(title: &str, actions: &Html) -> Html {
    html! { div class="heading" { h1 { (title) } @if !actions.is_empty() { div class="actions" { (actions) } } } }
}

/// A block of a page. The script replaces each block by itself when its content has changed, so `id` must be unique.
pub(super) fn block(id: &str, title: &str, content: &Html) -> Html {
    updated_block(true, id, title, content)
}

/// Like [`block`]. The script requests a page again only if it has a block for which `is_live` is true.
pub(super) fn updated_block(is_live: bool, id: &str, title: &str, content: &Html) -> Html {
    html! { section id=(id) data-live[is_live] { h2 { (title) } (content) } }
}

/// The summary at the top of a page: a few words in a frame, and the reasons.
pub(super) fn verdict(tone: Tone, words: &str, reasons: &[Html]) -> Html {
    framed(tone, words, reasons, true)
}

/// Like [`verdict`], for a page that is not updated automatically.
pub(super) fn result(tone: Tone, words: &str, reasons: &[Html]) -> Html {
    framed(tone, words, reasons, false)
}

fn framed(tone: Tone, words: &str, reasons: &[Html], is_live: bool) -> Html {
    html! {
        section id="verdict" class={ "verdict " (tone.class()) } data-live[is_live] {
            strong { (tone.icon()) (words) }
            @if !reasons.is_empty() { ul { @for reason in reasons { li { (reason) } } } }
        }
    }
}

/// A form for the parameter `field`, which filters a page. The key `/` moves the focus to it. `help` can be empty.
pub(super) fn search(params: &Params, page: &str, field: &str, (label, example): (&str, &str), help: &Html) -> Html {
    let has_help = !help.is_empty();
    html! {
        form class="choose" action=(page) {
            @for (name, value) in params.except(&[field, "page"]) { input type="hidden" name=(name) value=(value); }
            label for="filter" { (label) }
            input id="filter" class="long" type="search" name=(field) value=(params.get(field)) autocomplete="off" spellcheck="false"
                placeholder=(example) aria-describedby=[has_help.then_some("filter-help")];
            button { "Find" }
        }
        @if has_help { p id="filter-help" class="quiet" { (help) } }
    }
}

/// Boxes with a number and its name.
pub(super) fn facts(facts: &[(Html, impl AsRef<str>)]) -> Html {
    html! { ul class="facts" { @for (value, name) in facts { li { b { (value) } (name.as_ref()) } } } }
}

/// A table. Screen readers announce the caption. The first link of each row can be reached with the keys j and k.
pub(super) fn table(caption: &str, headers: &[&str], rows: &[Vec<Html>]) -> Html {
    // On a narrow screen, the rows of a table with few columns are shown as cards. Wider tables are scrolled.
    let class = if (3..=7).contains(&headers.len()) { "cards" } else { "wide" };
    html! {
        div class="scroll" {
            table class=(class) {
                caption { (caption) }
                thead { tr { @for header in headers { th scope="col" { (header) } } } }
                tbody {
                    @for row in rows {
                        tr { @for (cell, header) in row.iter().zip(headers) { td data-label=(header) { (cell) } } }
                    }
                }
            }
        }
    }
}

/// A table of names and values. Pairs without a value are left out.
pub(super) fn pairs(caption: &str, pairs: Vec<(&str, Html)>) -> Html {
    html! {
        table class="pairs" {
            caption { (caption) }
            tbody {
                @for (name, value) in pairs.iter().filter(|(_, value)| !value.is_empty()) {
                    tr { th scope="row" { (name) } td { (value) } }
                }
            }
        }
    }
}

/// A word with the icon and the colour of its tone.
pub(super) fn badge(tone: Tone, word: &str) -> Html {
    html! { span class={ "badge " (tone.class()) } { (tone.icon()) (word) } }
}

pub(super) fn run_tone(status: RunStatus) -> Tone {
    match status {
        RunStatus::Succeeded => Tone::Good,
        RunStatus::Failed | RunStatus::Failing | RunStatus::Terminated => Tone::Bad,
        RunStatus::NeedsAttention => Tone::Unsure,
        RunStatus::Compensating => Tone::Undone,
        RunStatus::Running => Tone::Busy,
        RunStatus::Queued => Tone::Waiting,
        RunStatus::Cancelled | RunStatus::Cancelling | RunStatus::Unspecified => Tone::Quiet,
    }
}

pub(super) fn step_tone(status: StepStatus) -> Tone {
    match status {
        StepStatus::Succeeded => Tone::Good,
        StepStatus::Failed => Tone::Bad,
        StepStatus::BackingOff => Tone::Retrying,
        StepStatus::Leased | StepStatus::Running => Tone::Busy,
        StepStatus::Queued | StepStatus::Waiting | StepStatus::Awaiting => Tone::Waiting,
        StepStatus::Pending | StepStatus::Unspecified => Tone::Pending,
        StepStatus::Skipped => Tone::Skipped,
        StepStatus::Cancelled => Tone::Quiet,
    }
}

pub(super) fn run_badge(status: RunStatus) -> Html {
    badge(run_tone(status), &quorus_views::states::run_status(status))
}

/// A point in time. The script replaces it by its age, such as `5m ago`, so the words around it must fit both.
pub(super) fn when(time: Option<&Timestamp>) -> Html {
    html! { @if time.is_some() { time datetime=(text::time(time).replace(' ', "T")) { (zone::time(time)) } } }
}

/// A point in time in the zone that the visitor has chosen, with its label.
pub(super) fn moment(time: Option<&Timestamp>) -> Html {
    html! { (zone::time(time)) }
}

/// How long something took. If it has not ended, the script shows the time since its begin.
pub(super) fn duration(from: Option<&Timestamp>, to: Option<&Timestamp>) -> Html {
    match text::between(from, to) {
        Some(span) => html! { (text::span(span)) },
        None if to.is_none() && from.is_some() => {
            html! { time data-going datetime=(text::time(from).replace(' ', "T")) { "since " (zone::time(from)) } }
        }
        None => Html::default(),
    }
}

/// Who paused a schedule, a trigger or a queue, or drained a worker, when and why.
pub(super) fn switched(since: Option<&Timestamp>, by: Option<&Principal>, reason: &str) -> Html {
    html! { "by " (by.map_or("", |by| &by.subject)) " " (when(since)) @if !reason.is_empty() { ": " (reason) } }
}

/// Links to the first and the next part of a list on a page. `field` is the parameter with the page token.
pub(super) fn pages(params: &Params, (page, field): (&str, &str), next: &str, (first, more): (&str, &str)) -> Html {
    html! {
        div class="pages" {
            @if !params.get(field).is_empty() { a class="button" href=(params.with(field, "").link(page)) { (first) } }
            @if !next.is_empty() { a class="button" href=(params.with(field, next).link(page)) rel="next" { (more) } }
        }
    }
}

/// Says how many entries of a list did not fit into the answer of the API.
pub(super) fn left_out(count: u32) -> Html {
    html! { @if count > 0 { p class="quiet" { (count) " more are left out." } } }
}

/// A note in place of a part of the page that could not be read.
pub(super) fn missing(status: &Status) -> Html {
    // A missing permission is no fault.
    let class = if status.code() == tonic::Code::PermissionDenied { "quiet" } else { "unsure" };
    html! { p class=(class) { "This part can't be shown: " (with_code(status.message())) } }
}

/// A message in which backticks enclose code.
pub(super) fn with_code(message: &str) -> Html {
    if message.matches('`').count() % 2 == 1 {
        return html! { (message) };
    }
    html! { @for (number, part) in message.split('`').enumerate() { @if number % 2 == 1 { code { (part) } } @else { (part) } } }
}

pub(super) fn is_web_address(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

/// A link to another site, such as a runbook. Texts that are no HTTP addresses stay texts.
pub(super) fn web_link(address: &str) -> Html {
    html! { @if is_web_address(address) { a href=(address) rel="noreferrer" { (address) } } @else { (address) } }
}

/// A plain text, as a table cell or a reason.
pub(super) fn plain(text: &str) -> Html {
    html! { (text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_a_word_with_an_icon() {
        let text = run_badge(RunStatus::NeedsAttention).into_string();
        assert!(text.contains("#i-unsure") && text.ends_with("</svg>needs attention</span>"), "{text}");
    }

    #[test]
    fn markup_in_texts_is_escaped() {
        let text = table("<i>", &["a<b"], &[vec![plain("<script>alert(1)</script>")]]).into_string();
        assert!(text.contains("&lt;script&gt;alert(1)&lt;/script&gt;") && !text.contains("<script"), "{text}");
        assert!(text.contains("<caption>&lt;i&gt;</caption>") && text.contains(r#"data-label="a&lt;b""#), "{text}");
    }

    #[test]
    fn only_an_address_of_the_web_is_a_link() {
        assert!(web_link("https://example.org/<it>").into_string().contains(r#"href="https://example.org/&lt;it&gt;""#));
        assert_eq!(web_link("javascript:alert(1)").into_string(), "javascript:alert(1)");
    }

    #[test]
    fn times_can_be_read_by_people_and_by_the_script() {
        let at = |seconds: i64| Timestamp { seconds: 1_764_014_401 + seconds, nanos: 0 };
        assert_eq!(when(Some(&at(0))).into_string(), r#"<time datetime="2025-11-24T20:00:01Z">2025-11-24 20:00:01Z</time>"#);
        assert_eq!(duration(Some(&at(0)), Some(&at(4))).into_string(), "4.0s");
        assert!(duration(Some(&at(0)), None).into_string().ends_with(">since 2025-11-24 20:00:01Z</time>"));
        assert_eq!((when(None).into_string(), duration(None, None).into_string()), (String::new(), String::new()));
    }
}
