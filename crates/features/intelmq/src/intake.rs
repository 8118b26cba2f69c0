//! `POST /intelmq/events`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use cresset_gateway::accounts::Account;
use cresset_gateway::body::read_body;
use cresset_gateway::{Caller, GatewayContext, HttpError, HubInfo};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::suppression::{SuppressionScreener, SuppressionService};
use cresset_interop::Format;
use cresset_interop::intake::decode;
use cresset_interop::intelmq::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX, Batch, IntelMqFormat, read_events};
use cresset_policy::ClientKind;
use cresset_policy::detectors::refuse_classified;
use cresset_protocol::ids::{Country, ObjectUuid};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use utoipa::{IntoParams, ToSchema};

use crate::spool::{BatchGroupKey, GROUPS_PER_ACCOUNT_MAX, Spool};

/// Largest request after decompression: about 50,000 events.
const BODY_BYTES_MAX: usize = 32 << 20;
/// Maximum number of requests processed concurrently.
const CONCURRENT_MAX: usize = 4;
/// Maximum number of rejected events listed in a response.
const LISTED_MAX: usize = 1_000;

/// Validates posted events and adds them to the spool.
pub(crate) struct EventIntake {
    hub: HubInfo,
    suppressions: Arc<SuppressionService>,
    spool: Arc<Spool>,
    permits: Arc<Semaphore>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct SubmitEventsParams {
    /// Send each victim event whose `source.geolocation.cc` is another member's country only to that country's hub, as TLP:AMBER.
    /// Events with a stricter label are not routed. Requires a publishing account of the hub's own organisation.
    #[serde(default)]
    #[param(required = false)]
    route_victims: bool,
}

/// The result of submitting events.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = IntelMqReceipt)]
pub(crate) struct SubmitEventsResponse {
    /// Events that are on disk and will be published, or reviewed if the account only contributes.
    accepted: usize,
    /// Accepted events that are routed to the hub of the victim's country.
    routed: usize,
    /// Events that were collected from a hub, and so are shared already.
    skipped: usize,
    /// Invalid events.
    rejected: usize,
    /// The errors of the first 1,000 invalid events.
    errors: Vec<InvalidEventReport>,
}

/// An invalid event.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = IntelMqRejection)]
struct InvalidEventReport {
    /// Its position in the request, from 1.
    event: usize,
    /// The line on which it begins.
    line: usize,
    /// What is wrong.
    cause: String,
}

struct PostedIntelMqEvent {
    event: usize,
    line: usize,
    json: String,
}

/// Submits IntelMQ events: one, an array, or one per line.
///
/// Events are batched by feed and published within seconds, or minutes under steady load. Invalid ones are rejected individually.
#[utoipa::path(
    post,
    path = "/intelmq/events",
    tag = "IntelMQ",
    params(SubmitEventsParams),
    request_body(description = "Events with flat or nested keys; 32 MiB at most.", content(
        (serde_json::Value = "application/json"),
        (String = "application/x-ndjson")
    )),
    responses(
        (status = 202, description = "The valid events are on disk.", body = SubmitEventsResponse),
        (status = 400, description = "No event is valid; the message names the first.")
    )
)]
pub(crate) async fn accept_posted_events(
    State(intake): State<Arc<EventIntake>>,
    caller: Caller,
    options: Result<Query<SubmitEventsParams>, QueryRejection>,
    body: Body,
) -> Result<(StatusCode, Json<SubmitEventsResponse>), HttpError> {
    if !caller.may_write() {
        return Err(HttpError::forbidden(
            "This account is read-only. The hub's operator can let it contribute or publish.",
        ));
    }

    // With `route_victims`, an event about a victim abroad goes only to that country's hub. This needs an extra
    // permission.
    let Query(SubmitEventsParams { route_victims }) =
        options.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let is_own_organisation = matches!(caller.kind, ClientKind::Organisation | ClientKind::Person);
    if route_victims && !(caller.publishes && is_own_organisation) {
        return Err(HttpError::forbidden(
            "Only publishing accounts of the hub's own organisation may route victim events to other countries.",
        ));
    }

    let body = read_body(body, BODY_BYTES_MAX).await?;

    // Validate the events and queue them on disk, on a blocking thread. The task owns the permit, so the limit on
    // concurrent work holds even if the client disconnects.
    let permit = intake.permits.clone().acquire_owned().await;
    let task = move || {
        let _permit = permit;
        intake.validate_and_spool(&caller, body, route_victims)
    };
    let receipt = cresset_tasks::spawn_blocking(task).await.map_err(|error| HttpError::internal(&error))??;

    // Only "202 Accepted", because the events are published later.
    Ok((StatusCode::ACCEPTED, Json(receipt)))
}

