//! Tests with three hosts in a deterministic simulation: real Raft and real gRPC over a simulated
//! network, with disks that lose unsynced and unlogged writes.
//!
//! A seed determines the whole run: the same leaders and the same commits at the same times.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use quorus_raft::{
    Group, Host, Net, NodeId, Options, Peers, ProposeError, Proposed, WriterMode,
    disk::{Disk, MemoryDisk},
    seed_thread,
};
use tonic::transport::{Channel, Endpoint, Uri, server::Connected};
use turmoil::net::{TcpListener, TcpStream};

use crate::support::{GROUP, Records, UnloggedRecords, config, records};

const PORT: u16 = 7401;

/// Longest duration of a sync. Because syncs take time, one replica may have synced an entry that
/// another one has not.
const SYNC_MAX: Duration = Duration::from_millis(6);

fn name(node: NodeId) -> String {
    format!("node-{node}")
}

/// Names of the nodes whose process was killed. The simulator only knows machines that are switched
/// off, and these do not answer at all. But the machine of a killed process refuses connections, so
/// [`SimulatedNet`] does that.
type Killed = Arc<Mutex<BTreeSet<String>>>;

/// Connects to other hosts over the simulated network.
struct SimulatedNet {
    killed: Killed,
}

impl Net for SimulatedNet {
    fn address(&self, node: NodeId) -> Option<String> {
        Some(format!("{}:{PORT}", name(node)))
    }

    fn channel(&self, endpoint: Endpoint) -> Channel {
        let killed = Arc::clone(&self.killed);
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let host = uri.host().unwrap().to_owned();
            let refused = killed.lock().unwrap().contains(&host);
            async move {
                if refused {
                    return Err(std::io::ErrorKind::ConnectionRefused.into());
                }
                let stream = TcpStream::connect((host, PORT)).await?;
                Ok::<_, std::io::Error>(TokioIo::new(stream))
            }
        }))
    }
}

/// An accepted connection, with the traits that tonic needs.
struct Accepted(TcpStream);

impl Connected for Accepted {
    type ConnectInfo = ();
    fn connect_info(&self) {}
}

