//! Collects the settings from the environment and from flags. Each source is a layer.

use std::collections::BTreeMap;

use super::{
    inherited,
    problem::{Origin, Problem, did_you_mean},
    setting::{SETTINGS, Setting},
};

/// The settings from one source: their texts, by the key of the setting.
pub type Layer = BTreeMap<&'static str, Text>;

/// The text of a setting, with its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Text {
    /// The text of the setting, as it was written.
    pub text: String,
    /// Where the text of the setting was written.
    pub origin: Origin,
}

/// Environment variables that begin like those of settings, but have another purpose.
const OTHER_NAMES: &[&str] = &[
    "QUORUS_CONFIG",
    "QUORUS_ENDPOINTS",
    "QUORUS_GAME_DAY_CLOCK_FILE",
    "QUORUS_JOIN_TOKEN",
    "QUORUS_KEY_FILE",
    "QUORUS_LOG",
    "QUORUS_TIMES",
];

/// Collects the settings from the environment. A variable that almost has the name of a setting
/// causes a warning, not an error, because platforms add variables of their own.
pub fn environment(variables: impl IntoIterator<Item = (String, String)>, warnings: &mut Vec<Problem>) -> Layer {
    // Shells set an empty variable to say "not set".
    let variables: BTreeMap<String, String> = variables.into_iter().filter(|(_, text)| !text.is_empty()).collect();
    let names: Vec<String> = SETTINGS.iter().map(Setting::env).collect();
    let mut layer = Layer::new();
    match inherited::sampling(&variables) {
        Some(Ok(text)) => layer.extend([("otlp_sampling", text)]),
        Some(Err(warning)) => warnings.push(warning),
        None => {}
    }
    let off = inherited::switched_off(&variables);
    for setting in SETTINGS.iter().filter(|setting| !off.contains_key(setting.key)) {
        let own = setting.env();
        for name in std::iter::once(own.as_str()).chain(setting.env_fallback.iter().copied()) {
            let Some(text) = variables.get(name) else { continue };
            let origin = Origin::Env(name.to_owned());
            if let Some(why) = inherited::why_ignored(name, &variables) {
                warnings.push(Problem::new(origin, format!("is ignored: {why}")));
                continue;
            }
            layer.insert(setting.key, Text { text: text.clone(), origin });
            break;
        }
    }
    layer.extend(off);
    for name in variables.keys().filter(|name| name.starts_with("QUORUS_")) {
        if !names.contains(name) && !OTHER_NAMES.contains(&name.as_str()) {
            let hint = did_you_mean(name, names.iter().map(String::as_str));
            // A name that shares only the prefix with settings belongs to other software.
            if !hint.is_empty() && names.iter().any(|known| strsim::levenshtein(known, name) <= 3) {
                warnings.push(Problem::new(Origin::Env(name.clone()), format!("is not a setting and is ignored{hint}")));
            }
        }
    }
    layer
}

/// Collects the settings from flags. `given` returns the text of a flag if it was given.
pub fn flags(given: impl Fn(&'static str) -> Option<String>) -> Layer {
    let text = |setting: &'static Setting| given(setting.flag).map(|text| Text { text, origin: Origin::Flag(setting.flag.to_owned()) });
    SETTINGS.iter().filter_map(|setting| Some((setting.key, text(setting)?))).collect()
}
