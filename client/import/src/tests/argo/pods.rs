//! Commands, outputs and profiles.

use std::{fs, process::Command};

use serde_json::{Value, json};

use super::{assert_refused, converted, evaluated, has_note, spec, steps, workflow};

const V: &str = "arguments: {parameters: [{name: v, value: a}]}";

fn only_pod(text: &str) -> Value {
    let [profile] = Vec::from_iter(converted(text).profiles.into_values()).try_into().unwrap();
    profile["pod"]["spec"].clone()
}

#[test]
fn a_value_is_pasted_wherever_a_command_begins() {
    let is_pasted = |script: &str| {
        let source = json!(script.replace('@', "{{workflow.parameters.v}}"));
        spec(&workflow(V, &format!("script: {{image: i, command: [sh], source: {source}}}")))["steps"][0]["with"]["command"].is_array()
    };
    for script in
        ["@", "if true; then @; fi", "while @; do :; done", "! @", "{ @; }", "A=@ @", "timeout -k 1 5m @", "case a in a) @;; esac"]
    {
        assert!(is_pasted(script), "{script}");
    }
    for script in ["echo then @", "A=@", "echo $(date) @", "if [ @ = @ ]; then echo @; fi", "sudo ls @"] {
        assert!(!is_pasted(script), "{script}");
    }
}

#[test]
fn commands_that_need_attention_are_noted() {
    let notes = |fields: &str, command: &str, words: &str| {
        has_note(&converted(&workflow(fields, &format!("container: {{image: i, command: {command}}}"))), words)
    };
    assert!(notes(V, "[bash, -ecx, 'echo {{workflow.parameters.v}}']", "pasted"));
    assert!(notes(V, "[bash, -c, -x, 'echo {{workflow.parameters.v}}']", "pasted"));
    assert!(!notes(V, "[ls, -l, '{{workflow.parameters.v}}']", "pasted"));
    assert!(notes("", "[sh, -c, 'date; /bin/kubectl get pods']", "no token"));
    assert!(!notes("serviceAccountName: robot", "[kubectl, get, pods]", "no token"));
    assert!(notes("", "[sh, -c, 'argo submit x']", "Argo itself") && notes("", "[kubectl, delete, wf, x]", "Argo itself"));
    assert!(!notes("", "[echo, argo, is, gone]", "Argo itself"));
}

#[test]
fn a_number_with_a_leading_zero_is_octal_unless_it_has_quotes() {
    let volume = "volumes: [{name: k, secret: {secretName: '0400', defaultMode: 0400}}]";
    let pod = only_pod(&workflow("", &format!("{volume}, container: {{image: i, volumeMounts: [{{name: k, mountPath: /k}}]}}")));
    assert_eq!(pod["volumes"][0]["secret"], json!({"secretName": "0400", "defaultMode": 256}));
}

#[test]
fn the_defaults_of_a_workflow_are_merged_into_its_templates() {
    let container = "container: {image: base, imagePullPolicy: Always, env: [{name: A, value: a}, {name: B, value: b}]}";
    let defaults =
        format!("templateDefaults: {{{container}, retryStrategy: {{limit: 2}}, tolerations: [{{key: a}}], script: {{image: no}}}}");
    let text =
        workflow(&defaults, "retryStrategy: {retryPolicy: Always}, tolerations: [{key: b}], container: {env: [{name: B, value: own}]}");
    let step = spec(&text)["steps"][0].take();
    assert_eq!((&step["with"]["image"], &step["with"]["env"]), (&json!("base"), &json!({"A": "a", "B": "own"})));
    assert_eq!(step["retry"]["max_attempts"], 3);
    assert_eq!(
        only_pod(&text),
        json!({"tolerations": [{"key": "a"}, {"key": "b"}], "containers": [{"name": "step", "imagePullPolicy": "Always"}]})
    );
    assert_eq!(spec(&workflow("retryStrategy: {limit: 1}", "container: {image: i}"))["steps"][0]["retry"]["max_attempts"], 2);
}

#[test]
fn a_patch_comes_after_all_other_settings() {
    let patch = "podSpecPatch: '{nodeSelector: {a: patched}, tolerations: [{key: p}], containers: [{name: main, tty: true}]}'";
    let pod = only_pod(&workflow(
        patch,
        "nodeSelector: {a: own, b: own}, tolerations: [{key: o}], container: {image: i, imagePullPolicy: Never}",
    ));
    let step = json!({"name": "step", "imagePullPolicy": "Never", "tty": true});
    assert_eq!(pod, json!({"nodeSelector": {"a": "patched", "b": "own"}, "tolerations": [{"key": "p"}], "containers": [step]}));
}

#[test]
fn an_output_can_be_a_value() {
    let spec = spec(&workflow(V, "container: {image: i}, outputs: {parameters: [{name: o, value: '{{workflow.parameters.v}}!'}]}"));
    assert_eq!(evaluated(&spec["output"], &json!({"input": {"v": "a"}})), json!({"o": "a!"}));
}

#[test]
fn a_failed_pod_still_has_its_outputs_and_its_exit_code() {
    let read = "arguments: {parameters: [{name: word, value: '{{steps.m.exitCode}} {{steps.m.outputs.parameters.id}}'}]}";
    let steps =
        steps(&format!("steps: [[{{name: m, template: make, continueOn: {{failed: true}}}}], [{{name: r, template: say, {read}}}]]"));
    let word = |step: Value| evaluated(&steps[1]["with"]["command"][1], &json!({"steps": {"m": step}}));
    assert_eq!(word(json!({"status": "succeeded", "output": {"results": {"id": "a"}}})), "0 a");
    assert_eq!(word(json!({"status": "failed", "error": {"details": {"exit_code": 3, "results": {"id": "b"}}}})), "3 b");
}

