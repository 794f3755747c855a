//! The fields of the start form, made from the JSON Schema of a workflow's input.
//!
//! A field's name is the path that errors of the API use for this part of the input, such as `input.region`. So each
//! mistake can be shown beside its field.

use std::collections::BTreeMap;

use maud::{Html, html};
use serde_json::{Map, Value};

use crate::params::Params;

/// The name of the whole input.
const INPUT: &str = "input";
/// The name of the field for the id of the run.
pub(super) const RUN_ID: &str = "run_id";
/// The name of the field for the labels of the run.
pub(super) const LABELS: &str = "labels";

/// Mistakes by the name of the field. The name is empty for a mistake that belongs to no field.
pub(in crate::pages) type Mistakes = BTreeMap<String, String>;

/// A field of the form that starts a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::pages) struct Field {
    name: String,
    title: String,
    about: String,
    required: bool,
    /// True if the browser sends the form although a required field is empty.
    may_be_sent_empty: bool,
    default: Option<Value>,
    kind: Kind,
}

/// The kind of a field, which determines its HTML element.
#[derive(Clone, Debug, Default, PartialEq)]
enum Kind {
    #[default]
    Text,
    /// A text that is not shown, as in a password field.
    Secret,
    Number,
    Check,
    /// A choice between these values.
    Choice(Vec<Value>),
    /// A list of texts, one in each line.
    Lines,
    /// A value of any other type, which is typed as JSON.
    Json,
}

/// The fields for an input with this schema.
pub(in crate::pages) fn of(schema: Option<&Value>) -> Vec<Field> {
    let Some(schema) = schema else {
        let about = "JSON. The workflow has no schema for its input.".to_owned();
        return vec![Field { name: INPUT.to_owned(), title: "Input".to_owned(), about, kind: Kind::Json, ..Field::default() }];
    };
    let whole = || vec![Field::new(INPUT.to_owned(), "Input", schema, false)];
    let is_object = schema["type"] == "object" || schema["type"].is_null();
    let Some(properties) = schema["properties"].as_object().filter(|properties| is_object && !properties.is_empty()) else {
        return whole();
    };
    let required: Vec<&str> = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if !required.iter().all(|name| properties.contains_key(*name)) {
        return whole();
    }
    // The cluster sorts the properties by name. The list of required ones has the order of its author.
    let others = properties.keys().map(String::as_str).filter(|name| !required.contains(name));
    let field = |name: &str| Field::new(format!("{INPUT}.{name}"), name, &properties[name], required.contains(&name));
    required.iter().copied().chain(others).map(field).collect()
}

/// A single field for the whole input, whatever its schema.
pub(super) fn as_json() -> Vec<Field> {
    vec![Field { name: INPUT.to_owned(), title: "Input".to_owned(), about: "JSON.".to_owned(), kind: Kind::Json, ..Field::default() }]
}

/// The field for the labels of the run.
pub(super) fn labels() -> Field {
    let about = "Such as team=payments. They are added to those of the workflow.".to_owned();
    Field { name: LABELS.to_owned(), title: "Labels".to_owned(), about, kind: Kind::Lines, ..Field::default() }
}

/// The labels in the values of a form.
pub(super) fn read_labels(given: &Params) -> Result<BTreeMap<String, String>, Mistakes> {
    let label = |line: &str| match line.split_once('=') {
        Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
        None => Err([(LABELS.to_owned(), format!("{line:?} is not of the form NAME=VALUE."))].into()),
    };
    given.get(LABELS).lines().map(str::trim).filter(|line| !line.is_empty()).map(label).collect()
}

/// The values of a form for which [`read_all`] returns exactly this input. `None` if the fields can't hold it.
pub(super) fn fill(fields: &[Field], input: Option<&Value>) -> Option<Params> {
    let mut given = Params::default();
    for field in fields {
        let value = input.and_then(|input| field.property().map_or(Some(input), |name| input.get(name)));
        let text = value.map(|value| field.text(value)).unwrap_or_default();
        // Browsers remove line breaks from a field for one line.
        if text.contains(['\n', '\r']) && !matches!(field.kind, Kind::Lines | Kind::Json) {
            return None;
        }
        given = given.with(&field.name, &text);
    }
    let (read, mistakes) = read_all(fields, &given);
    (mistakes.is_empty() && read.as_ref() == input).then_some(given)
}

/// The field for the id of the run.
pub(super) fn run_id() -> Field {
    let about = "Letters, digits, and the characters ._-: are allowed. If empty, the cluster chooses an id.".to_owned();
    Field { name: RUN_ID.to_owned(), title: "Id of the run".to_owned(), about, ..Field::default() }
}

