//! Checks the types and the cost of a condition before its first evaluation.
//!
//! The check reports only what is certainly wrong. A value whose type is not known, such as a part of a run's input, fits
//! everywhere.

use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, LiteralValue, SourceInfo, operators};

use crate::expr::check::Flaw;
use crate::expr::cost::PATTERN_ROUNDS;
use crate::expr::env::{ENV, TYPES};
use crate::expr::expression::offset;
use crate::expr::functions::table::NAMESPACES;
use crate::plan::{Hint, did_you_mean};

/// Maximum estimated cost of a condition, in rounds of its loops.
const CONDITION_ROUNDS_MAX: u32 = 500_000;
/// The number of elements that the estimate assumes for a list or map whose size is not known.
const ELEMENTS_ASSUMED: f64 = 10.0;

/// The type of a value, as far as it is known.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Type {
    Any,
    Bool,
    Number,
    Text,
    /// A text that is one of these words.
    Word(&'static [&'static str]),
    Time,
    /// A list, with the number of elements that the estimate of the cost assumes.
    List(Box<Self>, f64),
    /// A map from texts to values.
    Map(Box<Self>),
    /// A map that has only these members.
    Object(Vec<(&'static str, Self)>),
}

impl Type {
    /// A list whose size is not known.
    pub(crate) fn list(element: Self) -> Self {
        Self::List(Box::new(element), ELEMENTS_ASSUMED)
    }

    /// The name for people. Values can be compared if their types have the same name. `None` if the type is not known.
    fn name(&self) -> Option<&'static str> {
        match self {
            Self::Any => None,
            Self::Bool => Some("true or false"),
            Self::Number => Some("a number"),
            Self::Text | Self::Word(_) => Some("a text"),
            Self::Time => Some("a time"),
            Self::List(..) => Some("a list"),
            Self::Map(_) | Self::Object(_) => Some("a map"),
        }
    }
}

