//! The catalogue of faults: for each kind its name, effect, parameters, requirements and healing.
//!
//! The command line, the validation of requests, `fault list` and the random nemesis are all
//! derived from this table, so a kind can't be missing in any of them.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use serde::Serialize;

use super::{
    name::FaultName::{self, *},
    regions::{LOST, REGIONS, SLOW},
    select::Selector,
};
use crate::stage::clocks::APART_MAX_MS;

/// Default duration of a fault that lasts, in milliseconds.
pub const FOR_DEFAULT_MS: u64 = 30_000;
/// The longest allowed duration of a fault, in milliseconds.
pub const FOR_MAX_MS: u64 = 600_000;

/// The kind of targets that a fault acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Nodes, by id.
    Nodes,
    /// Links between nodes and, on request, links of clients.
    Links,
    /// Workers, by number.
    Workers,
    /// The whole cluster.
    Cluster,
    /// The nodes of a region, with the workers that stand there.
    Regions,
}

/// The allowed values of a parameter.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Bounds {
    /// A number from the first to the second, both included.
    Number(u64, u64),
    /// One of these words.
    Word(&'static [&'static str]),
    /// A selector of nodes, see [`Selector`].
    Selector,
}

/// A parameter of a fault.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Parameter {
    /// Name of the parameter, also of its flag.
    pub name: &'static str,
    /// Description for the command line.
    pub about: &'static str,
    /// The default value.
    pub default: &'static str,
    /// The allowed values.
    pub bounds: Bounds,
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Kind {
    /// Name of the kind, also in `nemesis.jsonl`.
    pub name: FaultName,
    /// Description of the effect, in one sentence.
    pub about: &'static str,
    /// The kind of targets.
    pub scope: Scope,
    /// The default selector of the targets.
    pub target: &'static str,
    /// True if the targets can't work under the fault. The number of such targets is limited by the
    /// blast radius.
    pub destructive: bool,
    /// True if the fault lasts for some time; false if it is a single event.
    pub lasting: bool,
    /// The default duration in milliseconds; 0 for a single event.
    pub for_ms: u64,
    /// True if a node may correctly stop itself under this fault.
    pub may_stop: bool,
    /// The features of a cluster of which the fault needs one: `stage` (any stage), `dev` (a
    /// cluster of `quorusd dev`), `lossy` (a stage with simulated disks), `namespaces` (a stage
    /// with cables), `programs` (a stage whose nodes began with other programs), `regions` (a stage
    /// whose nodes stand in regions).
    pub needs: &'static [&'static str],
    /// Description of the healing, for the command line.
    pub undone: &'static str,
    /// The parameters of the fault.
    pub parameters: &'static [Parameter],
}

const PROCESSES: &[&str] = &["stage", "dev"];
const STAGE: &[&str] = &["stage"];
const CABLES: &[&str] = &["namespaces"];
const LOSSY: &[&str] = &["lossy"];
const PROGRAMS: &[&str] = &["programs"];

const CLIENTS: Parameter = Parameter {
    name: "clients",
    about: "Cut the links of clients to the targets, too",
    default: "no",
    bounds: Bounds::Word(&["no", "yes"]),
};
const FREE_PERCENT: Parameter = Parameter {
    name: "free-percent",
    about: "If not 0: writes succeed, and this share is reported as free",
    default: "0",
    bounds: Bounds::Number(0, 99),
};
const HOW: Parameter = Parameter {
    name: "how",
    about: "hold: like a cable that is pulled; refuse: like a firewall that answers with a reset",
    default: "hold",
    bounds: Bounds::Word(&["hold", "refuse"]),
};
const DIRECTION: Parameter = Parameter {
    name: "direction",
    about: "Affects what the targets send (out), what they receive (in), or both",
    default: "both",
    bounds: Bounds::Word(&["both", "out", "in"]),
};
pub(super) const DELAY: Parameter = Parameter {
    name: "delay-ms",
    about: "Additional delay of each byte in each direction, in milliseconds",
    default: "100",
    bounds: Bounds::Number(0, 10_000),
};
pub(super) const JITTER: Parameter = Parameter {
    name: "jitter-ms",
    about: "Largest random delay on top, in milliseconds",
    default: "20",
    bounds: Bounds::Number(0, 10_000),
};
const BETWEEN: Parameter = Parameter {
    name: "between-ms",
    about: "Pause after a node is ready again, before the next",
    default: "500",
    bounds: Bounds::Number(0, 60_000),
};
const GRACEFUL: Parameter = Parameter {
    name: "graceful",
    about: "Ask nodes to stop (yes) or kill them (no)",
    default: "yes",
    bounds: Bounds::Word(&["yes", "no"]),
};