/// Executes the command of a step in a new folder, which also stands for the folders of the worker. Returns its exit code and its output.
fn execute(with: &Value, input: &Value, check: &str) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    ["in", "out"].iter().for_each(|name| fs::create_dir(folder.path().join(name)).unwrap());
    fs::write(folder.path().join("in/data"), "given").unwrap();
    let with = evaluated(with, &json!({"input": input}));
    let words = with["command"].as_array().cloned().unwrap_or_else(|| vec![json!("sh"), json!("-c"), with["command"].clone()]);
    let env = with["env"].as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value.as_str().unwrap()));
    let of_worker =
        [("QUORUS_IN", "in"), ("QUORUS_OUT", "out"), ("QUORUS_RESULTS", "out"), ("QUORUS_ATTEMPT", "3"), ("ARGO_POD_NAME", "p")];
    let mut words = words.iter().map(|word| word.as_str().unwrap());
    let ended = Command::new(words.next().unwrap()).args(words).envs(env).envs(of_worker).current_dir(&folder).output().unwrap();
    let after = Command::new("sh").args(["-c", check]).current_dir(&folder).output().unwrap();
    (ended.status.code(), String::from_utf8([ended.stdout, ended.stderr, after.stdout].concat()).unwrap())
}

#[test]
fn computed_paths_are_no_code_and_a_failure_keeps_the_files_that_exist() {
    let files = "inputs: {artifacts: [{name: data, path: '{{workflow.parameters.v}}/data'}]}, outputs: {artifacts: [\
        {name: maybe, path: maybe, optional: true}, {name: made, path: made}, {name: copy, path: '{{workflow.parameters.v}}/data'}]}";
    let run = |script: &str| {
        let with =
            spec(&workflow(V, &format!("{files}, container: {{image: i, command: [sh, -ec, '{script}']}}")))["steps"][0]["with"].take();
        assert_eq!(with["files"]["out"], json!(["optional_*", "made", "copy"]));
        execute(&with, &json!({"v": "a b'; exit 9", "data_file": {}}), "cat out/copy; ls out")
    };
    assert_eq!(run("touch made"), (Some(0), "givencopy\nmade\n".to_owned()));
    assert_eq!(run("touch maybe; exit 4"), (Some(4), "givencopy\noptional_maybe\n".to_owned()));
    assert_eq!(run("true").0, Some(1));
}

#[test]
fn the_copy_of_a_private_output_can_be_read_by_all() {
    let outputs = "outputs: {artifacts: [{name: keys, path: keys}], parameters: [{name: id, valueFrom: {path: keys/a}}]}";
    let text = workflow("", &format!("{outputs}, container: {{image: i, command: [sh, -c, 'umask 077; mkdir keys; echo a >keys/a']}}"));
    let modes = execute(&spec(&text)["steps"][0]["with"], &json!({}), "find out ! -perm -004; cat out/id out/keys/a");
    assert_eq!(modes, (Some(0), "a\na\n".to_owned()));
    assert!(has_note(&converted(&text), "give its readers a `mode`"));
    let in_tmp =
        |script: &str| steps(&format!("{}, container: {{image: i, command: [{script}]}}", outputs.replace("path: ", "path: /tmp/")));
    assert_eq!(["date", "ssh-keygen"].map(|script| in_tmp(script)[0]["with"]["files"].get("paths").is_some()), [true, false]);
}

#[test]
fn a_shell_puts_the_name_of_the_pod_and_the_retry_into_a_command() {
    let container = r#"{image: i, env: [{name: A, value: "it's {{retries}}"}], command: [sh, -c, 'echo "$A" $0 $#', '{{pod.name}}', '']}"#;
    let text = workflow("", &format!("retryStrategy: {{limit: 3}}, container: {container}"));
    assert_eq!(execute(&spec(&text)["steps"][0]["with"], &json!({}), ":"), (Some(0), "it's 2 p 1\n".to_owned()));
    assert_eq!(only_pod(&text)["containers"][0]["env"][0]["valueFrom"]["fieldRef"]["fieldPath"], "metadata.name");
    assert_refused(&workflow("", "container: {image: '{{pod.name}}'}"), "has no value");
    assert_refused(&workflow("", "container: {image: i, args: ['{{pod.name}}']}"), "a shell has to run");
}

#[test]
fn containers_that_share_nothing_become_steps() {
    let set =
        |more: &str| format!("containerSet: {{containers: [{{name: b, image: i, dependencies: [a]}}, {{name: a, image: i, {more}}}]}}");
    assert_eq!(steps(&set(""))[0]["group"]["steps"][0]["needs"], json!(["a"]));
    assert_refused(&workflow("", &set("args: ['localhost:80']")), "share files or the network");
}

#[test]
fn a_file_with_an_address_is_downloaded_unless_argo_would_unpack_it() {
    let main = |name: &str| {
        format!(
            "inputs: {{artifacts: [{{name: f, path: /f, http: {{url: 'http://127.0.0.1/{name}'}}}}]}}, container: {{image: i, command: [ls]}}"
        )
    };
    let inner = steps(&main("a.csv"))[0]["group"]["steps"].take();
    assert_eq!((&inner[0]["use"], &inner[1]["needs"]), (&json!("quorus/download"), &json!(["download_f"])));
    assert_eq!(inner[1]["with"]["files"]["in"]["f"], "${steps.download_f.output.file}");
    assert_refused(&workflow("", &main("a.tar.gz")), "archive");
}
