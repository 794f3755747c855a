//! Names of items and descriptions of approvals.

use std::sync::Arc;

use serde_json::{Value, json};

use super::world::World;
use crate::{ApprovalDefinition, Audience, Captions, Definition, ENCRYPTED_MARKER, ForEachDefinition, Kind, StepDefinition, StepId};

fn ask(description: &str) -> StepDefinition {
    let kind = Some(Kind::Approval(ApprovalDefinition { approvers: vec!["ops".to_owned()], ..ApprovalDefinition::default() }));
    StepDefinition { id: "ask".to_owned(), description: description.to_owned(), kind, ..StepDefinition::default() }
}

fn each(id: &str, items: &str, item_name: Option<&str>, step: StepDefinition) -> StepDefinition {
    let (items, item_name) = (Some(json!(items)), item_name.map(str::to_owned));
    let kind = Some(Kind::ForEach(ForEachDefinition { items, item_name, steps: vec![step], ..ForEachDefinition::default() }));
    StepDefinition { id: id.to_owned(), kind, ..StepDefinition::default() }
}

/// Starts a run, and reads its captions.
fn read<T>(steps: Vec<StepDefinition>, input: Value, audience: Audience, read: impl FnOnce(&Captions<'_>) -> T) -> T {
    let mut world = World::of(&Definition { name: "w".to_owned(), steps, ..Definition::default() }, &input);
    world.start();
    let run = &world.run;
    read(&Captions::new(run.plan(), run.info(), run.head(), &|id: &StepId| run.step(id).cloned(), audience))
}

fn names(item_name: Option<&str>, items: Value, audience: Audience) -> Vec<String> {
    let count = items.as_array().unwrap().len();
    let all = |captions: &Captions<'_>| (0..count).map(|position| captions.item_name(&format!("all[{position}]"))).collect();
    read(vec![each("all", "${input.map(x, x)}", item_name, ask(""))], items, audience, all)
}

#[test]
fn short_values_and_obvious_members_are_names() {
    let items = json!(["host-077\n", 7, {"id": 3, "name": "db"}, {"name": [], "id": 3}, "x".repeat(101), "a\nb", {"size": 1}, true]);
    assert_eq!(names(None, items, Audience::default()), ["host-077", "7", "db", "3", "", "", "", ""]);
}

#[test]
fn the_author_chooses_the_name() {
    let items = json!([{"db": "a\nb"}, {"name": "other"}, {"db": "x".repeat(200)}]);
    let long = format!("2: {}…", "x".repeat(96));
    assert_eq!(names(Some("${index}: ${item.db}"), items, Audience::default()), ["0: a b", "other", long.as_str()]);
}

#[test]
fn a_step_has_the_names_of_all_items_around_it() {
    let steps = vec![each("regions", "${input}", None, each("hosts", "${item.hosts}", None, ask("Restart ${item}, number ${index}?")))];
    let input = json!([{"name": "us", "hosts": []}, {"name": "eu", "hosts": ["a", "b"]}]);
    read(steps, input, Audience::default(), |captions| {
        assert_eq!(captions.item_name("regions[1].hosts[1].ask"), "eu / b");
        assert_eq!(captions.item_name("regions[1].hosts"), "eu");
        assert_eq!(captions.item_name("regions"), "");
        assert_eq!(captions.description("regions[1].hosts[1].ask"), "Restart b, number 1?");
    });
}

#[test]
fn hidden_values_are_in_no_caption() {
    let items = || json!(["geheim", {"name": "geheim", "id": 4}]);
    let redacted =
        || Audience { redacted_input: Some(Arc::new(json!(["[redacted]", {"name": "[redacted]", "id": 4}]))), ..Audience::default() };
    assert_eq!(names(None, items(), redacted()), ["", "4"]);
    assert_eq!(names(Some("${item.name}"), items(), redacted()), ["", "[redacted]"]);
    let whole = Audience { redacted_input: Some(Arc::new(json!("[redacted]"))), ..Audience::default() };
    assert_eq!(names(None, items(), whole), ["", ""]);
    assert_eq!(names(None, items(), Audience { hides_names: true, ..Audience::default() }), ["", ""]);

    let card = format!("{ENCRYPTED_MARKER}k1:AAAA}}}}");
    let described = |audience| {
        let steps = vec![each("all", "${input}", None, ask("Charge ${item}, with ${input[1].name}?"))];
        read(steps, json!([card, {"name": "x"}]), audience, |captions| (captions.item_name("all[0]"), captions.description("all[0].ask")))
    };
    assert_eq!(described(Audience::default()), (String::new(), "Charge [encrypted], with x?".to_owned()));
    assert_eq!(described(redacted()).1, "Charge [redacted], with [redacted]?");
    assert_eq!(described(Audience { hides_values: true, ..Audience::default() }).1, "Charge ${item}, with ${input[1].name}?");
}

#[test]
fn a_description_reads_earlier_steps_and_fails_nothing() {
    let described = |text: &str| {
        let plan = StepDefinition { id: "plan".to_owned(), kind: Some(Kind::Set(json!({"changes": 2}))), ..StepDefinition::default() };
        let steps = vec![plan, StepDefinition { needs: vec!["plan".into()], ..ask(text) }];
        read(steps, json!({"version": "1.2"}), Audience::default(), |captions| captions.description("ask"))
    };
    assert_eq!(described("Release ${input.version} with ${steps.plan.output.changes} changes?"), "Release 1.2 with 2 changes?");
    assert_eq!(described("Is ${HOME} set for ${input.version}?"), "Is ${HOME} set for ${input.version}?");
    let missing = described("Release ${input.tag}?");
    assert!(missing.starts_with("Release ${input.tag}? (") && missing.contains("`input.tag` does not exist"), "{missing}");
}
