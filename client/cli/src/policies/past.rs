//! Reads past runs from the cluster, and lets policies judge their starts and steps.
//!
//! Invariant: a subject is judged with the values that the cluster had, or it is reported as not judged.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorus_engine::{
    Ancestry, ENCRYPTED_MARKER, Payload, Plan, PolicyPoint, PolicySubject, PolicyVerdict, Principal, REDACTED, Route, Run, RunInfo, StepId,
    Timestamp,
};
use quorus_sdk::{
    Client,
    v1::{self, EventType},
};
use serde_json::Value;

use super::{
    files::timestamp,
    findings::{Findings, Place},
};
use crate::base::Failure;

/// Number of events in a page. Nodes return no more.
const EVENTS: u32 = 1000;
/// A version that was applied this much later than a run began is not that of the run. The clocks of nodes differ less.
const CLOCKS_DIFFER_MS: i64 = 5000;

/// The events of a run that policies judge.
#[derive(Debug, Default)]
struct History {
    started: v1::HistoryEvent,
    /// The first event of each generation of a task. It has the input. Compensations are left out, because they are never denied.
    begun: Vec<v1::HistoryEvent>,
    /// The tasks whose current generation has begun.
    open: BTreeSet<String>,
    /// The tasks that a policy has denied, each with the sequence of the event that began its generation.
    denied: BTreeSet<(String, u64)>,
    /// For each step: the sequence of the last event that began a new generation.
    reopened: BTreeMap<String, u64>,
    is_migrated: bool,
}

impl History {
    fn add(&mut self, event: v1::HistoryEvent) {
        match event.r#type() {
            EventType::RunStarted => self.started = event,
            EventType::RunMigrated => self.is_migrated = true,
            EventType::StepReopened => {
                self.open.remove(&event.step);
                self.reopened.insert(event.step, event.sequence);
            }
            EventType::StepQueued | EventType::StepLeased => {
                let is_first = self.open.insert(event.step.clone());
                if is_first && !StepId::from(event.step.as_str()).is_undoing() {
                    self.begun.push(event);
                }
            }
            _ if event.violation.as_ref().is_some_and(|violation| violation.verdict == PolicyVerdict::Denied.name()) => {
                let since = self.reopened.get(&event.step).copied().unwrap_or_default();
                self.denied.insert((event.step, since));
            }
            _ => {}
        }
    }
}

/// The plan of a version of a workflow, and when that was applied.
type Version = (Arc<Plan>, Timestamp);
/// The history, the plan and the depth of a run, or why the run can't be judged.
type Read = Result<(History, Arc<Plan>, u32), &'static str>;

/// Reads runs, and keeps what several of them share.
pub(super) struct Past<'c> {
    client: &'c Client,
    /// By workflow and version. `None` if the cluster no longer has it.
    plans: BTreeMap<(String, u64), Option<Version>>,
    /// The depth of each parent, by its uid.
    depths: BTreeMap<String, u32>,
}

impl<'c> Past<'c> {
    pub(super) fn new(client: &'c Client) -> Self {
        Self { client, plans: BTreeMap::new(), depths: BTreeMap::new() }
    }

