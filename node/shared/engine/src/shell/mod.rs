//! Puts values into the text of a shell command in such a way that they stay data.
//!
//! Each value becomes an environment variable, and the text refers to it: `echo ${input.version}`
//! becomes `echo ${QUORUS_VALUE_1}`. How the variable is written depends on its position. In single
//! quotes, for example, nothing is expanded, so the quotes are closed before the variable and
//! opened again after it.
//!
//! Invariant: the text does not depend on the values, so no value can change what the shell reads
//! as code. There are two exceptions, [`Script::numbers`] and [`Piece::Word`]. There, values that
//! could be read as code are refused. If this parser misreads a command, a value may be garbled,
//! but is never executed.
//!
//! `reader` parses commands, words and quotes, `here` parses here-documents, and `nested` knows the
//! programs that execute text as code. `failures` finds failures that a script would hide.

mod failures;
mod here;
mod nested;
pub(crate) mod python;
mod reader;

use std::collections::BTreeSet;

pub(crate) use failures::Hidden;
use reader::Reader;

/// A part of a command as the user wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// A character of the text.
    Char(char),
    /// A value at this position, by its number.
    Value(usize),
}

/// A part of the command that the shell gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    /// Text that is passed on unchanged.
    Text(String),
    /// The variable that holds the value. The shell expands it.
    Variable(usize),
    /// The value itself, for positions where the shell expands no variable: in the name of a
    /// variable and in `{1..9}`. It may contain only letters, digits, `_` and `-`.
    Word(usize),
}

/// A parsed command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Script {
    /// The text of the command in pieces.
    pub(crate) pieces: Vec<Piece>,
    /// Values in shell arithmetic. Some shells execute an index there, as in `a[$(command)]`, so
    /// only numbers and operators are allowed.
    pub(crate) numbers: BTreeSet<usize>,
    /// Values that a program executes as code, with the program's name.
    pub(crate) code: BTreeSet<(usize, &'static str)>,
    /// Failures that the script would hide.
    pub(crate) hidden: Hidden,
}

/// Parses the text of a command. This never fails: invalid syntax is left for the shell to refuse.
pub(crate) fn read(units: &[Unit]) -> Script {
    Reader::new(units, 0).script()
}

