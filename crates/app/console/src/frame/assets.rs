//! The stylesheet, the script and the icon, which are part of the program.

use std::sync::LazyLock;

use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::routing::get;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

const STYLES: &str = concat!(
    include_str!("../../assets/console.css"),
    include_str!("../../assets/pages.css"),
    include_str!("../../assets/pivot.css"),
    include_str!("../../../../features/report/assets/report.css"),
    include_str!("../../assets/search.css")
);
const ASSETS: [(&str, &str, &str); 3] = [
    ("/assets/console.css", "text/css; charset=utf-8", STYLES),
    ("/assets/console.js", "text/javascript; charset=utf-8", include_str!("../../assets/console.js")),
    ("/assets/logo.svg", "image/svg+xml", include_str!("../../assets/logo.svg")),
];

/// They hold nothing secret, so they are public and may be cached: pages ask for them by [`version`].
pub(crate) fn routes() -> Router {
    ASSETS.into_iter().fold(Router::new(), |router, (path, media_type, content)| {
        let headers = [(CONTENT_TYPE, media_type), (CACHE_CONTROL, "max-age=31536000, immutable")];
        router.route(path, get(move || std::future::ready((headers.clone(), content))))
    })
}

/// Changes with their content.
pub(super) fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        let digest = ASSETS.iter().fold(Sha256::new(), |digest, asset| digest.chain_update(asset.2)).finalize();
        HEXLOWER.encode(digest.get(..6).unwrap_or_default())
    });
    &VERSION
}
