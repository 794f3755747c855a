//! Limits the cost of an evaluation before it starts, because CEL has no limits of its own.
//!
//! The estimate walks through the expression with the sizes of the documents that it reads. A
//! comprehension costs as many rounds as the largest list in its range has elements. An element
//! counts with the average size of its range, and a new value with the bytes of its parts. Both
//! branches of a conditional count. The estimate depends only on the documents, so it is the same
//! on every node. The cost of all expressions of a step is limited, too, and a decision ends when
//! its expressions have cost too much, see [`super::Scope::spend`].

use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, LiteralValue, operators};
use serde_json::Value;

use super::env;

/// Maximum number of comprehension rounds, over all levels of nesting. 60^3 rounds were measured to
/// take about 0.1 s.
pub(crate) const ROUNDS_MAX: f64 = 1_000_000.0;

/// Maximum number of bytes that an evaluation reads and builds, including temporary values. Only a
/// fraction of this is in memory at the same time.
const BYTES_MAX: f64 = 128.0 * 1024.0 * 1024.0;

/// Number of bytes that are read, parsed or built in the time of one round.
pub(crate) const BYTES_PER_ROUND: f64 = 100.0;

/// Cost of `matches` in rounds. The pattern is compiled each time.
pub(super) const PATTERN_ROUNDS: f64 = 100.0;

/// Memory of a value in bytes, without its text.
pub(super) const VALUE_BYTES: f64 = 48.0;

/// An upper bound for the size of a value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Size {
    /// Number of elements of the largest list or map at each depth. The first entry is that of the
    /// value itself.
    levels: Vec<f64>,
    /// Memory of the value in bytes.
    bytes: f64,
}

impl Size {
    fn scalar(text: usize) -> Self {
        Self { levels: Vec::new(), bytes: VALUE_BYTES + text as f64 }
    }

    fn elements(&self) -> f64 {
        self.levels.first().copied().unwrap_or_default()
    }

    /// Size of a list or map with these parts.
    fn container(parts: impl Iterator<Item = Self>) -> Self {
        let mut size = Self { levels: vec![0.0], bytes: VALUE_BYTES };
        for part in parts {
            size.levels[0] += 1.0;
            size.bytes += part.bytes;
            for (depth, elements) in part.levels.into_iter().enumerate() {
                match size.levels.get_mut(depth + 1) {
                    Some(known) => *known = known.max(elements),
                    None => size.levels.push(elements),
                }
            }
        }
        size
    }

    /// Size of an element or member. It has at most the bytes of the whole, and one level less.
    fn member(mut self) -> Self {
        if !self.levels.is_empty() {
            self.levels.remove(0);
        }
        self
    }

    /// Size of a value that contains both, such as the result of `+`.
    fn plus(mut self, other: Self) -> Self {
        self.bytes += other.bytes;
        for (depth, elements) in other.levels.into_iter().enumerate() {
            match self.levels.get_mut(depth) {
                Some(known) if depth == 0 => *known += elements,
                Some(known) => *known = known.max(elements),
                None => self.levels.push(elements),
            }
        }
        self
    }
}

/// Measures a part of a document.
pub(super) fn measure(value: &Value) -> Size {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => Size::scalar(0),
        Value::String(text) => Size::scalar(text.len()),
        Value::Array(elements) => Size::container(elements.iter().map(measure)),
        Value::Object(members) => {
            let mut size = Size::container(members.values().map(measure));
            size.bytes += members.keys().map(|key| key.len() as f64 + VALUE_BYTES).sum::<f64>();
            size
        }
    }
}

/// Estimates the cost of an evaluation in rounds. Returns an error if it could take too long or
/// need too much memory. `bindings` has the sizes of the values that the expression reads.
pub(super) fn check(expression: &IdedExpr, bindings: Vec<(String, Size)>) -> Result<f64, String> {
    let read: f64 = bindings.iter().map(|(_, size)| size.bytes).sum();
    let mut bound = Bound { names: bindings, rounds: 1.0, bytes: read };
    bound.visit(expression, 1.0);
    if bound.rounds > ROUNDS_MAX {
        return Err(format!("it could take {:.0} rounds, more than {ROUNDS_MAX:.0}", bound.rounds));
    }
    if bound.bytes > BYTES_MAX {
        return Err(format!("it could need {:.0} MiB of memory, more than {:.0}", bound.bytes / 1_048_576.0, BYTES_MAX / 1_048_576.0));
    }
    Ok(bound.rounds + bound.bytes / BYTES_PER_ROUND)
}

