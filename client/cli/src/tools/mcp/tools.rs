//! The tools, and the command line of each call.
//!
//! A value of the assistant is either joined to its option by `=`, or follows `--`. So it can't become an option.

use serde_json::{Map, Value, json};

use crate::output::text::cut;

/// Longest name of the assistant that an error repeats, in characters.
const NAME_CHARS_MAX: usize = 100;

/// A command of this program that only reads. The name of the tool is the command, with `_` between its words.
#[derive(Debug)]
pub(super) struct Tool {
    command: &'static str,
    description: &'static str,
    parameters: &'static [Parameter],
    output: Output,
}

/// What a command prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Output {
    /// JSON without data of runs.
    Json,
    /// JSON that may have data of runs.
    Runs,
    /// The same, from a command with the option `--no-data`.
    Explanation,
    /// Markdown, from a command with the option `--no-data`.
    Report,
    /// Nothing but data of runs. Such a tool exists only with `--data`.
    Data,
}

#[derive(Debug)]
struct Parameter {
    name: &'static str,
    form: Form,
    description: &'static str,
}

/// How a parameter gets to the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Text,
    Number,
    Flag,
    Positional,
    OptionalPositional,
    /// A text that the command reads with `--file=-`.
    Stdin,
}

/// A call of a tool.
#[derive(Debug)]
pub(super) struct Invocation {
    pub(super) arguments: Vec<String>,
    pub(super) stdin: String,
    pub(super) output: Output,
}

const fn parameter(name: &'static str, form: Form, description: &'static str) -> Parameter {
    Parameter { name, form, description }
}

const fn tool(command: &'static str, output: Output, parameters: &'static [Parameter], description: &'static str) -> Tool {
    Tool { command, description, parameters, output }
}

const NAMESPACE: Parameter = parameter("namespace", Form::Text, "Default: the namespace that the user has chosen.");
const RUN: Parameter = parameter("run", Form::Positional, "Id of the run.");
const WORKFLOW: Parameter = parameter("workflow", Form::Positional, "Name of the workflow.");
const LIMIT: Parameter = parameter("limit", Form::Number, "At most this many entries.");
const FILTER: Parameter = parameter(
    "filter",
    Form::Text,
    "Conditions that a run must all meet, for example `workflow=release status=failed,needs_attention label.team=payments started>2h`. \
     `started>2h` means within the last two hours. Others: status=open, id=release-*, error=TYPE, parent=RUN, late=true, blocked=true, repaired=true, ended<2026-11-24. \
     A word without a field is searched in ids, workflows, labels and errors.",
);
const COUNT: Parameter = parameter("count", Form::Flag, "Only count the runs, by status. Not together with `limit`.");
const STEP: Parameter = parameter("step", Form::OptionalPositional, "Only this step.");
const ATTEMPT: Parameter = parameter("attempt", Form::Number, "Only this attempt.");
const LOOP: Parameter = parameter("step", Form::Positional, "Id of the step with the items.");
const VERSION: Parameter = parameter("version", Form::Number, "Default: the latest.");
const SINCE: Parameter = parameter("since", Form::Text, "A duration ago such as `30d`, a date, or an RFC 3339 time. Default: `7d`.");
const UNTIL: Parameter = parameter("until", Form::Text, "The end of the period, in the same form. Default: now.");
const BY: Parameter = parameter("by", Form::Text, "What a row is about: `workflow`, which is the default, or `label.NAME`.");
const PATH: Parameter = parameter("path", Form::OptionalPositional, "For example `step.retry` or `schedule.spec`. Default: `workflow`.");
const DEFINITIONS: Parameter = parameter("definitions", Form::Stdin, "The text of definitions, in YAML or JSON.");