    /// Judges the start and the steps of a run from a list.
    pub(super) async fn judge(&mut self, listed: &v1::Run, findings: &mut Findings) -> Result<(), Failure> {
        let id = listed.run_id.as_str();
        let (history, plan, depth) = match self.read(listed, findings).await? {
            Ok(read) => read,
            Err(reason) => {
                findings.skip(reason, id);
                return Ok(());
            }
        };
        let (input, hides_input) = self.value(history.started.payload).await?;
        let info = RunInfo {
            namespace: listed.namespace.clone(),
            run_id: listed.run_id.clone(),
            workflow: listed.workflow.clone(),
            version: listed.workflow_version,
            input: input.unwrap_or_default(),
            labels: listed.labels.clone(),
            // A child run has the principal of its parent.
            principal: principal(history.started.principal),
            ancestry: Some(Box::new(Ancestry { depth, ..Ancestry::default() })),
            ..RunInfo::default()
        };
        let run = Run::new(info, plan);
        let place = Place { workflow: &listed.workflow, step: "", example: id, has_hidden_values: hides_input };
        if findings.has(PolicyPoint::Start) {
            findings.judge(&PolicySubject::Start { run: &run }, timestamp(history.started.time.as_ref()), place);
        }
        if !findings.has(PolicyPoint::Step) {
            return Ok(());
        }
        for event in history.begun {
            let step = StepId::from(event.step.as_str());
            let (input, hides) = self.value(event.payload).await?;
            let place = Place { step: step.planned(), has_hidden_values: hides_input || hides, ..place };
            let route = Some(Route { queues: event.queues, selectors: event.selectors }).filter(|route| *route != Route::default());
            let subject = PolicySubject::Step { run: &run, step: &step, input: input.as_ref(), route: route.as_ref() };
            findings.judge(&subject, timestamp(event.time.as_ref()), place);
        }
        for _ in &history.denied {
            findings.skip("a policy has denied the step, so the history does not have its input", id);
        }
        Ok(())
    }

    async fn read(&mut self, run: &v1::Run, findings: &Findings) -> Result<Read, Failure> {
        let Some(history) = self.history(run).await? else { return Ok(Err("the run was removed meanwhile")) };
        if history.started.dry_run {
            return Ok(Err("the run is a dry run"));
        }
        if history.is_migrated {
            return Ok(Err("the run was migrated, and its history does not say with which version it began"));
        }
        let began = timestamp(history.started.time.as_ref());
        let Some((plan, _)) = self.plan(run).await?.filter(|(_, applied)| applied.0 <= began.0.saturating_add(CLOCKS_DIFFER_MS)) else {
            return Ok(Err("the workflow of the run was deleted"));
        };
        let depth = if findings.mentions("depth") { self.depth(run).await? } else { Some(0) };
        Ok(depth.map(|depth| (history, plan, depth)).ok_or("a run above the run was removed, so `run.depth` is not known"))
    }

    /// `None` if the run no longer exists.
    async fn history(&self, run: &v1::Run) -> Result<Option<History>, Failure> {
        let (run_id, run_uid) = (run.run_id.clone(), run.run_uid.clone());
        let mut request = v1::GetRunHistoryRequest { run_id, run_uid, page_size: EVENTS, ..Default::default() };
        let mut history = History::default();
        loop {
            let page = match self.client.run_history(request.clone()).await {
                Ok(page) => page,
                Err(error) if error.reason() == "RUN_NOT_FOUND" => return Ok(None),
                Err(error) => return Err(error.into()),
            };
            page.events.into_iter().for_each(|event| history.add(event));
            if page.next_page_token.is_empty() {
                return Ok(Some(history));
            }
            request.page_token = page.next_page_token;
        }
    }

    async fn plan(&mut self, run: &v1::Run) -> Result<Option<Version>, Failure> {
        let key = (run.workflow.clone(), run.workflow_version);
        if let Some(known) = self.plans.get(&key) {
            return Ok(known.clone());
        }
        let request = v1::GetWorkflowRequest { name: run.workflow.clone(), version: run.workflow_version, ..Default::default() };
        let plan = match self.client.get_workflow(request).await {
            Ok(stored) => Some((Arc::new(plan_of(&stored)?), timestamp(stored.applied_at.as_ref()))),
            Err(error) if error.api().is_some_and(|api| api.code == tonic::Code::NotFound) => None,
            Err(error) => return Err(error.into()),
        };
        self.plans.insert(key, plan.clone());
        Ok(plan)
    }