/// What most faults of nodes have in common. Each kind gives its own name, which a test checks.
pub(super) const NODE: Kind = Kind {
    name: Kill,
    about: "",
    scope: Scope::Nodes,
    target: "random",
    destructive: true,
    lasting: true,
    for_ms: FOR_DEFAULT_MS,
    may_stop: false,
    needs: PROCESSES,
    undone: "",
    parameters: &[],
};
const EVENT: Kind = Kind { lasting: false, for_ms: 0, ..NODE };
const ROLL: Kind = Kind {
    target: "all",
    destructive: false,
    for_ms: 300_000,
    undone: "nodes that are down start again",
    parameters: &[GRACEFUL, BETWEEN],
    ..NODE
};
/// Changes of the cluster's members. Each ends when the cluster has carried it out. `for_ms` is longer than
/// that may take, so that a change that fails is reported as failed, not as ended.
const MEMBERS: Kind = Kind { destructive: false, for_ms: FOR_MAX_MS, needs: STAGE, ..NODE };
const LINK: Kind = Kind { scope: Scope::Links, needs: STAGE, undone: "the links carry again", ..NODE };
const DISK: Kind = Kind { needs: LOSSY, ..NODE };
const WORKER: Kind = Kind { scope: Scope::Workers, needs: STAGE, ..NODE };

