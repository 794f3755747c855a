//! The workflows of each load, and which tasks of a run wait for each other.

use anyhow::Context as _;
use quorus_bench_options::{Fanout, Mixed, Shape, WaitsFor};
use quorus_proto::v1::{self, step::Kind};
use quorus_sdk::Client;

use crate::{payload, random};

/// The type of all tasks.
pub(crate) const TASK_TYPE: &str = "bench";
/// The id of the `repeat` step.
const AGAIN: &str = "again";
/// How long the timer of `waiting` runs, in seconds. Longer than any measurement.
const FAR_AWAY_SECONDS: i64 = 30 * 24 * 3_600;

/// The workflows of a load. Consecutive runs use them in turn.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    plans: Vec<Plan>,
    /// Each run has an input like this one.
    input: Option<v1::Payload>,
}

#[derive(Clone, Debug)]
struct Plan {
    workflow: v1::Workflow,
    tasks: usize,
    before: Vec<Vec<usize>>,
}

/// A workflow that is applied to the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Applied {
    /// The name of the workflow.
    pub(crate) name: String,
    /// The version that the runs use.
    pub(crate) version: u64,
    /// The registry's revision after the workflow was applied. Starts pass it on, so that a node
    /// that lags behind waits for the workflow.
    pub(crate) revision: u64,
}

impl Workload {
    /// `count` tasks, one after another.
    pub(crate) fn chain(count: usize, queue: &str) -> Self {
        let before: Vec<Vec<usize>> = (0..count).map(|index| index.checked_sub(1).into_iter().collect()).collect();
        let steps = before.iter().enumerate().map(|(index, needs)| step(index, needs, task(queue))).collect();
        Self::single(format!("bench-chain-{count}"), steps, count, before)
    }

    /// The same tasks with values of `bytes` bytes. Each step receives the output of the step before.
    pub(crate) fn relay(count: usize, (shape, bytes): (Shape, usize), queue: &str) -> Self {
        let mut relay = Self::chain(count, queue);
        for plan in &mut relay.plans {
            let spec = plan.workflow.spec.get_or_insert_default();
            for (index, step) in spec.steps.iter_mut().enumerate() {
                let from = index.checked_sub(1).map_or("input".to_owned(), |before| format!("steps.{}.output", step_id(before)));
                step.with = Some(v1::Template { json: format!("\"${{{from}}}\"") });
            }
            plan.workflow.metadata.get_or_insert_default().name = format!("bench-relay-{count}");
        }
        Self { input: Some(payload::random(shape, bytes)), ..relay }
    }

    /// The same workflows, whose ended runs are removed after this time.
    pub(crate) fn kept_for(mut self, seconds: usize) -> Self {
        for plan in &mut self.plans {
            plan.workflow.spec.get_or_insert_default().retention = Some(prost_types::Duration { seconds: seconds as i64, nanos: 0 });
            plan.workflow.metadata.get_or_insert_default().name.push_str("-removed");
        }
        self
    }

    /// The same workflows, whose steps call a URL.
    pub(crate) fn calling(mut self, url: &str) -> Self {
        let steps = self.plans.iter_mut().flat_map(|plan| &mut plan.workflow.spec.get_or_insert_default().steps);
        let http = v1::HttpStep { url: url.to_owned(), allow_private: true, ..Default::default() };
        steps.for_each(|step| step.kind = Some(Kind::Http(http.clone())));
        self
    }

    /// The same workflows, whose runs all have one concurrency key.
    pub(crate) fn with_one_key(mut self, limit: u32) -> Self {
        for plan in &mut self.plans {
            let concurrency = v1::Concurrency { key: "all".to_owned(), limit, ..Default::default() };
            plan.workflow.spec.get_or_insert_default().concurrency = Some(concurrency);
        }
        self
    }

    /// One task that is repeated `count` times: a small plan with a long history.
    pub(crate) fn repeat(count: usize, queue: &str) -> Self {
        let repeat = Kind::Repeat(v1::RepeatStep {
            steps: vec![step(0, &[], task(queue))],
            until: format!("index >= {}", count - 1),
            max_iterations: u32::try_from(count).unwrap_or(u32::MAX),
            ..Default::default()
        });
        let again = v1::Step { id: AGAIN.to_owned(), kind: Some(repeat), ..Default::default() };
        let before = (0..count).map(|index| index.checked_sub(1).into_iter().collect()).collect();
        Self::single(format!("bench-repeat-{count}"), vec![again], count, before)
    }

    /// Many tasks that don't wait for each other. The time between them is no latency, so no task
    /// is listed as before another.
    pub(crate) fn fanout(fanout: Fanout, queue: &str) -> Self {
        let Fanout { items, parallel, plain, .. } = fanout;
        if plain {
            let steps = (0..items).map(|index| step(index, &[], task(queue))).collect();
            return Self::single(format!("bench-fanout-plain-{items}"), steps, items, Vec::new());
        }
        let list: Vec<String> = (0..items).map(|item| item.to_string()).collect();
        let for_each = Kind::ForEach(v1::ForEachStep {
            r#in: Some(v1::Template { json: format!("[{}]", list.join(",")) }),
            steps: vec![step(0, &[], task(queue))],
            max_parallel: parallel,
            ..Default::default()
        });
        let each = v1::Step { id: "each".to_owned(), kind: Some(for_each), ..Default::default() };
        Self::single(format!("bench-fanout-{items}-{parallel}"), vec![each], items, Vec::new())
    }