impl EventIntake {
    pub(crate) fn new(context: &GatewayContext, spool: Arc<Spool>) -> Self {
        let suppressions = context.publisher.suppressions().clone();
        Self { hub: context.hub.clone(), suppressions, spool, permits: Arc::new(Semaphore::new(CONCURRENT_MAX)) }
    }

    /// Takes in the security events that an IntelMQ client has posted. Writes the valid ones to the spool, the
    /// queue on disk from which they are published later, and returns a receipt that lists the invalid ones. With
    /// `route_victims`, an event about a victim in another member's country is addressed to that country's hub.
    fn validate_and_spool(
        &self,
        account: &Account,
        body: Vec<u8>,
        route_victims: bool,
    ) -> Result<SubmitEventsResponse, HttpError> {
        // Group the events by the feed they came from, since each group is published separately.
        let mut receipt = SubmitEventsResponse::default();
        let groups = self.parse_and_group(account, body, route_victims, &mut receipt)?;
        if groups.len() > GROUPS_PER_ACCOUNT_MAX {
            let message = format!("The events belong to more than {GROUPS_PER_ACCOUNT_MAX} feeds: send them in parts.");
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }

        // Drop what could not be published, such as classified data, while the client can still be told about it.
        let chunks = self.chunk_publishable_events(groups, &mut receipt)?;
        receipt.errors.sort_by_key(|error| error.event);
        if chunks.is_empty() {
            // Nothing is left to store. That is a success only if every event had been shared already.
            return match receipt.errors.first() {
                Some(InvalidEventReport { event, line, cause }) => {
                    Err(HttpError::bad_request(format!("Event {event} in line {line} is invalid: {cause}.")))
                }
                None if receipt.skipped == 0 => Err(HttpError::bad_request("The request has no event.")),
                None => Ok(receipt),
            };
        }

        // Acknowledge the events only once they are on disk.
        self.spool.store_chunks(chunks, self.hub.now()).map_err(|error| match error.kind {
            ErrorKind::Busy => HttpError::new(StatusCode::SERVICE_UNAVAILABLE, error.message),
            _ => error.into(),
        })?;
        Ok(receipt)
    }

    /// Drops the events that cannot be published. Returns the rest as chunks: group, number of events and JSON.
    fn chunk_publishable_events(
        &self,
        groups: BTreeMap<BatchGroupKey, Vec<PostedIntelMqEvent>>,
        receipt: &mut SubmitEventsResponse,
    ) -> Result<Vec<(BatchGroupKey, usize, String)>, ServiceError> {
        let mut chunks = Vec::new();
        let mut screening = self.suppressions.create_screener_unless_list_empty()?;
        for (group, events) in groups {
            for run in split_into_batches(&events) {
                let mut valid = Vec::with_capacity(run.len());
                filter_publishable_events_by_bisection(&group, run, &mut screening, &mut valid, receipt)?;
                if !valid.is_empty() {
                    receipt.accepted += valid.len();
                    if group.notify.is_some() {
                        receipt.routed += valid.len();
                    }
                    chunks.push((group.clone(), valid.len(), valid.join(",")));
                }
            }
        }
        Ok(chunks)
    }

