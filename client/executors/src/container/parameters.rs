//! The parameters of a profile: values of a step that become parts of the profile's texts, within the bounds of the operator's schema.

use std::sync::Arc;

use jsonschema::Validator;
use serde_json::{Map, Value, json};

const OPENING: &str = "${input.";
/// The fields in which Kubernetes would replace `$(NAME)` by a variable, and `$$` by `$`.
const EXPANDED: [&str; 3] = ["command", "args", "subPathExpr"];
/// Kubernetes takes this for most names, labels and amounts.
const GUESS: &str = "1";

/// The `input_schema` of a profile.
#[derive(Clone, Debug)]
pub(super) struct Parameters {
    properties: Map<String, Value>,
    validator: Arc<Validator>,
}

/// A text for each parameter.
pub(super) struct Values(Map<String, Value>);

impl Parameters {
    pub(super) fn new(schema: &Value) -> Result<Self, String> {
        let properties = schema["properties"].as_object().ok_or("it needs `properties`, with the rules for each parameter")?.clone();
        for (name, rules) in &properties {
            if rules.get("type").is_some_and(|kind| kind != "string") {
                return Err(format!(
                    "`{name}` has the type {}, but each parameter is a text; bound it with `pattern` or `enum`",
                    rules["type"]
                ));
            }
            // A misspelt rule would allow every value.
            let known = "type pattern enum const minLength maxLength not anyOf allOf oneOf default examples description title";
            let mut named = rules.as_object().ok_or_else(|| format!("the rules of `{name}` must be a mapping"))?.keys();
            if let Some(rule) = named.find(|rule| known.split(' ').all(|known| known != *rule)) {
                return Err(format!("`{name}` has the rule `{rule}`, expected one of: {}", known.replace(' ', ", ")));
            }
        }
        let validator = Arc::new(jsonschema::validator_for(schema).map_err(|error| error.to_string())?);
        Ok(Self { properties, validator })
    }

    /// Checks the `with` of a profile, and adds the defaults. No message has a value.
    pub(super) fn values(&self, given: &Map<String, Value>) -> Result<Values, String> {
        if let Some(name) = given.keys().find(|name| !self.properties.contains_key(*name)) {
            let names: Vec<&str> = self.properties.keys().map(String::as_str).collect();
            return Err(format!("it has no parameter `{name}`, only {}", names.join(", ")));
        }
        let mut values = Map::new();
        for (name, rules) in &self.properties {
            let value = given.get(name).filter(|value| !value.is_null()).or_else(|| rules.get("default"));
            let value = value.ok_or_else(|| format!("it needs the parameter `{name}`"))?;
            values.insert(name.clone(), text(value).ok_or_else(|| format!("`{name}` is neither a text nor a number"))?);
        }
        match self.validator.validate(&json!(values)) {
            Ok(()) => Ok(Values(values)),
            Err(error) => {
                let name = error.instance_path().as_str().trim_start_matches('/');
                Err(error.masked_with(if name.is_empty() { "its `with`".to_owned() } else { format!("`{name}`") }).to_string())
            }
        }
    }

    /// Values with which Kubernetes can check the profile, and whether one of them is only a guess.
    pub(super) fn sample(&self) -> (Values, bool) {
        let named =
            |rules: &Value| [&rules["examples"][0], &rules["default"], &rules["const"], &rules["enum"][0]].into_iter().find_map(text);
        let values = self.properties.iter().map(|(name, rules)| (name.clone(), named(rules).unwrap_or_else(|| GUESS.into())));
        (Values(values.collect()), self.properties.values().any(|rules| named(rules).is_none()))
    }
}

fn text(value: &Value) -> Option<Value> {
    match value {
        Value::String(_) => Some(value.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

impl Values {
    /// A part of a pod, with the values in its texts.
    pub(super) fn in_pod(&self, part: &Value) -> Result<Value, String> {
        self.below(part, ("", ""))
    }

    /// `keys` are those of the two mappings above the part.
    fn below(&self, part: &Value, keys: (&str, &str)) -> Result<Value, String> {
        Ok(match part {
            Value::String(text) => self.in_text(text, EXPANDED.contains(&keys.1) || keys == ("env", "value"))?.into(),
            Value::Array(elements) => elements.iter().map(|element| self.below(element, keys)).collect::<Result<_, _>>()?,
            Value::Object(members) => {
                let member = |(key, value): (&String, &Value)| match key.contains(OPENING) {
                    true => Err(format!("the key `{key}` has a parameter, but only values can")),
                    false => Ok((key.clone(), self.below(value, (keys.1, key))?)),
                };
                Value::Object(members.iter().map(member).collect::<Result<_, _>>()?)
            }
            other => other.clone(),
        })
    }

    /// Replaces each `${input.NAME}`. `$${input.` stands for `${input.`, and any other `${` stays.
    pub(super) fn in_text(&self, mut rest: &str, is_expanded: bool) -> Result<String, String> {
        let mut filled = String::new();
        while let Some((before, after)) = rest.split_once(OPENING) {
            if let Some(before) = before.strip_suffix('$') {
                filled.extend([before, OPENING]);
                rest = after;
                continue;
            }
            let (name, after) = after.split_once('}').unwrap_or((after, ""));
            let value = self.0.get(name).and_then(Value::as_str);
            let value = value.ok_or_else(|| format!("it reads `${{input.{name}}}`, but `input_schema.properties` has no `{name}`"))?;
            filled.extend([before, &value.replace('$', if is_expanded { "$$" } else { "$" })]);
            rest = after;
        }
        Ok(filled + rest)
    }
}
