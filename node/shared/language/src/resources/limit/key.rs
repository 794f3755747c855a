//! The key of a limit: a text with paths into the run's input and the run itself, such as
//! `eu-${input.customer.id}`.
//!
//! Unlike templates of workflows, keys allow only paths and no expressions, because a key is
//! evaluated for each attempt before its task is leased.

use quorus_engine::{ENCRYPTED_MARKER, RunInfo};
use serde_json::Value;

/// A parsed key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyTemplate {
    pieces: Vec<Piece>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Path(Vec<String>),
}

impl KeyTemplate {
    /// Parses a key.
    ///
    /// # Errors
    /// Returns what is wrong with the key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some(start) = rest.find("${") {
            if start > 0 {
                pieces.push(Piece::Text(rest[..start].to_owned()));
            }
            let Some(length) = rest[start..].find('}') else { return Err("`${` without `}`".to_owned()) };
            let source = rest[start + 2..start + length].trim();
            let path: Vec<String> = source.split('.').map(str::to_owned).collect();
            let word = |part: &String| {
                !part.is_empty() && part.chars().all(|character| character.is_ascii_alphanumeric() || matches!(character, '_' | '-'))
            };
            let root = matches!(path.first().map(String::as_str), Some("input" | "run"));
            if !root || path.len() < 2 || !path.iter().all(word) {
                return Err(format!("`{source}` is not a path below `input` or `run`, as in `${{input.customer.id}}`"));
            }
            pieces.push(Piece::Path(path));
            rest = &rest[start + length + 1..];
        }
        if !rest.is_empty() {
            pieces.push(Piece::Text(rest.to_owned()));
        }
        Ok(Self { pieces })
    }

    /// True if the key has values from the input of runs.
    pub fn reads_input(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Path(path) if path[0] == "input"))
    }

    /// Renders the key of a run. A path without a value becomes an empty text. So does an encrypted value: its text differs in each
    /// run, and the limit would limit nothing.
    pub fn render(&self, info: &RunInfo) -> String {
        let input: Value = if self.reads_input() { serde_json::from_slice(&info.input.data).unwrap_or(Value::Null) } else { Value::Null };
        let piece = |piece: &Piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Path(path) if path[0] == "input" => {
                let value = path[1..].iter().try_fold(&input, |value, part| value.get(part));
                let text = value.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
                text.filter(|text| !text.contains(ENCRYPTED_MARKER)).unwrap_or_default()
            }
            Piece::Path(path) => match path[1].as_str() {
                "id" => info.run_id.clone(),
                "uid" => info.uid.to_string(),
                "workflow" => info.workflow.clone(),
                "namespace" => info.namespace.clone(),
                "labels" => path.get(2).and_then(|label| info.labels.get(label)).cloned().unwrap_or_default(),
                _ => String::new(),
            },
        };
        self.pieces.iter().map(piece).collect()
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::Payload;

    use super::*;

    #[test]
    fn a_key_is_text_with_paths() {
        let info = RunInfo {
            workflow: "deploy".into(),
            labels: [("team".to_owned(), "core".to_owned())].into(),
            input: Payload::json(&serde_json::json!({"customer": {"id": 7, "name": "x", "card": format!("{ENCRYPTED_MARKER}k1:abc}}}}")}})),
            ..RunInfo::default()
        };
        for (text, key) in [
            ("", ""),
            ("all", "all"),
            ("${input.customer.id}/${run.workflow}", "7/deploy"),
            ("c-${ input.customer.name }-${run.labels.team}", "c-x-core"),
            ("${input.nothing.here}", ""),
            ("c-${input.customer.card}", "c-"),
        ] {
            assert_eq!(KeyTemplate::parse(text).unwrap().render(&info), key, "{text}");
        }
        for bad in ["${input}", "${steps.a.output}", "${input.a", "${input.a + 1}", "${}"] {
            assert!(KeyTemplate::parse(bad).is_err(), "{bad}");
        }
    }
}
