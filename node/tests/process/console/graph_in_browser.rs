//! Tests the graph in a real browser.

use std::collections::BTreeSet;

use quorus_proto::v1::{self, StepStatus};
use quorus_sdk::Output;
use serde_json::{Value, json};
use thirtyfour::Key;

use crate::{
    console::{
        browser::Browser,
        in_browser::{console, must_be_accessible, node},
    },
    harness::{runs::*, *},
};

/// Measures the graph as it is drawn. An edge is named by the boxes that its ends touch, and sampled along its line.
const MEASURE: &str = "
    const zoom = document.querySelector('.graph-edges').getScreenCTM().a;
    const boxes = [...document.querySelectorAll('.graph-box')].map(box => ({box, id: box.dataset.box, at: box.getBoundingClientRect().toJSON()}));
    const has = (at, x, y, margin) => x > at.left - margin && x < at.right + margin && y > at.top - margin && y < at.bottom + margin;
    const meet = (one, other) => one.left <= other.right && other.left <= one.right && one.top <= other.bottom && other.top <= one.bottom;
    const [edges, faults, directions] = [[], [], new Set()];
    // The points of a path, at most 6 pixels apart. `getPointAtLength` would measure the path again for each of them.
    const pointsOf = path => {
        const [matrix, points] = [path.getScreenCTM(), []];
        let last;
        for (const [, command, numbers] of path.getAttribute('d').matchAll(/([A-Ya-z])([^A-Za-z]*)/g)) {
            const given = [...numbers.matchAll(/([-0-9.]+)[ ,]([-0-9.]+)/g)].map(([, x, y]) => new DOMPoint(x, y).matrixTransform(matrix));
            if (given.length !== {M: 1, L: 1, C: 3}[command]) faults.push(`${command}${numbers} is not understood`);
            const controls = (command === 'M' ? given : [last, ...given]).map(({x, y}) => ({x, y}));
            const longest = Math.max(0, ...controls.slice(1).map(({x, y}, at) => Math.hypot(x - controls[at].x, y - controls[at].y)));
            const count = Math.max(1, Math.ceil(given.length * longest / zoom / 6));
            const blend = (all, t) => all.length === 1 ? all[0] : blend(all.slice(1).map(({x, y}, at) => ({x: all[at].x * (1 - t) + x * t, y: all[at].y * (1 - t) + y * t})), t);
            for (let step = 1; step <= count; step++) points.push(blend(controls, step / count));
            last = given.at(-1);
        }
        return points;
    };
    for (const line of document.querySelectorAll('.graph-line')) {
        const points = pointsOf(line);
        const others = boxes.filter(({box}) => !box.contains(line));
        const touched = ({x, y}) => others.filter(({at}) => has(at, x, y, 2 * zoom)).map(({id}) => id).join();
        const [begin, end, tip] = [points[0], points.at(-1), pointsOf(line.nextElementSibling)[0]];
        const edge = `${touched(begin)} > ${touched(tip)}`;
        edges.push(edge);
        directions.add(tip.x - end.x > tip.y - end.y ? 'right' : 'down');
        if (Math.hypot(tip.x - end.x, tip.y - end.y) > 10 * zoom) faults.push(`${edge} does not reach its arrow`);
        const around = line.getBoundingClientRect().toJSON();
        const near = others.filter(({at}) => meet(at, around));
        for (const {x, y} of points.filter(({x, y}) => Math.hypot(x - begin.x, y - begin.y) >= 2 * zoom)) {
            for (const {id, at} of near) if (has(at, x, y, 0)) faults.push(`${edge} crosses ${id}`);
        }
    }
    for (const one of boxes) for (const other of boxes) {
        if (one.id < other.id && meet(one.at, other.at) && !one.box.contains(other.box) && !other.box.contains(one.box)) {
            faults.push(`${one.id} covers ${other.id}`);
        }
    }
    return {edges: edges.sort(), faults: [...new Set(faults)], directions: [...directions]};";

