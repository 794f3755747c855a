//! Profiles: named parts of a pod, or options of an engine, that the operator offers to the steps of some namespaces.

use std::{collections::BTreeMap, str::FromStr};

use quorus_sdk::TaskError;
use serde::Deserialize;
use serde_json::Value;

use super::{PodTemplate, job::refused, pods::read_yaml, run_option};

/// What a step gets if it names the profile.
#[derive(Clone, Debug)]
pub struct Profile {
    namespaces: Vec<String>,
    pub(super) pod: Option<PodTemplate>,
    pub(super) run_options: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    namespaces: Vec<String>,
    pod: Option<Value>,
    run_options: Option<Vec<String>>,
}

impl FromStr for Profile {
    type Err = String;

    /// Reads YAML or JSON.
    fn from_str(text: &str) -> Result<Self, String> {
        let value = read_yaml(text)?;
        let expected = "a profile has `namespaces`, and `pod`, `run_options` or both";
        let Written { namespaces, pod, run_options } = serde_json::from_value(value).map_err(|error| format!("{error}; {expected}"))?;
        if pod.is_none() && run_options.is_none() {
            return Err(expected.to_owned());
        }
        for option in run_options.iter().flatten() {
            run_option(option).map_err(|why| format!("`run_options` has {option:?}: {why}"))?;
        }
        Ok(Self { namespaces, pod: pod.map(PodTemplate::of).transpose().map_err(|why| format!("`pod`: {why}"))?, run_options })
    }
}

/// The profiles of a worker, by name.
#[derive(Clone, Debug, Default)]
pub struct Profiles(pub BTreeMap<String, Profile>);

impl Profiles {
    pub(super) fn for_pods(&self) -> impl Iterator<Item = (&String, &Profile)> {
        self.0.iter().filter(|(_, profile)| profile.pod.is_some())
    }

    /// The profiles with these names, for a step of a namespace. A failure does not tell which ones other namespaces have.
    pub(super) fn choose(&self, names: &[String], namespace: &str, is_pod: bool) -> Result<Vec<Profile>, TaskError> {
        let is_offered = |profile: &Profile| {
            let fits = if is_pod { profile.pod.is_some() } else { profile.run_options.is_some() };
            fits && profile.namespaces.iter().any(|allowed| allowed == namespace || allowed == "*")
        };
        let not_allowed = |name: &String| {
            let offered: Vec<_> = self.0.iter().filter(|(_, profile)| is_offered(profile)).map(|(name, _)| name.as_str()).collect();
            let offered = if offered.is_empty() { "none".to_owned() } else { offered.join(", ") };
            refused(
                "ProfileNotAllowed",
                format!("the worker has no profile `{name}` for namespace `{namespace}`; its `--profiles` has {offered} for it"),
            )
        };
        let once = names.iter().enumerate().filter(|(place, name)| !names[..*place].contains(name));
        once.map(|(_, name)| self.0.get(name).filter(|profile| is_offered(profile)).cloned().ok_or_else(|| not_allowed(name))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_only_for_its_namespaces_and_its_kind_of_worker() {
        let written = [("gpu", "{namespaces: [bank], pod: {spec: {}}}"), ("cache", "{namespaces: ['*'], run_options: [--volume=/a:/a]}")];
        let profiles = Profiles(written.map(|(name, text)| (name.to_owned(), text.parse().unwrap())).into());
        let choose = |name: &str, namespace, is_pod| {
            profiles.choose(&[name.to_owned()], namespace, is_pod).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!((choose("gpu", "bank", true), choose("cache", "shop", false)), (Ok(()), Ok(())));
        assert!(
            choose("gpu", "shop", true).unwrap_err().ends_with("no profile `gpu` for namespace `shop`; its `--profiles` has none for it")
        );
        assert!(choose("gpu", "bank", false).unwrap_err().ends_with("has cache for it"));
        for wrong in ["{pod: {}}", "{namespaces: [a]}", "{namespaces: [a], spec: {}}", "{namespaces: [a], run_options: [--rm]}"] {
            assert!(wrong.parse::<Profile>().is_err(), "{wrong}");
        }
    }
}
