//! An ordered map that can be a layer of changes over another map.

use std::{cmp::Ordering, collections::BTreeMap, ops::Bound};

/// An ordered map. With `below` it is a layer that holds only the differences from that map.
#[derive(Debug)]
pub(crate) struct Layered<'a, K, V> {
    below: Option<&'a BTreeMap<K, Option<V>>>,
    /// `None` marks a key of `below` as removed. Of the maps without `below`, only detached layers have such markers.
    own: BTreeMap<K, Option<V>>,
}

impl<K, V> Default for Layered<'_, K, V> {
    fn default() -> Self {
        Self { below: None, own: BTreeMap::new() }
    }
}

impl<K: Ord + Clone, V> Layered<'static, K, V> {
    /// An empty layer over this map.
    pub(crate) fn draft(&self) -> Layered<'_, K, V> {
        Layered { below: Some(&self.own), own: BTreeMap::new() }
    }

    /// The changes of a layer, without the map below it.
    pub(crate) fn detached(layer: Layered<'_, K, V>) -> Self {
        Self { below: None, own: layer.own }
    }

    /// Makes the changes of a detached layer in this map.
    pub(crate) fn merge(&mut self, layer: Self) {
        for (key, value) in layer.own {
            if value.is_some() {
                self.own.insert(key, value);
            } else {
                self.own.remove(&key);
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.own.len()
    }

    #[cfg(test)]
    pub(crate) fn entries(&self) -> BTreeMap<K, V>
    where
        V: Clone,
    {
        self.own.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect()
    }
}

/// Merges the entries of a layer with those below it. `earlier` is how a key compares with the keys that follow it.
fn merged<'s, K: Ord + 's, V: 's>(
    own: impl Iterator<Item = (&'s K, &'s Option<V>)>,
    below: impl Iterator<Item = (&'s K, &'s Option<V>)>,
    earlier: Ordering,
) -> impl Iterator<Item = (&'s K, &'s V)> {
    let (mut own, mut below) = (own.peekable(), below.peekable());
    std::iter::from_fn(move || {
        loop {
            let (key, value) = match (own.peek(), below.peek()) {
                (Some((mine, _)), Some((theirs, _))) if theirs.cmp(mine) == earlier => below.next()?,
                (Some((mine, _)), Some((theirs, _))) => {
                    if mine == theirs {
                        below.next();
                    }
                    own.next()?
                }
                (Some(_), None) => own.next()?,
                (None, _) => below.next()?,
            };
            if let Some(value) = value {
                return Some((key, value));
            }
        }
    })
}

impl<'a, K: Ord + Clone, V> Layered<'a, K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        match self.own.get(key) {
            Some(value) => value.as_ref(),
            None => self.below?.get(key)?.as_ref(),
        }
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.own.insert(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if self.below.is_some_and(|below| below.contains_key(key)) {
            self.own.insert(key.clone(), None);
        } else {
            self.own.remove(key);
        }
    }

    /// Entries from this bound on, in ascending order.
    pub(crate) fn from<'s>(&'s self, from: Bound<&K>) -> impl Iterator<Item = (&'s K, &'s V)> + use<'s, 'a, K, V> {
        let below = self.below.map(|below| below.range((from, Bound::Unbounded))).into_iter().flatten();
        merged(self.own.range((from, Bound::Unbounded)), below, Ordering::Less)
    }

    /// Entries with keys less than `end`, in descending order.
    pub(crate) fn before<'s>(&'s self, end: &K) -> impl Iterator<Item = (&'s K, &'s V)> + use<'s, 'a, K, V> {
        let below = self.below.map(|below| below.range(..end).rev()).into_iter().flatten();
        merged(self.own.range(..end).rev(), below, Ordering::Greater)
    }

    pub(crate) fn last(&self) -> Option<&K> {
        let own = self.own.iter().rev().find(|(_, value)| value.is_some()).map(|(key, _)| key);
        let below = self.below.and_then(|below| {
            let shown = |(key, value): &(&K, &Option<V>)| value.is_some() && !self.own.contains_key(*key);
            below.iter().rev().find(shown).map(|(key, _)| key)
        });
        own.max(below)
    }

    pub(crate) fn first(&self) -> Option<&K> {
        self.from(Bound::Unbounded).next().map(|(key, _)| key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A layer shows the changed map and leaves the map below unchanged, until its changes are merged.
        #[test]
        fn a_draft_shows_the_changed_map(
            first in prop::collection::vec((0..20_u8, any::<bool>()), 0..30),
            second in prop::collection::vec((0..20_u8, any::<bool>()), 0..30),
            from in 0..20_u8,
        ) {
            let mut plain = BTreeMap::new();
            let mut map = Layered::default();
            let change = |map: &mut Layered<'_, u8, usize>, plain: &mut BTreeMap<u8, usize>, changes: &[(u8, bool)]| {
                for (value, (key, keep)) in changes.iter().enumerate() {
                    if *keep {
                        map.insert(*key, value);
                        plain.insert(*key, value);
                    } else {
                        map.remove(key);
                        plain.remove(key);
                    }
                }
            };
            change(&mut map, &mut plain, &first);
            let before = map.entries();
            prop_assert_eq!(&before, &plain);
            let mut draft = map.draft();
            change(&mut draft, &mut plain, &second);
            let seen: Vec<_> = draft.from(Bound::Included(&from)).map(|(key, value)| (*key, *value)).collect();
            prop_assert_eq!(seen, plain.range(from..).map(|(key, value)| (*key, *value)).collect::<Vec<_>>());
            let seen: Vec<_> = draft.before(&from).map(|(key, value)| (*key, *value)).collect();
            prop_assert_eq!(seen, plain.range(..from).rev().map(|(key, value)| (*key, *value)).collect::<Vec<_>>());
            prop_assert!((0..20).all(|key| draft.get(&key) == plain.get(&key)));
            prop_assert_eq!(draft.first(), plain.keys().next());
            prop_assert_eq!(draft.last(), plain.keys().next_back());
            prop_assert_eq!(map.entries(), before);

            let changes = Layered::detached(draft);
            map.merge(changes);
            prop_assert_eq!(map.len(), plain.len(), "no marker of a removed key is left");
            prop_assert_eq!(map.entries(), plain);
        }
    }
}
