//! The flags for all settings, which are built from their table, and `--config`.

use std::{collections::BTreeMap, ffi::OsString, path::PathBuf};

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches, builder::NonEmptyStringValueParser, value_parser};
use quorus_node_base::config::{
    Invalid, Origin, Problem, Resolved, file, layers,
    layers::Layer,
    resolve,
    setting::{Kind, SETTINGS, Setting},
};

/// The environment variable for `--config`.
const CONFIG_ENV: &str = "QUORUS_CONFIG";

/// The settings that were given on the command line.
#[derive(Clone, Debug, Default)]
pub(super) struct SettingArgs {
    file: Option<PathBuf>,
    given: BTreeMap<&'static str, String>,
}

impl SettingArgs {
    /// Merges the settings from file, environment and flags. Returns the configuration, and
    /// warnings about the environment.
    pub(super) fn resolve(&self, variables: impl IntoIterator<Item = (String, String)>) -> Result<(Resolved, Vec<Problem>), Invalid> {
        let (mut problems, mut warnings) = (Vec::new(), Vec::new());
        let from_file = self.file.as_deref().map_or_else(Layer::new, |path| file::read(path, &mut problems));
        let from_env = layers::environment(variables, &mut warnings);
        let from_flags = layers::flags(|flag| self.given.get(flag).cloned());
        Ok((resolve([from_file, from_env, from_flags], problems)?, warnings))
    }
}

/// The variables that are text. Others are left out, unless they are settings: they belong to other programs.
pub(super) fn variables(all: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Vec<(String, String)>, Invalid> {
    let mut variables = Vec::new();
    for (name, text) in all {
        match (name.into_string(), text.into_string()) {
            (Ok(name), Ok(text)) => variables.push((name, text)),
            (Ok(name), Err(_)) if SETTINGS.iter().any(|setting| setting.env() == name) => {
                return Err(Invalid(vec![Problem::new(Origin::Env(name), "is no text in UTF-8")]));
            }
            _ => {}
        }
    }
    Ok(variables)
}

impl FromArgMatches for SettingArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut args = Self::default();
        args.update_from_arg_matches(matches)?;
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        if let Some(file) = matches.get_one::<PathBuf>("config") {
            self.file = Some(file.clone());
        }
        for setting in SETTINGS {
            if let Some(text) = matches.get_one::<String>(setting.flag) {
                self.given.insert(setting.flag, text.clone());
            }
        }
        Ok(())
    }
}

impl Args for SettingArgs {
    fn augment_args(command: Command) -> Command {
        let config = Arg::new("config")
            .long("config")
            .value_name("FILE")
            .env(CONFIG_ENV)
            .value_parser(value_parser!(PathBuf))
            .help("Read settings from a TOML file; environment and flags win over it");
        SETTINGS.iter().map(flag).fold(command.arg(config), Command::arg)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Builds the flag of a setting. The value is checked later, together with those from file and
/// environment, so that all mistakes are reported at once.
fn flag(setting: &'static Setting) -> Arg {
    let default = setting.default.map(|default| format!(" [default: {default}]")).unwrap_or_default();
    let (table, _) = setting.key.split_once('.').unwrap_or_default();
    let arg = Arg::new(setting.flag)
        .long(setting.flag)
        .value_name(setting.placeholder())
        .value_parser(NonEmptyStringValueParser::new())
        // If the flag is given twice, the last one counts, because scripts append flags to those of
        // others.
        .overrides_with(setting.flag)
        .help(format!("{}{default} [env: {}]", setting.about, setting.env()));
    let arg = if setting.kind == Kind::Switch { arg.num_args(0..=1).default_missing_value("true") } else { arg };
    match table {
        "raft" => arg.help_heading("Consensus"),
        "limits" => arg.help_heading("Limits"),
        "log" => arg.help_heading("Log"),
        _ => arg.help_heading("Node"),
    }
}
