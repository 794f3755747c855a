//! Simulates the administrator of a secure cluster, and judges whether the cluster stays closed.
//!
//! Before the faults, the administrator makes the keys of clients and workers. During the faults, they replace the issuer of
//! certificates, revoke a key, and keep a join token ready.
//!
//! - No node ever answers a call without a key, encrypted or not.
//! - In the end, all nodes have certificates of the newest issuer, and the first nodes refuse the revoked key.

use std::{fs, sync::Arc, time::Duration};

use anyhow::Context as _;
use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_node_access::{LIFE_MAX, create_local_admin};
use quorus_node_base::{api_key, clock::Clock as _};
use quorus_sdk::{
    Client, Connect as _, Error, Options,
    v1::{self, workflow_service_client::WorkflowServiceClient},
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, transport::Endpoint};

use super::secure::{self, Credentials};
use crate::{
    load::work,
    scene::Scene,
    story::Story,
    world::{
        World, chance,
        net::{self, SimulatedNet},
        node::OffClock,
    },
};

/// Name of the administrator's host.
pub(crate) const HOST: &str = "admin";

/// The machine to which the administrator brings the key of the root.
const HOME: u64 = 1;
/// The queues that workers may serve.
const QUEUES: &[&str] = &["default", "late", "misbehaving"];
/// How long the keys are valid, in seconds. No clock jumps so far.
const KEYS_VALID_S: u64 = 30 * 24 * 3_600;
/// Pause between two join tokens. A clock that jumps may let one expire.
const TOKEN_EVERY: Duration = Duration::from_secs(20);
/// More joins than can happen while one token is the newest.
const TOKEN_USES: u32 = 20;
/// Timeout of a single try.
const TRY_WITHIN: Duration = Duration::from_secs(4);
/// Pause between two calls that are to be refused.
const CALL_EVERY: Duration = Duration::from_secs(2);
/// Pause between two checks whether the keys are made.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Global, since a process has only one simulated world.
static PROGRESS: Mutex<Progress> = Mutex::new(Progress { has_keys: false, issuer: None, is_revoked: false, refusals: 0 });

struct Progress {
    /// True once the cluster knows the keys of clients and workers.
    has_keys: bool,
    /// The number of the last issuer; None while more are to come.
    issuer: Option<u32>,
    /// True once each of the first nodes has refused the revoked key.
    is_revoked: bool,
    /// Number of calls that nodes have refused as they should.
    refusals: u64,
}

/// True if clients and workers can be let in: they have their keys, or need none.
pub(crate) fn is_ready() -> bool {
    secure::credentials().is_none() || PROGRESS.lock().has_keys
}

/// Waits until [`is_ready`]. A worker whose key is refused would end.
pub(crate) async fn ready() {
    while !is_ready() {
        sleep(LOOK_EVERY).await;
    }
}

/// What is not as it should be when all faults are healed. Empty if nothing is left to do.
pub(crate) fn unfinished(world: &World) -> anyhow::Result<Vec<String>> {
    let cluster = world.record()?.context("no node knows the cluster")?;
    let (progress, mut missing) = (PROGRESS.lock(), Vec::new());
    if !progress.is_revoked {
        missing.push("the key can't be revoked, or a node still accepts it".to_owned());
    }
    let issuers: Vec<u32> = cluster.trust.issuers.keys().copied().collect();
    if progress.issuer.is_none_or(|issuer| issuers != [issuer]) {
        missing.push(format!("the issuers {issuers:?} count, and only {:?} should", progress.issuer));
    }
    for node in cluster.nodes.keys() {
        let signed_by = cluster.trust.certified.get(node).map(|certified| certified.signed_by);
        if signed_by != progress.issuer {
            missing.push(format!("node {node} has a certificate of issuer {signed_by:?}"));
        }
    }
    Ok(missing)
}

/// What `seen:` counts.
pub(crate) fn seen(world: &World) -> anyhow::Result<[(String, u64); 3]> {
    let joined = world.record()?.map_or(0, |cluster| cluster.last_node.saturating_sub(world.scene.nodes));
    let progress = PROGRESS.lock();
    let replaced = progress.issuer.map_or(0, |issuer| u64::from(issuer) - 1);
    let counts = [("secure.joined", joined), ("secure.new_issuers", replaced), ("secure.refusals", progress.refusals)];
    Ok(counts.map(|(name, count)| (name.to_owned(), count)))
}

/// Administers the cluster. Never returns.
pub(crate) async fn run(credentials: &'static Credentials, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    make_keys(credentials, &story).await?;
    let client = |endpoints| Client::new(Options { endpoints, try_timeout: TRY_WITHIN, ..secure::client_options() });
    let (any, home) = (client(scene.endpoints(0))?, client(vec![net::url(HOME)])?);
    let during_faults = async {
        story.until(|told| told.faults_began.is_some()).await;
        let revoked = revoke(&any, &credentials.retired, &scene, &story);
        tokio::try_join!(replace_issuers(&home, &scene, &story), revoked, call_without_key(&scene, &story))
    };
    tokio::try_join!(keep_token(&any, &scene), during_faults)?;
    std::future::pending().await
}

