//! `quorus context`: named clusters, so that people need not remember endpoints.
//!
//! The contexts are in one YAML file in the user's configuration folder. Options of the command
//! line override the environment, and both override the context.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use clap::Subcommand;
use quorus_sdk::exit_code;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    base::{Failure, Format, Globals, args::VAULT, private, read},
    output::{table, term, text::shell_word},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List contexts
    #[command(visible_alias = "ls")]
    List,
    /// Show the context in use
    Current,
    /// Use a context from now on
    Use {
        /// Name of the context; - for none
        name: String,
    },
    /// Add a context, or change it; takes --endpoints, --ca-file, --region, --namespace, --keys and the like
    Add {
        /// Name of the context
        name: String,
        /// Use it from now on
        #[arg(long = "use")]
        use_it: bool,
    },
    /// Remove contexts
    #[command(visible_alias = "rm")]
    Remove {
        /// Names of the contexts
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// A named cluster: its endpoints, the region of the caller, a namespace, and what is encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// Addresses of nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) endpoints: Vec<String>,
    /// File with the certificate of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Hash of the key of the cluster's root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca_hash: Option<String>,
    /// The region whose nodes are asked first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) region: Option<String>,
    /// The namespace for commands that name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    /// Where the keys of encrypted values are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keys: Option<String>,
    /// The fields that are encrypted before they are sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) encrypt: Vec<String>,
}

/// The content of the file of contexts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    /// Name of the current context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

impl Contexts {
    /// Reads the file. The result is empty if there is no file.
    pub(crate) fn load() -> Result<Self, Failure> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let text = match fs::read(&path) {
            Ok(bytes) => read::text(&bytes, &format!("`{}`", path.display()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(Failure::error(format!("can't read `{}`: {error}", path.display()))),
        };
        read::warn_of_tags(path.display(), &text);
        let read = read::yaml::<Option<Self>>(&text)
            .map_err(|error| Failure::error(format!("`{}`: {}", path.display(), crate::base::read::yaml_mistake(&error))))?;
        Ok(read.unwrap_or_default())
    }

    /// Writes the file.
    fn save(&self) -> Result<(), Failure> {
        let Some(path) = path() else {
            return Err(Failure::error("there is no place for the file").hint("set HOME, XDG_CONFIG_HOME or QUORUS_CONTEXTS"));
        };
        let text = quorus_language::value_to_yaml(&serde_json::json!(self));
        private::replace(&path, &text).map_err(|error| Failure::error(format!("can't write `{}`: {error}", path.display())))
    }

    /// The context with the given name, or else the current one.
    pub(crate) fn select(&self, asked: Option<&str>) -> Result<Option<&Context>, Failure> {
        match asked.or(self.current.as_deref()) {
            None | Some("") => Ok(None),
            Some(name) => self.contexts.get(name).map(Some).ok_or_else(|| self.unknown(name)),
        }
    }

    /// The names of all contexts.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.contexts.keys().map(String::as_str)
    }

    fn unknown(&self, name: &str) -> Failure {
        let known: Vec<_> = self.names().collect();
        let hint = if known.is_empty() {
            format!("add it with `quorus context add {} --endpoints LIST`", shell_word(name))
        } else {
            format!("there are: {}", known.join(", "))
        };
        Failure::new(exit_code::NOT_FOUND, format!("there is no context `{name}`")).hint(hint)
    }

    fn is_current(&self, name: &str) -> bool {
        self.current.as_deref() == Some(name)
    }
}

/// Path of the file: `QUORUS_CONTEXTS`, or else `quorus/config.yaml` in the user's configuration
/// folder.
pub(crate) fn path() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(path) = set("QUORUS_CONTEXTS") {
        return Some(path);
    }
    let folder = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?;
    Some(folder.join("quorus/config.yaml"))
}

/// Path of a file beside that of the contexts. `None` if the environment names no folder for it, or if the file of contexts is a
/// device: `QUORUS_CONTEXTS=/dev/null` means that nothing may be stored.
pub(crate) fn beside(name: &str) -> Option<PathBuf> {
    let contexts = path()?;
    let plain = contexts.metadata().map_or(true, |found| found.is_file());
    plain.then(|| contexts.with_file_name(name))
}

