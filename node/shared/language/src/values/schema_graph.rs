//! The parts of a JSON Schema, with their references followed. A few references can stand for billions of parts.
//!
//! Base URIs are not resolved. A reference leads to each part that it could mean.

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
};

use serde_json::Value;

use crate::scale::{self, OR_RAISE};

/// Maximum depth of a new schema. With types that refer to each other, one path can lead through all of them.
pub(super) const PATH_PARTS_MAX: usize = 4_000;
/// Maximum depth of the parts of a new schema that apply to one value.
const LEVELS_MAX: usize = 200;
/// Maximum number of parts of a new schema that apply to one value.
const PARTS_MAX: usize = 100_000;
/// Maximum number of places in which the targets of all references are searched.
const LOOKUPS_MAX: usize = 1_000_000;

/// A part of a schema. It names others by their index.
#[derive(Debug, Default)]
pub(super) struct Part {
    /// Where the part was in memory when the graph was made.
    address: usize,
    /// These apply to the same value.
    pub(super) included: Vec<usize>,
    pub(super) by_key: BTreeMap<String, usize>,
    pub(super) by_position: Vec<usize>,
    /// These may apply to each member or element.
    pub(super) for_all: Vec<usize>,
    /// These apply only through references.
    defined: Vec<usize>,
    /// The size of what the value is compared with, such as an `enum`.
    pub(super) listed_bytes: usize,
    /// True if it reads all of a text or a list.
    pub(super) reads_all: bool,
}

#[derive(Debug)]
pub(super) struct Graph {
    /// The first one is the whole schema.
    pub(super) parts: Vec<Part>,
    /// The different regular expressions, each with a part that has it.
    pub(super) patterns: Vec<(String, usize)>,
    /// True with `anyOf` or `oneOf`. Their violation has those of all branches, each with a copy of the value.
    pub(super) has_branches: bool,
    lookups: usize,
}

impl Graph {
    pub(super) fn of(root: &Value) -> Self {
        Self::within(root, LOOKUPS_MAX)
    }

    /// The graph with the further references that `limits.scale` allows, if this one lacks some.
    pub(super) fn extended(&self, root: &Value) -> Option<Self> {
        let max = scale::limit(LOOKUPS_MAX);
        (self.lookups > LOOKUPS_MAX && self.lookups <= max).then(|| Self::within(root, max))
    }

    fn within(root: &Value, lookups_max: usize) -> Self {
        let mut builder = Builder { resources: vec![("", root)], lookups_max, ..Builder::default() };
        builder.find_names(root);
        builder.index(root);
        let mut parts = Vec::new();
        while let Some(&schema) = builder.found.get(parts.len()) {
            parts.push(builder.part(schema));
        }
        let patterns = builder.patterns.iter().map(|(pattern, index)| ((*pattern).to_owned(), *index)).collect();
        Self { parts, patterns, has_branches: builder.has_branches, lookups: builder.lookups }
    }

    /// The JSON pointer of a part. `root` is the value that the graph was made of.
    pub(super) fn pointer(&self, root: &Value, index: usize) -> String {
        pointer_to(root, self.parts[index].address).unwrap_or_default()
    }

    /// Refuses a schema that is too deep or too large to compile. The error has the part at which that was found.
    pub(super) fn check_size(&self) -> Result<(), (usize, String)> {
        if self.lookups > scale::limit(LOOKUPS_MAX) {
            return Err((0, format!("it has too many references for so many parts with an `$id`; remove some, {OR_RAISE}")));
        }
        self.measure(0, 1, 1, &mut vec![None; self.parts.len()]).map(drop)
    }

    /// `path` parts lead here, and the last `level` of them apply to the same value. A recursion counts once.
    fn measure(&self, index: usize, path: usize, level: usize, known: &mut [Option<Size>]) -> Result<Size, (usize, String)> {
        let mut size = known[index].unwrap_or(Size { path: 0, levels: 0, parts: 1 });
        for (depth, most) in [(level + size.levels, LEVELS_MAX), (path + size.path, PATH_PARTS_MAX)] {
            if depth > most {
                return Err((index, format!("with its references followed, it is nested more than {most} deep")));
            }
        }
        if known[index].is_some() {
            return Ok(size);
        }
        known[index] = Some(size);
        let part = &self.parts[index];
        for inner in &part.included {
            let inner = self.measure(*inner, path + 1, level + 1, known)?;
            let parts = size.parts.saturating_add(inner.parts);
            size = Size { path: size.path.max(inner.path + 1), levels: size.levels.max(inner.levels + 1), parts };
        }
        let max = scale::limit(PARTS_MAX);
        if size.parts > max {
            return Err((
                index,
                format!("with its references followed, it has more than {max} parts for one value; use fewer, {OR_RAISE}"),
            ));
        }
        for inner in part.by_key.values().chain(&part.by_position).chain(&part.for_all).chain(&part.defined) {
            size.path = size.path.max(self.measure(*inner, path + 1, 1, known)?.path + 1);
        }
        known[index] = Some(size);
        Ok(size)
    }
}

