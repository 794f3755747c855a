//! Tests `quorus/download`, by the file that a later step gets.

use std::{fs, path::Path};

use axum::{
    Router,
    http::{HeaderMap, StatusCode, Uri},
    response::Redirect,
    routing::get,
};
use bytes::Bytes;
use data_encoding::HEXUPPER;
use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{ODD, PASSWORD, SECRET, Site};
use crate::examples::{git_sync::serve, scenarios::output_of};

/// Executes a template, and copies the file or folder in a member of its output to `copy`. Returns the output.
pub(super) async fn fetch(site: &Site, (template, member): (&str, &str), parameters: &Value, copy: &Path) -> Value {
    let files = json!({"in": {"it": format!("${{steps.it.output.{member}}}")}});
    let step =
        json!({"id": "copy", "needs": ["it"], "task": {"type": "exec"}, "with": {"command": ["cp", "-a", "in/it", copy], "files": files}});
    output_of(&site.ends(&site.begin(template, parameters, &[step]), RunStatus::Succeeded).await)
}

pub(super) fn has_login(headers: &HeaderMap, expected: &str) -> bool {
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
        .route("/nowhere", get(|| async { (StatusCode::FOUND, "moved") }))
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
    site.fails("download", &json!({"url": format!("{web}/nowhere")}), "answered 302").await;
    site.fails("download", &json!({"url": format!("{web}/other"), "sha256": hash}), "WrongHash").await;
    site.fails("download", &json!({"url": format!("{web}/private"), "token": "a\nb"}), "line break").await;
    for url in ["--version".to_owned(), format!("file://{}", site.path("copy").display())] {
        site.fails("download", &json!({"url": url}), "http:// or https://").await;
    }
}
