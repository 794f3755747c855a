//! Suggests a correction for a command line that can't be parsed.

use clap::{
    Command,
    error::{ContextKind, ContextValue, ErrorKind},
};

use super::names;
use crate::output::text::shell_word;

/// Maximum number of commands that a suggestion names.
const SUGGESTIONS_MAX: usize = 3;

/// Commands of `quorusd` that people look for here.
const OF_QUORUSD: [&str; 6] = ["accept-copy", "backup verify", "dev", "recover", "serve", "trust adopt"];

const SECRET_VALUES: &str = "the cluster stores no values of secrets. For `${secrets.db_password}`, start the worker with the variable \
    QUORUS_SECRET_DB_PASSWORD, or with the file db_password in its --secrets-dir. For an `http` step, give the variable to the nodes";

/// A suggestion what to type instead. `None` if there is none. `arguments` are those after the
/// program's name.
pub(crate) fn hint(error: &clap::Error, cli: &Command, arguments: &[String]) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    match error.kind() {
        ErrorKind::UnknownArgument => {
            let given = text(ContextKind::InvalidArg).filter(|given| names::is_file(given))?;
            let takes_file = |command: &Command| command.get_arguments().any(|argument| argument.get_long() == Some("file"));
            called_subcommand(cli, arguments).filter(|command| takes_file(command))?;
            let place = arguments.iter().position(|argument| argument == given)?;
            let mut meant: Vec<String> = arguments.iter().map(|argument| shell_word(argument)).collect();
            let files = arguments[place..].iter().take_while(|argument| !argument.starts_with('-') && names::is_file(argument)).count();
            for word in meant.iter_mut().skip(place).take(files.max(1)) {
                word.insert_str(0, "-f ");
            }
            Some(format!("files are given with -f: `quorus {}`", meant.join(" ")))
        }
        ErrorKind::InvalidSubcommand => {
            let given = text(ContextKind::InvalidSubcommand)?;
            let typed = format!(" {} ", arguments.join(" "));
            let is_typed = |command: &&&str| command.split(' ').next_back() == Some(given) && typed.contains(&format!(" {command} "));
            if let Some(command) = OF_QUORUSD.iter().find(is_typed) {
                return Some(format!("did you mean `quorusd {command}`?"));
            }
            if ["set", "add", "create", "put"].iter().any(|verb| given == *verb && typed.contains(&format!(" secrets {verb} "))) {
                return Some(SECRET_VALUES.to_owned());
            }
            let mut all = Vec::new();
            paths(cli, "quorus", &mut all);
            let has = |name: &str| all.iter().any(|(_, names)| names.iter().any(|known| known == name));
            // The subcommand exists under another command, or has a similar name there. clap itself
            // suggests similar names of the same command.
            let is_suggested = |name: &&str| match error.get(ContextKind::SuggestedSubcommand) {
                Some(ContextValue::String(suggested)) => suggested == name,
                Some(ContextValue::Strings(suggested)) => suggested.iter().any(|suggested| suggested == name),
                _ => false,
            };
            let verbs = || all.iter().flat_map(|(_, names)| names.iter().map(String::as_str));
            let near = || names::nearest(given, verbs()).filter(|name| !is_suggested(name));
            let meant = if has(given) { Some(given) } else { near() }?;
            let places = all.iter().filter(|(_, names)| names.iter().any(|name| name == meant)).map(|(path, _)| format!("`{path}`"));
            let places: Vec<String> = places.take(SUGGESTIONS_MAX).collect();
            Some(format!("did you mean {}?", places.join(" or ")))
        }
        _ => None,
    }
}

/// The subcommand that the arguments call. `None` if they call none.
fn called_subcommand<'c>(cli: &'c Command, arguments: &[String]) -> Option<&'c Command> {
    let deepest = arguments.iter().fold(cli, |command, argument| command.find_subcommand(argument).unwrap_or(command));
    (deepest.get_name() != cli.get_name()).then_some(deepest)
}

/// Lists all subcommands with their paths and names. Those of `runs` come first, because people
/// mean them most often.
fn paths(command: &Command, path: &str, all: &mut Vec<(String, Vec<String>)>) {
    let mut below: Vec<&Command> = command.get_subcommands().filter(|command| command.get_name() != "help").collect();
    below.sort_by_key(|command| command.get_name() != "runs");
    for command in below {
        let path = format!("{path} {}", command.get_name());
        let names = std::iter::once(command.get_name()).chain(command.get_all_aliases()).map(str::to_owned);
        all.push((path.clone(), names.collect()));
        paths(command, &path, all);
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    fn hint(line: &str) -> Option<String> {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let error = Cli::command().try_get_matches_from(std::iter::once("quorus").chain(line.split(' '))).unwrap_err();
        super::hint(&error, &Cli::command(), &arguments)
    }

    #[test]
    fn a_file_without_its_flag_is_told_where_it_belongs() {
        assert_eq!(hint("validate release.yaml").as_deref(), Some("files are given with -f: `quorus validate -f release.yaml`"));
        assert_eq!(hint("validate a.json b.json").as_deref(), Some("files are given with -f: `quorus validate -f a.json -f b.json`"));
        assert_eq!(hint("apply -y a.yaml").as_deref(), Some("files are given with -f: `quorus apply -y -f a.yaml`"));
        assert_eq!(hint("workflows list release.yaml"), None, "it takes no file");
        assert_eq!(hint("validate release"), None);
    }

    #[test]
    fn a_verb_without_its_noun_is_told_where_it_is() {
        assert_eq!(hint("logs r1").as_deref(), Some("did you mean `quorus runs logs`?"));
        assert_eq!(hint("cancle r1").as_deref(), Some("did you mean `quorus runs cancel`?"));
        assert_eq!(hint("delete x").unwrap().matches("` or `").count(), SUGGESTIONS_MAX - 1);
        assert_eq!(hint("backup verify file:///b").as_deref(), Some("did you mean `quorusd backup verify`?"));
        assert_eq!(hint("serve").as_deref(), Some("did you mean `quorusd serve`?"));
        assert_eq!(hint("rns list"), None, "clap says it");
        assert_eq!(hint("nonsense"), None);
    }
}
