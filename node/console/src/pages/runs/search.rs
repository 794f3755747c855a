//! Shows why a search has found a run, and how far it has searched.

use maud::{Html, html};
use quorus_engine::Timestamp;
use quorus_node_state::{
    query::{self, Condition},
    store::RunCursor,
};
use quorus_proto::{time::timestamp, v1};
use quorus_text as text;

use crate::parts::moment;

/// How many characters before and after a word are shown.
const BEFORE: usize = 24;
const AFTER: usize = 120;

/// What a filter asks for that a row of the list does not always show.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// In lower case.
    words: Vec<String>,
    /// The names of search values.
    values: Vec<String>,
}

impl Search {
    /// A filter with a mistake asks for nothing.
    pub(super) fn of(filter: &str) -> Self {
        let mut search = Self::default();
        for condition in query::parse("", filter, Timestamp(0)).unwrap_or_default().conditions {
            match condition {
                Condition::Word(word) => search.words.push(word.text().to_owned()),
                Condition::SearchValue { name, .. } => search.values.push(name),
                _ => {}
            }
        }
        search
    }

    pub(super) fn has_words(&self) -> bool {
        !self.words.is_empty()
    }

    /// The characters of a text, each with whether it is a part of a word.
    fn found(&self, text: &str) -> Vec<(char, bool)> {
        let mut found: Vec<_> = text.chars().map(|letter| (letter, false)).collect();
        let letters: Vec<_> = text.chars().map(lower).collect();
        for word in self.words.iter().map(|word| word.chars().collect::<Vec<_>>()).filter(|word| !word.is_empty()) {
            for (at, _) in letters.windows(word.len()).enumerate().filter(|(_, part)| *part == word) {
                found[at..at + word.len()].iter_mut().for_each(|(_, is_found)| *is_found = true);
            }
        }
        found
    }

    /// A text in which the words are marked.
    pub(super) fn marked(&self, text: &str) -> Html {
        marked(&self.found(text))
    }

    /// The part of a text around the first word in it.
    fn excerpt(&self, text: &str) -> Html {
        let found = self.found(&text::brief(text, usize::MAX));
        let first = found.iter().position(|(_, is_found)| *is_found).unwrap_or(0);
        let (from, until) = (first.saturating_sub(BEFORE), found.len().min(first + AFTER));
        html! { @if from > 0 { "…" } (marked(&found[from..until])) @if until < found.len() { "…" } }
    }

    /// The search values, labels and errors that have the words. Words in the id or the workflow are marked there.
    pub(super) fn reasons(&self, run: &v1::Run) -> Vec<Html> {
        let has = |text: &str, word: &String| text.chars().map(lower).collect::<String>().contains(word.as_str());
        let mut left: Vec<_> = self.words.iter().filter(|word| !has(&run.run_id, word) && !has(&run.workflow, word)).collect();
        let error = text::failure(run.failure.as_ref());
        let values = run.search.iter().filter(|_| !run.data_hidden).map(|(name, value)| (name.as_str(), value, self.values.contains(name)));
        let labels = run.labels.iter().map(|(name, value)| (name.as_str(), value, false));
        let mut reasons = Vec::new();
        for (name, text, is_named) in values.chain(labels).chain([("error", &error, false)]) {
            let before = left.len();
            left.retain(|word| !has(text, word));
            if is_named || left.len() < before {
                reasons.push(html! { (name) ": " (self.excerpt(text)) });
            }
        }
        // Lists don't have these failures.
        reasons.extend((!left.is_empty()).then(|| html! { "found in a failure that was repaired, or that needs attention" }));
        reasons
    }
}

fn lower(letter: char) -> char {
    if letter == 'ς' { 'σ' } else { letter.to_lowercase().next().unwrap_or(letter) }
}

fn marked(found: &[(char, bool)]) -> Html {
    html! {
        @for part in found.chunk_by(|one, next| one.1 == next.1) {
            @let text: String = part.iter().map(|(letter, _)| letter).collect();
            @if part[0].1 { mark { (text) } } @else { (text) }
        }
    }
}

/// Says how far a search has come. `next` is the token of the next page.
pub(super) fn reach(next: &str) -> Html {
    html! {
        @match RunCursor::from_token(next) {
            Some(cursor) => { "Searched back to the runs of " (moment(Some(&timestamp(cursor.started_at.0)))) "." }
            None => { "Searched back to the oldest run." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_says_which_of_its_texts_have_the_words() {
        let message = format!("step sync failed: {} Connection <refused>", "x".repeat(300));
        let run = v1::Run {
            run_id: "patch-fleet".into(),
            search: [("customer".into(), "Müller".into())].into(),
            failure: Some(v1::Failure { r#type: "ExitCode".into(), message, ..Default::default() }),
            ..Default::default()
        };
        let reasons = |filter: &str| Search::of(filter).reasons(&run).into_iter().map(Html::into_string).collect::<Vec<_>>();
        assert_eq!(Search::of("FLEET").marked(&run.run_id).into_string(), "patch-<mark>fleet</mark>");
        assert_eq!(reasons("fleet MÜLL"), ["customer: <mark>Müll</mark>er"]);
        assert_eq!(reasons("search.customer=M*"), ["customer: Müller"]);
        let error = format!("error: …{} <mark>Connection</mark> &lt;<mark>refused</mark>&gt;", "x".repeat(BEFORE - 1));
        assert_eq!(reasons("connection refused"), [error]);
        assert!(reasons("timeout")[0].contains("repaired"));
    }

    #[test]
    fn an_unfinished_search_names_the_time_that_it_has_reached() {
        let token = format!("{:x}.a1", 1_764_014_400_000_i64);
        assert_eq!(reach(&token).into_string(), "Searched back to the runs of 2025-11-24 20:00:00Z.");
    }
}