    /// Random plans, drawn from a seed.
    pub(crate) fn mixed(mixed: Mixed, queue: &str) -> Self {
        let plan = |number: usize| {
            let drawn = random::plan(mixed.seed, number, mixed.steps);
            let kind = |task_step: bool| if task_step { task(queue) } else { set() };
            let steps = drawn.iter().enumerate().map(|(index, one)| step(index, &one.needs, kind(one.task))).collect();
            let tasks = drawn.iter().filter(|step| step.task).count();
            let name = format!("bench-mixed-{}-{}-{number}", mixed.seed, mixed.steps);
            Plan { workflow: workflow(name, steps), tasks, before: random::tasks_before(&drawn) }
        };
        Self { plans: (0..mixed.plans).map(plan).collect(), input: None }
    }

    /// A run of one `set` step, which ends as soon as it starts.
    pub(crate) fn start() -> Self {
        Self::single("bench-start".to_owned(), vec![step(0, &[], set())], 0, Vec::new())
    }

    /// A run that waits during the whole measurement.
    pub(crate) fn waiting(waits_for: WaitsFor) -> Self {
        let (name, kind) = match waits_for {
            WaitsFor::Signal => ("signal", Kind::Signal(v1::SignalStep { name: "go_on".to_owned(), ..Default::default() })),
            WaitsFor::Timer => {
                let far_away = prost_types::Duration { seconds: FAR_AWAY_SECONDS, nanos: 0 };
                ("timer", Kind::Wait(v1::WaitStep { when: Some(v1::wait_step::When::For(far_away)) }))
            }
        };
        Self::single(format!("bench-waiting-{name}"), vec![step(0, &[], kind)], 0, Vec::new())
    }

    /// A run that waits until a time.
    pub(crate) fn due_at(time: std::time::SystemTime) -> Self {
        let until = v1::wait_step::When::Until(prost_types::Timestamp::from(time).to_string());
        Self::single("bench-due".to_owned(), vec![step(0, &[], Kind::Wait(v1::WaitStep { when: Some(until) }))], 0, Vec::new())
    }

    /// A run with one task, for which the load starts no worker and does not wait.
    pub(crate) fn backlog(queue: &str) -> Self {
        Self::single("bench-backlog".to_owned(), vec![step(0, &[], task(queue))], 0, Vec::new())
    }

