//! What protects a restored cluster.

use quorus_node_base::trust::{Options, Security};
use quorus_node_state::system::{TrustChange, key_entry, revoked_entry, rules_entry};
use quorus_proto::log::{AccessEntry, ApiKey, ChangeAccess, RestoreReport, Revocation, access_entry};
use tempfile::TempDir;

use super::*;

fn change(name: String, entry: Option<access_entry::Entry>) -> SystemCommand {
    let entry = entry.map(|entry| AccessEntry { entry: Some(entry) });
    SystemCommand::ChangeAccess(ChangeAccess { name, entry, principal: None })
}

fn create_key(id: &str) -> SystemCommand {
    change(key_entry(id), Some(access_entry::Entry::Key(ApiKey { owner: "ci".to_owned(), ..ApiKey::default() })))
}

fn revoke_key(id: &str) -> SystemCommand {
    change(key_entry(id), None)
}

fn become_secure() -> SystemCommand {
    SystemCommand::ChangeTrust(TrustChange::AddIssuer { number: 1, certificate: Bytes::new(), root: None, security: Security::Secure })
}

/// A backup with the mark 1000, at which the cluster had the keys `leaked` and `good`, and the access rules `corp`.
struct Backup {
    archive: Archive,
    /// The index of the next record of group 0.
    next: Index,
    folder: TempDir,
}

impl Backup {
    async fn begin(before_mark: &[SystemCommand]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&format!("file://{}", folder.path().display())).unwrap();
        let cluster = ClusterInfo { format: Format::V4, ..first_cluster("old", [(1, NodeInfo::default())].into(), 1, 1) };
        let mut commands = vec![SystemCommand::RegisterCluster(cluster), create_key("leaked"), create_key("good")];
        commands.push(change(rules_entry("corp"), Some(access_entry::Entry::Access(Bytes::new()))));
        commands.extend_from_slice(before_mark);
        commands.push(SystemCommand::CommitMark(1_000));
        write(&archive, SYSTEM_GROUP, commands.iter().map(|command| command.encode(Timestamp(5), Format::V4)).collect(), 1_000).await;
        let passed = codec::encode_record(&Record { term: 2, mark: 1_000, ..Record::default() }, Format::V4);
        write(&archive, 1, vec![passed], 1_000).await;
        archive.begin(ClusterFile { cluster_id: "old".to_owned(), format: 4, shards: 1, began: 1 }).await.unwrap();
        Self { archive, next: commands.len() as u64 + 1, folder }
    }

    /// Adds a file with commands after the mark, and returns its path.
    async fn then(&mut self, commands: &[SystemCommand]) -> std::path::PathBuf {
        let name = LogName { first: self.next, last: self.next + commands.len() as u64 - 1, mark: 1_000, shard_count: 1 };
        let entry =
            |(index, command): (Index, &SystemCommand)| Entry { index, term: 2, record: command.encode(Timestamp(1_500), Format::V4) };
        let entries: Vec<Entry> = (self.next..).zip(commands).map(entry).collect();
        self.archive.create(&name.path(SYSTEM_GROUP), encode_log(&entries)).await.unwrap();
        self.next = name.last + 1;
        self.folder.path().join(name.path(SYSTEM_GROUP))
    }

    /// Restores the mark. Returns group 0, the report, and the mode that the data folder has.
    async fn restored(&self) -> (SystemStore, RestoreReport, Security) {
        let data = tempfile::tempdir().unwrap();
        let open = || Trust::open(Options { data_dir: data.path().to_owned(), ..Options::default() }).unwrap();
        let restore = Restore { url: self.archive.url().to_owned(), at: Some(Timestamp(1_000)), rehearsal: true, root_key: None };
        let config = Config { restore: Some(restore), ..Config::alone(1, data.path()) };
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        into_new_folder(&disk, &SystemClock, &open(), &Storages::default(), &config, &Readiness::default()).await.unwrap();
        let system = SystemStore::open(disk).unwrap();
        let report = system.restore_report().unwrap().unwrap();
        (system, report, open().security())
    }
}

#[tokio::test]
async fn what_was_revoked_later_stays_revoked_and_what_was_granted_is_undone() {
    let mut backup = Backup::begin(&[]).await;
    let token = change(revoked_entry("token"), Some(access_entry::Entry::Revocation(Revocation::default())));
    backup.then(&[create_key("of-thief"), revoke_key("leaked"), token, change(rules_entry("corp"), None)]).await;
    let (system, report, _) = backup.restored().await;
    let book = system.access();
    assert_eq!(book.keys.keys().collect::<Vec<_>>(), ["good"]);
    assert!(book.revoked.contains_key("token") && book.rules.is_empty(), "{book:?}");
    assert_eq!(
        report.withdrawn.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(),
        ["key/leaked", "revoked/token", "access/corp"]
    );
    let undone: Vec<_> = report.undone.iter().map(|change| (change.what.as_str(), change.name.as_str())).collect();
    assert_eq!(undone, [("CreateKey", "of-thief")]);
    assert_eq!((report.known_until_ms, report.warnings.len()), (1_500, 0));
}

#[tokio::test]
async fn revocations_after_a_damaged_file_count_and_the_report_warns() {
    let mut backup = Backup::begin(&[]).await;
    std::fs::write(backup.then(&[revoke_key("good"), create_key("other")]).await, b"torn").unwrap();
    backup.then(&[revoke_key("leaked")]).await;
    std::fs::write(backup.then(&[create_key("last")]).await, b"torn").unwrap();
    let (system, report, _) = backup.restored().await;
    assert_eq!(system.access().keys.keys().collect::<Vec<_>>(), ["good"]);
    assert!(report.warnings[0].starts_with("3 records of group 0"), "{report:?}");
}

#[tokio::test]
async fn a_cluster_is_secure_if_it_was_so_at_the_mark_or_at_the_end() {
    let mut opened = Backup::begin(&[become_secure()]).await;
    opened.then(&[SystemCommand::ChangeTrust(TrustChange::SetSecurity(Security::Open))]).await;
    let mut secured = Backup::begin(&[]).await;
    secured.then(&[become_secure()]).await;
    for backup in [opened, secured] {
        let (system, report, of_folder) = backup.restored().await;
        assert!(system.is_secure() && of_folder == Security::Secure);
        assert!(report.warnings[0].contains("a new root") && report.warnings[0].contains("ca.pem"), "{report:?}");
    }
    let (system, _, of_folder) = Backup::begin(&[]).await.restored().await;
    assert!(!system.is_secure() && of_folder == Security::Open);
}
