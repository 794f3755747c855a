//! Finds the parts of a JSON Schema that check nothing. The standard lets a validator ignore them without a word.

use quorus_engine::Problem;
use serde_json::{Map, Value};

use crate::language::schema::suggestion;

/// The keyword at the root of a schema with which `format` is checked.
pub(crate) const CHECK_FORMATS: &str = "checkFormats";
/// Maximum number of problems that are reported for a schema.
const PROBLEMS_MAX: usize = 20;

/// Keywords with a schema, or a list of them.
const WITH_SCHEMAS: &str = "additionalItems additionalProperties allOf anyOf contains contentSchema else if items not oneOf prefixItems \
    propertyNames then unevaluatedItems unevaluatedProperties";
/// Keywords with a mapping from names to schemas.
const WITH_NAMES: &str = "$defs definitions dependencies dependentSchemas patternProperties properties";
const OTHERS: &str = "$anchor $comment $dynamicAnchor $dynamicRef $id $recursiveAnchor $recursiveRef $ref $schema $vocabulary const \
    contentEncoding contentMediaType default dependentRequired deprecated description enum example examples format maxContains minContains \
    readOnly required title type writeOnly";
/// For each type, the keywords that limit only its values.
const LIMITS: [(&str, &str); 4] = [
    ("string", "minLength maxLength pattern"),
    ("number", "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf"),
    ("array", "minItems maxItems uniqueItems"),
    ("object", "minProperties maxProperties"),
];
/// The formats that the validator can check.
const FORMATS: &str = "date date-time duration email hostname idn-email idn-hostname ipv4 ipv6 iri iri-reference json-pointer regex \
    relative-json-pointer time uri uri-reference uri-template uuid";
/// Words of other tools, and what to write.
const INSTEAD: [(&str, &str); 7] = [
    ("choices options values allowed", "write `enum: [a, b]`"),
    ("min max", "write `minimum` and `maximum` for a number, `minLength` and `maxLength` for a text"),
    ("regex", "write `pattern`"),
    ("nullable", "write `type: [string, \"null\"]`"),
    ("optional", "a member is optional unless the `required` beside `properties` names it"),
    ("secret sensitive", "write `writeOnly: true` to hide it"),
    ("label help", "write `title` or `description`"),
];

fn has(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|known| known == word)
}

fn keywords() -> impl Iterator<Item = &'static str> {
    [WITH_SCHEMAS, WITH_NAMES, OTHERS].into_iter().chain(LIMITS.map(|(_, words)| words)).flat_map(str::split_whitespace)
}

/// Warns of what has no effect in the schema at `path`. `checks_values` is false for a schema that only describes an output.
pub(crate) fn check(path: &str, root: &Value, checks_values: bool) -> Vec<Problem> {
    // These drafts check formats by themselves.
    let is_old = root["$schema"].as_str().is_some_and(|draft| draft.contains("/draft-0"));
    let formats = root[CHECK_FORMATS].as_bool().or(is_old.then_some(true)).or((!checks_values).then_some(false));
    let mut problems = Vec::new();
    visit(path, root, &mut |at, schema| {
        let is_own =
            |keyword: &str| (keyword == CHECK_FORMATS && at == path && schema[keyword].is_boolean()) || (keyword == "id" && is_old);
        for keyword in schema.keys().filter(|keyword| !is_own(keyword) && !keyword.starts_with("x-")) {
            if problems.len() < PROBLEMS_MAX
                && let Some((code, message, hint)) = ignored(root, schema, keyword, formats)
            {
                problems.push(Problem::error(format!("{at}.{keyword}"), code, message).with_hint(hint).as_warning());
            }
        }
    });
    problems
}

/// The errors of a schema that the validator has refused with this message. That does not say what to write for `required: true`,
/// which other tools have at a member.
pub(crate) fn errors(path: &str, root: &Value, message: String) -> Vec<Problem> {
    let mut problems = Vec::new();
    visit(path, root, &mut |at, schema| {
        if problems.len() < PROBLEMS_MAX && schema.get("required").is_some_and(Value::is_boolean) {
            let problem =
                Problem::error(format!("{at}.required"), "invalid-schema", "`required` is a list of names, and stands beside `properties`");
            let name = at.rsplit_once(".properties.").map_or("name", |(_, name)| name);
            problems.push(problem.with_hint(format!("remove it here; if the member is required, write `required: [{name}]` there")));
        }
    });
    if problems.is_empty() { vec![Problem::error(path, "invalid-schema", message)] } else { problems }
}

