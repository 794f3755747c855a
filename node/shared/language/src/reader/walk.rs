//! Converts [`Node`]s to a message, as its descriptor demands. Mistakes are collected, and reading
//! continues after each.
//!
//! A wrong part is left out of the message. If the intention is clear, it is repaired instead: a
//! misspelt field is read as the one that was probably meant, and a number in place of a text as
//! its text. So one mistake neither hides others nor causes them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value as Wire};

use crate::{
    diagnostics::{finding::Finding, span::Span},
    document::{
        node::{Entry, Literal, Node, Scalar, Value, unique},
        source_map::SourceMap,
    },
    language::schema,
    scale::{self, OR_RAISE},
};

mod literal;
mod special;
mod words;
mod zero;

/// Maximum number of steps that are read of a definition, with those of unused templates. Even an empty one takes much memory.
pub const WRITTEN_STEPS_MAX: usize = 30_000;

/// The state of reading one document.
#[derive(Default)]
pub(crate) struct Walk {
    /// The kind of the document, in lower case.
    pub(crate) noun: String,
    pub(crate) map: SourceMap,
    pub(crate) findings: Vec<Finding>,
    /// Paths of messages of which a part was left out. A part that seems to be missing there may
    /// only be wrong.
    pub(crate) incomplete: BTreeSet<String>,
    /// The steps of a template that are being read, the innermost last: their paths, and their `from_parameters`.
    pub(crate) steps: Vec<(String, HashMap<MapKey, Wire>)>,
    pub(crate) step_count: usize,
}

impl Walk {
    /// Converts a node to a message. `None` if the node is not a mapping.
    pub(crate) fn message(&mut self, descriptor: &MessageDescriptor, node: &Node, path: &str) -> Option<DynamicMessage> {
        let entries = match &node.value {
            Value::Map(entries) => entries,
            Value::Broken => return None,
            _ => {
                let fields = listed(&schema::field_names(descriptor));
                let hint = match node.is_null() {
                    true => format!("remove it, or give it one or more of: {fields}"),
                    false => {
                        words::other_type(path).map_or_else(|| format!("it takes: {fields}"), |hint| format!("{hint}. It takes: {fields}"))
                    }
                };
                self.wrong_type("a mapping", node, path, hint);
                return None;
            }
        };
        let entries = self.unique(entries, path);
        let present: Vec<&str> = entries.iter().map(|entry| entry.key.text.as_str()).collect();
        let mut message = DynamicMessage::new(descriptor.clone());
        // For each oneof, the name and position of its field that was given first.
        let mut chosen: BTreeMap<String, (String, Span)> = BTreeMap::new();
        for entry in entries {
            let Some(field) = self.field(descriptor, entry, path, &present) else { continue };
            let value = self.field_value(&field, entry, &join(path, field.name()));
            if let Some(oneof) = field.containing_oneof() {
                if let Some((first, span)) = chosen.get(oneof.name()) {
                    let message = format!("{} has both `{first}` and `{}`", self.place(path), field.name());
                    let names: Vec<String> = oneof.fields().map(|field| field.name().to_owned()).collect();
                    self.findings.push(
                        Finding::error("more-than-one", &join(path, field.name()), entry.key.span, message)
                            .hint(format!("keep one of: {}", listed(&names)))
                            .related(*span, "the first"),
                    );
                    continue;
                }
                chosen.insert(oneof.name().to_owned(), (field.name().to_owned(), entry.key.span));
            }
            match value {
                Some((field, value)) => message.set_field(&field, value),
                None if field.containing_oneof().is_some() => {
                    self.incomplete.insert(path.to_owned());
                }
                None => {}
            }
        }
        Some(message)
    }