    /// The number of runs above a run. `None` if one of them no longer exists.
    async fn depth(&mut self, run: &v1::Run) -> Result<Option<u32>, Failure> {
        // The uids of the runs above whose depth is not known yet, the nearest first.
        let mut above = Vec::new();
        let mut next = run.parent.clone();
        let mut depth = 0;
        while let Some(v1::RunParent { namespace, run_id, run_uid, .. }) = next.take() {
            if let Some(known) = self.depths.get(&run_uid) {
                depth = known + 1;
                break;
            }
            above.push(run_uid.clone());
            next = match self.client.run_outline(v1::GetRunRequest { namespace, run_id, run_uid, ..Default::default() }).await {
                Ok(parent) => parent.parent,
                Err(error) if error.reason() == "RUN_NOT_FOUND" => return Ok(None),
                Err(error) => return Err(error.into()),
            };
        }
        for uid in above.into_iter().rev() {
            self.depths.insert(uid, depth);
            depth += 1;
        }
        Ok(Some(depth))
    }

    /// Fetches a value of the history. The flag is true if some of it is hidden.
    async fn value(&self, payload: Option<v1::Payload>) -> Result<(Option<Payload>, bool), Failure> {
        let Some(payload) = payload else { return Ok((None, false)) };
        let (payload, is_hidden) = match self.client.payload(payload).await {
            Ok(v1::Payload { data, encoding }) => without_hidden_values(Payload { data, encoding }),
            Err(error) if error.reason() == "PAYLOAD_NOT_FOUND" => (unreadable(), true),
            Err(error) => return Err(error.into()),
        };
        Ok((Some(payload), is_hidden))
    }
}

/// Plans a workflow that the cluster has.
pub(super) fn plan_of(stored: &v1::WorkflowVersion) -> Result<Plan, Failure> {
    let workflow = stored.workflow.clone().unwrap_or_default();
    let (plan, problems) = quorus_language::check(&workflow);
    plan.ok_or_else(|| {
        let name = workflow.metadata.map(|metadata| metadata.name).unwrap_or_default();
        let cause = problems.into_iter().find(|problem| !problem.warning).map(|problem| problem.message).unwrap_or_default();
        Failure::error(format!("this program can't read version {} of workflow {name}: {cause}", stored.version))
            .hint("use the version of `quorus` that the nodes have")
    })
}

pub(super) fn principal(principal: Option<v1::Principal>) -> Principal {
    let v1::Principal { subject, roles, issuer, verified, poster } = principal.unwrap_or_default();
    Principal { subject, roles, issuer, verified, poster }
}

/// A payload that is not JSON. No condition that reads it has a value.
fn unreadable() -> Payload {
    Payload { data: REDACTED.into(), encoding: String::new() }
}

/// Replaces the hidden parts of a value, so that conditions don't take the text [`REDACTED`] for them. The flag is true if
/// there are any.
fn without_hidden_values(payload: Payload) -> (Payload, bool) {
    /// An encrypted value exists, but no condition can compute with it.
    fn replace(value: &mut Value) -> usize {
        match value {
            Value::String(text) if text == REDACTED => {
                *text = format!("{ENCRYPTED_MARKER}hidden:}}}}");
                1
            }
            Value::Array(elements) => elements.iter_mut().map(replace).sum(),
            Value::Object(members) => members.values_mut().map(replace).sum(),
            _ => 0,
        }
    }
    let Ok(mut value) = serde_json::from_slice::<Value>(&payload.data) else { return (payload, false) };
    if value == REDACTED {
        return (unreadable(), true);
    }
    if replace(&mut value) == 0 { (payload, false) } else { (Payload::json(&value), true) }
}