/// The code, message and hint for a keyword that has no effect. `formats` says whether they are checked, if the author has chosen.
fn ignored(root: &Value, schema: &Map<String, Value>, keyword: &str, formats: Option<bool>) -> Option<(&'static str, String, String)> {
    let value = &schema[keyword];
    if let Some((of, _)) = LIMITS.iter().find(|(_, words)| has(words, keyword)) {
        let kind = schema.get("type")?.as_str()?;
        let (_, words) = LIMITS.iter().find(|(other, _)| *other == kind.replace("integer", "number")).filter(|(other, _)| other != of)?;
        return Some((
            "no-effect",
            format!("`{keyword}` has no effect on the type {kind}"),
            format!("that has {}", words.replace(' ', ", ")),
        ));
    }
    if keyword == "format" {
        let name = value.as_str().filter(|_| ["pattern", "enum", "const"].iter().all(|other| !schema.contains_key(*other)))?;
        let hint = match (formats, has(FORMATS, name)) {
            (Some(false), _) | (Some(true), true) => return None,
            (None, true) => format!("write `{CHECK_FORMATS}: true` at the top of the schema, or `false` if it is only a remark"),
            (_, false) => format!("write a `pattern`; `{CHECK_FORMATS}: true` checks only {}", FORMATS.replace(' ', ", ")),
        };
        return Some(("unchecked-format", format!("the format `{name}` is not checked, so any text passes"), hint));
    }
    if keywords().any(|known| known == keyword) {
        return None;
    }
    let is_schema = value.as_object().is_some_and(|members| members.keys().all(|key| keywords().any(|known| known == key)));
    let hint = match INSTEAD.iter().find(|(words, _)| has(words, keyword)) {
        // A reference can lead to any place.
        _ if value.is_object() && refers_to(root, keyword) => return None,
        _ if is_schema || ["string", "integer", "number", "boolean"].iter().any(|kind| value == kind) => {
            format!("the members of a value stand in `properties`: write `properties: {{{keyword}: {{type: ...}}}}`")
        }
        Some((_, instead)) => (*instead).to_owned(),
        None if keyword == CHECK_FORMATS => "it is true or false, and stands at the top of the schema".to_owned(),
        None => suggestion(keyword, keywords().chain([CHECK_FORMATS])).map_or_else(
            || "members of a value stand in `properties`; a keyword of your own begins with `x-`".to_owned(),
            |meant| format!("did you mean `{meant}`?"),
        ),
    };
    Some(("unknown-keyword", format!("`{keyword}` is no keyword of JSON Schema, so it checks nothing"), hint))
}

fn refers_to(part: &Value, keyword: &str) -> bool {
    match part {
        Value::Object(members) => {
            part["$ref"].as_str().is_some_and(|target| target.split('/').any(|name| name == keyword))
                || members.values().any(|member| refers_to(member, keyword))
        }
        Value::Array(parts) => parts.iter().any(|part| refers_to(part, keyword)),
        _ => false,
    }
}

/// Calls `each` with the path and the keywords of a schema, and of all schemas in it.
fn visit(path: &str, schema: &Value, each: &mut dyn FnMut(&str, &Map<String, Value>)) {
    let Value::Object(members) = schema else { return };
    each(path, members);
    for (keyword, part) in members {
        match part {
            Value::Object(named) if has(WITH_NAMES, keyword) => {
                named.iter().for_each(|(name, part)| visit(&format!("{path}.{keyword}.{name}"), part, each));
            }
            Value::Array(parts) if has(WITH_SCHEMAS, keyword) => {
                parts.iter().enumerate().for_each(|(index, part)| visit(&format!("{path}.{keyword}[{index}]"), part, each));
            }
            _ if has(WITH_SCHEMAS, keyword) => visit(&format!("{path}.{keyword}"), part, each),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_validator_checks_each_format() {
        for format in super::FORMATS.split_whitespace() {
            let validator = jsonschema::options().should_validate_formats(true).build(&serde_json::json!({"format": format})).unwrap();
            assert!(!validator.is_valid(&"{( \\".into()), "{format}");
        }
    }
}
