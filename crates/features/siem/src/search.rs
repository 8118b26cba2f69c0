//! OpenSearch and Elasticsearch.
//!
//! A withdrawal empties a document and does not delete it: the server forgets the version of a deleted document after a minute, and a
//! delayed request would then bring it back.

use std::collections::BTreeMap;
use std::time::Duration;

use cresset_gateway::connector::parse_retry_after;
use cresset_gateway::outbound::{OutboundClient, OutboundError, OutboundResponse, read_secret};
use data_encoding::BASE64;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::config::SiemConfig;
use crate::error::SiemError;
use crate::record::{ActivityEvent, DeliveryStamp, EVENTS_PER_REQUEST, SiemRecord, build_ecs_document};

const TEMPLATE: &str = include_str!("template.json");
/// Higher than the priority of the servers' built-in templates.
const TEMPLATE_PRIORITY: u32 = 500;
const INDEX_BYTES_MAX: usize = 200;
/// A request is full at this size, which stays below the 1 MiB that proxies commonly allow.
const BULK_BYTES: usize = 900 << 10;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// A short timeout is enough, because the server continues the merge after the client disconnects.
const MERGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Retry count and delay for items that a busy server rejected.
const BUSY_RETRIES_MAX: usize = 2;
const BUSY_PAUSE: Duration = Duration::from_millis(500);
/// Errors caused by the document itself, which a retry cannot fix.
const DOCUMENT_ERRORS: [&str; 4] = [
    "mapper_parsing_exception",
    "document_parsing_exception",
    "strict_dynamic_mapping_exception",
    "illegal_argument_exception",
];
const ERROR_TYPE_CHARS_MAX: usize = 80;
/// What a bulk request does, for error messages.
const BULK_ACTION: &str = "index documents";

pub(crate) struct SearchEngine {
    remote: OutboundClient,
    index: String,
    authorization: Option<HeaderValue>,
}

#[derive(Deserialize)]
struct BulkResponse {
    items: Vec<BulkItem>,
}

#[derive(Deserialize)]
struct BulkItem {
    index: BulkItemResult,
}

#[derive(Deserialize)]
struct BulkItemResult {
    status: u16,
    #[serde(default)]
    error: Value,
}

impl SearchEngine {
    /// Validates the settings and reads the key. Nothing is sent yet.
    pub(crate) fn new(config: &SiemConfig) -> Result<Self, SiemError> {
        if config.format.is_some() {
            return Err(SiemError::Setting("`format` is for syslog, whose `url` begins with tls://"));
        }

        let index = config.index();
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let is_valid = index.bytes().next().is_some_and(is_plain)
            && index.bytes().all(|byte| is_plain(byte) || b"-_.".contains(&byte));
        if !is_valid || index.len() > INDEX_BYTES_MAX {
            return Err(SiemError::Setting(
                "`index` must begin with a lower-case letter or digit, and have at most 200 of those, `-`, `_` or `.`",
            ));
        }

        let remote = OutboundClient::new_allowing_loopback_http(&config.url, &config.egress()).map_err(|error| match error {
            OutboundError::Address(_) => SiemError::Setting(
                "`url` must be like https://opensearch.example:9200 or tls://syslog.example:6514, without a password",
            ),
            error => error.into(),
        })?;
        Ok(Self { remote, index: index.to_owned(), authorization: load_authorization(config)? })
    }

    /// Returns the index's UUID, which changes when the index is recreated, or `None` if there is no index.
    pub(crate) async fn fetch_index_id(&self) -> Result<Option<String>, SiemError> {
        let request = self.build_request(Method::GET, &format!("{}/_settings/index.uuid", self.index), None);
        let response = self.remote.send(request, RESPONSE_BYTES_MAX).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }

