//! Downloads a list on a schedule, and publishes it as the next edition of a feed.

use std::sync::Arc;

use axum::http::header::{ETAG, IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger, parse_retry_after,
};
use cresset_gateway::outbound::{OutboundClient, OutboundResponse, read_secret};
use cresset_gateway::{ConnectorDirection, GatewayContext, HubInfo};
use cresset_hub::publish::Publisher;
use cresset_hub::publish::feed::FeedPublisher;
use cresset_hub::publish::intake::EDITION_RENEWAL_S;
use cresset_hub::publish::response::PublishResponse;
use cresset_protocol::diagnostic::Problem;

use super::config::{LIST_BYTES_MAX, ListSourceConfig};

/// Longest pause after a failure, unless the interval is shorter.
const RETRY_MAX_S: u64 = 3_600;

#[derive(Clone)]
pub(crate) struct ListConnector {
    config: ListSourceConfig,
    hub: HubInfo,
    publisher: Arc<Publisher>,
    pub(crate) handle: ConnectorHandle,
    /// The headers that make a request conditional. They are kept only in memory, so that the list is published again after a
    /// restore or a change of settings.
    conditions: HeaderMap,
    /// When the list is downloaded in any case, so that an unchanged feed is renewed.
    conditions_expire: u64,
}

impl Connector for ListConnector {
    /// Polls a list of indicators at a URL, such as a public list of botnet addresses. If it has changed, publishes
    /// it as the next edition, a full copy that replaces the previous one. `Idle` tells the scheduler that nothing
    /// is left to do until the next poll.
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        // Public servers limit downloads, so do not spend one on an edition that cannot go out.
        self.publisher.check_ready().map_err(|reason| Problem::new(format!("the hub cannot publish: {reason}")))?;
        let query = self.config.to_publish_query();
        let retain_s = self.publisher.resolve_parameters(&query)?.retain_s;

        // Download the list, unless the HTTP validators in `conditions` (`ETag`, `Last-Modified`) show that it is
        // unchanged. Drop them now and then, because even an unchanged list must be renewed before it expires.
        let now = self.hub.now().0;
        if now >= self.conditions_expire {
            self.conditions.clear();
        }
        let Some(download) = self.download_if_changed().await? else { return Ok(StepProgress::Idle) };

        // Forget the old validators first, so that the list is downloaded again if publishing fails.
        self.conditions.clear();
        let response = self.publisher.publish_list(FeedPublisher::Connector, download.body, query).await?;

        // Tell the operator if policy has kept the list from all other hubs.
        if let Some(problem) = find_release_problem(&response) {
            self.handle.set_item_problem(Some(problem));
            return Ok(StepProgress::Idle);
        }
        self.handle.set_item_problem(None);

        // Make the next downloads conditional, until well before the edition's retention period (`retain_s`) ends.
        self.store_conditional_request_headers(&download.headers);
        self.conditions_expire = now + compute_conditional_download_period(retain_s);
        Ok(StepProgress::Idle)
    }
}

impl ListConnector {
    pub(crate) fn new(context: &GatewayContext, config: ListSourceConfig) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(config.every).with_retry_max(config.every.min(RETRY_MAX_S));
        Self {
            handle: ConnectorHandle::new(&context.hub, "list", &config.name, ConnectorDirection::Pull, schedule),
            config,
            hub: context.hub.clone(),
            publisher: context.publisher.clone(),
            conditions: HeaderMap::new(),
            conditions_expire: 0,
        }
    }

    /// Returns `None` if the list has not changed. The key and the certificates are read each time, to pick up renewed ones.
    async fn download_if_changed(&self) -> Result<Option<OutboundResponse>, ConnectorFailure> {
        let url = self.config.parse_url().map_err(Problem::new)?;
        let remote = OutboundClient::new(&url.origin().ascii_serialization(), &self.config.egress())?;
        let mut headers = self.conditions.clone();

        if let Some(file) = &self.config.key_file {
            let secret = read_secret(file).map_err(Problem::new)?;
            let mut key = HeaderValue::from_str(&secret).map_err(Problem::new)?;
            key.set_sensitive(true);
            headers.insert(self.config.parse_key_header().map_err(Problem::new)?, key);
        }

        let request = remote.build_request_with_query(Method::GET, url.path().trim_start_matches('/'), url.query());
        let response = remote.send(request.headers(headers), LIST_BYTES_MAX).await?;
        match response.status {
            StatusCode::OK => Ok(Some(response)),
            StatusCode::NOT_MODIFIED if !self.conditions.is_empty() => Ok(None),
            status => {
                let problem = Problem::hinted(format!("the server returned {status}"), "check `url` and `key_file`");
                Err(ConnectorFailure::new(&problem).with_retry_after(parse_retry_after(&response.headers)))
            }
        }
    }

    /// Turns the `ETag` and `Last-Modified` of a response into conditions for the next request.
    fn store_conditional_request_headers(&mut self, headers: &HeaderMap) {
        for (validator, condition) in [(ETAG, IF_NONE_MATCH), (LAST_MODIFIED, IF_MODIFIED_SINCE)] {
            if let Some(value) = headers.get(validator) {
                self.conditions.insert(condition, value.clone());
            }
        }
    }
}

/// Explains why no other hub gets a published list, if that is so.
fn find_release_problem(response: &PublishResponse) -> Option<Problem> {
    let unreleased = response.objects.iter().find_map(|object| object.not_released.as_ref())?;
    let hint = "set `label`, `groups` or `to` in its [[list]] section, or see `cresset review list`";
    Some(Problem::hinted(format!("no other hub gets the list: {}", unreleased.reason), hint))
}

/// Returns for how many seconds downloads may be conditional: they stop well before the edition needs renewal or
/// expires.
fn compute_conditional_download_period(retain_s: Option<u64>) -> u64 {
    (EDITION_RENEWAL_S / 2).min(retain_s.unwrap_or(u64::MAX) / 4)
}
