//! Mounts one handler at the several paths that MISP has for it.

use std::sync::Arc;

use utoipa::PartialSchema;
use utoipa::openapi::Required;
use utoipa::openapi::path::{ParameterBuilder, ParameterIn, PathItem};
use utoipa_axum::router::UtoipaMethodRouter;

use super::ApiState;

type Route = UtoipaMethodRouter<Arc<ApiState>>;

/// Makes a route also accept path parameters in MISP's form `/name:value/name:value`.
pub(super) fn add_named_parameter_paths((schemas, mut paths, router): Route) -> Route {
    let tail = ParameterBuilder::new()
        .name("named")
        .parameter_in(ParameterIn::Path)
        .required(Required::True)
        .description(Some("Fields of the body or the query string as `name:value`, with `/` between them."))
        .schema(Some(String::schema()))
        .example(Some("limit:10".into()))
        .build();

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