        let indices: BTreeMap<String, Value> = parse_response("read the settings of the index", &response)?;
        if indices.len() > 1 {
            return Err(SiemError::Setting(
                "`index` is an alias of several indices, in which documents cannot be replaced",
            ));
        }
        let id = indices.values().find_map(|index| index.pointer("/settings/index/uuid")?.as_str());
        id.map(|id| Some(id.to_owned())).ok_or(SiemError::Response)
    }

    /// Creates the index if it is missing, and returns its id. The template also covers an index that the server creates by itself.
    pub(crate) async fn ensure_index(&self) -> Result<String, SiemError> {
        if let Some(id) = self.fetch_index_id().await? {
            return Ok(id);
        }

        let patterns = json!([self.index]);
        let template =
            format!(r#"{{"index_patterns":{patterns},"priority":{TEMPLATE_PRIORITY},"template":{TEMPLATE}}}"#);
        let request = self.build_request(Method::PUT, &format!("_index_template/{}", self.index), None);
        self.send_expecting_success(
            "add the index template",
            request.header(CONTENT_TYPE, "application/json").body(template),
        )
        .await?;
        self.send_expecting_success("create the index", self.build_request(Method::PUT, &self.index, None)).await?;
        self.fetch_index_id().await?.ok_or(SiemError::Response)
    }

    /// Describes fields whose mapping prevents rule matches. Also returns `None` if the index is missing or the request is denied.
    pub(crate) async fn find_mapping_problem(&self) -> Result<Option<String>, SiemError> {
        let request = self.build_request(Method::GET, &format!("{}/_mapping", self.index), None);
        let response = self.remote.send(request, RESPONSE_BYTES_MAX).await?;
        // A proxy that denies this request must not block withdrawals.
        if !response.status.is_success() {
            return Ok(None);
        }
        let indices: BTreeMap<String, Value> = parse_response("read the mapping of the index", &response)?;
        Ok(indices.values().find_map(|index| describe_mapping_mismatches(index.get("mappings")?)))
    }

    /// Indexes records, and returns those that the mapping rejects. Their ids are emptied, since they may hold an older value.
    pub(crate) async fn index_records<'r>(
        &self,
        records: &'r [SiemRecord],
        stamp: DeliveryStamp,
    ) -> Result<Vec<&'r SiemRecord>, SiemError> {
        let mut rejected = Vec::new();
        let mut records = records.iter().peekable();

        while records.peek().is_some() {
            let mut items = Vec::new();
            let mut bytes = 0;
            while bytes < BULK_BYTES
                && let Some(record) = records.next()
            {
                let lines = format_bulk_item(record, stamp);
                bytes += lines.len();
                items.push((record, lines));
            }

            let refused = self.send_bulk_request(items).await?;
            if !refused.is_empty() {
                let withdrawals: Vec<SiemRecord> = refused.iter().map(|record| record.to_withdrawal()).collect();
                let withdrawal_items =
                    withdrawals.iter().map(|record| (record, format_bulk_item(record, stamp))).collect();
                self.send_bulk_request(withdrawal_items).await?;
                rejected.extend(refused);
            }
        }

        Ok(rejected)
    }

    /// Indexes events of the activity record. The server creates a missing index.
    pub(crate) async fn index_activity(&self, events: &[ActivityEvent]) -> Result<(), SiemError> {
        for batch in events.chunks(EVENTS_PER_REQUEST) {
            let mut body = String::new();
            for event in batch {
                body.push_str(&format!("{}\n{}\n", json!({ "index": { "_id": event.id } }), event.document));
            }

            for BulkItem { index: outcome } in self.post_bulk_body(body, batch.len()).await? {
                let status = StatusCode::from_u16(outcome.status).map_err(|_| SiemError::Response)?;
                if !status.is_success() {
                    let kind = extract_sanitised_error_type(&outcome.error);
                    return Err(SiemError::Refused { action: BULK_ACTION, status, kind, retry_after: None });
                }
            }
        }
        Ok(())
    }

    /// Drops replaced documents from the segments of the index. Until then, aggregations can still list their values.
    pub(crate) async fn expunge_deleted(&self) -> Result<(), SiemError> {
        self.send_expecting_success(
            "flush the index",
            self.build_request(Method::POST, &format!("{}/_flush", self.index), None),
        )
        .await?;
        let request =
            self.build_request(Method::POST, &format!("{}/_forcemerge", self.index), Some("only_expunge_deletes=true"));
        match self.send_expecting_success("merge the index", request.timeout(MERGE_TIMEOUT)).await {
            Err(SiemError::Outbound(OutboundError::Timeout)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Sends one bulk request and retries throttled items. Returns the records that the mapping rejects.
    async fn send_bulk_request<'r>(
        &self,
        mut items: Vec<(&'r SiemRecord, String)>,
    ) -> Result<Vec<&'r SiemRecord>, SiemError> {
        let mut rejected = Vec::new();
        let mut retries = 0;
        loop {
            let body: String = items.iter().map(|(_, lines)| lines.as_str()).collect();
            let results = self.post_bulk_body(body, items.len()).await?;

            let mut throttled = Vec::new();
            for ((record, lines), BulkItem { index: outcome }) in items.into_iter().zip(results) {
                let status = StatusCode::from_u16(outcome.status).map_err(|_| SiemError::Response)?;
                let kind = extract_sanitised_error_type(&outcome.error);
                let is_document_error = kind.as_deref().is_some_and(|kind| DOCUMENT_ERRORS.contains(&kind));
                match status {
                    _ if status.is_success() => {}
                    StatusCode::BAD_REQUEST if is_document_error && record.content.is_some() => rejected.push(record),
                    StatusCode::TOO_MANY_REQUESTS if retries < BUSY_RETRIES_MAX => throttled.push((record, lines)),
                    // This includes version conflicts, because ignoring one could lose a withdrawal.
                    _ => return Err(SiemError::Refused { action: BULK_ACTION, status, kind, retry_after: None }),
                }
            }

            items = throttled;
            if items.is_empty() {
                return Ok(rejected);
            }

            retries += 1;
            tokio::time::sleep(BUSY_PAUSE).await;
        }
    }

    async fn post_bulk_body(&self, body: String, item_count: usize) -> Result<Vec<BulkItem>, SiemError> {
        let query = "filter_path=error.type,items.*.status,items.*.error.type";
        let request = self.build_request(Method::POST, &format!("{}/_bulk", self.index), Some(query));
        let request = request.header(CONTENT_TYPE, "application/x-ndjson").body(body);

        let response: BulkResponse =
            parse_response(BULK_ACTION, &self.remote.send(request, RESPONSE_BYTES_MAX).await?)?;
        if response.items.len() != item_count {
            return Err(SiemError::Response);
        }
        Ok(response.items)
    }

    async fn send_expecting_success(&self, action: &'static str, request: RequestBuilder) -> Result<(), SiemError> {
        parse_response::<Value>(action, &self.remote.send(request, RESPONSE_BYTES_MAX).await?).map(drop)
    }

    fn build_request(&self, method: Method, path: &str, query: Option<&str>) -> RequestBuilder {
        let request = self.remote.build_request_with_query(method, path, query).timeout(REQUEST_TIMEOUT);
        match &self.authorization {
            Some(value) => request.header(AUTHORIZATION, value),
            None => request,
        }
    }
}

fn format_bulk_item(record: &SiemRecord, stamp: DeliveryStamp) -> String {
    let action = json!({ "index": { "_id": record.id(), "version": stamp.revision, "version_type": "external_gte" } });
    format!("{action}\n{}\n", build_ecs_document(record, stamp))
}

fn parse_response<'a, T: Deserialize<'a>>(
    action: &'static str,
    response: &'a OutboundResponse,
) -> Result<T, SiemError> {
    if response.status.is_success() {
        return serde_json::from_slice(&response.body).map_err(|_| SiemError::Response);
    }
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let kind = body.get("error").and_then(extract_sanitised_error_type);
    Err(SiemError::Refused { action, status: response.status, kind, retry_after: parse_retry_after(&response.headers) })
}

fn extract_sanitised_error_type(error: &Value) -> Option<String> {
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || *character == '_';
    Some(error.get("type")?.as_str()?.chars().take_while(is_plain).take(ERROR_TYPE_CHARS_MAX).collect())
}

fn load_authorization(config: &SiemConfig) -> Result<Option<HeaderValue>, SiemError> {
    let value = match (&config.user, config.key_file.as_deref().map(read_secret).transpose()?) {
        (None, None) => return Ok(None),
        (Some(_), None) => return Err(SiemError::Setting("`user` needs a `key_file` with its password")),
        (Some(user), Some(password)) => format!("Basic {}", BASE64.encode(format!("{user}:{}", *password).as_bytes())),
        (None, Some(whole)) if whole.contains(' ') => whole.to_string(),
        (None, Some(key)) => format!("ApiKey {}", *key),
    };

    let mut value =
        HeaderValue::try_from(value).map_err(|_| SiemError::Setting("`key_file` contains an invalid key"))?;
    value.set_sensitive(true);
    Ok(Some(value))
}

/// The field types that match a whole string. `text` matches single words, so an indicator would also match unrelated domains.
const EXACT: &[&str] = &["keyword", "wildcard", "constant_keyword"];
/// The fields that rules query, with the types that work.
const FIELDS: [(&str, &[&str]); 12] = [
    ("@timestamp", &["date", "date_nanos"]),
    ("threat.indicator.ip", &["ip"]),
    ("cresset.network", &["ip_range"]),
    ("event.module", EXACT),
    ("threat.indicator.name", EXACT),
    ("threat.indicator.url.domain", EXACT),
    ("threat.indicator.url.full", EXACT),
    ("threat.indicator.url.original", EXACT),
    ("threat.indicator.email.address", EXACT),
    ("threat.indicator.file.hash.md5", EXACT),
    ("threat.indicator.file.hash.sha1", EXACT),
    ("threat.indicator.file.hash.sha256", EXACT),
];
const NAMED_MAX: usize = 3;

/// Names the fields on which rules cannot match.
fn describe_mapping_mismatches(mappings: &Value) -> Option<String> {
    let is_dynamic = mappings.get("dynamic").is_none_or(|dynamic| *dynamic == true || *dynamic == "true");
    // Without a template, a new string field becomes `text`.
    let adds_keywords = is_dynamic && mappings.get("dynamic_templates").is_some();

    let mismatches =
        FIELDS.iter().filter_map(|(path, types)| describe_field_mismatch(mappings, path, types, adds_keywords));
    let problems: Vec<String> = mismatches.take(NAMED_MAX).collect();
    if problems.is_empty() { None } else { Some(problems.join("; ")) }
}

/// Describes the field at `path` if it has none of the usable types, and will not get one automatically.
fn describe_field_mismatch(mappings: &Value, path: &str, usable_types: &[&str], adds_keywords: bool) -> Option<String> {
    let field = path.split('.').try_fold(mappings, |parent, name| parent.get("properties")?.get(name));
    let found = match field.and_then(|field| field.get("type")?.as_str()) {
        Some(found) if usable_types.contains(&found) => return None,
        None if adds_keywords && usable_types == EXACT => return None,
        // The name comes from the server, so it is quoted only if it is harmless.
        Some(found) if is_plain_type_name(found) => found,
        Some(_) => "another type",
        None => "unmapped",
    };

    let expected = usable_types.first()?;
    Some(format!("`{path}` is {found}, not {expected}"))
}

fn is_plain_type_name(name: &str) -> bool {
    name.len() <= 32 && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mappings(name: &str) -> Value {
        let indicator = json!({ "properties": { "ip": { "type": "ip" }, "name": { "type": name } } });
        json!({ "dynamic_templates": [], "properties": {
            "@timestamp": { "type": "date" },
            "cresset": { "properties": { "network": { "type": "ip_range" } } },
            "threat": { "properties": { "indicator": indicator } },
        }})
    }

    #[test]
    fn fields_that_rules_cannot_match_are_named() {
        assert_eq!(describe_mapping_mismatches(&mappings("keyword")), None);
        assert_eq!(
            describe_mapping_mismatches(&mappings("text")).unwrap(),
            "`threat.indicator.name` is text, not keyword"
        );
        assert!(describe_mapping_mismatches(&json!({})).unwrap().contains("`threat.indicator.ip` is unmapped, not ip"));
        let mut frozen = mappings("keyword");
        frozen["dynamic"] = json!("false");
        assert!(describe_mapping_mismatches(&frozen).unwrap().starts_with("`event.module` is unmapped"));
    }
}
