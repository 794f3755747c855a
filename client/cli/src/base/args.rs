//! Options that every command has, and parsers for values that several commands use.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::{
    Arg, ArgMatches, Args, Command, ValueEnum,
    builder::{PossibleValue, StringValueParser, TypedValueParser},
};
use quorus_sdk::{Connect, DEFAULT_ENDPOINT, Encryption, Secrets, Tls, exit_code, v1::Principal};
use quorus_secrets::SecretLocation;

use super::{failure::Failure, names, read};
use crate::{
    output::text,
    security::login::Session,
    tools::context::{Context, Contexts},
};

/// Prefix of the places of keys that are in Vault.
pub(crate) const VAULT: &str = "vault:";

/// The format in which results are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    /// For people
    #[default]
    Table,
    /// For programs
    Json,
    /// For both
    Yaml,
}

/// The value of `--output`: the formats, and variants that only some commands know. Other commands
/// use the format that the variant belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// For people
    #[default]
    Table,
    /// For people, with all columns
    Wide,
    /// For programs
    Json,
    /// For programs, a line for each, as they come
    Jsonl,
    /// For both
    Yaml,
}

/// When the output has colours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    /// On a terminal, unless NO_COLOR is set
    #[default]
    Auto,
    Always,
    Never,
}

/// The zone in which texts for people show times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Times {
    #[default]
    Utc,
    Local,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Globals {
    /// Nodes to ask, as host:port; several separated by commas allow failover [default: those of the context, else http://127.0.0.1:7401]
    #[arg(long, global = true, env = "QUORUS_ENDPOINTS", value_delimiter = ',', value_name = "LIST", hide_env_values = true)]
    pub(crate) endpoints: Vec<String>,
    /// File with the certificate of the cluster, for endpoints with https:// [default: that of the context]
    #[arg(long, global = true, env = "QUORUS_CA_FILE", value_name = "FILE", hide_env_values = true)]
    pub(crate) ca_file: Option<PathBuf>,
    /// Hash of the root's key, instead of --ca-file; `quorus trust status` shows it
    #[arg(long, global = true, env = "QUORUS_CA_HASH", value_name = "HASH", hide_env_values = true)]
    pub(crate) ca_hash: Option<String>,
    /// Region whose nodes to ask first [default: that of the context]
    #[arg(long, global = true, env = "QUORUS_REGION", value_name = "NAME", hide_env_values = true)]
    pub(crate) region: Option<String>,
    /// Context to take endpoints and namespace from [default: the one of `quorus context use`]
    #[arg(long, global = true, env = "QUORUS_CONTEXT", value_name = "NAME", hide_env_values = true)]
    pub(crate) context: Option<String>,
    /// Namespace [default: that of the context, else default]
    #[arg(long, short, global = true, env = "QUORUS_NAMESPACE", value_name = "NAME", hide_env_values = true)]
    pub(crate) namespace: Option<String>,
    /// Keys of encrypted values: a file, or vault:PATH#FIELD [default: those of the context]
    #[arg(long, global = true, env = "QUORUS_ENCRYPTION_KEYS", value_name = "PLACE", hide_env_values = true)]
    pub(crate) keys: Option<String>,
    /// Fields to encrypt before they are sent; . for whole values [default: those of the context]
    #[arg(long, global = true, env = "QUORUS_ENCRYPT", value_delimiter = ',', value_name = "LIST", hide_env_values = true)]
    pub(crate) encrypt: Vec<String>,
    /// True if `encrypt` comes from the context.
    #[arg(skip)]
    pub(crate) is_encrypt_of_context: bool,
    /// What `keys` and `encrypt` say, once the keys are loaded.
    #[arg(skip)]
    pub(crate) encryption: Option<Encryption>,
    /// The login for the cluster. `None` until it is loaded from its file.
    #[arg(skip)]
    pub(crate) session: Option<Session>,
    /// How to write results
    #[arg(
        id = "output",
        long = "output",
        short = 'o',
        global = true,
        value_enum,
        default_value_t,
        value_name = "FORMAT",
        hide_possible_values = true,
        help = "How to write results: table, json or yaml; lists also wide and jsonl"
    )]
    pub(crate) shape: Shape,
    /// The format that `shape` belongs to.
    #[arg(skip)]
    pub(crate) output: Format,
    /// How long a call may take, with all its tries; and how long to wait for a run [default: 15s for calls, no bound for waiting]
    #[arg(long, global = true, value_name = "DURATION", value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
    /// Name that is recorded with changes, unverified (default: $USER@host)
    #[arg(long = "as", global = true, value_name = "SUBJECT")]
    pub(crate) subject: Option<String>,
    /// Write only what was asked for: no progress, no notes
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,
    /// When to use colours: auto, always or never
    #[arg(long, global = true, value_enum, default_value_t, value_name = "WHEN", hide_possible_values = true)]
    pub(crate) color: Color,
    /// Zone of the times that are shown to people: utc or local
    #[arg(long, global = true, env = "QUORUS_TIMES", value_enum, default_value_t, value_name = "ZONE")]
    #[arg(hide_possible_values = true, hide_env_values = true)]
    pub(crate) times: Times,
}

