//! Profiles with parameters, the workflow's own profile, and the paths of files.

use serde_json::{Value, json};

use super::{assert_refused, converted, document, evaluated, has_note, spec, workflow};

const V: &str = "arguments: {parameters: [{name: v, value: a}]}";
const LIBRARY: &str = "templates: [{name: job, container: {image: i}}]";
const CALL: &str = "steps: [[{name: s, templateRef: {name: library, template: job}}]]";

#[test]
fn a_computed_text_of_a_pod_becomes_a_parameter_of_its_profile() {
    let env = "env: [{name: A, valueFrom: {secretKeyRef: {name: 'db-{{workflow.parameters.v}}', key: '${input.k}'}}}]";
    let text = workflow(V, &format!("metadata: {{labels: {{a: '{{{{workflow.parameters.v}}}}'}}}}, container: {{image: i, {env}}}"));
    let profile = converted(&text).profiles.remove("w-main").unwrap();
    assert_eq!(profile["pod"]["metadata"]["labels"]["a"], "${input.v}");
    let key = &profile["pod"]["spec"]["containers"][0]["env"][0]["valueFrom"]["secretKeyRef"];
    assert_eq!(*key, json!({"name": "db-${input.v}", "key": "$${input.k}"}));
    assert_eq!(Vec::from_iter(profile["input_schema"]["properties"].as_object().unwrap().keys()), ["v"]);
    assert_eq!(spec(&text)["steps"][0]["with"]["profiles"], json!([{"name": "w-main", "with": {"v": "${input.v}"}}]));
    assert!(has_note(&converted(&text), "can give the profile `w-main` any `v`"));
}

#[test]
fn only_the_texts_of_a_patch_can_be_computed() {
    let patched = |patch: &str| {
        workflow(V, &format!("podSpecPatch: {}, container: {{image: i}}", json!(patch.replace('@', "{{workflow.parameters.v}}"))))
    };
    let profiles = converted(&patched("containers: [{name: main, resources: {limits: {nvidia.com/gpu: @}}}]")).profiles;
    assert_eq!(profiles["w-main"]["pod"]["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"], "${input.v}");
    for patch in ["tolerations: @", "securityContext: {runAsUser: @}", "nodeSelector: {@: a}", "nodeSelector: @"] {
        assert_refused(&patched(patch), "only the texts in a profile");
    }
    assert_refused(&workflow(V, "nodeSelector: {'{{workflow.parameters.v}}': a}, container: {image: i}"), "a key in a profile");
}

#[test]
fn a_shared_template_gets_the_account_of_its_workflow_from_the_defaults() {
    let text = document("WorkflowTemplate", "library", LIBRARY) + &workflow("serviceAccountName: robot", CALL);
    let spec = spec(&text);
    assert_eq!(
        (&spec["steps"][0], &spec["defaults"]["container"]),
        (&json!({"id": "s", "use": "library.job"}), &json!({"profiles": ["w-pods"]}))
    );
    assert_eq!(
        converted(&text).profiles["w-pods"]["pod"]["spec"],
        json!({"serviceAccountName": "robot", "automountServiceAccountToken": true})
    );
}

#[test]
fn a_field_that_a_template_replaces_or_that_is_computed_is_no_default() {
    let pods = |fields: &str, own: &str| {
        let result = converted(&workflow(&format!("{V}\nschedulerName: s\n{fields}"), &format!("{own}, container: {{image: i}}")));
        assert_eq!(result.profiles["w-pods"]["pod"], json!({"spec": {"schedulerName": "s"}}));
        result
            .profiles
            .into_iter()
            .filter(|(name, _)| name != "w-pods")
            .map(|(_, profile)| profile["pod"]["spec"].clone())
            .collect::<Value>()
    };
    assert_eq!(pods("nodeSelector: {a: all}", "nodeSelector: {b: own}"), json!([{"nodeSelector": {"b": "own"}}]));
    assert_eq!(pods("tolerations: [{key: a}]", "podSpecPatch: 'tolerations: [{key: b}]'"), json!([{"tolerations": [{"key": "b"}]}]));
    assert_eq!(pods("nodeSelector: {a: '{{workflow.parameters.v}}'}", "timeout: 1m"), json!([{"nodeSelector": {"a": "${input.v}"}}]));
    assert_eq!(pods("resourceClaims: [{name: gpu}]", "timeout: 1m"), json!([{"resourceClaims": [{"name": "gpu"}]}]));
    let without_token = json!([{"automountServiceAccountToken": false, "serviceAccountName": "own"}]);
    assert_eq!(pods("automountServiceAccountToken: false", "serviceAccountName: own"), without_token);
}

