//! The files are fit to be kept.

use quorus_language::{
    foreign::{Source, documents},
    value_to_yaml,
};
use serde_json::json;

use super::{SAY, converted, document, imported, workflow};
use crate::argo::{Outcome, files, render_obstacle};

#[test]
fn a_script_stays_a_block_whatever_its_lines_have() {
    for source in ["echo a → b 🚀\necho\n", "a \nb\t\n", "  a\nb", "\na\n\tb\n\n"] {
        let yaml = converted(&workflow("", &format!("script: {{image: i, command: [bash], source: {}}}", json!(source)))).yaml();
        assert!(yaml.contains("- |") && !yaml.contains('\\'), "{yaml}");
    }
}

#[test]
fn each_block_reads_back_as_its_text() {
    let (mut texts, mut longest) = (Vec::new(), vec![String::new()]);
    for _ in 0..5 {
        longest = longest.iter().flat_map(|text| ["a", "\n", " ", "\t", "#"].map(|next| format!("{text}{next}"))).collect();
        texts.extend(longest.iter().cloned());
    }
    texts.extend(
        ["---\n...\n", "a\r\nb", "a\u{85}\nb", "a\u{2028}\nb", "\u{feff}a\nb", "\u{a0}a\n\u{a0}", "\u{3000}\n→"].map(str::to_owned),
    );
    for text in texts.iter().filter(|text| text.contains('\n')) {
        let value = json!({"a": text, "b": [text, [text], {"c": text}], "d": text});
        let yaml = value_to_yaml(&value);
        assert_eq!(documents(&Source::new(&yaml, "")).next().unwrap().value, value, "{yaml}");
    }
}

#[test]
fn lost_comments_are_noted_in_the_definition_that_has_them() {
    let script =
        "templates:\n- name: a # two\n  script:\n    image: '#'\n    command: [sh]\n    source: |\n      # kept\n      date\n# three";
    let first = format!("# one\n# one\n{}", document("WorkflowTemplate", "a", script));
    let others =
        [document("WorkflowTemplate", "b", &format!("templates: [{SAY}]")), document("WorkflowTemplate", "c", "# four\ntemplates: []")];
    let all = imported(&(first + &others.concat()));
    let notes = |position: usize| match &all[position].outcome {
        Outcome::Converted(converted) => converted.notes.iter().map(|note| note.message.rsplit(": ").next().unwrap()).collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    assert_eq!([notes(0), notes(1), notes(2)], [vec!["1-2, 9, 16"], vec![], vec!["28"]]);
    let header = "# Converted from the WorkflowTemplate in argo.yaml.\n# Line 1: the comments in these lines are left out: 1-2, 9, 16\n";
    assert!(files(&all)[std::path::Path::new("definitions/a.yaml")].starts_with(header));
}

#[test]
fn an_obstacle_is_shown_with_its_line() {
    let text = workflow("", "container: {image: é, tty: true}");
    let obstacle = imported(&text).remove(0).obstacles.remove(0);
    assert_eq!(render_obstacle(&obstacle, &text), obstacle.render(&text, true));
}