    /// A run that waits for some seconds, if any, and then fails. So it is not counted among the runs that succeed.
    pub(crate) fn probe(seconds: i64) -> Self {
        let fail = Kind::Fail(v1::FailStep { r#type: "Probe".to_owned(), message: "as planned".to_owned() });
        let wait = Kind::Wait(v1::WaitStep { when: Some(v1::wait_step::When::For(prost_types::Duration { seconds, nanos: 0 })) });
        let steps = if seconds > 0 { vec![step(0, &[], wait), step(1, &[0], fail)] } else { vec![step(0, &[], fail)] };
        Self::single(format!("bench-probe-{seconds}"), steps, 0, Vec::new())
    }

    fn single(name: String, steps: Vec<v1::Step>, tasks: usize, before: Vec<Vec<usize>>) -> Self {
        Self { plans: vec![Plan { workflow: workflow(name, steps), tasks, before }], input: None }
    }

    /// Each run has an input like this one.
    pub(crate) fn input(&self) -> Option<v1::Payload> {
        self.input.clone()
    }

    /// The number of tasks in run `number`.
    pub(crate) fn tasks_of(&self, number: usize) -> usize {
        self.plan(number).map_or(0, |plan| plan.tasks)
    }

    /// For each step of run `number`, the tasks that it waits for. Empty if the time between steps
    /// is no latency.
    pub(crate) fn before(&self, number: usize) -> &[Vec<usize>] {
        self.plan(number).map_or(&[], |plan| &plan.before)
    }

    /// Whether a worker is needed.
    pub(crate) fn has_tasks(&self) -> bool {
        self.plans.iter().any(|plan| plan.tasks > 0)
    }

    fn plan(&self, number: usize) -> Option<&Plan> {
        self.plans.get(number % self.plans.len().max(1))
    }

    /// Applies the workflows to a namespace of the cluster.
    pub(crate) async fn apply(&self, client: &Client, namespace: &str) -> anyhow::Result<Vec<Applied>> {
        let mut applied = Vec::new();
        for plan in &self.plans {
            let name = plan.workflow.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default();
            let definition = Some(v1::apply_workflow_request::Definition::Workflow(plan.workflow.clone()));
            let request = v1::ApplyWorkflowRequest { definition, namespace: namespace.to_owned(), ..Default::default() };
            let answer = client.apply_workflow(request).await.with_context(|| format!("applying the workflow {name}"))?;
            let version = answer.workflow.map_or(0, |workflow| workflow.version);
            applied.push(Applied { name, version, revision: answer.revision });
        }
        Ok(applied)
    }
}

fn task(queue: &str) -> Kind {
    Kind::Task(v1::TaskStep { r#type: TASK_TYPE.to_owned(), queue: queue.to_owned(), ..v1::TaskStep::default() })
}

fn set() -> Kind {
    Kind::Set(v1::Template { json: "true".to_owned() })
}

fn workflow(name: String, steps: Vec<v1::Step>) -> v1::Workflow {
    v1::Workflow {
        api_version: "quorus/v1".to_owned(),
        kind: "Workflow".to_owned(),
        metadata: Some(v1::Metadata { name, ..Default::default() }),
        spec: Some(v1::WorkflowSpec { steps, ..Default::default() }),
    }
}

fn step(index: usize, needs: &[usize], kind: Kind) -> v1::Step {
    let needs = needs.iter().map(|need| v1::Need { step: step_id(*need), accept: Vec::new() }).collect();
    v1::Step { id: step_id(index), needs, kind: Some(kind), ..Default::default() }
}

fn step_id(index: usize) -> String {
    format!("s{index}")
}

/// The index from which [`step_id`] made an id. For a repeated step, the number of the iteration.
pub(crate) fn step_index(id: &str) -> Option<usize> {
    match id.strip_prefix(AGAIN) {
        Some(item) => item.strip_prefix('[')?.split_once(']')?.0.parse().ok(),
        None => id.strip_prefix('s')?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(workload: &Workload) -> Vec<v1::Step> {
        workload.plans[0].workflow.spec.clone().unwrap().steps
    }

    fn needs(steps: &[v1::Step]) -> Vec<Vec<&str>> {
        steps.iter().map(|step| step.needs.iter().map(|need| need.step.as_str()).collect()).collect()
    }

    #[test]
    fn each_step_of_a_chain_needs_the_one_before() {
        let chain = Workload::chain(3, "q");
        assert_eq!(needs(&steps(&chain)), [vec![], vec!["s0"], vec!["s1"]]);
        assert_eq!(chain.before(0), [vec![], vec![0], vec![1]]);
        assert_eq!(chain.tasks_of(5), 3);
    }

    #[test]
    fn each_step_of_a_relay_takes_what_the_one_before_gave() {
        let relay = Workload::relay(3, (Shape::Text, 10), "q");
        let with: Vec<_> = steps(&relay).into_iter().map(|step| step.with.unwrap().json).collect();
        assert_eq!(with, [r#""${input}""#, r#""${steps.s0.output}""#, r#""${steps.s1.output}""#]);
        assert_eq!(relay.input().unwrap().data.len(), 10);
    }

    #[test]
    fn the_items_of_a_fanout_go_to_the_queue_as_many_at_a_time_as_was_said() {
        let fanout = Fanout { runs: 1, items: 5, parallel: 3, plain: false, pace: Default::default() };
        let steps_of_each = steps(&Workload::fanout(fanout, "q"));
        let [v1::Step { kind: Some(Kind::ForEach(each)), .. }] = steps_of_each.as_slice() else { panic!("{steps_of_each:?}") };
        assert_eq!((each.r#in.as_ref().unwrap().json.as_str(), each.max_parallel), ("[0,1,2,3,4]", 3));
        assert!(matches!(&each.steps[0].kind, Some(Kind::Task(task)) if task.queue == "q"));
        let plain = Workload::fanout(Fanout { plain: true, ..fanout }, "q");
        assert_eq!(needs(&steps(&plain)), vec![Vec::<&str>::new(); 5]);
        assert_eq!((plain.tasks_of(0), plain.before(0).len()), (5, 0));
    }

    #[test]
    fn random_plans_take_turns_and_count_their_tasks() {
        let mixed = Workload::mixed(Mixed { runs: 1, seed: 3, plans: 4, steps: 20, pace: Default::default() }, "q");
        for (number, plan) in mixed.plans.iter().enumerate() {
            let steps = &plan.workflow.spec.as_ref().unwrap().steps;
            let tasks = steps.iter().filter(|step| matches!(step.kind, Some(Kind::Task(_)))).count();
            assert_eq!((mixed.tasks_of(number + 4), mixed.before(number).len()), (tasks, steps.len()));
        }
        assert!(mixed.has_tasks() && !Workload::start().has_tasks() && !Workload::waiting(WaitsFor::Timer).has_tasks());
    }

    #[test]
    fn a_step_is_found_by_its_id() {
        assert_eq!(step_index(&step_id(17)), Some(17));
        assert_eq!(step_index("again[12].s0"), Some(12));
        assert_eq!(step_index("each"), None);
    }
}
