//! Publishes one edition. The command line, the HTTPS API and the connector all come through here.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::feed::{EDITION_MEDIA_TYPE, Edition};
use cresset_policy::{Engine, HubPrincipal, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::objects::ObjectRecord;

use super::comparison::{LastEdition, save_edition_file_flags};
use super::replacement::force_new_version_if_stricter;
use crate::catalog::ownership::load_release_tables;
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::policy::to_hub_principal;
use crate::publish::api::submit::{PublishMode, ReleaseRequest, parse_intake_options};
use crate::publish::commit::redelivery;
use crate::publish::hold::queue;
use crate::publish::intake::normalise;
use crate::publish::intake::normalise::ScreenedEdition;
use crate::publish::release::report::describe_held_publish;
use crate::publish::request::PublishQuery;
use crate::publish::response::{FeedChange, HoldResponse, PublishResponse, PublishedObject};
use crate::publish::supersede::outdated_hubs::{collect_classes_given_to_hub, find_permitted_classes};
use crate::publish::{OwnershipClaim, Publisher};

/// The share of its values, in per cent, that an edition may drop without confirmation.
const MAX_DROP_DEFAULT: u8 = 50;
/// How many withdrawn objects the warnings about one edition name.
const WITHDRAWN_NAMED_MAX: usize = 10;

/// Who publishes an edition. Each organisation has its own feed names, and so have the operators.
#[derive(Clone, Copy, Debug)]
pub enum FeedPublisher {
    /// An operator with this Unix user.
    Operator(Option<u32>),
    /// A connector, which shares the operators' feed names.
    Connector,
    /// An account of this organisation.
    Organisation(ObjectUuid),
}

impl FeedPublisher {
    /// The Unix user, if an operator publishes.
    fn user(self) -> Option<u32> {
        match self {
            Self::Operator(user) => user,
            Self::Connector | Self::Organisation(_) => None,
        }
    }

    /// The organisation, if one of its accounts publishes.
    fn organisation(self) -> Option<ObjectUuid> {
        match self {
            Self::Organisation(organisation) => Some(organisation),
            Self::Operator(_) | Self::Connector => None,
        }
    }
}

impl Publisher {
    /// Publishes a list, such as today's malicious addresses, as the next edition of its feed, replacing the last
    /// one. The response says what has changed. `prefix` is empty unless the query announces a saved plan from a
    /// dry run, or policies to try out.
    pub(in crate::publish) async fn publish_edition(
        self: &Arc<Self>,
        sender: FeedPublisher,
        prefix: Vec<u8>,
        document: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        let owner = sender.organisation();

        // Compare it with the last edition, to catch a broken download. No other edition may be released in
        // between.
        let _editions_lock = self.editions.lock().await;
        let (ScreenedEdition { mut edition, withdrawn }, last) = self
            .run_blocking_with_service(move |service| screen_edition_and_load_last(service, &document, owner))
            .await?;
        let change = last.count_changes(&edition);
        let mut warnings = check_edition_plausibility(&edition, &last, change.dropped, &query)?;

        // Warn of rows that were left out because they repeat withdrawn content.
        if !withdrawn.is_empty() {
            warnings.extend(
                self.run_blocking_with_service(move |service| warn_of_withdrawn_rows(service, sender, &withdrawn))
                    .await?,
            );
        }

        // Claim the feed for the sending organisation, and start a new version if the options have become stricter.
        let document = std::mem::take(&mut edition.document);
        let is_dry_run = query.dry_run;
        self.claim_feed_and_reconcile_version(edition.uuid, owner, &query).await?;

        // Dry runs and requests with a prefix take the general path. Only a plain release is checked for being a
        // repeat.
        let has_prefix = query.plan_bytes.is_some() || query.policy_bytes.is_some();
        let (mut response, unchanged) = if is_dry_run || has_prefix {
            (self.publish(sender.user(), [prefix, document].concat(), query).await?, false)
        } else {
            self.release_edition_unless_repeated(sender, document, last.record, &query).await?
        };

        // Remember what the file looked like, for the comparison with the next edition.
        if !is_dry_run {
            self.run_blocking_with_service(move |service| Ok(save_edition_file_flags(service, &edition)?)).await?;
        }

        // Tell the publisher what has changed.
        if let Some(object) = response.objects.first_mut() {
            object.feed = Some(FeedChange { unchanged, ..change });
            object.warnings.extend(warnings);
        }
        Ok(response)
    }

    /// Claims a feed for the organisation that sends it, and starts a new version if the options are stricter.
    async fn claim_feed_and_reconcile_version(
        self: &Arc<Self>,
        uuid: ObjectUuid,
        owner: Option<ObjectUuid>,
        query: &PublishQuery,
    ) -> Result<(), ServiceError> {
        if !query.dry_run
            && let Some(organisation) = owner
        {
            self.run_blocking_with_service(move |service| claim_feed(service, uuid, organisation)).await?;
        }

        // A saved plan got its version when it was made.
        if query.plan_bytes.is_none() {
            let parameters = self.resolve_parameters(query)?;
            self.run_blocking_with_service(move |service| force_new_version_if_stricter(service, uuid, &parameters))
                .await?;
        }
        Ok(())
    }

    /// Publishes a feed's list (an edition), unless the same one is already published or waiting to be. Feeds are
    /// polled, so such repeats are common. `last` is the stored edition. Returns the response, and `true` for a
    /// repeat.
    async fn release_edition_unless_repeated(
        self: &Arc<Self>,
        sender: FeedPublisher,
        document: Vec<u8>,
        last: Option<ObjectRecord>,
        query: &PublishQuery,
    ) -> Result<(PublishResponse, bool), ServiceError> {
        // Normalise the document. This assigns its UUID and version, which become the key in `amendments`.
        let user = sender.user();
        let options = parse_intake_options(query.label.as_deref(), query.distribution.as_deref())?;
        let (native, mut parameters) =
            self.normalise_document_and_pin_inputs(document, options, user, self.resolve_parameters(query)?).await?;
        let numbered = parameters.amendments.keys().next().copied();
        let (uuid, version) = numbered.ok_or_else(|| ServiceError::internal("the edition has no version"))?;

        // Reuse the last edition's expiry time while it is close enough. Every row carries it, so a new time would
        // change them all.
        if let Some(inherited) = find_reusable_destroy_by(self, last.as_ref(), &parameters) {
            parameters.destroy_by = Some(parameters.destroy_by.unwrap_or(inherited).min(inherited));
        }

        // A repeat gets its answer without a second release.
        let hold_s = query.hold_s;
        let requested = parameters.clone();
        let find = move |service: &Self| {
            answer_or_redeliver_repeated_edition(service, sender, (uuid, version), last, &requested, hold_s)
        };
        if let Some(response) = self.run_blocking_with_service(find).await? {
            return Ok((response, true));
        }

        // Publish it now, or after the waiting time in which it can be cancelled (the hold).
        let mode = PublishMode::Order(parameters);
        let request = ReleaseRequest { native: native.into(), mode, publisher: user, hold_s, store_unreleased: false };
        let response = self.release_or_hold(request).await?;

        // Once it is out, older editions that still wait must not follow it.
        if response.objects.iter().any(|object| object.release.is_some()) {
            self.cancel_outdated_held_editions(uuid, version).await?;
        }
        Ok((response, false))
    }

    /// Cancels the editions of a feed that are still on hold although `version` has been released.
    async fn cancel_outdated_held_editions(
        self: &Arc<Self>,
        uuid: ObjectUuid,
        version: ObjectVersion,
    ) -> Result<(), ServiceError> {
        self.run_blocking_with_service(move |service| {
            Ok(queue::cancel_or_refuse_matching_holds(service, |held| held.0 == uuid && held.1 <= version)?)
        })
        .await?;
        Ok(())
    }
}

/// Identifies a new edition, and loads the one that it replaces.
fn screen_edition_and_load_last(
    service: &Publisher,
    document: &[u8],
    owner: Option<ObjectUuid>,
) -> Result<(ScreenedEdition, LastEdition), ServiceError> {
    let screened = normalise::screen_and_identify_edition(service, document, owner)?;
    let last = LastEdition::load(service, &screened.edition)?;
    Ok((screened, last))
}

fn claim_feed(service: &Publisher, feed: ObjectUuid, organisation: ObjectUuid) -> Result<(), ServiceError> {
    // An edition that came back from other hubs after a restore has no claim.
    service.assign_to_organisation(&feed, &organisation)?;
    service.claim_object(&OwnershipClaim { organisation, object: feed, media_type: EDITION_MEDIA_TYPE, version: None })
}

/// The last edition's destroy-by time, for a tenth of the retention period. It is part of every unit, so a new one changes them all.
fn find_reusable_destroy_by(
    service: &Publisher,
    last: Option<&ObjectRecord>,
    parameters: &PublishParameters,
) -> Option<UnixSeconds> {
    let period = parameters.retain_s?;
    let earliest = service.log.now().0.saturating_add(period - period / 10);
    last?.retain_until.filter(|time| time.0 >= earliest)
}

/// Warns of the withdrawals that keep rows out of an edition. An organisation must not learn of these objects.
fn warn_of_withdrawn_rows(
    service: &Publisher,
    sender: FeedPublisher,
    withdrawn: &BTreeSet<ObjectUuid>,
) -> Result<Vec<String>, ServiceError> {
    let snapshot = service.membership.snapshot();

    let mut warnings = Vec::new();
    for object in withdrawn.iter().take(WITHDRAWN_NAMED_MAX) {
        let origin = service
            .catalog
            .load_version_history(object)?
            .first()
            .and_then(|record| snapshot.roster.hub(&record.origin));
        let hub = origin.map_or("its owner", |hub| hub.domain.as_str());
        let uuid = object.hyphenated();
        let warning = format!(
            "rows are left out because {hub} withdrew object `{uuid}` for personal data; \
             to publish them, run `cresset withdrawals allow {uuid} --reason TEXT`"
        );

        match sender {
            FeedPublisher::Operator(_) => warnings.push(warning),
            FeedPublisher::Connector | FeedPublisher::Organisation(_) => tracing::warn!("{warning}"),
        }
    }
    Ok(warnings)
}

/// Guards against publishing a broken download as the next edition of a feed. `dropped` is how many values of the
/// `last` edition it lacks. Fails if the edition looks doubtful and the publisher has not confirmed it; otherwise
/// returns the warnings about it.
fn check_edition_plausibility(
    edition: &Edition,
    last: &LastEdition,
    dropped: usize,
    query: &PublishQuery,
) -> Result<Vec<String>, ServiceError> {
    let max_drop = query.max_drop.unwrap_or(MAX_DROP_DEFAULT);
    if max_drop > 100 {
        return Err(ServiceError::usage_error("invalid `max_drop`: expected 0 to 100 per cent"));
    }

    let mut warnings = Vec::new();
    if edition.excluded > 0 {
        warnings.push(format!("values that were erased for a data subject, and are left out: {}", edition.excluded));
    }

    let label = parse_intake_options(query.label.as_deref(), None)?.label;
    // Unless confirmed, look for a reason to doubt it, such as losing more than `max_drop` per cent of its values.
    // A saved plan counts as confirmed, because it passed this check when it was saved.
    let is_confirmed = query.confirm_edition || query.plan_bytes.is_some();
    if !is_confirmed && let Some(doubt) = last.explain_why_edition_needs_confirmation(edition, dropped, label, max_drop)
    {
        let name = &edition.header.name;
        let message = format!("this edition of `{name}` needs confirmation: {doubt}");

        // A dry run only warns, unless it saves a plan.
        if !query.dry_run || query.plan_out {
            let hint = format!("if the list is right, publish it with `--feed {name} --confirm-edition`");
            return Err(ServiceError::usage_error(message).with_hint(hint));
        }
        warnings.push(message);
    }
    Ok(warnings)
}

/// Recognises a feed's list (an edition) that is submitted a second time, for the same recipients and under the
/// same policy. Returns the response to give if it is already published, or on hold (waiting to be published).
/// `None` means that it must be published.
fn answer_or_redeliver_repeated_edition(
    service: &Publisher,
    sender: FeedPublisher,
    (uuid, version): (ObjectUuid, ObjectVersion),
    last: Option<ObjectRecord>,
    parameters: &PublishParameters,
    hold_s: Option<u64>,
) -> Result<Option<PublishResponse>, ServiceError> {
    let engine = service.policy.current_engine();
    let object = PublishedObject { uuid: uuid.hyphenated(), version: version.0, ..PublishedObject::default() };
    let response = PublishResponse { objects: vec![object], plan: None, hold: None };

    // It is the `last` published edition. If an operator repeats it, its direct deliveries are also queued again.
    if let Some(record) = last.filter(|record| record.object.version == version) {
        let is_repeat = try_reuse_earlier_release(service, &engine, sender, &record, parameters)?;
        return Ok(is_repeat.then_some(response));
    }

    let hold = find_identical_hold(service, &engine, uuid, version, parameters, hold_s)?;
    Ok(hold.map(|hold| PublishResponse { hold: Some(hold), ..response }))
}

/// The waiting publish of this edition to the same recipients. None counts if the request wants no wait (`hold_s` of 0).
fn find_identical_hold(
    service: &Publisher,
    engine: &Engine,
    uuid: ObjectUuid,
    version: ObjectVersion,
    parameters: &PublishParameters,
    hold_s: Option<u64>,
) -> Result<Option<HoldResponse>, ServiceError> {
    for (number, held) in queue::list(service)? {
        let is_waiting = held.refused.is_none() && held.objects == [(uuid, version)];
        if hold_s == Some(0) || !is_waiting {
            continue;
        }

        let Some((plan, _)) = queue::load_plan_and_document(service, number)? else { continue };
        if plan.objects.iter().all(|object| release_matches_policy_and_addressing(&object.table, engine, parameters)) {
            return Ok(Some(describe_held_publish(service, number, &held)));
        }
    }
    Ok(None)
}

/// Whether a release has recipients, and was decided under the current policy with the requested addressing.
fn release_matches_policy_and_addressing(
    table: &ReleaseAudit,
    engine: &Engine,
    parameters: &PublishParameters,
) -> bool {
    !table.groups_of_recipients().is_empty()
        && table.bundles == engine.bundles()
        && PublishParameters::from_release_audit(table, None).addressing == parameters.addressing
}

/// Serves a request from the earlier release of `record`. Returns `false` if it needs a new release.
fn try_reuse_earlier_release(
    service: &Publisher,
    engine: &Engine,
    sender: FeedPublisher,
    record: &ObjectRecord,
    parameters: &PublishParameters,
) -> Result<bool, ServiceError> {
    let tables = load_release_tables(&service.catalog, record)?;
    if !tables.first().is_some_and(|table| release_matches_policy_and_addressing(table, engine, parameters)) {
        return Ok(false);
    }
    let Some(entitled) = find_entitled_hubs(service, engine, &tables) else { return Ok(false) };

    // Programs submit the same list at every poll, so only an operator's repeat asks for another delivery.
    let wants_delivery = matches!(sender, FeedPublisher::Operator(_));
    Ok(!wants_delivery || redelivery::requeue_stored_views(service, record, &entitled)?)
}

/// Checks whether the earlier releases of a version still match what policy would decide today. `tables` record
/// which hub was given which classes of equally marked parts. Returns the hubs that would get exactly what they
/// have, or `None` if some hub would now get more, so that a new release is needed.
fn find_entitled_hubs(service: &Publisher, engine: &Engine, tables: &[ReleaseAudit]) -> Option<BTreeSet<HubId>> {
    let first = tables.first()?;
    let snapshot = service.membership.snapshot();

    let mut entitled = BTreeSet::new();
    for hub in snapshot.roster.hubs().iter().filter(|hub| hub.id != service.me && snapshot.may_receive(&hub.id)) {
        // Ask policy about the hub with its present sharing groups, but the recipients named in the first release.
        let principal = HubPrincipal {
            named: first.named.contains(&hub.id),
            groups: snapshot.groups_of(hub),
            refused_by: snapshot.groups_rejecting_hub_key_storage(hub),
            ..to_hub_principal(hub)
        };
        let permitted = BTreeSet::from_iter(find_permitted_classes(engine, first, &principal));
        let given = collect_classes_given_to_hub(tables, &hub.id);

        // A hub that may now have more needs a new release. One that may have less is no longer entitled.
        if !permitted.is_subset(&given) {
            return None;
        }
        if permitted == given {
            entitled.insert(hub.id);
        }
    }
    Some(entitled)
}
