//! Downloads a list on a schedule, and publishes it as the next edition of a feed.

use std::sync::Arc;

use axum::http::header::{ETAG, IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED};
use axum::http::{HeaderMap, StatusCode};
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, Downloader, KeyFile, StepProgress, StepTrigger,
};
use cresset_gateway::{ConnectorDirection, GatewayContext, HubInfo};
use cresset_hub::publish::Publisher;
use cresset_hub::publish::feed::FeedPublisher;
use cresset_hub::publish::intake::EDITION_RENEWAL_S;
use cresset_hub::publish::response::{FeedCounts, PublishResponse};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use url::Url;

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
        let url = self.config.parse_url().map_err(Problem::new)?;
        let downloader = self.create_downloader(&url)?;
        let download = downloader.download_list(&url, &self.conditions, LIST_BYTES_MAX).await?;
        if download.status == StatusCode::NOT_MODIFIED {
            return Ok(StepProgress::Idle);
        }

        // Forget the old validators first, so that the list is downloaded again if publishing fails.
        self.conditions.clear();
        let response = self.publisher.publish_list(FeedPublisher::Connector, download.body, query).await;
        let response = response.map_err(|error| {
            // A refusal may quote an error page.
            let problem = error.problem();
            Problem { message: downloader.redactor().redact(&problem.message), ..problem }
        })?;

        // Tell the operator what other hubs can do with the list.
        let counts = response.objects.iter().find_map(|object| Some(object.feed.as_ref()?.counts)).unwrap_or_default();
        self.handle.set_feed_counts(counts);
        if let Some(problem) = self.find_problem(&response, counts) {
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

    fn create_downloader(&self, url: &Url) -> Result<Downloader, Problem> {
        let header = self.config.parse_key_header().map_err(Problem::new)?;
        let key_file = self.config.key_file.as_deref().map(|path| KeyFile { path, header });
        Downloader::new(&self.handle, url, self.config.egress(), key_file)
    }

    /// Explains why an edition that the hub has accepted does not serve other hubs, if that is so.
    fn find_problem(&self, response: &PublishResponse, counts: FeedCounts) -> Option<Problem> {
        let object = response.objects.first()?;
        if let Some(unreleased) = &object.not_released {
            let hint = "set `label`, `groups` or `to` in its [[list]] section, or see `cresset review list`";
            return Some(Problem::hinted(
                format!("no other hub gets the list: {} ({counts})", unreleased.reason),
                hint,
            ));
        }

        let hint = "see `cresset review list`; `cresset publish --feed NAME FILE --dry-run` shows how each row is read";
        if let Some(doubt) = &object.feed.as_ref()?.doubt {
            return Some(Problem::hinted(
                format!("the edition was published for its stricter label, but {doubt}"),
                hint,
            ));
        }

        // The operator may share a list that is not meant for blocking.
        let pap = self.config.pap.as_deref().unwrap_or_default().to_lowercase();
        let is_for_blocking = !pap.ends_with("amber") && !pap.ends_with("red");
        if counts.blockable == 0 && is_for_blocking {
            return Some(Problem::hinted(format!("the feed lists nothing that other hubs can block ({counts})"), hint));
        }
        None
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

/// Returns for how many seconds downloads may be conditional: they stop well before the edition needs renewal or
/// expires.
fn compute_conditional_download_period(retain_s: Option<u64>) -> u64 {
    (EDITION_RENEWAL_S / 2).min(retain_s.unwrap_or(u64::MAX) / 4)
}
