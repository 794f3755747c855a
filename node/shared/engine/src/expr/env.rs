//! The environment of evaluations, and the functions that replace CEL's operators in compiled
//! expressions (the module `expr` lists the differences).

use std::cmp::Ordering;
use std::sync::{Arc, LazyLock};

use cel::common::types::{CelBool, CelDouble, CelInt, CelList, CelMap, CelMapKey, CelNull, CelString, CelUInt, DYN_TYPE};
use cel::common::value::{CowVal, Val};
use cel::{Env, ExecutionError};

use super::{functions, time};

pub(super) const ADD: &str = "@add";
pub(super) const SUBTRACT: &str = "@subtract";
pub(super) const MULTIPLY: &str = "@multiply";
pub(super) const DIVIDE: &str = "@divide";
pub(super) const MODULO: &str = "@modulo";
pub(super) const LESS: &str = "@less";
pub(super) const LESS_EQUALS: &str = "@less_equals";
pub(super) const GREATER: &str = "@greater";
pub(super) const GREATER_EQUALS: &str = "@greater_equals";
/// Returns the keys of a map as a sorted list, and any other value unchanged.
pub(super) const ELEMENTS: &str = "@elements";
/// Replaces `has`. Arguments: a value, and the path of keys that must exist.
pub(super) const HAS: &str = "@has";
/// Replaces `getHours` and similar functions. Arguments: a value, a time zone or null, and the name
/// of the function.
pub(super) const PART: &str = "@part";
/// Replaces `duration`, so that it takes the same texts as durations in definitions.
pub(super) const DURATION: &str = "@duration";
/// Returns its argument. In a gate's condition it fails if that is not a number, as arithmetic does.
pub(super) const NUMBER: &str = "@number";