    /// The field that a key names or probably means.
    fn field(&mut self, of: &MessageDescriptor, entry: &Entry, path: &str, present: &[&str]) -> Option<FieldDescriptor> {
        let key = entry.key.text.as_str();
        if let Some(field) = of.get_field_by_name(key) {
            return Some(field);
        }
        let names = schema::field_names(of);
        let same = words::same(of, key).filter(|name| !present.contains(name));
        let suggestion = same.or_else(|| schema::suggestion(key, names.iter().map(String::as_str)));
        let message = format!("unknown field `{key}` in {}", self.place(path));
        let finding = Finding::error("unknown-field", &join(path, key), entry.key.span, message);
        let otherwise = if suggestion.is_none() { words::otherwise(of, key, present) } else { None };
        let hint = otherwise.unwrap_or_else(|| format!("it takes: {}", listed(&names)));
        self.findings.push(match suggestion {
            Some(name) => finding.label(format!("did you mean `{name}`?")).hint(hint),
            None => finding.hint(hint),
        });
        let meant = suggestion.filter(|name| !present.contains(name)).and_then(|name| of.get_field_by_name(name));
        if meant.is_none() {
            self.incomplete.insert(path.to_owned());
        }
        meant
    }

    /// Converts the value of a field. Also returns the field that gets the value, because an
    /// expression in place of a duration has its own field.
    fn field_value(&mut self, field: &FieldDescriptor, entry: &Entry, path: &str) -> Option<(FieldDescriptor, Wire)> {
        let node = &entry.value;
        self.map.insert(path, Some(entry.key.span), node);
        if (node.is_null() && schema::may_be_empty(field)) || self.note_parameter(node, path).is_some() {
            return None;
        }
        if let Some((twin, value)) = self.expression_for_duration(field, node, path) {
            return value.map(|value| (twin, value));
        }
        let rewritten;
        let node = match self.number_as_text(field, node).or_else(|| self.size(field, node, path)) {
            Some(other) => {
                rewritten = other;
                &rewritten
            }
            None => node,
        };
        let value = if field.is_map() {
            self.map_value(field, node, path)
        } else if field.is_list() {
            self.list_value(field, node, path)
        } else {
            self.single(&field.kind(), node, path)
        };
        let value = value.filter(|value| !self.is_ignored_zero(field, value, node, path));
        value.map(|value| (field.clone(), value))
    }

    fn list_value(&mut self, field: &FieldDescriptor, node: &Node, path: &str) -> Option<Wire> {
        let kind = field.kind();
        let items = match &node.value {
            Value::List(items) => items.as_slice(),
            Value::Broken => return None,
            value => {
                let hint = match value {
                    Value::Scalar(scalar) if !node.is_null() => format!("write `{}: [{}]`", field.name(), scalar.text),
                    Value::Map(_) => "put `- ` before each item".into(),
                    _ => "remove it, or write `[]`".into(),
                };
                self.wrong_type("a list", node, path, hint);
                return (!node.is_null()).then(|| Wire::List(self.single(&kind, node, &format!("{path}[0]")).into_iter().collect()));
            }
        };
        if kind.as_message().is_some_and(|item| item.full_name() == schema::STEP) {
            self.step_count += items.len();
            if self.step_count > scale::limit(WRITTEN_STEPS_MAX) {
                let message = format!("more than {} steps are written, with those of unused templates", scale::limit(WRITTEN_STEPS_MAX));
                let hint = format!("for many items of one kind use `for_each`, {OR_RAISE}");
                self.findings.push(Finding::error("too-many-steps", path, node.span, message).hint(hint));
                return None;
            }
        }
        let mut values = Vec::with_capacity(items.len());
        for (index, item) in items.iter().enumerate() {
            let path = format!("{path}[{index}]");
            self.map.insert(&path, None, item);
            // Insert a default value for an invalid item, so that the indices of later items still
            // match the text.
            values.push(self.single(&kind, item, &path).unwrap_or_else(|| Wire::default_value(&kind)));
        }
        Some(Wire::List(values))
    }

