//! What the `{{...}}` of a template stand for.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    Refusal, condition,
    document::At,
    template::member_of,
    text::{Text, quoted, snake},
};

/// The value of the workflow that lists its profiles. It is no variable of Argo, but is handed on like one.
pub(super) const PROFILES: &str = "workflow.profiles";
pub(super) const SCHEDULED_TIME: &str = "workflow.scheduledTime";

/// The steps of one workflow or one template of Quorus.
#[derive(Default)]
pub(super) struct Unit {
    /// The values that only a workflow has, such as `workflow.parameters.x`. `None` in a template, which gets them as parameters.
    pub(super) of_workflow: Option<BTreeMap<String, Text>>,
    /// True if a start can give parameters that `arguments` does not have, as to a `WorkflowTemplate`.
    pub(super) takes_others: bool,
    /// The values of the workflow that were read.
    pub(super) globals: RefCell<BTreeSet<String>>,
    ids: RefCell<BTreeSet<String>>,
}

impl Unit {
    pub(super) fn of_workflow(values: BTreeMap<String, Text>) -> Self {
        Self { of_workflow: Some(values), ..Self::default() }
    }

    /// An id for a step with this name that no other step has.
    pub(super) fn new_id(&self, name: &str) -> String {
        let base = snake(name);
        let mut candidates = std::iter::once(base.clone()).chain((2..).map(|number| format!("{base}_{number}")));
        candidates.find(|id| self.ids.borrow_mut().insert(id.clone())).unwrap_or_default()
    }
}

/// The parameter by which a template gets a value of its workflow.
pub(super) fn global_parameter(variable: &str) -> String {
    snake(&variable.replace(".parameters", ""))
}

/// What a template has made: for `result`, `parameters.NAME` and `artifacts.NAME`, an expression with the value.
pub(super) type Outputs = BTreeMap<String, String>;

/// A step that later ones can read.
#[derive(Clone, Default)]
pub(super) struct Called {
    pub(super) id: String,
    pub(super) outputs: Outputs,
    /// The `default` of its output parameters, by the same keys.
    pub(super) defaults: BTreeMap<String, String>,
    pub(super) may_be_skipped: bool,
    /// True if later steps run although it has failed.
    pub(super) may_fail: bool,
}

/// A file that a template is given.
#[derive(Clone)]
pub(super) enum File {
    /// An expression with a file of an earlier step.
    Stored(String),
    /// The same with a folder, and a path in that folder.
    Part(String, String),
    /// The content itself.
    Raw(Text),
}

/// The variables at one place of a template.
#[derive(Clone)]
pub(super) struct Scope<'u> {
    pub(super) unit: &'u Unit,
    /// Variables by their whole names, such as `inputs.parameters.x`.
    pub(super) values: BTreeMap<String, Text>,
    pub(super) files: BTreeMap<String, File>,
    pub(super) called: BTreeMap<String, Called>,
    /// Set in a loop.
    pub(super) item: Option<Item>,
}

/// The item of a loop.
#[derive(Clone, Copy)]
pub(super) struct Item {
    pub(super) expression: &'static str,
    pub(super) is_text: bool,
}

impl<'u> Scope<'u> {
    pub(super) fn new(unit: &'u Unit) -> Self {
        Self { unit, values: BTreeMap::new(), files: BTreeMap::new(), called: BTreeMap::new(), item: None }
    }

    /// The same scope, in which each output of a skipped step that has no default of its own has this one.
    pub(super) fn with_default(&self, default: &str) -> Self {
        let mut scope = self.clone();
        for called in scope.called.values_mut() {
            for key in called.outputs.keys() {
                called.defaults.entry(key.clone()).or_insert_with(|| default.to_owned());
            }
        }
        scope
    }

    /// Converts a value that may have `{{...}}`.
    pub(super) fn text(&self, at: &At<'_>) -> Result<Text, Refusal> {
        self.text_of(&at.text(), at)
    }

    pub(super) fn text_of(&self, mut rest: &str, at: &At<'_>) -> Result<Text, Refusal> {
        let mut text = Text::default();
        while let Some((before, tag, after)) =
            rest.split_once("{{").and_then(|(before, after)| after.split_once("}}").map(|(tag, after)| (before, tag, after)))
        {
            // In `{{{item}}}`, the first brace is text.
            let braces = tag.len() - tag.trim_start_matches('{').len();
            text.append(Text::literal(format!("{before}{}", &tag[..braces])));
            text.append(match tag[braces..].trim() {
                name if name.starts_with('=') => Text::computed(condition::text_of_expression(&name[1..], self, at)?),
                name if is_variable(name) => self.variable(name, at)?,
                // Argo leaves other tags as they are, such as those of Go templates.
                _ => Text::literal(format!("{{{{{}}}}}", &tag[braces..])),
            });
            rest = after;
        }
        text.append(Text::literal(rest));
        Ok(text)
    }

