//! Limits the cost of an evaluation while it runs.
//!
//! The estimate of `cost` needs the sizes of all values beforehand. Those of `range(input.n)` or `json.decode(text)` are not known
//! then. So an expression that calls an extension is rewritten: each value passes the meter on its way into an operation.
//!
//! Other expressions keep the estimate: the meter would slow each step down, and a stored expression could begin to
//! fail.
//!
//! The meter counts bytes, and a round counts as [`BYTES_PER_ROUND`]. It charges:
//!
//! - for a value that was just built, its bytes;
//! - for a value that exists already, what the operation does with it ([`Use`]);
//! - for a loop, all of its rounds before the first;
//! - for a function that can do much more than read its arguments, that cost before the call ([`extra_cost`]).
//!
//! Invariants: the count depends only on the values, so it is the same on every node. Once the limit is exceeded, every further
//! operation fails at once, and so does the evaluation, even where CEL ignores errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cel::common::ast::{CallExpr, EntryExpr, Expr, IdedExpr, LiteralValue, operators};
use cel::common::types::{CelBool, CelBytes, CelInt, CelList, CelMap, CelOptional, CelString, Kind};
use cel::common::value::{CowVal, Val};
use cel::{Context, ExecutionError, FunctionContext};

use super::cost::{BYTES_PER_ROUND, ROUNDS_MAX, VALUE_BYTES};
use super::env;
use super::functions::{Outcome, extra_cost};

/// Charges for a value and returns it. Arguments: the value, its [`Use`], and the cost of a round for each of its elements.
const PASS: &str = "@pass";
/// Charges the extra cost of a function and calls it. Arguments: its name, whether it is called on the next one, and its own.
const CALL: &str = "@call";

/// Cost of one node of a loop's body, in bytes.
const NODE_BYTES: i64 = 20;

/// What an operation does with a value.
#[derive(Clone, Copy)]
enum Use {
    /// It takes a member, or the size. Only the characters of a text have to be counted for that.
    Pick,
    /// It is `in`, which reads a list, but finds a key of a map at once.
    Search,
    /// It reads the value, which is ten times as fast as to build it.
    Read,
    /// It makes a copy.
    Copy,
}

impl Use {
    const ALL: [Self; 4] = [Self::Pick, Self::Search, Self::Read, Self::Copy];

    /// The use of the operand at this position of a function. `None` if CEL must find the operand as the parser made it.
    fn of(function: &str, position: usize) -> Option<Self> {
        match (function, position) {
            // CEL appends to the result of a loop in place only if it recognises these. All other additions are `env::ADD`.
            (operators::ADD, _) | (operators::CONDITIONAL, 1 | 2) => None,
            (operators::INDEX | operators::OPT_INDEX | operators::OPT_SELECT | env::ELEMENTS | env::HAS | "size" | "type", 0) => {
                Some(Self::Pick)
            }
            (operators::IN, 1) => Some(Self::Search),
            _ => Some(Self::Read),
        }
    }

    fn bytes(self, value: &CowVal<'_, '_>) -> f64 {
        match self {
            _ if value.is_owned() => bytes_of(value.as_ref()),
            Self::Pick => value.downcast_ref::<CelString>().map_or(0, |text| text.inner().len()) as f64 / 50.0,
            Self::Search if value.get_type().kind() == Kind::Map => 0.0,
            Self::Search | Self::Read => bytes_of(value.as_ref()) / 10.0,
            Self::Copy => bytes_of(value.as_ref()),
        }
    }
}

/// The memory of a value. All terms are whole numbers, so the order of a map's members does not change the sum.
pub(super) fn bytes_of(value: &dyn Val) -> f64 {
    let inside = match value.get_type().kind() {
        Kind::Boolean | Kind::Int | Kind::Double => None,
        Kind::String => value.downcast_ref::<CelString>().map(|text| text.inner().len() as f64),
        Kind::Bytes => value.downcast_ref::<CelBytes>().map(|bytes| bytes.inner().len() as f64),
        Kind::List => value.downcast_ref::<CelList>().map(|list| list.inner().iter().map(|element| bytes_of(element.as_ref())).sum()),
        Kind::Map => {
            let members = value.downcast_ref::<CelMap>().map(CelMap::inner);
            members.map(|members| members.iter().map(|(key, member)| bytes_of(key.inner()) + bytes_of(member.as_ref())).sum())
        }
        _ => value.downcast_ref::<CelOptional>().and_then(CelOptional::inner).map(bytes_of),
    };
    VALUE_BYTES + inside.unwrap_or_default()
}

/// Rewrites a checked expression so that it calls the meter. Returns the number of nodes that it had.
pub(super) fn instrument(node: &mut IdedExpr) -> i64 {
    let inside = match &mut node.expr {
        Expr::Select(select) => pass(&mut select.operand, Use::Pick, 0),
        Expr::List(list) => list.elements.iter_mut().map(|element| pass(element, Use::Copy, 0)).sum(),
        Expr::Map(map) => {
            let entries = map.entries.iter_mut().map(|entry| match &mut entry.expr {
                EntryExpr::MapEntry(entry) => pass(&mut entry.key, Use::Copy, 0) + pass(&mut entry.value, Use::Copy, 0),
                EntryExpr::StructField(_) => 0,
            });
            entries.sum()
        }
        Expr::Comprehension(node) => {
            let body = instrument(&mut node.loop_cond) + instrument(&mut node.loop_step);
            let range = pass(&mut node.iter_range, Use::Copy, body * NODE_BYTES);
            body + range + pass(&mut node.accu_init, Use::Copy, 0) + instrument(&mut node.result)
        }
        Expr::Call(call) => instrument_call(call),
        Expr::Literal(_) | Expr::Ident(_) | Expr::Struct(_) | Expr::Unspecified => 0,
    };
    1 + inside
}

