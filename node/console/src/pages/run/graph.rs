//! The tab with the graph: which step needs which, and the status of each step.
//!
//! The graph shows one scope of the plan. A container is a single box with a link to its own graph, so the size does
//! not depend on the number of loop items.

use std::collections::BTreeMap;

use maud::{Markup, html};
use quorus_proto::v1::{self, PlannedStep, StepState, StepStatus};
use quorus_spec::text;
use tonic::Code;

use super::{Subject, of_run, whole, workflow};
use crate::{
    answer::Refusal,
    params::Params,
    parts::{Tone, block, missing, step_tone},
    visitor::Visitor,
};

/// The largest number of steps that are drawn. More would be slow in browsers and hard to read.
const BOXES: usize = 300;
/// Sizes in the units of the drawing.
const BOX_WIDTH: usize = 150;
const BOX_HEIGHT: usize = 40;
const COLUMN: usize = 200;
const ROW: usize = 56;
const MARGIN: usize = 8;
/// Longest name in a box, in characters.
const NAME_MAX: usize = 20;

/// Draws the steps of the container that the parameter `scope` names, or those of the run itself.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>, run: &v1::Run) -> Result<Markup, Refusal> {
    let plan = match plan(visitor, subject, run).await {
        Ok(plan) => plan,
        Err(status) if status.code() == Code::NotFound => {
            return Ok(block("graph", "Graph", &html! { p { "The definition of the workflow was deleted. The steps are in the table." } }));
        }
        Err(status) => return Ok(block("graph", "Graph", &missing(&status))),
    };
    let states = whole(visitor, subject).await?.steps;
    let states: BTreeMap<&str, &StepState> = states.iter().map(|state| (state.step.as_str(), state)).collect();
    Ok(block("graph", "Graph", &draw(params, &plan, &states)))
}

/// Fetches the plan of the workflow version that the run uses.
async fn plan(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Vec<PlannedStep>, tonic::Status> {
    let definition = workflow(visitor, subject, run).await?.map(v1::plan_workflow_request::Definition::Workflow);
    let planned = visitor.api.workflows().plan_workflow(v1::PlanWorkflowRequest { definition, input: None }).await?;
    Ok(planned.into_inner().steps)
}

/// A box of the drawing, which stands for a step.
struct Vertex<'p> {
    step: &'p PlannedStep,
    x: usize,
    y: usize,
}

/// Places the steps. The column is the length of the longest chain of needs before the step. The row follows the
/// order of the plan.
fn place<'p>(steps: &[&'p PlannedStep]) -> Vec<Vertex<'p>> {
    let is_last = |step: &PlannedStep| matches!(step.role.as_str(), "finally" | "on_attention");
    // These steps run after all others, without naming them in `needs`. So they get the last column.
    let after = steps.iter().filter(|step| !is_last(step)).map(|step| step.level as usize + 1).max().unwrap_or_default();
    let mut rows: BTreeMap<usize, usize> = BTreeMap::new();
    let vertex = |&step: &&'p PlannedStep| {
        let column = step.level as usize + if is_last(step) { after } else { 0 };
        let row = rows.entry(column).or_default();
        *row += 1;
        Vertex { step, x: MARGIN + column * COLUMN, y: MARGIN + (*row - 1) * ROW }
    };
    steps.iter().map(vertex).collect()
}

fn draw(params: &Params, plan: &[PlannedStep], states: &BTreeMap<&str, &StepState>) -> Markup {
    let scope = params.get("scope");
    let is_drawn = |step: &&PlannedStep| step.parent == scope && !matches!(step.role.as_str(), "compensation" | "guard");
    let steps: Vec<&PlannedStep> = plan.iter().filter(is_drawn).collect();
    let vertices = place(&steps[..steps.len().min(BOXES)]);
    let places: BTreeMap<&str, (usize, usize)> = vertices.iter().map(|vertex| (vertex.step.step.as_str(), (vertex.x, vertex.y))).collect();
    let width = vertices.iter().map(|vertex| vertex.x).max().unwrap_or_default() + BOX_WIDTH + MARGIN;
    let height = vertices.iter().map(|vertex| vertex.y).max().unwrap_or_default() + BOX_HEIGHT + MARGIN;
    let above = plan.iter().find(|step| step.step == scope).map(|step| step.parent.as_str());
    let link = |scope: &str| of_run(params).with("tab", "graph").with("scope", scope).link("run");
    html! {
        @if let Some(above) = above { p { "Inside of " strong { (scope) } ". " a href=(link(above)) { "Up" } } }
        @if steps.len() > BOXES { p class="unsure" { "Of " (steps.len()) " steps, the first " (BOXES) " are drawn. The table lists all of them." } }
        div class="scroll" tabindex="0" role="group" aria-label="Graph; the table of steps says the same" {
            svg class="graph" width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) } {
                @for vertex in &vertices {
                    @for from in vertex.step.needs.iter().filter_map(|need| places.get(need.as_str())) {
                        path class="edge" d=(edge(*from, (vertex.x, vertex.y))) {}
                    }
                }
                @for vertex in &vertices {
                    (vertex_box(params, vertex, states.get(vertex.step.step.as_str()).copied(), plan.iter().any(|step| step.parent == vertex.step.step)))
                }
            }
        }
    }
}

