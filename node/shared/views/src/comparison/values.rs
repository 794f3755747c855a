//! The differences between two values, such as the inputs of two runs.

use std::collections::BTreeSet;

use quorus_engine::{ENCRYPTED_MARKER, REDACTED};
use quorus_proto::{REFERENCE_ENCODING, v1::Payload};
use quorus_text as text;
use serde::Serialize;
use serde_json::{Map, Value};

/// The largest number of differences that are listed for one value. The others are counted.
const LISTED_MAX: usize = 20;
/// The longest text for a value, in characters, and how many of them stand before the first difference.
const TEXT_MAX: usize = 160;
const BEFORE_DIFFERENCE: usize = 30;
/// The beginning of the encoding of an encrypted payload that is not JSON.
const ENCRYPTED_ENCODING: &str = "quorus-encrypted+";

/// How two values differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Values {
    /// The first differences.
    pub differences: Vec<Difference>,
    /// How many more there are.
    pub left_out: usize,
    /// Why parts of the values could not be compared. These parts may differ, too.
    pub not_compared: BTreeSet<Obstacle>,
}

/// A place at which two values differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// For example `hosts[2].name`. Empty for the whole value.
    pub path: String,
    /// What the run has there. A long value is cut around its first difference. `None` if it has nothing.
    pub run: Option<String>,
    /// The same for the other run.
    pub other: Option<String>,
}

/// Why a value can't be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The caller may not see it, or it is `writeOnly`.
    Hidden,
    /// Equal values have different encrypted texts.
    Encrypted,
    /// The caller has only a reference to it.
    Large,
    /// The hash of a stored folder covers the times of its files.
    Folder,
}

impl Values {
    /// Compares two payloads.
    pub fn of(run: Option<&Payload>, other: Option<&Payload>) -> Self {
        let pair = [run, other].map(|payload| payload.filter(|payload| !payload.data.is_empty()));
        let has_encoding = |begin: &str| pair.iter().flatten().any(|payload| payload.encoding.starts_with(begin));
        let json = |payload: &Payload| {
            matches!(payload.encoding.as_str(), "" | "json").then(|| serde_json::from_slice::<Value>(&payload.data).ok()).flatten()
        };
        let mut values = Self::default();
        match pair.map(|payload| payload.map(json)) {
            _ if has_encoding(REFERENCE_ENCODING) => values.not_compared.extend([Obstacle::Large]),
            [Some(None), _] | [_, Some(None)] if pair[0] == pair[1] => {}
            _ if has_encoding(ENCRYPTED_ENCODING) => values.not_compared.extend([Obstacle::Encrypted]),
            [Some(None), _] | [_, Some(None)] => {
                values.add("", pair.map(|payload| payload.map(|payload| text::payload(payload, TEXT_MAX))))
            }
            [run, other] => values.compare("", run.flatten().as_ref(), other.flatten().as_ref()),
        }
        values
    }

    /// True if the values are known to differ.
    pub fn differ(&self) -> bool {
        !self.differences.is_empty()
    }

    fn compare(&mut self, path: &str, run: Option<&Value>, other: Option<&Value>) {
        let has_text = |is_it: fn(&str) -> bool| [run, other].into_iter().flatten().filter_map(Value::as_str).any(is_it);
        match (run, other) {
            (Some(Value::Object(run)), Some(Value::Object(other))) => {
                let names: BTreeSet<&String> = run.keys().chain(other.keys()).collect();
                for name in names.into_iter().filter(|name| !always_differs(path, name, run)) {
                    if name == "sha256" && run.get("folder") == Some(&Value::Bool(true)) && run.get(name) != other.get(name) {
                        self.not_compared.insert(Obstacle::Folder);
                        continue;
                    }
                    self.compare(&if path.is_empty() { name.clone() } else { format!("{path}.{name}") }, run.get(name), other.get(name));
                }
            }
            (Some(Value::Array(run)), Some(Value::Array(other))) => {
                (0..run.len().max(other.len())).for_each(|at| self.compare(&format!("{path}[{at}]"), run.get(at), other.get(at)));
            }
            (Some(_), Some(_)) if has_text(|text| text == REDACTED) => self.not_compared.extend([Obstacle::Hidden]),
            _ if run == other => {}
            (Some(_), Some(_)) if has_text(|text| text.contains(ENCRYPTED_MARKER)) => self.not_compared.extend([Obstacle::Encrypted]),
            (Some(Value::String(run)), Some(Value::String(other))) if text::without_colours(run) != text::without_colours(other) => {
                self.add(path, [run, other].map(|given| Some(Value::from(text::without_colours(given).to_string()).to_string())));
            }
            _ => self.add(path, [run, other].map(|value| value.map(Value::to_string))),
        }
    }

