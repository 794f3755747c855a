//! The functions for texts, lists, numbers and encodings that the `cel` crate lacks.
//!
//! A JSON number is an int or a double, depending on its value. So the functions that take doubles take ints, too.

use std::cmp::Ordering;

use cel::common::functions::Function;
use cel::common::types::{
    CelBool, CelBytes, CelDouble, CelInt, CelList, CelMap, CelString, DYN_TYPE, INT_TYPE, LIST_TYPE, MAP_TYPE, STRING_TYPE,
};
use cel::common::value::{CowVal, Val};
use cel::{DeclarationError, Env, ExecutionError};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::{Outcome, argument, text, type_name};
use crate::expr::convert::{Unrepresentable, to_json, to_owned_cel};
use crate::expr::encrypted::{ENCRYPTED_MARKER, mentions};
use crate::expr::env::{self, ENV};
use crate::{Payload, url_encoded};

/// Replaces `sort`, which refuses a list of ints and doubles in the `cel` crate.
pub(super) const SORT: &str = "@sort";
/// Replaces `sortBy` for the same reason. The argument is the list of keys.
pub(super) const SORT_BY: &str = "@sortBy";

pub(super) fn declare(env: &mut Env) -> Result<(), DeclarationError> {
    env.add_member_overload("lines", "lines", STRING_TYPE, vec![], lines)?;
    env.add_member_overload("sum", "sum", LIST_TYPE, vec![], sum)?;
    env.add_member_overload("chunks", "chunks", LIST_TYPE, vec![INT_TYPE], chunks)?;
    env.add_member_overload("merge", "merge", MAP_TYPE, vec![MAP_TYPE], |args| merge(&args, false))?;
    env.add_member_overload("mergeDeep", "mergeDeep", MAP_TYPE, vec![MAP_TYPE], |args| merge(&args, true))?;
    env.add_member_overload(SORT, SORT, LIST_TYPE, vec![], sort)?;
    env.add_member_overload(SORT_BY, SORT_BY, LIST_TYPE, vec![LIST_TYPE], sort)?;
    env.add_overload("range", "until", vec![INT_TYPE], range)?;
    env.add_overload("range", "from", vec![INT_TYPE, INT_TYPE], range)?;
    env.add_overload("range", "step", vec![INT_TYPE, INT_TYPE, INT_TYPE], range)?;
    env.add_overload("json.encode", "value", vec![DYN_TYPE], json_encode)?;
    env.add_overload(
        "text",
        "value",
        vec![DYN_TYPE],
        |mut args| if text(&args, 0).is_ok() { Ok(args.swap_remove(0)) } else { json_encode(args) },
    )?;
    let of_text: [(&str, Function); 4] =
        [("json.decode", json_decode), ("base64.encode", base64_encode), ("url.encode", url_encode), ("url.decode", url_decode)];
    for (name, function) in of_text {
        env.add_overload(name, "text", vec![STRING_TYPE], function)?;
    }
    for name in ["math.ceil", "math.floor", "math.round", "math.trunc"] {
        env.add_overload(name, "int", vec![INT_TYPE], |mut args| args.pop().ok_or(ExecutionError::MissingArgumentOrTarget))?;
    }
    env.add_overload("math.isFinite", "int", vec![INT_TYPE], |_| Ok(CowVal::owned(CelBool::from(true))))?;
    for name in ["math.isInf", "math.isNaN"] {
        env.add_overload(name, "int", vec![INT_TYPE], |_| Ok(CowVal::owned(CelBool::from(false))))?;
    }
    Ok(())
}

fn list<'b, 'v>(elements: impl Iterator<Item = Box<dyn Val + 'v>>) -> CowVal<'b, 'v> {
    CowVal::owned(CelList::from(elements.collect::<Vec<_>>()))
}