const TOOLS: &[Tool] = &[
    tool(
        "runs list",
        Output::Runs,
        &[FILTER, LIMIT, COUNT, NAMESPACE],
        "Lists the newest runs, 50 unless `limit` is set. There may be more: `count` tells how many.",
    ),
    tool(
        "runs why",
        Output::Explanation,
        &[RUN, NAMESPACE],
        "Explains why a run has failed or what it waits for, how long it usually takes, and which repair has helped before.",
    ),
    tool("runs get", Output::Runs, &[RUN, NAMESPACE], "Shows a run, with the status and the failure of each step."),
    tool("runs history", Output::Runs, &[RUN, LIMIT, NAMESPACE], "Lists the events of a run, from the first one on."),
    tool("runs items", Output::Runs, &[RUN, LOOP, LIMIT, NAMESPACE], "Lists the items of a loop in a run."),
    tool("runs logs", Output::Data, &[RUN, STEP, ATTEMPT, NAMESPACE], "Shows the lines that the steps of a run have written."),
    tool(
        "runs report",
        Output::Report,
        &[RUN, NAMESPACE],
        "Writes the draft of a post-mortem in Markdown: the timeline with child runs, failures, approvals, repairs and recent changes.",
    ),
    tool(
        "report",
        Output::Json,
        &[SINCE, UNTIL, BY, NAMESPACE],
        "Adds up the runs of a period, beside those of the period before: success, durations, costs and repairs.",
    ),
    tool("approvals list", Output::Runs, &[LIMIT, NAMESPACE], "Lists the approvals that runs wait for."),
    tool("deadletters list", Output::Runs, &[FILTER, LIMIT, NAMESPACE], "Lists runs that need a person, and items that failed for good."),
    tool("workflows list", Output::Json, &[NAMESPACE], "Lists the workflows."),
    tool("workflows get", Output::Json, &[WORKFLOW, VERSION, NAMESPACE], "Shows the definition of a workflow."),
    tool("workflows versions", Output::Json, &[WORKFLOW, LIMIT, NAMESPACE], "Lists who has changed a workflow, when and why."),
    tool("schedules list", Output::Json, &[NAMESPACE], "Lists the schedules that start runs."),
    tool("slo list", Output::Json, &[NAMESPACE], "Lists the objectives of workflows, with their error budgets."),
    tool("policies list", Output::Json, &[], "Lists the policies that can deny definitions, starts and steps, with their overrides."),
    tool("cluster status", Output::Json, &[], "Shows the health of the nodes and shards."),
    tool("queues list", Output::Json, &[], "Lists the queues, with their waiting tasks and the slots of their workers."),
    tool("workers list", Output::Json, &[], "Lists the connected workers."),
    tool("explain", Output::Json, &[PATH], "Explains a part of the language of definitions, with its fields."),
    tool("validate", Output::Json, &[DEFINITIONS], "Checks definitions, and lists their mistakes. It does not apply them."),
];

/// The tools as the protocol describes them.
pub(super) fn list(with_data: bool) -> Vec<Value> {
    TOOLS.iter().filter(|tool| with_data || tool.output != Output::Data).map(Tool::described).collect()
}

/// The tool with this name, or why there is none.
pub(super) fn named(name: &str, with_data: bool) -> Result<&'static Tool, String> {
    match TOOLS.iter().find(|tool| tool.name() == name) {
        Some(tool) if tool.output == Output::Data && !with_data => {
            Err(format!("`{name}` needs a server that was started with `quorus mcp --data`"))
        }
        Some(tool) => Ok(tool),
        None => Err(format!("there is no tool `{}`; this server only reads", cut(name, NAME_CHARS_MAX))),
    }
}

impl Form {
    fn is_required(self) -> bool {
        matches!(self, Self::Positional | Self::Stdin)
    }

    fn json_type(self) -> &'static str {
        match self {
            Self::Number => "integer",
            Self::Flag => "boolean",
            Self::Text | Self::Positional | Self::OptionalPositional | Self::Stdin => "string",
        }
    }
}

impl Tool {
    fn name(&self) -> String {
        self.command.replace(' ', "_")
    }

    fn described(&self) -> Value {
        let property = |of: &Parameter| (of.name.to_owned(), json!({"type": of.form.json_type(), "description": of.description}));
        let properties: Map<String, Value> = self.parameters.iter().map(property).collect();
        let required: Vec<_> = self.parameters.iter().filter(|of| of.form.is_required()).map(|of| of.name).collect();
        json!({
            "name": self.name(),
            "title": format!("quorus {}", self.command),
            "description": self.description,
            "inputSchema": {"type": "object", "properties": properties, "required": required, "additionalProperties": false},
            "annotations": {"readOnlyHint": true, "openWorldHint": false},
        })
    }

