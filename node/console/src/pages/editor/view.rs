//! The markup of the editor: the text at the left, and what follows from it at the right.

use maud::{Html, html};
use quorus_engine::RoleName;
use quorus_language::{Diagnostic, applying::Definition};
use quorus_proto::REASON_CHARS_MAX;
use quorus_text::plural;

use super::{
    Stage,
    check::Checked,
    review::{Change, Outcome, Review},
};
use crate::{
    graph,
    offer::{command_line, in_namespace, sentence},
    pages::workflow::differences,
    params::Params,
    parts::{Tone, badge, heading, with_code},
};

/// The largest number of mistakes and warnings that are listed.
const MISTAKES_SHOWN: usize = 100;

pub(super) fn page(params: &Params, fields: &Params, text: &str, checked: &Checked, stage: &Stage) -> Html {
    let buttons = html! {
        button id="check" name="change" value="check" { "Check" }
        button id="review" name="change" value="review" class=[matches!(stage, Stage::Checked).then_some("primary")] { "Review changes" }
    };
    // The script has the text, and asks for the rest.
    let text = if fields.get("only") == "results" { "" } else { text };
    html! {
        form id="editor" method="post" action=(params.link("try")) {
            // The Enter key in the field for the reason must not press a button.
            button disabled hidden {}
            (heading("Try a definition", &buttons))
            div class="sides" {
                div class="written" {
                    p id="draft" class="quiet" hidden {
                        "Your last text is restored. " button type="button" class="small" { "Discard it" }
                    }
                    div class="sheet" {
                        div class="page-of-text" {
                            // These lines lie behind the field. They give it its height, its line numbers and its marks.
                            div id="lines" aria-hidden="true" {
                                @for (number, line) in (1..).zip(text.split('\n')) { div id=[is_marked(checked, number).then(|| format!("line-{number}"))] { (line) } }
                            }
                            // Browsers drop a line break at the beginning.
                            textarea id="text" name="text" aria-label="Definitions in YAML or JSON" spellcheck="false" autocapitalize="off"
                                autocomplete="off" { "\n" (text) }
                        }
                    }
                    div id="findings" { (findings(checked)) }
                    p id="editor-state" class="bad" role="status" {}
                }
                div class="follows" {
                    div id="changes" tabindex="-1" {
                        @match stage {
                            Stage::Checked => {},
                            Stage::Reviewed(review, why) => (changes(params, review, why.as_deref(), fields.get("reason"))),
                            Stage::Applied(outcome) => (applied(params, outcome)),
                        }
                    }
                    div id="drawing" { (drawing(checked, fields.get("shown"))) }
                }
            }
        }
    }
}

fn is_marked(checked: &Checked, line: u32) -> bool {
    checked.diagnostics.iter().take(MISTAKES_SHOWN).any(|diagnostic| diagnostic.line == line)
}

fn findings(checked: &Checked) -> Html {
    let (all, mistakes) = (checked.diagnostics.len(), checked.mistakes());
    // The graph shows a compensation inside of its step.
    let planned = || checked.plans.iter().flat_map(|(_, steps)| steps);
    let compensations = planned().filter(|step| step.role == RoleName::Compensation && !step.of.is_empty()).count();
    let others = checked.definitions.len() - checked.plans.len();
    let mut parts = Vec::new();
    if mistakes == 0 {
        parts.extend([(checked.plans.len(), "workflow"), (planned().count() - compensations, "step"), (compensations, "compensation")]);
        parts.push((others, if checked.plans.is_empty() { "definition" } else { "other definition" }));
    }
    parts.push((all - mistakes, "warning"));
    let parts: Vec<_> = parts.into_iter().filter(|(count, _)| *count > 0).map(|(count, noun)| plural(count, noun)).collect();
    // Mistakes come before warnings if not all are listed.
    let mut shown: Vec<&Diagnostic> = checked.diagnostics.iter().collect();
    if all > MISTAKES_SHOWN {
        shown.sort_by_key(|diagnostic| diagnostic.severity);
    }
    html! {
        p {
            @if mistakes > 0 { (badge(Tone::Bad, &plural(mistakes, "mistake"))) }
            @else if checked.is_valid() { (badge(Tone::Good, "Valid")) }
            @else { (badge(Tone::Pending, "The text has no definition")) }
            span class="quiet" { (parts.join(", ")) }
        }
        @if all > 0 {
            ul {
                @for diagnostic in shown.iter().take(MISTAKES_SHOWN) { li { (finding(diagnostic)) } }
                @if all > MISTAKES_SHOWN { li class="quiet" { (all - MISTAKES_SHOWN) " more are not listed." } }
            }
        }
    }
}

fn finding(diagnostic: &Diagnostic) -> Html {
    let Diagnostic { line, column, length, message, label, hint, related, .. } = diagnostic;
    let (tone, word) = if diagnostic.is_error() { (Tone::Bad, "Mistake") } else { (Tone::Unsure, "Warning") };
    let related = related.as_ref().map(|related| format!("line {}: {}", related.line, related.message)).unwrap_or_default();
    let help: Vec<&str> = [label, hint, &related].into_iter().map(String::as_str).filter(|text| !text.is_empty()).collect();
    html! {
        a href=(if *line == 0 { "#text".to_owned() } else { format!("#line-{line}") })
            data-line=(line) data-column=(column) data-length=(length) data-tone=(tone.class()) {
            span class={ "place " (tone.class()) } { (tone.icon()) span class="unseen" { (word) " " } @if *line > 0 { (line) ":" (column) } }
            span { (with_code(message)) @if !help.is_empty() { span class="quiet" { (with_code(&help.join(" · "))) } } }
        }
    }
}

