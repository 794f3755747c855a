use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use serde_json::{Value, json};
use tar::EntryType;
use tempfile::TempDir;

use super::{FileErrorKind::*, transfer::PART_BYTES, *};

/// A storage, and the folder of a step that makes files.
struct Fixture {
    root: TempDir,
    storage: Storage,
}

fn origin() -> Origin {
    let [cluster_id, namespace, run_id, run_uid, step] = ["c1", "shop", "r1", "0a1b", "each[3].make"].map(str::to_owned);
    Origin { cluster_id, namespace, run_id, run_uid, step, token: 7 }
}

fn outputs(names: &[&str]) -> Files {
    serde_json::from_value(json!({"out": names})).unwrap()
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        for folder in ["storage", "make/out"] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
        }
        Self { storage: Storage::open(root.path().join("storage").to_str().unwrap()).unwrap(), root }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path("make/out").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    async fn store(&self, names: &[&str]) -> Result<BTreeMap<String, StoredFile>, FileError> {
        self.storage.store_outputs(&origin(), &outputs(names), &self.path("make")).await
    }

    async fn stored(&self, name: &str, content: impl AsRef<[u8]>) -> StoredFile {
        self.write(name, content);
        self.store(&[name]).await.unwrap().remove(name).unwrap()
    }

    /// Fetches inputs into `use/in`.
    async fn fetch(&self, inputs: Value) -> Result<(), FileError> {
        self.storage.fetch_inputs("shop", &serde_json::from_value(json!({"in": inputs})).unwrap(), &self.path("use")).await
    }

    fn fetched(&self, name: &str) -> String {
        fs::read_to_string(self.path("use/in").join(name)).unwrap()
    }

    fn fetched_nothing(&self) -> bool {
        fs::read_dir(self.path("use/in")).into_iter().flatten().count() == 0
    }
}

fn in_storage(file: &StoredFile) -> &Path {
    Path::new(file.url.strip_prefix("file://").unwrap())
}