impl Globals {
    /// The option that a command in a message needs to be about the same namespace. Empty for the default one.
    pub(crate) fn namespace_option(&self) -> String {
        self.namespace.as_deref().map(text::namespace_option).unwrap_or_default()
    }

    /// Derives `output` from `shape`.
    pub(crate) fn settled(mut self) -> Self {
        self.output = match self.shape {
            Shape::Table | Shape::Wide => Format::Table,
            Shape::Json | Shape::Jsonl => Format::Json,
            Shape::Yaml => Format::Yaml,
        };
        self
    }

    /// Applies the choices of colours and times to everything that this process prints.
    pub(crate) fn apply_style(&self) {
        text::show_local_times(self.times == Times::Local);
        let choice = match self.color {
            Color::Auto => anstream::ColorChoice::Auto,
            Color::Always => anstream::ColorChoice::Always,
            Color::Never => anstream::ColorChoice::Never,
        };
        choice.write_global();
    }

    /// What a context has, as far as it was given by options or the environment.
    pub(crate) fn given(&self) -> Context {
        // Later commands may run in another folder, so the path is stored as an absolute one.
        let ca_file = self.ca_file.as_ref().map(|file| std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        Context {
            endpoints: self.endpoints.clone(),
            ca_file,
            ca_hash: self.ca_hash.clone(),
            region: self.region.clone(),
            namespace: self.namespace.clone(),
            keys: self.keys.clone(),
            encrypt: self.encrypt.clone(),
        }
    }

    /// Opens encrypted connections. `None` if no endpoint wants them.
    pub(crate) fn connector(&self) -> Result<Option<Arc<dyn Connect>>, Failure> {
        if !self.endpoints.iter().any(|endpoint| endpoint.trim().starts_with("https://")) {
            return Ok(None);
        }
        let tls = Tls { ca_file: self.ca_file.clone(), ca_hash: self.ca_hash.clone(), ..Tls::from_environment() };
        Ok(Some(tls.connector()?))
    }

    /// Takes the endpoints with their region, and the namespace, from the context if neither options
    /// nor the environment set them.
    pub(crate) fn resolve(&mut self) -> Result<(), Failure> {
        if self.endpoints.is_empty() || self.namespace.is_none() || self.context.is_some() {
            let contexts = Contexts::load()?;
            if let Some(context) = contexts.select(self.context.as_deref())? {
                if self.endpoints.is_empty() {
                    self.endpoints.clone_from(&context.endpoints);
                    if self.ca_file.is_none() && self.ca_hash.is_none() {
                        self.ca_file.clone_from(&context.ca_file);
                        self.ca_hash.clone_from(&context.ca_hash);
                    }
                    // The nodes of another cluster may have other regions.
                    if self.region.is_none() {
                        self.region.clone_from(&context.region);
                    }
                    // The keys belong to the cluster of the context, and are not used for another one.
                    if self.keys.is_none() {
                        self.keys.clone_from(&context.keys);
                    }
                    if self.encrypt.is_empty() {
                        self.encrypt.clone_from(&context.encrypt);
                        self.is_encrypt_of_context = true;
                    }
                }
                if self.namespace.is_none() {
                    self.namespace.clone_from(&context.namespace);
                }
            }
        }
        if self.endpoints.is_empty() {
            self.endpoints.push(DEFAULT_ENDPOINT.to_owned());
        }
        Ok(())
    }

    /// Loads the keys of encrypted values.
    pub(crate) async fn load_keys(&mut self) -> Result<(), Failure> {
        let fields: Vec<_> = self.encrypt.iter().filter(|field| !field.is_empty()).collect();
        let Some(place) = self.keys.as_deref().filter(|place| !place.is_empty()) else {
            return if fields.is_empty() { Ok(()) } else { Err(Failure::usage("--encrypt needs --keys")) };
        };
        let encryption = match place.strip_prefix(VAULT) {
            Some(entry) => {
                let location = SecretLocation::vault(entry).map_err(|why| Failure::usage(format!("--keys: `{entry}` {why}")))?;
                let text = Secrets::from_environment().read(&location).await;
                Encryption::from_text(&text.map_err(|why| Failure::error(format!("--keys: {why}")))?)
            }
            None => Encryption::from_file(place),
        };
        let encryption = encryption.map_err(|error| Failure::usage(error.to_string()))?;
        self.encryption = Some(if fields.is_empty() { encryption } else { encryption.fields(fields) });
        Ok(())
    }

    /// The principal that is sent with changes: the value of `--as`, or else the user and the
    /// machine.
    pub(crate) fn principal(&self) -> Principal {
        let subject = self.subject.clone().unwrap_or_else(|| {
            let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME")).unwrap_or_else(|_| "unknown".to_owned());
            format!("{user}@{}", host_name())
        });
        Principal { subject, ..Default::default() }
    }
}

/// How old an answer may be.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Staleness {
    /// Take an answer that may be this old, from a near node
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_staleness: Option<Duration>,
}

