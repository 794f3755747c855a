//! Finds the programs of a script whose failure `sh` would not report: those before a `|`, and those that another line follows.
//!
//! This is only for warnings. In doubt, it finds nothing.

use super::nested::{VALUE, Word};

/// Commands that don't fail in practice, or that only steer the script.
const HARMLESS: [&str; 31] = [
    ":", "true", "echo", "printf", "sleep", "date", "pwd", "hostname", "uname", "id", "whoami", "seq", "yes", "export", "readonly",
    "local", "set", "unset", "shift", "umask", "trap", "read", "wait", "for", "case", "break", "continue", "exit", "return", "function",
    "head",
];

/// What was found in a whole script.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Hidden {
    /// The first program after whose failure the script goes on.
    pub(crate) line: Option<String>,
    /// The first program whose failure a pipe hides.
    pub(crate) pipe: Option<String>,
    /// True after `set -e`.
    stops: bool,
    /// True in a condition, where failures are expected.
    is_tested: bool,
    /// The program that has ended the last `$(...)`.
    substituted: Option<String>,
}

/// What follows a simple command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// A line break, `;` or the end.
    Line,
    Pipe,
    /// `&&`, `||` or `&`.
    Other,
}

/// The state of one list of commands.
#[derive(Default)]
pub(super) struct List {
    /// The last program. Its failure is hidden if another command follows.
    last: Option<String>,
    /// The program before the last `|`, until the end of its pipe is known.
    piped: Option<String>,
    /// The program whose output the current command assigns.
    assigned: Option<String>,
    is_negated: bool,
    was_tested: bool,
}

impl Hidden {
    pub(super) fn begin(&self) -> List {
        List { was_tested: self.is_tested, ..List::default() }
    }

    pub(super) fn end(&mut self, list: List) {
        (self.is_tested, self.substituted) = (list.was_tested, list.last);
    }

    /// Notes a keyword, an assignment or `;;`.
    pub(super) fn mark(&mut self, list: &mut List, word: &str) {
        match word {
            "if" | "while" | "until" | "done" => self.go_on(list),
            "elif" | "else" | "}" | ";;" => list.last = None,
            "!" => list.is_negated = true,
            _ if word.contains('=') => list.assigned = self.substituted.take(),
            _ => {}
        }
        match word {
            "if" | "elif" | "while" | "until" => self.is_tested = true,
            "then" | "do" => self.is_tested = list.was_tested,
            _ => {}
        }
    }

    /// Notes a simple command that has ended.
    pub(super) fn command(&mut self, list: &mut List, words: &[Word], next: Next) {
        let (name, assigned) = (words.first().map(|word| word.text.as_str()), list.assigned.take());
        self.substituted = None;
        if name.is_none() && assigned.is_none() {
            list.piped.take_if(|_| next == Next::Other);
            return;
        }
        // After `exit`, the author has chosen the result.
        if matches!(name, Some("exit" | "return")) {
            list.last = None;
        }
        self.go_on(list);
        let is_option = |word: &Word| word.text == "errexit" || (word.text.starts_with('-') && word.text.contains('e'));
        self.stops |= name == Some("set") && words.iter().any(is_option);
        // `cat` alone copies its input, and a word before `{` names a function.
        let is_harmless =
            |name: &&str| HARMLESS.contains(name) || (*name == "cat" && words.len() == 1) || words.iter().any(|word| word.text == "{");
        let program = name.map_or(assigned, |name| Some(name).filter(|name| !is_harmless(name)).map(|name| name.replace(VALUE, "${...}")));
        let is_expected = self.is_tested || list.is_negated;
        if next == Next::Pipe {
            list.piped = list.piped.take().or(program);
            return;
        }
        // `grep` fails if the program before it has written nothing.
        let piped = list.piped.take().filter(|_| next == Next::Line && !is_expected && name != Some("grep"));
        self.pipe = self.pipe.take().or(piped);
        list.last = program.filter(|_| next == Next::Line && !is_expected && !self.stops);
        list.is_negated = false;
    }

    fn go_on(&mut self, list: &mut List) {
        self.line = self.line.take().or(list.last.take());
    }
}

#[cfg(test)]
mod tests {
    use crate::shell::{Unit, read};

    #[test]
    fn failures_that_sh_would_hide_are_found() {
        for (text, line, pipe) in [
            ("cd a\nrm -r b", "cd", ""),
            ("a=$(curl x); echo $a", "curl", ""),
            ("for h in a b; do ssh $h; done", "ssh", ""),
            ("if a; then b; else c; fi; d", "c", ""),
            ("set -eu\ndump |\n gzip >f\nls", "", "dump"),
            ("echo \"$(curl x | jq .)\"", "", "curl"),
            ("echo a; sleep 1; x=1\nmake\n", "", ""),
            ("a && b || c", "", ""),
            ("a || exit 1\nb || true\nc &\nd; exit 1", "", ""),
            ("if a | b; then c; elif d; then e; else f; fi", "", ""),
            ("case a in a) b;; c) d;; esac", "", ""),
            ("echo a | b", "", ""),
            ("a | grep -q b", "", ""),
            ("cat <<E | b\nc\nd\nE\n", "", ""),
            ("until a; do sleep 1; done; ! b | c; d 2>&1", "", ""),
            ("f() {\n a\n}\nf", "", ""),
        ] {
            let hidden = read(&text.chars().map(Unit::Char).collect::<Vec<_>>()).hidden;
            assert_eq!((hidden.line.unwrap_or_default().as_str(), hidden.pipe.unwrap_or_default().as_str()), (line, pipe), "{text}");
        }
    }
}
