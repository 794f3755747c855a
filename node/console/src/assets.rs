//! The files that pages load: style sheet, scripts, fonts and icon. They are compiled into the program.
//!
//! Their address contains a hash of all files. It changes when a file does, so browsers may cache them without a limit.
//! `assets/vendor/` has the work of others, unchanged.

use std::sync::LazyLock;

use axum::{Router, http::header, routing::get};

use crate::answer::fingerprint;

/// The icons, as SVG symbols. Each page contains them.
pub(super) const SYMBOLS: &str = include_str!("assets/symbols.svg");

const STYLE: &str = concat!(
    include_str!("assets/styles/base.css"),
    include_str!("assets/styles/forms.css"),
    include_str!("assets/styles/lists.css"),
    include_str!("assets/styles/graph.css"),
    include_str!("assets/styles/charts.css"),
    include_str!("assets/styles/run.css"),
    include_str!("assets/styles/files.css"),
    include_str!("assets/styles/pages.css"),
);

macro_rules! script {
    ($name:literal) => {
        ($name, "text/javascript", include_bytes!(concat!("assets/scripts/", $name)))
    };
}

/// The name, the media type and the content of each file.
const FILES: &[(&str, &str, &[u8])] = &[
    ("console.css", "text/css", STYLE.as_bytes()),
    ("icon.svg", "image/svg+xml", include_bytes!("assets/icon.svg")),
    ("inter.woff2", "font/woff2", include_bytes!("assets/vendor/inter/inter-latin-wght-normal.woff2")),
    ("mono.woff2", "font/woff2", include_bytes!("assets/vendor/jetbrains-mono/jetbrains-mono-latin-wght-normal.woff2")),
    ("dagre.js", "text/javascript", include_bytes!("assets/vendor/dagre/dagre.esm.js")),
    script!("main.js"),
    script!("live.js"),
    script!("times.js"),
    script!("zone.js"),
    script!("namespaces.js"),
    script!("picks.js"),
    script!("views.js"),
    script!("keys.js"),
    script!("login.js"),
    script!("run.js"),
    script!("graph.js"),
    script!("graph-layout.js"),
    script!("graph-draw.js"),
    script!("graph-view.js"),
    script!("charts.js"),
    script!("lists.js"),
    script!("forms.js"),
    script!("editor.js"),
    script!("cluster.js"),
];

static FOLDER: LazyLock<String> = LazyLock::new(|| {
    let hashes: String = FILES.iter().map(|(_, _, content)| fingerprint(content)).collect();
    format!("assets-{}", fingerprint(hashes.as_bytes()))
});

/// The address of a file, relative to the pages.
pub(super) fn address(name: &str) -> String {
    format!("{}/{name}", *FOLDER)
}

/// The routes of all files.
pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.iter().fold(Router::new(), |router, &(name, media_type, content)| {
        let headers = [(header::CONTENT_TYPE, media_type), (header::CACHE_CONTROL, "public, max-age=31536000, immutable")];
        router.route(&format!("/ui/{}", address(name)), get(move || async move { (headers, content) }))
    })
}
