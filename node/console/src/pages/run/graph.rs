//! Reads what the graph of a run shows: the plan, and the contents of open loops and child runs.

use futures::future::{BoxFuture, join_all};
use maud::{Markup, html};
use quorus_proto::v1::{self, StepState};
use tonic::{Code, Status};

use super::{Subject, items, selection::Selected, story::undone, whole, workflow};
use crate::{
    answer::Refusal,
    graph::{self, Content, Opened, Outline, Progress, is_loop, items::IN_BOX_MAX},
    params::Params,
    visitor::Visitor,
};

/// Draws a run that has its steps. With the parameter `items`, shows the items of that loop in place of the graph.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>, run: &v1::Run) -> Result<Markup, Refusal> {
    let plan = plan(visitor, subject, run).await;
    let outline = Outline::new(plan.as_deref().unwrap_or_default());
    let mut progress = Progress::new(run, &outline, undone(run));
    if !params.get("items").is_empty() {
        return items::view(visitor, params, subject, run, &progress).await;
    }
    if let Err(status) = &plan {
        return Ok(html! { p id="no-graph" class="empty" data-live { "The graph can't be shown: " (status.message()) } });
    }
    let opened = Opened::new(params, &outline);
    let reader = Reader { visitor, params, opened: &opened };
    let (contents, in_item) = tokio::join!(reader.contents(subject, run, ""), reader.in_selected_item(subject, run));
    progress.contents.extend(contents);
    progress.add(&in_item);
    Ok(graph::run(params, &progress, &opened))
}

/// Reads the plan of the workflow version that the run uses.
pub(super) async fn plan(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Vec<v1::PlannedStep>, Status> {
    let explain = |status: Status| if status.code() == Code::NotFound { Status::not_found("the workflow was deleted") } else { status };
    let definition = workflow(visitor, subject, run).await.map_err(explain)?.map(v1::plan_workflow_request::Definition::Workflow);
    let planned = visitor.api.workflows().plan_workflow(v1::PlanWorkflowRequest { definition, input: None }).await?.into_inner();
    match planned.problems.first().filter(|_| planned.steps.is_empty()) {
        Some(problem) => Err(Status::failed_precondition(&problem.message)),
        None if planned.steps_left_out > 0 => Err(Status::out_of_range("the plan does not fit into one response")),
        None => Ok(planned.steps),
    }
}

struct Reader<'r> {
    visitor: &'r Visitor,
    params: &'r Params,
    opened: &'r Opened,
}

impl Reader<'_> {
    /// The steps of the selected item. If they can't be read, their boxes have no state, and the panel says why.
    async fn in_selected_item(&self, subject: &Subject<'_>, run: &v1::Run) -> Vec<StepState> {
        let selected = Selected::read(self.visitor, subject, run, self.params.get("step"), |_| false).await;
        selected.ok().flatten().map(|selected| selected.in_item).unwrap_or_default()
    }

    /// Reads the open loops and child runs of a run, whose keys begin with `keys`.
    async fn contents<'s>(&self, subject: &Subject<'_>, run: &'s v1::Run, keys: &str) -> Vec<(&'s str, Content)> {
        let mut reads = Vec::new();
        for step in run.steps.iter().filter(|step| step.child.is_some() || (is_loop(&step.kind) && step.scope.is_some())) {
            let key = format!("{keys}{}", step.step);
            if self.opened.has(&key) {
                reads.push(self.content(subject, step, key));
            }
        }
        join_all(reads).await
    }

    async fn content<'s>(&self, subject: &Subject<'_>, step: &'s StepState, key: String) -> (&'s str, Content) {
        let content = match &step.child {
            Some(child) => self.child(subject.namespace, child, &key).await,
            // One more than fit shows that they don't all fit.
            None => items::read(self.visitor, subject, &step.step, "", IN_BOX_MAX + 1).await.map(|page| Content::Items(page.items)),
        };
        (&step.step, content.unwrap_or_else(|status| Content::Missing(status.message().to_owned())))
    }

    fn child<'c>(&'c self, namespace: &'c str, child: &'c v1::ChildState, key: &'c str) -> BoxFuture<'c, Result<Content, Status>> {
        Box::pin(async move {
            let subject = Subject { namespace, run_id: &child.run_id, run_uid: child.run_uid.clone() };
            let run = whole(self.visitor, &subject).await.map_err(|_| Status::unavailable("Can't be read. Its page says why."))?;
            let plan = plan(self.visitor, &subject, &run).await?;
            let outline = Outline::new(&plan);
            let mut progress = Progress::new(&run, &outline, undone(&run));
            progress.contents.extend(self.contents(&subject, &run, &format!("{key}/")).await);
            Ok(graph::child(self.params, &progress, self.opened, key))
        })
    }
}