fn instrument_call(call: &mut CallExpr) -> i64 {
    let mut nodes = 0;
    for (position, operand) in call.target.as_deref_mut().into_iter().chain(&mut call.args).enumerate() {
        nodes += match Use::of(&call.func_name, position) {
            Some(way) => pass(operand, way, 0),
            None => instrument(operand),
        };
    }
    if extra_cost::of(&call.func_name).is_some() {
        let name = literal(LiteralValue::String(std::mem::replace(&mut call.func_name, CALL.to_owned()).into()));
        let is_member = literal(LiteralValue::Boolean(call.target.is_some().into()));
        call.args.splice(..0, [name, is_member].into_iter().chain(call.target.take().map(|target| *target)));
    }
    nodes
}

/// Instruments an operand, and passes its value through the meter.
fn pass(node: &mut IdedExpr, way: Use, round: i64) -> i64 {
    let nodes = instrument(node);
    // CEL must find the variables that hold the results of its loops.
    if !matches!(&node.expr, Expr::Ident(name) if name.starts_with('@')) {
        let int = |number: i64| literal(LiteralValue::Int(number.into()));
        let args = vec![std::mem::take(node), int(way as i64), int(round)];
        node.expr = Expr::Call(CallExpr { func_name: PASS.to_owned(), target: None, args });
    }
    nodes
}

fn literal(value: LiteralValue) -> IdedExpr {
    IdedExpr { id: 0, expr: Expr::Literal(value) }
}

/// A function with state, in the form that a [`Context`] takes.
type Closure = Box<dyn for<'b, 'v> Fn(&mut FunctionContext<'b, 'v>) -> Outcome<'b, 'v> + Send + Sync>;

/// The bytes that one evaluation has cost so far.
#[derive(Clone, Default)]
pub(super) struct Meter(Arc<AtomicU64>);

impl Meter {
    /// Creates the meter for the evaluation of an instrumented expression in this context.
    pub(super) fn install(context: &mut Context<'_, '_>) -> Self {
        let meter = Self::default();
        let (passing, calling) = (meter.clone(), meter.clone());
        let pass: Closure = Box::new(move |call| passing.pass(call));
        let call: Closure = Box::new(move |call| calling.call(call));
        let added = [context.add_function(PASS, pass), context.add_function(CALL, call)];
        debug_assert!(added.iter().all(Result::is_ok), "the names are ours alone");
        meter
    }

    /// The cost so far, in rounds. After the limit was exceeded, that is the limit.
    pub(super) fn rounds(&self) -> f64 {
        (self.0.load(Ordering::Relaxed) as f64 / BYTES_PER_ROUND).min(ROUNDS_MAX)
    }

    /// Fails if the limit was exceeded.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.rounds() < ROUNDS_MAX {
            return Ok(());
        }
        Err(format!("it needs more time or memory than {ROUNDS_MAX:.0} rounds; let a task do work of this size"))
    }

    /// Adds a cost. It is not even computed after the limit was exceeded.
    fn charge(&self, bytes: impl FnOnce() -> f64) -> Result<(), ExecutionError> {
        if self.rounds() < ROUNDS_MAX {
            self.0.fetch_add(bytes().min(ROUNDS_MAX * BYTES_PER_ROUND) as u64, Ordering::Relaxed);
        }
        if self.rounds() < ROUNDS_MAX { Ok(()) } else { Err(ExecutionError::function_error(PASS, "the limit is exceeded")) }
    }

    fn pass<'b, 'v>(&self, call: &mut FunctionContext<'b, 'v>) -> Outcome<'b, 'v> {
        let mut int = || call.args.pop().and_then(|number| number.downcast_ref::<CelInt>().map(|int| *int.inner()));
        let (Some(round), Some(way), Some(value)) = (int(), int(), call.args.pop()) else {
            return Err(ExecutionError::MissingArgumentOrTarget);
        };
        let elements = value.downcast_ref::<CelList>().map_or(0, |list| list.inner().len());
        self.charge(|| Use::ALL[way as usize].bytes(&value) + elements as f64 * round as f64)?;
        Ok(value)
    }

    /// The `cel` crate calls its member functions only from expressions, so this evaluates one whose operands are variables.
    fn call<'b, 'v>(&self, call: &mut FunctionContext<'b, 'v>) -> Outcome<'b, 'v> {
        let values = call.args.split_off(2);
        let name = call.args[0].downcast_ref::<CelString>().map_or("", CelString::inner);
        let is_member = call.args[1].downcast_ref::<CelBool>().is_some_and(|is_member| *is_member.inner());
        self.charge(|| BYTES_PER_ROUND + extra_cost::of(name).map_or(0.0, |cost| cost(&values)))?;
        let mut scope = call.ptx.new_inner_scope();
        let mut args = Vec::with_capacity(values.len());
        for (position, value) in values.into_iter().enumerate() {
            let variable = format!("@{position}");
            scope.add_variable_as_val(variable.clone(), value.into_owned());
            args.push(IdedExpr { id: 0, expr: Expr::Ident(variable) });
        }
        let target = is_member.then(|| Box::new(args.remove(0)));
        let node = IdedExpr { id: 0, expr: Expr::Call(CallExpr { func_name: name.to_owned(), target, args }) };
        cel::Value::resolve_val(&node, &scope).map(|value| CowVal::Owned(value.into_owned()))
    }
}
