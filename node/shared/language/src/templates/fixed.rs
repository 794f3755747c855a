//! Puts the parameters that are known before a run into the steps of a template.
//!
//! A text that is only `${input.NAME}` becomes the value, if that has no expressions. So a parameter can stand where no expression can,
//! such as in `approvers`, and policies see the value. A parameter with `${secrets.NAME}` has no value in the run at all: the
//! reference moves to where the template reads the parameter.

use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, MapKey, ReflectMessage as _, Value as Wire};
use quorus_engine::{Payload, Problem};
use quorus_proto::v1::GroupStep;
use serde_json::{Map, Value};

use crate::{
    language::schema,
    render,
    scale::{self, OR_RAISE},
    workflow::size::{Age, Size, values_in},
};

/// The parameters that can be put into the steps, by name.
pub(super) type Known = BTreeMap<String, Value>;

/// The sources of the expressions in a text. One with braces is cut at the first, which is enough to tell what it is.
pub(super) fn expressions(text: &str) -> impl Iterator<Item = (std::ops::Range<usize>, &str)> {
    let starts = text.match_indices("${").map(|(at, _)| at).filter(|at| !text[..*at].ends_with('$'));
    starts.map(|at| {
        let end = text[at..].find('}').map_or(text.len(), |length| at + length);
        (at..(end + 1).min(text.len()), text[at + 2..end].trim())
    })
}

pub(super) fn has_expression(text: &str) -> bool {
    expressions(text).next().is_some()
}

/// True for `secrets.NAME` and `secrets['NAME']`.
fn is_secret(source: &str) -> bool {
    member("secrets", source).is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c)))
}

/// What follows `ROOT.`, or the name in `ROOT['NAME']`.
fn member<'s>(root: &str, source: &'s str) -> Option<&'s str> {
    let rest = source.strip_prefix(root)?;
    let quoted = || rest.strip_prefix('[')?.strip_suffix(']')?.strip_prefix(['\'', '"'])?.strip_suffix(['\'', '"']);
    rest.strip_prefix('.').or_else(quoted)
}

fn any_text(value: &Value, test: &impl Fn(&str) -> bool) -> bool {
    match value {
        Value::String(text) => test(text),
        Value::Array(elements) => elements.iter().any(|element| any_text(element, test)),
        Value::Object(members) => members.values().any(|member| any_text(member, test)),
        _ => false,
    }
}

pub(crate) fn is_literal(value: &Value) -> bool {
    !any_text(value, &has_expression)
}

fn has_secret(value: &Value) -> bool {
    any_text(value, &|text| expressions(text).any(|(_, source)| is_secret(source)))
}

/// Changes each text in a value. Keys stay as they are.
pub fn map_texts(value: &Value, change: &impl Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => change(text).into(),
        Value::Array(elements) => elements.iter().map(|element| map_texts(element, change)).collect(),
        Value::Object(members) => Value::Object(members.iter().map(|(key, member)| (key.clone(), map_texts(member, change))).collect()),
        other => other.clone(),
    }
}

/// The parameter that a text consists of.
pub(crate) fn parameter(text: &str) -> Option<&str> {
    member("input", expressions(text).next().filter(|(range, _)| range.len() == text.len())?.1)
}

/// Finds the known parameters. In `given`, references to secrets become plain text.
pub(super) fn known(path: &str, given: &mut Map<String, Value>, problems: &mut Vec<Problem>) -> Known {
    let mut known = Known::new();
    for (name, value) in given {
        if is_literal(value) {
            known.insert(name.clone(), value.clone());
        } else if has_secret(value) {
            known.insert(name.clone(), take_secrets((&format!("{path}.{name}"), &format!("input[{name:?}]")), value, problems));
        }
    }
    known
}

/// Returns the value as the template has to write it: with its secrets, and with a path in `input` for each other expression.
fn take_secrets((path, inside): (&str, &str), value: &mut Value, problems: &mut Vec<Problem>) -> Value {
    match value {
        value if is_literal(value) => value.clone(),
        value if !has_secret(value) => format!("${{{inside}}}").into(),
        Value::Array(elements) => {
            let element = |(at, element)| take_secrets((&format!("{path}[{at}]"), &format!("{inside}[{at}]")), element, problems);
            elements.iter_mut().enumerate().map(element).collect()
        }
        Value::Object(members) => {
            let member = |(key, member): (&String, _)| {
                (key.clone(), take_secrets((&format!("{path}.{key}"), &format!("{inside}[{key:?}]")), member, problems))
            };
            Value::Object(members.iter_mut().map(member).collect())
        }
        text => {
            if any_text(text, &|text| expressions(text).any(|(_, source)| !is_secret(source))) {
                let problem =
                    Problem::error(path, "secret-not-allowed", "a parameter can't have a secret and a computed value in one text");
                problems.push(problem.with_hint("give the secret a parameter of its own"));
            }
            std::mem::replace(text, map_texts(text, &|text| text.replace("${", "$${")))
        }
    }
}

/// Puts the known parameters into the steps and the output of a template. Adds their sizes to `bytes`.
pub(super) fn put_in(path: &str, group: &mut GroupStep, known: &Known, (bytes, size): (&mut usize, &Size), problems: &mut Vec<Problem>) {
    if known.is_empty() || size.excess().is_some() {
        return;
    }
    let secret = known.iter().filter(|(_, value)| has_secret(value)).map(|(name, _)| name.as_str()).collect();
    let mut message = render::dynamic(group);
    Filler { known, secret, measured: BTreeMap::new(), bytes, input_bytes: None, size, problems }.message(path, &mut message);
    *group = message.transcode_to().unwrap_or_default();
}

