//! Tests `quorus/git-checkout`, by the files that a later step gets.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use axum::{
    Router,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse as _, Redirect},
};
use bytes::Bytes;
use data_encoding::BASE64;
use parking_lot::Mutex;
use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};

use super::{
    PASSWORD, SECRET, Site,
    files::{fetch, has_login},
    with,
};
use crate::examples::{git_sync::serve, scenarios::stdout};

const ONLY_OWN_SETTINGS: [(&str, &str); 2] = [("GIT_CONFIG_GLOBAL", "/dev/null"), ("GIT_CONFIG_NOSYSTEM", "1")];

fn git(folder: &Path) -> Command {
    let mut command = Command::new("git");
    // Hooks of Git set these, which would lead to the repository of this project.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE").envs(ONLY_OWN_SETTINGS);
    command.current_dir(folder).args(["-c", "user.name=test", "-c", "user.email=test@example.org"]);
    command
}

/// Serves a repository with `git upload-pack`, to the user `ann`. Returns its address.
async fn serve_repository(folder: &Path) -> String {
    let folder = folder.to_owned();
    let answer = move |uri: Uri, headers: HeaderMap, request: Bytes| async move {
        if !has_login(&headers, &format!("Basic {}", BASE64.encode(format!("ann:{PASSWORD}").as_bytes()))) {
            return (StatusCode::UNAUTHORIZED, [("www-authenticate", "Basic realm=\"git\"")]).into_response();
        }
        let is_first = uri.path().ends_with("/info/refs");
        let mut command = git(&folder);
        command.args(["upload-pack", "--stateless-rpc"]).args(is_first.then_some("--advertise-refs")).arg(".");
        let mut child = command.env("GIT_PROTOCOL", "version=2").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(&request).unwrap();
        let kind = format!("application/x-git-upload-pack-{}", if is_first { "advertisement" } else { "result" });
        ([("content-type", kind)], child.wait_with_output().unwrap().stdout).into_response()
    };
    serve(Router::new().fallback(answer)).await + "/shop.git"
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs git"]
async fn a_checkout_has_the_files_of_one_commit_and_leaves_no_token() {
    let home = tempfile::tempdir().unwrap();
    let (config, stored) = (home.path().join("config"), home.path().join("stored"));
    fs::write(&config, format!("[credential]\nhelper = store --file {}\n", stored.display())).unwrap();
    let site = Site::start(&[("GIT_CONFIG_GLOBAL", config.to_str().unwrap())]).await;
    let origin = site.path("-it's $(a) \"é\"");
    fs::create_dir_all(origin.join("bin")).unwrap();
    let run = |arguments: &[&str]| stdout(git(&origin).args(arguments)).trim().to_owned();
    run(&["init", "--initial-branch=main"]);
    fs::write(origin.join("bin/tool"), "").unwrap();
    fs::set_permissions(origin.join("bin/tool"), fs::Permissions::from_mode(0o755)).unwrap();
    symlink("bin/tool", origin.join("link")).unwrap();
    let (name, branch) = ("-a 'b'\n$(c) é", "+it's/$(a)\"é\";");
    let commits = ["0", "1", "2", "3"].map(|number| {
        fs::write(origin.join(name), number).unwrap();
        run(&["add", "--all"]);
        run(&["commit", "--message", number]);
        run(&["rev-parse", "HEAD"])
    });
    run(&["tag", "--annotate", "--message", "a release", "v1", &commits[1]]);
    run(&["branch", branch, &commits[2]]);

    let local = json!({"repository": origin});
    let remote = json!({"repository": serve_repository(&origin).await, "user": "ann", "token": SECRET});
    let at = |base: &Value, name: &str| with(base, &json!({"ref": name}));
    for (number, parameters) in [at(&remote, &commits[0]), at(&remote, "v1\n"), at(&local, branch), local.clone()].iter().enumerate() {
        let copy = site.path(&number.to_string());
        assert_eq!(fetch(&site, ("git-checkout", "files"), parameters, &copy).await["commit"], commits[number]);
        assert_eq!(fs::read_to_string(copy.join(name)).unwrap(), number.to_string());
        assert_eq!(fs::read_dir(&copy).unwrap().count(), 3);
        assert!(copy.join("link").is_symlink() && fs::metadata(copy.join("link")).unwrap().permissions().mode() & 0o100 != 0);
    }
    assert!(!stored.exists(), "a helper of the worker has kept the token");

    site.fails("git-checkout", &with(&remote, &json!({"token": "wrong"})), "Authentication failed").await;
    site.fails("git-checkout", &with(&remote, &json!({"token": "a\nusername=b"})), "line break").await;
    site.fails("git-checkout", &at(&local, "--all"), "couldn't find remote ref --all").await;
    site.fails("git-checkout", &at(&local, "main:other"), "'main:other' is no name").await;
    run(&["branch", "v1", &commits[2]]);
    site.fails("git-checkout", &at(&local, "v1"), "refs/heads/v1 or refs/tags/v1").await;
    assert_eq!(site.output("git-checkout", &at(&local, "refs/tags/v1")).await["commit"], commits[1]);
    for (parameters, cause) in
        [(at(&local, &commits[0][..8]), "the full hash"), (json!({"repository": site.path("none")}), "none' does not appear")]
    {
        let told = super::told(&site.retried("git-checkout", &parameters, RunStatus::Failed).await);
        assert!(told.contains("GitNotFound") && told.contains(cause), "{told}");
    }
    let step = json!({"id": "it", "use": "quorus/git-checkout", "with": at(&local, "a b"), "continue_on_error": ["ExitCode"]});
    let id = site.begin_spec(&json!({"steps": [step], "output": "${steps.it.error.details.results.cause}"}), &json!({}));
    assert_eq!(crate::examples::scenarios::output_of(&site.ends(&id, RunStatus::Succeeded).await), "GitInvalid");
    site.fails("git-checkout", &json!({"repository": "--dry-run"}), "'--dry-run'").await;
}

/// Writes files into a repository, which is made if it is missing, and commits them.
fn commit(folder: &Path, files: &[(&str, &str)]) {
    fs::create_dir_all(folder).unwrap();
    stdout(git(folder).args(["init", "--initial-branch=main"]));
    for (name, text) in files {
        fs::write(folder.join(name), text).unwrap();
        stdout(git(folder).args(["add", name]));
    }
    stdout(git(folder).args(["commit", "--message", "a change"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs git"]
async fn only_the_server_of_the_repository_gets_the_token_also_for_submodules() {
    let site = Site::start(&ONLY_OWN_SETTINGS).await;
    let logins = Arc::<Mutex<Vec<bool>>>::default();
    let seen = logins.clone();
    let ask = move |headers: HeaderMap| async move {
        seen.lock().push(headers.contains_key("authorization"));
        (StatusCode::UNAUTHORIZED, [("www-authenticate", "Basic realm=\"git\"")])
    };
    let other = serve(Router::new().fallback(ask)).await;
    let to = other.clone();
    let moved = serve(Router::new().fallback(move |uri: Uri| async move { Redirect::temporary(&format!("{to}{uri}")) })).await;

    // The server has one repository at all paths, so the submodule is an older commit of it.
    let origin = site.path("origin");
    commit(&origin, &[("version", "1")]);
    let first = stdout(git(&origin).args(["rev-parse", "HEAD"]));
    stdout(git(&origin).args(["update-index", "--add", "--cacheinfo", &format!("160000,{},lib", first.trim())]));
    let modules = |url: &str| format!("[submodule \"lib\"]\npath = lib\nurl = {url}/lib.git\n");
    commit(&origin, &[("version", "2"), (".gitmodules", &modules(".."))]);
    let remote = json!({"repository": serve_repository(&origin).await, "user": "ann", "token": SECRET});
    let whole = with(&remote, &json!({"submodules": true}));
    assert_eq!(site.output("git-checkout", &remote).await["left_out"], json!(["lib"]));
    assert_eq!(fetch(&site, ("git-checkout", "files"), &whole, &site.path("copy")).await["left_out"], json!([]));
    assert_eq!(fs::read_to_string(site.path("copy/lib/version")).unwrap(), "1");
    assert_eq!(fs::read_dir(site.path("copy/lib")).unwrap().count(), 1);

    commit(&origin, &[(".gitmodules", &modules(&other))]);
    for parameters in [whole, with(&remote, &json!({"repository": format!("{moved}/shop.git")}))] {
        site.fails("git-checkout", &parameters, r#"ExitCode "GitLogin""#).await;
        let logins = std::mem::take(&mut *logins.lock());
        assert!(!logins.is_empty() && !logins.contains(&true), "{parameters}: {logins:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs git, gitlfs"]
async fn a_checkout_has_the_files_in_lfs_or_fails() {
    let site = Site::start(&ONLY_OWN_SETTINGS).await;
    let origin = site.path("origin");
    commit(&origin, &[(".gitattributes", "*.bin filter=lfs -text\n")]);
    stdout(git(&origin).args(["lfs", "install", "--local"]));
    commit(&origin, &[("model.bin", "weights")]);
    let call = json!({"repository": origin});
    for (lfs, begin) in [(true, "weights"), (false, "version https://git-lfs")] {
        let copy = site.path(&lfs.to_string());
        fetch(&site, ("git-checkout", "files"), &with(&call, &json!({"lfs": lfs})), &copy).await;
        assert!(fs::read_to_string(copy.join("model.bin")).unwrap().starts_with(begin));
    }
    fs::remove_dir_all(origin.join(".git/lfs/objects")).unwrap();
    site.fails("git-checkout", &call, "GitLfs").await;
    // The pointer stays, as on a worker without git-lfs.
    commit(&origin, &[(".lfsconfig", "[lfs]\nfetchexclude = *\n")]);
    site.fails("git-checkout", &call, "model.bin is in Git LFS").await;
}