    /// The command line for the arguments of a call, or what is wrong with them.
    pub(super) fn invocation(&self, given: &Value, with_data: bool) -> Result<Invocation, String> {
        if !given.is_object() && !given.is_null() {
            return Err("the arguments must be an object".to_owned());
        }
        let known: Vec<_> = self.parameters.iter().map(|of| of.name).collect();
        if let Some(unknown) = given.as_object().and_then(|given| given.keys().find(|name| !known.contains(&name.as_str()))) {
            return Err(format!("{} has no argument `{}`; it has {known:?}", self.name(), cut(unknown, NAME_CHARS_MAX)));
        }
        let mut arguments: Vec<String> = self.command.split(' ').map(str::to_owned).collect();
        let (mut positionals, mut stdin) = (vec!["--".to_owned()], String::new());
        for Parameter { name, form, .. } in self.parameters {
            match (*form, &given[*name]) {
                (form, Value::Null) if form.is_required() => return Err(format!("the argument `{name}` is required")),
                (_, Value::Null) | (Form::Flag, Value::Bool(false)) => {}
                (Form::Flag, Value::Bool(true)) => arguments.push(format!("--{name}")),
                (Form::Number, Value::Number(number)) => arguments.push(format!("--{name}={number}")),
                (Form::Text, Value::String(text)) => arguments.push(format!("--{name}={text}")),
                (Form::Positional | Form::OptionalPositional, Value::String(text)) => positionals.push(text.clone()),
                (Form::Stdin, Value::String(text)) => {
                    arguments.push("--file=-".to_owned());
                    stdin.clone_from(text);
                }
                (form, _) => return Err(format!("the argument `{name}` must be of the type {}", form.json_type())),
            }
        }
        if self.output != Output::Report {
            arguments.push("--output=json".to_owned());
        }
        if !with_data && matches!(self.output, Output::Explanation | Output::Report) {
            arguments.push("--no-data".to_owned());
        }
        arguments.extend(positionals);
        Ok(Invocation { arguments, stdin, output: self.output })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn each_tool_is_a_command_that_only_reads_and_no_value_becomes_an_option() {
        let reading = ["list", "why", "get", "history", "items", "logs", "report", "versions", "status", "explain", "validate"];
        for tool in TOOLS {
            assert!(reading.contains(&tool.command.rsplit(' ').next().unwrap()), "{}", tool.command);
            let value = |of: &Parameter| match of.form {
                Form::Number => json!(1),
                Form::Flag => json!(true),
                _ if of.name == "by" => json!("workflow"),
                _ => json!("--as=other"),
            };
            for optional in tool.parameters.iter().map(Some).chain([None]) {
                let is_given = |of: &&Parameter| of.form.is_required() || optional.is_some_and(|optional| optional.name == of.name);
                let given = tool.parameters.iter().filter(is_given).map(|of| (of.name.to_owned(), value(of))).collect();
                let arguments = tool.invocation(&Value::Object(given), false).unwrap().arguments;
                let cli = Cli::try_parse_from(std::iter::once("quorus").chain(arguments.iter().map(String::as_str)));
                assert_eq!(cli.unwrap_or_else(|error| panic!("{arguments:?}: {error}")).globals.subject, None, "{arguments:?}");
            }
        }
    }

    #[test]
    fn wrong_arguments_are_explained() {
        let wrong = |given: Value| named("runs_history", false).unwrap().invocation(&given, false).unwrap_err();
        assert_eq!(wrong(json!({})), "the argument `run` is required");
        assert_eq!(wrong(json!({"run": "r", "limit": "5"})), "the argument `limit` must be of the type integer");
        assert!(wrong(json!({"run": "r", "endpoints": "x"})).starts_with("runs_history has no argument `endpoints`"));
        assert!(named("runs_logs", false).unwrap_err().contains("--data"));
    }

    #[test]
    fn the_manual_has_each_tool() {
        let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/assistants.md")).unwrap();
        for tool in TOOLS {
            assert!(page.contains(&format!("`{}`", tool.name())), "{}", tool.name());
        }
    }
}
