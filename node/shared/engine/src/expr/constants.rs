//! The constants of a workflow. An expression keeps those that it reads, so it can be evaluated and compared without its
//! plan.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::Value;

use super::path::{Path, Root, Segment};
use crate::plan::{Hint, did_you_mean};

/// The name under which expressions read constants.
pub(super) const ROOT: &str = "constants";

/// Constants by name. All expressions that read one share its value.
pub(crate) type Constants = BTreeMap<String, Arc<Value>>;

/// Prepares the constants of a definition for its expressions.
pub(crate) fn shared(constants: &BTreeMap<String, Value>) -> Constants {
    constants.iter().map(|(name, value)| (name.clone(), Arc::new(value.clone()))).collect()
}

/// Finds the constant that `segments` begin with, and the path in it. Unless the expression only asks whether the path
/// exists (`presence`), it must lead to a value. The error has a message and a hint.
pub(super) fn find(known: &Constants, segments: Vec<Segment>, presence: bool) -> Result<(Path, Arc<Value>), (String, Option<Hint>)> {
    let mut segments = segments.into_iter();
    let Some(Segment::Key(name)) = segments.next() else {
        let hint = "write `constants.<name>`; to look a value up, put a mapping into a constant: `constants.hosts[input.stage]`";
        return Err(("`constants` needs the name of a constant".to_owned(), Some(hint.into())));
    };
    let Some(constant) = known.get(&name) else {
        let hint = did_you_mean(&name, known.keys().map(String::as_str)).unwrap_or_else(|| "add it to `spec.constants`".to_owned().into());
        return Err((format!("there is no constant `{name}`"), Some(hint)));
    };
    let path = Path { root: Root::Constant, segments: segments.collect(), root_text: format!("{ROOT}{}", Segment::Key(name)) };
    if !presence && path.find(constant).is_none() {
        return Err((path.explain(constant), None));
    }
    Ok((path, constant.clone()))
}