#[cfg(test)]
mod tests {
    use quorus_engine::{Policy, PolicyDefinition, PolicyException};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_task_is_judged_once_in_each_generation_and_a_compensation_never() {
        use EventType::{PolicyViolated, StepLeased, StepQueued, StepReopened};
        let events = [
            (StepQueued, "a"),
            (StepLeased, "a"),
            (StepLeased, "a"),
            (PolicyViolated, "b"),
            (PolicyViolated, "b"),
            (StepLeased, "a:compensate"),
            (StepReopened, "a"),
            (StepLeased, "a"),
        ];
        let mut history = History::default();
        for (sequence, (kind, step)) in (1..).zip(events) {
            let violation = (kind == PolicyViolated).then(|| v1::PolicyViolation { verdict: "denied".to_owned(), ..Default::default() });
            history.add(v1::HistoryEvent { sequence, r#type: kind.into(), step: step.to_owned(), violation, ..Default::default() });
        }
        assert_eq!(history.begun.iter().map(|event| event.sequence).collect::<Vec<_>>(), [1, 8]);
        assert_eq!(history.denied.len(), 1, "two policies have denied one step");
    }

    /// How often a policy at `start` allows, denies, and can't judge a run whose input the API shows like this.
    fn verdicts(require: &str, shown: &Value) -> [usize; 3] {
        verdicts_with_exceptions(require, &[], shown)
    }

    fn verdicts_with_exceptions(require: &str, exceptions: &[&str], shown: &Value) -> [usize; 3] {
        let exception = |when: &&str| PolicyException { when: (*when).to_owned(), until: Timestamp(i64::MAX), reason: String::new() };
        let except = exceptions.iter().map(exception).collect();
        let text = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: w}\nspec: {steps: [{id: a, set: 1}]}\n";
        let (input, has_hidden_values) = without_hidden_values(Payload::json(shown));
        let run = Run::new(RunInfo { input, ..RunInfo::default() }, quorus_language::load(text, "w.yaml").unwrap().plan);
        let definition = PolicyDefinition { at: PolicyPoint::Start, require: require.to_owned(), except, ..PolicyDefinition::default() };
        let mut findings = Findings::new(&[Policy::new(definition)]);
        findings.judge(
            &PolicySubject::Start { run: &run },
            Timestamp(0),
            Place { workflow: "w", step: "", example: "r", has_hidden_values },
        );
        let found = findings.value();
        let listed = |name: &str| found[name].as_array().unwrap().len();
        [usize::from(found["policies"][0]["allowed"] == 1), listed("denials"), listed("not_judged")]
    }

    #[test]
    fn a_hidden_value_is_neither_allowed_nor_denied() {
        let (allowed, denied, not_judged) = ([1, 0, 0], [0, 1, 0], [0, 0, 1]);
        let partly = json!({"user": "root", "password": "[redacted]"});
        assert_eq!(verdicts("input.password != 'secret'", &partly), not_judged);
        assert_eq!(verdicts("has(input.password)", &partly), allowed);
        assert_eq!(verdicts("input.user != 'root'", &partly), denied);
        assert_eq!(verdicts("!has(input.password)", &json!("[redacted]")), not_judged);
        assert_eq!(verdicts("run.depth == 0", &json!("[redacted]")), allowed);
        assert_eq!(verdicts("input.password != 'secret'", &json!({})), denied, "a value that is missing is not hidden");
    }

    #[test]
    fn a_violation_is_not_judged_if_its_exception_reads_a_hidden_value() {
        let (excepted, denied, not_judged) = ([0, 0, 0], [0, 1, 0], [0, 0, 1]);
        let partly = json!({"user": "root", "ticket": "[redacted]"});
        let of = |exceptions: &[&str]| verdicts_with_exceptions("input.user != 'root'", exceptions, &partly);
        assert_eq!(of(&["input.ticket == 'SEC-1'"]), not_judged);
        assert_eq!(of(&["input.ticket == 'SEC-1'", "input.user == 'root'"]), excepted);
        assert_eq!(of(&["input.user == 'ada'"]), denied);
        assert_eq!(of(&["run.labels.ticket == 'SEC-1'"]), denied, "a label that is missing is not hidden");
        assert_eq!(verdicts_with_exceptions("false", &["input.ticket == 'SEC-1'"], &json!({})), denied);
    }
}