/// Builds the input from the fields that can be read, and returns the mistakes of the others. `None` if all fields are empty.
pub(in crate::pages) fn read_all(fields: &[Field], given: &Params) -> (Option<Value>, Mistakes) {
    let (mut input, mut mistakes) = (Map::new(), Mistakes::new());
    let mut whole = None;
    for field in fields {
        match (field.read(given.get(&field.name)), field.property()) {
            (Ok(Some(value)), Some(name)) => drop(input.insert(name.to_owned(), value)),
            (Ok(value), None) => whole = value,
            (Ok(None), Some(_)) => {}
            (Err(mistake), _) => drop(mistakes.insert(field.name.clone(), mistake)),
        }
    }
    let has_properties = fields.iter().any(|field| field.property().is_some());
    (if has_properties { Some(Value::Object(input)) } else { whole }, mistakes)
}

/// Assigns mistakes to fields. `found` has the mistakes with their paths in the request, such as `input.regions[1]`.
pub(in crate::pages) fn beside(fields: &[Field], found: impl IntoIterator<Item = (String, String)>) -> Mistakes {
    let mut mistakes = Mistakes::new();
    for (place, what) in found {
        let field = fields.iter().filter(|field| field.has(&place)).max_by_key(|field| field.name.len());
        let name = field.map(|field| field.name.clone()).unwrap_or_default();
        let rest = place.strip_prefix(name.as_str()).unwrap_or_default();
        let text = if rest.is_empty() { what } else { format!("{rest}: {what}") };
        mistakes.entry(name).and_modify(|known| *known = format!("{known}; {text}")).or_insert(text);
    }
    mistakes
}

/// The input that the fields show, for the command line. Secrets and missing values are `"..."`. `forms.js` has the
/// same rules.
pub(in crate::pages) fn sample(fields: &[Field], given: &Params, sent: bool) -> Option<Value> {
    let value = |field: &Field| match field.read(&field.shown(given, sent)) {
        Ok(value) if field.kind != Kind::Secret || value.is_none() => value,
        _ => Some("...".into()),
    };
    match fields {
        [whole] if whole.property().is_none() => value(whole),
        _ => Some(Value::Object(fields.iter().filter_map(|field| Some((field.property()?.to_owned(), value(field)?))).collect())),
    }
}

impl Field {
    fn new(name: String, title: &str, schema: &Value, required: bool) -> Self {
        let text = |key: &str| schema[key].as_str().map(str::to_owned);
        Self {
            name,
            title: text("title").unwrap_or_else(|| title.to_owned()),
            about: text("description").unwrap_or_default(),
            required,
            may_be_sent_empty: false,
            default: schema.get("default").cloned(),
            kind: Kind::of(schema),
        }
    }

    /// For a form with a button that needs no values.
    pub(in crate::pages) fn checked_by_server(self) -> Self {
        Self { may_be_sent_empty: true, ..self }
    }

    /// The property of the input that this field is for. `None` if the field is for the whole input.
    fn property(&self) -> Option<&str> {
        self.name.strip_prefix(INPUT)?.strip_prefix('.')
    }