/// All kinds of faults.
pub const KINDS: &[Kind] = &[
    Kind { name: Kill, about: "Kills nodes with signal 9", for_ms: 5_000, undone: "they start again", ..NODE },
    Kind { name: Stop, about: "Asks nodes to stop in order (signal 15)", for_ms: 5_000, undone: "they start again", ..NODE },
    Kind { name: Pause, about: "Pauses the processes of nodes (SIGSTOP)", for_ms: 10_000, undone: "SIGCONT", ..NODE },
    Kind {
        name: Resume,
        about: "Resumes paused nodes before their fault is over",
        destructive: false,
        target: "all",
        undone: "nothing to undo",
        ..EVENT
    },
    Kind { name: Restart, about: "Ends nodes and starts them again at once", undone: "nothing to undo", parameters: &[GRACEFUL], ..EVENT },
    Kind {
        name: Start,
        about: "Starts nodes that are down, before their fault is over",
        destructive: false,
        target: "all",
        needs: STAGE,
        undone: "nothing to undo",
        ..EVENT
    },
    Kind {
        name: KillAll,
        about: "Kills all nodes at once with signal 9",
        target: "all",
        for_ms: 2_000,
        undone: "they start again",
        ..NODE
    },
    Kind { name: RollingRestart, about: "Restarts one node after the other, each when the one before is ready", ..ROLL },
    Kind {
        name: Upgrade,
        about: "Replaces the older program of nodes by that of the stage, one node after the other",
        needs: PROGRAMS,
        ..ROLL
    },
    Kind {
        name: Downgrade,
        about: "Starts nodes with their first programs again, or proves that these programs refuse the data",
        needs: PROGRAMS,
        ..ROLL
    },
    Kind {
        name: Join,
        about: "New nodes join the cluster; over when groups are split for them, and replicas have moved",
        scope: Scope::Cluster,
        target: "all",
        undone: "nothing to undo: the nodes stay",
        parameters: &[Parameter { name: "count", about: "How many nodes", default: "1", bounds: Bounds::Number(1, 6) }],
        ..MEMBERS
    },
    Kind {
        name: Drain,
        about: "Drains nodes; over when they lead nothing",
        undone: "nothing to undo: they stay drained until they restart, or until `quorus nodes undrain`",
        ..MEMBERS
    },
    Kind {
        name: Remove,
        about: "Removes nodes from the cluster; ends when they have left and every shard has all of its replicas",
        may_stop: true,
        undone: "nothing to undo: a removal can't be taken back once the node has left",
        ..MEMBERS
    },
    Kind {
        name: Replace,
        about: "Kills nodes that never start again, and lets new ones join; ends when every shard has all of its replicas",
        destructive: true,
        undone: "nothing to undo: the nodes are gone",
        parameters: &[Parameter {
            name: "tell",
            about: "Tell the cluster that the nodes are lost (yes), or let it find out (no)",
            default: "yes",
            bounds: Bounds::Word(&["yes", "no"]),
        }],
        ..MEMBERS
    },
    Kind {
        name: Wipe,
        about: "Kills nodes and deletes their data; new ones join at their addresses; ends when every shard has all of its replicas",
        destructive: true,
        undone: "nothing to undo: the data are gone",
        ..MEMBERS
    },
    Kind {
        name: PowerLoss,
        about: "Nodes lose power: they die, and lose some or all unsynced writes",
        for_ms: 5_000,
        undone: "they start again",
        parameters: &[
            Parameter {
                name: "keep",
                about: "Unsynced changes that survive; prefix: the first ones of each file; 50%: each with this probability",
                default: "nothing",
                bounds: Bounds::Word(&["nothing", "prefix", "50%", "everything"]),
            },
            Parameter { name: "torn", about: "Let a part of a write survive, too", default: "no", bounds: Bounds::Word(&["no", "yes"]) },
        ],
        ..DISK
    },
    Kind {
        name: DiskFull,
        about: "Disks of nodes have no more room",
        for_ms: 15_000,
        may_stop: true,
        undone: "there is room again, and nodes that have stopped themselves start",
        parameters: &[
            Parameter { name: "room-bytes", about: "Bytes that can still be written", default: "0", bounds: Bounds::Number(0, 1 << 40) },
            FREE_PERCENT,
        ],
        ..DISK
    },
    Kind {
        name: DiskSlow,
        about: "Disks of nodes are slow",
        destructive: false,
        undone: "they are as before",
        parameters: &[
            Parameter {
                name: "fsync-ms",
                about: "Additional duration of each sync, in milliseconds",
                default: "100",
                bounds: Bounds::Number(0, 60_000),
            },
            Parameter {
                name: "write-ms",
                about: "Additional duration of each write, in milliseconds",
                default: "0",
                bounds: Bounds::Number(0, 10_000),
            },
            Parameter {
                name: "read-ms",
                about: "Additional duration of each read, in milliseconds",
                default: "0",
                bounds: Bounds::Number(0, 10_000),
            },
        ],
        ..DISK
    },
    Kind {
        name: DiskFails,
        about: "Each sync of the disks of nodes fails",
        for_ms: 10_000,
        may_stop: true,
        undone: "the disks lose power with all unsynced changes, and the nodes start again",
        ..DISK
    },
    Kind {
        name: BitFlip,
        about: "Kills a node, damages one of its files, and starts it: it must refuse, or repair it",
        for_ms: 15_000,
        may_stop: true,
        needs: STAGE,
        undone: "the file is restored unless that would undo what the node acknowledged since, and the node starts",
        parameters: &[
            Parameter {
                name: "file",
                about: "Kind of file: table, large values, write-ahead log, list of tables, name of that list, synced position of the log",
                default: "wal",
                bounds: Bounds::Word(&["sst", "blob", "wal", "manifest", "current", "mark"]),
            },
            Parameter {
                name: "damage",
                about: "One bit, a block of zeros, or a cut-off end",
                default: "bit",
                bounds: Bounds::Word(&["bit", "zero", "cut"]),
            },
            Parameter {
                name: "hits",
                about: "any: any place in the file; led-shard: a bit of a table (sst) without which the node can't lead one of its shards",
                default: "any",
                bounds: Bounds::Word(&["any", "led-shard"]),
            },
        ],
        ..NODE
    },
    Kind {
        name: ClockOffset,
        about: "Makes the clocks of nodes wrong, within the bound that nodes allow",
        for_ms: 20_000,
        needs: STAGE,
        undone: "the clocks are corrected, which is another jump",
        parameters: &[
            Parameter { name: "by-ms", about: "By how much", default: "300", bounds: Bounds::Number(1, APART_MAX_MS) },
            Parameter { name: "direction", about: "Ahead or behind", default: "ahead", bounds: Bounds::Word(&["ahead", "behind"]) },
        ],
        ..NODE
    },
    Kind { name: Partition, about: "Separates nodes from all others", target: "minority", parameters: &[HOW, CLIENTS], ..LINK },
    Kind {
        name: PartitionOneWay,
        about: "Drops what nodes send to the others, or what they receive from them",
        parameters: &[Parameter { default: "out", bounds: Bounds::Word(&["out", "in"]), ..DIRECTION }],
        ..LINK
    },
    Kind {
        name: PartitionRing,
        about: "Each node reaches a majority, and no two reach the same one; needs four nodes or more",
        target: "all",
        destructive: false,
        parameters: &[HOW],
        ..LINK
    },
    Kind {
        name: PartitionBridge,
        about: "Splits the other nodes into two halves; only the target reaches both",
        destructive: false,
        parameters: &[HOW],
        ..LINK
    },
    Kind {
        name: IsolateLeader,
        about: "Separates a shard's leader from all other nodes",
        target: "leader",
        parameters: &[HOW, CLIENTS],
        ..LINK
    },
    Kind { name: Latency, about: "Slows the links of nodes down", destructive: false, target: "all", parameters: &[DELAY, JITTER], ..LINK },
    Kind {
        name: Bandwidth,
        about: "Bounds the bytes per second of each link of nodes",
        destructive: false,
        target: "all",
        parameters: &[Parameter {
            name: "bytes-per-second",
            about: "Bytes per second, each way",
            default: "65536",
            bounds: Bounds::Number(256, 1 << 30),
        }],
        ..LINK
    },
    Kind {
        name: Stall,
        about: "Connections of nodes stay open and carry nothing; new ones are accepted",
        parameters: &[DIRECTION],
        ..LINK
    },
    Kind {
        name: Unplug,
        about: "Pulls the cables of nodes: packets are lost, nothing is refused or reset",
        target: "minority",
        needs: CABLES,
        undone: "they are plugged in again",
        parameters: &[Parameter {
            name: "how",
            about: "silent: the node does not notice; carrier: its interface tells that it has no link",
            default: "silent",
            bounds: Bounds::Word(&["silent", "carrier"]),
        }],
        ..NODE
    },
    Kind { name: Refuse, about: "Links of nodes take no new connections; open ones go on", destructive: false, ..LINK },
    Kind {
        name: Reset,
        about: "Resets every open connection of nodes",
        destructive: false,
        scope: Scope::Links,
        needs: STAGE,
        undone: "nothing to undo: they connect again",
        parameters: &[CLIENTS],
        ..EVENT
    },
    Kind {
        name: HalfClose,
        about: "Ends one direction of every open connection of nodes",
        destructive: false,
        scope: Scope::Links,
        needs: STAGE,
        undone: "nothing to undo: they connect again",
        parameters: &[Parameter { default: "out", ..DIRECTION }],
        ..EVENT
    },
    Kind { name: WorkerKill, about: "Kills workers with signal 9", for_ms: 5_000, undone: "they start again", ..WORKER },
    Kind {
        name: WorkerPause,
        about: "Stops workers beyond the end of their leases (SIGSTOP)",
        for_ms: 45_000,
        undone: "SIGCONT",
        ..WORKER
    },
    Kind {
        name: WorkerCut,
        about: "Separates workers from nodes",
        undone: "the links carry again",
        parameters: &[
            Parameter { name: "from", about: "From which nodes: all, 2, leader:3, random", default: "all", bounds: Bounds::Selector },
            HOW,
        ],
        ..WORKER
    },
    Kind {
        name: Overload,
        about: "Many clients start runs at once",
        scope: Scope::Cluster,
        target: "all",
        destructive: false,
        for_ms: 60_000,
        undone: "the clients stop",
        parameters: &[
            Parameter {
                name: "count",
                about: "How many starts; 0 if the load comes from elsewhere",
                default: "2000",
                bounds: Bounds::Number(0, 1_000_000),
            },
            Parameter { name: "clients", about: "How many at a time", default: "128", bounds: Bounds::Number(1, 4096) },
        ],
        ..NODE
    },
    LOST,
    SLOW,
];