/// A workflow whose runs wait for a signal, fail after it, and undo a group.
const RELEASE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - {id: build, set: built}
    - {id: migrate, needs: [build], group: {steps: [{id: schema, set: 2}]}, compensate: {task: {type: work}}}
    - {id: checks, needs: [build], workflow: {name: checks}}
    - {id: go, needs: [migrate, checks], signal: {name: go}}
    - {id: healthy, needs: [go], fail: {type: Unhealthy, message: too many errors}}
";

const CHECKS: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: checks}
spec:
  steps:
    - {id: hosts, for_each: {in: \"${['web-1', 'web-2']}\", steps: [{id: ping, set: 1}]}}
";

/// Makes a random plan, and notes its needs and its loops.
#[derive(Default)]
struct RandomPlan {
    seed: u64,
    steps: usize,
    needs: BTreeSet<String>,
    loops: Vec<String>,
}

impl RandomPlan {
    fn below(&mut self, bound: usize) -> usize {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) as usize % bound
    }

    /// Steps with names of different lengths, of which some are containers, down to `depth`.
    fn scope(&mut self, count: usize, depth: usize) -> Vec<Value> {
        let (mut ids, mut steps) = (Vec::<String>::new(), Vec::new());
        for position in 0..count {
            self.steps += 1;
            let padding = "_long".repeat(self.below(12).saturating_sub(7));
            let id = format!("s{}{padding}", self.steps);
            let wanted = if position == 0 { 0 } else { self.below(4) };
            let needs: BTreeSet<&String> = (0..wanted).map(|_| &ids[position - 1 - self.below(position.min(40))]).collect();
            self.needs.extend(needs.iter().map(|need| format!("{need} > {id}")));
            let (mut step, inner) = (json!({"id": id, "needs": needs}), 1 + self.below(4));
            match self.below(14) {
                0 if depth > 0 => step["group"] = json!({"steps": self.scope(inner, depth - 1)}),
                1 if depth > 0 => {
                    step["for_each"] = json!({"in": "${[1, 2, 3]}", "steps": self.scope(inner, 0)});
                    self.loops.push(id.clone());
                }
                _ => step["set"] = json!(1),
            }
            ids.push(id);
            steps.push(step);
        }
        // A step can come before those that it needs.
        steps.rotate_left(self.below(count));
        steps
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs browser, axe"]
async fn the_graph_shows_exactly_the_needs_and_what_was_undone() {
    let with_runs = async {
        let cluster = node().await;
        let plans = futures::future::join_all((0..50).map(|seed| run_random_plan(&cluster, seed))).await;
        (cluster, plans)
    };
    let (browser, (cluster, plans)) = tokio::join!(Browser::start(), with_runs);
    edges_are_the_needs_and_cross_no_box(&browser, &cluster, &plans).await;
    the_view_stays_while_steps_are_undone(&browser, &cluster).await;
    assert_eq!(browser.errors().await, [""; 0]);
    browser.quit().await;
}

/// Applies a random workflow, and runs it to its end. The run has the name of the workflow.
async fn run_random_plan(cluster: &Cluster, seed: u64) -> (Value, RandomPlan) {
    let (client, mut plan) = (cluster.client(), RandomPlan { seed, ..RandomPlan::default() });
    // The last plans are too large for dagre.
    let (count, depth) = if seed < 48 { (4 + plan.below(16), 2) } else { (180, 0) };
    let (name, spec) = (format!("plan-{seed}"), json!({"steps": plan.scope(count, depth), "finally": plan.scope(2, 0)}));
    let workflow = json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec});
    start(&client, &name, &name, apply(&client, &workflow.to_string()).await).await;
    end(&client, &name).await;
    (workflow, plan)
}

async fn edges_are_the_needs_and_cross_no_box(browser: &Browser, cluster: &Cluster, plans: &[(Value, RandomPlan)]) {
    let mut directions = BTreeSet::new();
    browser.web.set_script_timeout(LONG).await.unwrap();
    browser.open(&format!("{}runs", console(cluster))).await;
    // What is hidden has the same measures, and takes no time to paint.
    browser.ask("document.body.style.visibility = 'hidden'").await;
    for (workflow, plan) in plans {
        let name = workflow["metadata"]["name"].as_str().unwrap();
        let address = json!(format!("run?id={name}&open={}", plan.loops.join(",")));
        // The page shows another address in place, as after the back button. That is faster than to load it.
        let script = format!(
            "const measure = () => {{ {MEASURE} }};
            document.addEventListener('quorus:update', function drawn() {{
                if (document.title.split(' ')[0] !== '{name}') return;
                document.removeEventListener('quorus:update', drawn);
                done(measure());
            }});
            history.pushState(null, '', {address});
            dispatchEvent(new PopStateEvent('popstate'));"
        );
        let drawn = browser.wait_for(&script).await;
        assert_eq!(drawn["faults"], json!([]), "{workflow}");
        assert_eq!(drawn["edges"], json!(plan.needs), "{workflow}");
        directions.extend(serde_json::from_value::<Vec<String>>(drawn["directions"].clone()).unwrap());
    }
    browser.ask("document.body.style.visibility = ''").await;
    assert_eq!(json!(directions), json!(["down", "right"]));

    // The search finds a step of a large plan, and Enter selects it.
    browser.click(".graph-find").await;
    browser.press("s170").await;
    browser.press(Key::Enter).await;
    let is_visible = "const head = document.querySelector('[data-box^=s170] [aria-current]'), at = head?.getBoundingClientRect();
        return Boolean(at?.height > 30 && head.contains(document.elementFromPoint(at.x + at.width / 2, at.y + at.height / 2)))";
    browser.until("the step is selected, and can be read", is_visible).await;

    // A link before the boxes leads past all of them.
    browser.tab_to("#graph-begin").await;
    browser.press(Key::Enter).await;
    browser.until("the focus is behind the boxes", "return document.activeElement.matches('.graph-pane + a')").await;
}

async fn the_view_stays_while_steps_are_undone(browser: &Browser, cluster: &Cluster) {
    let client = cluster.client();
    apply(&client, CHECKS).await;
    let _worker = work(cluster, "w", 1, &Record::default(), |_| async { Ok(Output::json(&"undone").unwrap()) });
    start(&client, "release", "r", apply(&client, RELEASE).await).await;
    until_step(&client, "r", "go", StepStatus::Awaiting).await;

    // A child run opens in place, and so does a loop in it.
    browser.open(&format!("{}run?id=r", console(cluster))).await;
    browser.click("#toggle-checks").await;
    browser.click("[data-box=checks] [data-box=hosts] [data-toggle]").await;
    let items =
        "return [...document.querySelectorAll('[data-box=hosts] .graph-item')].map(item => item.textContent).join() === 'web-1,web-2'";
    browser.until("the loop shows its items", items).await;

    let place = "return document.querySelector('[data-box=go]').getBoundingClientRect().toJSON()";
    let view = "return document.querySelector('.graph-world').style.transform";
    let fitted = browser.ask(place).await.unwrap();
    browser.click("[data-zoom=out]").await;
    assert!(browser.ask(place).await.unwrap()["width"].as_f64() < fitted["width"].as_f64());
    let chosen = browser.ask(view).await;

    let look = |id: &str| {
        format!(
            "const box = document.querySelector('[data-box={id}]'), style = getComputedStyle(box);
            return [box.querySelector('em').textContent, style.outlineStyle, getComputedStyle(box.querySelector('b')).textDecorationLine, style.color]"
        )
    };
    let succeeded = browser.ask(&look("schema")).await.unwrap();
    assert_eq!(succeeded.as_array().unwrap()[..3], ["succeeded", "solid", "none"]);
    client.signal_run(v1::SignalRunRequest { run_id: "r".into(), name: "go".into(), ..Default::default() }).await.unwrap();
    browser.until("the page shows the rollback", "return document.querySelector('[data-box=migrate] em').textContent === 'undone'").await;
    for id in ["migrate", "schema"] {
        let undone = browser.ask(&look(id)).await.unwrap();
        assert_eq!(undone.as_array().unwrap()[..3], ["undone", "dashed", "line-through"], "{id}");
        assert_ne!(undone[3], succeeded[3], "{id} is still green");
    }
    assert_eq!(browser.ask(&look("build")).await.unwrap(), succeeded, "nothing undoes this step");
    assert_eq!(browser.ask(view).await, chosen);
    must_be_accessible(browser, "the graph").await;
}