    /// True if a path in the request belongs to this field.
    fn has(&self, place: &str) -> bool {
        place.strip_prefix(self.name.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    }

    /// Parses the text of the field. `None` if it is empty.
    fn read(&self, given: &str) -> Result<Option<Value>, String> {
        if self.kind == Kind::Check {
            return Ok(Some(Value::Bool(!matches!(given, "" | "false"))));
        }
        if given.trim().is_empty() {
            return if self.required { Err("This is required.".to_owned()) } else { Ok(None) };
        }
        let value = match &self.kind {
            Kind::Number => match serde_json::from_str(given.trim()) {
                Ok(Value::Number(number)) => Value::Number(number),
                _ => return Err("This is not a number.".to_owned()),
            },
            Kind::Choice(values) => {
                let chosen = values.iter().find(|value| plain(value) == given);
                chosen.cloned().ok_or_else(|| "This is not one of the choices.".to_owned())?
            }
            Kind::Lines => given.lines().map(str::trim).filter(|line| !line.is_empty()).collect(),
            Kind::Json => serde_json::from_str(given).map_err(|error| format!("This is not valid JSON: {error}"))?,
            Kind::Text | Kind::Secret | Kind::Check => given.into(),
        };
        Ok(Some(value))
    }

    /// A value as text for the field; the reverse of [`Field::read`].
    fn text(&self, value: &Value) -> String {
        match (&self.kind, value) {
            (Kind::Lines, Value::Array(lines)) => lines.iter().map(plain).collect::<Vec<_>>().join("\n"),
            (Kind::Json, value) => serde_json::to_string_pretty(value).unwrap_or_default(),
            (_, value) => plain(value),
        }
    }

    /// The text in the field. A secret is never sent to the browser.
    fn shown(&self, given: &Params, sent: bool) -> String {
        match given.get(&self.name) {
            _ if self.kind == Kind::Secret => String::new(),
            "" if !sent => self.default.as_ref().map(|value| self.text(value)).unwrap_or_default(),
            typed => typed.to_owned(),
        }
    }

    /// Shows the field. `given` has the values of all fields. `sent` is true if they come from a sent form: then an
    /// empty field is not filled with its default. `number` is the position of the field on the page.
    pub(in crate::pages) fn show(&self, number: usize, given: &Params, sent: bool, mistakes: &Mistakes) -> Html {
        let (text, kind) = (self.shown(given, sent), self.kind.name());
        let (id, mistake) = (format!("field-{number}"), mistakes.get(&self.name));
        let (about, wrong) = (format!("{id}-about"), format!("{id}-wrong"));
        let described = [(!self.about.is_empty(), &about), (mistake.is_some(), &wrong)];
        let described: Vec<&str> = described.into_iter().filter(|(is_there, _)| *is_there).map(|(_, id)| id.as_str()).collect();
        let described = Some(described.join(" ")).filter(|described| !described.is_empty());
        let invalid = mistake.map(|_| "true");
        html! {
            div class={ "field" @if self.kind == Kind::Check { " check" } } {
                label for=(id) { (self.title) @if self.required && self.kind != Kind::Check { " " span class="quiet" { "required" } } @if self.kind == Kind::Lines { " " span class="quiet" { "one in each line" } } }
                @match &self.kind {
                    Kind::Text | Kind::Secret | Kind::Number => {
                        input id=(id) name=(self.name) type=(if self.kind == Kind::Secret { "password" } else { "text" })
                            value=(text) data-type=(kind)
                            inputmode=[(self.kind == Kind::Number).then_some("decimal")] required[self.required && !self.may_be_sent_empty]
                            aria-describedby=[&described] aria-invalid=[invalid] autocomplete="off" spellcheck="false";
                    }
                    Kind::Check => {
                        input id=(id) name=(self.name) type="checkbox" value="true" checked[!matches!(text.as_str(), "" | "false")] data-type=(kind)
                            aria-describedby=[&described] aria-invalid=[invalid];
                    }
                    Kind::Choice(values) => {
                        select id=(id) name=(self.name) required[self.required && !self.may_be_sent_empty] aria-describedby=[&described] aria-invalid=[invalid] {
                            @if !self.required || text.is_empty() { option value="" { "–" } }
                            @for value in values { option value=(plain(value)) selected[plain(value) == text] data-json=(value) { (plain(value)) } }
                        }
                    }
                    Kind::Lines | Kind::Json => {
                        textarea id=(id) name=(self.name) rows=(text.lines().count().clamp(if self.kind == Kind::Json { 4 } else { 2 }, 20)) data-type=(kind) required[self.required && !self.may_be_sent_empty] aria-describedby=[&described]
                            aria-invalid=[invalid] spellcheck="false" { (text) }
                    }
                }
                @if !self.about.is_empty() { p id=(about) class="quiet" { (self.about) } }
                @if let Some(mistake) = mistake { p id=(wrong) class="bad" { (mistake) } }
            }
        }
    }
}

impl Kind {
    /// The name by which the script knows how to read the field.
    fn name(&self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Secret => "secret",
            Self::Check => "check",
            Self::Lines => "lines",
            Self::Number | Self::Choice(_) | Self::Json => "json",
        }
    }

    fn of(schema: &Value) -> Self {
        if let Some(values) = schema["enum"].as_array() {
            return Self::Choice(values.clone());
        }
        if let Some(value) = schema.get("const") {
            return Self::Choice(vec![value.clone()]);
        }
        match schema["type"].as_str() {
            Some("string") if schema["writeOnly"] == true => Self::Secret,
            Some("string") => Self::Text,
            Some("integer" | "number") => Self::Number,
            Some("boolean") => Self::Check,
            Some("array") if schema["items"]["type"] == "string" => Self::Lines,
            _ => Self::Json,
        }
    }
}