    fn map_value(&mut self, field: &FieldDescriptor, node: &Node, path: &str) -> Option<Wire> {
        let kind = field.kind();
        let entry_type = kind.as_message()?;
        let (key_kind, value_kind) = (entry_type.map_entry_key_field().kind(), entry_type.map_entry_value_field().kind());
        let entries = match &node.value {
            Value::Map(entries) => entries,
            Value::Broken => return None,
            _ => {
                self.wrong_type("a mapping", node, path, format!("write `{}: {{name: value}}`", field.name()));
                return None;
            }
        };
        let mut map = HashMap::new();
        for entry in self.unique(entries, path) {
            let path = join(path, &entry.key.text);
            self.map.insert(&path, Some(entry.key.span), &entry.value);
            if !matches!(key_kind, Kind::String) {
                self.findings.push(Finding::error("bad-key", &path, entry.key.span, "maps whose keys are not texts can't be written here"));
                continue;
            }
            if let Some(value) = self.single(&value_kind, &entry.value, &path) {
                map.insert(MapKey::String(entry.key.text.clone()), value);
            }
        }
        Some(Wire::Map(map))
    }

    /// Converts a value that is neither a list nor a map.
    fn single(&mut self, kind: &Kind, node: &Node, path: &str) -> Option<Wire> {
        match (kind, &node.value) {
            (_, Value::Broken) => None,
            (Kind::Message(message), _) => self.single_message(message, node, path).map(Wire::Message),
            (_, Value::Scalar(scalar)) => self.literal(kind, node, scalar, path),
            _ => {
                self.wrong_type(literal::expected(kind), node, path, words::other_type(path).unwrap_or_default().to_owned());
                None
            }
        }
    }

    fn single_message(&mut self, message: &MessageDescriptor, node: &Node, path: &str) -> Option<DynamicMessage> {
        match message.full_name() {
            schema::DURATION => return self.duration(message, node, path),
            schema::TEMPLATE | schema::JSON_VALUE => return self.template(message, node, path),
            schema::ERROR_MATCH => {
                if let Some(errors) = self.error_match(message, node, path) {
                    return errors;
                }
            }
            _ => {}
        }
        if let (Some(field), Value::Scalar(scalar)) = (schema::shorthand(message), &node.value)
            && scalar.kind != Literal::Null
        {
            let inner = join(path, field.name());
            self.map.insert(&inner, None, node);
            let value = self.literal(&field.kind(), node, scalar, &inner)?;
            let mut short = DynamicMessage::new(message.clone());
            short.set_field(&field, value);
            return Some(short);
        }
        if message.full_name() == schema::STEP && (self.noun == "template" || path.starts_with("spec.templates.")) {
            return self.step_of_template(message, node, path);
        }
        self.message(message, node, path)
    }

    /// The first entry of each key. Repeated keys are reported.
    pub(crate) fn unique<'n>(&mut self, entries: &'n [Entry], path: &str) -> Vec<&'n Entry> {
        let (firsts, repeats) = unique(entries);
        for (entry, first) in repeats {
            let message = format!("`{}` is given twice in {}", entry.key.text, self.place(path));
            let finding = Finding::error("duplicate-key", &join(path, &entry.key.text), entry.key.span, message);
            // At the top level, repeated keys usually come from files that were joined.
            let hint = if path.is_empty() { "a line with `---` separates definitions" } else { "" };
            self.findings.push(finding.related(first, "first given here").hint(hint));
        }
        firsts
    }

    fn wrong_type(&mut self, expected: &str, node: &Node, path: &str, hint: String) {
        let message = format!("{} must be {expected}, found {}", self.place(path), node.describe());
        self.findings.push(Finding::error("wrong-type", path, node.span, message).label(format!("expected {expected}")).hint(hint));
    }

    /// Describes a path in a message.
    fn place(&self, path: &str) -> String {
        if path.is_empty() { format!("the {}", self.noun) } else { format!("`{path}`") }
    }
}

/// The path of a member of the mapping at `path`.
pub fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

pub(crate) fn listed(names: &[String]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// The scalar, if the node is a text.
fn text_of(node: &Node) -> Option<&Scalar> {
    match &node.value {
        Value::Scalar(scalar) if scalar.kind == Literal::Text => Some(scalar),
        _ => None,
    }
}
