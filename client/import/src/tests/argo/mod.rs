//! Tests the import of Argo's definitions: each keeps its meaning, or is refused at its line.

mod expressions;
mod libraries;
mod objects;
mod pods;
mod profiles;
mod results;
mod sizes;
mod workflows;

use serde_json::{Value, json};

use crate::argo::{Converted, Imported, Outcome, import};

/// A template that the tests call.
const SAY: &str =
    "{name: say, inputs: {parameters: [{name: word, default: hi}]}, container: {image: i, command: [echo, '{{inputs.parameters.word}}']}}";
/// A template with an output.
const MAKE: &str = "{name: make, outputs: {parameters: [{name: id, valueFrom: {path: /tmp/id}}]}, container: {image: i}}";

fn document(kind: &str, name: &str, spec: &str) -> String {
    format!("---\napiVersion: argoproj.io/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec:\n  {}\n", spec.replace('\n', "\n  "))
}

/// A workflow with some fields, and a template `main` with others. That template is in line 8 if `fields` has one line.
fn workflow(fields: &str, main: &str) -> String {
    document("Workflow", "w", &format!("{fields}\ntemplates:\n- {{name: main, {main}}}\n- {SAY}\n- {MAKE}\nentrypoint: main"))
}

fn imported(text: &str) -> Vec<Imported> {
    import(&[("argo.yaml", text)])
}

fn outcomes(text: &str) -> Vec<Outcome> {
    imported(text).into_iter().map(|one| one.outcome).collect()
}

/// The messages of the obstacles of the last document.
fn obstacles(text: &str) -> Vec<String> {
    imported(text).pop().unwrap().obstacles.into_iter().map(|obstacle| obstacle.message).collect()
}

#[track_caller]
fn assert_refused(text: &str, reason: &str) {
    let found = obstacles(text);
    assert!(found.iter().any(|message| message.contains(reason)), "{found:?} lacks: {reason}");
}

fn has_note(result: &Converted, words: &str) -> bool {
    result.notes.iter().any(|note| note.message.contains(words))
}

/// The value of a text with `${...}`. `roots` has the values that its expressions read.
#[track_caller]
fn evaluated(written: &Value, roots: &Value) -> Value {
    let (names, values): (Vec<&str>, Vec<_>) =
        roots.as_object().unwrap().iter().map(|(name, value)| (&**name, value.clone().into())).unzip();
    let template = quorus_engine::FormulaTemplate::compile(written, &names).unwrap();
    template.render(&values).unwrap_or_else(|error| panic!("{written}: {error:?}"))
}

