//! The functions that expressions may call.
//!
//! `table` lists them. The compiler checks calls against that list (`calls`), and the manual is generated from it. The `cel` crate
//! has most of them, and `values`, `diff`, `hashes` and `dates` have the others. `extra_cost` has the cost of those that do more than read their
//! arguments.
//!
//! CEL's standard functions are called *standard*, and all others *extensions*. An expression that calls an
//! extension is metered (see [`super::meter`]).

mod calls;
mod dates;
mod diff;
pub(super) mod extra_cost;
mod hashes;
pub(crate) mod table;
mod time_text;
mod values;

use cel::common::types::CelString;
use cel::common::value::{CowVal, FromVal, Val};
use cel::{DeclarationError, Env, ExecutionError, extensions};

pub(super) use calls::with_written_names;

/// The result of a function.
pub(super) type Outcome<'b, 'v> = Result<CowVal<'b, 'v>, ExecutionError>;

/// Adds all extensions to an environment.
pub(super) fn declare(env: &mut Env) -> Result<(), DeclarationError> {
    extensions::strings(env)?;
    extensions::lists(env)?;
    extensions::math(env)?;
    extensions::encoders(env)?;
    values::declare(env)?;
    diff::declare(env)?;
    hashes::declare(env)?;
    dates::declare(env)
}

/// The argument at this position, if it has this type. The value on which a function is called has position 0.
fn argument<'a, 'v, T: FromVal<'a, 'v>>(args: &'a [CowVal<'_, 'v>], position: usize) -> Result<&'a T, ExecutionError> {
    args.get(position).and_then(|value| value.as_ref().downcast_ref::<T>()).ok_or(ExecutionError::MissingArgumentOrTarget)
}

fn text<'a>(args: &'a [CowVal<'_, '_>], position: usize) -> Result<&'a str, ExecutionError> {
    argument::<CelString>(args, position).map(CelString::inner)
}

fn type_name(value: &dyn Val) -> String {
    value.get_type().name().to_owned()
}