impl Kind {
    /// Finds a kind by its name.
    pub fn of(name: &str) -> anyhow::Result<&'static Self> {
        KINDS.iter().find(|kind| kind.name.as_str() == name).with_context(|| {
            let names: Vec<&str> = KINDS.iter().map(|kind| kind.name.as_str()).collect();
            format!("there is no fault `{name}`; there are: {}", names.join(", "))
        })
    }

    /// Describes the cluster that the fault needs, and the flags that create one.
    pub fn wants(&self) -> (&'static str, &'static str) {
        if self.needs == CABLES {
            ("a cluster in a network of its own", " --network namespaces")
        } else if self.needs == LOSSY {
            ("disks that can be broken", " --disks lossy")
        } else if self.needs == PROGRAMS {
            ("nodes that began with an older program", " --programs 1=PATH/quorusd")
        } else if self.needs == REGIONS {
            ("nodes in regions", " --regions eu=1:us=2:ap=3")
        } else {
            ("a cluster with proxies and workers of its own", "")
        }
    }

    /// Checks the given parameters, and adds the defaults.
    pub fn settle(&self, given: &BTreeMap<String, String>) -> anyhow::Result<Settled> {
        if let Some(unknown) = given.keys().find(|name| !self.parameters.iter().any(|parameter| parameter.name == **name)) {
            let names: Vec<&str> = self.parameters.iter().map(|parameter| parameter.name).collect();
            bail!(
                "`{}` has no parameter `{unknown}`; it has: {}",
                self.name,
                if names.is_empty() { "none".to_owned() } else { names.join(", ") }
            );
        }
        let mut values = BTreeMap::new();
        for parameter in self.parameters {
            let text = given.get(parameter.name).map_or(parameter.default, String::as_str);
            parameter.check(text)?;
            values.insert(parameter.name, text.to_owned());
        }
        Ok(Settled { values })
    }
}