/// The result of the last document.
#[track_caller]
fn converted(text: &str) -> Converted {
    match imported(text).pop().unwrap() {
        Imported { outcome: Outcome::Converted(converted), obstacles, .. } if obstacles.is_empty() => converted,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn spec(text: &str) -> Value {
    converted(text).definitions.into_iter().find(|definition| definition["kind"] == "Workflow").unwrap()["spec"].take()
}

#[track_caller]
fn steps(main: &str) -> Value {
    spec(&workflow("", main))["steps"].take()
}

/// The steps for tasks that are given as `NAME: DEPENDS`.
#[track_caller]
fn dag(tasks: &[&str]) -> Value {
    let task = |task: &&str| match task.split_once(": ") {
        Some((name, depends)) => format!("{{name: {name}, template: say, depends: '{depends}'}}"),
        None => format!("{{name: {task}, template: say}}"),
    };
    steps(&format!("dag: {{tasks: [{}]}}", tasks.iter().map(task).collect::<Vec<_>>().join(", ")))
}

fn with_field(steps: &Value, field: &str) -> Vec<String> {
    steps.as_array().unwrap().iter().filter(|step| step.get(field).is_some()).map(|step| step["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn lists_of_steps_become_needs_and_a_template_with_several_callers_stays_one() {
    let word = "arguments: {parameters: [{name: word, value: '{{workflow.parameters.first-name}}'}]}";
    let main =
        format!("steps: [[{{name: one, template: say, {word}}}, {{name: two, template: say}}], [{{name: Last-One, template: make}}]]");
    let spec = spec(&workflow("arguments: {parameters: [{name: first-name, value: 7}]}", &main));
    assert_eq!(spec["input_schema"]["properties"], json!({"first_name": {"default": "7", "type": "string"}}));
    assert_eq!(spec["steps"][0], json!({"id": "one", "use": "say", "with": {"word": "${input.first_name}"}}));
    assert_eq!(spec["steps"][1], json!({"id": "two", "use": "say"}));
    assert_eq!((&spec["steps"][2]["id"], &spec["steps"][2]["needs"]), (&json!("last_one"), &json!(["one", "two"])));
    assert_eq!((&spec["on_step_failure"], &spec["defaults"]["retry"]), (&json!("finish"), &json!({"max_attempts": 1})));
    assert_eq!(with_field(&spec["steps"], "task"), ["last_one"]);
}

#[test]
fn a_failure_is_handled_only_if_a_later_task_can_run_after_it() {
    let handled = |tasks: &[&str]| with_field(&dag(tasks), "continue_on_error");
    assert!(handled(&["a", "b: a", "c: a && b"]).is_empty());
    assert!(handled(&["a", "b: a.Succeeded || a.Skipped"]).is_empty());
    assert!(handled(&["a", "b: !a.Failed && a"]).is_empty());
    assert_eq!(handled(&["a", "ab", "c: ab && a.Failed"]), ["a"]);
    assert_eq!(handled(&["a", "b", "c: b && !(a.Succeeded)"]), ["a"]);
    assert_eq!(handled(&["a", "b: a", "c", "d: b || c"]), ["a", "b", "c"]);
    assert_eq!(handled(&["a", "b: a", "c: b.Omitted"]), ["a"]);
    let steps = dag(&["a", "b", "c: a || b"]);
    assert_eq!(steps[2]["if"], "steps.a.status == 'succeeded' || steps.b.status == 'succeeded'");
    assert_eq!(steps[3]["if"], "steps.c.status == 'skipped' && (steps.a.status == 'failed' || steps.b.status == 'failed')");
    assert_eq!(with_field(&steps, "fail"), ["check"]);
}

#[test]
fn a_deep_dag_takes_no_exponential_time() {
    let layers = (1..60).flat_map(|layer| ["a", "b"].map(|side| format!("{side}{layer}: a{0} && b{0}", layer - 1)));
    let tasks: Vec<String> = ["a0".to_owned(), "b0".to_owned()].into_iter().chain(layers).collect();
    assert_eq!(with_field(&dag(&tasks.iter().map(String::as_str).collect::<Vec<_>>()), "needs").len(), 118);
}

#[test]
fn a_target_selects_the_tasks_that_lead_to_it() {
    let tasks = "tasks: [{name: a, template: say}, {name: b, template: say, depends: a}, {name: c, template: say}]";
    assert_eq!(with_field(&steps(&format!("dag: {{target: b, {tasks}}}")), "id"), ["a", "b"]);
    let computed =
        workflow("arguments: {parameters: [{name: to}]}", &format!("dag: {{target: '{{{{workflow.parameters.to}}}}', {tasks}}}"));
    assert_eq!(spec(&computed)["steps"][0]["if"], "input.to == '' || input.to.split(' ').exists(name, name in ['a', 'b'])");
}

#[test]
fn the_output_of_a_skipped_step_has_the_default_of_its_reader() {
    let word = |value: &str| {
        let read = format!("{{name: read, template: say, arguments: {{parameters: [{{name: word, value: \"{value}\"}}]}}}}");
        steps(&format!("steps: [[{{name: m, template: make, when: 'false'}}], [{read}]]"))[1]["with"]["command"][1].to_string()
    };
    assert!(word("{{steps.m.outputs.parameters.id}}").ends_with(": 'hi'}\""));
    assert!(word("{{steps.m.outputs.parameters.id}}!").ends_with(": ''}!\""));
    assert!(word("{{=steps.m.outputs.parameters.id ?? 'none'}}").contains(": 'none'"));
}

#[test]
fn loops_keep_their_items_and_one_that_fails_fast_stops_at_a_failure() {
    let step = |items: &str| {
        format!("steps: [[{{name: each, template: say, arguments: {{parameters: [{{name: word, value: '{{{{item}}}}'}}]}}, {items}}}]]")
    };
    let each = |items: &str| steps(&step(items))[0]["for_each"].take();
    assert_eq!(each("withItems: [a, '${b}']")["in"], json!(["a", "$${b}"]));
    assert_eq!(each("withItems: [1, 2]")["steps"][0]["with"]["command"][1], "${text(item)}");
    assert_eq!(each("withSequence: {start: '3', end: '1'}")["in"], "${range(3, 0, -1).map(number, string(number))}");
    assert_eq!(each("withSequence: {start: '9', count: '2', format: 'n%02d'}")["in"], json!(["n09", "n10"]));
    let one_by_one = steps(&format!("parallelism: 1, failFast: true, {}", step("withItems: [a]")));
    assert_eq!(one_by_one[0]["repeat"]["steps"][0]["with"]["command"][1], "${carried[0]}");
}

#[test]
fn values_stay_text_in_a_script_of_sh_unless_it_relies_on_pasting() {
    let command = |value: &str, container: &str| {
        let result = converted(&workflow(&format!("arguments: {{parameters: [{{name: v, value: '{value}'}}]}}"), container));
        (result.definitions[0]["spec"]["steps"][0]["with"]["command"].clone(), result.notes[0].message.contains("stay text"))
    };
    let sh = "container: {image: i, command: [sh, -c], args: ['echo ${HOME} {{workflow.parameters.v}}']}";
    assert_eq!(command("a", sh), (json!("echo $${HOME} ${input.v}"), true));
    assert_eq!(command("a; b", sh), (json!(["sh", "-c", "echo $${HOME} ${input.v}"]), false));
    let python = "script: {image: i, command: [python], source: 'print({{workflow.parameters.v}})'}";
    assert_eq!(command("1", python), (json!(["python", "-c", "print(${input.v})"]), false));
}

#[test]
fn a_script_is_an_argument_unless_it_needs_to_be_a_file() {
    let with =
        |command: &str, source: &str| steps(&format!("script: {{image: i, command: {command}, source: \"{source}\"}}"))[0]["with"].take();
    assert_eq!(with("[sh, -c]", "date")["command"], "date");
    assert_eq!(with("[bash, -e]", "date")["command"], json!(["bash", "-e", "-c", "date"]));
    for (command, source) in [("[sh, -c]", "#!/bin/awk -f"), ("[python]", "print(__file__)"), ("[Rscript]", "1")] {
        assert_eq!(with(command, source)["env"]["SCRIPT_SOURCE"], source);
    }
}

#[test]
fn scripts_are_printed_as_blocks() {
    let yaml = converted(&workflow("", r#"script: {image: i, command: [python], source: "import os\n\nprint(1)\n"}"#)).yaml();
    assert!(yaml.ends_with("          - |\n            import os\n\n            print(1)\n"), "{yaml}");
}

#[test]
fn a_timeout_is_for_each_attempt_if_there_are_retries() {
    assert_eq!(steps("timeout: 5m, container: {image: i}")[0]["timeout"], "5m");
    let retried = steps("timeout: 5m, activeDeadlineSeconds: 400, retryStrategy: {limit: '2'}, container: {image: i}");
    assert_eq!((&retried[0]["timeout"], &retried[0]["attempt_timeout"]), (&Value::Null, &json!("5m")));
    assert_eq!(retried[0]["retry"]["max_attempts"], 3);
}

#[test]
fn settings_of_pods_become_a_profile_and_patched_resources_stay_in_the_step() {
    let fields = r#"arguments: {parameters: [{name: cores}]}
serviceAccountName: robot
podSpecPatch: '{"containers": [{"name": "main", "resources": {"limits": {"cpu": {{workflow.parameters.cores}} }}}]}'"#;
    let key = json!({"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "keys", "key": "one"}}});
    let result =
        converted(&workflow(fields, &format!("container: {{image: i, env: [{key}], resources: {{limits: {{cpu: 1, memory: 1Gi}}}}}}")));
    assert_eq!(
        result.definitions[0]["spec"]["steps"][0]["with"],
        json!({"image": "i", "cpu": {"limit": "${input.cores}"}, "memory": {"limit": "1Gi"}, "profiles": ["w-main"]})
    );
    let (all, own) =
        (json!({"serviceAccountName": "robot", "automountServiceAccountToken": true}), json!([{"name": "step", "env": [key]}]));
    let profile = |spec: Value| json!({"namespaces": ["default"], "allow_unknown_fields": true, "pod": {"spec": spec}});
    assert_eq!(json!(result.profiles), json!({"w-main": profile(json!({"containers": own})), "w-pods": profile(all)}));
}

#[test]
fn templates_of_a_library_for_the_cluster_are_shared_with_all() {
    let library = document("ClusterWorkflowTemplate", "tools", &format!("templates: [{SAY}]"));
    let call = "steps: [[{name: a, templateRef: {name: tools, template: say, clusterScope: true}}]]";
    assert_eq!(converted(&library).definitions[0]["metadata"], json!({"name": "tools.say", "namespace": "cluster"}));
    assert_eq!(spec(&(library + &workflow("serviceAccountName: robot", call)))["steps"], json!([{"id": "a", "use": "cluster/tools.say"}]));
}

#[test]
fn a_workflow_template_requires_the_parameters_that_it_reads_and_does_not_declare() {
    let main = "entrypoint: main\ntemplates: [{name: main, container: {image: '{{workflow.parameters.image}}'}}]";
    assert_eq!(spec(&document("WorkflowTemplate", "t", main))["input_schema"]["required"], json!(["image"]));
}

#[test]
fn a_recursion_starts_child_runs() {
    let again = "steps: [[{name: a, template: say}], [{name: again, template: main, when: '{{workflow.parameters.more}} == yes'}]]";
    let result = converted(&workflow("arguments: {parameters: [{name: more}]}", again));
    let call = &result.definitions[0]["spec"]["templates"]["main"]["steps"][1];
    assert_eq!((&call["workflow"]["name"], &call["with"]), (&json!("w.main"), &json!({"workflow_more": "${input.workflow_more}"})));
    assert_eq!(result.definitions[1]["metadata"]["name"], "w.main");
}

#[test]
fn a_cron_workflow_gets_a_schedule_for_each_pattern() {
    let cron = |fields: &str| document("CronWorkflow", "c", &format!("{fields}\nworkflowSpec: {{entrypoint: say, templates: [{SAY}]}}"));
    assert_eq!(
        converted(&cron("schedule: 0 3 * * ?\ntimezone: Asia/Tokyo\nconcurrencyPolicy: Forbid")).definitions[1]["spec"],
        json!({"cron": "0 3 * * *", "time_zone": "Asia/Tokyo", "overlap": "skip", "catch_up_window": "10s", "run": {"workflow": "c"}})
    );
    assert_eq!(converted(&cron("schedules: ['0 3 * * 1-5', '0 3 * * 0,6']")).definitions.len(), 3);
    assert!(matches!(outcomes(&cron("schedules: ['0 3 * * 1-5', '0 3 1 * 6']"))[0], Outcome::Refused(_)));
}

#[test]
fn what_is_left_out_is_noted_at_its_line() {
    let notes = converted(&workflow("podGC: {strategy: OnPodSuccess}", "metrics: {prometheus: []}, container: {image: i}")).notes;
    let said: Vec<_> = notes.iter().map(|note| (note.line, note.message.split(':').next().unwrap())).collect();
    assert_eq!(
        said,
        [
            (6, "`podGC` is left out"),
            (8, "`metrics` is left out"),
            (9, "the template `say` is left out"),
            (10, "the template `make` is left out")
        ]
    );
}

#[test]
fn a_list_from_kubectl_is_read_and_its_empty_fields_make_no_notes_or_profiles() {
    let main =
        json!({"name": "main", "inputs": {}, "outputs": {}, "metadata": {}, "container": {"name": "", "image": "i", "resources": {}}});
    let spec = json!({"entrypoint": "main", "arguments": {}, "templates": [main]});
    let item =
        json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {"name": "w", "namespace": "shop"}, "spec": spec});
    let result = converted(&json!({"kind": "List", "items": [item]}).to_string());
    assert_eq!(result.definitions[0]["metadata"], json!({"name": "w", "namespace": "shop"}));
    assert!(result.notes.is_empty() && result.profiles.is_empty(), "{result:?}");
}

#[test]
fn what_can_not_be_kept_is_refused_with_its_line_and_a_hint() {
    let read = "arguments: {parameters: [{name: word, value: '{{steps.m.outputs.parameters.id}}'}]}";
    let after_failure = format!(
        "steps: [[{{name: m, template: make, withItems: [1], continueOn: {{failed: true}}}}], [{{name: r, template: say, {read}}}]]"
    );
    for (main, reason) in [
        ("container: {image: i, tty: true}", "`tty` can't be converted"),
        ("container: {image: i}, novelty: 1", "`novelty` can't be converted"),
        ("containerSet: {volumeMounts: [{name: v}], containers: []}", "share files or the network"),
        ("daemon: true, container: {image: i}", "can't be converted"),
        ("container: {image: i, command: [sh, -c, 'echo $ARGO_NODE_ID']}", "Argo sets `ARGO_NODE_ID`"),
        ("resource: {action: create, novelty: 1}", "`novelty` can't be converted"),
        ("container: {image: '{{inputs.parameters.typo}}'}", "has no value"),
        ("container: {image: '{{=sprig.randAlpha(5)}}'}", "`sprig.randAlpha` in this expression"),
        ("nodeSelector: {'{{workflow.name}}': a}, container: {image: i}", "can't be computed"),
        ("podSpecPatch: 'priority: {{workflow.name}}', container: {image: i}", "can be computed"),
        ("retryStrategy: {expression: 'asInt(lastRetry.duration) < 9'}, container: {image: i}", "lastRetry.duration"),
        ("outputs: {artifacts: [{name: a, path: /app/a}]}, container: {image: i}", "would get an empty folder"),
        ("steps: [[{name: a, templateRef: {name: absent, template: say}}]]", "is not among the files"),
        ("dag: {tasks: [{name: a, template: say, depends: a}]}", "depends on itself"),
        ("dag: {tasks: [{name: a, template: say}, {name: b, template: say, depends: a.Errored}]}", "errors from failures"),
        ("steps: [[{name: a, template: main, when: '{{workflow.name}} == a'}]]", "their own names"),
        (&after_failure, "may have failed"),
    ] {
        let Outcome::Refused(why) = outcomes(&workflow("", main)).remove(0) else { panic!("converted: {main}") };
        assert!(why.message.contains(reason) && !why.hint.is_empty(), "{main}: {why:?}");
        assert_eq!((why.source.as_str(), why.line), ("argo.yaml", 8), "{main}");
    }
}

#[test]
#[ignore = "slow"]
fn no_value_of_the_wrong_type_causes_a_panic() {
    fn paths(value: &Value, path: &str, all: &mut Vec<String>) {
        all.push(path.to_owned());
        value.as_object().into_iter().flatten().for_each(|(key, member)| paths(member, &format!("{path}/{key}"), all));
        value.as_array().into_iter().flatten().enumerate().for_each(|(index, one)| paths(one, &format!("{path}/{index}"), all));
    }
    let mounts = json!([{"name": "v", "mountPath": "/v"}]);
    let pod = json!({
        "name": "pod", "metadata": {"labels": {"a": "b"}}, "retryStrategy": {"limit": 1, "backoff": {"duration": "1"}},
        "podSpecPatch": "containers: [{name: main, env: [{name: A, value: b}]}]", "inputs": {"parameters": [{"name": "p", "default": ""}]},
        "sidecars": [{"name": "s", "mirrorVolumeMounts": true}], "tolerations": [{"key": "k"}],
        "container": {"image": "i", "command": ["sh"], "volumeMounts": mounts, "resources": {"limits": {"gpu": 1}, "claims": [{"name": "c"}]}},
    });
    let arguments = json!({"parameters": [{"name": "p", "value": "{{item}}"}]});
    let tasks = json!([{"name": "a", "template": "pod", "withItems": [1], "arguments": arguments}, {"name": "b", "template": "pod", "depends": "a.Failed"}]);
    let defaults = json!({"tolerations": [{"key": "k"}], "container": {"env": [{"name": "B", "value": "{{pod.name}}"}]}});
    let hooks = json!({"failed": {"template": "pod", "expression": "workflow.status == 'Failed'"}});
    let spec = json!({"entrypoint": "main", "volumes": [{"name": "v"}], "podMetadata": {}, "podSpecPatch": "{}", "templateDefaults": defaults, "hooks": hooks, "templates": [{"name": "main", "dag": {"tasks": tasks}}, pod]});
    let whole = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {"name": "w"}, "spec": spec});
    converted(&whole.to_string());
    let mut all = Vec::new();
    paths(&whole, "", &mut all);
    for path in all {
        for wrong in
            [json!(null), json!("{{"), json!(") é ("), json!([]), json!([1]), json!({}), json!("containers: [1]"), json!("containers: 1")]
        {
            let mut changed = whole.clone();
            *changed.pointer_mut(&path).unwrap() = wrong;
            outcomes(&changed.to_string());
        }
    }
}
