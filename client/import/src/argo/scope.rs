//! What the `{{...}}` of a template stand for.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use quorus_language::TEXT_BYTES_MAX;

use super::{
    Refusal,
    dag::Positions,
    document::At,
    expression,
    remote::Remote,
    template::member_of,
    text::{Piece, Text, UniqueNames, quoted, snake},
};

/// A text that is unique for one use of a template. It is no variable of Argo, but is handed on like one.
pub(super) const CALL: &str = "workflow.call";
/// The beginning of the values that are handed on in the same way, and have the profile for one mount of a workflow's volume.
pub(super) const MOUNT: &str = "workflow.mount.";
pub(super) const POD_NAME: &str = "pod.name";
/// The parameter by which a template gets what stands for that.
pub(super) const POD_NAME_MEMBER: &str = "pod_name";
/// The list of `{{workflow.parameters}}`.
pub(super) const ALL_PARAMETERS: &str = "workflow.all-parameters";
pub(super) const SCHEDULED_TIME: &str = "workflow.scheduledTime";

/// The steps of one workflow or one template of Quorus.
#[derive(Default)]
pub(super) struct Unit {
    /// The values that only a workflow has, such as `workflow.parameters.x`. `None` in a template, which gets them as parameters.
    of_workflow: Option<BTreeMap<String, Text>>,
    /// True if a start can give parameters that `arguments` does not have, as `argo submit` can.
    takes_others: bool,
    /// The values of the workflow that were read.
    pub(super) globals: RefCell<BTreeSet<String>>,
    ids: RefCell<UniqueNames>,
}

impl Unit {
    pub(super) fn of_workflow(takes_others: bool) -> Self {
        Self { of_workflow: Some(BTreeMap::new()), takes_others, ..Self::default() }
    }

    pub(super) fn set(&mut self, variable: &str, value: Text) {
        self.of_workflow.get_or_insert_default().insert(variable.to_owned(), value);
    }

    pub(super) fn get(&self, variable: &str) -> Option<Text> {
        self.of_workflow.as_ref()?.get(variable).cloned()
    }

    /// An id for a step with this name that no other step has.
    pub(super) fn new_id(&self, name: &str) -> String {
        self.ids.borrow_mut().take(&snake(name), '_')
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
    /// Where the details of its failure have its outputs, by the same keys. `None` if it is no single pod.
    pub(super) in_details: Option<Outputs>,
    /// How many steps of its template come before it.
    pub(super) position: usize,
    /// True if it has an obstacle, so that its outputs are unknown.
    pub(super) is_refused: bool,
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
    /// A step has to fetch it first.
    Remote(Remote),
}

impl Default for File {
    fn default() -> Self {
        Self::Stored("null".to_owned())
    }
}

/// The variables at one place of a template.
#[derive(Clone)]
pub(super) struct Scope<'u> {
    pub(super) unit: &'u Unit,
    /// Variables by their whole names, such as `inputs.parameters.x`.
    pub(super) values: BTreeMap<String, Text>,
    pub(super) files: BTreeMap<String, File>,
    pub(super) called: Rc<BTreeMap<String, Called>>,
    /// The earlier tasks of a DAG after whose failure the current one does not run.
    pub(super) not_failed: Rc<Positions>,
    /// The value of a skipped step's output, before its own default.
    pub(super) forced_default: Option<String>,
    /// The same after its own default.
    default: Option<String>,
    /// Set in a loop.
    pub(super) item: Option<Item>,
    /// True in a loop, also in an `inline` template that can't read the item.
    pub(super) is_in_loop: bool,
    /// The variables that have a value only in a pod, each with the text for which its shell puts that value.
    pub(super) of_pod: &'static [(&'static str, &'static str)],
}

/// The item of a loop.
#[derive(Clone, Copy)]
pub(super) struct Item {
    pub(super) expression: &'static str,
    pub(super) is_text: bool,
}

impl<'u> Scope<'u> {
    pub(super) fn new(unit: &'u Unit) -> Self {
        let (values, files, called, not_failed) = Default::default();
        Self { unit, values, files, called, not_failed, forced_default: None, default: None, item: None, is_in_loop: false, of_pod: &[] }
    }

    /// The same scope, in which each output of a skipped step that has no default of its own has this one.
    pub(super) fn with_default(&self, default: &str) -> Self {
        Self { default: Some(self.default.as_deref().unwrap_or(default).to_owned()), ..self.clone() }
    }

    /// An expression with a text that only this execution of the step with this id has.
    pub(super) fn unique(&self, id: &str) -> String {
        let call = self.global(CALL).unwrap_or_default().expression();
        format!("uuid({call} + '/{id}{}", if self.is_in_loop { "/' + string(index))" } else { "')" })
    }

    /// Changes what is known of a step.
    pub(super) fn change(&mut self, step: &str, change: impl FnOnce(&mut Called)) {
        if let Some(called) = Rc::make_mut(&mut self.called).get_mut(step) {
            change(called);
        }
    }

    /// Converts a value that may have `{{...}}`.
    pub(super) fn text(&self, at: &At<'_>) -> Result<Text, Refusal> {
        self.text_of(&at.text(), at)
    }

