//! A field of a dialog, and the option that stands for it in the command.

use maud::{Html, html};
use quorus_text as text;

use crate::parts::icon;

/// A field that the visitor fills in.
#[derive(Clone, Debug, Default)]
pub(crate) struct Question {
    name: &'static str,
    label: &'static str,
    /// The option of the command, such as `--reason`. Empty for an argument without an option.
    option: &'static str,
    kind: Kind,
    is_required: bool,
    value: String,
    hint: String,
}

#[derive(Clone, Debug, Default)]
enum Kind {
    #[default]
    Line,
    Lines,
    /// Lines, each of which repeats the option.
    Repeated,
    Check,
    /// The values with their labels.
    Choice(Vec<(String, String)>),
}

impl Question {
    /// A field for one line.
    pub(crate) fn text(name: &'static str, label: &'static str, option: &'static str) -> Self {
        Self { name, label, option, ..Self::default() }
    }

    /// A field for several lines.
    pub(crate) fn lines(name: &'static str, label: &'static str, option: &'static str) -> Self {
        Self { kind: Kind::Lines, ..Self::text(name, label, option) }
    }

    /// An option that is repeated for each line of a field.
    pub(crate) fn repeated(name: &'static str, option: &'static str) -> Self {
        Self { kind: Kind::Repeated, ..Self::text(name, "", option) }
    }

    /// A checkbox for an option without a value.
    pub(crate) fn check(name: &'static str, label: &'static str, option: &'static str) -> Self {
        Self { kind: Kind::Check, ..Self::text(name, label, option) }
    }

    /// A choice between values, each with its label. The first one is chosen.
    pub(crate) fn choice(name: &'static str, label: &'static str, option: &'static str, choices: Vec<(String, String)>) -> Self {
        let value = choices.first().map(|(value, _)| value.clone()).unwrap_or_default();
        Self { kind: Kind::Choice(choices), value, ..Self::text(name, label, option) }
    }

    pub(super) fn reason(is_required: bool) -> Self {
        Self { is_required, ..Self::text("reason", "Reason", "--reason") }
    }

    pub(crate) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub(crate) fn filled(self, value: impl Into<String>) -> Self {
        Self { value: value.into(), ..self }
    }

    /// Adds a line of help below the field.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn is_check(&self) -> bool {
        matches!(self.kind, Kind::Check)
    }

    /// Shows the field. With `has_focus`, it gets the focus when its dialog opens.
    pub(super) fn show(&self, has_focus: bool) -> Html {
        let Self { name, label, is_required, value, .. } = self;
        let caption = html! { span { (label) @if !is_required { " " span class="optional" { "optional" } } } };
        html! {
            label class={ "question" @if self.is_check() { " check" } } {
                @match &self.kind {
                    Kind::Line => {
                        (caption)
                        input name=(name) value=(value) autocomplete="off" required[*is_required] autofocus[has_focus];
                    }
                    Kind::Lines | Kind::Repeated => {
                        (caption)
                        textarea name=(name) rows="3" spellcheck="false" required[*is_required] autofocus[has_focus] { (value) }
                    }
                    Kind::Check => {
                        input name=(name) type="checkbox" value="true" checked[!value.is_empty()];
                        span { (label) }
                    }
                    Kind::Choice(choices) => {
                        span { (label) }
                        select name=(name) autofocus[has_focus] {
                            @for (choice, label) in choices { option value=(choice) selected[choice == value] { (label) } }
                        }
                    }
                }
                @if !self.hint.is_empty() { small { (self.hint) } }
            }
        }
    }

    /// What the command has in place of a required value that is not filled in yet.
    fn placeholder(&self) -> Option<String> {
        self.is_required.then(|| if self.name == "reason" { "TEXT".to_owned() } else { self.name.to_uppercase() })
    }

    /// The part of the command for the value. `forms.js` has the same rules.
    fn argument(&self) -> String {
        if matches!(self.kind, Kind::Repeated) {
            let lines = self.value.lines().map(str::trim).filter(|line| !line.is_empty());
            return lines.map(|line| Self::text(self.name, "", self.option).filled(line).argument()).collect();
        }
        let word = if self.value.is_empty() { self.placeholder() } else { Some(text::shell_word(&self.value)) };
        let Some(word) = word else { return String::new() };
        // A value that begins with a dash must not be read as an option.
        match (&self.kind, self.option, self.value.starts_with('-')) {
            (Kind::Check, option, _) => format!(" {option}"),
            (_, "", false) => format!(" {word}"),
            (_, "", true) => format!(" -- {word}"),
            (_, option, false) => format!(" {option} {word}"),
            (_, option, true) => format!(" {option}={word}"),
        }
    }
}

/// A command with the options for the questions, and a button that copies it.
pub(crate) fn command_line(command: &str, questions: &[Question]) -> Html {
    let (arguments, options): (Vec<_>, Vec<_>) = questions.iter().partition(|question| question.option.is_empty());
    html! {
        div class="command-line" {
            code {
                (command)
                @for question in options.iter().chain(&arguments) {
                    span data-field=(question.name) data-option=(question.option) data-placeholder=[question.placeholder()] { (question.argument()) }
                }
            }
            button type="button" title="Copy the command" { (icon("copy")) span { "Copy" } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offer::words;

    #[test]
    fn a_shell_reads_each_value_as_one_word() {
        let line = |note: &str, reason: &str| {
            let questions = [
                Question::lines("text", "Note", "").required().filled(note),
                Question::check("incident", "Incident", "--incident"),
                Question::reason(false).filled(reason),
            ];
            words(&command_line("quorus x", &questions)).trim_end_matches("Copy").to_owned()
        };
        assert_eq!(line("", ""), "quorus x TEXT");
        assert_eq!(line("it's $HOME", "ok"), r#"quorus x --reason ok "it's "'$HOME'"#);
        assert_eq!(line("-1", "-2"), "quorus x --reason=-2 -- -1");
    }
}
