//! The navigation and the static files, combined from all features.

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::routing::get;
use cresset_gateway::{HubFeature, NavEntry};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

const STYLES: &str = concat!(include_str!("../../assets/console.css"), include_str!("../../assets/pages.css"));
const SCRIPT: &str = include_str!("../../assets/console.js");
const LOGO: &str = include_str!("../../assets/logo.svg");

/// The navigation and the stylesheet of a console.
#[derive(Debug, Default)]
pub struct Layout {
    /// A digest of the static files. Their URLs include it, so that browsers can cache them indefinitely.
    pub assets_version: String,
    pub(super) navigation: Vec<NavEntry>,
    styles: Bytes,
}

impl Layout {
    /// Combines the console's own navigation entries with the entries and styles of the features.
    pub fn new(entries: &[NavEntry], features: &[Arc<dyn HubFeature>]) -> Self {
        let mut navigation = entries.to_vec();
        let mut styles = STYLES.to_owned();
        for feature in features {
            navigation.extend_from_slice(feature.navigation());
            styles.push_str(feature.styles());
        }
        navigation.sort_by_key(|entry| entry.position);
        let digest = Sha256::new().chain_update(&styles).chain_update(SCRIPT).chain_update(LOGO).finalize();
        Self { assets_version: HEXLOWER.encode(digest.get(..6).unwrap_or_default()), navigation, styles: styles.into() }
    }

    /// The static files hold nothing secret, so they need no session.
    pub(super) fn build_asset_routes(&self) -> Router {
        let assets = [
            ("/assets/console.css", "text/css; charset=utf-8", self.styles.clone()),
            ("/assets/console.js", "text/javascript; charset=utf-8", Bytes::from(SCRIPT)),
            ("/assets/logo.svg", "image/svg+xml", Bytes::from(LOGO)),
        ];
        assets.into_iter().fold(Router::new(), |router, (path, media_type, content)| {
            let headers = [(CONTENT_TYPE, media_type), (CACHE_CONTROL, "max-age=31536000, immutable")];
            router.route(path, get(move || std::future::ready((headers.clone(), content.clone()))))
        })
    }
}
