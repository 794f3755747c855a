//! Adds the settings of one part of a pod to another.

use serde_json::Value;

/// Mappings are merged, and null changes nothing. Lists are joined, but an entry takes the place of one with the same `name` and
/// `mountPath`. Other values are replaced.
pub fn merge(base: &mut Value, over: Value) {
    match (base, over) {
        (_, Value::Null) => {}
        (Value::Object(base), Value::Object(over)) => {
            for (name, value) in over.into_iter().filter(|(_, value)| !value.is_null()) {
                merge(base.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(base), Value::Array(over)) => join(base, over),
        (base, over) => *base = over,
    }
}

fn join(base: &mut Vec<Value>, mut over: Vec<Value>) {
    let is_same = |new: &Value, old: &Value| new["name"].is_string() && new["name"] == old["name"] && new["mountPath"] == old["mountPath"];
    let mut replaced = Vec::new();
    for old in std::mem::take(base) {
        if replaced.iter().any(|&place| is_same(&base[place], &old)) {
            continue;
        }
        let new = over.iter().position(|new| is_same(new, &old)).map(|place| over.remove(place));
        replaced.extend(new.is_some().then_some(base.len()));
        base.push(new.unwrap_or(old));
    }
    base.extend(over);
    order_variables(base, &replaced);
}

/// Kubernetes fills in `$(NAME)` only from earlier variables. So those that a replaced variable reads are moved before it.
fn order_variables(list: &mut Vec<Value>, replaced: &[usize]) {
    let mut left: Vec<_> = std::mem::take(list).into_iter().map(Some).collect();
    for place in 0..left.len() {
        let mut readers = Vec::from_iter(left[place].take());
        while let Some(reader) = readers.last() {
            let text = reader["value"].as_str().filter(|text| text.contains("$(") && replaced.contains(&place));
            let is_read = |other: &Value| {
                let name = other["name"].as_str().filter(|name| reader["name"] != *name);
                text.zip(name).is_some_and(|(text, name)| text.contains(&format!("$({name})")))
            };
            match text.and_then(|_| left.iter_mut().find_map(|other| other.take_if(|other| is_read(other)))) {
                Some(read) => readers.push(read),
                None => list.extend(readers.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn merged(mut base: Value, over: Value) -> Value {
        merge(&mut base, over);
        base
    }

    /// Variables are written like `A=1 B=2`.
    fn env(base: &str, over: &str) -> String {
        let list = |text: &str| {
            text.split(' ').filter_map(|one| one.split_once('=')).map(|(name, value)| json!({"name": name, "value": value})).collect()
        };
        let written = |one: &Value| format!("{}={}", one["name"].as_str().unwrap(), one["value"].as_str().unwrap());
        merged(list(base), list(over)).as_array().unwrap().iter().map(written).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn mappings_are_merged_and_lists_are_joined() {
        let base = json!({"a": {"b": 1, "c": 1}, "d": [1], "e": 1});
        let over = json!({"a": {"c": 2}, "d": [1, 2], "e": null, "f": null});
        assert_eq!(merged(base, over), json!({"a": {"b": 1, "c": 2}, "d": [1, 1, 2], "e": 1}));
    }

    #[test]
    fn an_entry_is_replaced_as_a_whole_and_only_at_the_same_path() {
        let base = json!([{"name": "a", "mountPath": "/a", "readOnly": true}, {"name": "b", "mountPath": "/b"}]);
        let over = json!([{"name": "b", "mountPath": "/c"}, {"name": "a", "mountPath": "/a"}]);
        assert_eq!(merged(base.clone(), over.clone()), json!([over[1], base[1], over[0]]));
    }

    #[test]
    fn a_replaced_variable_keeps_its_place() {
        assert_eq!(env("HOST=db URL=$(HOST)/a", "NEW=1 HOST=other"), "HOST=other URL=$(HOST)/a NEW=1");
        assert_eq!(env("A=1 B=2 A=3", "A=4 A=$(A)5"), "A=4 B=2 A=$(A)5");
    }

    #[test]
    fn a_replaced_variable_comes_after_those_that_it_reads() {
        assert_eq!(env("URL=a ALL=$(URL) ID=1", "USER=u$(ID) URL=$(USER)@a"), "ID=1 USER=u$(ID) URL=$(USER)@a ALL=$(URL)");
        assert_eq!(env("A=1 B=$(A)", "A=$(B)"), "B=$(A) A=$(B)");
        assert_eq!(env("A=$(B)", "B=1"), "A=$(B) B=1", "other variables stay as they were written");
    }
}