/// Like [`check`], but only for reading the values. The rest of a metered expression is counted while it runs.
pub(super) fn check_reading(bindings: Vec<(String, Size)>) -> Result<f64, String> {
    check(&IdedExpr::default(), bindings)
}

struct Bound {
    names: Vec<(String, Size)>,
    rounds: f64,
    bytes: f64,
}

impl Bound {
    /// Returns the size of the node's value. Adds the cost of evaluating the node `times` times.
    fn visit(&mut self, node: &IdedExpr, times: f64) -> Size {
        match &node.expr {
            Expr::Literal(LiteralValue::String(text)) => Size::scalar(text.inner().len()),
            Expr::Literal(LiteralValue::Bytes(bytes)) => Size::scalar(bytes.inner().len()),
            Expr::Literal(_) => Size::scalar(0),
            Expr::Ident(name) => self.names.iter().rev().find(|(known, _)| known == name).map(|(_, size)| size.clone()).unwrap_or_default(),
            Expr::Select(select) => self.visit(&select.operand, times).member(),
            Expr::Call(call) => self.call(call, times),
            Expr::List(list) => {
                let parts: Vec<_> = list.elements.iter().map(|element| self.visit(element, times)).collect();
                self.built(Size::container(parts.into_iter()), times)
            }
            Expr::Map(map) => {
                let mut parts = Vec::new();
                for entry in &map.entries {
                    if let EntryExpr::MapEntry(entry) = &entry.expr {
                        let key = self.visit(&entry.key, times);
                        let mut value = self.visit(&entry.value, times);
                        value.bytes += key.bytes;
                        parts.push(value);
                    }
                }
                self.built(Size::container(parts.into_iter()), times)
            }
            Expr::Comprehension(comprehension) => self.comprehension(comprehension, times),
            Expr::Struct(_) | Expr::Unspecified => Size::default(),
        }
    }

    fn comprehension(&mut self, node: &ComprehensionExpr, times: f64) -> Size {
        let range = self.visit(&node.iter_range, times);
        let rounds = range.elements().max(1.0);
        self.rounds += times * rounds;
        self.bytes += times * range.bytes;
        let mut element = range.member();
        element.bytes /= rounds;
        let known = self.names.len();
        self.names.push((node.accu_var.clone(), Size::default()));
        self.names.push((node.iter_var.clone(), element));
        self.visit(&node.loop_cond, times * rounds);
        let mut result = self.visit(&node.loop_step, times * rounds);
        self.names.truncate(known);
        // Each round appends at most one element.
        if let Some(elements) = result.levels.first_mut() {
            *elements *= rounds;
        }
        result.bytes *= rounds;
        result
    }

    fn call(&mut self, call: &CallExpr, times: f64) -> Size {
        let parts: Vec<_> = call.target.as_deref().into_iter().chain(&call.args).map(|arg| self.visit(arg, times)).collect();
        if call.func_name == "matches" {
            self.rounds += times * PATTERN_ROUNDS;
        }
        let appends = matches!(call.args.first().map(|arg| &arg.expr), Some(Expr::Ident(name)) if name.starts_with('@'));
        let size = parts.into_iter().fold(Size::default(), Size::plus);
        match call.func_name.as_str() {
            operators::INDEX | operators::OPT_INDEX | operators::OPT_SELECT => size.member(),
            // These functions return their argument or a part of it.
            operators::CONDITIONAL | env::ELEMENTS | "dyn" | "optional.of" | "optional.ofNonZeroValue" | "or" | "orValue" | "value" => size,
            operators::ADD if appends => size,
            operators::ADD | env::ADD | "string" | "bytes" => self.built(size, times),
            // All other functions return a number, a time or a bool.
            _ => Size::scalar(0),
        }
    }

    fn built(&mut self, size: Size, times: f64) -> Size {
        self.bytes += times * size.bytes;
        size
    }
}
