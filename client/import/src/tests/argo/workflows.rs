//! The input of a workflow, its loops, hooks and retries, and its schedules.

use serde_json::json;

use super::{SAY, assert_refused, converted, document, evaluated, has_note, obstacles, spec, steps, with_field, workflow};

#[test]
fn a_start_with_the_name_that_a_parameter_has_in_argo_is_refused() {
    let result = converted(&workflow("arguments: {parameters: [{name: dry-run, value: 'false'}]}", "container: {image: i}"));
    let schema = quorus_language::Schema::compile(&result.definitions[0]["spec"]["input_schema"]).unwrap();
    assert!(schema.violations(&json!({"dry_run": "true"})).is_empty());
    assert!(!schema.violations(&json!({"dry-run": "true"})).is_empty());
    assert!(has_note(&result, "gives `dry-run` as `dry_run`"));
}

#[test]
fn a_start_sets_the_inputs_of_the_entry_point_unless_a_fixed_field_needs_them() {
    let inputs = "inputs: {parameters: [{name: tries, default: '2'}, {name: target, default: production}, {name: word, description: any}]}";
    let pod = "retryStrategy: {limit: '{{inputs.parameters.tries}}'}, container: {image: '{{inputs.parameters.target}}'}";
    let result = converted(&workflow("", &format!("{inputs}, {pod}")));
    let spec = &result.definitions[0]["spec"];
    let properties = json!({"word": {"description": "any", "type": "string"}, "target": {"default": "production", "type": "string"}});
    assert_eq!((&spec["input_schema"]["properties"], &spec["input_schema"]["required"]), (&properties, &json!(["word"])));
    assert_eq!(spec["steps"][0]["with"]["image"], "${input.target}");
    assert!(has_note(&result, "a start can't set `tries`"));
}

#[test]
fn the_entry_point_and_the_exit_handler_keep_their_own_defaults() {
    let spec = spec(&workflow(
        "onExit: say",
        "inputs: {parameters: [{name: word, default: main}]}, container: {image: '{{inputs.parameters.word}}'}",
    ));
    let both = json!([spec["steps"][0]["with"]["image"], spec["finally"][0]["with"]["command"][1]]);
    assert_eq!(spec["input_schema"]["properties"]["word"], json!({"type": "string"}));
    assert_eq!(evaluated(&both, &json!({"input": {}})), json!(["main", "hi"]));
    assert_eq!(evaluated(&both, &json!({"input": {"word": "given"}})), json!(["given", "given"]));
}

#[test]
fn a_file_of_the_entry_point_comes_from_the_start() {
    let spec = spec(&workflow("", "inputs: {artifacts: [{name: data, path: /data}]}, container: {image: i, command: [ls]}"));
    assert_eq!(spec["input_schema"]["required"], json!(["data_file"]));
    assert_eq!(spec["steps"][0]["with"]["files"]["in"], json!({"data": "${input.data_file}"}));
}

#[test]
fn a_default_reads_other_values_wherever_they_stand() {
    let arguments = "arguments: {parameters: [{name: log, value: '{{workflow.parameters.base}}.log'}, {name: base, value: b}]}";
    let inputs = "[{name: copy, value: '{{inputs.parameters.file}}.bak'}, {name: file, default: f}, {name: to, value: '{{workflow.parameters.log}}'}]";
    let templates = format!(
        "- {{name: main, steps: [[{{name: a, template: save}}, {{name: b, template: save}}]]}}\n\
         - {{name: save, inputs: {{parameters: {inputs}}}, container: {{image: i}}}}"
    );
    let spec = spec(&document("Workflow", "w", &format!("{arguments}\nentrypoint: main\ntemplates:\n{templates}")));
    assert_eq!(evaluated(&spec["steps"][0]["with"], &json!({"input": {"base": "x"}})), json!({"copy": "f.bak", "to": "x.log"}));
}

