//! Warns of a misspelt field to encrypt, which would leave the real one readable.

use parking_lot::Mutex;

/// Shorter names are one edit apart by chance.
const EDITED_MIN: usize = 4;

/// Each misspelt name that was logged, with the name that was probably meant.
#[derive(Debug, Default)]
pub(super) struct Warned(pub(super) Mutex<Vec<(String, String)>>);

impl Warned {
    /// Warns once if an object that lacks a name has a similar one among its readable members.
    pub(super) fn check<'m>(&self, missing: &str, mut readable: impl Iterator<Item = &'m String>) {
        let Some(meant) = readable.find(|member| is_similar(missing, member)) else { return };
        let mut warned = self.0.lock();
        if warned.iter().all(|(name, _)| name != missing) {
            warned.push((missing.to_owned(), meant.clone()));
            tracing::warn!("`{missing}` is to be encrypted, but a value has only `{meant}`, which is not");
        }
    }
}

fn is_similar(one: &str, other: &str) -> bool {
    let [mut one, mut other] = [one, other].map(|name| name.to_lowercase().replace(['_', '-'], "").chars().collect::<Vec<_>>());
    if one.len().max(other.len()) < EDITED_MIN {
        return one == other;
    }
    for _end in 0..2 {
        while !one.is_empty() && one.last() == other.last() {
            one.pop();
            other.pop();
        }
        one.reverse();
        other.reverse();
    }
    one.len().max(other.len()) <= 1 || one.len() == 2 && one.iter().eq(other.iter().rev())
}
