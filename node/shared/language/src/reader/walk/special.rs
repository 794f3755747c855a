//! Converts the types that are written in a special form: durations, expressions in place of
//! durations, sizes, error types and templates.

use prost_reflect::{DynamicMessage, FieldDescriptor, MessageDescriptor, Value as Wire};
use serde_json::{Map, Number};

use crate::{
    diagnostics::finding::Finding,
    document::node::{Layout, Literal, Node, Scalar, Value},
    language::schema,
    reader::walk::{Walk, join, text_of},
    values::{duration::parse_duration, expression, size::parse_size},
};

impl Walk {
    pub(super) fn duration(&mut self, message: &MessageDescriptor, node: &Node, path: &str) -> Option<DynamicMessage> {
        let Some(scalar) = text_of(node) else {
            let hint = match &node.value {
                Value::Scalar(Scalar { kind: Literal::Int(_) | Literal::Float(_), text, .. }) => {
                    format!("write `{text}s` for seconds, `{text}m` for minutes")
                }
                _ => "write for example `30s`, `5m` or `1h30m`".into(),
            };
            let message = format!("{} must be a duration, found {}", self.place(path), node.describe());
            self.findings.push(Finding::error("bad-duration", path, node.span, message).label("expected a duration").hint(hint));
            return None;
        };
        if scalar.text.contains("${") {
            let message = format!("{} takes a fixed duration, not an expression", self.place(path));
            self.findings.push(Finding::error("bad-duration", path, node.span, message).hint("write for example `30s`, `5m` or `1h30m`"));
            return None;
        }
        match parse_duration(&scalar.text) {
            Ok(duration) => {
                let mut value = DynamicMessage::new(message.clone());
                value.try_set_field_by_name("seconds", Wire::I64(duration.seconds)).ok()?;
                value.try_set_field_by_name("nanos", Wire::I32(duration.nanos)).ok()?;
                Some(value)
            }
            Err(error) => {
                let message = format!("{} is not a duration: {error}", self.place(path));
                self.findings.push(Finding::error("bad-duration", path, node.span, message).hint(error.hint));
                None
            }
        }
    }

    /// Reads `for: "${...}"` as the field `for_expression`. `None` if `field` has no such field
    /// beside it, or `node` is not a template.
    pub(super) fn expression_for_duration(
        &mut self,
        field: &FieldDescriptor,
        node: &Node,
        path: &str,
    ) -> Option<(FieldDescriptor, Option<Wire>)> {
        let twin = schema::expression_twin(field)?;
        let scalar = text_of(node).filter(|scalar| scalar.text.contains("${"))?;
        let Some(source) = expression::whole(&scalar.text) else {
            let message = format!("{} mixes text and an expression", self.place(path));
            let hint = "write one expression whose value is a duration such as \"90s\": `\"${...}\"`";
            self.findings.push(Finding::error("bad-duration", path, node.span, message).hint(hint));
            return Some((twin, None));
        };
        // The engine reports positions from the start of the expression, so store where it starts.
        let inside = scalar.text.find(source).unwrap_or(0);
        let layout = match scalar.layout {
            Layout::Verbatim(start) => Layout::Verbatim(start + inside),
            _ => Layout::Altered,
        };
        let inner = Scalar { text: source.to_owned(), kind: Literal::Text, layout };
        let twin_path = format!("{}{}", path.strip_suffix(field.name()).unwrap_or(path), twin.name());
        for path in [path, &twin_path] {
            self.map.insert(path, self.map.key(path), &Node { span: node.span, value: Value::Scalar(inner.clone()) });
        }
        Some((twin, Some(Wire::String(source.to_owned()))))
    }

    /// Converts a step whose fields may be parameters.
    pub(super) fn step_of_template(&mut self, descriptor: &MessageDescriptor, node: &Node, path: &str) -> Option<DynamicMessage> {
        self.steps.push((format!("{path}."), Default::default()));
        let step = self.message(descriptor, node, path);
        let (noted, mut step) = (self.steps.pop()?.1, step?);
        if !noted.is_empty() {
            step.get_field_by_name_mut(schema::FROM_PARAMETERS)?.as_map_mut()?.extend(noted);
        }
        Some(step)
    }

    /// Notes `${input.NAME}` in a field that takes no text, and refuses other expressions there. `None` for any other value or field,
    /// and outside of templates.
    pub(super) fn note_parameter(&mut self, node: &Node, path: &str) -> Option<()> {
        let (step, noted) = self.steps.last_mut()?;
        let (text, field) = (&text_of(node).filter(|scalar| scalar.text.contains("${"))?.text, path.strip_prefix(step.as_str())?);
        schema::fields_to_parameter(field)?;
        match crate::templates::fixed::parameter(text).filter(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')) {
            Some(name) => drop(noted.insert(prost_reflect::MapKey::String(field.to_owned()), Wire::String(name.to_owned()))),
            None => {
                let message = format!("{} takes a value or a parameter, and no other expression", self.place(path));
                self.findings.push(Finding::error("wrong-type", path, node.span, message).hint("write only `${input.NAME}`"));
            }
        }
        Some(())
    }

    /// Converts numbers such as `200` to text, alone or in a list, for text fields that often
    /// contain numbers.
    pub(super) fn number_as_text(&mut self, field: &FieldDescriptor, node: &Node) -> Option<Node> {
        if !schema::is_numeric_text(field) {
            return None;
        }
        let as_text = |node: &Node| match &node.value {
            Value::Scalar(scalar @ Scalar { kind: Literal::Int(_), .. }) => {
                Node { span: node.span, value: Value::Scalar(Scalar { kind: Literal::Text, ..scalar.clone() }) }
            }
            _ => node.clone(),
        };
        let value = match &node.value {
            Value::List(items) => Value::List(items.iter().map(as_text).collect()),
            _ => as_text(node).value,
        };
        Some(Node { span: node.span, value })
    }

