//! The OpenAPI description. It is generated from the handlers and the calls that mount them, so it cannot fall behind; a test finds routes
//! that were mounted without one.

use serde_json::Value;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::request_body::RequestBody;
use utoipa::openapi::security::{ApiKey, ApiKeyValue, HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{
    Components, Content, OpenApi, Ref, RefOr, Required, ResponseBuilder, Schema, SecurityRequirement,
};
use utoipa::{OpenApi as _, PartialSchema, ToSchema};

use crate::error::ErrorBody;

/// Carries the API key where a proxy needs `Authorization` for itself.
pub(crate) const ALTERNATE_KEY_HEADER: &str = "X-MISP-AUTH";

#[derive(utoipa::OpenApi)]
#[openapi(info(
    title = "Cresset: the national side",
    description = "The HTTPS API for the hub's own organisation and its constituents. It includes the parts of the MISP API \
                   that PyMISP and MISP servers use. \
        An account sees only what policy allows, and no trace of the rest."
))]
struct OpenApiRoot;

/// Errors that any request may get.
const COMMON_ERRORS: [(&str, &str); 6] = [
    ("400", "The request is malformed, or uses an unsupported parameter."),
    ("403", "Authentication failed, or the account lacks permission."),
    ("404", "The resource does not exist, or this account may not see it."),
    ("413", "The request or its response is too large."),
    ("429", "Too many calls: try again in a minute."),
    ("503", "The server is temporarily unavailable."),
];

/// Marks a `POST` that changes nothing.
const ONLY_READS: &str = "x-only-reads";

/// The path of a route in OpenAPI's syntax, which lacks axum's wildcards.
pub fn to_openapi_path(route: &str) -> String {
    route.replace("{*", "{")
}

/// The operations of a path, by method.
pub fn operations(item: &PathItem) -> impl Iterator<Item = (&'static str, &Operation)> {
    let operations = [
        ("GET", &item.get),
        ("POST", &item.post),
        ("PUT", &item.put),
        ("PATCH", &item.patch),
        ("DELETE", &item.delete),
    ];
    operations.into_iter().filter_map(|(method, operation)| Some((method, operation.as_ref()?)))
}

/// Whether a `POST` changes nothing.
pub fn is_read_only_operation(operation: &Operation) -> bool {
    operation.extensions.as_ref().is_some_and(|marks| marks.get(ONLY_READS) == Some(&Value::Bool(true)))
}

/// Merges the parts, and adds what all routes have in common: operation ids, error responses and the ways to authenticate.
pub(crate) fn merge_and_complete_documents(parts: impl IntoIterator<Item = OpenApi>) -> OpenApi {
    let mut document = parts.into_iter().fold(OpenApiRoot::openapi(), OpenApi::merge_from);
    let mut components = document.components.take().unwrap_or_default();
    components.schemas.insert(ErrorBody::name().into_owned(), ErrorBody::schema());

    for (path, mut item) in std::mem::take(&mut document.paths.paths) {
        let path = to_openapi_path(&path);
        add_operation_ids_and_errors(&mut item, &path, &components);
        document.paths.paths.insert(path, item);
    }

    let schemes = security_schemes();
    document.security = Some(schemes.iter().map(|(name, _)| SecurityRequirement::new(*name, [""; 0])).collect());
    components.add_security_schemes_from_iter(schemes);
    document.components = Some(components);
    document
}

/// Gives each operation of a path its id and the common error responses.
fn add_operation_ids_and_errors(item: &mut PathItem, path: &str, components: &Components) {
    mark_read_only_post(item);

    let methods = [
        ("get", &mut item.get),
        ("post", &mut item.post),
        ("put", &mut item.put),
        ("patch", &mut item.patch),
        ("delete", &mut item.delete),
        ("options", &mut item.options),
    ];
    for (method, operation) in methods {
        let Some(operation) = operation else { continue };
        operation.operation_id = Some(derive_operation_id(method, path));
        if method == "get" {
            move_body_to_query(operation, components);
        }
        add_common_errors(operation);
    }
}

/// Marks a `POST` that shares its handler with `GET` as a read-only query.
fn mark_read_only_post(item: &mut PathItem) {
    let (Some(get), Some(post)) = (&item.get, &mut item.post) else { return };
    if get.operation_id == post.operation_id && get.summary == post.summary {
        post.extensions.get_or_insert_default().insert(ONLY_READS.to_owned(), true.into());
    }
}

/// Adds the common errors, unless a `default` response already describes them in the protocol's own format.
fn add_common_errors(operation: &mut Operation) {
    let responses = &mut operation.responses.responses;
    if !responses.contains_key("default") {
        for (status, text) in COMMON_ERRORS {
            responses.entry(status.to_owned()).or_insert_with(|| {
                let content = Content::new(Some(Ref::from_schema_name(ErrorBody::name())));
                ResponseBuilder::new().description(text).content("application/json", content).build().into()
            });
        }
    }
}

/// Describes the fields of a `POST` body as query parameters of the matching `GET`.
fn move_body_to_query(operation: &mut Operation, components: &Components) {
    let Some(RefOr::T(body)) = operation.request_body.take() else { return };
    let Some(Schema::Object(fields)) = resolve_body_schema(&body, components) else { return };

    let parameter = |(name, field): (&String, &RefOr<Schema>)| -> RefOr<Parameter> {
        let description = match field {
            RefOr::T(Schema::Object(object)) => object.description.clone(),
            RefOr::T(Schema::OneOf(one)) => one.description.clone(),
            RefOr::T(Schema::Array(array)) => array.description.clone(),
            _ => None,
        };
        let parameter = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Query).required(Required::False);
        parameter.description(description).schema(Some(String::schema())).build().into()
    };
    operation.parameters.get_or_insert_default().extend(fields.properties.iter().map(parameter));
}

fn resolve_body_schema<'a>(body: &'a RequestBody, components: &'a Components) -> Option<&'a Schema> {
    let Some(RefOr::T(Content { schema: Some(schema), .. })) = body.content.get("application/json") else {
        return None;
    };
    match schema {
        RefOr::T(schema) => Some(schema),
        RefOr::Ref(Ref { ref_location, .. }) => match components.schemas.get(ref_location.rsplit_once('/')?.1)? {
            RefOr::T(schema) => Some(schema),
            RefOr::Ref(_) => None,
        },
    }
}

fn derive_operation_id(method: &str, path: &str) -> String {
    let text = path.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    std::iter::once(method).chain(text).collect::<Vec<_>>().join("_")
}

/// The ways to authenticate; one is enough.
fn security_schemes() -> [(&'static str, SecurityScheme); 5] {
    let key = |header: &str| SecurityScheme::ApiKey(ApiKey::Header(ApiKeyValue::new(header)));
    let token = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).bearer_format("JWT").build();
    let certificate = SecurityScheme::MutualTls { description: None, deprecated: None, extensions: None };
    [
        ("key", key("Authorization")),
        ("key-beside-a-proxy", key(ALTERNATE_KEY_HEADER)),
        ("key-as-password", SecurityScheme::Http(HttpBuilder::new().scheme(HttpAuthScheme::Basic).build())),
        ("token", SecurityScheme::Http(token)),
        ("certificate", certificate),
    ]
}
