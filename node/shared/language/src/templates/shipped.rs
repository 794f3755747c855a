//! The templates that come with Quorus. They are ordinary definitions, in the folder `library` of this crate.

use std::sync::OnceLock;

use quorus_engine::{Problem, STDIN_VARIABLE};
use quorus_proto::v1::{OnCrash, Step, StepTemplate, TemplateSpec, step::Kind};
use serde_json::{Map, Value, json};

use super::library::Entry;

/// The namespace of these templates.
pub const SHIPPED_NAMESPACE: &str = "quorus";

macro_rules! texts {
    ($($name:literal),+) => { [$(($name, include_str!(concat!("../../library/", $name, ".yaml")))),+] };
}

/// The name and the text of each template that comes with Quorus.
pub const SHIPPED: [(&str, &str); 10] =
    texts!["download", "email", "git-checkout", "kubectl", "kubectl-apply", "s3-get", "s3-put", "slack", "sql", "terraform"];

/// Each is read when it is first used.
static ENTRIES: [OnceLock<Option<Entry>>; SHIPPED.len()] = [const { OnceLock::new() }; SHIPPED.len()];

/// A template that Quorus no longer ships. Stored workflows still have copies of it.
pub(super) struct Removed {
    name: &'static str,
    /// The step that is executed at most once. The copies don't say so themselves.
    once: Option<&'static str>,
    /// How a use becomes one of `quorus/sql`.
    pub(super) change: &'static str,
}

const REMOVED: [Removed; 3] = [
    Removed {
        name: "quorus/postgres-execute",
        once: Some("psql"),
        change: "use `quorus/sql` with `database: postgresql://USER@HOST/NAME`, and write `:name` for `:'name'`",
    },
    Removed {
        name: "quorus/postgres-query",
        once: None,
        change: "use `quorus/sql` with `read_only: true` and `database: postgresql://USER@HOST/NAME`, and write `:name` for `:'name'`",
    },
    Removed { name: "quorus/sqlite", once: Some("sqlite3"), change: "use `quorus/sql`, and write `database: sqlite:PATH`" },
];

pub(super) fn removed(full_name: &str) -> Option<&'static Removed> {
    REMOVED.iter().find(|removed| removed.name == full_name)
}

/// The full names of those that come with Quorus.
pub(super) fn names() -> impl Iterator<Item = String> {
    SHIPPED.iter().map(|(name, _)| format!("{SHIPPED_NAMESPACE}/{name}"))
}

pub(super) fn entry(full_name: &str) -> Option<&'static Entry> {
    let position = names().position(|name| name == full_name)?;
    ENTRIES[position].get_or_init(|| Entry::read(SHIPPED[position].1, full_name)).as_ref()
}

/// The templates that come with Quorus.
pub fn shipped_templates() -> impl Iterator<Item = &'static StepTemplate> {
    names().filter_map(|name| Some(&entry(&name)?.template))
}

/// Removes `on_crash` and `cancel_grace` from the copy of a shipped template. So it stays equal to the copies that are stored already,
/// and applying an unchanged file makes no new version.
pub(super) fn remove_later_fields(copy: &mut TemplateSpec) {
    if entry(&copy.copied_from).is_none() {
        return;
    }
    for step in &mut copy.steps {
        if let Some(Kind::Task(task)) = &mut step.kind {
            task.on_crash = 0;
            task.cancel_grace = None;
        }
    }
}

/// Gives a copy these fields back, before it is planned.
pub(super) fn add_later_fields(copy: &mut TemplateSpec) {
    let once = removed(&copy.copied_from).and_then(|removed| removed.once);
    for step in copy.steps.iter_mut().filter(|step| once == Some(step.id.as_str()) && !step.read_only) {
        if let Some(Kind::Task(task)) = &mut step.kind
            && task.on_crash == 0
        {
            task.set_on_crash(OnCrash::Fail);
        }
    }
    let Some(shipped) = entry(&copy.copied_from).and_then(|entry| entry.template.spec.as_ref()) else { return };
    for step in &mut copy.steps {
        let original = shipped.steps.iter().find(|original| original.id == step.id).and_then(|original| original.kind.as_ref());
        let (Some(Kind::Task(task)), Some(Kind::Task(original))) = (&mut step.kind, original) else { continue };
        task.cancel_grace = task.cancel_grace.or(original.cancel_grace);
        if task.on_crash == 0 {
            task.on_crash = original.on_crash;
        }
    }
}

/// A step that a parameter has made `read_only` may be repeated, although it has `on_crash: fail` for other uses.
pub(super) fn let_reads_repeat(template: &TemplateSpec, steps: &mut [Step]) {
    for step in steps.iter_mut().filter(|step| step.read_only && entry(&template.copied_from).is_some()) {
        if let Some(Kind::Task(task)) = &mut step.kind {
            task.on_crash = 0;
        }
    }
}

/// If a use gives an `image`, its commands run in containers. `given` is the `with` of the use at `path`.
pub(super) fn run_in_image(
    path: &str,
    (template, schema): (&TemplateSpec, &Value),
    given: &Value,
    steps: &mut [Step],
) -> Result<(), Problem> {
    if entry(&template.copied_from).is_none() || schema["properties"].get("image").is_none() {
        return Ok(());
    }
    if given.is_string() {
        let message = "this `with` can't be computed as a whole, because its `image` decides which workers run the steps";
        return Err(Problem::error(format!("{path}.with"), "expression-not-allowed", message).with_hint("write each parameter"));
    }
    if given.get("image").is_none_or(|image| image == "") {
        let problem = Problem::error(format!("{path}.with.profiles"), "missing-parameter", "`profiles` need an `image`");
        return if given.get("profiles").is_none_or(|list| *list == json!([])) {
            Ok(())
        } else {
            Err(problem.with_hint("add it to `with`"))
        };
    }
    super::each_step(steps, &mut |step| {
        let (Some(Kind::Task(task)), Some(with)) = (&mut step.kind, &mut step.with) else { return };
        let mut members: Map<String, Value> = serde_json::from_str(&with.json).unwrap_or_default();
        let stdin = members.shift_remove("stdin");
        members.extend([("image", "${input.image}"), ("profiles", "${input.profiles}")].map(|(key, value)| (key.into(), value.into())));
        members.insert("env".to_owned(), json!({STDIN_VARIABLE: stdin}));
        (task.r#type, with.json) = ("quorus.container".to_owned(), Value::Object(members).to_string());
    });
    Ok(())
}
