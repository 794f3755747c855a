//! The files that pages load: style sheet, scripts and icon. They are compiled into the program.
//!
//! Each file name contains a hash of the content, so browsers can cache the files for ever.

use std::sync::LazyLock;

use axum::{Router, http::header, routing::get};

use crate::answer::fingerprint;

/// A file that pages load.
pub(super) struct Asset {
    /// The name of the file, relative to the pages.
    pub(super) name: String,
    media_type: &'static str,
    content: &'static [u8],
}

pub(super) static STYLE: LazyLock<Asset> = LazyLock::new(|| Asset::new("css", "text/css", include_bytes!("assets/console.css")));
pub(super) static SCRIPT: LazyLock<Asset> = LazyLock::new(|| Asset::new("js", "text/javascript", include_bytes!("assets/console.js")));
pub(super) static LOGIN_SCRIPT: LazyLock<Asset> = LazyLock::new(|| Asset::new("js", "text/javascript", include_bytes!("assets/login.js")));
pub(super) static ICON: LazyLock<Asset> = LazyLock::new(|| Asset::new("svg", "image/svg+xml", include_bytes!("assets/icon.svg")));

impl Asset {
    fn new(extension: &str, media_type: &'static str, content: &'static [u8]) -> Self {
        Self { name: format!("console-{}.{extension}", fingerprint(content)), media_type, content }
    }
}

/// The routes of all files.
pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    [&*STYLE, &*SCRIPT, &*LOGIN_SCRIPT, &*ICON].into_iter().fold(Router::new(), |router, asset| {
        let headers = [(header::CONTENT_TYPE, asset.media_type), (header::CACHE_CONTROL, "public, max-age=31536000, immutable")];
        router.route(&format!("/ui/{}", asset.name), get(move || async move { (headers, asset.content) }))
    })
}
