//! MISP's download URLs, which firewalls and sensors fetch. Each is a search with its parameters in a fixed order.

use axum::response::Response;
use cresset_gateway::Caller;
use cresset_interop::misp::server::{Fields, RestSearchScope};

use super::url::collect_parameters;
use super::{stream_search_results, zeek};
use crate::api::Api;
use crate::api::error::{ApiError, Result};
use crate::api::params::MispParams;

fn parse_download_parameters(params: MispParams, positions: &str, format: &str) -> Result<Fields> {
    let mut fields = collect_parameters(params, positions)?;
    if *fields.entry("returnFormat").or_insert_with(|| format.into()) != format {
        return Err(ApiError::bad_request("A download URL has a fixed format. Use `restSearch` for other formats."));
    }
    Ok(fields)
}

/// A block list: `/attributes/text/download/TYPE/TAGS/EVENT/ALLOW_NON_IDS/FROM/TO/LAST/ENFORCE_WARNINGLIST`.
#[utoipa::path(
    method(get, post),
    path = "/attributes/text/download",
    operation_id = "text",
    tag = "Search",
    responses((status = 200, description = "One value on each line.", content((String = "text/plain"))))
)]
pub(crate) async fn download_block_list(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let mut fields = parse_download_parameters(
        params,
        "type tags eventid allowNonIDS from to last enforceWarninglist allowNotPublished",
        "text",
    )?;
    fields.retain(|name, value| name != "type" || *value != "all");
    stream_search_results(api, caller, fields, RestSearchScope::Attributes).await
}

/// A file for Zeek's intelligence framework: `/attributes/bro/download/TYPE/TAGS/EVENT/FROM/TO/LAST/ENFORCE_WARNINGLIST`.
#[utoipa::path(
    method(get, post),
    path = "/attributes/bro/download",
    operation_id = "zeek",
    tag = "Search",
    responses((status = 200, description = "One indicator on each line.", content((String = "text/plain"))))
)]
pub(crate) async fn download_zeek_intelligence(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let mut fields = parse_download_parameters(params, "type tags eventid from to last enforceWarninglist", "bro")?;
    fields.retain(|name, value| name != "type" || *value != "all");
    if let Some(types) = fields.get("type").and_then(|name| zeek::find_group(name.as_str()?)) {
        fields.insert("type".to_owned(), types.into());
    }
    stream_search_results(api, caller, fields, RestSearchScope::Attributes).await
}

/// Attributes for detection as CSV: `/events/csv/download/EVENT/IGNORE/TAGS/CATEGORY/TYPE/INCLUDE_CONTEXT/FROM/TO/LAST/HEADERLESS`.
#[utoipa::path(
    method(get, post),
    path = "/events/csv/download",
    operation_id = "csv",
    tag = "Search",
    responses((status = 200, description = "One attribute in each row.", content((String = "text/csv"))))
)]
pub(crate) async fn download_csv(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let positions =
        "eventid ignore tags category type includeContext from to last headerless enforceWarninglist value timestamp";
    let mut fields = parse_download_parameters(params, positions, "csv")?;
    for filter in ["to_ids", "published"] {
        fields.entry(filter).or_insert_with(|| 1.into());
    }
    stream_search_results(api, caller, fields, RestSearchScope::Events).await
}

/// Rules: `/events/nids/suricata/download/EVENT/HEADERLESS/TAGS/FROM/TO/LAST/TYPE/ENFORCE_WARNINGLIST`.
#[utoipa::path(
    method(get, post),
    path = "/events/nids/suricata/download",
    operation_id = "rules",
    tag = "Search",
    responses((status = 200, description = "One rule on each line.", content((String = "text/plain"))))
)]
pub(crate) async fn download_suricata_rules(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let positions = "eventid headerless tags from to last type enforceWarninglist includeAllTags eventid";
    stream_search_results(
        api,
        caller,
        parse_download_parameters(params, positions, "suricata")?,
        RestSearchScope::Events,
    )
    .await
}

/// Events as STIX 2.1: `/events/stix2/download/EVENT/WITH_ATTACHMENTS/TAGS/FROM/TO/LAST`.
#[utoipa::path(
    method(get, post),
    path = "/events/stix2/download",
    operation_id = "stix",
    tag = "Search",
    responses((status = 200, description = "A STIX bundle.", body = serde_json::Value))
)]
pub(crate) async fn download_stix_bundle(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let fields = parse_download_parameters(params, "eventid withAttachments tags from to last", "stix2")?;
    stream_search_results(api, caller, fields, RestSearchScope::Events).await
}