    /// Parses the posted events and groups those that can be published together: same account, same feed. With
    /// `route_victims`, events whose victim is in another hub's country are also grouped by that country, so that,
    /// say, Estonia can be told about its infected hosts. Invalid and skipped events are counted in `receipt`.
    fn parse_and_group(
        &self,
        account: &Account,
        body: Vec<u8>,
        route_victims: bool,
        receipt: &mut SubmitEventsResponse,
    ) -> Result<BTreeMap<BatchGroupKey, Vec<PostedIntelMqEvent>>, HttpError> {
        let unreadable = |error| HttpError::bad_request(format!("The body cannot be read: {error}."));
        let routable_countries = if route_victims { self.list_other_active_countries() } else { BTreeSet::new() };
        let text = decode(body, BODY_BYTES_MAX).map_err(unreadable)?;

        // Number the events, so that the receipt can point to the invalid ones.
        let mut groups = BTreeMap::<BatchGroupKey, Vec<PostedIntelMqEvent>>::new();
        let mut number = 0;
        let result = read_events(&text, |line, event| {
            number += 1;
            match event {
                Err(cause) => receipt.record_rejection(number, line, cause),

                // The client got this event from a hub. Sharing it again would only echo it.
                Ok(event) if event.is_served => receipt.skipped += 1,
                Ok(event) => {
                    let notify = event.victim_country.filter(|country| routable_countries.contains(country));
                    let organisation = account.organisation.uuid;
                    let group = BatchGroupKey { account: account.id, organisation, feed: event.feed, notify };
                    groups.entry(group).or_default().push(PostedIntelMqEvent { event: number, line, json: event.json });
                }
            }
        });

        // Unlike a single invalid event, a body that cannot be read fails the whole request.
        result.map_err(unreadable)?;

        Ok(groups)
    }

    /// The countries with an active hub, besides this hub's.
    fn list_other_active_countries(&self) -> BTreeSet<Country> {
        let membership = self.hub.membership();
        let own = membership.roster.hub(&self.hub.id()).map(|hub| hub.country);
        let active = membership.roster.hubs().iter().filter(|hub| membership.may_receive(&hub.id));
        active.map(|hub| hub.country).filter(|country| own.is_some_and(|own| own != *country)).collect()
    }
}

impl SubmitEventsResponse {
    fn record_rejection(&mut self, event: usize, line: usize, cause: String) {
        self.rejected += 1;
        if self.errors.len() < LISTED_MAX {
            self.errors.push(InvalidEventReport { event, line, cause });
        }
    }
}

/// Splits events into consecutive slices that each fit in a batch.
fn split_into_batches(mut events: &[PostedIntelMqEvent]) -> impl Iterator<Item = &[PostedIntelMqEvent]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = events.iter().take(BATCH_EVENTS_MAX).take_while(|posted| {
            let fits = bytes < BATCH_BYTES_MAX;
            bytes += posted.json.len();
            fits
        });
        let count = fitting.count();
        events.split_off(..count).filter(|run| !run.is_empty())
    })
}

/// Bisects `events` to reject those that would fail the whole batch. Classified and erased data must not reach the disk.
fn filter_publishable_events_by_bisection<'p>(
    group: &BatchGroupKey,
    events: &'p [PostedIntelMqEvent],
    screening: &mut Option<SuppressionScreener<'_>>,
    valid: &mut Vec<&'p str>,
    receipt: &mut SubmitEventsResponse,
) -> Result<(), ServiceError> {
    let texts: Vec<&str> = events.iter().map(|posted| posted.json.as_str()).collect();
    let Some(cause) = find_batch_rejection_reason(group, &texts, screening)? else {
        valid.extend(texts);
        return Ok(());
    };

    match events {
        [] => {}
        [only] => receipt.record_rejection(only.event, only.line, cause),
        _ => {
            let (first, second) = events.split_at(events.len() / 2);
            filter_publishable_events_by_bisection(group, first, screening, valid, receipt)?;
            filter_publishable_events_by_bisection(group, second, screening, valid, receipt)?;
        }
    }
    Ok(())
}

/// Builds a trial batch from the JSON of `events`, and returns why the hub would refuse it, if it would.
fn find_batch_rejection_reason(
    group: &BatchGroupKey,
    events: &[&str],
    screening: &mut Option<SuppressionScreener<'_>>,
) -> Result<Option<String>, ServiceError> {
    let BatchGroupKey { feed, notify, .. } = group.clone();
    let batch = Batch { uuid: ObjectUuid([0; 16]), timestamp: Some(1), feed, default_tlp: None, notify };
    let object = match IntelMqFormat.parse(batch.write(&events.join(",")).as_bytes()) {
        Ok(object) => object,
        Err(error) => return Ok(Some(error.to_string())),
    };

    if let Err(error) = refuse_classified(&object.units) {
        return Ok(Some(error.to_string()));
    }

    let Some(screening) = screening else { return Ok(None) };
    Ok(screening.find_part_suppression_cause(&object)?.map(|cause| cause.format_with_remedy()))
}