/// Returns the mistakes of a condition that reads `now` and these variables. Mistakes of syntax are left to the compiler.
pub(super) fn check(source: &str, variables: &[(&'static str, Type)]) -> Vec<Flaw> {
    let Ok((node, info)) = ENV.parser().parse_with_source_info(source) else { return Vec::new() };
    let mut names: Vec<_> = variables.iter().map(|(name, kind)| ((*name).to_owned(), kind.clone())).collect();
    names.push(("now".to_owned(), Type::Time));
    let mut checker = TypeChecker { source, info: &info, names, flaws: Vec::new(), times: 1.0, rounds: 0.0 };
    let result = checker.visit(&node);
    checker.expect(node.id, "a condition", &result, &Type::Bool);
    if checker.rounds > f64::from(CONDITION_ROUNDS_MAX) {
        let message = format!("it could take {:.0} rounds with usual values, more than {CONDITION_ROUNDS_MAX}", checker.rounds);
        let hint = Some("nest fewer loops, and call `matches` outside of them".into());
        checker.flaws.push(Flaw { offset: None, code: "too-costly", message, hint, warning: false });
    }
    checker.flaws
}

struct TypeChecker<'a> {
    source: &'a str,
    info: &'a SourceInfo,
    /// The variables, and then those of the loops around the current node.
    names: Vec<(String, Type)>,
    flaws: Vec<Flaw>,
    /// How often the current node is evaluated.
    times: f64,
    rounds: f64,
}

impl TypeChecker<'_> {
    fn visit(&mut self, node: &IdedExpr) -> Type {
        match &node.expr {
            Expr::Literal(LiteralValue::Boolean(_)) => Type::Bool,
            Expr::Literal(LiteralValue::Double(_) | LiteralValue::Int(_) | LiteralValue::UInt(_)) => Type::Number,
            Expr::Literal(LiteralValue::String(_)) => Type::Text,
            Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => Type::Any,
            Expr::Ident(name) => self.identifier(node.id, name),
            Expr::Select(select) => {
                let operand = self.visit(&select.operand);
                let member = self.member(&select.operand, operand, &select.field);
                if select.test { Type::Bool } else { member }
            }
            Expr::List(list) => {
                let elements: Vec<_> = list.elements.iter().map(|element| self.visit(element)).collect();
                let first =
                    elements.first().filter(|first| list.optional_indices.is_empty() && elements.iter().all(|other| other == *first));
                Type::List(Box::new(first.cloned().unwrap_or(Type::Any)), elements.len() as f64)
            }
            Expr::Map(map) => {
                for entry in &map.entries {
                    if let EntryExpr::MapEntry(entry) = &entry.expr {
                        self.visit(&entry.key);
                        self.visit(&entry.value);
                    }
                }
                Type::Any
            }
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::Call(call) => self.call(node.id, call),
        }
    }

    fn variable(&self, name: &str) -> Option<Type> {
        self.names.iter().rev().find(|(known, _)| known == name).map(|(_, kind)| kind.clone())
    }

    fn identifier(&mut self, id: u64, name: &str) -> Type {
        let found = self.variable(name);
        if found.is_none() && !name.starts_with('@') && !TYPES.contains(&name) {
            let names: Vec<&str> = self.names.iter().map(|(known, _)| known.as_str()).filter(|known| !known.starts_with('@')).collect();
            let hint = format!("here, a condition reads {}", names.join(", "));
            self.flaw(id, "unknown-root", format!("`{name}` is not available here"), Some(hint.into()));
        }
        found.unwrap_or(Type::Any)
    }

    /// The type of a member of `operand`, whose own type is `kind`.
    fn member(&mut self, operand: &IdedExpr, kind: Type, field: &str) -> Type {
        let (message, hint) = match kind {
            Type::Any => return Type::Any,
            // The compiler reports a member of `now`.
            Type::Time => return Type::Any,
            Type::Map(member) => return *member,
            Type::Object(members) => {
                if let Some((_, member)) = members.iter().find(|(name, _)| *name == field) {
                    return member.clone();
                }
                let names: Vec<&str> = members.iter().map(|(name, _)| *name).collect();
                let hint = did_you_mean(field, names.iter().copied()).unwrap_or_else(|| format!("it has {}", names.join(", ")).into());
                (format!("{} has no `{field}`", shown(operand)), Some(hint))
            }
            other => (format!("{} is {}, and has no `{field}`", shown(operand), other.name().unwrap_or_default()), None),
        };
        self.flaw(begin(operand), "unknown-field", message, hint);
        Type::Any
    }

    fn comprehension(&mut self, node: &ComprehensionExpr) -> Type {
        let (element, elements) = match self.visit(&node.iter_range) {
            Type::List(element, elements) => (*element, elements),
            Type::Map(_) | Type::Object(_) => (Type::Text, ELEMENTS_ASSUMED),
            Type::Any => (Type::Any, ELEMENTS_ASSUMED),
            other => {
                let message = format!("a loop needs a list or a map, and this is {}", other.name().unwrap_or_default());
                self.flaw(begin(&node.iter_range), "wrong-type", message, None);
                (Type::Any, 1.0)
            }
        };
        let start = self.visit(&node.accu_init);
        let (known, times) = (self.names.len(), self.times);
        self.names.push((node.accu_var.clone(), start));
        self.names.push((node.iter_var.clone(), if node.iter_var2.is_some() { Type::Any } else { element }));
        self.names.extend(node.iter_var2.clone().map(|second| (second, Type::Any)));
        self.times *= elements.max(1.0);
        self.rounds += self.times;
        let step = self.visit(&node.loop_step);
        self.times = times;
        let result = match step {
            // Each round of `map` and `filter` appends at most one element.
            Type::List(element, _) if is_result(&node.result) => Type::List(element, elements),
            _ => self.visit(&node.result),
        };
        self.names.truncate(known);
        result
    }

    fn call(&mut self, id: u64, call: &CallExpr) -> Type {
        // In `json.decode(text)`, `json` is no value.
        let is_namespace = |name: &str| NAMESPACES.contains(&name) && self.variable(name).is_none();
        let target = call.target.as_deref().filter(|target| !matches!(&target.expr, Expr::Ident(name) if is_namespace(name)));
        let nodes: Vec<&IdedExpr> = target.into_iter().chain(&call.args).collect();
        let types: Vec<Type> = nodes.iter().map(|node| self.visit(node)).collect();
        let name = call.func_name.as_str();
        match (name, nodes.as_slice(), types.as_slice()) {
            (operators::LOGICAL_AND | operators::LOGICAL_OR | operators::LOGICAL_NOT, ..) => {
                for (node, kind) in nodes.iter().zip(&types) {
                    self.expect(begin(node), &shown(node), kind, &Type::Bool);
                }
                Type::Bool
            }
            (operators::CONDITIONAL, [condition, _, otherwise], [kind, one, other]) => {
                self.expect(begin(condition), &shown(condition), kind, &Type::Bool);
                if one == other || is_result(otherwise) { one.clone() } else { Type::Any }
            }
            (operators::EQUALS | operators::NOT_EQUALS, [left, right], [one, other]) => {
                self.compare(id, one, other);
                self.check_word(one, right);
                self.check_word(other, left);
                Type::Bool
            }
            (operators::LESS | operators::LESS_EQUALS | operators::GREATER | operators::GREATER_EQUALS, _, [one, other]) => {
                self.compare(id, one, other);
                Type::Bool
            }
            (operators::IN, [_, within], [element, collection]) => {
                self.search(id, element, within, collection);
                Type::Bool
            }
            (operators::INDEX | operators::OPT_INDEX | operators::OPT_SELECT, [operand, key], [kind, _]) => {
                let member = match (text(key), kind) {
                    (Some(field), _) => self.member(operand, kind.clone(), field),
                    (None, Type::List(member, _) | Type::Map(member)) => (**member).clone(),
                    (None, _) => Type::Any,
                };
                if name == operators::INDEX { member } else { Type::Any }
            }
            (operators::ADD, [left, _], [_, appended]) if is_result(left) => appended.clone(),
            (operators::ADD, _, [Type::Text | Type::Word(_), Type::Text | Type::Word(_)]) => Type::Text,
            (operators::ADD | operators::SUBSTRACT | operators::MULTIPLY, _, [Type::Number, Type::Number]) => Type::Number,
            ("contains" | "startsWith" | "endsWith" | "matches", ..) => {
                for (node, kind) in nodes.iter().zip(&types) {
                    self.expect(begin(node), &format!("for `{name}`, {}", shown(node)), kind, &Type::Text);
                }
                self.rounds += if name == "matches" { self.times * PATTERN_ROUNDS } else { 0.0 };
                Type::Bool
            }
            ("range", [IdedExpr { expr: Expr::Literal(LiteralValue::Int(elements)), .. }], _) => {
                Type::List(Box::new(Type::Number), *elements.inner() as f64)
            }
            ("size" | "int" | "uint" | "double", ..) => Type::Number,
            ("string" | "lowerAscii" | "upperAscii" | "trim" | "join", ..) => Type::Text,
            ("split" | "lines", ..) => Type::list(Type::Text),
            ("timestamp", ..) => Type::Time,
            _ => Type::Any,
        }
    }

    /// Checks `element in within`.
    fn search(&mut self, id: u64, element: &Type, within: &IdedExpr, collection: &Type) {
        match collection {
            Type::Any => {}
            Type::List(member, _) => self.compare(id, element, member),
            Type::Map(_) | Type::Object(_) => self.compare(id, element, &Type::Text),
            other => {
                let message = format!("`in` needs a list or a map, and {} is {}", shown(within), other.name().unwrap_or_default());
                self.flaw(id, "wrong-type", message, Some("to search a text, write `text.contains(part)`".to_owned().into()));
            }
        }
        if let Expr::List(list) = &within.expr {
            list.elements.iter().for_each(|word| self.check_word(element, word));
        }
    }

    fn expect(&mut self, id: u64, what: &str, found: &Type, wanted: &Type) {
        if let Some((found, wanted)) = found.name().zip(wanted.name()).filter(|(found, wanted)| found != wanted) {
            self.flaw(id, "wrong-type", format!("{what} must be {wanted}, and it is {found}"), None);
        }
    }

    fn compare(&mut self, id: u64, one: &Type, other: &Type) {
        if let Some((one, other)) = one.name().zip(other.name()).filter(|(one, other)| one != other) {
            self.flaw(id, "wrong-type", format!("{one} can't be compared with {other}"), None);
        }
    }

    /// Reports a text that a value of this type never is.
    fn check_word(&mut self, kind: &Type, node: &IdedExpr) {
        if let (Type::Word(words), Some(word)) = (kind, text(node))
            && !words.contains(&word)
        {
            let hint = did_you_mean(word, words.iter().copied()).unwrap_or_else(|| format!("it is one of {}", words.join(", ")).into());
            self.flaw(node.id, "unknown-value", format!("the value is never `{word}`"), Some(hint));
        }
    }

    fn flaw(&mut self, id: u64, code: &'static str, message: String, hint: Option<Hint>) {
        self.flaws.push(Flaw { offset: offset(self.source, self.info, id), code, message, hint, warning: false });
    }
}

/// True for the variable in which a loop collects its result.
fn is_result(node: &IdedExpr) -> bool {
    matches!(&node.expr, Expr::Ident(name) if name.starts_with('@'))
}

fn text(node: &IdedExpr) -> Option<&str> {
    match &node.expr {
        Expr::Literal(LiteralValue::String(text)) => Some(text.inner()),
        _ => None,
    }
}

/// The node at which a path such as `a.b.c` begins.
fn begin(node: &IdedExpr) -> u64 {
    match &node.expr {
        Expr::Select(select) => begin(&select.operand),
        _ => node.id,
    }
}

/// How a message names a node.
fn shown(node: &IdedExpr) -> String {
    path(node).map_or_else(|| "this value".to_owned(), |path| format!("`{path}`"))
}

fn path(node: &IdedExpr) -> Option<String> {
    match &node.expr {
        Expr::Ident(name) => Some(name.clone()),
        Expr::Select(select) if !select.test => Some(format!("{}.{}", path(&select.operand)?, select.field)),
        _ => None,
    }
}
