//! Tests `quorus/download` and `quorus/git-checkout`, by the files that a later step gets.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
    process::{Command, Stdio},
};

use axum::{
    Router,
    http::{HeaderMap, StatusCode, Uri},
    response::{IntoResponse as _, Redirect},
    routing::get,
};
use bytes::Bytes;
use data_encoding::{BASE64, HEXUPPER};
use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{ODD, PASSWORD, SECRET, Site, with};
use crate::examples::{
    git_sync::serve,
    scenarios::{output_of, stdout},
};

/// Executes a template, and copies the file or folder in a member of its output to `copy`. Returns the output.
async fn fetch(site: &Site, (template, member): (&str, &str), parameters: &Value, copy: &Path) -> Value {
    let files = json!({"in": {"it": format!("${{steps.it.output.{member}}}")}});
    let step =
        json!({"id": "copy", "needs": ["it"], "task": {"type": "exec"}, "with": {"command": ["cp", "-a", "in/it", copy], "files": files}});
    output_of(&site.ends(&site.begin(template, parameters, &[step]), RunStatus::Succeeded).await)
}

fn has_login(headers: &HeaderMap, expected: &str) -> bool {
    headers.get("authorization").is_some_and(|login| login.as_bytes() == expected.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl"]
async fn a_download_passes_on_the_bytes_of_its_address() {
    // More than a value of a run can have.
    let large: Bytes = (0..=255).cycle().take(3 << 20).collect();
    let body = large.clone();
    let private = move |headers: HeaderMap| async move {
        if has_login(&headers, &format!("Bearer {PASSWORD}")) { Ok(body) } else { Err(StatusCode::UNAUTHORIZED) }
    };
    let other = serve(Router::new().fallback(|headers: HeaderMap| async move { headers.contains_key("authorization").to_string() })).await;
    let router = Router::new()
        .route("/private", get(private))
        .route("/moved", get(|| async { Redirect::temporary("/private") }))
        .route("/away", get(move || async move { Redirect::temporary(&other) }))
        .route("/empty", get(|| async { StatusCode::NO_CONTENT }))
        .fallback(|uri: Uri| async move { percent_encoding::percent_decode_str(&uri.to_string()).collect::<Vec<u8>>() });
    let web = serve(router).await;
    let site = Site::start(&[]).await;
    let download = async |parameters: Value| {
        fetch(&site, ("download", "file"), &parameters, &site.path("copy")).await;
        fs::read(site.path("copy")).unwrap()
    };

    let hash = HEXUPPER.encode(&Sha256::digest(&large));
    assert!(download(json!({"url": format!("{web}/moved"), "token": SECRET, "sha256": hash})).await == large);
    assert_eq!(download(json!({"url": format!("{web}/away"), "token": SECRET})).await, b"false", "the token stays with its server");
    assert_eq!(download(json!({"url": format!("{web}/empty")})).await, b"");
    let path = format!("/a[1-2]{{b,c}}%20?{}", ODD.replace('%', "%25").trim_end());
    let asked = String::from_utf8(download(json!({"url": format!("{web}{path}\n")})).await).unwrap();
    assert_eq!(asked, format!("/a[1-2]{{b,c}} ?{}", ODD.trim_end()));

    site.fails("download", &json!({"url": format!("{web}/private")}), "401").await;
    site.fails("download", &json!({"url": format!("{web}/other"), "sha256": hash}), "WrongHash").await;
    site.fails("download", &json!({"url": format!("{web}/private"), "token": "a\nb"}), "line break").await;
    for url in ["--version".to_owned(), format!("file://{}", site.path("copy").display())] {
        site.fails("download", &json!({"url": url}), "http:// or https://").await;
    }
}

fn git(folder: &Path) -> Command {
    let mut command = Command::new("git");
    // Hooks of Git set these, which would lead to the repository of this project.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE").env("GIT_CONFIG_GLOBAL", "/dev/null");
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
    for (number, parameters) in [at(&remote, &commits[0]), at(&remote, "v1"), at(&local, branch), local.clone()].iter().enumerate() {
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
    site.fails("git-checkout", &at(&local, "main:other"), "with.ref").await;
    site.fails("git-checkout", &json!({"repository": "--dry-run"}), "'--dry-run'").await;
}