/// The names of types that expressions may use, as in `type(x) == int`.
pub(super) const TYPES: &[&str] = &["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "type", "uint"];

pub(super) static ENV: LazyLock<Arc<Env>> = LazyLock::new(environment::<false>);

/// The environment for measured numbers. Arithmetic fails there if its result is not a number
/// (0/0), so that such a result is never compared.
pub(super) static MEASURED: LazyLock<Arc<Env>> = LazyLock::new(environment::<true>);

/// Marks the error of a result that is not a number.
const NOT_A_NUMBER: &str = "@not_a_number";

/// True if the error is due to the values and not to the expression, which has a result for other
/// values.
pub(super) fn is_without_result(error: &ExecutionError) -> bool {
    match error {
        ExecutionError::DivisionByZero(_) | ExecutionError::RemainderByZero(_) | ExecutionError::Overflow(..) => true,
        // `int` and `uint` fail for an infinite value and for one that is too large.
        ExecutionError::FunctionError { function, .. } => [NOT_A_NUMBER, "int", "uint"].contains(&function.as_str()),
        _ => false,
    }
}

fn environment<const STRICT: bool>() -> Arc<Env> {
    let mut env = Env::stdlib();
    let two = || vec![DYN_TYPE, DYN_TYPE];
    let declared = [
        env.add_overload(ADD, ADD, two(), |args| arithmetic::<STRICT>(ADD, args)),
        env.add_overload(SUBTRACT, SUBTRACT, two(), |args| arithmetic::<STRICT>(SUBTRACT, args)),
        env.add_overload(MULTIPLY, MULTIPLY, two(), |args| arithmetic::<STRICT>(MULTIPLY, args)),
        env.add_overload(DIVIDE, DIVIDE, two(), |args| arithmetic::<STRICT>(DIVIDE, args)),
        env.add_overload(MODULO, MODULO, two(), |args| arithmetic::<STRICT>(MODULO, args)),
        env.add_overload(LESS, LESS, two(), |args| compare("_<_", &args, Ordering::is_lt)),
        env.add_overload(LESS_EQUALS, LESS_EQUALS, two(), |args| compare("_<=_", &args, Ordering::is_le)),
        env.add_overload(GREATER, GREATER, two(), |args| compare("_>_", &args, Ordering::is_gt)),
        env.add_overload(GREATER_EQUALS, GREATER_EQUALS, two(), |args| compare("_>=_", &args, Ordering::is_ge)),
        env.add_overload(ELEMENTS, ELEMENTS, vec![DYN_TYPE], elements),
        env.add_overload(HAS, HAS, two(), has),
        env.add_overload(PART, PART, vec![DYN_TYPE, DYN_TYPE, DYN_TYPE], time::part),
        env.add_overload(DURATION, DURATION, vec![DYN_TYPE], time::duration),
        env.add_overload(NUMBER, NUMBER, vec![DYN_TYPE], number::<STRICT>),
        functions::declare(&mut env),
    ];
    debug_assert!(declared.iter().all(Result::is_ok), "the names are ours alone");
    Arc::new(env)
}

pub(super) fn arithmetic<'b, 'v, const STRICT: bool>(
    operator: &'static str,
    mut args: Vec<CowVal<'b, 'v>>,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let (Some(right), Some(left)) = (args.pop(), args.pop()) else {
        return Err(ExecutionError::MissingArgumentOrTarget);
    };
    if operator == DIVIDE && int(&left).is_some() && int(&right).is_some() {
        return Err(ExecutionError::function_error("/", "int / int would drop the remainder; write double(a) / b, or int(double(a) / b)"));
    }
    let (left, right) = promote(left, right);
    let (left, right): (&dyn Val, &dyn Val) = (left.as_ref(), right.as_ref());
    let result = match operator {
        ADD => left.as_adder().map(|left| left.add(right).map(CowVal::into_owned)),
        SUBTRACT => left.as_subtractor().map(|left| left.sub(right).map(CowVal::into_owned)),
        MULTIPLY => left.as_multiplier().map(|left| left.mul(right).map(CowVal::into_owned)),
        DIVIDE => left.as_divider().map(|left| left.div(right).map(CowVal::into_owned)),
        _ => left.as_modder().map(|left| left.modulo(right).map(CowVal::into_owned)),
    };
    let symbol = match operator {
        ADD => "+",
        SUBTRACT => "-",
        MULTIPLY => "*",
        DIVIDE => "/",
        _ => "%",
    };
    let unfit = || ExecutionError::no_such_overload(symbol, vec![left.get_type().name().to_owned(), right.get_type().name().to_owned()]);
    match result {
        None | Some(Err(ExecutionError::UnsupportedBinaryOperator(..) | ExecutionError::UnexpectedType { .. })) => Err(unfit()),
        Some(result) => checked::<STRICT>(CowVal::Owned(result?)),
    }
}

fn number<'b, 'v, const STRICT: bool>(mut args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    checked::<STRICT>(args.pop().ok_or(ExecutionError::MissingArgumentOrTarget)?)
}

fn checked<'b, 'v, const STRICT: bool>(result: CowVal<'b, 'v>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    if STRICT && result.downcast_ref::<CelDouble>().is_some_and(|double| double.inner().is_nan()) {
        return Err(ExecutionError::function_error(NOT_A_NUMBER, "the result is not a number"));
    }
    Ok(result)
}

fn promote<'b, 'v>(left: CowVal<'b, 'v>, right: CowVal<'b, 'v>) -> (CowVal<'b, 'v>, CowVal<'b, 'v>) {
    let double = |value: i64| CowVal::owned(CelDouble::from(value as f64));
    // An integer of JSON that no int can hold is a uint, so that it is passed on exactly. It computes like a double.
    let is_small = |value: &CowVal<'_, '_>| uint(value).is_some_and(|uint| i64::try_from(uint).is_ok());
    let is_of_uints = is_small(&left) || is_small(&right);
    let [left, right] = [left, right].map(|value| match uint(&value) {
        Some(large) if !is_of_uints => CowVal::owned(CelDouble::from(large as f64)),
        _ => value,
    });
    match (int(&left), int(&right)) {
        (Some(value), None) if is_double(&right) => (double(value), right),
        (None, Some(value)) if is_double(&left) => (left, double(value)),
        _ => (left, right),
    }
}

fn int(value: &CowVal<'_, '_>) -> Option<i64> {
    value.as_ref().downcast_ref::<CelInt>().map(|int| *int.inner())
}

fn uint(value: &CowVal<'_, '_>) -> Option<u64> {
    value.as_ref().downcast_ref::<CelUInt>().map(|uint| *uint.inner())
}

fn is_double(value: &CowVal<'_, '_>) -> bool {
    value.as_ref().downcast_ref::<CelDouble>().is_some()
}

/// Compares two numbers. If one of them is NaN (0/0) the result is false, as the specifications of
/// CEL and of floating-point numbers demand. The CEL library returns an error there.
fn compare<'b, 'v>(
    operator: &'static str,
    args: &[CowVal<'b, 'v>],
    holds: impl FnOnce(Ordering) -> bool,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [left, right] = args else { return Err(ExecutionError::MissingArgumentOrTarget) };
    let is_nan = |value: &CowVal<'_, '_>| value.as_ref().downcast_ref::<CelDouble>().is_some_and(|double| double.inner().is_nan());
    let is_number = |value: &CowVal<'_, '_>| is_double(value) || int(value).is_some() || uint(value).is_some();
    if (is_nan(left) && is_number(right)) || (is_number(left) && is_nan(right)) {
        return Ok(CowVal::owned(CelBool::from(false)));
    }
    let unfit = || {
        let kinds = [left, right].map(|value| value.as_ref().get_type().name().to_owned());
        ExecutionError::no_such_overload(operator, kinds.into())
    };
    let ordering = left.as_ref().as_comparer().ok_or_else(unfit)?.compare(right.as_ref()).map_err(|_| unfit())?;
    Ok(CowVal::owned(CelBool::from(holds(ordering))))
}

fn elements<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let value = args.pop().ok_or(ExecutionError::MissingArgumentOrTarget)?;
    let Some(map) = value.as_ref().downcast_ref::<CelMap>() else { return Ok(value) };
    let mut keys: Vec<CelMapKey<'v>> = map.inner().keys().cloned().collect();
    keys.sort();
    let keys = keys.into_iter().map(|key| -> Box<dyn Val + 'v> {
        match key {
            CelMapKey::String(text) => Box::new(text),
            CelMapKey::Int(int) => Box::new(int),
            CelMapKey::UInt(uint) => Box::new(uint),
            CelMapKey::Bool(value) => Box::new(value),
        }
    });
    Ok(CowVal::owned(CelList::from(keys.collect::<Vec<_>>())))
}

fn has<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [value, keys] = args.as_slice() else { return Err(ExecutionError::MissingArgumentOrTarget) };
    let keys = keys.as_ref().downcast_ref::<CelList>().ok_or(ExecutionError::MissingArgumentOrTarget)?;
    let mut value: &dyn Val = value.as_ref();
    for key in keys.inner() {
        let found = if value.downcast_ref::<CelNull>().is_some() {
            None
        } else {
            let map = value.downcast_ref::<CelMap>();
            let map = map.ok_or_else(|| ExecutionError::no_such_overload("has", vec![value.get_type().name().to_owned()]))?;
            let key = key.downcast_ref::<CelString>().map(|key| CelMapKey::from(key.inner()));
            key.and_then(|key| map.inner().get(&key))
        };
        match found {
            Some(found) => value = found.as_ref(),
            None => return Ok(CowVal::owned(CelBool::from(false))),
        }
    }
    Ok(CowVal::owned(CelBool::from(value.downcast_ref::<CelNull>().is_none())))
}
