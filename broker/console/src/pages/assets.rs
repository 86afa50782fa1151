//! The style sheet, scripts and logo. Their URLs contain a hash of their content, so browsers keep them until they change.

use axum::{Router, extract::Path, http::header, routing::get};
use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::LazyLock,
};

pub(crate) const ASSETS_PATH: &str = "/console/assets/";

macro_rules! assets {
    ($($name:literal $content_type:literal,)*) => {
        [$(($name, concat!($content_type, "; charset=utf-8"), include_str!(concat!("../../assets/", $name))),)*]
    };
}

const ASSETS: &[(&str, &str, &str)] = &assets![
    "console.css" "text/css",
    "console.js" "text/javascript",
    "forms.js" "text/javascript",
    "live.js" "text/javascript",
    "records.js" "text/javascript",
    "tail.js" "text/javascript",
    "logo.svg" "image/svg+xml",
];

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
});

pub(super) fn url(name: &str) -> String {
    format!("{ASSETS_PATH}{}/{name}", *VERSION)
}

/// The URLs of all scripts, so that a browser need not discover the imports one after another.
pub(super) fn scripts() -> impl Iterator<Item = String> {
    ASSETS
        .iter()
        .filter(|(_, content_type, _)| content_type.contains("javascript"))
        .map(|(name, ..)| url(name))
}

pub(super) fn add_routes(router: Router) -> Router {
    ASSETS.iter().fold(router, |router, &(name, content_type, text)| {
        let asset = async move |Path(version): Path<String>| {
            // During an upgrade, a load balancer may send another release's URL to this broker.
            let caching = if version == *VERSION { "max-age=31536000, immutable" } else { "no-store" };
            ([(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, caching)], text)
        };
        router.route(&format!("{ASSETS_PATH}{{version}}/{name}"), get(asset))
    })
}