    pub(super) fn text_of(&self, mut rest: &str, at: &At<'_>) -> Result<Text, Refusal> {
        let (mut text, mut bytes) = (Text::default(), 0);
        while let Some((before, tag, after)) =
            rest.split_once("{{").and_then(|(before, after)| after.split_once("}}").map(|(tag, after)| (before, tag, after)))
        {
            // In `{{{item}}}`, the first brace is text.
            let braces = tag.len() - tag.trim_start_matches('{').len();
            text.append(Text::literal(format!("{before}{}", &tag[..braces])));
            let value = match tag[braces..].trim() {
                name if name.starts_with('=') => expression::text(&name[1..], self, at).map(Text::computed),
                name if is_variable(name) => match self.of_pod.iter().find(|(variable, _)| *variable == name) {
                    Some((_, in_shell)) => Ok(Text(vec![Piece::OfPod(in_shell)])),
                    None => self.variable(name, at),
                },
                // Argo leaves other tags as they are, such as those of Go templates.
                _ => Ok(Text::literal(format!("{{{{{}}}}}", &tag[braces..]))),
            };
            // A digit causes no further obstacle, wherever the tag stands.
            let value = at.pass(value.map(Some)).unwrap_or_else(|| Text::literal("1"));
            bytes += value.bytes();
            if bytes > TEXT_BYTES_MAX {
                return Err(at.refusal(format!("the values in this text have more than {TEXT_BYTES_MAX} bytes"), "pass them as files"));
            }
            text.append(value);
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
            ("workflow", "parameters") => self.global(ALL_PARAMETERS),
            ("workflow", "parameters.json") if self.unit.get(name).is_none() => self.global(ALL_PARAMETERS),
            ("workflow", _) if name == CALL || name.starts_with(MOUNT) => None,
            ("workflow", member) => of_run(member).map(Text::computed).or_else(|| self.global(name)),
            _ => None,
        };
        let hint = match name {
            "workflow.failures" => "in `finally`, read `run.error`, which has the first failure",
            "retries" => "only the command and the `env` of a container can have it, and not in an expression",
            POD_NAME => "only a template with a pod can have it, and the arguments for that template",
            _ if name.starts_with("workflow.parameters.") => "add it to the workflow's `arguments`",
            _ if name.starts_with("workflow.outputs.") => "hand the value on as an output of each template",
            _ => "pass it as a parameter, or read the variables QUORUS_* in the command",
        };
        found.ok_or_else(|| at.refusal(format!("`{{{{{name}}}}}` has no value in Quorus"), hint))
    }

    /// A value that only the workflow has.
    pub(super) fn global(&self, name: &str) -> Option<Text> {
        let is_known = ["workflow.parameters.", MOUNT].iter().any(|start| name.starts_with(start))
            || ["workflow.status", SCHEDULED_TIME, CALL, ALL_PARAMETERS].contains(&name);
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
    fn of_step(&self, path: &str, at: &At<'_>) -> Result<String, Refusal> {
        let (name, member) = path.split_once('.').unwrap_or((path, ""));
        let called = self
            .called
            .get(name)
            .ok_or_else(|| at.refusal(format!("there is no earlier step `{name}`"), "check its name, and the order of the steps"))?;
        if member == "status" {
            return Ok(status(&format!("steps.{}.status", called.id)));
        }
        if called.is_refused {
            return Ok("null".to_owned());
        }
        let (step, may_fail) = (format!("steps.{}", called.id), called.may_fail && !self.not_failed.contains(called.position));
        if member == "exitCode" && called.in_details.is_some() {
            return Ok(format!("({step}.status == 'succeeded' ? '0' : text({step}.error.details.exit_code))"));
        }
        let key = member.strip_prefix("outputs.").unwrap_or(member);
        let Some(value) = called.outputs.get(key).filter(|_| key != member) else {
            return Err(
                at.refusal(format!("step `{name}` has no `{member}` in Quorus"), "let its command write the value to an output parameter")
            );
        };
        let default = self.forced_default.as_ref().or(called.defaults.get(key));
        let is_file = key.starts_with("artifacts.");
        let of_skipped = if is_file { "null".to_owned() } else { quoted(default.or(self.default.as_ref()).map_or("", String::as_str)) };
        let otherwise = match called.in_details.as_ref().and_then(|paths| paths.get(key)) {
            _ if !may_fail && !called.may_be_skipped => return Ok(value.clone()),
            _ if !may_fail => of_skipped,
            Some(path) if is_file || default.is_some() => {
                format!("has({step}.error.details.{path}) ? {step}.error.details.{path} : {of_skipped}")
            }
            Some(path) => format!("{step}.status == 'skipped' ? {of_skipped} : {step}.error.details.{path}"),
            None => {
                let hint = "let its commands end with 0, and report the failure in an output parameter";
                return Err(at.refusal(format!("step `{name}` may have failed, and then has no such output in Quorus"), hint));
            }
        };
        Ok(format!("({step}.status == 'succeeded' ? {value} : {otherwise})"))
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
