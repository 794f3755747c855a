//! Checks the names in a parsed expression and rewrites it. Each path such as `input.a.b` becomes a
//! variable that is bound before the evaluation. Operators and `has` become functions of this
//! engine.

use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, ListExpr, LiteralValue, MapEntryExpr, SelectExpr, operators,
};

use super::constants::{self, Constants};
use super::path::{Path, Root, Segment};
use super::reading::Reading;
use super::schema::{self, Followed};
use super::{env, hints};
use crate::plan::{Hint, did_you_mean};

/// Maximum depth of an expression. Evaluation uses the stack.
const DEPTH_MAX: usize = 80;

/// Finds the steps of the plan by their ids.
pub(crate) trait Steps {
    /// Index of the step in the plan. `None` if there is no such step.
    fn index(&self, id: &str) -> Option<usize>;
    /// The ids of all steps, for hints.
    fn ids(&self) -> Vec<&str>;
    /// JSON Schema of a step's output, if it has one.
    fn schema(&self, step: &StepReference) -> Option<&serde_json::Value>;
    /// JSON Schema of `input`, if it has one.
    fn input_schema(&self) -> Option<&serde_json::Value>;
    /// Notes that an expression reads this flag of an output, and so allows the cut that the flag tells of.
    fn allow_cut(&self, _output: Root, _flag: &'static str) {}
    /// Counts the source of an expression. False if no more can be compiled, which the implementation reports.
    fn has_room_for(&self, _source: &str) -> bool {
        true
    }
    /// `None` where sources are not expected to repeat.
    fn parse_cache(&self) -> Option<&super::ParseCache> {
        None
    }
    /// The constants of the workflow. `None` where expressions can't read any.
    fn constants(&self) -> Option<&Constants> {
        None
    }
}

/// A mistake in an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    /// Byte offset of the mistake in the source.
    pub(crate) offset: Option<usize>,
    pub(crate) code: &'static str,
    pub(crate) message: String,
    pub(crate) hint: Option<Hint>,
    /// True if the expression can be evaluated nevertheless.
    pub(crate) warning: bool,
}

/// A step that an expression reads. The plan checks that this step ends first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StepReference {
    pub(crate) index: usize,
    pub(crate) offset: Option<usize>,
}

/// A variable of the rewritten expression, which is bound before each evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Binding {
    /// Name of the variable, which messages show, too.
    pub(super) name: String,
    pub(super) path: Path,
    /// True to bind whether the path leads to a value, and not the value itself.
    pub(super) presence: bool,
    /// The constant in which the path starts, if it starts in one.
    pub(super) constant: Option<std::sync::Arc<serde_json::Value>>,
    /// If the expression reads only a part of the value, as with `.?`: the keys of that part, and whether it only asks for them.
    pub(super) part: Option<(Vec<Segment>, bool)>,
}

/// A path as it is written in the source.
struct Spelled {
    /// Node of the first name. It tells where the path starts in the source.
    id: u64,
    root: String,
    segments: Vec<Segment>,
}

/// Checks and rewrites one expression.
pub(super) struct Checker<'a> {
    pub(super) steps: &'a dyn Steps,
    pub(super) reading: &'a Reading<'a>,
    pub(super) offset_of: &'a dyn Fn(u64) -> Option<usize>,
    /// The variables of the rewritten expression, each once.
    pub(super) bindings: Vec<Binding>,
    pub(super) flaws: Vec<Flaw>,
    pub(super) references: Vec<StepReference>,
    /// Positions at which the expression reads `self.output`, which is null unless the step
    /// succeeded.
    pub(super) output_reads: Vec<Option<usize>>,
    /// True if the expression checks whether `self.output` exists.
    pub(super) output_guarded: bool,
    /// Variables of the comprehensions around the current node.
    pub(super) variables: Vec<String>,
    /// True if the expression calls an extension of CEL.
    pub(super) calls_extension: bool,
    /// The part for the next variable.
    pub(super) part: Option<(Vec<Segment>, bool)>,
}

