//! Plays the test vectors that `docs/design/leases.md` describes. Workers in other languages can be
//! tested with the same file.

use std::time::Duration;

use bytes::Bytes;
use quorus_lease::{Action, Leases, Moment, StopReason};
use quorus_proto::v1::{CancelTask, CheckpointRefused, HeartbeatAck, OutcomeAck, Payload, Task, TaskOutcome, task_outcome, work_request};
use serde::Deserialize;

const VECTORS: &str = include_str!("../../../../client/conformance/vectors/leases.json");

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Vectors {
    lease_ms: u64,
    heartbeat_interval_ms: u64,
    vectors: Vec<Vector>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Vector {
    name: String,
    steps: Vec<Step>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    at_ms: u64,
    /// `None`: only time has passed.
    input: Option<Input>,
    actions: Vec<Expected>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Input {
    Registered,
    RegisteredWith {
        lease_ms: u64,
        heartbeat_interval_ms: u64,
    },
    Disconnected,
    Task {
        lease: String,
    },
    HeartbeatAck {
        id: u64,
        #[serde(default)]
        renewed: Vec<String>,
        #[serde(default)]
        lost: Vec<String>,
    },
    OutcomeAck {
        lease: String,
    },
    Cancel {
        lease: String,
        grace_ms: u64,
    },
    CheckpointRefused {
        lease: String,
        heartbeat_id: u64,
    },
    Ended {
        lease: String,
    },
    Checkpoint {
        lease: String,
        number: u64,
    },
}

/// An [`Action`], without what the vectors leave out.
#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Expected {
    Start {
        lease: String,
    },
    SendHeartbeat {
        id: u64,
        leases: Vec<String>,
        #[serde(default)]
        checkpoints: Vec<String>,
    },
    SendOutcome {
        lease: String,
        result: String,
    },
    Cancel {
        lease: String,
        grace_ms: u128,
    },
    Stop {
        lease: String,
        grace_ms: u128,
        why: String,
    },
    Committed {
        lease: String,
        number: u64,
    },
    Refused {
        lease: String,
        number: u64,
    },
    LeaveNode,
}

impl From<Action> for Expected {
    fn from(action: Action) -> Self {
        match action {
            Action::Start(task) => Self::Start { lease: text(&task.lease) },
            Action::Send(request) => Self::sent(request.message),
            Action::Cancel { lease, grace, .. } => Self::Cancel { lease: text(&lease), grace_ms: grace.as_millis() },
            Action::Stop { lease, grace, why } => {
                let why = match why {
                    StopReason::Lost => "lost",
                    StopReason::Deadline => "deadline",
                };
                Self::Stop { lease: text(&lease), grace_ms: grace.as_millis(), why: why.to_owned() }
            }
            Action::Committed { lease, number } => Self::Committed { lease: text(&lease), number },
            Action::Refused { lease, number, .. } => Self::Refused { lease: text(&lease), number },
            Action::LeaveNode => Self::LeaveNode,
            Action::Postponed { .. } => panic!("no vector has a large outcome"),
        }
    }
}

impl Expected {
    fn sent(message: Option<work_request::Message>) -> Self {
        match message {
            Some(work_request::Message::Heartbeat(beat)) => {
                let with_checkpoint = beat.progress.iter().filter(|progress| progress.checkpoint.is_some());
                let checkpoints = with_checkpoint.map(|progress| text(&progress.lease)).collect();
                Self::SendHeartbeat { id: beat.id, leases: beat.leases.iter().map(text).collect(), checkpoints }
            }
            Some(work_request::Message::Outcome(outcome)) => {
                let result = match outcome.result {
                    Some(task_outcome::Result::Succeeded(_)) => "succeeded",
                    Some(task_outcome::Result::Released(_)) => "released",
                    other => panic!("no vector has such a result: {other:?}"),
                };
                Self::SendOutcome { lease: text(&outcome.lease), result: result.to_owned() }
            }
            other => panic!("leases need no such message: {other:?}"),
        }
    }
}

fn text(lease: &Bytes) -> String {
    String::from_utf8_lossy(lease).into_owned()
}

fn names(leases: Vec<String>) -> Vec<Bytes> {
    leases.into_iter().map(Bytes::from).collect()
}

#[test]
fn the_rules_give_the_actions_of_the_vectors() {
    let vectors: Vectors = serde_json::from_str(VECTORS).unwrap();
    let (lease_time, interval) = (Duration::from_millis(vectors.lease_ms), Duration::from_millis(vectors.heartbeat_interval_ms));
    for Vector { name, steps } in vectors.vectors {
        let mut leases = Leases::default();
        leases.registered(Moment::ZERO, lease_time, interval);
        for Step { at_ms, input, actions: expected } in steps {
            let now = Duration::from_millis(at_ms);
            while let Some(tick) = leases.next_tick().filter(|tick| *tick < now) {
                assert_eq!(leases.tick(tick), [], "{name}: the vector has no action at {tick:?}");
            }
            let actions = match input {
                None => leases.tick(now),
                Some(Input::Registered) => leases.registered(now, lease_time, interval),
                Some(Input::RegisteredWith { lease_ms, heartbeat_interval_ms }) => {
                    leases.registered(now, Duration::from_millis(lease_ms), Duration::from_millis(heartbeat_interval_ms))
                }
                Some(Input::Disconnected) => {
                    leases.disconnected();
                    Vec::new()
                }
                Some(Input::Task { lease }) => leases.task(now, Task { lease: lease.into(), ..Task::default() }),
                Some(Input::HeartbeatAck { id, renewed, lost }) => {
                    leases.heartbeat_ack(now, HeartbeatAck { id, renewed: names(renewed), lost: names(lost) })
                }
                Some(Input::OutcomeAck { lease }) => {
                    leases.outcome_ack(&OutcomeAck { lease: lease.into(), accepted: true, ..OutcomeAck::default() });
                    Vec::new()
                }
                Some(Input::Cancel { lease, grace_ms }) => {
                    leases.cancel(now, CancelTask { lease: lease.into(), grace_ms, ..CancelTask::default() })
                }
                Some(Input::CheckpointRefused { lease, heartbeat_id }) => {
                    leases.checkpoint_refused(CheckpointRefused { lease: lease.into(), heartbeat_id, ..CheckpointRefused::default() })
                }
                Some(Input::Ended { lease }) => {
                    let result = Some(task_outcome::Result::Succeeded(Payload::default()));
                    leases.ended(TaskOutcome { lease: lease.into(), result, ..TaskOutcome::default() })
                }
                Some(Input::Checkpoint { lease, number }) => leases.checkpoint(now, &Bytes::from(lease), number, Payload::default()),
            };
            let actions: Vec<Expected> = actions.into_iter().map(Expected::from).collect();
            assert_eq!(actions, expected, "{name}, at {at_ms} ms");
        }
    }
}
