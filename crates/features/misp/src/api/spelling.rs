//! MISP serves each route also with `.json` and with a last slash. This maps those spellings to the mounted one.

use utoipa::openapi::OpenApi;

/// The feed consists of files, whose extension is a part of their name.
const FEED: &str = "/feed/";

/// The path templates of MISP's API, such as `/events/view/{event}`.
pub(crate) struct MountedPaths(Vec<String>);

impl MountedPaths {
    pub(crate) fn new(description: OpenApi) -> Self {
        Self(description.paths.paths.into_keys().filter(|path| !path.starts_with(FEED)).collect())
    }

    /// Returns the mounted spelling of `path`, if that is another spelling of one of MISP's routes.
    pub(crate) fn normalise(&self, path: &str) -> Option<String> {
        let bare = path.strip_suffix('/').unwrap_or(path);
        let bare = bare.strip_suffix(".json").unwrap_or(bare);
        let is_mounted = || self.0.iter().any(|template| matches_template(bare, template));

        // A few routes are mounted with the extension, as PyMISP calls them.
        let with_extension = self.0.iter().find(|template| template.strip_suffix(".json") == Some(bare));
        match with_extension {
            None if bare == path => None,
            _ if is_mounted() => Some(bare.to_owned()),
            _ => with_extension.cloned(),
        }
    }
}

fn matches_template(path: &str, template: &str) -> bool {
    let mut segments = path.split('/');
    for expected in template.split('/') {
        let Some(segment) = segments.next() else { return false };
        if expected.starts_with("{*") {
            return true;
        }
        if segment != expected && !expected.starts_with('{') {
            return false;
        }
    }
    segments.next().is_none()
}
