//! The input of a run as `--input` gives it: JSON, members as `key=value`, or both.
//!
//! The type of a member comes from the workflow's schema, and is never guessed from its text: `1.10` may be a version.

use std::collections::BTreeSet;

use quorus_sdk::{Client, exit_code, v1};
use serde_json::{Map, Value};

use super::{Failure, Globals, args::json_text, names};
use crate::output::term;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct InputArgs {
    /// The run's input: JSON, @FILE, or - for stdin; or a member of it, as KEY=VALUE or KEY:=JSON, which may be repeated
    #[arg(long, short, value_name = "INPUT")]
    input: Vec<String>,
}

/// An input that is read, but whose members have no types yet.
#[derive(Debug, Default)]
pub(crate) struct Input {
    whole: Option<String>,
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    key: String,
    text: String,
    /// The value, if it was given as JSON.
    exact: Option<Value>,
}

impl InputArgs {
    /// For a command whose `--input` has other help.
    pub(crate) fn of(input: Vec<String>) -> Self {
        Self { input }
    }

    pub(crate) fn is_given(&self) -> bool {
        !self.input.is_empty()
    }

    pub(crate) fn reads_stdin(&self) -> bool {
        self.input.iter().any(|argument| argument == "-")
    }

    /// Reads files and stdin, and checks all JSON.
    pub(crate) fn read(&self) -> Result<Input, Failure> {
        let mut input = Input::default();
        for argument in &self.input {
            let is_json = argument.trim_start().starts_with(['{', '[', '"', '@', '`', '\'']);
            match argument.split_once('=').filter(|_| !is_json) {
                Some((key, text)) => input.members.push(Member::read(key, text)?),
                None if input.whole.is_some() => {
                    return Err(Failure::usage("--input has JSON twice").hint("give further members as KEY=VALUE"));
                }
                None => input.whole = Some(json_text("--input", argument)?),
            }
        }
        Ok(input)
    }
}

impl Member {
    fn read(key: &str, text: &str) -> Result<Self, Failure> {
        let (key, exact) = match key.strip_suffix(':') {
            Some(key) => {
                let wrong = |error| Failure::usage(format!("--input {key}: not JSON: {error}")).hint(format!("`{key}=TEXT` gives a text"));
                (key, Some(serde_json::from_str::<Value>(text).map_err(wrong)?))
            }
            None => (key, None),
        };
        if key.split('.').any(str::is_empty) {
            return Err(Failure::usage(format!("--input: `{key}` is no key")).hint("write for example version=1.2 or disk.limit=80"));
        }
        Ok(Self { key: key.to_owned(), text: text.to_owned(), exact })
    }
}

impl Input {
    /// Takes this JSON as the input, unless the flags have given JSON. Their members are added to it.
    pub(crate) fn or(self, whole: Option<String>) -> Self {
        Self { whole: self.whole.or(whole), ..self }
    }

    /// The input as JSON, with the types that this workflow asks for. `None` if there is no input.
    pub(crate) fn json(&self, workflow: Option<&v1::Workflow>) -> Result<Option<String>, Failure> {
        let schema = workflow.and_then(|workflow| workflow.spec.as_ref()?.input_schema.as_ref());
        self.json_by(schema.map_or("", |schema| &schema.json))
    }

    /// Like [`Input::json`], with the text of a schema. That is empty if there is none.
    pub(crate) fn json_by(&self, schema: &str) -> Result<Option<String>, Failure> {
        if self.members.is_empty() {
            return Ok(self.whole.clone());
        }
        Ok(Some(self.typed(&serde_json::from_str(schema).unwrap_or_default())?.to_string()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.whole.is_none() && self.members.is_empty()
    }

    /// Like [`Input::json`], for a version of a workflow that the cluster has; 0 means the latest.
    pub(crate) async fn json_for(&self, client: &Client, globals: &Globals, name: &str, version: u64) -> Result<Option<String>, Failure> {
        if self.members.iter().all(|member| member.exact.is_some()) {
            return self.json(None);
        }
        match client.get_workflow(v1::GetWorkflowRequest { name: name.to_owned(), version, ..Default::default() }).await {
            Ok(version) => self.json(version.workflow.as_ref()),
            // A person who may start a workflow may not be allowed to read it.
            Err(error) if error.exit_code() == exit_code::DENIED => {
                term::remark(globals, "warning: you may not read the workflow, so each KEY=VALUE is a text; KEY:=JSON gives other types");
                self.json(None)
            }
            Err(error) => Err(names::of_workflow(client, name, error).await),
        }
    }

    fn typed(&self, root: &Value) -> Result<Value, Failure> {
        let mut input: Value = self.whole.as_deref().and_then(|whole| serde_json::from_str(whole).ok()).unwrap_or_default();
        let mut given = BTreeSet::new();
        for Member { key, text, exact } in &self.members {
            let (mut place, mut schemas, mut rest) = (&mut input, Schemas::of(root, vec![root]), key.as_str());
            while !rest.is_empty() {
                let (name, below) = rest.split_once('.').filter(|_| !schemas.lists(rest)).unwrap_or((rest, ""));
                if place.is_null() {
                    *place = Map::new().into();
                }
                let Value::Object(members) = place else {
                    let above = format!("input.{}", &key[..key.len() - rest.len()]);
                    let above = above.trim_end_matches('.');
                    return Err(Failure::usage(format!("--input {key}: `{above}` is no object, so it can't have a member `{name}`")));
                };
                place = members.entry(name).or_insert(Value::Null);
                schemas = schemas.below(|schema| schema["properties"].get(name).or(schema.get("additionalProperties")));
                rest = below;
            }
            let is_repeated = !given.insert(key);
            let value = exact.clone().unwrap_or_else(|| schemas.value(text));
            match (place, value) {
                (Value::Array(list), Value::Array(more)) if is_repeated => list.extend(more),
                _ if is_repeated => return Err(Failure::usage(format!("--input {key}: it is given twice, but is no list"))),
                (place, value) => *place = value,
            }
        }
        Ok(input)
    }
}

/// JSON as the value of a request.
pub(crate) fn payload(json: Option<String>) -> Option<v1::Payload> {
    json.map(|text| v1::Payload { data: text.into(), encoding: "json".to_owned() })
}

/// The parts of a schema that can apply to one value.
struct Schemas<'s> {
    root: &'s Value,
    parts: Vec<&'s Value>,
}

impl<'s> Schemas<'s> {
    /// These parts and those that they include, each once.
    fn of(root: &'s Value, mut parts: Vec<&'s Value>) -> Self {
        let mut next = 0;
        while let Some(&part) = parts.get(next) {
            let target = part["$ref"].as_str().and_then(|reference| root.pointer(reference.strip_prefix('#')?));
            let branches = ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|keyword| part[keyword].as_array()).flatten();
            for included in target.into_iter().chain(branches) {
                if !parts.iter().any(|known| std::ptr::eq(*known, included)) {
                    parts.push(included);
                }
            }
            next += 1;
        }
        Self { root, parts }
    }

