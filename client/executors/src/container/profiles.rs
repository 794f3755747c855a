//! Profiles: named parts of a pod, or options of an engine, that the operator offers to the steps of some namespaces.

use std::{collections::BTreeMap, str::FromStr};

use quorus_sdk::TaskError;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    PodTemplate,
    job::refused,
    parameters::{Parameters, Values},
    pods::read_yaml,
    run_option,
};

/// What a step gets if it names the profile.
#[derive(Clone, Debug)]
pub struct Profile {
    namespaces: Vec<String>,
    /// `None` if its texts are final.
    parameters: Option<Parameters>,
    /// True if `pod` may have fields that Kubernetes does not know, and so leaves out.
    pub(super) allow_unknown_fields: bool,
    pub(super) pod: Option<PodTemplate>,
    pub(super) run_options: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    namespaces: Vec<String>,
    input_schema: Option<Value>,
    #[serde(default)]
    allow_unknown_fields: bool,
    pod: Option<Value>,
    run_options: Option<Vec<String>>,
}

impl FromStr for Profile {
    type Err = String;

    /// Reads YAML or JSON.
    fn from_str(text: &str) -> Result<Self, String> {
        let value = read_yaml(text)?;
        let expected = "a profile has `namespaces`, and `pod`, `run_options` or both";
        let Written { namespaces, input_schema, allow_unknown_fields, pod, run_options } =
            serde_json::from_value(value).map_err(|error| format!("{error}; {expected}"))?;
        if pod.is_none() && run_options.is_none() {
            return Err(expected.to_owned());
        }
        for option in run_options.iter().flatten() {
            run_option(option).map_err(|why| format!("`run_options` has {option:?}: {why}"))?;
            if input_schema.is_some() && option.split('=').next().is_some_and(|name| name.contains("${input.")) {
                return Err(format!("`run_options` has {option:?}: a parameter can only stand after the `=`"));
            }
        }
        let parameters = input_schema.as_ref().map(Parameters::new).transpose().map_err(|why| format!("`input_schema`: {why}"))?;
        let pod = pod.map(PodTemplate::of).transpose().map_err(|why| format!("`pod`: {why}"))?;
        let profile = Self { namespaces, parameters, allow_unknown_fields, pod, run_options };
        profile.sample()?;
        Ok(profile)
    }
}

impl Profile {
    /// The profile with samples for its parameters, and whether one of them is only a guess.
    pub(super) fn sample(&self) -> Result<(Self, bool), String> {
        let Some((values, is_guessed)) = self.parameters.as_ref().map(Parameters::sample) else { return Ok((self.clone(), false)) };
        Ok((self.filled(&values)?, is_guessed))
    }

    fn with(&self, given: &Map<String, Value>) -> Result<Self, String> {
        match &self.parameters {
            Some(parameters) => self.filled(&parameters.values(given)?),
            None if given.is_empty() => Ok(self.clone()),
            None => Err("it has no parameters".to_owned()),
        }
    }

    fn filled(&self, values: &Values) -> Result<Self, String> {
        let pod = self.pod.as_ref().map(|pod| values.in_pod(pod.value()).and_then(PodTemplate::of)).transpose()?;
        let filled = |options: &Vec<String>| options.iter().map(|option| values.in_text(option, false)).collect();
        let run_options = self.run_options.as_ref().map(filled).transpose()?;
        Ok(Self { namespaces: Vec::new(), parameters: None, allow_unknown_fields: self.allow_unknown_fields, pod, run_options })
    }
}

/// A profile that a step names.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Wanted {
    pub(super) name: String,
    #[serde(default)]
    pub(super) with: Map<String, Value>,
}

impl Wanted {
    /// Reads the `profiles` of a step. A list in the list stands for its elements, and null for none. Each profile counts once.
    pub(super) fn all(written: Option<Vec<Value>>) -> Result<Vec<Self>, TaskError> {
        let (mut open, mut all) = (vec![Value::from(written)], Vec::new());
        while let Some(next) = open.pop() {
            let wanted = match next {
                Value::Null => continue,
                Value::Array(elements) => {
                    open.extend(elements.into_iter().rev());
                    continue;
                }
                Value::String(name) => Self { name, with: Map::new() },
                other => serde_json::from_value(other)
                    .map_err(|_| TaskError::invalid_input("`profiles` takes names, and mappings with `name` and `with`"))?,
            };
            all.extend((!all.contains(&wanted)).then_some(wanted));
        }
        Ok(all)
    }
}

/// The profiles of a worker, by name.
#[derive(Clone, Debug, Default)]
pub struct Profiles(pub BTreeMap<String, Profile>);

impl Profiles {
    pub(super) fn for_pods(&self) -> impl Iterator<Item = (&String, &Profile)> {
        self.0.iter().filter(|(_, profile)| profile.pod.is_some())
    }