impl Staleness {
    /// The field of a request.
    pub(crate) fn wire(self) -> Option<prost_types::Duration> {
        // Only a duration of more than 290 billion years can't be converted.
        self.max_staleness?.try_into().ok()
    }
}

/// Name of the machine, or `localhost` if it has none.
pub(crate) fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .ok()
        .or_else(|| std::env::var("HOSTNAME").ok())
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".to_owned())
}

/// Accepts any text, because newer nodes may know more. Help and shells suggest these words.
#[derive(Clone, Debug)]
pub(crate) struct Suggested(pub(crate) &'static [&'static str]);

impl TypedValueParser for Suggested {
    type Value = String;

    fn parse_ref(&self, command: &Command, argument: Option<&Arg>, value: &OsStr) -> Result<String, clap::Error> {
        StringValueParser::new().parse_ref(command, argument, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().map(|word| PossibleValue::new(*word))))
    }
}

/// Each value of a parsed command line, with its argument.
pub(crate) fn given<'a>(command: &'a Command, matches: &'a ArgMatches) -> Vec<(&'a Arg, &'a str)> {
    let mut all = Vec::new();
    for argument in command.get_arguments() {
        let values = matches.try_get_raw(argument.get_id().as_str()).ok().flatten().into_iter().flatten();
        all.extend(values.filter_map(OsStr::to_str).map(|value| (argument, value)));
    }
    if let Some((name, below)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        all.extend(given(command, below));
    }
    all
}

/// Parses a duration like `30s`, `5m` or `1h30m`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    quorus_engine::parse_duration(text).map_err(|error| format!("{error}; {}", error.hint))
}

/// Parses `key=value`.
pub(crate) fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected key=value".to_owned()),
    }
}

/// Converts pairs to a map. If a key occurs several times, its last value counts.
pub(crate) fn labels(pairs: Vec<(String, String)>) -> BTreeMap<String, String> {
    pairs.into_iter().collect()
}

/// Reads a JSON value: the argument itself, a file (`@file`) or stdin (`-`). If the JSON is
/// malformed, the error shows the place.
pub(crate) fn json_text(flag: &str, argument: &str) -> Result<String, Failure> {
    let (text, from) = if argument == "-" {
        (read::stdin()?, "stdin".to_owned())
    } else if let Some(path) = argument.strip_prefix('@') {
        (read::file(Path::new(path)).map_err(|failure| failure.with_code(exit_code::USAGE))?, path.to_owned())
    } else {
        (argument.to_owned(), flag.to_owned())
    };
    if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(&text) {
        return Err(Failure::usage(bad_json(&from, &text, &error)).hint(json_hint(flag, argument, &text)));
    }
    Ok(text)
}

/// A hint for text that is not valid JSON, or an empty string.
fn json_hint(flag: &str, argument: &str, text: &str) -> String {
    let text = text.trim();
    if argument != "-" && !argument.starts_with('@') && names::is_file(argument) {
        format!("`{flag} @{argument}` reads the file")
    } else if text.starts_with("```") {
        "remove the lines that begin with ```: they are Markdown around the value".to_owned()
    } else if text.starts_with('{') && !text.contains('"') && text.len() > 2 {
        "JSON has names and texts in double quotes, and the shell takes them away unless single quotes are around: '{\"name\": \"value\"}'"
            .to_owned()
    } else {
        String::new()
    }
}

/// An error message for malformed JSON, with the line and a mark below the wrong character.
fn bad_json(from: &str, text: &str, error: &serde_json::Error) -> String {
    let what = error.to_string();
    let what = what.split(" at line ").next().unwrap_or(&what);
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    // serde_json counts bytes, but the mark needs the number of characters.
    let before = line.get(..error.column().saturating_sub(1)).map_or(error.column().saturating_sub(1), |before| before.chars().count());
    let start = before.saturating_sub(60);
    let shown: String = line.chars().skip(start).take(100).collect();
    format!(
        "{from}: not JSON: {what} at line {}, column {}\n  | {shown}\n  | {}^",
        error.line(),
        error.column(),
        " ".repeat(before - start)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_json_is_shown_with_its_place() {
        let failure = json_text("--input", "{\"a\": 1,\n \"b\": x}").unwrap_err();
        assert_eq!(failure.code(), 2);
        assert_eq!(failure.message(), "--input: not JSON: expected value at line 2, column 7\n  |  \"b\": x}\n  |       ^");
    }

    #[test]
    fn labels_need_a_key() {
        assert_eq!(key_value("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert!(key_value("=b").is_err());
        assert!(key_value("a").is_err());
    }

    #[test]
    fn durations_are_the_ones_of_definitions() {
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5400)));
        assert!(duration("5").is_err());
        assert!(duration("-5s").is_err());
    }
}
