//! The list of all mutants. Each has a name, a description and the invariants that must catch it.

macro_rules! mutants {
    ($($(#[doc = $what:literal])+ $mutant:ident: $name:literal, [$($invariant:literal),+];)+) => {
        /// A planted bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutant {
            $($(#[doc = $what])+ $mutant,)+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$mutant),+];

            /// The mutant's name on command lines and in reports.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$mutant => $name,)+
                }
            }

            /// What is broken, in a sentence.
            pub fn what(self) -> &'static str {
                match self {
                    $(Self::$mutant => concat!($($what),+).trim_start(),)+
                }
            }

            /// The ids of the invariants that are meant to catch it (`I12`), the most important one
            /// first. A violation of any of them counts.
            pub const fn invariants(self) -> &'static [&'static str] {
                match self {
                    $(Self::$mutant => &[$($invariant),+],)+
                }
            }

            /// The mutant with this name.
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|mutant| mutant.name() == name)
            }
        }
    };
}

mutants! {
    // Leases and attempts.
    /// Outcomes are accepted with any token, so a worker that has lost its lease can end the attempt of another
    /// worker.
    NoFenceCheck: "no-fence-check", ["I12", "I4", "I3"];
    /// A new leader ends all existing leases at once, before the workers can connect to it.
    ExpireLeasesAtOnce: "expire-leases-at-once", ["I5", "I4"];
    /// If a node dies, the leases of all workers that were connected to it end.
    LeasesDieWithGateway: "leases-die-with-gateway", ["I5", "I4"];
    /// A drained node ends the leases that it has granted.
    DroppedDrain: "dropped-drain", ["I5", "I4"];
    /// A new attempt has the same number and token as the previous one.
    RetryReusesAttempt: "retry-reuses-attempt", ["I4", "I16"];
    /// A step has one more attempt than its policy allows.
    OneRetryTooMany: "one-retry-too-many", ["I9"];
    /// A new attempt begins at once, without a pause.
    NoBackoff: "no-backoff", ["I9"];
    /// A task with `on_crash: fail` is repeated after its lease was lost.
    OnCrashIgnored: "on-crash-ignored", ["I23"];

    // Durability and replication.
    /// Starts and outcomes are acknowledged before they are replicated.
    AckBeforeCommit: "ack-before-commit", ["I1", "I3", "I5", "I10", "I11"];
    /// Votes and log entries count as durable when they are written, not when they are synced.
    NoFsync: "no-fsync", ["I14", "I1", "I3"];
    /// Each replica stores a time of its own clock in the state.
    ReplicaDivergence: "replica-divergence", ["I13"];
    /// A part of a snapshot is lost when a replica installs it.
    TornSnapshot: "torn-snapshot", ["I13", "I1", "I3"];
    /// A node answers reads without a check that it still leads.
    ReadWithoutQuorumCheck: "read-without-quorum-check", ["I10"];
    /// Log entries are deleted although the state that includes them is not in files yet.
    LogPurgedTooFar: "log-purged-too-far", ["I29", "I28", "I14"];
    /// The range that removes some runs also deletes the runs between them.
    RangeTooWide: "range-too-wide", ["I29", "I1"];

    // Moves of replicas.
    /// A replica that a move adds skips one record of the log.
    MoveSkipsRecord: "move-skips-record", ["I13", "I1"];
    /// After a move, a node without a replica of the shard looks for runs on its own disk.
    ReadAfterMove: "read-after-move", ["I10"];

    // Splits of groups.
    /// A replica stores a split before the rows of its shards are in files, so a crash loses some of them.
    SplitWithoutFlush: "split-without-flush", ["I10", "I13", "I1", "I14"];

    // Backups.
    /// A log file counts as archived although the storage has not taken it.
    BackupIgnoresFailure: "backup-ignores-failure", ["I19"];
    /// A restore leaves out the last log file of each shard.
    RestoreStopsEarly: "restore-stops-early", ["I19"];

    // Outcomes and requests.
    /// A repeated outcome is recorded twice.
    NonIdempotentCompletion: "non-idempotent-completion", ["I3", "I12"];
    /// The output of a step is lost, and the step succeeds without one.
    LostOutput: "lost-output", ["I3"];
    /// A repeated start with the same request id starts a second run.
    StartDedupOff: "start-dedup-off", ["I1", "I2", "I16"];
    /// A signal that arrives before its step is ready is acknowledged, but lost.
    LostSignal: "lost-signal", ["I11", "I6"];
    /// A repeated signal with the same id counts twice.
    DoubledSignal: "doubled-signal", ["I11"];
    /// A cancellation during an attempt is acknowledged, but lost.
    LostCancel: "lost-cancel", ["I11", "I6"];

    // Order and time.
    /// A step begins when the first of the steps that it needs has ended.
    JoinTooEarly: "join-too-early", ["I8"];
    /// Timers fire five seconds early.
    EarlyTimers: "early-timers", ["I9"];
    /// Compensations are executed in the wrong order.
    ForwardCompensation: "forward-compensation", ["I7"];
    /// A step without any effect is compensated.
    CompensatesUnfinished: "compensates-unfinished", ["I7"];
    /// The last compensation is skipped.
    SkippedCompensation: "skipped-compensation", ["I7"];

    // Policies.
    /// The denial of a step is recorded, but the step is executed.
    DenialIgnored: "denial-ignored", ["I20"];

    // Definitions.
    /// The leader proposes the changes of a commit one by one.
    HalfCommit: "half-commit", ["I22"];

    // Durable functions.
    /// The child runs that a function starts side by side get the same uid.
    ChildrenShareUid: "children-share-uid", ["I16"];

    // Schedules and keys.
    /// A time of a schedule that is caught up after an outage gets two runs.
    ScheduleFiresTwice: "schedule-fires-twice", ["I25"];
    /// A released concurrency key goes to two waiting runs.
    KeyExceeded: "key-exceeded", ["I24"];

    // Liveness and load.
    /// The built-in worker takes no tasks again after its node was drained or cut off.
    BuiltinWorkerEnds: "builtin-worker-ends", ["I27"];
    /// A signal is recorded, but the step that waits for it is not woken.
    SignalWakesNobody: "signal-wakes-nobody", ["I6"];
    /// A new leader ignores tasks that wait in queues.
    ForgottenQueue: "forgotten-queue", ["I6"];
    /// A leader with a slow or hanging disk keeps its leaderships.
    SlowLeaderStays: "slow-leader-stays", ["I21"];
    /// A node accepts any number of requests.
    OverloadAbsorbed: "overload-absorbed", ["I17"];
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_mutant_has_a_name_of_its_own_and_says_what_it_is() {
        let names: BTreeSet<_> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
        assert_eq!(names.len(), Mutant::ALL.len());
        for mutant in Mutant::ALL {
            assert_eq!(Mutant::named(mutant.name()), Some(mutant));
            assert!(mutant.what().ends_with('.') && mutant.what().starts_with(char::is_uppercase), "{}", mutant.what());
            assert!(mutant.invariants().iter().all(|invariant| invariant.starts_with('I')));
        }
        assert_eq!(Mutant::named("no-such-mutant"), None);
    }
}