impl Checker<'_> {
    pub(super) fn rewrite(&mut self, node: IdedExpr, depth: usize) -> IdedExpr {
        let id = node.id;
        if depth > DEPTH_MAX {
            if self.flaws.iter().all(|flaw| flaw.code != "expression-too-deep") {
                self.flaw(id, "expression-too-deep", format!("the expression nests more than {DEPTH_MAX} levels deep"), None);
            }
            return IdedExpr { id, expr: Expr::Literal(LiteralValue::Null) };
        }
        if let Some(spelled) = self.spelled_path(&node) {
            return IdedExpr { id, expr: self.binding(spelled, false) };
        }
        if self.part.is_none() {
            self.part = self.part_of_path(&node);
        }
        let expr = match node.expr {
            Expr::Literal(literal) => Expr::Literal(literal),
            Expr::Ident(name) => self.identifier(id, name),
            Expr::Select(select) if select.test => self.presence(id, select, depth),
            Expr::Select(SelectExpr { operand, field, test }) => {
                Expr::Select(SelectExpr { operand: Box::new(self.rewrite(*operand, depth + 1)), field, test })
            }
            Expr::Call(call) => self.call(id, call, depth),
            Expr::List(ListExpr { elements, optional_indices }) => {
                let elements = elements.into_iter().map(|element| self.rewrite(element, depth + 1)).collect();
                Expr::List(ListExpr { elements, optional_indices })
            }
            Expr::Map(mut map) => {
                for entry in &mut map.entries {
                    match &mut entry.expr {
                        EntryExpr::MapEntry(MapEntryExpr { key, value, .. }) => {
                            *key = self.rewrite(std::mem::take(key), depth + 1);
                            *value = self.rewrite(std::mem::take(value), depth + 1);
                        }
                        EntryExpr::StructField(_) => self.flaw(entry.id, "bad-expression", "a map needs `key: value`", None),
                    }
                }
                Expr::Map(map)
            }
            Expr::Comprehension(comprehension) => self.comprehension(*comprehension, depth),
            Expr::Struct(message) => {
                self.flaw(id, "bad-expression", format!("there is no message type `{}`", message.type_name), None);
                Expr::Literal(LiteralValue::Null)
            }
            Expr::Unspecified => {
                self.flaw(id, "bad-expression", "the expression is incomplete", None);
                Expr::Literal(LiteralValue::Null)
            }
        };
        IdedExpr { id, expr }
    }

    /// The keys that follow a path in a node such as `input.?a.b` or `'a' in input`, and whether the node only asks for them.
    fn part_of_path(&self, mut node: &IdedExpr) -> Option<(Vec<Segment>, bool)> {
        let key = |node: &IdedExpr| match &node.expr {
            Expr::Literal(LiteralValue::String(key)) => Some(Segment::Key(key.inner().to_owned())),
            _ => None,
        };
        if let Expr::Call(CallExpr { func_name, args, .. }) = &node.expr
            && let (operators::IN, [asked, of]) = (func_name.as_str(), args.as_slice())
        {
            return self.spelled_path(of).is_some().then_some((vec![key(asked)?], true));
        }
        let mut keys = Vec::new();
        while self.spelled_path(node).is_none() {
            let (inner, key) = match &node.expr {
                Expr::Select(select) if !select.test => (&*select.operand, Segment::Key(select.field.clone())),
                Expr::Call(call) if [operators::OPT_SELECT, operators::OPT_INDEX, operators::INDEX].contains(&call.func_name.as_str()) => {
                    (call.args.first()?, key(call.args.get(1)?)?)
                }
                _ => return None,
            };
            keys.insert(0, key);
            node = inner;
        }
        Some((keys, false))
    }

    /// The path that the node spells. `None` if it does not start with a known root, if a variable
    /// hides that root, or if one of its keys is computed.
    fn spelled_path(&self, node: &IdedExpr) -> Option<Spelled> {
        let mut segments = Vec::new();
        let mut node = node;
        loop {
            match &node.expr {
                Expr::Ident(name) => {
                    let is_constant = name == constants::ROOT && self.steps.constants().is_some();
                    let is_root = (self.reading.offers(name) || name == "secrets" || is_constant) && !self.variables.contains(name);
                    segments.reverse();
                    return is_root.then(|| Spelled { id: node.id, root: name.clone(), segments });
                }
                Expr::Select(select) if !select.test => {
                    segments.push(Segment::Key(select.field.clone()));
                    node = &select.operand;
                }
                Expr::Call(call) if call.func_name == operators::INDEX && call.target.is_none() && call.args.len() == 2 => {
                    segments.push(match &call.args[1].expr {
                        Expr::Literal(LiteralValue::String(key)) => Segment::Key(key.inner().to_owned()),
                        Expr::Literal(LiteralValue::Int(index)) => Segment::Index(usize::try_from(*index.inner()).ok()?),
                        _ => return None,
                    });
                    node = &call.args[0];
                }
                _ => return None,
            }
        }
    }

    /// Replaces a path by a variable. The evaluation binds the variable to the value at the path,
    /// and leaves it unbound if there is no value.
    fn binding(&mut self, spelled: Spelled, presence: bool) -> Expr {
        let (id, part) = (spelled.id, self.part.take());
        let found = match self.steps.constants().filter(|_| spelled.root == constants::ROOT) {
            Some(known) => constants::find(known, spelled.segments, presence)
                .map(|(path, constant)| (path, Some(constant)))
                .map_err(|(message, hint)| self.flaw(id, "unknown-constant", message, hint))
                .ok(),
            None => self.path(spelled).map(|path| (path, None)),
        };
        let Some((mut path, constant)) = found else { return Expr::Literal(LiteralValue::Null) };
        if let (Root::Error(step), Some(Segment::Key(key))) =
            (path.root, path.segments.first().or(part.as_ref().and_then(|part| part.0.first())))
            && key == "details"
        {
            path.root = Root::DetailedError(step);
        }
        self.check_schema(id, &path, presence);
        if path.root == Root::This {
            match path.segments.first() {
                Some(Segment::Key(field)) if field == "output" && presence => self.output_guarded = true,
                Some(Segment::Key(field)) if field == "output" => self.output_reads.push((self.offset_of)(id)),
                Some(Segment::Key(field)) if field == "state" => self.output_guarded = true,
                _ => {}
            }
        }
        let binding = Binding { name: if presence { format!("has({path})") } else { path.to_string() }, path, presence, constant, part };
        let name = binding.name.clone();
        if !self.bindings.contains(&binding) {
            self.bindings.push(binding);
        }
        Expr::Ident(name)
    }

    fn path(&mut self, Spelled { id, root, mut segments }: Spelled) -> Option<Path> {
        let first = match segments.first() {
            Some(Segment::Key(key)) => Some(key.clone()),
            Some(Segment::Index(_)) | None => None,
        };
        if let Some(simple) = self.reading.simple(&root) {
            let members: Option<Vec<&str>> = match simple {
                Root::This => Some(self.reading.this.to_vec()),
                Root::Signal => Some(vec!["id", "name", "payload"]),
                Root::Named(position) => self.reading.named[position].1.map(<[&str]>::to_vec),
                _ => None,
            };
            if let (Some(members), Some(first)) = (&members, &first)
                && !members.contains(&first.as_str())
            {
                let hint = did_you_mean(first, members.iter().copied()).unwrap_or_else(|| format!("it has {}", members.join(", ")).into());
                self.flaw(id, "unknown-field", format!("`{root}` has no `{first}`"), Some(hint));
                return None;
            }
            return Some(Path { root: simple, segments, root_text: root });
        }
        match root.as_str() {
            "steps" => self.step_path(id, segments),
            "run" => {
                if let Some(field) = &first
                    && self.reading.run_fields().all(|known| known != field)
                {
                    let fields: Vec<&str> = self.reading.run_fields().collect();
                    let hint = match field.as_str() {
                        "status" | "error" => "only steps in `finally` and `on_attention` see how the run ends".into(),
                        _ => did_you_mean(field, fields.iter().copied()).unwrap_or_else(|| format!("it has {}", fields.join(", ")).into()),
                    };
                    self.flaw(id, "unknown-field", format!("`run` has no `{field}` here"), Some(hint));
                    return None;
                }
                let end = match first.as_deref() {
                    Some("status") => Some((Root::RunStatus, "run.status")),
                    Some("error") => Some((Root::RunError, "run.error")),
                    _ => None,
                };
                if let Some((root, text)) = end {
                    segments.remove(0);
                    return Some(Path { root, segments, root_text: text.to_owned() });
                }
                Some(Path { root: Root::Run, segments, root_text: "run".to_owned() })
            }
            "secrets" => {
                let (message, hint) = match self.reading.secrets {
                    true => {
                        ("a secret can't be computed with", "write `${secrets.<name>}` with nothing else between the braces".to_owned())
                    }
                    false => ("secrets are not available here", Reading::elsewhere("secrets").unwrap_or_default().to_owned()),
                };
                self.flaw(id, "secret-not-allowed", message, Some(hint.into()));
                None
            }
            _ => {
                if !segments.is_empty() {
                    self.flaw(
                        id,
                        "unknown-field",
                        "`now` is a timestamp and has no members",
                        Some("call a method, as in `now.getHours()`".to_owned().into()),
                    );
                    segments.clear();
                }
                Some(Path { root: Root::Now, segments, root_text: "now".to_owned() })
            }
        }
    }

    fn schema_of(&self, root: Root) -> Option<&'_ serde_json::Value> {
        match root {
            Root::Input | Root::Parameters(_) => self.steps.input_schema(),
            Root::Output(index) => self.steps.schema(&StepReference { index, offset: None }),
            _ => None,
        }
    }

    /// Checks a path against the JSON Schema of its document. A path that the schema rules out is
    /// an error, and one that it does not mention is a warning.
    fn check_schema(&mut self, id: u64, path: &Path, presence: bool) {
        let Some(schema) = self.schema_of(path.root) else { return };
        let Followed::Missing { known, closed } = schema::follow(schema, &path.segments) else { return };
        if presence && !closed {
            return;
        }
        let before = Path { segments: path.segments[..known].to_vec(), ..path.clone() };
        let hint = match (&path.segments[known], schema::follow(schema, &path.segments[..known])) {
            (Segment::Key(key), Followed::Schema(at)) => {
                let members = at.get("properties").and_then(serde_json::Value::as_object);
                members.and_then(|members| did_you_mean(key, members.keys().map(String::as_str)).or_else(|| hints::of_members(members)))
            }
            _ => None,
        };
        let what = path.segments[known].to_string();
        let message = match closed {
            true => format!("by its schema `{before}` has no `{}`", what.trim_start_matches('.')),
            false => format!("the schema of `{before}` does not mention `{}`", what.trim_start_matches('.')),
        };
        let offset = (self.offset_of)(id);
        self.flaws.push(Flaw { offset, code: "not-in-schema", message, hint, warning: !closed });
    }

    fn step_path(&mut self, id: u64, mut segments: Vec<Segment>) -> Option<Path> {
        let Some(Segment::Key(step)) = segments.first().cloned() else {
            let hint = "write `steps.<id>.output`, `.status` or `.error`".to_owned();
            self.flaw(id, "bad-reference", "`steps` needs the id of a step", Some(hint.into()));
            return None;
        };
        let Some(index) = self.steps.index(&step) else {
            let hint = did_you_mean(&step, self.steps.ids());
            self.flaw(id, "unknown-step", format!("there is no step `{step}`"), hint);
            return None;
        };
        let offset = (self.offset_of)(id);
        self.references.push(StepReference { index, offset });
        let field = match segments.get(1) {
            Some(Segment::Key(field)) => field.clone(),
            Some(Segment::Index(_)) | None => String::new(),
        };
        let root = match field.as_str() {
            "output" => Root::Output(index),
            "status" => Root::Status(index),
            "error" => Root::Error(index),
            _ => {
                let message = if field.is_empty() {
                    format!("`steps.{step}` needs to say what of the step")
                } else {
                    format!("a step has no `{field}`")
                };
                let hint = did_you_mean(&field, ["output", "status", "error"])
                    .unwrap_or_else(|| format!("write `steps.{step}.output`, `.status` or `.error`").into());
                self.flaw(id, "unknown-field", message, Some(hint));
                return None;
            }
        };
        segments.drain(..2);
        Some(Path { root, segments, root_text: format!("steps.{step}.{field}") })
    }

    fn identifier(&mut self, id: u64, name: String) -> Expr {
        let known = name.starts_with('@') || self.variables.contains(&name) || env::TYPES.contains(&name.as_str());
        if !known {
            if let Some(place) = Reading::elsewhere(&name) {
                let hint = match self.reading.base {
                    true => place.to_owned(),
                    false => format!("{place}; here, expressions begin with {}", self.reading.roots().join(", ")),
                };
                self.flaw(id, "unknown-root", format!("`{name}` is not available here"), Some(hint.into()));
            } else {
                let mut roots = self.reading.roots();
                roots.extend(self.steps.constants().filter(|known| !known.is_empty()).map(|_| constants::ROOT));
                let hint = hints::of_root(&name)
                    .filter(|_| self.reading.base)
                    .or_else(|| did_you_mean(&name, roots.iter().copied().chain(self.variables.iter().map(String::as_str))))
                    .unwrap_or_else(|| format!("expressions begin with {}", roots.join(", ")).into());
                self.flaw(id, "unknown-root", format!("nothing is called `{name}`"), Some(hint));
            }
        }
        Expr::Ident(name)
    }

    /// Rewrites `has(x.a.b)`. It is false if the value or anything on the way to it is missing or
    /// null.
    fn presence(&mut self, id: u64, select: SelectExpr, depth: usize) -> Expr {
        let asked = IdedExpr { id, expr: Expr::Select(SelectExpr { test: false, ..select }) };
        if let Some(spelled) = self.spelled_path(&asked) {
            return self.binding(spelled, true);
        }
        let mut keys = Vec::new();
        let mut operand = asked;
        loop {
            match operand.expr {
                Expr::Select(inner) if !inner.test => {
                    keys.push(inner.field);
                    operand = *inner.operand;
                }
                other => {
                    operand.expr = other;
                    break;
                }
            }
        }
        let operand = self.rewrite(operand, depth + 1);
        let text = |key: String| IdedExpr { id, expr: Expr::Literal(LiteralValue::String(key.into())) };
        let keys = IdedExpr { id, expr: Expr::List(ListExpr::new(keys.into_iter().rev().map(text).collect())) };
        Expr::Call(CallExpr { func_name: env::HAS.to_owned(), target: None, args: vec![operand, keys] })
    }

    fn call(&mut self, id: u64, call: CallExpr, depth: usize) -> Expr {
        let CallExpr { func_name, target, args } = self.callee(id, call);
        if func_name == operators::DIVIDE && args.len() == 2 && self.is_int(&args[0]) && self.is_int(&args[1]) {
            let hint = "write double(a) / b, or int(double(a) / b)".to_owned();
            self.flaw(id, "int-division", "int / int would drop the remainder", Some(hint.into()));
        }
        if let (operators::EQUALS | operators::NOT_EQUALS | operators::IN, [read, other]) = (func_name.as_str(), args.as_slice()) {
            let flaw = self.choices(read).and_then(|choices| hints::never_equal(&choices, other, func_name == operators::IN));
            self.flaws.extend(flaw.map(|flaw| Flaw { offset: (self.offset_of)(other.id), ..flaw }));
        }
        self.output_guarded |= [operators::EQUALS, operators::NOT_EQUALS].contains(&func_name.as_str()) && self.compares_output(&args);
        let mut target = target.map(|target| Box::new(self.rewrite(*target, depth + 1)));
        // CEL appends to the result of a `map` or `filter` in place, but only if it finds its own
        // operator there.
        let appends = matches!(args.first().map(|arg| &arg.expr), Some(Expr::Ident(name)) if name.starts_with('@'));
        let mut args: Vec<IdedExpr> = args.into_iter().map(|arg| self.rewrite(arg, depth + 1)).collect();
        if let Some(time) = target.take_if(|_| func_name.starts_with("get") && args.len() <= 1) {
            return part(id, *time, args.pop(), func_name);
        }
        if func_name == "math.sqrt" {
            return square_root(id, args);
        }
        // Only a computed value can be NaN, so all other comparisons keep CEL's own operators.
        let computed = args.iter().any(|arg| match &arg.expr {
            Expr::Literal(_) => false,
            Expr::Ident(name) => self.variables.contains(name),
            _ => true,
        });
        let func_name = match func_name.as_str() {
            operators::LESS if computed => env::LESS.to_owned(),
            operators::LESS_EQUALS if computed => env::LESS_EQUALS.to_owned(),
            operators::GREATER if computed => env::GREATER.to_owned(),
            operators::GREATER_EQUALS if computed => env::GREATER_EQUALS.to_owned(),
            operators::ADD if !appends => env::ADD.to_owned(),
            operators::SUBSTRACT => env::SUBTRACT.to_owned(),
            operators::MULTIPLY => env::MULTIPLY.to_owned(),
            operators::DIVIDE => env::DIVIDE.to_owned(),
            operators::MODULO => env::MODULO.to_owned(),
            "duration" if target.is_none() => env::DURATION.to_owned(),
            _ => func_name,
        };
        Expr::Call(CallExpr { func_name, target, args })
    }

    /// All texts that a path can have, if they are known.
    fn choices(&self, node: &IdedExpr) -> Option<Vec<&str>> {
        let Spelled { root, segments, .. } = self.spelled_path(node)?;
        match (root.as_str(), segments.as_slice()) {
            ("steps", [_, Segment::Key(field)]) if field == "status" => Some(vec!["succeeded", "failed", "skipped", "cancelled"]),
            ("run", [Segment::Key(field)]) if field == "status" && self.reading.run_end => {
                Some(vec!["succeeded", "failed", "cancelled", "needs_attention"])
            }
            ("input", _) => match schema::follow(self.steps.input_schema()?, &segments) {
                Followed::Schema(found) => Some(found["enum"].as_array()?.iter().filter_map(serde_json::Value::as_str).collect()),
                Followed::Unknown | Followed::Missing { .. } => None,
            },
            _ => None,
        }
    }

    /// True if the call compares `self.output` or a part of it with null.
    fn compares_output(&self, args: &[IdedExpr]) -> bool {
        let is_output = |arg: &IdedExpr| {
            self.spelled_path(arg).is_some_and(|spelled| {
                spelled.root == "self" && matches!(spelled.segments.first(), Some(Segment::Key(field)) if field == "output")
            })
        };
        args.iter().any(|arg| matches!(arg.expr, Expr::Literal(LiteralValue::Null))) && args.iter().any(is_output)
    }

    /// True if the path's JSON Schema says that the value is an integer.
    fn is_int_by_schema(&self, node: &IdedExpr) -> bool {
        let Some(spelled) = self.spelled_path(node) else { return false };
        let (schema, segments) = match (spelled.root.as_str(), spelled.segments.as_slice()) {
            ("input", segments) => (self.steps.input_schema(), segments),
            ("steps", [Segment::Key(step), Segment::Key(field), segments @ ..]) if field == "output" => {
                (self.steps.index(step).and_then(|index| self.schema_of(Root::Output(index))), segments)
            }
            ("index", []) => return true,
            _ => return false,
        };
        schema.is_some_and(|schema| matches!(schema::follow(schema, segments), Followed::Schema(found) if schema::is_integer(found)))
    }

    /// True if the node is an int for certain. Most types are known only during the evaluation,
    /// which checks divisions again.
    fn is_int(&self, node: &IdedExpr) -> bool {
        match &node.expr {
            Expr::Literal(LiteralValue::Int(_)) => true,
            Expr::Call(call) => match call.func_name.as_str() {
                "size" | "int" | "indexOf" | "lastIndexOf" => true,
                operators::NEGATE | operators::ADD | operators::SUBSTRACT | operators::MULTIPLY | operators::MODULO => {
                    call.target.is_none() && call.args.iter().all(|arg| self.is_int(arg))
                }
                _ => self.is_int_by_schema(node),
            },
            Expr::Ident(_) | Expr::Select(_) => self.is_int_by_schema(node),
            _ => false,
        }
    }

    fn comprehension(&mut self, node: ComprehensionExpr, depth: usize) -> Expr {
        let range = self.rewrite(node.iter_range, depth + 1);
        let iter_range =
            IdedExpr { id: range.id, expr: Expr::Call(CallExpr { func_name: env::ELEMENTS.to_owned(), target: None, args: vec![range] }) };
        let accu_init = self.rewrite(node.accu_init, depth + 1);
        let hidden = self.variables.len();
        self.variables.push(node.iter_var.clone());
        self.variables.extend(node.iter_var2.clone());
        let loop_cond = self.rewrite(node.loop_cond, depth + 1);
        let loop_step = self.rewrite(node.loop_step, depth + 1);
        let result = self.rewrite(node.result, depth + 1);
        self.variables.truncate(hidden);
        Expr::Comprehension(Box::new(ComprehensionExpr { iter_range, accu_init, loop_cond, loop_step, result, ..node }))
    }

    fn flaw(&mut self, id: u64, code: &'static str, message: impl Into<String>, hint: Option<Hint>) {
        let offset = (self.offset_of)(id);
        self.flaws.push(Flaw { offset, code, message: message.into(), hint, warning: false });
    }
}

/// Rewrites `getHours` and similar functions, with or without a time zone. The function is never
/// inlined, because its caller is on the stack once for each level of the expression.
#[inline(never)]
fn part(id: u64, time: IdedExpr, zone: Option<IdedExpr>, function: String) -> Expr {
    let literal = |value| IdedExpr { id, expr: Expr::Literal(value) };
    let zone = zone.unwrap_or_else(|| literal(LiteralValue::Null));
    let args = vec![time, zone, literal(LiteralValue::String(function.into()))];
    Expr::Call(CallExpr { func_name: env::PART.to_owned(), target: None, args })
}

/// Rewrites `math.sqrt`, the only function whose result can be NaN although its argument is not.
#[inline(never)]
fn square_root(id: u64, args: Vec<IdedExpr>) -> Expr {
    let call = |name: &str, args| Expr::Call(CallExpr { func_name: name.to_owned(), target: None, args });
    call(env::NUMBER, vec![IdedExpr { id, expr: call("math.sqrt", args) }])
}
