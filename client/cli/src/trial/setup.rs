//! Decides what `quorus try` applies, which workflow it starts, and which workers that needs.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::PlannedKind;
use quorus_executors::{container, exec};
use quorus_sdk::v1;

use crate::{
    base::{Failure, Globals},
    definitions::definition::{Name, Resource},
};

/// The kinds that a run uses. The others would start more runs, send messages to people, or have no effect.
const APPLIED: [&str; 4] = ["workflow", "limit", "secret", "calendar"];

type Workers = BTreeMap<BTreeMap<String, String>, BTreeSet<String>>;

#[derive(Debug)]
pub(crate) struct Setup {
    /// The definitions, in the order in which they are applied.
    pub(crate) resources: Vec<Resource>,
    /// The workflow that is started.
    pub(crate) workflow: Name,
    /// The queues of each worker, by its labels. Steps may select different values of a label, so one worker can't serve all.
    pub(super) workers: Workers,
    /// The same for the workers that run containers.
    pub(super) container_workers: Workers,
    /// The kinds of workers, `exec` or `container`, whose queues or labels are known only when a task waits.
    pub(super) on_demand: BTreeSet<&'static str>,
    /// The most slots that a command takes.
    pub(super) slots: u32,
    /// What the person should know before the run begins.
    pub(crate) remarks: Vec<String>,
    /// A warning for each step that needs a worker of the person's own.
    pub(crate) unserved: Vec<String>,
}

impl Setup {
    /// `has_engine` is true if podman or Docker is installed.
    pub(crate) fn new(
        all: Vec<Resource>,
        wanted: Option<&str>,
        (is_dry_run, has_engine): (bool, bool),
        globals: &Globals,
    ) -> Result<Self, Failure> {
        let (resources, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|resource| APPLIED.contains(&resource.name().kind.noun));
        let workflows: Vec<&Resource> = resources.iter().filter(|resource| resource.name().kind.is_workflow()).collect();
        let first = choose(&workflows, wanted)?;
        // The workflows have copies of their templates.
        let others = others.iter().map(Resource::name).filter(|other| other.kind.name != quorus_language::TEMPLATE_KIND);
        let mut remarks: Vec<String> = others.map(|other| format!("{} {} is left out of this try", other.kind, other.name)).collect();
        let (mut workers, mut container_workers) = (Workers::new(), Workers::new());
        let (mut slots, mut on_demand, mut unserved) = (1, BTreeSet::new(), Vec::new());
        let (mut waiting, mut reached) = (vec![first], BTreeSet::from([first.name().name]));
        while let Some(Resource::Workflow { loaded, .. }) = waiting.pop() {
            for step in &loaded.plan.steps {
                let warning = |what: String| format!("warning: step `{}` of {} {what}", step.id, loaded.plan.name);
                match &step.kind {
                    PlannedKind::Task(task) if task.task_type == container::TASK_TYPE && is_dry_run && !step.read_only => {}
                    PlannedKind::Task(task) if task.task_type == container::TASK_TYPE && !has_engine => {
                        remarks.push(warning(format!(
                            "needs podman or Docker; it waits until you connect a worker on the queue `{}`",
                            task.queue
                        )));
                    }
                    PlannedKind::Task(task) if [exec::TASK_TYPE, container::TASK_TYPE].contains(&task.task_type.as_str()) => {
                        let is_command = task.task_type == exec::TASK_TYPE;
                        let (kind, workers) = if is_command { ("exec", &mut workers) } else { ("container", &mut container_workers) };
                        if task.is_routed() {
                            on_demand.insert(kind);
                        } else {
                            workers.entry(task.selectors.clone()).or_default().extend(task.queues(None).map(str::to_owned));
                        }
                        slots = task.slots.max(slots);
                    }
                    PlannedKind::Task(task) if task.builtin.is_none() => {
                        let (task_type, queue) = (&task.task_type, &task.queue);
                        unserved
                            .push(warning(format!("waits until you connect a worker for the type `{task_type}` on the queue `{queue}`")));
                    }
                    PlannedKind::Task(task) if !task.selectors.is_empty() => {
                        let labels: Vec<_> = task.selectors.iter().map(|(name, value)| format!("{name}={value}")).collect();
                        let labels = labels.join(",");
                        remarks.push(warning(format!("needs a node with the labels {labels}; give them with `-- --labels NAME=VALUE`")));
                    }
                    PlannedKind::Workflow(child) if reached.insert(child.name.clone()) => {
                        match workflows.iter().find(|workflow| workflow.name().name == child.name) {
                            Some(workflow) => waiting.push(workflow),
                            None => remarks.push(warning(format!("starts the workflow `{}`; name its file, too", child.name))),
                        }
                    }
                    _ => {}
                }
            }
        }
        let workflow = first.name().in_namespace(globals);
        Ok(Self { resources, workflow, workers, container_workers, on_demand, slots, remarks, unserved })
    }

