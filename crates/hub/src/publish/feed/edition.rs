//! Publishes one edition. The command line, the HTTPS API and the connector all come through here.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::feed::{EDITION_MEDIA_TYPE, Edition};
use cresset_policy::{Engine, HubPrincipal, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectRecord;

use super::comparison::{LastEdition, remember_file};
use super::replacement::renumber_if_stricter;
use crate::catalog::ownership::release_tables;
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::policy::principal_of;
use crate::publish::behind::{given_classes, permitted_classes};
use crate::publish::intake::ScreenedEdition;
use crate::publish::report::hold_answer;
use crate::publish::request::PublishQuery;
use crate::publish::response::{FeedChange, PublishResponse, PublishedObject};
use crate::publish::submit::{PublishMode, ReleaseRequest, options};
use crate::publish::{OwnershipClaim, Publisher, hold, intake, redelivery};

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

impl Publisher {
    /// Publishes an imported edition. `front` is the plan or the trial policies that the query announces.
    pub(in crate::publish) async fn publish_edition(
        self: &Arc<Self>,
        by: FeedPublisher,
        front: Vec<u8>,
        document: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        let (user, owner) = match by {
            FeedPublisher::Operator(user) => (user, None),
            FeedPublisher::Connector => (None, None),
            FeedPublisher::Organisation(organisation) => (None, Some(organisation)),
        };
        let _turn = self.editions.lock().await;
        let load = move |service: &Self| -> Result<(ScreenedEdition, LastEdition), ServiceError> {
            let screened = intake::identify_edition(service, &document, owner)?;
            LastEdition::load(service, &screened.edition).map(|last| (screened, last))
        };
        let (ScreenedEdition { mut edition, withdrawn }, last) = self.blocking(load).await?;
        let change = last.change_to(&edition);
        let mut warnings = check(&edition, &last, change.dropped, &query)?;
        if !withdrawn.is_empty() {
            warnings.extend(self.blocking(move |service| name_withdrawn(service, by, &withdrawn)).await?);
        }

        let document = std::mem::take(&mut edition.document);
        let uuid = edition.uuid;
        let is_dry_run = query.dry_run;
        if let Some(organisation) = owner.filter(|_| !is_dry_run) {
            self.blocking(move |service| {
                // An edition that came back from other hubs after a restore has no claim.
                service.adopt(&uuid, &organisation)?;
                service.claim(&OwnershipClaim {
                    organisation,
                    object: uuid,
                    media_type: EDITION_MEDIA_TYPE,
                    version: None,
                })
            })
            .await?;
        }

        // A saved plan got its version when it was made.
        if query.plan_bytes.is_none() {
            let order = self.order(&query)?;
            self.blocking(move |service| renumber_if_stricter(service, uuid, &order)).await?;
        }

        let (mut response, unchanged) = if is_dry_run || query.plan_bytes.or(query.policy_bytes).is_some() {
            (self.publish(user, [front, document].concat(), query).await?, false)
        } else {
            self.release_edition(by, user, document, last.record, &query).await?
        };
        if !is_dry_run {
            self.blocking(move |service| Ok(remember_file(service, &edition)?)).await?;
        }
        if let Some(object) = response.objects.first_mut() {
            object.feed = Some(FeedChange { unchanged, ..change });
            object.warnings.extend(warnings);
        }
        Ok(response)
    }

    /// Returns the response, and whether the edition was published or put on hold before.
    async fn release_edition(
        self: &Arc<Self>,
        by: FeedPublisher,
        user: Option<u32>,
        document: Vec<u8>,
        last: Option<ObjectRecord>,
        query: &PublishQuery,
    ) -> Result<(PublishResponse, bool), ServiceError> {
        let options = options(query.label.as_deref(), query.distribution.as_deref())?;
        let (native, mut order) = self.take_in(document, options, user, self.order(query)?).await?;
        let numbered = order.amendments.keys().next().copied();
        let (uuid, version) = numbered.ok_or_else(|| ServiceError::internal("the edition has no version"))?;
        // The destroy-by time is part of every unit, so a new one changes them all. Keep it for a tenth of the period.
        let earliest = order.retain_s.map(|seconds| self.log.now().0.saturating_add(seconds - seconds / 10));
        let inherited = last.as_ref().and_then(|record| record.retain_until);
        let inherited = inherited.filter(|time| earliest.is_some_and(|earliest| time.0 >= earliest));
        order.destroy_by = order.destroy_by.into_iter().chain(inherited).min();

        let hold_s = query.hold_s;
        let asked = order.clone();
        let find = move |service: &Self| find_repeat(service, by, (uuid, version), last, &asked, hold_s);
        if let Some(response) = self.blocking(find).await? {
            return Ok((response, true));
        }
        let terms = PublishMode::Order(order);
        let request = ReleaseRequest { native: native.into(), terms, publisher: user, hold_s, keep_at_home: false };
        let response = self.release(request).await?;
        if response.objects.iter().any(|object| object.release.is_some()) {
            // It has overtaken any editions that are still on hold.
            self.blocking(move |service| Ok(hold::withhold(service, |held| held.0 == uuid && held.1 <= version)?))
                .await?;
        }
        Ok((response, false))
    }
}

/// Warns of the withdrawals that keep rows out of an edition. An organisation must not learn of these objects.
fn name_withdrawn(
    service: &Publisher,
    by: FeedPublisher,
    withdrawn: &BTreeSet<ObjectUuid>,
) -> Result<Vec<String>, ServiceError> {
    let snapshot = service.membership.snapshot();

    let mut warnings = Vec::new();
    for object in withdrawn.iter().take(WITHDRAWN_NAMED_MAX) {
        let origin = service.catalog.versions(object)?.first().and_then(|record| snapshot.roster.hub(&record.origin));
        let hub = origin.map_or("its owner", |hub| hub.domain.as_str());
        let uuid = object.hyphenated();
        let warning = format!(
            "rows are left out because {hub} withdrew object `{uuid}` for personal data; \
             to publish them, run `cresset withdrawals allow {uuid} --reason TEXT`"
        );

        match by {
            FeedPublisher::Operator(_) => warnings.push(warning),
            FeedPublisher::Connector | FeedPublisher::Organisation(_) => tracing::warn!("{warning}"),
        }
    }
    Ok(warnings)
}

/// Fails if the edition needs a confirmation that it lacks. Otherwise returns the warnings about it.
fn check(
    edition: &Edition,
    last: &LastEdition,
    dropped: usize,
    query: &PublishQuery,
) -> Result<Vec<String>, ServiceError> {
    let max_drop = query.max_drop.unwrap_or(MAX_DROP_DEFAULT);
    if max_drop > 100 {
        return Err(ServiceError::usage("invalid `max_drop`: expected 0 to 100 per cent"));
    }
    let mut warnings = Vec::new();
    if edition.excluded > 0 {
        warnings.push(format!("values that were erased for a data subject, and are left out: {}", edition.excluded));
    }
    let label = options(query.label.as_deref(), None)?.label;
    // A plan is checked when it is saved.
    let is_confirmed = query.confirm_edition || query.plan_bytes.is_some();
    if let Some(doubt) = last.doubt(edition, dropped, label, max_drop).filter(|_| !is_confirmed) {
        let name = &edition.header.name;
        let message = format!("this edition of `{name}` needs confirmation: {doubt}");
        if !query.dry_run || query.plan_out {
            let hint = format!("if the list is right, publish it with `--feed {name} --confirm-edition`");
            return Err(ServiceError::usage(message).hint(hint));
        }
        warnings.push(message);
    }
    Ok(warnings)
}

/// The response for an edition that is released or on hold already, for the same recipients and under the same policy.
fn find_repeat(
    service: &Publisher,
    by: FeedPublisher,
    (uuid, version): (ObjectUuid, ObjectVersion),
    last: Option<ObjectRecord>,
    order: &PublishParameters,
    hold_s: Option<u64>,
) -> Result<Option<PublishResponse>, ServiceError> {
    let engine = service.policy.current();
    let is_same = |table: &ReleaseAudit| {
        !table.groups_of_recipients().is_empty()
            && table.bundles == engine.bundles()
            && PublishParameters::of(table, None).addressing == order.addressing
    };
    let object = PublishedObject { uuid: uuid.hyphenated(), version: version.0, ..PublishedObject::default() };
    let response = PublishResponse { objects: vec![object], plan: None, hold: None };
    if let Some(record) = last.filter(|record| record.object.version == version) {
        let tables = release_tables(&service.catalog, &record)?;
        if !tables.first().is_some_and(is_same) {
            return Ok(None);
        }
        let Some(entitled) = still_entitled(service, &engine, &tables) else { return Ok(None) };

        // Programs submit the same list at every poll, so only an operator's repeat asks for another delivery.
        if matches!(by, FeedPublisher::Operator(_)) && !redelivery::repeat_copy(service, &record, &entitled)? {
            return Ok(None);
        }
        return Ok(Some(response));
    }
    for (number, held) in hold::list(service)? {
        if hold_s != Some(0)
            && held.refused.is_none()
            && held.objects == [(uuid, version)]
            && hold::planned(service, number)?.is_some_and(|(plan, _)| plan.objects.iter().all(|it| is_same(&it.table)))
        {
            return Ok(Some(PublishResponse { hold: Some(hold_answer(service, number, &held)), ..response }));
        }
    }
    Ok(None)
}

/// The hubs that may still have all that these releases gave them. `None` if repeating the first would give a hub something new.
fn still_entitled(service: &Publisher, engine: &Engine, tables: &[ReleaseAudit]) -> Option<BTreeSet<HubId>> {
    let first = tables.first()?;
    let snapshot = service.membership.snapshot();

    let mut entitled = BTreeSet::new();
    for hub in snapshot.roster.hubs().iter().filter(|hub| hub.id != service.me && snapshot.may_receive(&hub.id)) {
        let principal = HubPrincipal {
            named: first.named.contains(&hub.id),
            groups: snapshot.groups_of(hub),
            refused_by: snapshot.groups_refusing(hub),
            ..principal_of(hub)
        };
        let permitted = BTreeSet::from_iter(permitted_classes(engine, first, &principal));
        let given = given_classes(tables, &hub.id);

        if !permitted.is_subset(&given) {
            return None;
        }
        if permitted == given {
            entitled.insert(hub.id);
        }
    }
    Some(entitled)
}