pub(crate) fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let mut contexts = Contexts::load()?;
    match command {
        Command::List => return list(&contexts, globals),
        Command::Current => return current(&contexts, globals),
        Command::Use { name } if name == "-" => contexts.current = None,
        Command::Use { name } => {
            contexts.select(Some(&name))?;
            contexts.current = Some(name);
        }
        Command::Add { name, use_it } => {
            if name.is_empty() || name.starts_with('-') || name.contains(char::is_whitespace) {
                return Err(Failure::usage(format!("`{name}` can't be the name of a context")));
            }
            let mut given = globals.given();
            if given == Context::default() {
                return Err(Failure::usage("a context needs --endpoints, or --namespace"));
            }
            // Later commands may run in another folder.
            if let Some(keys) = given.keys.as_mut().filter(|keys| !keys.is_empty() && !keys.starts_with(VAULT)) {
                *keys = std::path::absolute(&*keys)?.display().to_string();
            }
            if !given.endpoints.is_empty() {
                // Refuse a malformed address now, instead of with the first command that uses it.
                let (endpoints, connector) = (given.endpoints.clone(), globals.connector()?);
                quorus_sdk::Client::new(quorus_sdk::Options {
                    endpoints,
                    connector,
                    encryption: globals.encryption.clone(),
                    ..Default::default()
                })?;
            }
            contexts.contexts.insert(name.clone(), given);
            if use_it || contexts.contexts.len() == 1 {
                contexts.current = Some(name);
            }
        }
        Command::Remove { names } => {
            for name in names {
                contexts.contexts.remove(&name).ok_or_else(|| contexts.unknown(&name))?;
                if contexts.is_current(&name) {
                    contexts.current = None;
                }
            }
        }
    }
    contexts.save()?;
    let now = contexts.current.as_deref().unwrap_or("none");
    term::remark(globals, &format!("context in use: {now}"));
    Ok(())
}

fn list(contexts: &Contexts, globals: &Globals) -> Result<(), Failure> {
    if contexts.contexts.is_empty() && globals.output == Format::Table {
        term::remark(globals, "no contexts; see `quorus context add NAME --endpoints LIST`");
    }
    let rows = contexts.contexts.iter().map(|(name, context)| {
        let mark = if contexts.is_current(name) { "*" } else { "" };
        let namespace = context.namespace.clone().unwrap_or_default();
        [mark.to_owned(), name.clone(), context.endpoints.join(","), namespace]
    });
    let value = || json!({"current": contexts.current, "contexts": contexts.contexts});
    term::print_as(globals, value, || table::table(["CURRENT", "NAME", "ENDPOINTS", "NAMESPACE"], rows))
}

fn current(contexts: &Contexts, globals: &Globals) -> Result<(), Failure> {
    let name = globals.context.clone().filter(|name| !name.is_empty()).or_else(|| contexts.current.clone());
    let Some(name) = name else {
        return Err(Failure::new(exit_code::NOT_FOUND, "no context is in use").hint("see `quorus context list`"));
    };
    let context = contexts.select(Some(&name))?.cloned().unwrap_or_default();
    term::print_as(
        globals,
        || json!({"name": name, "endpoints": context.endpoints, "ca_file": context.ca_file, "ca_hash": context.ca_hash, "region": context.region, "namespace": context.namespace}),
        || format!("{name}\n"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two() -> Contexts {
        serde_saphyr::from_str(
            "current: prod\ncontexts:\n  prod: {endpoints: [a:1, b:2], namespace: shop}\n  dev: {endpoints: [127.0.0.1:7401]}\n",
        )
        .unwrap()
    }

    #[test]
    fn what_is_written_reads_back() {
        let contexts = two();
        let text = quorus_language::value_to_yaml(&serde_json::json!(contexts));
        assert_eq!(serde_saphyr::from_str::<Contexts>(&text).unwrap(), contexts);
    }

    #[test]
    fn the_one_asked_for_wins_over_the_current_one() {
        let contexts = two();
        assert_eq!(contexts.select(None).unwrap().unwrap().namespace.as_deref(), Some("shop"));
        assert_eq!(contexts.select(Some("dev")).unwrap().unwrap().namespace, None);
        let failure = contexts.select(Some("nope")).unwrap_err();
        assert_eq!((failure.code(), failure.message()), (5, "there is no context `nope`"));
        assert_eq!(Contexts::default().select(None).unwrap(), None);
        let failure = Contexts::default().select(Some("my cluster")).unwrap_err();
        assert!(failure.text().contains("`quorus context add 'my cluster' --endpoints LIST`"), "{}", failure.text());
    }
}