    /// The definition of the workflow that is started.
    pub(crate) fn definition(&self) -> Option<&v1::Workflow> {
        self.resources.iter().find_map(|resource| match resource {
            Resource::Workflow { loaded, .. } if loaded.plan.name == self.workflow.name => Some(&loaded.workflow),
            _ => None,
        })
    }
}

/// The workflow with the wanted name, or else the only one that no other one starts.
fn choose<'r>(workflows: &[&'r Resource], wanted: Option<&str>) -> Result<&'r Resource, Failure> {
    let is_chosen = |workflow: &&Resource| {
        let name = workflow.name().name;
        let is_child = || workflows.iter().any(|other| other.name().name != name && other.children().contains(&name.as_str()));
        wanted.map_or_else(|| !is_child(), |wanted| wanted == name)
    };
    let chosen: Vec<&Resource> = workflows.iter().copied().filter(is_chosen).collect();
    let message = match (chosen.as_slice(), wanted) {
        ([workflow], _) => return Ok(workflow),
        _ if workflows.is_empty() => return Err(Failure::usage("there is no workflow among the definitions")),
        ([], Some(wanted)) => format!("there is no workflow `{wanted}` among the definitions"),
        _ => "there are several workflows".to_owned(),
    };
    let names: Vec<String> = workflows.iter().map(|workflow| workflow.name().name).collect();
    Err(Failure::usage(message).hint(format!("choose one with --workflow: {}", names.join(", "))))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use quorus_language::Severity;

    use super::*;
    use crate::{Cli, definitions::source};

    fn workflow(name: &str, steps: &str) -> String {
        format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{steps}]}}\n")
    }

    fn setup(documents: &[String], wanted: Option<&str>) -> Result<Setup, Failure> {
        let globals = Cli::parse_from(["quorus", "version"]).globals;
        let sources = [source::Source { name: "x.yaml".to_owned(), text: documents.join("---\n") }];
        let checked = source::check(&sources, Severity::Error, &globals);
        assert_eq!(checked.errors(), 0, "{:?}", checked.diagnostics);
        Setup::new(checked.resources, wanted, (false, true), &globals)
    }

    #[test]
    fn the_workflow_that_no_other_one_starts_is_tried() {
        let (child, parent) = (workflow("child", "{id: a, set: 1}"), workflow("parent", "{id: a, workflow: {name: child}}"));
        let mut documents = vec![child, parent];
        assert_eq!(setup(&documents, None).unwrap().workflow.name, "parent");
        assert_eq!(setup(&documents, Some("child")).unwrap().workflow.name, "child");
        assert!(setup(&documents, Some("chlid")).unwrap_err().text().ends_with("--workflow: child, parent"));
        documents.push(workflow("other", "{id: a, set: 1}"));
        assert_eq!(setup(&documents, None).unwrap_err().message(), "there are several workflows");
    }

    #[test]
    fn every_command_of_the_workflow_and_its_children_has_a_worker() {
        let exec = |id: &str, task: &str| format!("{{id: {id}, task: {{type: exec, {task}}}, with: {{command: 'true'}}}}");
        let steps = [exec("a", "queue: ci"), exec("b", "selectors: {os: linux}"), "{id: c, workflow: {name: child}}".to_owned()];
        let child = workflow("child", &exec("a", "pools: [{queue: spot}, {queue: fixed}]"));
        let setup = setup(&[workflow("parent", &steps.join(", ")), child], None).unwrap();
        let workers: Vec<_> = setup.workers.iter().map(|(labels, queues)| format!("{labels:?} {queues:?}")).collect();
        assert_eq!(workers, [r#"{} {"ci", "fixed", "spot"}"#, r#"{"os": "linux"} {"default"}"#]);
        assert_eq!(setup.remarks, [""; 0]);
    }

    #[test]
    fn what_will_not_work_is_said_beforehand() {
        let schedule = "api_version: quorus/v1\nkind: Schedule\nmetadata: {name: often}\nspec: {every: 1m, run: {workflow: x}}\n";
        let documents = [workflow("x", "{id: a, task: {type: db.migrate}}, {id: b, workflow: {name: absent}}"), schedule.to_owned()];
        let setup = setup(&documents, None).unwrap();
        assert_eq!((setup.resources.len(), setup.remarks.len(), setup.unserved.len()), (1, 2, 1));
        for (remark, part) in setup.remarks.iter().chain(&setup.unserved).zip(["schedule often is left out", "`absent`", "`db.migrate`"]) {
            assert!(remark.contains(part), "{remark}");
        }
    }
}