/// For a command that runs without a shell, given word by word: the values that its program
/// executes as code.
pub(crate) fn code_in_list(words: &[Vec<Unit>]) -> Vec<(usize, &'static str)> {
    nested::code(&words.iter().map(|units| nested::Word::new(units)).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a test text in which `<1>` stands for the value 1. In the result, `<1>` is the
    /// variable and `<1!>` the value itself.
    fn script(text: &str) -> (String, Script) {
        let mut units = Vec::new();
        let mut rest = text;
        while let Some(c) = rest.chars().next() {
            let value = rest.strip_prefix('<').and_then(|rest| rest.split_once('>')).and_then(|(n, rest)| Some((n.parse().ok()?, rest)));
            if let Some((value, after)) = value {
                units.push(Unit::Value(value));
                rest = after;
            } else {
                units.push(Unit::Char(c));
                rest = &rest[c.len_utf8()..];
            }
        }
        let script = read(&units);
        let shown = script.pieces.iter().map(|piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Variable(value) => format!("<{value}>"),
            Piece::Word(value) => format!("<{value}!>"),
        });
        (shown.collect(), script)
    }

    #[test]
    fn a_variable_is_written_as_its_place_needs_it() {
        for (text, expected) in [
            ("echo <1> \"<2>\"", "echo <1> \"<2>\""),
            ("echo 'a <1> b'", "echo 'a '\"<1>\"' b'"),
            ("echo $'a\\' <1> b'", "echo $'a\\' '\"<1>\"$' b'"),
            ("echo \\<1> \"\\<1>\" '\\<1>'", "echo <1> \"\\\\<1>\" '\\'\"<1>\"''"),
            ("# don't <1>\necho '<1>'", "# don't <1>\necho ''\"<1>\"''"),
            ("echo a#b'<1>'", "echo a#b''\"<1>\"''"),
            ("echo \"it's $(echo '<1>') \\\" '<2>'\"", "echo \"it's $(echo ''\"<1>\"'') \\\" '<2>'\""),
            ("$(case x in (a) b;; x) echo '<1>';; esac) '<2>'", "$(case x in (a) b;; x) echo ''\"<1>\"'';; esac) ''\"<2>\"''"),
            ("echo \"`echo \\\"<1>\\\" '<1>' \\\\\\\\`\"", "echo \"$(echo \"<1>\" ''\"<1>\"'' \\\\)\""),
            ("echo `echo a` '`' <1>", "echo `echo a` '`' <1>"),
            ("echo \"${A:-'<1>'}\" ${A:-'<1>'} \"${A#'<1>'}\"", "echo \"${A:-'<1>'}\" ${A:-''\"<1>\"''} \"${A#''\"<1>\"''}\""),
            ("X_<1>=<2> Y=a_<1>= echo ${X_<1>} X_<1>=3", "X_<1!>=<2> Y=a_<1>= echo ${X_<1!>} X_<1>=3"),
            ("for i in {1..<1>}; do echo {<1>,b}; done", "for i in {1..<1!>}; do echo {<1>,b}; done"),
        ] {
            assert_eq!(script(text).0, expected, "{text}");
        }
    }

    #[test]
    fn a_here_document_that_expands_nothing_becomes_one_that_expands_values_alone() {
        for (text, expected) in [
            ("cat <<E >f\n'<1>' $A \\$B\nE\necho '<1>'", "cat <<E >f\n'<1>' $A \\$B\nE\necho ''\"<1>\"''"),
            ("cat <<'E'; x\n'<1>' $A \\ `b`\nE\necho '<1>'", "cat <<E; x\n'<1>' \\$A \\\\ \\`b\\`\nE\necho ''\"<1>\"''"),
            ("cat <<-\\E\n\t<1>\n\tE\n<1>", "cat <<-E\n\t<1>\nE\n<1>"),
            ("cat <<'a b'\n<1>\na b\n<1>", "cat <<QUORUS_END\n<1>\nQUORUS_END\n<1>"),
            ("cat <<'E'\n$A\nE\n'<1>'", "cat <<'E'\n$A\nE\n''\"<1>\"''"),
            ("cat <<A <<'B'\n$(echo '<1>')\nA\n$<2>\nB\n", "cat <<A <<B\n$(echo ''\"<1>\"'')\nA\n\\$<2>\nB\n"),
            ("cat <<< '<1>'", "cat <<< ''\"<1>\"''"),
        ] {
            assert_eq!(script(text).0, expected, "{text}");
        }
    }

    #[test]
    fn values_in_arithmetic_are_known() {
        let numbers = |text: &str| script(text).1.numbers.into_iter().collect::<Vec<_>>();
        assert_eq!(numbers("echo $((<1> + (2 * <2>))) <3> $( (echo <4>) )"), [1, 2]);
        assert_eq!(numbers("((<1> > 1)) && ((echo <2>) ; echo) && [[ <3> -gt \"<4>\" && <5> == a ]]"), [1, 3, 4]);
        assert_eq!(numbers("let a=<1>; echo ${A:<2>} ${A:-<3>} ${A[<4>]}"), [1, 2, 4]);
    }

    #[test]
    fn who_reads_text_as_code_is_known() {
        let code = |text: &str| script(text).1.code.into_iter().collect::<Vec<_>>();
        assert_eq!(code("sh -c 'echo <1>' sh <2>; sh script -c <3>"), [(1, "sh")]);
        assert_eq!(code("sudo /bin/bash -eo pipefail -c \"echo <1> $(cat <2>)\" 2>&1"), [(1, "bash")]);
        assert_eq!(code("if eval \"a <1>\"; then A=1 eval b <2>; fi; echo eval <3>"), [(1, "eval"), (2, "eval")]);
        assert_eq!(code("ssh -i <1> -p 22 <2> 'rm <3>' <4>; trap 'rm <5>' EXIT"), [(3, "ssh"), (4, "ssh"), (5, "trap")]);
        assert_eq!(code("python3 -c \"print('<1>')\"; perl -ne 'x <2>' <3>"), [(1, "python3"), (2, "perl")]);
        assert_eq!(
            code("ssh host bash -s <<E\n<1>\nE\nssh host 'cat >f' <<E\n<2>\nE\nbash <<E\n<3>\nE\ncat <<E\n<4>\nE\n"),
            [(1, "ssh"), (3, "bash")]
        );
        assert_eq!(code("echo \"$(sh -c '<1>')\" <2>"), [(1, "sh")]);
    }

    #[test]
    fn arithmetic_of_any_depth_needs_little_stack_and_takes_only_numbers() {
        let text = format!("{}<1>{} + <2>)) <3>", "$((".repeat(20_000), "))".repeat(19_999));
        let reader = std::thread::Builder::new().stack_size(256 * 1024).spawn(move || script(&text).1.numbers);
        assert_eq!(reader.unwrap().join().unwrap(), BTreeSet::from([1, 2]));
    }

    #[test]
    fn no_text_takes_long_or_needs_much_stack() {
        for part in ["(", "((", "$((", "$(", "`", "\\`", "\"$(", "\"${a:-", "${a#", "'", "<<a\n", "<<'a'\n<1>", "case a in ", "{1..", "[[ "]
        {
            for text in [part.repeat(20_000), format!("{}<1>{}", part.repeat(10_000), ")".repeat(20_000))] {
                let (shown, _) = script(&text);
                assert!(shown.len() + 3 >= text.len(), "{part}");
            }
        }
        let assignment = "a".repeat(500_000) + &"=".repeat(500_000);
        assert!(script(&assignment).0 == assignment);
    }
}