/// Makes the keys, with one that `quorusd trust admin` makes on a node.
async fn make_keys(credentials: &Credentials, story: &Story) -> anyhow::Result<()> {
    let credential = Some(create_local_admin(&secure::data_folder(HOME), OffClock::default().now(), LIFE_MAX, HOST)?);
    let client = Client::new(Options { endpoints: vec![net::url(HOME)], credential, ..secure::client_options() })?;
    make_key(&client, &credentials.clients, "client", &["owner", "cluster-admin"], &[], story).await;
    make_key(&client, &credentials.workers, "worker", &[], QUEUES, story).await;
    PROGRESS.lock().has_keys = true;
    Ok(())
}

async fn make_key(client: &Client, secret: &str, owner: &str, roles: &[&str], queues: &[&str], story: &Story) {
    let [roles, queues] = [roles, queues].map(|names| names.iter().map(|name| (*name).to_owned()).collect());
    let expires_at = Some(prost_types::Timestamp { seconds: (chance::WALL_AT_ZERO_S + KEYS_VALID_S).cast_signed(), nanos: 0 });
    let id = api_key::id(secret).unwrap_or_default().to_owned();
    let key = Some(v1::AccessKey { id, owner: owner.to_owned(), expires_at, roles, queues, ..v1::AccessKey::default() });
    let request = v1::CreateKeyRequest { key, hash: api_key::hash(secret).to_vec().into(), principal: None };
    work::insist(&format!("{HOST}: key of {owner}"), story, || client.create_key(request.clone())).await;
}

/// Replaces the issuer again and again while faults occur, and at least once.
async fn replace_issuers(home: &Client, scene: &Scene, story: &Story) -> anyhow::Result<()> {
    let (mut dice, until) = (Rng::for_purpose(scene.seed, "issuers"), Instant::now() + scene.turmoil);
    let mut next = Instant::now() + Duration::from_millis(dice.between(3_000, 20_000));
    loop {
        tokio::time::sleep_until(next).await;
        let rotate = || async {
            let root_key = secure::trust_file(HOME, secure::ROOT_KEY);
            // A machine with an empty disk has no folder for it yet.
            fs::copy(secure::ROOT_KEY, &root_key).map_err(|error| Error::Tls(format!("can't bring the key: {}", error.kind())))?;
            let answer = home.rotate_issuer(v1::RotateIssuerRequest::default()).await;
            fs::remove_file(&root_key).ok();
            answer
        };
        let issuer = work::insist(&format!("{HOST}: new issuer"), story, rotate).await.issuer;
        next = Instant::now() + Duration::from_millis(dice.between(20_000, 60_000));
        if next >= until {
            PROGRESS.lock().issuer = Some(issuer);
            return Ok(());
        }
    }
}

/// Makes a key during the faults, and revokes it. When these are over, each of the first nodes must refuse it.
async fn revoke(client: &Client, key: &str, scene: &Scene, story: &Story) -> anyhow::Result<()> {
    sleep(scene.turmoil / 4).await;
    make_key(client, key, "retired", &["viewer"], &[], story).await;
    sleep(scene.turmoil / 4).await;
    let credential = api_key::id(key).unwrap_or_default().to_owned();
    let request = v1::RevokeCredentialRequest { credential, reason: "the simulation asks for it".to_owned(), principal: None };
    work::insist(&format!("{HOST}: revocation"), story, || client.revoke_credential(request.clone())).await;
    story.until(|told| told.is_healed).await;
    for machine in 1..=scene.nodes {
        while is_answered(net::url(machine), Some(key)).await? != Some(false) {
            sleep(CALL_EVERY).await;
        }
    }
    PROGRESS.lock().is_revoked = true;
    Ok(())
}

/// Keeps a valid token in the file of the nodes that join, if there are such nodes.
async fn keep_token(client: &Client, scene: &Scene) -> anyhow::Result<()> {
    if scene.members.is_none() {
        return Ok(());
    }
    loop {
        if let Ok(made) = client.create_join_token(v1::CreateJoinTokenRequest { uses: TOKEN_USES, ..Default::default() }).await {
            fs::write(secure::TOKEN, made.token).context("writing the join token")?;
            sleep(TOKEN_EVERY).await;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Calls the nodes without a key while faults occur, also nodes that are just starting or joining.
async fn call_without_key(scene: &Scene, story: &Story) -> anyhow::Result<()> {
    let (mut dice, until) = (Rng::for_purpose(scene.seed, "strangers"), Instant::now() + scene.turmoil);
    while Instant::now() < until {
        let url = format!("{}://{}", dice.one_of(&["http", "https"]), net::address(dice.between(1, *scene.machines().end())));
        if is_answered(url.clone(), None).await? == Some(true) {
            story.find(format!("secure: {url} has answered a call without a key"));
        }
        sleep(CALL_EVERY).await;
    }
    Ok(())
}

/// Asks a node for its workflows. True if it answers, false if it refuses the caller, None if it does neither.
async fn is_answered(url: String, key: Option<&str>) -> anyhow::Result<Option<bool>> {
    let mut node = WorkflowServiceClient::new(SimulatedNet.channel(&Endpoint::from_shared(url)?));
    let answered = match timeout(TRY_WITHIN, node.list_workflows(secure::request(v1::ListWorkflowsRequest::default(), key))).await {
        Ok(Ok(_)) => Some(true),
        Ok(Err(status)) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => Some(false),
        Ok(Err(_)) | Err(_) => None,
    };
    PROGRESS.lock().refusals += u64::from(answered == Some(false));
    Ok(answered)
}
