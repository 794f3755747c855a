//! Warns about `{{ input.version }}`, the syntax of other template languages. Here it is plain
//! text.

use serde_json::Value;

use super::Problem;

/// Documents with members that templates read.
const WITH_MEMBERS: [&str; 7] = ["input", "item", "run", "secrets", "self", "signal", "steps"];
/// Documents that templates also read as a whole. Names such as `{{ index .Ports 0 }}` or `{{ value
/// }}` are left alone, because they belong to programs that commands call.
const WHOLE: [&str; 2] = ["input", "item"];

/// Warns about each text below this path that seems to mean a value.
pub(super) fn check(path: &str, value: &Value, problems: &mut Vec<Problem>) {
    match value {
        Value::String(text) => problems.extend(meant(text).map(|(offset, written, meant)| {
            let message = format!("`{written}` is no expression here: it stays as it stands");
            Problem::error(path, "double-braces", message).at(Some(offset)).with_hint(format!("write `${{{meant}}}`")).as_warning()
        })),
        Value::Array(items) => items.iter().enumerate().for_each(|(index, item)| check(&format!("{path}[{index}]"), item, problems)),
        Value::Object(members) => members.iter().for_each(|(key, member)| check(&format!("{path}.{key}"), member, problems)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Finds the first such position in a text. Returns the offset, the text as written, and the
/// expression that it probably means.
fn meant(text: &str) -> Option<(usize, &str, &str)> {
    text.match_indices("{{").find_map(|(start, _)| {
        let length = text[start..].find("}}")? + 2;
        // `$${{ ... }}` is an intended literal, and `${{ ... }}` an expression.
        if text[..start].ends_with('$') {
            return None;
        }
        let written = &text[start..start + length];
        let inner = written[2..length - 2].trim_matches('-').trim();
        // Drop filters, because expressions have none.
        let path = inner.split('|').next().unwrap_or_default().trim();
        let root = path.split(['.', '[']).next().unwrap_or_default();
        let is_path =
            !path.contains(char::is_whitespace) && if path == root { WHOLE.contains(&root) } else { WITH_MEMBERS.contains(&root) };
        is_path.then_some((start, written, path))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_what_names_a_value_is_meant() {
        let meant = |text| super::meant(text).map(|(start, _, meant)| (start, meant));
        assert_eq!(meant("echo {{ input.version }}"), Some((5, "input.version")));
        assert_eq!(meant("{{.Go}} {{item}}"), Some((8, "item")));
        assert_eq!(meant("{{- steps.a.output['x'] | default('y') -}}"), Some((0, "steps.a.output['x']")));
        for text in
            ["{{ .Go }}", "{{index .Ports 0}}", "{{ value }}", "{{ range .Items }}", "{{ input", "${{ input.a }}", "{{{}}}", "{{}}", ""]
        {
            assert_eq!(meant(text), None, "{text}");
        }
    }
}