/// The line from one box to another.
fn edge((from_x, from_y): (usize, usize), (to_x, to_y): (usize, usize)) -> String {
    let (begin, end, middle) = (from_x + BOX_WIDTH, to_x, BOX_HEIGHT / 2);
    let bend = end.saturating_sub(begin) / 2;
    format!("M{begin} {}C{} {} {} {} {end} {}", from_y + middle, begin + bend, from_y + middle, end - bend, to_y + middle, to_y + middle)
}

fn vertex_box(params: &Params, vertex: &Vertex<'_>, state: Option<&StepState>, is_container: bool) -> Markup {
    let id = vertex.step.step.as_str();
    let status = state.map_or(StepStatus::Pending, StepState::status);
    let counts = state.and_then(|state| state.scope.as_ref()).filter(|scope| scope.total > 0);
    let words = match counts {
        Some(scope) if scope.failed > 0 => format!("{}/{}, {} failed", scope.succeeded, scope.total, scope.failed),
        Some(scope) => format!("{}/{} done", scope.succeeded, scope.total),
        // A step inside of a loop has a status for each item, so the box shows its kind instead.
        None if state.is_none() => vertex.step.kind.clone(),
        None => text::step_status(status).replace('_', " "),
    };
    let tone = if counts.is_some_and(|scope| scope.failed > 0) { Tone::Bad } else { step_tone(status) };
    let params = of_run(params);
    let link = if is_container { params.with("tab", "graph").with("scope", id) } else { params.with("step", id) };
    let (x, y) = (vertex.x, vertex.y);
    html! {
        a href=(link.link("run")) class=(tone.class()) {
            title { (id) ": " (vertex.step.kind) ", " (words) }
            rect class=(if is_container { "box container" } else { "box" }) x=(x) y=(y) width=(BOX_WIDTH) height=(BOX_HEIGHT) rx="6" {}
            text x=(x + 8) y=(y + 17) { (text::cut(id, NAME_MAX)) }
            text class="small" x=(x + 8) y=(y + 33) { (tone.icon()) " " (words) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(id: &str, level: u32, needs: &[&str], parent: &str) -> PlannedStep {
        let needs = needs.iter().map(|need| (*need).to_owned()).collect();
        PlannedStep { step: id.into(), level, needs, parent: parent.into(), role: "body".into(), ..PlannedStep::default() }
    }

    #[test]
    fn steps_come_after_those_that_they_need() {
        let last = PlannedStep { role: "finally".into(), ..step("report", 0, &[], "") };
        let steps = [step("build", 0, &[], ""), step("lint", 0, &[], ""), step("deploy", 1, &["build", "lint"], ""), last];
        let places: Vec<_> = place(&steps.iter().collect::<Vec<_>>()).iter().map(|vertex| (vertex.x / COLUMN, vertex.y / ROW)).collect();
        assert_eq!(places, [(0, 0), (0, 1), (1, 0), (2, 0)]);
    }

    #[test]
    fn a_container_is_one_box_with_a_link_to_its_steps() {
        let plan = [step("hosts", 0, &[], ""), step("drain", 0, &[], "hosts"), step("done", 1, &["hosts"], "")];
        let scope = v1::ScopeCounts { total: 10_000, succeeded: 9_000, failed: 3, ..v1::ScopeCounts::default() };
        let hosts = StepState { step: "hosts".into(), status: StepStatus::Running.into(), scope: Some(scope), ..StepState::default() };
        let states = BTreeMap::from([("hosts", &hosts)]);
        let text = draw(&Params::parse("id=r"), &plan, &states).into_string();
        assert_eq!((text.matches("<rect").count(), text.matches("<path").count()), (2, 1), "{text}");
        assert!(text.contains("9000/10000, 3 failed") && text.contains("run?id=r&amp;scope=hosts&amp;tab=graph"), "{text}");
        let text = draw(&Params::parse("id=r&scope=hosts"), &plan, &states).into_string();
        assert!(text.matches("<rect").count() == 1 && text.contains("drain") && text.contains(">Up<"), "{text}");
    }

    #[test]
    fn a_large_plan_is_drawn_in_part() {
        let plan: Vec<_> = (0..1000).map(|number| step(&format!("s{number}"), number, &[], "")).collect();
        let text = draw(&Params::default(), &plan, &BTreeMap::new()).into_string();
        assert_eq!(text.matches("<rect").count(), BOXES);
        assert!(text.contains("Of 1000 steps") && text.len() < 300_000, "{} bytes", text.len());
    }
}