    pub(super) fn variable(&self, name: &str, at: &At<'_>) -> Result<Text, Refusal> {
        if let Some(value) = self.values.get(name) {
            return Ok(value.clone());
        }
        let found = match name.split_once('.').unwrap_or((name, "")) {
            ("item", member) => self.item.map(|Item { expression: item, is_text }| {
                Text::computed(match member {
                    "" if is_text => item.to_owned(),
                    "" => format!("text({item})"),
                    _ if snake(member) == member => format!("text({item}.{member})"),
                    _ => format!("text({item}[{}])", quoted(member)),
                })
            }),
            ("steps" | "tasks", rest) => return self.of_step(rest, at).map(Text::computed),
            ("workflow", member) => of_run(member).map(Text::computed).or_else(|| self.global(name)),
            _ => None,
        };
        let hint = match name {
            "workflow.failures" => "in `finally`, read `run.error`, which has the first failure",
            "retries" => "read `$QUORUS_ATTEMPT` in the command, which counts from 1",
            _ if name.starts_with("workflow.parameters.") => "add it to the workflow's `arguments`",
            _ if name.starts_with("workflow.outputs.") => "hand the value on as an output of each template",
            _ => "pass it as a parameter, or read the variables QUORUS_* in the command",
        };
        found.ok_or_else(|| at.refusal(format!("`{{{{{name}}}}}` has no value in Quorus"), hint))
    }

    /// A value that only the workflow has.
    pub(super) fn global(&self, name: &str) -> Option<Text> {
        let is_known = name.starts_with("workflow.parameters.") || ["workflow.status", SCHEDULED_TIME, PROFILES].contains(&name);
        self.unit.globals.borrow_mut().extend(is_known.then(|| name.to_owned()));
        match &self.unit.of_workflow {
            Some(values) => values.get(name).cloned().or_else(|| {
                let other = name.strip_prefix("workflow.").filter(|key| self.unit.takes_others && key.starts_with("parameters."))?;
                Some(Text::computed(format!("input.{}", member_of(other))))
            }),
            None => is_known.then(|| Text::computed(format!("input.{}", global_parameter(name)))),
        }
    }

    /// `path` is such as `build.outputs.result`.
    pub(super) fn of_step(&self, path: &str, at: &At<'_>) -> Result<String, Refusal> {
        let (name, member) = path.split_once('.').unwrap_or((path, ""));
        let called = self
            .called
            .get(name)
            .ok_or_else(|| at.refusal(format!("there is no earlier step `{name}`"), "check its name, and the order of the steps"))?;
        if member == "status" {
            return Ok(status(&format!("steps.{}.status", called.id)));
        }
        let key = member.strip_prefix("outputs.").unwrap_or(member);
        let Some(value) = called.outputs.get(key).filter(|_| key != member) else {
            return Err(
                at.refusal(format!("step `{name}` has no `{member}` in Quorus"), "let its command write the value to an output parameter")
            );
        };
        if called.may_fail {
            let hint = "let its command end with 0, and report the failure in an output parameter";
            return Err(at.refusal(format!("step `{name}` may have failed, and then has no outputs in Quorus"), hint));
        }
        let otherwise =
            if key.starts_with("artifacts.") { "null".to_owned() } else { quoted(called.defaults.get(key).map_or("", String::as_str)) };
        Ok(if called.may_be_skipped {
            format!("(steps.{}.status == 'succeeded' ? {value} : {otherwise})", called.id)
        } else {
            value.clone()
        })
    }

    /// The file that a `from` names.
    pub(super) fn file(&self, from: &At<'_>) -> Result<File, Refusal> {
        let text = from.text();
        let name = text.trim().strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}")).unwrap_or_default().trim();
        match name.split_once('.') {
            Some(("steps" | "tasks", rest)) if rest.contains(".outputs.artifacts.") => self.of_step(rest, from).map(File::Stored),
            _ => name.strip_prefix("inputs.artifacts.").and_then(|name| self.files.get(name)).cloned().ok_or_else(|| {
                from.refusal(
                    format!("`{text}` is no file of an earlier step or of the inputs"),
                    "hand the file on as an output of each template",
                )
            }),
        }
    }
}

fn is_variable(name: &str) -> bool {
    let roots = "cronworkflow duration exitCode inputs item lastRetry node outputs pod retries status steps tasks workflow";
    roots.split(' ').any(|root| name.split('.').next() == Some(root))
}

/// The values that each expression can read of its run.
fn of_run(member: &str) -> Option<String> {
    Some(match member {
        "name" => "run.id".to_owned(),
        "uid" => "run.uid".to_owned(),
        "namespace" => "run.namespace".to_owned(),
        "duration" => "string((now - run.started_at).getSeconds())".to_owned(),
        "creationTimestamp" | "creationTimestamp.RFC3339" => "run.started_at.format('%Y-%m-%dT%H:%M:%SZ')".to_owned(),
        _ => match member.split_once('.')? {
            ("creationTimestamp", "s") => "string(int(run.started_at))".to_owned(),
            ("creationTimestamp", letter) if letter.len() == 1 && "YymdHMSjaAbB".contains(letter) => {
                format!("run.started_at.format('%{letter}')")
            }
            ("labels", label) if label != "json" => format!("run.labels[{}]", quoted(label)),
            _ => return None,
        },
    })
}

const STATUS: (&str, &str) = ("{'succeeded': 'Succeeded', 'skipped': 'Skipped'}[?", "].orValue('Failed')");

/// Argo's word for the status at a path.
pub(super) fn status(path: &str) -> String {
    format!("{}{path}{}", STATUS.0, STATUS.1)
}

/// The path in an expression that [`status`] has made.
pub(super) fn status_path(expression: &str) -> Option<&str> {
    expression.strip_prefix(STATUS.0)?.strip_suffix(STATUS.1)
}