#[test]
fn the_worker_gives_files_their_paths_unless_that_would_differ_from_argo() {
    let text = |container: &str, input: &str, output: &str| {
        let files = format!("inputs: {{artifacts: [{{name: a, path: {input}}}]}}, outputs: {{artifacts: [{{name: a, path: {output}}}]}}");
        workflow("volumes: [{name: d, emptyDir: {}}]", &format!("{files}, container: {{image: i, {container}}}"))
    };
    let paths = |container, input, output| spec(&text(container, input, output))["steps"][0]["with"]["files"]["paths"].take();
    assert_eq!(paths("args: [go]", "/src", "/out/report"), json!({"a_in": "/src", "a": "/out/report"}));
    assert_eq!(paths("command: [go]", "/src", "/src/bin"), json!({"a_in": "/src", "a": "/src/bin"}));
    assert_eq!(paths("command: [go]", "/src", "/out/report"), json!({"a_in": "/src"}), "the image may have something in /out");
    assert_eq!(paths("command: [git, log]", "/src", "/tmp/b"), json!({"a": "/tmp/b"}));
    assert_eq!(paths("command: [go], volumeMounts: [{name: d, mountPath: /tmp}]", "/tmp/a", "/tmp/b"), Value::Null);
    assert!(has_note(&converted(&text("args: [go]", "/src", "/out/report")), "/out begins empty"));
    assert_eq!(paths("command: [go]", "/tmp/work/a", "/tmp/work"), json!({"a": "/tmp/work"}), "an output has no mount inside of it");
    let mounted = "volumeMounts: [{name: d, mountPath: /data}]";
    assert_eq!(paths(mounted, "/data/a", "/data/b"), json!({"a_in": "/data/a", "a": "/data/b"}));
    assert_refused(&text(mounted, "/data/a", "/data/b").replace("emptyDir: {}", "hostPath: {path: /d}"), "copy this input into the volume");
    for output in ["/app/report", "/report.json"] {
        assert_refused(&text("args: [go]", "/src", output), "would get an empty folder");
    }
    assert_refused(&text("command: [go], lifecycle: {}", "/src", "/tmp/b"), "is an init container");
}

#[test]
fn the_name_of_a_pod_in_an_input_differs_for_each_item() {
    let job =
        "{name: job, inputs: {parameters: [{name: to, value: '{{pod.name}}'}]}, container: {image: i, args: ['{{inputs.parameters.to}}']}}";
    let main = "{name: main, steps: [[{name: s, template: job, withItems: [a, b]}]]}";
    let spec = spec(&document("Workflow", "w", &format!("entrypoint: main\ntemplates: [{main}, {job}]")));
    let name =
        |uid, index| evaluated(&spec["steps"][0]["for_each"]["steps"][0]["with"]["args"], &json!({"run": {"uid": uid}, "index": index}));
    assert!(name("a", 0) == name("a", 0) && name("a", 0) != name("a", 1) && name("a", 0) != name("b", 0));
}

#[test]
fn the_name_of_a_pod_is_the_same_in_all_parts_of_a_shared_template() {
    let job = "{name: job, container: {image: i, args: ['{{pod.name}}']}, outputs: {parameters: [{name: id, value: '{{pod.name}}'}]}}";
    let library = document("WorkflowTemplate", "library", &format!("templates: [{job}]"));
    let shared = converted(&library).definitions[0]["spec"].take();
    assert_eq!([&shared["steps"][0]["with"]["args"][0], &shared["output"]["id"]], ["${input.pod_name}"; 2]);
    assert_eq!(spec(&(library + &workflow("", CALL)))["steps"][0]["with"], json!({"pod_name": "${uuid(run.uid + '/pod_s')}"}));
}

#[test]
fn kubernetes_expands_the_variables_that_only_a_pod_has() {
    let env =
        "env: [{name: KEY, valueFrom: {secretKeyRef: {name: s, key: k}}}, {name: HOST, value: db}, {name: URL, value: '$(KEY)@$(HOST)'}]";
    let text = workflow("", &format!("container: {{image: i, command: [sh, -c, 'login $(URL) $(date)'], {env}}}"));
    let with = json!({"image": "i", "command": ["sh", "-c", "login $(KEY)@db $(date)"], "expand": ["KEY"], "env": {"HOST": "db"}, "profiles": ["w-main"]});
    assert_eq!(spec(&text)["steps"][0]["with"], with);
    let variables = converted(&text).profiles["w-main"]["pod"]["spec"]["containers"][0]["env"].clone();
    assert_eq!(variables[1], json!({"name": "URL", "value": "$(KEY)@db"}));
}

#[test]
fn a_command_and_its_variables_are_expanded_once_and_in_their_order() {
    const KEY: &str = "{name: KEY, valueFrom: {secretKeyRef: {name: s, key: k}}}";
    let text = |fields: &str, args: &str, more: &str| workflow(fields, &format!("container: {{image: i, args: [{args}], {more}}}"));
    let with = |fields: &str, args: &str, more: &str| {
        let with = spec(&text(fields, args, more))["steps"][0]["with"].take();
        (with["args"].clone(), with["expand"].clone())
    };
    let chain = "env: [{name: A, value: a}, {name: B, value: 'pa$$word-$$(A)-$(A)-$(C)'}, {name: C, value: c}]";
    assert_eq!(with("", "'$(B)', '$$$(C) $( $x$'", chain), (json!(["pa$word-$(A)-a-$(C)", "$c $( $x$"]), Value::Null));
    assert_eq!(with("", "'$(user) $(date)'", "envFrom: [{secretRef: {name: s}}]"), (json!(["$(user) $(date)"]), json!(["user"])));
    assert_refused(&text("", "'$(KEY)', '$$(KEY)'", &format!("env: [{KEY}]")), "both `$(KEY)` and `$$(KEY)`");

    let (given, reads) = ("arguments: {parameters: [{name: v, value: '--user=$(KEY) $(OTHER)'}]}", "'{{workflow.parameters.v}}'");
    assert_eq!(with(given, reads, &format!("env: [{KEY}]")).1, json!(["KEY"]));
    assert!(has_note(&converted(&text(given, "a", &format!("env: [{KEY}, {{name: V, value: {reads}}}]"))), "stays a text"));

    let escaped = converted(&text("", "a", &format!("env: [{KEY}, {{name: URL, value: '$$(KEY)$$$$$(KEY)'}}]")));
    assert_eq!(escaped.profiles["w-main"]["pod"]["spec"]["containers"][0]["env"][1]["value"], "$$(KEY)$$$$$(KEY)");
}