impl Parameter {
    fn check(&self, text: &str) -> anyhow::Result<()> {
        match self.bounds {
            Bounds::Number(least, most) => {
                let number: u64 = text.parse().with_context(|| format!("{} is `{text}`, expected a number", self.name))?;
                if !(least..=most).contains(&number) {
                    bail!("{} is {number}, expected {least} to {most}", self.name);
                }
            }
            Bounds::Word(words) if !words.contains(&text) => bail!("{} is `{text}`, expected one of: {}", self.name, words.join(", ")),
            Bounds::Selector => {
                text.parse::<Selector>()?;
            }
            Bounds::Word(_) => {}
        }
        Ok(())
    }
}

/// Parameters that were checked, with defaults for those that were not given.
#[derive(Clone, Debug, Default)]
pub struct Settled {
    values: BTreeMap<&'static str, String>,
}

impl Settled {
    /// The value of a number; 0 if the fault has no such parameter.
    pub fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// The value as text; empty if the fault has no such parameter.
    pub fn text(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    /// True if the value is `yes`.
    pub fn is_yes(&self, name: &str) -> bool {
        self.text(name) == "yes"
    }
}

impl std::fmt::Display for Settled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all: Vec<String> = self.values.iter().map(|(name, value)| format!("{name}={value}")).collect();
        f.write_str(&all.join(" "))
    }
}

#[cfg(test)]
mod tests;
