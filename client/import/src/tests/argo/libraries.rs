//! Definitions that call each other.

use serde_json::{Value, json};

use super::{SAY, assert_refused, converted, document, has_note, imported, spec, workflow};
use crate::argo::{Outcome, files};

const MOUNTS: &str = "{name: sign, container: {image: i, volumeMounts: [{name: keys, mountPath: /keys}]}}";

fn call(template: &str) -> String {
    format!("steps: [[{{name: a, templateRef: {{name: tools, template: {template}}}}}]]")
}

fn within(namespace: &str, text: &str) -> String {
    text.replace("metadata: {name", &format!("metadata: {{namespace: {namespace}, name"))
}

fn names(definitions: &[Value]) -> Vec<&str> {
    definitions.iter().map(|definition| definition["metadata"]["name"].as_str().unwrap()).collect()
}

#[test]
fn a_bad_template_takes_only_its_callers_with_it() {
    let bad = "{name: bad, daemon: true, container: {image: i}}, {name: caller, steps: [[{name: a, template: bad}]]}";
    let invalid = "{name: invalid, suspend: {duration: soon}}, {name: user, steps: [[{name: a, template: invalid}]]}";
    let library = document("WorkflowTemplate", "tools", &format!("entrypoint: caller\ntemplates: [{SAY}, {bad}, {invalid}]"));
    let tools = imported(&library).remove(0);
    let Outcome::Converted(result) = &tools.outcome else { panic!("{tools:?}") };
    assert_eq!(names(&result.definitions), ["tools.say"]);
    assert_eq!(tools.obstacles.len(), 4, "{:?}", tools.obstacles);
    assert!(has_note(result, "`bad` is refused") && has_note(result, "`entrypoint` is refused"));
    assert_eq!(spec(&(library.clone() + &workflow("", &call("say"))))["steps"][0]["use"], "tools.say");
    assert_refused(&(library.clone() + &workflow("", &call("caller"))), "`daemon`");
    assert_refused(&(library + &workflow("", &call("user"))), "would be invalid");
}

#[test]
fn a_shared_template_gets_the_volume_of_its_caller_as_a_profile() {
    let outer = "{name: outer, steps: [[{name: a, template: sign}]]}";
    let library = document("WorkflowTemplate", "tools", &format!("entrypoint: sign\ntemplates: [{MOUNTS}, {outer}]"));
    let alone = converted(&library);
    assert_eq!(names(&alone.definitions), ["tools.sign", "tools.outer"]);
    assert!(alone.profiles.is_empty() && has_note(&alone, "can't run alone"));
    let result = converted(&(library.clone() + &workflow("volumes: [{name: keys, secret: {secretName: k}}]", &call("outer"))));
    assert_eq!(
        result.definitions[0]["spec"]["steps"],
        json!([{"id": "a", "use": "tools.outer", "with": {"workflow_mount_keys": "w-keys"}}])
    );
    let step = json!({"name": "step", "volumeMounts": [{"name": "keys", "mountPath": "/keys"}]});
    assert_eq!(
        result.profiles["w-keys"]["pod"]["spec"],
        json!({"volumes": [{"name": "keys", "secret": {"secretName": "k"}}], "containers": [step]})
    );
    let with_claim = spec(&(library.clone() + &workflow("volumeClaimTemplates: [{metadata: {name: keys}}]", &call("sign"))));
    assert_eq!(with_claim["templates"]["tools-sign"]["steps"][0]["with"]["volume"], "/keys");
    assert_refused(&(library + &workflow("", &call("sign"))), "no volume");
}

#[test]
fn a_library_of_which_nothing_can_be_written_is_refused() {
    let library = document("WorkflowTemplate", "tools", "templates: [{name: again, steps: [[{name: a, template: again}]]}]");
    let tools = imported(&library).remove(0);
    assert!(matches!(tools.outcome, Outcome::Refused(why) if why.code == "not-converted" && why.hint.contains("get a copy")));
}

#[test]
fn a_definition_without_a_namespace_gets_that_of_the_others() {
    let (library, caller) = (document("WorkflowTemplate", "tools", &format!("templates: [{SAY}]")), workflow("", &call("say")));
    assert_eq!(converted(&(within("jobs", &caller) + &library)).definitions[0]["metadata"]["namespace"], "jobs");
    let result = converted(&(within("jobs", &library) + &caller));
    assert!(result.definitions[0]["metadata"]["namespace"] == "jobs" && has_note(&result, "gets the namespace `jobs`"));
    assert_eq!(spec(&(library.clone() + &within("a", &caller) + &within("b", &caller)))["steps"][0]["use"], "tools-say");
    assert_refused(&(within("a", &library) + &within("b", &caller)), "only in other namespaces");
}

#[test]
fn equal_profiles_and_equal_copies_of_templates_stand_once() {
    let outer = "{name: outer, steps: [[{name: a, template: say}]]}";
    let caller = |name: &str, fields: &str| workflow(fields, &call("outer")).replace("{name: w}", &format!("{{name: {name}}}"));
    let all = imported(
        &[
            document("WorkflowTemplate", "tools", &format!("templates: [{SAY}, {outer}]")),
            caller("one", "templateDefaults: {nodeSelector: {a: b, c: d}}"),
            caller("two", "templateDefaults: {nodeSelector: {c: d, a: b}}"),
            caller("three", "templateDefaults: {timeout: 1m}"),
        ]
        .concat(),
    );
    let files = files(&all);
    assert_eq!(files.keys().filter(|path| path.starts_with("profiles")).count(), 1);
    let [_, one, two, three] = [0, 1, 2, 3].map(|position| match &all[position].outcome {
        Outcome::Converted(converted) => &converted.definitions,
        other => panic!("{other:?}"),
    });
    assert_eq!((names(one), names(two)), (vec!["tools.outer.variant", "tools.say.variant", "one"], vec!["two"]));
    assert_eq!((&two[0]["spec"]["steps"][0]["use"], &two[0]["spec"]["templates"]), (&json!("tools.outer.variant"), &Value::Null));
    assert_eq!(three[0]["spec"]["steps"][0]["use"], "tools-outer");
    let mut library = quorus_language::Library::default();
    files.values().for_each(|text| library.add_text(text, ""));
    library.load(&quorus_language::value_to_yaml(&two[0]), "").unwrap();
}

#[test]
fn a_script_of_a_library_keeps_pasting_if_a_caller_gives_it_syntax() {
    let run = "{name: run, inputs: {parameters: [{name: v}]}, script: {image: i, command: [sh], source: 'echo {{inputs.parameters.v}}'}}";
    let library = document("WorkflowTemplate", "tools", &format!("templates: [{run}]"));
    let step = "steps: [[{name: a, templateRef: {name: tools, template: run}, arguments: {parameters: [{name: v, value: 'a && false'}]}}]]";
    let command = |text: &str| converted(text).definitions[0]["spec"]["steps"][0]["with"]["command"].take();
    assert!(command(&library).is_string());
    assert!(command(&(workflow("", step) + &library)).is_array());
}