impl tokio::io::AsyncRead for Accepted {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<std::io::Result<()>> {
        std::pin::Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl tokio::io::AsyncWrite for Accepted {
    fn poll_write(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
        buffer: &[u8],
    ) -> std::task::Poll<std::io::Result<usize>> {
        std::pin::Pin::new(&mut self.0).poll_write(context, buffer)
    }

    fn poll_flush(mut self: std::pin::Pin<&mut Self>, context: &mut std::task::Context<'_>) -> std::task::Poll<std::io::Result<()>> {
        std::pin::Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: std::pin::Pin<&mut Self>, context: &mut std::task::Context<'_>) -> std::task::Poll<std::io::Result<()>> {
        std::pin::Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// A text that lists all events in order, with the time of the simulation.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<String>>);

impl Events {
    fn note(&self, what: &str) {
        let at = turmoil::sim_elapsed().unwrap_or_default();
        writeln!(self.0.lock().unwrap(), "{:>9.3?} {what}", at).unwrap();
    }
}

/// All records that were acknowledged to their proposer, in the order of the acknowledgements.
type Acked = Arc<Mutex<Vec<String>>>;

async fn run_node(node: NodeId, disk: Arc<MemoryDisk>, world: Shared, options: Options) -> turmoil::Result {
    let Shared { events, acked, killed } = world;
    let writer = WriterMode::Task { sync_max: SYNC_MAX };
    let options =
        Options { node_id: node, cluster_id: "simulated".to_owned(), writer, tasks: quorus_tasks::Tasks::for_simulation(), ..options };
    let stored = Arc::clone(&disk);
    let host = Host::new(options, disk, Arc::new(Peers::new(Arc::new(SimulatedNet { killed })))).unwrap();
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let incoming = futures::stream::unfold(listener, |listener| async move {
        let accepted = listener.accept().await.map(|(stream, _)| Accepted(stream));
        Some((accepted, listener))
    });
    tokio::spawn(tonic::transport::Server::builder().add_service(host.services()).serve_with_incoming(Box::pin(incoming)));
    let group = host.open(config(node, 3), Box::new(UnloggedRecords(Records { group: GROUP }))).await.unwrap();
    tokio::spawn(read_all_the_time(node, group.clone(), stored, events.clone(), Arc::clone(&acked)));
    tokio::spawn(propose_while_leading(node, group.clone(), events.clone(), acked));
    let mut leadership = group.leadership();
    loop {
        let now = *leadership.borrow_and_update();
        events.note(&format!("node {node} sees leader {:?} of term {}{}", now.leader, now.term, if now.here { ", itself" } else { "" }));
        leadership.changed().await?;
    }
}

/// Proposes a record. Followers may learn later that every second one is committed.
async fn propose(group: &Group, term: u64, number: u64, record: Bytes) -> Result<Proposed, ProposeError> {
    let pending = match number % 2 {
        0 => group.propose_pipelined(term, record).await?,
        _ => group.propose_unawaited(term, record).await?,
    };
    pending.applied().await
}

/// Proposes a record every 40 ms while the node leads, also while earlier ones are not committed yet.
async fn propose_while_leading(node: NodeId, group: Group, events: Events, acked: Acked) {
    let mut leadership = group.leadership();
    for number in 0.. {
        let Ok(term) = leadership.wait_for(|leadership| leadership.here).await.map(|leadership| leadership.term) else { return };
        let (group, events, acked) = (group.clone(), events.clone(), Arc::clone(&acked));
        tokio::spawn(async move {
            let record = format!("{node}.{term}.{number}");
            match propose(&group, term, number, Bytes::from(record.clone())).await {
                Ok(proposed) => {
                    events.note(&format!("node {node} committed {record} at {}", proposed.index));
                    acked.lock().unwrap().push(record);
                }
                Err(error) => events.note(&format!("node {node} did not commit {record}: {error}")),
            }
        });
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
}

/// Reads on a node again and again. Records that were acknowledged on any node before the read must
/// be there when the read barrier returns.
async fn read_all_the_time(node: NodeId, group: Group, disk: Arc<MemoryDisk>, events: Events, acked: Acked) {
    loop {
        let before = acked.lock().unwrap().len();
        if let Ok(index) = group.read_barrier().await {
            let stored: BTreeSet<String> = records(disk.as_ref() as &dyn Disk, GROUP).into_iter().collect();
            let missing = acked.lock().unwrap()[..before].iter().find(|record| !stored.contains(record.as_str())).cloned();
            assert_eq!(missing, None, "node {node} read at {index} and missed what was acknowledged before");
            events.note(&format!("node {node} read at {index}"));
        }
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
}

/// Data that the simulated nodes share with the test.
#[derive(Clone, Default)]
struct Shared {
    events: Events,
    acked: Acked,
    killed: Killed,
}

/// A simulation of three nodes, with their disks and a list of events.
struct World {
    simulation: turmoil::Sim<'static>,
    disks: BTreeMap<NodeId, Arc<MemoryDisk>>,
    shared: Shared,
}

impl World {
    fn new(seed: u64, options: &Options, new_disk: fn() -> MemoryDisk) -> Self {
        Self::with_latency(seed, options, new_disk, [1, 8])
    }

    /// `latency` has the shortest and the longest delay of a message, in milliseconds.
    fn with_latency(seed: u64, options: &Options, new_disk: fn() -> MemoryDisk, latency: [u64; 2]) -> Self {
        seed_thread(Some(seed));
        let [shortest, longest] = latency.map(Duration::from_millis);
        let mut simulation = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(1))
            .min_message_latency(shortest)
            .max_message_latency(longest)
            .simulation_duration(Duration::from_secs(600))
            .tcp_capacity(4096)
            .build();
        let shared = Shared::default();
        let disks: BTreeMap<NodeId, Arc<MemoryDisk>> = (1..=3).map(|node| (node, Arc::new(new_disk()))).collect();
        for (node, disk) in &disks {
            let (node, disk, shared, options) = (*node, Arc::clone(disk), shared.clone(), options.clone());
            simulation.host(name(node), move || run_node(node, Arc::clone(&disk), shared.clone(), options.clone()));
        }
        Self { simulation, disks, shared }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.simulation.elapsed() + time;
        while self.simulation.elapsed() < end {
            self.simulation.step().unwrap();
        }
    }

    fn acked(&self) -> usize {
        self.shared.acked.lock().unwrap().len()
    }

    /// The node that proposed the last acknowledged record.
    fn leading(&self) -> NodeId {
        self.shared.acked.lock().unwrap().last().unwrap().split('.').next().unwrap().parse().unwrap()
    }

    fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.disks.keys().copied().filter(|other| *other != node).collect()
    }

    fn cut_off(&mut self, node: NodeId) {
        self.shared.events.note(&format!("node {node} is cut off"));
        for other in self.others(node) {
            self.simulation.partition(name(node), name(other));
        }
    }

    fn heal(&mut self, node: NodeId) {
        self.shared.events.note(&format!("node {node} is connected"));
        for other in self.others(node) {
            self.simulation.repair(name(node), name(other));
        }
    }

    /// Simulates a loss of power on a node. The first `kept` unsynced batches had already reached
    /// its disk.
    fn crash(&mut self, node: NodeId, kept: usize) {
        self.shared.events.note(&format!("node {node} loses power"));
        self.simulation.crash(name(node));
        self.disks[&node].crash_keeping(kept);
    }

    /// Kills the process of a node. Its machine goes on, and so everything remains that the process
    /// wrote to files.
    fn kill(&mut self, node: NodeId) {
        self.shared.events.note(&format!("node {node} is killed"));
        self.shared.killed.lock().unwrap().insert(name(node));
        self.simulation.crash(name(node));
        self.disks[&node].crash_keeping(usize::MAX);
    }

    fn bounce(&mut self, node: NodeId) {
        self.shared.killed.lock().unwrap().remove(&name(node));
        self.shared.events.note(&format!("node {node} is back"));
        self.simulation.bounce(name(node));
    }

    /// Checks that every acknowledged record is stored exactly once, and that all replicas agree.
    /// Returns the list of events.
    fn check(self) -> String {
        let contents: Vec<_> = self.disks.values().map(|disk| records(disk.as_ref() as &dyn Disk, GROUP)).collect();
        let shortest = contents.iter().map(Vec::len).min().unwrap();
        for content in &contents {
            assert_eq!(content[..shortest], contents[0][..shortest], "replicas agree");
        }
        let longest = contents.iter().max_by_key(|content| content.len()).unwrap();
        let acked = self.shared.acked.lock().unwrap().clone();
        for record in &acked {
            assert_eq!(longest.iter().filter(|stored| *stored == record).count(), 1, "{record} was acknowledged");
        }
        // Each replica applies what is committed every 150 ms, for a read, and there is a record every 40 ms.
        assert!(longest.len() - shortest <= 5, "all replicas caught up: {shortest} of {}", longest.len());
        drop(self.simulation);
        seed_thread(None);
        std::mem::take(&mut *self.shared.events.0.lock().unwrap())
    }
}

/// Cuts the leader off for a while. Then the next leader loses power and comes back.
fn two_faults(seed: u64) -> String {
    let mut world = World::new(seed, &Options::default(), MemoryDisk::new);
    world.run_for(Duration::from_secs(3));
    let (first, before) = (world.leading(), world.acked());
    world.cut_off(first);
    world.run_for(Duration::from_secs(4));
    assert_ne!(world.leading(), first, "another node leads now");
    world.heal(first);
    world.run_for(Duration::from_secs(3));
    let (second, between) = (world.leading(), world.acked());
    assert!(between > before + 20, "the cluster continued after the first fault");
    world.crash(second, 0);
    world.run_for(Duration::from_secs(3));
    world.bounce(second);
    world.run_for(Duration::from_secs(4));
    assert!(world.acked() > between + 20, "the cluster continued after the second fault");
    world.check()
}

const SEED: &str = "QUORUS_RAFT_SEED";

/// The test starts itself again for each run, because tokio has counters that continue from one
/// simulation to the next.
#[test]
fn the_same_seed_gives_the_same_run() {
    if let Ok(seed) = std::env::var(SEED) {
        println!("{}", two_faults(seed.parse().unwrap()));
        return;
    }
    let run = |seed: u64| {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child
            .args(["turmoil::the_same_seed_gives_the_same_run", "--exact", "--nocapture"])
            .env(SEED, seed.to_string())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let said = String::from_utf8(output.stdout).unwrap();
        // libtest prints how long the test took, which differs between runs.
        said.lines().filter(|line| !line.starts_with("test result")).map(|line| format!("{line}\n")).collect::<String>()
    };
    let [one, other] = [7, 8].map(|seed| {
        let (first, second) = (run(seed), run(seed));
        assert!(first.lines().count() > 100, "{first}");
        let differs = first.lines().zip(second.lines()).find(|(first, second)| first != second);
        assert_eq!(differs, None);
        assert_eq!(first, second);
        first
    });
    assert_ne!(one, other, "another seed gives another run");
}

/// The machine of a killed process refuses connections, so the others need not wait for the end of
/// the lease.
#[test]
#[ignore = "slow"]
fn a_leader_that_is_gone_is_replaced_before_its_lease_would_have_ended() {
    for seed in 1..=8 {
        let options = Options::default();
        let mut world = World::new(seed, &options, MemoryDisk::new);
        world.run_for(Duration::from_secs(3));
        let (first, before) = (world.leading(), world.acked());
        world.kill(first);
        world.run_for(options.election_max);
        assert!(world.acked() > before && world.leading() != first, "seed {seed}");
        world.bounce(first);
        world.run_for(Duration::from_secs(3));
        world.check();
    }
}

/// Two followers in different regions stand for election before they receive each other's requests. One of them must
/// win at the first try, because a second try would begin only after another election timeout.
#[test]
#[ignore = "slow"]
fn followers_that_are_far_apart_do_not_split_the_votes() {
    let ms = Duration::from_millis;
    let options = Options { heartbeat: ms(200), election_min: ms(700), election_max: ms(950), ..Options::default() };
    for seed in 1..=12 {
        for is_killed in [true, false] {
            let mut world = World::with_latency(seed, &options, MemoryDisk::new, [30, 32]);
            world.run_for(Duration::from_secs(4));
            let first = world.leading();
            if is_killed {
                world.kill(first);
                world.run_for(options.election_min);
            } else {
                world.cut_off(first);
                // Enough time for the leader's lease and one election timeout, but not for two.
                world.run_for(2 * options.election_max + options.election_min);
            }
            assert_ne!(world.leading(), first, "seed {seed}, killed: {is_killed}");
        }
    }
    seed_thread(None);
}

/// Only one of the two followers can't reach the leader. That is no reason to replace it.
#[test]
#[ignore = "slow"]
fn a_leader_that_a_majority_reaches_stays() {
    for seed in 1..=8 {
        let mut world = World::new(seed, &Options::default(), MemoryDisk::new);
        world.run_for(Duration::from_secs(3));
        let first = world.leading();
        let other = world.others(first)[0];
        world.simulation.partition(name(first), name(other));
        world.run_for(Duration::from_secs(5));
        assert_eq!(world.leading(), first, "seed {seed}");
        world.simulation.repair(name(first), name(other));
        world.run_for(Duration::from_secs(3));
        world.check();
    }
}

/// Messages are late for longer than the leader's lease, but not for so long that a follower stands for election. The leader
/// refuses no record.
#[test]
#[ignore = "slow"]
fn a_leader_whose_lease_ended_continues_when_the_answers_arrive() {
    for seed in 1..=4 {
        let options = Options::default();
        let mut world = World::new(seed, &options, MemoryDisk::new);
        world.run_for(Duration::from_secs(3));
        let first = world.leading();
        let others = world.others(first);
        others.iter().for_each(|other| world.simulation.hold(name(first), name(*other)));
        let before = world.acked();
        world.run_for(options.election_max + options.heartbeat);
        assert!(world.acked() <= before + 1, "seed {seed}: nothing commits without a quorum");
        others.iter().for_each(|other| world.simulation.release(name(first), name(*other)));
        world.run_for(Duration::from_secs(3));
        assert!(world.acked() > before + 20, "seed {seed}");
        let events = world.check();
        assert!(!events.contains("did not commit"), "seed {seed}: {events}");
    }
}

/// Injects many faults that follow from the seed, with frequent snapshots. Then lets the cluster
/// recover, and checks it.
fn storm(seed: u64, new_disk: fn() -> MemoryDisk) -> String {
    let options = Options { snapshot_every: 20, keep_logs: 4, needed_log_bytes_max: 0, ..Options::default() };
    let mut world = World::new(seed, &options, new_disk);
    let mut state = seed;
    let mut draw = move |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    world.run_for(Duration::from_secs(2));
    for _ in 0..12 {
        let node = 1 + draw(3);
        let time = Duration::from_millis(50 + draw(2500));
        match draw(4) {
            0 | 1 => {
                world.crash(node, draw(6) as usize);
                world.run_for(time);
                world.bounce(node);
            }
            2 => {
                world.cut_off(node);
                world.run_for(time);
                world.heal(node);
            }
            _ => {
                // All nodes lose power at once, and each disk keeps a different part of its
                // unsynced writes.
                for node in 1..=3 {
                    world.crash(node, draw(4) as usize);
                }
                world.run_for(time);
                for node in 1..=3 {
                    world.bounce(node);
                }
            }
        }
        world.run_for(Duration::from_millis(draw(2000)));
    }
    world.run_for(Duration::from_secs(8));
    let before = world.acked();
    world.run_for(Duration::from_secs(2));
    assert!(world.acked() > before + 10, "the cluster continues after the faults");
    world.check()
}

/// Runs a storm for each seed. `QUORUS_SEEDS=from..to` chooses other seeds, for example to repeat
/// one that failed.
#[test]
#[ignore = "slow"]
fn nothing_acknowledged_is_lost_in_any_storm() {
    let range = std::env::var("QUORUS_SEEDS").unwrap_or_else(|_| "0..12".to_owned());
    let (from, to) = range.split_once("..").unwrap();
    for seed in from.parse().unwrap()..to.parse::<u64>().unwrap() {
        let result = std::panic::catch_unwind(|| storm(seed, MemoryDisk::new));
        assert!(result.is_ok(), "seed {seed} failed");
    }
}

const LYING_SEED: &str = "QUORUS_RAFT_LYING_SEED";

/// The test starts itself again for each storm. That process must fail, because its disks lose
/// synced writes.
#[test]
#[ignore = "slow"]
fn a_storm_notices_disks_that_lie_about_syncs() {
    if let Ok(seed) = std::env::var(LYING_SEED) {
        storm(seed.parse().unwrap(), MemoryDisk::lying);
        return;
    }
    for seed in 0..3 {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.args(["turmoil::a_storm_notices_disks_that_lie_about_syncs", "--exact", "--ignored"]).env(LYING_SEED, seed.to_string());
        assert!(!child.output().unwrap().status.success(), "seed {seed} passed on disks that forget what they synced");
    }
}
