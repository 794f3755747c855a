//! The part of a run that its first event records, and that never changes.

use std::collections::BTreeMap;

use crate::{Millis, Payload, Principal, RunUid, StepId, Timestamp};

/// The part of a run that never changes after its start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunInfo {
    /// Namespace of the run.
    pub namespace: String,
    /// Id within the namespace. May be reused after the run has ended.
    pub run_id: String,
    /// Unique id of this run, which is never reused.
    pub uid: RunUid,
    /// Name of the workflow.
    pub workflow: String,
    /// Version of the workflow.
    pub version: u64,
    /// SHA-256 of the definition that the plan is made from.
    pub digest: [u8; 32],
    /// Input of the run.
    pub input: Payload,
    /// Labels of the workflow and of the start request.
    pub labels: BTreeMap<String, String>,
    /// Who started the run.
    pub principal: Principal,
    /// Id of the start request. A repeated request finds this run instead of starting another one.
    pub request_id: String,
    /// W3C trace context of the start request.
    pub traceparent: String,
    /// W3C trace state of the start request.
    pub tracestate: String,
    /// Number of steps in the plan.
    pub steps_total: u32,
    /// When the run times out.
    pub deadline: Option<Timestamp>,
    /// How long the run is kept after its end. `None` if the definition does not say.
    pub retention: Option<Millis>,
    /// The parent run, if this is a child run.
    pub parent: Option<Parent>,
    /// Who started the first ancestor of a child run. `None` for a run without a parent.
    pub root_principal: Option<Principal>,
    /// The place of a child run below the runs that started it. Since format 4.
    pub ancestry: Option<Box<crate::Ancestry>>,
    /// Versions of the workflows that the steps start, fixed when this run was started.
    pub pinned: BTreeMap<String, u64>,
    /// The time by which the run should be done. `None` if the definition has no `expect`.
    pub expected_by: Option<Timestamp>,
    /// True for a dry run, which executes only steps that change nothing. Since format 4.
    pub dry_run: bool,
    /// What the idempotency keys are derived from. `None` means the uid. Since format 6.
    pub key_seed: Option<crate::KeySeed>,
    /// How often the cluster had been restored or recovered when the run, or its first ancestor, was started. If that has happened
    /// again since, steps may have been executed without a record. Since format 6.
    pub restores: u32,
    /// True if the index entries of the run's timers have its namespace. Since format 6.
    pub timers_have_namespace: bool,
    /// The time limits of first attempts, for the steps with `attempt_timeout_times_usual` whose usual duration was known at the
    /// start. Since format 6.
    pub learned_timeouts: BTreeMap<String, Millis>,
}

impl RunInfo {
    /// The person or service that started the run, or the first ancestor of a child run.
    pub fn starter(&self) -> &Principal {
        self.root_principal.as_ref().unwrap_or(&self.principal)
    }

    /// The item of the parent run that this run repeats, as its container and number. `None` for
    /// all other runs.
    pub fn redrives(&self) -> Option<(StepId, u32)> {
        StepId::from(self.parent.as_ref()?.step.as_str()).as_item()
    }
}

/// The run that started a child run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parent {
    /// Namespace of the parent run.
    pub namespace: String,
    /// Run id of the parent run.
    pub run_id: String,
    /// Unique id of the parent run.
    pub uid: RunUid,
    /// The parent's step that waits for the child run.
    pub step: String,
}