#[derive(Clone, Copy)]
struct Size {
    /// The longest path below a part.
    path: usize,
    /// The longest one that stays at the same value.
    levels: usize,
    /// How many parts apply to that value.
    parts: usize,
}

fn pointer_to(value: &Value, address: usize) -> Option<String> {
    match value {
        _ if ptr::from_ref(value).addr() == address => Some(String::new()),
        Value::Object(members) => members.iter().find_map(|(key, member)| {
            pointer_to(member, address).map(|rest| format!("/{}{rest}", key.replace('~', "~0").replace('/', "~1")))
        }),
        Value::Array(all) => all.iter().enumerate().find_map(|(at, one)| pointer_to(one, address).map(|rest| format!("/{at}{rest}"))),
        _ => None,
    }
}

#[derive(Default)]
struct Builder<'s> {
    found: Vec<&'s Value>,
    indices: BTreeMap<*const Value, usize>,
    /// The parts that a pointer can begin at, each after the last segment of its id.
    resources: Vec<(&'s str, &'s Value)>,
    anchors: BTreeMap<&'s str, Vec<&'s Value>>,
    patterns: BTreeMap<&'s str, usize>,
    has_branches: bool,
    lookups: usize,
    lookups_max: usize,
}

impl<'s> Builder<'s> {
    fn find_names(&mut self, value: &'s Value) {
        for (key, member) in value.as_object().into_iter().flatten() {
            match (key.as_str(), member.as_str()) {
                ("$anchor" | "$dynamicAnchor", Some(name)) => self.anchors.entry(name).or_default().push(value),
                ("$id" | "id", Some(id)) => match split(id) {
                    (file, "") => self.resources.push((file, value)),
                    (_, name) => self.anchors.entry(name).or_default().push(value),
                },
                _ => self.find_names(member),
            }
        }
        value.as_array().into_iter().flatten().for_each(|element| self.find_names(element));
    }

    fn index(&mut self, schema: &'s Value) -> usize {
        *self.indices.entry(ptr::from_ref(schema)).or_insert_with(|| {
            self.found.push(schema);
            self.found.len() - 1
        })
    }

    fn targets(&mut self, reference: &str) -> BTreeSet<usize> {
        if self.lookups > self.lookups_max {
            return BTreeSet::new();
        }
        let (file, fragment) = split(reference);
        let fragment = percent_encoding::percent_decode_str(fragment).decode_utf8_lossy().into_owned();
        let mut targets = self.anchors.get(fragment.as_str()).cloned().unwrap_or_default();
        self.lookups += targets.len() + self.resources.len();
        let is_known = !file.is_empty() && self.resources.iter().any(|(name, _)| *name == file);
        // Each draft has a schema of this name, which is no part of this one.
        let meant = self.resources.iter().filter(|(name, _)| *name == file || (!is_known && file != "schema"));
        targets.extend(meant.filter_map(|&(_, resource)| resource.pointer(&fragment)));
        targets.into_iter().map(|target| self.index(target)).collect()
    }

    fn part(&mut self, schema: &'s Value) -> Part {
        let index = self.index(schema);
        let mut part = Part { address: ptr::from_ref(schema).addr(), ..Part::default() };
        for (keyword, value) in schema.as_object().into_iter().flatten() {
            match (keyword.as_str(), value) {
                ("$ref" | "$dynamicRef" | "$recursiveRef", Value::String(reference)) => part.included.extend(self.targets(reference)),
                ("allOf" | "anyOf" | "oneOf", Value::Array(all)) => {
                    self.has_branches |= keyword != "allOf";
                    part.included.extend(all.iter().map(|one| self.index(one)));
                }
                ("not" | "if" | "then" | "else", _) => part.included.push(self.index(value)),
                ("dependentSchemas" | "dependencies", Value::Object(all)) => part.included.extend(all.values().map(|one| self.index(one))),
                ("$defs" | "definitions", Value::Object(all)) => part.defined.extend(all.values().map(|one| self.index(one))),
                ("properties", Value::Object(all)) => part.by_key.extend(all.iter().map(|(key, one)| (key.clone(), self.index(one)))),
                ("prefixItems" | "items", Value::Array(all)) => part.by_position.extend(all.iter().map(|one| self.index(one))),
                ("patternProperties", Value::Object(all)) => {
                    self.patterns.extend(all.keys().map(|pattern| (pattern.as_str(), index)));
                    part.for_all.extend(all.values().map(|one| self.index(one)));
                }
                ("items" | "additionalItems" | "unevaluatedItems" | "contains", _)
                | ("additionalProperties" | "unevaluatedProperties" | "propertyNames", _) => part.for_all.push(self.index(value)),
                ("enum" | "const" | "required" | "dependentRequired", _) => part.listed_bytes += value.to_string().len(),
                ("pattern" | "format" | "minLength" | "maxLength" | "uniqueItems", _) => {
                    self.patterns.extend(value.as_str().filter(|_| keyword == "pattern").map(|pattern| (pattern, index)));
                    part.reads_all = true;
                }
                _ => {}
            }
        }
        part
    }
}

/// The last segment of the path of a URI, and its fragment.
fn split(uri: &str) -> (&str, &str) {
    let (path, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    (path.rsplit('/').next().unwrap_or(path), fragment)
}