#[test]
fn all_parameters_are_a_list_in_json() {
    let spec =
        spec(&workflow("arguments: {parameters: [{name: a-b, value: x}]}", "container: {image: i, args: ['{{workflow.parameters}}']}"));
    assert_eq!(evaluated(&spec["steps"][0]["with"]["args"][0], &json!({"input": {"a_b": "\""}})), r#"[{"name":"a-b","value":"\""}]"#);
}

#[test]
fn a_loop_whose_condition_is_false_needs_no_list() {
    let each = |when: &str| {
        let step = format!("steps: [[{{name: a, template: say, when: '{when} == yes', withParam: '{{{{workflow.parameters.hosts}}}}'}}]]");
        spec(&workflow("arguments: {parameters: [{name: go}, {name: hosts}]}", &step))["steps"][0]["for_each"].take()
    };
    let items = each("{{workflow.parameters.go}}")["in"].take();
    assert_eq!(evaluated(&items, &json!({"input": {"go": "no", "hosts": ""}})), json!([]));
    assert_eq!(evaluated(&items, &json!({"input": {"go": "yes", "hosts": "[1]"}})), json!([1]));
    let step = "{name: a, template: say, when: '{{= 1 < 2 ? true : false }}', withSequence: {count: 1}}";
    assert_eq!(evaluated(&steps(&format!("steps: [[{step}]]"))[0]["for_each"]["in"], &json!({})), json!(["0"]));
    assert_eq!(each("{{item}}")["steps"][0]["if"], "text(item) == 'yes'");
}

#[test]
fn the_condition_of_a_retry_becomes_a_rule() {
    let step =
        |condition: &str| steps(&format!("retryStrategy: {{limit: 3, expression: \"{condition}\"}}, container: {{image: i}}"))[0].take();
    assert_eq!(step("false")["retry"], json!({"max_attempts": 1}));
    assert_eq!(step("true")["retry"]["max_attempts"], 4);
    let rule = step("asInt(lastRetry.exitCode) > 1 || lastRetry.status == 'Error'")["errors"][0].take();
    let ends = |error| evaluated(&json!(format!("${{{}}}", rule["if"].as_str().unwrap())), &json!({"error": error}));
    assert_eq!(ends(json!({"type": "ExitCode", "details": {"exit_code": 1}})), true);
    assert_eq!(ends(json!({"type": "ExitCode", "details": {"exit_code": 2}})), false);
    assert_eq!(ends(json!({"type": "Evicted", "details": null})), false);
}

#[test]
fn a_hook_runs_at_the_status_that_it_waits_for() {
    let hook = |name: &str, condition: &str| format!("{name}: {{template: say, expression: {}}}", json!(condition));
    let hooks = [hook("begun", "steps['b-b'].status == 'Running'"), hook("bad", "steps[\"b-b\"].status == \"Failed\"")].join(", ");
    let steps = steps(&format!("steps: [[{{name: a, template: say}}], [{{name: b-b, template: make, hooks: {{{hooks}}}}}]]"));
    assert_eq!((&steps[2]["needs"], &steps[3]["needs"]), (&json!(["a"]), &json!(["b_b"])));
    assert_eq!(steps[3]["if"], "steps.b_b.status == 'failed'");
    assert_eq!(with_field(&steps, "continue_on_error"), ["b_b_begun", "b_b_bad"]);
    let of_workflow = |condition: &str| workflow(&format!("hooks: {{{}}}", hook("tell", condition)), "container: {image: i}");
    assert_eq!(
        spec(&of_workflow("workflow.status == 'Failed' || workflow.status == 'Error'"))["finally"][0]["if"],
        "run.status != 'succeeded'"
    );
    assert_refused(&of_workflow("workflow.status == 'Error'"), "errors from failures");
    assert_refused(&of_workflow("workflow.status == 'Failed' && 1 == 2"), "can only wait");
}

#[test]
fn the_condition_of_a_request_decides_for_any_status() {
    let group = steps("http: {url: 'http://127.0.0.1/', successCondition: 'response.statusCode == 404'}")[0]["group"].take();
    assert_eq!(group["steps"][0]["http"]["expect"], json!(["2xx", "3xx", "4xx", "5xx"]));
    assert_eq!(group["steps"][1]["if"], "!(steps.request.output.status == 404)");
}

fn locked_template() -> String {
    let fields = "entrypoint: say\nsynchronization: {mutexes: [{name: disk}]}\narguments: {parameters: [{name: day-name}]}";
    document("WorkflowTemplate", "job", &format!("{fields}\ntemplates: [{SAY}]"))
}

fn cron(fields: &str) -> String {
    document("CronWorkflow", "nightly", &format!("schedule: 0 3 * * *\nworkflowSpec: {{workflowTemplateRef: {{name: job}}, {fields}}}"))
}

#[test]
fn a_cron_workflow_that_only_starts_a_template_becomes_only_a_schedule() {
    let arguments = "arguments: {parameters: [{name: day-name, value: '{{workflow.scheduledTime}}'}, {name: word, value: '${a}'}]}";
    let [schedule] = converted(&(locked_template() + &cron(arguments))).definitions.try_into().unwrap();
    assert_eq!(schedule["metadata"]["name"], "nightly");
    assert_eq!(schedule["spec"]["run"], json!({"workflow": "job", "input": {"day_name": "${schedule.local_time}", "word": "$${a}"}}));
}

#[test]
fn a_lock_is_never_split_between_two_workflows() {
    assert_refused(&(locked_template() + &cron("serviceAccountName: other")), "`job` has this lock, too");
    let other = workflow("synchronization: {mutex: {name: disk}}", "container: {image: i}");
    assert_refused(&(locked_template() + &other), "`job` has this lock, too");
}

#[test]
fn a_refusal_names_each_obstacle_once() {
    let text = document(
        "Workflow",
        "w",
        "entrypoint: main\nnovelty: 1\ntemplates:\n\
         - {name: main, steps: [[{name: a, template: one}, {name: b, template: two}], [{name: c, template: one, when: '{{steps.a.outputs.result}} == 1'}]]}\n\
         - {name: one, plugin: {hello: {}}}\n\
         - {name: two, memoize: {}, container: {image: '{{node.name}}', tty: true, args: ['{{=sprig.randAlpha(1)}}']}}",
    );
    let subjects: Vec<String> = obstacles(&text).iter().map(|message| message.split('`').nth(1).unwrap().to_owned()).collect();
    assert_eq!(subjects, ["novelty", "plugin", "memoize", "{{node.name}}", "tty", "sprig.randAlpha"]);
}

#[test]
fn a_parallelism_that_the_order_of_the_steps_keeps_is_converted() {
    let dag = |most: u32| {
        let task = |(name, after)| format!("{{name: {name}, template: say, dependencies: [{after}]}}");
        let tasks = [("a", ""), ("b", "a"), ("c", "a"), ("d", "b, c")].map(task).join(", ");
        workflow("", &format!("parallelism: {most}, dag: {{tasks: [{tasks}]}}"))
    };
    assert!(obstacles(&dag(2)).is_empty());
    assert!(obstacles(&dag(1))[0].contains("`parallelism`"));
}

#[test]
fn a_library_whose_entry_point_does_not_exist_still_has_its_templates() {
    let result = converted(&document("WorkflowTemplate", "t", "entrypoint: gone\ntemplates: [{name: a, container: {image: i}}]"));
    assert!(result.definitions.len() == 1 && has_note(&result, "no workflow is written"));
}

#[test]
fn no_two_shared_templates_have_the_same_name() {
    let library = |second: &str| {
        document(
            "WorkflowTemplate",
            "t",
            &format!("templates: [{{name: a-b, container: {{image: i}}}}, {{name: {second}, container: {{image: j}}}}]"),
        )
    };
    let result = converted(&library("a-b"));
    assert_eq!((result.definitions.len(), &result.definitions[0]["spec"]["steps"][0]["with"]["image"]), (1, &json!("i")));
    assert!(has_note(&result, "Argo finds only the first"));
    assert_eq!(obstacles(&library("A-b")), ["two templates would have the name `t.a-b`"]);
}

#[test]
fn a_loop_in_an_inline_template_in_a_loop_is_refused_at_any_depth() {
    let mut inline = "inline: {steps: [[{name: inner, template: say, withItems: [1, 2]}]]}".to_owned();
    for _ in 0..2 {
        assert_refused(&workflow("", &format!("steps: [[{{name: outer, withItems: [a, b], {inline}}}]]")), "a loop of its own");
        inline = format!("inline: {{steps: [[{{name: between, {inline}}}]]}}");
    }
}