    /// Converts a size such as `2MiB` to a number of bytes.
    pub(super) fn size(&mut self, field: &FieldDescriptor, node: &Node, path: &str) -> Option<Node> {
        let scalar = text_of(node).filter(|_| schema::is_size(field))?;
        match parse_size(&scalar.text) {
            Some(bytes) => {
                let value = Value::Scalar(Scalar { kind: Literal::Int(bytes.into()), ..scalar.clone() });
                Some(Node { span: node.span, value })
            }
            None => {
                let message = format!("{} is not a size: `{}`", self.place(path), scalar.text);
                self.findings.push(Finding::error("bad-size", path, node.span, message).hint("write for example `512KiB` or `1MiB`"));
                Some(Node { span: node.span, value: Value::Broken })
            }
        }
    }

    /// Reads `true` as any error, and a list as these error types. `None` if the value is written
    /// as a mapping.
    pub(super) fn error_match(&mut self, message: &MessageDescriptor, node: &Node, path: &str) -> Option<Option<DynamicMessage>> {
        let mut errors = DynamicMessage::new(message.clone());
        match &node.value {
            Value::Scalar(Scalar { kind: Literal::Bool(any), .. }) => {
                errors.try_set_field_by_name("any", Wire::Bool(*any)).ok()?;
            }
            Value::List(_) => {
                let field = message.get_field_by_name("types")?;
                let inner = join(path, field.name());
                self.map.insert(&inner, None, node);
                let types = self.list_value(&field, node, &inner)?;
                errors.set_field(&field, types);
            }
            Value::Map(_) | Value::Broken => return None,
            Value::Scalar(_) => {
                let hint = "write `true` for any error, or a list of types: `[NotFound]`".to_owned();
                self.wrong_type("`true` or a list of error types", node, path, hint);
                return Some(None);
            }
        }
        Some(Some(errors))
    }

    pub(super) fn template(&mut self, message: &MessageDescriptor, node: &Node, path: &str) -> Option<DynamicMessage> {
        let value = self.json(node, path)?;
        let mut template = DynamicMessage::new(message.clone());
        template.try_set_field_by_name("json", Wire::String(value.to_string())).ok()?;
        Some(template)
    }

    /// Converts any value to JSON. The positions of all parts are stored, because expressions may
    /// be at any depth.
    pub(crate) fn json(&mut self, node: &Node, path: &str) -> Option<serde_json::Value> {
        match &node.value {
            Value::Broken => None,
            Value::Scalar(scalar) => self.json_literal(node, scalar, path),
            Value::List(items) => {
                let mut values = Vec::with_capacity(items.len());
                for (index, item) in items.iter().enumerate() {
                    let path = format!("{path}[{index}]");
                    self.map.insert(&path, None, item);
                    values.push(self.json(item, &path).unwrap_or_default());
                }
                Some(values.into())
            }
            Value::Map(entries) => {
                let mut map = Map::new();
                for entry in self.unique(entries, path) {
                    let path = join(path, &entry.key.text);
                    self.map.insert(&path, Some(entry.key.span), &entry.value);
                    let value = self.json(&entry.value, &path).unwrap_or_default();
                    map.insert(entry.key.text.clone(), value);
                }
                Some(map.into())
            }
        }
    }

    fn json_literal(&mut self, node: &Node, scalar: &Scalar, path: &str) -> Option<serde_json::Value> {
        let number = match scalar.kind {
            Literal::Null => return Some(serde_json::Value::Null),
            Literal::Bool(value) => return Some(value.into()),
            Literal::Text => return Some(scalar.text.clone().into()),
            Literal::Int(value) => match (i64::try_from(value), u64::try_from(value)) {
                (Ok(value), _) => Some(Number::from(value)),
                (_, Ok(value)) => Some(Number::from(value)),
                _ => {
                    let message = format!("{} needs more than 64 bits and loses digits", self.place(path));
                    self.findings
                        .push(Finding::error("number-precision", path, node.span, message).hint("quote it to keep every digit").warning());
                    Number::from_f64(value as f64)
                }
            },
            Literal::Float(value) => Number::from_f64(value),
        };
        if number.is_none() {
            let message = format!("{} is `{}`, which JSON has no number for", self.place(path), scalar.text);
            self.findings.push(Finding::error("bad-number", path, node.span, message).hint("quote it, or leave it out"));
        }
        if let Some(number) = number.as_ref().filter(|number| is_used_as_text(path) && number.to_string() != scalar.text)
            && self.findings.last().is_none_or(|finding| finding.path != path)
        {
            let message = format!("{} is a number, so `{}` becomes `{number}`", self.place(path), scalar.text);
            let hint = format!("quote it: `\"{}\"`", scalar.text);
            self.findings.push(Finding::error("number-precision", path, node.span, message).hint(hint).warning());
        }
        number.map(Into::into)
    }
}

/// True if the value at this path becomes a text, or is probably a version.
fn is_used_as_text(path: &str) -> bool {
    let mut names = path.rsplit('.');
    let (name, parent) = (names.next().unwrap_or_default(), names.next().unwrap_or_default());
    matches!(parent, "env" | "query" | "form" | "headers")
        || name.starts_with("command[")
        || (parent == "for_each" && name.starts_with("in["))
        || name.to_lowercase().contains("version")
}
