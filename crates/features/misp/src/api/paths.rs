//! The several paths that MISP has for one route: with named parameters, under an alias, with `.json` or with a last
//! slash.

use std::sync::Arc;

use utoipa::PartialSchema;
use utoipa::openapi::path::{ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::{OpenApi, Required};
use utoipa_axum::router::UtoipaMethodRouter;

use super::ApiState;

type Route = UtoipaMethodRouter<Arc<ApiState>>;

/// Makes a route also accept path parameters in MISP's form `/name:value/name:value`.
pub(super) fn add_named_parameter_paths((schemas, mut paths, router): Route) -> Route {
    let description = "Fields of the body or the query string as `name:value`, with `/` between them.";
    let tail = describe_path_parameter("named", description).example(Some("limit:10".into())).build();

    let with_tail = |(path, item): (&String, &PathItem)| {
        let mut item = item.clone();
        item.parameters.get_or_insert_default().push(tail.clone().into());
        (format!("{path}/{{*named}}"), item)
    };
    let tailed: Vec<(String, PathItem)> = paths.paths.iter().map(with_tail).collect();
    paths.paths.extend(tailed);
    (schemas, paths, router)
}

pub(super) fn with_path_alias(path: &str, (schemas, mut paths, router): Route) -> Route {
    // The plain path sorts before its wildcard variant.
    if let Some(item) = paths.paths.values().next().cloned() {
        paths.paths.insert(path.to_owned(), item);
    }
    (schemas, paths, router)
}

/// Describes the parameter in a path as a UUID or number, unless its route has described it.
pub(super) fn describe_id_parameters(description: &mut OpenApi) {
    for (path, item) in &mut description.paths.paths {
        let Some(name) = path.split(['{', '}']).nth(1).filter(|name| !name.starts_with('*')) else { continue };
        let id = describe_path_parameter(name, "UUID or number").build();

        for operation in [&mut item.get, &mut item.post, &mut item.put, &mut item.delete].into_iter().flatten() {
            operation.parameters.get_or_insert_with(|| vec![id.clone().into()]);
        }
    }
}

fn describe_path_parameter(name: &str, description: &str) -> ParameterBuilder {
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Path)
        .required(Required::True)
        .description(Some(description))
        .schema(Some(String::schema()))
}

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