    /// The profiles for a step of a namespace. A failure does not tell which ones other namespaces have.
    pub(super) fn choose(&self, wanted: &[Wanted], namespace: &str, is_pod: bool) -> Result<Vec<Profile>, TaskError> {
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
        let chosen = |Wanted { name, with }: &Wanted| {
            let profile = self.0.get(name).filter(|profile| is_offered(profile)).ok_or_else(|| not_allowed(name))?;
            profile.with(with).map_err(|why| refused("ProfileNotAllowed", format!("the step can't have the profile `{name}`: {why}")))
        };
        wanted.iter().map(chosen).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const BACKUP: &str = r#"
        namespaces: [shop]
        input_schema: {properties: {claim: {pattern: "^data-[a-z]+$"}, note: {default: none}}}
        run_options: ["--volume=${input.claim}:/data"]
        pod:
          metadata: {annotations: {note: "${input.note}"}}
          spec:
            volumes: [{name: d, persistentVolumeClaim: {claimName: "${input.claim}"}}]
            initContainers: [{name: i, args: ["${HOME} $${input.note} ${input.note}"], env: [{name: N, value: "${input.note}"}]}]"#;

    fn chosen(profile: &str, wanted: Value) -> Result<Vec<Profile>, String> {
        let (profiles, wanted) = (Profiles([("p".to_owned(), profile.parse().unwrap())].into()), wanted.as_array().cloned());
        Wanted::all(wanted).and_then(|wanted| profiles.choose(&wanted, "shop", true)).map_err(|error| error.to_string())
    }

    #[test]
    fn a_parameter_of_a_profile_stays_a_text() {
        let note = "\"}, a: [b]\n$(KEY) ${input.claim}";
        let all = chosen(BACKUP, json!([{"name": "p", "with": {"claim": "data-eu", "note": note}}])).unwrap();
        let (pod, escaped) = (all[0].pod.as_ref().unwrap().value(), note.replace('$', "$$"));
        assert_eq!(pod["metadata"]["annotations"]["note"], note);
        assert_eq!(pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"], "data-eu");
        assert_eq!(pod["spec"]["initContainers"][0]["args"][0], format!("${{HOME}} ${{input.note}} {escaped}"));
        assert_eq!(pod["spec"]["initContainers"][0]["env"][0]["value"], escaped);
        assert_eq!(all[0].run_options.as_deref().unwrap(), ["--volume=data-eu:/data"]);
    }

    #[test]
    fn the_schema_of_a_profile_bounds_its_values() {
        for (with, expected) in [
            (json!({"claim": "etcd"}), "`claim` does not match \"^data-[a-z]+$\""),
            (json!({"claim": "data-a\nb"}), "`claim` does not match"),
            (json!({"claim": "data-a", "note": {"hostPath": "/"}}), "`note` is neither a text nor a number"),
            (json!({"claim": "data-a", "user": 0}), "it has no parameter `user`, only claim, note"),
            (json!({}), "it needs the parameter `claim`"),
        ] {
            let error = chosen(BACKUP, json!([{"name": "p", "with": with}])).unwrap_err();
            assert!(error.starts_with("ProfileNotAllowed: ") && error.contains(expected), "{error}");
        }
        let plain = "{namespaces: [shop], pod: {metadata: {annotations: {a: '${input.a}'}}}}";
        assert!(chosen(plain, json!([{"name": "p", "with": {"a": 1}}])).unwrap_err().ends_with("it has no parameters"));
        assert_eq!(chosen(plain, json!(["p"])).unwrap()[0].pod.as_ref().unwrap().value()["metadata"]["annotations"]["a"], "${input.a}");
    }

    #[test]
    fn a_profile_counts_once_for_each_set_of_values() {
        let with = |claim: &str| json!({"name": "p", "with": {"claim": claim}});
        let all = chosen(BACKUP, json!([with("data-a"), null, [with("data-b"), with("data-a")]])).unwrap();
        let options: Vec<_> = all.into_iter().flat_map(|profile| profile.run_options.unwrap()).collect();
        assert_eq!(options, ["--volume=data-a:/data", "--volume=data-b:/data"]);
    }

    #[test]
    fn a_mistake_in_the_parameters_is_found_when_the_profile_is_read() {
        for (from, to, expected) in [
            ("pattern:", "patern:", "has the rule `patern`"),
            ("default: none", "type: integer", "each parameter is a text"),
            ("claimName: \"${input.claim}", "claimName: \"${input.clam}", "has no `clam`"),
            ("{note: \"${input.note}\"}", "{\"${input.note}\": a}", "only values can"),
            ("--volume=${input.claim}", "--${input.claim}=", "only stand after the `=`"),
        ] {
            let error = BACKUP.replace(from, to).parse::<Profile>().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_profile_is_only_for_its_namespaces_and_its_kind_of_worker() {
        let written = [("gpu", "{namespaces: [bank], pod: {spec: {}}}"), ("cache", "{namespaces: ['*'], run_options: [--volume=/a:/a]}")];
        let profiles = Profiles(written.map(|(name, text)| (name.to_owned(), text.parse().unwrap())).into());
        let choose = |name: &str, namespace, is_pod| {
            profiles.choose(&Wanted::all(Some(vec![name.into()])).unwrap(), namespace, is_pod).map(drop).map_err(|error| error.to_string())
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