    fn add(&mut self, path: &str, texts: [Option<String>; 2]) {
        if self.differences.len() == LISTED_MAX {
            self.left_out += 1;
            return;
        }
        let [run, other] = texts.each_ref().map(|text| text.as_deref().unwrap_or_default());
        let same = run.chars().zip(other.chars()).take_while(|(run, other)| run == other).count();
        let is_long = [run, other].iter().any(|text| text.chars().nth(TEXT_MAX).is_some());
        let skipped = if is_long { same.saturating_sub(BEFORE_DIFFERENCE) } else { 0 };
        let excerpt = |text: String| {
            let rest: String = (skipped > 0).then_some('…').into_iter().chain(text.chars().skip(skipped).take(TEXT_MAX + 1)).collect();
            text::cut(&rest, TEXT_MAX)
        };
        let [run, other] = texts.map(|text| text.map(excerpt));
        self.differences.push(Difference { path: text::cut(path, TEXT_MAX), run, other });
    }
}

impl Obstacle {
    /// Says what was not compared, and what helps.
    pub fn words(self) -> &'static str {
        match self {
            Self::Hidden => "hidden values are not compared",
            Self::Encrypted => "encrypted values are not compared; `quorus runs compare` does that if it has the key",
            Self::Folder => "stored folders are compared only by their sizes",
            Self::Large => "large values are not compared; `quorus runs compare` does that",
        }
    }
}

/// True for the duration of a command, the address of a stored file, and the date of an HTTP response.
fn always_differs(path: &str, name: &str, members: &Map<String, Value>) -> bool {
    match name {
        "duration_ms" => members.contains_key("exit_code"),
        "url" => members.contains_key("sha256"),
        "date" => path.rsplit('.').next() == Some("headers"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn payload(data: &str, encoding: &str) -> Payload {
        Payload { data: data.to_owned().into(), encoding: encoding.to_owned() }
    }

    fn of(run: &Value, other: &Value) -> Values {
        Values::of(Some(&payload(&run.to_string(), "")), Some(&payload(&other.to_string(), "json")))
    }

    #[test]
    fn differences_have_their_paths_and_what_always_differs_is_left_out() {
        let output = |number: u32, hosts: Value| json!({"exit_code": 0, "duration_ms": number, "json": {"hosts": hosts}, "log": {"url": number, "sha256": "9f"}});
        let found = of(&output(1, json!(["a", "b"])), &output(2, json!(["a"])));
        assert_eq!(found.differences, [Difference { path: "json.hosts[1]".into(), run: Some("\"b\"".into()), other: None }]);
    }

    #[test]
    fn a_long_text_is_shown_where_it_differs_and_many_differences_are_counted() {
        let long = |middle: &str| json!(format!("{0}{middle}{0}", "ä".repeat(5000)));
        let shown = of(&long("NEW"), &long("OLD")).differences.remove(0).run.unwrap();
        assert!(shown.starts_with('…') && shown.contains("NEW") && shown.chars().count() == TEXT_MAX, "{shown}");
        let many = of(&json!(vec![1; 50]), &json!(vec![2; 50]));
        assert_eq!((many.differences.len(), many.left_out), (20, 30));
    }

    #[test]
    fn values_that_can_not_be_read_are_neither_equal_nor_different() {
        let card = |text: &str| json!({"card": format!("{ENCRYPTED_MARKER}k:{text}}}}}"), "password": REDACTED});
        let found = of(&card("AA"), &card("BB"));
        assert_eq!((found.differ(), found.not_compared), (false, [Obstacle::Hidden, Obstacle::Encrypted].into()));
        let (large, opaque) = (payload("r/7", REFERENCE_ENCODING), payload("x", "quorus-encrypted+png"));
        assert_eq!(Values::of(Some(&large), Some(&large)).not_compared, [Obstacle::Large].into());
        assert_eq!(Values::of(Some(&opaque), Some(&payload("1", ""))).not_compared, [Obstacle::Encrypted].into());
        assert!(Values::of(Some(&payload("x", "png")), Some(&payload("y", "png"))).differ());
        assert_eq!(Values::of(Some(&opaque), Some(&opaque)), Values::default());
    }
}