    fn below(&self, part: impl Fn(&'s Value) -> Option<&'s Value>) -> Self {
        Self::of(self.root, self.parts.iter().copied().filter_map(part).collect())
    }

    fn lists(&self, name: &str) -> bool {
        self.parts.iter().any(|part| part["properties"].get(name).is_some())
    }

    /// True if a part names this type. A part without a `type` has the types of the values that it lists.
    fn allows(&self, wanted: &str) -> bool {
        let is_wanted = |name: &Value| name == wanted || (name == "integer" && wanted == "number");
        self.parts.iter().any(|part| match &part["type"] {
            Value::Null => {
                let listed = part["enum"].as_array().into_iter().flatten().chain(part.get("const")).chain(part.get("default"));
                listed.map(type_of).any(|name| name == wanted)
            }
            Value::Array(names) => names.iter().any(is_wanted),
            name => is_wanted(name),
        })
    }

    /// The value that a text stands for. Where a list is wanted, it may be one element.
    fn value(&self, text: &str) -> Value {
        let value = self.parsed(text);
        let is_element = value.is_string() && !self.allows("string") && self.allows("array");
        if is_element { Value::Array(vec![self.below(|schema| schema.get("items")).parsed(text)]) } else { value }
    }

    /// A text that fits no type stays a text, so that the check of the input names the mistake.
    fn parsed(&self, text: &str) -> Value {
        let fits = |value: &Value| !self.allows("string") && self.allows(type_of(value));
        serde_json::from_str(text).ok().filter(fits).unwrap_or_else(|| text.into())
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(arguments: &[&str]) -> Result<Input, Failure> {
        InputArgs { input: arguments.iter().map(|argument| (*argument).to_owned()).collect() }.read()
    }

    fn typed(schema: &Value, arguments: &[&str]) -> Value {
        read(arguments).unwrap().typed(schema).unwrap()
    }

    #[test]
    fn the_schema_gives_the_types() {
        let schema = json!({
            "$defs": {"disk": {"properties": {"limit": {"type": ["integer", "null"]}}}},
            "properties": {
                "version": {"type": "string"}, "force": {"default": false}, "level": {"enum": [1, 2]}, "a.b": {"type": "number"},
                "disk": {"$ref": "#/$defs/disk"}, "ports": {"type": "array", "items": {"type": "integer"}},
            },
        });
        let given = ["version=1.10", "force=true", "level=2", "a.b=0.5", "disk.limit=80", "ports=80", "ports=[1,2]"];
        let expected = json!({"version": "1.10", "force": true, "level": 2, "a.b": 0.5, "disk": {"limit": 80}, "ports": [80, 1, 2]});
        assert_eq!(typed(&schema, &given), expected);
        assert_eq!(typed(&schema, &["disk.limit=much"]), json!({"disk": {"limit": "much"}}));
    }

    #[test]
    fn no_type_is_guessed() {
        assert_eq!(typed(&Value::Null, &["a=1", "b:=1", "c=x=y", "d=", "e=@f"]), json!({"a": "1", "b": 1, "c": "x=y", "d": "", "e": "@f"}));
    }

    #[test]
    fn members_replace_those_of_the_json() {
        let schema = json!({"properties": {"hosts": {"type": "array"}}});
        let given = ["hosts=b", r#"{"q": "a=b", "hosts": ["a"], "n": {"x": 1}}"#, "n.y=2", "hosts=c"];
        assert_eq!(typed(&schema, &given), json!({"q": "a=b", "hosts": ["b", "c"], "n": {"x": 1, "y": "2"}}));
        assert_eq!(read(&[" {\"a\":  1.10}"]).unwrap().json(None).unwrap().unwrap(), " {\"a\":  1.10}");
    }

    #[test]
    fn mistakes_name_their_key() {
        for wrong in [["1", "2"], ["a=1", "=1"], ["a=1", "a..b=1"], ["a=1", "b:=x"]] {
            assert_eq!(read(&wrong).unwrap_err().code(), 2, "{wrong:?}");
        }
        assert!(read(&["a=1", "a=2"]).unwrap().typed(&Value::Null).unwrap_err().message().contains("twice"));
        let failure = read(&["a=1", "a.b=2"]).unwrap().typed(&Value::Null).unwrap_err();
        assert_eq!(failure.message(), "--input a.b: `input.a` is no object, so it can't have a member `b`");
    }
}