#[tokio::test]
async fn files_and_folders_arrive_as_they_were_left() {
    let fixture = Fixture::new();
    let long = format!("tree/{0}/{0}", "long".repeat(40));
    let large: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(2 * PART_BYTES as usize / 250);
    for (name, content) in [("März 100%.csv", &b"abc"[..]), ("empty", &b""[..]), ("large", &large[..]), (long.as_str(), &b"deep"[..])] {
        fixture.write(name, content);
    }
    for name in ["run.sh", "tree/bin/run.sh"] {
        fs::set_permissions(fixture.write(name, "#!/bin/sh"), fs::Permissions::from_mode(0o4755)).unwrap();
    }
    fs::create_dir(fixture.path("make/out/tree/nothing")).unwrap();
    symlink("../bin/run.sh", fixture.path("make/out/tree/bin/link")).unwrap();
    let files = fixture.store(&["März 100%.csv", "empty", "large", "run.sh", "tree"]).await.unwrap();
    assert_eq!(files["März 100%.csv"].sha256, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");

    fixture.fetch(json!({"all": files, "list": [files["empty"], files["März 100%.csv"]]})).await.unwrap();
    let read = ["all/März 100%.csv", "list/0", "list/1", "all/tree/bin/link"].map(|name| fixture.fetched(name));
    assert_eq!(read, ["abc", "", "abc", "#!/bin/sh"]);
    assert_eq!(fixture.fetched(&format!("all/{long}")), "deep");
    assert!(fs::read(fixture.path("use/in/all/large")).unwrap() == large);
    assert!(fixture.path("use/in/all/tree/nothing").is_dir() && fixture.path("use/out").is_dir());
    let mode = |name: &str| fs::metadata(fixture.path("use/in/all").join(name)).unwrap().permissions().mode() & 0o4100;
    assert_eq!(["run.sh", "tree/bin/run.sh", "empty"].map(mode), [0o100, 0o100, 0]);
}

#[tokio::test]
async fn a_late_attempt_overwrites_nothing_even_with_the_same_token() {
    let fixture = Fixture::new();
    let (first, late) = (fixture.stored("a", "first").await, fixture.stored("a", "late").await);
    fixture.fetch(json!({"first": first, "late": late})).await.unwrap();
    assert_eq!([fixture.fetched("first"), fixture.fetched("late")], ["first", "late"]);
}

#[tokio::test]
async fn a_changed_or_deleted_file_does_not_arrive() {
    let fixture = Fixture::new();
    let file = fixture.stored("a", "pay 10").await;
    for changed in ["pay 99", "pay 100", ""] {
        fs::write(in_storage(&file), changed).unwrap();
        assert_eq!(fixture.fetch(json!({"a": file})).await.unwrap_err().kind, FileDamaged, "{changed}");
    }
    fs::remove_file(in_storage(&file)).unwrap();
    assert_eq!(fixture.fetch(json!({"a": file})).await.unwrap_err().kind, FileMissing);
    assert!(fixture.fetched_nothing());
}

#[tokio::test]
async fn only_files_of_the_own_namespace_and_storage_are_read() {
    let fixture = Fixture::new();
    fixture.write("a", "theirs");
    let bank = Origin { namespace: "bank".to_owned(), ..origin() };
    let theirs = fixture.storage.store_outputs(&bank, &outputs(&["a"]), &fixture.path("make")).await.unwrap().remove("a").unwrap();
    for (url, kind) in [
        (theirs.url.clone(), FileRefused),
        (theirs.url.replace("/bank/", "/shop/../bank/"), FileRefused),
        (format!("{}/shop/../../secret", fixture.storage.url()), FileRefused),
        ("/etc/passwd".to_owned(), FileRefused),
        (theirs.url.replace("/bank/", "/shop/"), FileMissing),
    ] {
        assert_eq!(fixture.fetch(json!({"a": StoredFile { url: url.clone(), ..theirs.clone() }})).await.unwrap_err().kind, kind, "{url}");
    }
    assert!(fixture.fetched_nothing());

    let ours = fixture.stored("a", "ours").await;
    let mounted_elsewhere = StoredFile { url: ours.url.replace(fixture.storage.url(), "file:///mnt/files"), ..ours };
    fixture.fetch(json!({"a": mounted_elsewhere})).await.unwrap();
    assert_eq!(fixture.fetched("a"), "ours");
}

#[test]
fn paths_in_place_of_names_are_refused_before_the_step_begins() {
    let fixture = Fixture::new();
    let kind = |files: Value| serde_json::from_value::<Files>(files).unwrap().check("shop", Some(&fixture.storage)).unwrap_err().kind;
    for name in ["../a", "/a", "a/b", "..", ".", "", "a\n", "a".repeat(NAME_BYTES_MAX + 1).as_str()] {
        for files in [json!({"out": [name]}), json!({"in": {name: []}}), json!({"in": {"a": {name: []}}})] {
            assert_eq!(kind(files), InvalidInput, "{name:?}");
        }
    }
    let many: Vec<_> = (0..=OUTPUTS_MAX).map(|number| number.to_string()).collect();
    for files in
        [json!({"out": ["a", "a"]}), json!({"out": many}), json!({"in": {"a": [], "a/*": []}}), json!({"in": {"a": "/etc/passwd"}})]
    {
        assert_eq!(kind(files), InvalidInput);
    }
    assert!(outputs(&["a"]).check("shop", None).unwrap_err().message.contains("--files"));
    assert!(Files::default().check("shop", None).unwrap().is_none());
}

#[tokio::test]
async fn nothing_is_stored_if_an_output_is_missing_or_leads_outside() {
    let fixture = Fixture::new();
    fixture.write("good", "1");
    let error = fixture.store(&["good", "model"]).await.unwrap_err();
    assert_eq!((error.kind, error.message.as_str()), (OutputMissing, "the step did not make out/model; out/ has good"));
    for (name, link, target) in
        [("a", "a", "/etc/passwd"), ("b", "b/link", "/etc"), ("c", "c/d/link", "../../good"), ("e", "e/link", "here/..")]
    {
        let link = fixture.path("make/out").join(link);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink(target, link).unwrap();
        assert_eq!(fixture.store(&["good", name]).await.unwrap_err().kind, FileRefused, "{target}");
    }
    fs::rename(fixture.path("make/out"), fixture.path("elsewhere")).unwrap();
    symlink("../elsewhere", fixture.path("make/out")).unwrap();
    assert_eq!(fixture.store(&["good"]).await.unwrap_err().kind, FileRefused);
    assert!(fixture.storage.namespaces().await.unwrap().is_empty());
}

#[tokio::test]
async fn a_failed_command_keeps_its_report_beside_outputs_that_are_refused() {
    let fixture = Fixture::new();
    let shots = (0..OUTPUTS_MAX).map(|number| format!("shot-{number:03}.png"));
    shots.chain(["case #1.png".to_owned(), "tests.xml".to_owned()]).for_each(|name| drop(fixture.write(&name, "1")));
    symlink("/etc/passwd", fixture.path("make/out/link")).unwrap();
    let (files, told) = (outputs(&["*.png", "link", "tests.xml", "absent"]), std::sync::Mutex::new(Vec::new()));
    let report = |problem| told.lock().unwrap().push(problem);
    let stored =
        fixture.storage.store_outputs_with(&origin(), &files, Made::in_folder(&fixture.path("make")), true, &report).await.unwrap();
    assert!(stored.contains_key("tests.xml") && stored.contains_key("shot-000.png"), "{stored:?}");
    let told = told.into_inner().unwrap();
    assert_eq!(told.len(), 3, "{told:?}");
    for part in ["more than 100", "link", "case #1.png"] {
        assert!(told.iter().any(|problem| problem.contains(part)), "{part}: {told:?}");
    }
    assert_eq!(fixture.store(&["case*", "tests.xml"]).await.unwrap_err().kind, InvalidInput, "a step that succeeded needs all");
}

/// A tar file with empty entries: path, type and target. The library would refuse to write some of them.
fn tar_of(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, kind, target) in entries {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(*kind);
        header.set_mode(0o644);
        header.set_size(0);
        header.set_cksum();
        builder.append(&header, std::io::empty()).unwrap();
    }
    builder.into_inner().unwrap()
}