fn lines<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    Ok(list(text(&args, 0)?.lines().map(|line| -> Box<dyn Val + 'v> { Box::new(CelString::from(line.to_owned())) })))
}

fn sum<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let mut sum = CowVal::owned(CelInt::from(0));
    for number in argument::<CelList>(&args, 0)?.inner() {
        sum = env::arithmetic::<false>(env::ADD, vec![sum, CowVal::Owned(number.clone())])?;
    }
    Ok(sum)
}

fn chunks<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let size = usize::try_from(*argument::<CelInt>(&args, 1)?.inner()).ok().filter(|size| *size > 0);
    let size = size.ok_or_else(|| ExecutionError::function_error("chunks", "the size must be at least 1"))?;
    let chunks = argument::<CelList>(&args, 0)?.inner().chunks(size);
    Ok(list(chunks.map(|chunk| -> Box<dyn Val + 'v> { Box::new(CelList::from(chunk.to_vec())) })))
}

fn merge<'b, 'v>(args: &[CowVal<'b, 'v>], is_deep: bool) -> Outcome<'b, 'v> {
    Ok(CowVal::owned(merged(argument::<CelMap>(args, 0)?, argument::<CelMap>(args, 1)?, is_deep)))
}

fn merged<'v>(base: &CelMap<'v>, other: &CelMap<'v>, is_deep: bool) -> CelMap<'v> {
    let mut members = base.inner().clone();
    for (key, value) in other.inner() {
        let inner = members.get(key).filter(|_| is_deep).and_then(|known| known.downcast_ref::<CelMap>());
        let value: Box<dyn Val + 'v> = match inner.zip(value.downcast_ref::<CelMap>()) {
            Some((base, other)) => Box::new(merged(base, other, true)),
            None => value.clone(),
        };
        members.insert(key.clone(), value);
    }
    CelMap::from(members)
}

/// Sorts the first argument by the keys in the last one, which may be the same.
fn sort<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let elements = argument::<CelList>(&args, 0)?.inner();
    let keys = argument::<CelList>(&args, args.len() - 1)?.inner();
    let has_doubles = keys.iter().any(|key| key.downcast_ref::<CelDouble>().is_some());
    let keys = keys.iter().map(|key| match key.downcast_ref::<CelInt>() {
        Some(int) if has_doubles => CowVal::owned(CelDouble::from(*int.inner() as f64)),
        _ => CowVal::Borrowed(key.as_ref()),
    });
    let mut keyed: Vec<_> = keys.zip(elements).collect();
    let order = |one: &dyn Val, two: &dyn Val| one.as_comparer()?.compare(two).ok();
    // Sorting needs a total order. Keys of one type have that if each can be compared with the first, which NaN can't.
    if let Some((first, _)) = keyed.first()
        && let Some((key, _)) = keyed.iter().find(|(key, _)| key.get_type() != first.get_type() || order(&**first, &**key).is_none())
    {
        return Err(ExecutionError::function_error("sort", format!("{} and {} have no order", type_name(&**first), type_name(&**key))));
    }
    keyed.sort_by(|(one, _), (two, _)| order(&**one, &**two).unwrap_or(Ordering::Equal));
    Ok(list(keyed.into_iter().map(|(_, element)| element.clone())))
}

/// The first element, the step and the number of elements of a range.
pub(super) fn range_of(args: &[CowVal<'_, '_>]) -> Result<(i128, i128, i128), ExecutionError> {
    let int = |position| argument::<CelInt>(args, position).map(|int| i128::from(*int.inner()));
    let (from, until, step) = match args.len() {
        1 => (0, int(0)?, 1),
        2 => (int(0)?, int(1)?, 1),
        _ => (int(0)?, int(1)?, int(2)?),
    };
    if step == 0 {
        return Err(ExecutionError::function_error("range", "the step can't be 0"));
    }
    Ok((from, step, ((until - from + step - step.signum()) / step).max(0)))
}

fn range<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let (from, step, count) = range_of(&args)?;
    // Each element lies between two ints, so it is one.
    Ok(list((0..count).map(|index| -> Box<dyn Val + 'v> { Box::new(CelInt::from((from + index * step) as i64)) })))
}

fn json_encode<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let value = args.first().ok_or(ExecutionError::MissingArgumentOrTarget)?;
    let mut budget = Payload::BYTES_MAX;
    let reason = match to_json(value.as_ref(), &mut budget) {
        Ok(json) => return Ok(CowVal::owned(CelString::from(json.to_string()))),
        Err(Unrepresentable::TooLarge) => "the text would be larger than 2 MiB".to_owned(),
        Err(Unrepresentable::Kind(kind)) => format!("the value is not JSON ({kind})"),
    };
    Err(ExecutionError::function_error("json.encode", reason))
}

fn json_decode<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let text = text(&args, 0)?;
    let reason = match serde_json::from_str::<Value>(text) {
        Ok(_) if quorus_rules::wide_integers_as_texts(text).len() > text.len() => {
            "an integer does not fit into 64 bits, and would be rounded".to_owned()
        }
        Ok(json) if mentions(&json, ENCRYPTED_MARKER) => "the text has an encrypted value, which can only be passed on".to_owned(),
        Ok(json) => return Ok(CowVal::Owned(to_owned_cel(&json))),
        Err(error) => format!("the text is not JSON: {error}"),
    };
    Err(ExecutionError::function_error("json.decode", reason))
}

/// Encodes a text. The `cel` crate takes only bytes.
fn base64_encode<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    let bytes = vec![CowVal::owned(CelBytes::from(text(&args, 0)?.as_bytes().to_vec()))];
    ENV.find_overload("base64.encode", &bytes).ok_or(ExecutionError::MissingArgumentOrTarget)?(bytes)
}

fn url_encode<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    Ok(CowVal::owned(CelString::from(url_encoded(text(&args, 0)?))))
}

fn url_decode<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Outcome<'b, 'v> {
    match percent_decode_str(text(&args, 0)?).decode_utf8() {
        Ok(decoded) => Ok(CowVal::owned(CelString::from(decoded.into_owned()))),
        Err(_) => Err(ExecutionError::function_error("url.decode", "the result is not a text in UTF-8")),
    }
}
