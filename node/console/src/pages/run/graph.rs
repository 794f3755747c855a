//! Reads what the graph of a run shows: the contents of open loops and child runs.

use futures::future::{BoxFuture, join_all};
use maud::{Html, html};
use quorus_proto::v1::{self, StepState};
use tonic::Status;

use super::{Subject, definition::Definition, items, selection::Selected, whole};
use crate::{
    answer::Refusal,
    graph::{self, Content, Opened, Outline, Progress, has_begun, is_loop, items::IN_BOX_MAX},
    params::Params,
    visitor::Visitor,
};

/// Draws a run that has its steps. With the parameter `items`, shows the items of that loop in place of the graph.
pub(super) async fn view(
    visitor: &Visitor,
    params: &Params,
    subject: &Subject<'_>,
    run: &v1::Run,
    definition: Result<&Definition, &Status>,
) -> Result<Html, Refusal> {
    let outline = Outline::new(definition.map(|definition| definition.steps.as_slice()).unwrap_or_default());
    if !params.get("items").is_empty() {
        return items::view(visitor, params, subject, run, &Progress::new(run, &outline, &[])).await;
    }
    if let Err(status) = definition {
        return Ok(html! { p id="no-graph" class="empty" data-live { "The graph can't be shown: " (status.message()) } });
    }
    // If the steps of the selected item can't be read, their boxes have no state, and the panel says why.
    let selected = Selected::read(visitor, subject, run, params.get("step"), |_| false).await.ok().flatten();
    let unlisted = selected.map(|selected| selected.unlisted()).unwrap_or_default();
    let opened = Opened::new(params, &outline);
    let mut progress = Progress::new(run, &outline, &unlisted);
    let reader = Reader { visitor, params, opened: &opened };
    let contents = reader.contents(subject, progress.beginning_with("").collect(), "").await;
    progress.contents.extend(contents);
    Ok(graph::run(params, &progress, &opened))
}

struct Reader<'r> {
    visitor: &'r Visitor,
    params: &'r Params,
    opened: &'r Opened,
}

impl Reader<'_> {
    /// Reads the open loops and child runs among these steps, whose keys begin with `keys`.
    async fn contents<'s>(&self, subject: &Subject<'_>, steps: Vec<&'s StepState>, keys: &str) -> Vec<(&'s str, Content)> {
        let mut reads = Vec::new();
        for step in steps.into_iter().filter(|step| step.child.is_some() || (is_loop(&step.kind) && has_begun(step))) {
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
            None => subject.items(self.visitor, &step.step, "", IN_BOX_MAX + 1).await.map(|page| Content::Items(page.items)),
        };
        (&step.step, content.unwrap_or_else(|status| Content::Missing(status.message().to_owned())))
    }

    fn child<'c>(&'c self, namespace: &'c str, child: &'c v1::ChildState, key: &'c str) -> BoxFuture<'c, Result<Content, Status>> {
        Box::pin(async move {
            let subject = Subject { namespace, run_id: &child.run_id, run_uid: child.run_uid.clone() };
            let run = whole(self.visitor, &subject).await.map_err(|_| Status::unavailable("Can't be read. Its page says why."))?;
            let plan = Definition::read(self.visitor, &subject, &run).await?.steps;
            let outline = Outline::new(&plan);
            let mut progress = Progress::new(&run, &outline, &[]);
            progress.contents.extend(self.contents(&subject, run.steps.iter().collect(), &format!("{key}/")).await);
            Ok(graph::child(self.params, &progress, self.opened, key))
        })
    }
}