struct Filler<'k> {
    known: &'k Known,
    /// The names of the parameters that have secrets.
    secret: Vec<&'k str>,
    /// The bytes and the values of the parameters that were read so far.
    measured: BTreeMap<String, (usize, usize)>,
    bytes: &'k mut usize,
    /// In the `with` of a step: the size of what was put into it.
    input_bytes: Option<usize>,
    size: &'k Size,
    problems: &'k mut Vec<Problem>,
}

impl Filler<'_> {
    /// Values are no longer put in beyond this size. The next use then reports the size.
    const BYTES_MAX: usize = 32 * 1024 * 1024;

    fn message(&mut self, path: &str, message: &mut DynamicMessage) {
        let descriptor = message.descriptor();
        for (field, value) in message.fields_mut() {
            match (descriptor.full_name(), value) {
                (schema::JSON_VALUE, _) => {}
                (schema::TEMPLATE, Wire::String(json)) => {
                    if json.contains("input")
                        && let Ok(mut value) = serde_json::from_str::<Value>(json)
                    {
                        self.input_bytes = path.ends_with(".with").then_some(0);
                        self.json(path, &mut value);
                        self.input_bytes = None;
                        if self.size.excess().is_none() {
                            *json = value.to_string();
                        }
                    }
                }
                (_, value) => self.wire(&format!("{path}.{}", field.name()), value),
            }
        }
    }

    fn wire(&mut self, path: &str, value: &mut Wire) {
        match value {
            Wire::Message(message) => self.message(path, message),
            Wire::String(text) => match self.text(path, text) {
                Some(Value::String(value)) => *text = value,
                Some(value @ (Value::Number(_) | Value::Bool(_))) => *text = value.to_string(),
                _ => {}
            },
            Wire::List(elements) => {
                // A list of texts, such as `approvers`, takes all texts of a parameter that is a list.
                let texts = |element: &Wire| -> Option<Vec<Wire>> {
                    let list = self.known.get(parameter(element.as_str()?)?)?.as_array()?;
                    let has_room = |text: &&str| self.size.add_values(path, 1) && self.size.add_copied(path, text.len());
                    list.iter().map(|text| Some(Wire::String(text.as_str().filter(has_room)?.to_owned()))).collect()
                };
                *elements =
                    std::mem::take(elements).into_iter().flat_map(|element| texts(&element).unwrap_or_else(|| vec![element])).collect();
                elements.iter_mut().enumerate().for_each(|(index, element)| self.wire(&format!("{path}[{index}]"), element));
            }
            Wire::Map(entries) => {
                let mut entries: Vec<_> = entries.iter_mut().collect();
                entries.sort_by_key(|(key, _)| *key);
                entries
                    .into_iter()
                    .for_each(|(key, entry)| self.wire(&format!("{path}.{}", MapKey::as_str(key).unwrap_or_default()), entry));
            }
            _ => {}
        }
    }

    fn json(&mut self, path: &str, value: &mut Value) {
        match value {
            Value::String(text) => self.text(path, text).into_iter().for_each(|known| *value = known),
            Value::Array(elements) => {
                elements.iter_mut().enumerate().for_each(|(index, element)| self.json(&format!("{path}[{index}]"), element))
            }
            Value::Object(members) => members.iter_mut().for_each(|(key, member)| self.json(&format!("{path}.{key}"), member)),
            _ => {}
        }
    }

    /// Counts a copy of a parameter. False if it must not be made.
    fn may_copy(&mut self, path: &str, name: &str, value: &Value) -> bool {
        let (bytes, values) = *self.measured.entry(name.to_owned()).or_insert_with(|| {
            let json = value.to_string();
            (json.len(), values_in(&json))
        });
        *self.bytes += bytes;
        if *self.bytes > Self::BYTES_MAX && !self.secret.contains(&name) {
            return false;
        }
        self.input_bytes = self.input_bytes.map(|before| before + bytes);
        let max = scale::limit(Payload::BYTES_MAX);
        if self.input_bytes > Some(max) && self.size.age == Age::New {
            let message = format!("with the parameter `{name}`, the input of this step has more than {} MiB", max >> 20);
            let hint = format!("pass a large value on only once or as a file, {OR_RAISE}");
            self.size.refuse(Problem::error(path, "too-large", message).with_hint(hint));
        }
        self.size.add_values(path, values) && self.size.add_copied(path, bytes)
    }

    /// What takes the place of a text. `None` if it stays.
    fn text(&mut self, path: &str, text: &str) -> Option<Value> {
        if self.size.excess().is_some() {
            return None;
        }
        let known = self.known;
        if let Some((name, value)) = parameter(text).and_then(|name| known.get_key_value(name)) {
            return self.may_copy(path, name, value).then(|| value.clone());
        }
        let mut filled = text.to_owned();
        for (range, source) in expressions(text).collect::<Vec<_>>().into_iter().rev() {
            // Only a reference can stand inside of a text. The text around a secret could be read as code there.
            let value = member("input", source).and_then(|name| self.known.get(name)?.as_str());
            if let Some(value) =
                value.filter(|value| expressions(value).any(|(whole, source)| whole.len() == value.len() && is_secret(source)))
                && self.size.add_copied(path, value.len())
            {
                filled.replace_range(range, value);
            }
        }
        for name in self.secret.iter().filter(|name| super::reads::reads(path, &filled, name)) {
            let message = format!("the parameter `{name}` has a secret, which can't be computed with or be a part of this text");
            let hint = format!(
                "the template can only write `${{input.{name}}}`, and ask `has(input.{name})`; give the secret a parameter of its own"
            );
            self.size.add_copied(path, path.len() + message.len() + hint.len());
            self.problems.push(Problem::error(path, "secret-not-allowed", message).with_hint(hint));
        }
        (filled != text).then(|| filled.into())
    }
}