#[tokio::test]
async fn no_entry_of_a_tar_file_leaves_its_folder() {
    use EntryType::{Fifo, Link, Regular, Symlink};
    let fixture = Fixture::new();
    let outside = fixture.path("outside");
    for (entries, kind) in [
        (vec![("../../../../outside", Regular, "")], FileRefused),
        (vec![(outside.to_str().unwrap(), Regular, "")], FileRefused),
        (vec![("up", Symlink, "../../../.."), ("up/outside", Regular, "")], FileRefused),
        (vec![("here", Symlink, "."), ("up", Symlink, "here/..")], FileRefused),
        (vec![("here", Symlink, "."), ("here/up", Symlink, "..")], FileUnusable),
        (vec![("hard", Link, "/etc/passwd")], FileRefused),
        (vec![("pipe", Fifo, "")], FileRefused),
    ] {
        let folder = StoredFile { folder: true, ..fixture.stored("a", tar_of(&entries)).await };
        assert_eq!(fixture.fetch(json!({"a": folder})).await.unwrap_err().kind, kind, "{entries:?}");
        assert!(fixture.fetched_nothing() && !outside.exists(), "{entries:?}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_full_disk_is_named() {
    let fixture = Fixture::new();
    let file = fixture.stored("a", "1").await;
    let full = File::options().write(true).open("/dev/full").unwrap();
    let error = fixture.storage.download(&file, full, Path::new("in/a")).await.unwrap_err();
    assert!(error.kind == DiskFull && error.message.contains("in/a: No space left"), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn an_output_waits_for_a_storage_that_is_down() {
    let fixture = Fixture::new();
    let file = fixture.stored("a", "1").await;
    fs::rename(fixture.path("storage"), fixture.path("unmounted")).unwrap();
    assert_eq!(fixture.fetch(json!({"a": file})).await.unwrap_err().kind, StorageUnavailable);
    assert_eq!(fixture.store(&["a"]).await.unwrap_err().kind, StorageUnavailable);

    let mount = |_: String| fs::rename(fixture.path("unmounted"), fixture.path("storage")).unwrap();
    let files = fixture
        .storage
        .store_outputs_with(&origin(), &outputs(&["a"]), Made::in_folder(&fixture.path("make")), false, &mount)
        .await
        .unwrap();
    assert_eq!(fs::read(in_storage(&files["a"])).unwrap(), b"1");
}

#[test]
fn folders_of_killed_workers_are_removed_and_those_in_use_stay() {
    let parent = tempfile::tempdir().unwrap();
    let paths = ["quorus-step-killed", "quorus-step-used", "other", "quorus-step-new"].map(|name| parent.path().join(name));
    for path in &paths {
        fs::create_dir_all(path.join("out")).unwrap();
    }
    for path in &paths[..3] {
        File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_secs(3600)).unwrap();
    }
    let used = File::open(&paths[1]).unwrap();
    used.lock().unwrap();
    step_folder::remove_abandoned(parent.path());
    assert_eq!(paths.map(|path| path.exists()), [false, true, true, true]);
}
