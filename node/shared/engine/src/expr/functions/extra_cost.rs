//! The cost of the functions that take more time than to read their arguments, or whose result can be much larger than those.
//!
//! It is computed from the arguments and charged before the call, in bytes (see [`crate::expr::meter`]). Arguments of a wrong type cost
//! nothing, because the call fails.

use cel::common::types::{CelInt, CelList};
use cel::common::value::CowVal;

use super::{argument, diff, text, values::range_of};
use crate::expr::cost::{BYTES_PER_ROUND, PATTERN_ROUNDS, VALUE_BYTES};
use crate::expr::meter::bytes_of;

/// How the extra cost of a function follows from its arguments. `None` if it has none.
pub(in crate::expr) fn of(function: &str) -> Option<fn(&[CowVal<'_, '_>]) -> f64> {
    Some(match function {
        "range" | "lists.range" => |args| range_of(args).map_or(0.0, |(_, _, count)| count as f64 * VALUE_BYTES),
        "split" => |args| occurrences(args, text(args, 1).unwrap_or_default(), 2) * VALUE_BYTES,
        "lines" => |args| occurrences(args, "\n", 1) * VALUE_BYTES,
        // At most one list is added for each element.
        "chunks" => |args| elements(args, 0) * VALUE_BYTES,
        "replace" => |args| occurrences(args, text(args, 1).unwrap_or_default(), 3) * length(args, 2),
        "join" => |args| elements(args, 0) * length(args, 1),
        // Two bytes of a time's pattern become at most 35. A number in a list becomes at most 411 bytes, nine times its memory.
        "format" => |args| if text(args, 1).is_ok() { 18.0 * length(args, 1) } else { 9.0 * bytes(args, 1) },
        // The part is compared at each position, many bytes at a time.
        "indexOf" | "lastIndexOf" => |args| length(args, 0) * (1.0 + length(args, 1) / 32.0),
        // Each element is compared with all that are before it.
        "distinct" => |args| elements(args, 0) * bytes(args, 0) / 32.0,
        // Each value is built twice: as JSON, and for CEL.
        "json.decode" => |args| text(args, 0).map_or(0, |text| text.matches([',', ':', '[']).count()) as f64 * 2.0 * VALUE_BYTES,
        "base64.encode" | "strings.quote" | "url.encode" => |args| 3.0 * bytes(args, 0),
        "diff" => diff::cost,
        "matches" => |_| PATTERN_ROUNDS * BYTES_PER_ROUND,
        _ => return None,
    })
}

/// How often the first argument has this part. `limit` is the position of an argument that may allow fewer.
fn occurrences(args: &[CowVal<'_, '_>], part: &str, limit: usize) -> f64 {
    let limit = argument::<CelInt>(args, limit).ok().and_then(|limit| usize::try_from(*limit.inner()).ok());
    text(args, 0).map_or(0, |text| text.matches(part).take(limit.unwrap_or(usize::MAX)).count()) as f64
}

fn length(args: &[CowVal<'_, '_>], position: usize) -> f64 {
    text(args, position).map_or(0, str::len) as f64
}

fn elements(args: &[CowVal<'_, '_>], position: usize) -> f64 {
    argument::<CelList>(args, position).map_or(0, |list| list.inner().len()) as f64
}

fn bytes(args: &[CowVal<'_, '_>], position: usize) -> f64 {
    args.get(position).map_or(0.0, |value| bytes_of(value.as_ref()))
}