/// The graph of the workflow with the name `shown`, or of the first one.
fn drawing(checked: &Checked, shown: &str) -> Html {
    let Some((shown, steps)) = checked.plans.iter().find(|(name, _)| name == shown).or(checked.plans.first()) else {
        return html! { p class="empty" { "The graph of a workflow appears here when it has no mistakes." } };
    };
    html! {
        @if checked.plans.len() > 1 {
            select id="shown" name="shown" aria-label="Workflow of the graph" {
                @for (name, _) in &checked.plans { option selected[name == shown] { (name) } }
            }
        }
        (graph::plan(steps))
    }
}

fn title(params: &Params, definition: &Definition) -> Html {
    html! {
        span class="quiet" { (definition.kind.name) } b { (definition.metadata.name) }
        @if let Some(namespace) = definition.namespace().filter(|namespace| namespace != params.namespace()) {
            span class="quiet" { "in the namespace " (namespace) }
        }
    }
}

fn warnings(warnings: &[String]) -> Html {
    html! { @for warning in warnings { p class="unsure" { (Tone::Unsure.icon()) " " (with_code(&sentence(warning))) } } }
}

fn changes(params: &Params, review: &Review, why: Option<&str>, reason: &str) -> Html {
    let count = review.differing();
    html! {
        div class="listed" {
            h2 {
                @if review.is_refused() { "The text can't be applied" }
                @else if count == 0 { "Nothing would change" }
                @else { (plural(count, "definition")) " would change" }
            }
            @if let Some(why) = why { p class="unsure" role="alert" { "Nothing was applied. " (why) } }
            @for one in &review.changes { (change(params, one)) }
        }
        @if count > 0 && !review.is_refused() {
            div class="confirm" {
                @if let Some(why) = &review.why_not {
                    p class="quiet" { (with_code(why)) }
                } @else {
                    input type="hidden" name="seen" value=(review.fingerprint());
                    input name="reason" class="long" value=(reason) maxlength=(REASON_CHARS_MAX) aria-label="Reason"
                        placeholder="Reason (optional)" autocomplete="off";
                    button id="apply" name="change" value="apply" class="primary" { "Apply" }
                }
                (command_line(&format!("quorus apply -f FILE{}", in_namespace(params)), &[]))
            }
        }
    }
}

fn change(params: &Params, change: &Change) -> Html {
    html! {
        section class="change" {
            h3 {
                (title(params, &change.definition))
                @match &change.before {
                    _ if change.refusal.is_some() => span class="chip bad" { "refused" },
                    None => span class="chip good" { "new" },
                    Some(_) if !change.differs() => span class="chip" { "unchanged" },
                    Some((_, 0)) => span class="chip unsure" { "changed" },
                    Some((_, version)) => span class="chip unsure" { "version " (version) " → " (version + 1) },
                }
            }
            @if let Some(status) = &change.refusal { p class="bad" role="alert" { (with_code(&sentence(status.message()))) } }
            (warnings(&change.warnings))
            @if change.differs() && change.refusal.is_none() {
                // The visitor must see all that is applied.
                div class="source" { (differences(change.before.as_ref().map_or("", |(before, _)| before), &change.after, usize::MAX)) }
            }
        }
    }
}

fn applied(params: &Params, outcome: &Outcome) -> Html {
    html! {
        div class="listed" data-applied {
            h2 { (badge(Tone::Good, "Applied")) }
            @for (definition, applied) in outcome {
                section class="change" {
                    h3 {
                        (title(params, definition))
                        span class={ "chip" @if applied.changed { " good" } } {
                            @if applied.changed { "applied" } @else { "unchanged" } @if applied.version > 0 { ", version " (applied.version) }
                        }
                        (links(definition))
                    }
                    (warnings(&applied.warnings))
                }
            }
        }
    }
}

/// Links to the pages of a definition that was applied.
fn links(definition: &Definition) -> Html {
    let namespace = definition.namespace().filter(|namespace| namespace != quorus_language::DEFAULT_NAMESPACE).unwrap_or_default();
    let link = |page: &str, field: &str| Params::default().with("namespace", &namespace).with(field, &definition.metadata.name).link(page);
    html! {
        span class="actions" {
            @match definition.kind.noun {
                "workflow" => {
                    a class="button small" href=(link("workflow", "name")) { "Open" }
                    a class="button small" href=(link("start", "workflow")) { "Start a run" }
                }
                "policy" => a class="button small" href=(link("policies", "policy")) { "Open" },
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::check::check, *};

    #[test]
    fn the_text_comes_back_as_it_was_sent_and_a_mistake_leads_to_its_line() {
        let text = "\napi_version: quorus/v1\nkind: Workflow\n</textarea>: 1\n";
        let page = page(&Params::default(), &Params::default(), text, &check(text, ""), &Stage::Checked).into_string();
        for part in
            [">\n\napi_version: quorus/v1\nkind: Workflow\n&lt;/textarea&gt;: 1\n</textarea>", r##"href="#line-4""##, r#"id="line-4""#]
        {
            assert!(page.contains(part), "{part} is not in {page}");
        }
        assert_eq!(page.matches("</textarea>").count(), 1);
    }
}