/// A text without its quotes, and any other value as JSON.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn schema() -> Value {
        json!({
            "type": "object",
            "required": ["service", "replicas"],
            "properties": {
                "dry_run": {"type": "boolean", "default": true},
                "hosts": {"type": "array", "items": {"type": "string"}},
                "options": {"type": "object", "description": "What <else> to say."},
                "password": {"type": "string", "writeOnly": true, "default": "geheim"},
                "region": {"enum": ["eu", "us", 3], "default": "us"},
                "replicas": {"type": "integer"},
                "service": {"type": "string", "title": "Service to restart"},
            },
        })
    }

    fn read(fields: &[Field], given: &Params) -> Result<Option<Value>, Mistakes> {
        let (input, mistakes) = read_all(fields, given);
        if mistakes.is_empty() { Ok(input) } else { Err(mistakes) }
    }

    fn names(fields: &[Field]) -> Vec<&str> {
        fields.iter().map(|field| field.name.as_str()).collect()
    }

    #[test]
    fn every_property_has_a_field_and_what_is_typed_has_its_type() {
        let fields = of(Some(&schema()));
        let all = ["service", "replicas", "dry_run", "hosts", "options", "password", "region"].map(|name| format!("input.{name}"));
        assert_eq!(names(&fields), all);
        let typed = "input.service=api&input.replicas=3&input.hosts=a%0D%0A%0D%0A+b&input.options=%7B%22x%22%3A1%7D&input.region=3";
        let input = read(&fields, &Params::parse(typed)).unwrap().unwrap();
        let expected = json!({"service": "api", "replicas": 3, "dry_run": false, "hosts": ["a", "b"], "options": {"x": 1}, "region": 3});
        assert_eq!(input, expected);
        assert!(quorus_language::Schema::compile(&schema()).unwrap().violations(&input).is_empty());
    }

    #[test]
    fn fields_are_filled_in_only_if_they_give_the_same_input_again() {
        let fields = of(Some(&schema()));
        let with = |name: &str, value: Value| {
            let mut input = json!({"service": "api", "replicas": 3, "dry_run": false, "hosts": ["a", "b"], "region": 3});
            input[name] = value;
            input
        };
        assert_eq!(fill(&fields, Some(&with("options", json!({"x": 1})))).unwrap().get("input.hosts"), "a\nb");
        for input in [with("unknown", json!(1)), with("service", json!("a\nb")), with("hosts", json!([" a"])), with("password", json!(""))]
        {
            assert_eq!(fill(&fields, Some(&input)), None, "{input}");
            assert!(fill(&as_json(), Some(&input)).is_some(), "{input}");
        }
    }

    #[test]
    fn each_unreadable_field_has_its_mistake() {
        let fields = of(Some(&schema()));
        let mistakes = read(&fields, &Params::parse("input.replicas=three&input.options=%7B&input.region=asia")).unwrap_err();
        let wrong: Vec<&str> = mistakes.keys().map(String::as_str).collect();
        assert_eq!(wrong, ["input.options", "input.region", "input.replicas", "input.service"]);
    }

    #[test]
    fn an_input_that_fields_can_not_hold_is_written_as_json() {
        let json = [None, Some(json!({"type": "object"})), Some(json!({"required": ["a"], "properties": {"b": {}}})), Some(json!(true))];
        for schema in &json {
            let fields = of(schema.as_ref());
            assert_eq!((names(&fields), &fields[0].kind), (vec!["input"], &Kind::Json), "{schema:?}");
            assert_eq!(read(&fields, &Params::parse("input=[1]")), Ok(Some(json!([1]))));
            assert_eq!(read(&fields, &Params::default()), Ok(None));
        }
        let text = of(Some(&json!({"type": "string"})));
        assert_eq!(read(&text, &Params::parse("input=[1]")), Ok(Some(json!("[1]"))));
    }

    #[test]
    fn mistakes_from_the_api_are_assigned_to_fields() {
        let fields = of(Some(&schema()));
        let found = [("input.hosts[1]", "a"), ("input.hosts", "b"), ("input.hostsx", "c"), ("input", "d")];
        let mistakes = beside(&fields, found.map(|(place, what)| (place.to_owned(), what.to_owned())));
        let mistakes: Vec<_> = mistakes.iter().map(|(name, what)| (name.as_str(), what.as_str())).collect();
        assert_eq!(mistakes, [("", "input.hostsx: c; input: d"), ("input.hosts", "[1]: a; b")]);
    }

    #[test]
    fn defaults_are_filled_in_until_somebody_changes_them() {
        let fields = of(Some(&schema()));
        let show = |given: &str, sent| {
            let given = Params::parse(given);
            fields
                .iter()
                .enumerate()
                .map(|(number, field)| field.show(number, &given, sent, &Mistakes::new()).into_string())
                .collect::<String>()
        };
        let (new, linked, sent) =
            (show("", false), show("input.region=eu&input.service=%22api%22", false), show("input.service=api", true));
        assert!(new.contains("Service to restart") && new.contains("What &lt;else&gt; to say.") && !new.contains("geheim"), "{new}");
        assert!(new.contains(r#"value="us" selected"#) && new.contains(r#"value="true" checked"#), "{new}");
        assert!(linked.contains(r#"value="eu" selected"#) && linked.contains(r#"value="&quot;api&quot;""#), "{linked}");
        assert!(!sent.contains("selected") && !sent.contains("checked"), "{sent}");
    }
}
