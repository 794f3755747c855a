//! The object storage to which simulated nodes write their backup, and its faults.

use std::{
    fmt,
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, memory::InMemory, path::Path,
};
use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_node_state::archive::Storages;

use super::Feature;
use crate::{
    plan::{self, FaultKind, Planned},
    scene::Scene,
    story,
    world::{World, nemesis::Begun},
};

/// The shortest and the longest way of a request or an answer without a fault, in milliseconds.
const WAY_MS: (u64, u64) = (2, 20);

/// The files. They are global, like the faults, since a process has only one simulated world.
static FILES: LazyLock<InMemory> = LazyLock::new(InMemory::new);
/// The latest fault of the storage.
static TROUBLE: Mutex<Option<InForce>> = Mutex::new(None);

struct InForce {
    trouble: Trouble,
    until: Duration,
    dice: Rng,
}

/// A fault of the storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// All requests fail.
    Down,
    /// Each request and each answer takes up to this long.
    Slow(Duration),
    /// Some requests fail. Some writes are carried out and fail nevertheless, and some are refused as a conflict although
    /// there is no such file.
    Flaky,
}

impl Trouble {
    /// The name of the fault.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::Down => "storage-down",
            Self::Slow(_) => "storage-slow",
            Self::Flaky => "storage-flaky",
        }
    }

    /// Injects the fault. It ends by itself.
    pub(crate) fn begin(self, world: &World, planned: &Planned) -> Begun {
        let dice = Rng::for_purpose(world.scene.seed, &format!("requests in fault {}", planned.id));
        *TROUBLE.lock() = Some(InForce { trouble: self, until: world.elapsed() + planned.lasts, dice });
        Begun::Lasting(vec!["storage".to_owned()], Vec::new())
    }
}

/// Draws the faults of the storage: all kinds in turn. They may overlap other faults, but not each other.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    if !scene.features.has(Feature::Backup) {
        return Vec::new();
    }
    let mut dice = Rng::for_purpose(scene.seed, "storage");
    let (mut faults, mut at) = (Vec::new(), Duration::from_millis(dice.between(2_000, 20_000)));
    for (id, turn) in (first..).zip(dice.between(0, 2)..) {
        let lasts = Duration::from_millis(dice.between(3_000, 15_000));
        if at + lasts + plan::QUIET_END > scene.turmoil {
            break;
        }
        let trouble = match turn % 3 {
            0 => Trouble::Down,
            1 => Trouble::Slow(Duration::from_millis(dice.between(300, 4_000))),
            _ => Trouble::Flaky,
        };
        faults.push(Planned { id, at, lasts, what: FaultKind::Storage(trouble) });
        at += lasts + Duration::from_millis(dice.between(10_000, 25_000));
    }
    faults
}

/// The storage as nodes reach it.
pub(crate) fn of_nodes() -> Storages {
    Storages::only(Arc::new(SimulatedStorage))
}

/// A copy of the files of this moment. It has no faults, and takes no time.
pub(crate) fn snapshot() -> Storages {
    Storages::only(Arc::new(FILES.fork()))
}

/// What happens to a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Answered,
    Lost,
    AnswerLost,
    Conflict,
}

/// Draws what happens to a request, and how long each way takes.
fn draw_fate() -> (Fate, Duration) {
    let (least, most) = WAY_MS;
    let way = Duration::from_millis(least + story::now_us() / 1_000 % (most - least));
    let mut fault = TROUBLE.lock();
    let Some(InForce { trouble, dice, .. }) = fault.as_mut().filter(|fault| story::now() < fault.until) else {
        return (Fate::Answered, way);
    };
    match *trouble {
        Trouble::Down => (Fate::Lost, way),
        Trouble::Slow(most) => (Fate::Answered, most * dice.between(10, 100) as u32 / 100),
        Trouble::Flaky => {
            (*dice.one_of(&[Fate::Answered, Fate::Answered, Fate::Answered, Fate::Lost, Fate::AnswerLost, Fate::Conflict]), way)
        }
    }
}

/// Sends a request. `created` is the file that it writes, if it does.
async fn send<T>(created: Option<&Path>, request: impl Future<Output = Result<T>>) -> Result<T> {
    let (fate, way) = draw_fate();
    let failure = || Error::Generic { store: "simulated", source: "the storage does not answer".into() };
    tokio::time::sleep(way).await;
    let answer = match (fate, created) {
        (Fate::Lost, _) => Err(failure()),
        (Fate::Conflict, Some(path)) => Err(Error::AlreadyExists { path: path.to_string(), source: "status 409".into() }),
        (Fate::AnswerLost, _) => request.await.and_then(|_| Err(failure())),
        (Fate::Answered | Fate::Conflict, _) => request.await,
    };
    tokio::time::sleep(way).await;
    answer
}

#[derive(Debug)]
struct SimulatedStorage;

impl fmt::Display for SimulatedStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated storage")
    }
}

#[tonic::async_trait]
impl ObjectStore for SimulatedStorage {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        send(Some(location), FILES.put_opts(location, payload, options)).await
    }

    async fn put_multipart_opts(&self, location: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        send(Some(location), FILES.put_multipart_opts(location, options)).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        send(None, FILES.get_opts(location, options)).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let delete = |location: Path| async move {
            send(None, FILES.delete(&location)).await?;
            Ok::<_, Error>(location)
        };
        locations.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned();
        stream::once(send(None, async move { Ok(FILES.list(prefix.as_ref())) })).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        send(None, FILES.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        send(Some(to), FILES.copy_opts(from, to, options)).await
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn faults_of_the_storage_are_added_to_the_plan_and_leave_the_rest_as_it_is() {
        let faults = |seed: u64, features: &str| Scene::with(seed, Duration::from_secs(120), features.parse().unwrap()).faults;
        for seed in 1..=40 {
            let (plain, with) = (faults(seed, ""), faults(seed, "backup"));
            let added: BTreeSet<&str> = with.strip_prefix(&plain[..]).unwrap().iter().map(|fault| fault.what.kind()).collect();
            assert_eq!(added, ["storage-down", "storage-flaky", "storage-slow"].into(), "seed {seed}");
        }
    }
}
