//! The release history of a local object: its stored versions as they were published, which of them each hub was last
//! given, and who gets a follow-up.
//!
//! A follow-up goes to the hubs that were given the object and are still addressed. Revisions, alert updates, notes,
//! messages, sightings and the content of attachments are follow-ups. A hub that has joined a sharing group since gets
//! none of them, and neither does one that has left it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::{ParsedObject, fields};
use cresset_policy::detectors::stated_kind_in;
use cresset_policy::{Addressing, Ceiling, MarkingClass, Overrides, ReleaseAudit};
use cresset_protocol::ids::{GroupId, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::{CtiObject, ObjectKind};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use minicbor::{Decode, Encode};

use crate::catalog::ownership::{Recipients, load_recipients};
use crate::catalog::views::reorder_container_first;
use crate::catalog::{Catalog, history, lineage};
use crate::error::ServiceError;
use crate::membership::MembershipSnapshot;
use crate::order::{PublishParameters, Terms, add_recipients_of};
use crate::publish::derived::load_container_class;
use crate::publish::{PublishError, Publisher};
use crate::tables::Table;

/// The newest version of a local object.
pub struct PublishedVersion {
    pub(super) record: ObjectRecord,
    pub units: Units,
    media_type: String,
    /// `None` if it is imported.
    native_digest: Option<[u8; 32]>,
    /// Its releases whose records are stored, newest first, and then its history releases.
    pub releases: Vec<ReleaseRecord>,
}

pub struct ReleaseRecord {
    /// When it was logged.
    pub at: UnixSeconds,
    /// The release decision table, which records the units that each hub received.
    pub table: ReleaseAudit,
    pub(in crate::publish) overrides: Option<Overrides>,
}

impl PublishedVersion {
    /// The record of the newest version and its [releases](Self::releases), without opening it.
    pub(crate) fn load_newest_record_and_releases(
        service: &Publisher,
        uuid: &ObjectUuid,
    ) -> Result<(ObjectRecord, Vec<ReleaseRecord>), ServiceError> {
        let own = |record: &ObjectRecord| record.standing == ObjectStatus::Own;
        let mut copies = Vec::from_iter(service.store.catalog.object_records(uuid)?.into_iter().filter(own));
        copies.sort_by_key(|copy| Reverse((copy.object.version, copy.units, copy.header.is_none(), copy.object.index)));
        let newest = copies.first().cloned().ok_or_else(|| {
            ServiceError::not_found("an object of this hub with that UUID")
                .with_hint("name the document itself if it is not published yet")
        })?;

        let mut releases = Vec::new();
        for copy in copies.iter().filter(|copy| copy.object.version == newest.object.version) {
            releases.extend(ReleaseRecord::read(service, &copy.object)?);
            releases.extend(ReleaseRecord::read_history_releases(service, copy)?);
        }
        releases.sort_by_key(|release| release.table.is_history());
        Ok((newest, releases))
    }

    /// Loads the newest version and its release decisions.
    pub fn load_newest(service: &Publisher, uuid: &ObjectUuid) -> Result<Self, ServiceError> {
        let (newest, releases) = Self::load_newest_record_and_releases(service, uuid)?;
        if newest.is_content_lost() {
            let lost = ServiceError::not_found_with_message("the content of its newest version was lost in a restore");
            return Err(lost.with_hint("publish the file again"));
        }

        let view =
            service.catalog.open(&newest.object)?.ok_or_else(|| ServiceError::not_found("the object's content"))?;

        let incomplete = || ServiceError::integrity_error("the stored object is incomplete");
        let is_imported = view.share().origin_proof.is_some();
        let native_digest = if is_imported { None } else { Some(*view.native_digest().ok_or_else(incomplete)?) };
        let media_type = view.share().media_type.clone();
        Ok(Self { record: newest, units: reorder_container_first(view.units()), media_type, native_digest, releases })
    }

    /// The object with its released markings, and its last addressing.
    pub fn to_object_and_parameters(&self) -> Result<(ParsedObject, PublishParameters), ServiceError> {
        let ReleaseRecord { table, overrides, .. } = self.releases.first().ok_or_else(missing_release_record_error)?;
        let parsed = self.to_parsed_object(table.object, table.version, table.situation.object.kind)?;
        Ok((parsed, PublishParameters::from_release_audit(table, *overrides)))
    }

    fn to_parsed_object(
        &self,
        uuid: ObjectUuid,
        version: ObjectVersion,
        kind: ObjectKind,
    ) -> Result<ParsedObject, ServiceError> {
        let container = self.units.first().ok_or_else(missing_release_record_error)?;
        let imported = || PublishError::Imported { uuid: uuid.hyphenated() };
        let object = CtiObject {
            uuid,
            version,
            media_type: self.media_type.clone(),
            kind,
            // Unlabelled units keep the default that they were given.
            source: None,
            marking: container.marking.clone(),
            units: self.units.clone(),
            native_digest: self.native_digest.ok_or_else(imported)?,
        };
        Ok(ParsedObject { object, warnings: Vec::new() })
    }
}

pub(crate) fn missing_release_record_error() -> ServiceError {
    ServiceError::not_found("the record of its release").with_hint("run `cresset hub recover`; if that has not brought it back, publish the next version as a file, and name its recipients")
}

impl ReleaseRecord {
    /// Reads the release decision of a local copy. `None` if that record is lost.
    pub(crate) fn read(service: &Publisher, object: &ObjectRef) -> Result<Option<Self>, ServiceError> {
        let at = object.index.0;
        let entry = service.store.logs.entries(&object.log, at..at + 1)?.pop();
        let audit = service.store.logs.audit_part(&object.log, object.index)?;
        let overrides = audit.as_ref().and_then(|audit| Overrides::of_record(&audit.audit));
        let table = audit.and_then(|audit| ReleaseAudit::from_bytes(&audit.audit).ok());
        // The object and its record become visible just before their leaf does.
        let at = entry.map_or_else(|| service.log.now(), |entry| entry.leaf.time);
        Ok(table.map(|table| Self { at, table, overrides }))
    }

    /// Reads the decisions by which new members got a local copy as history.
    pub(crate) fn read_history_releases(service: &Publisher, copy: &ObjectRecord) -> Result<Vec<Self>, ServiceError> {
        let releases = history::load_history_releases(&service.store, copy)?;
        releases.iter().rev().filter_map(|release| Self::read(service, &release.object).transpose()).collect()
    }

    /// Positions of the units that a recipient was given.
    pub fn released_units(&self, recipient: usize) -> BTreeSet<u32> {
        let released = self.table.released_classes(recipient);
        let units = (0u32..).zip(self.table.unit_classes());
        units.filter(|(_, class)| released.contains(class)).map(|(unit, _)| unit).collect()
    }
}

/// The current version with its released markings, and a request addressed to the recipients of all its releases.
pub(in crate::publish) fn load_current_object_and_parameters(
    service: &Publisher,
    uuid: &ObjectUuid,
) -> Result<(CtiObject, PublishParameters), ServiceError> {
    let Some(record) = service.catalog.current_version(uuid)?.live() else {
        return Err(ServiceError::usage_error("the object is withdrawn"));
    };

    // If a restore has lost the record of its release, only the hubs that are known to have it can be addressed.
    let published = PublishedVersion::load_newest(service, uuid)?;
    let (parsed, mut addressing, urgent) = match load_recipients(&service.catalog, &record)? {
        Recipients::Unknown(to) if published.releases.is_empty() => {
            let kind = stated_kind_in(service.catalog.formats.schema(&published.media_type), &published.units);
            let parsed = published.to_parsed_object(*uuid, record.object.version, kind)?;
            (parsed, Addressing { to, only: true, ..Addressing::default() }, false)
        }
        _ => {
            let (parsed, last) = published.to_object_and_parameters()?;
            (parsed, last.addressing, last.urgent)
        }
    };

    for release in &published.releases {
        add_recipients_of(&mut addressing, &release.table);
    }

    let parameters = PublishParameters {
        addressing,
        urgent,
        media_type: Some(parsed.object.media_type.clone()),
        destroy_by: parsed.object.marking.destroy_by,
        matchable: parsed.object.marking.purposes.contains(MATCHABLE_PURPOSE),
        ..Default::default()
    };
    Ok((parsed.object, parameters))
}

/// Rebuilds the object of a local version, with its original markings. `None` unless the view is complete.
pub(crate) fn rebuild_stored_object(
    service: &Publisher,
    view: &VerifiedView,
    table: &ReleaseAudit,
) -> Option<CtiObject> {
    let share = view.share();
    let schema = service.catalog.formats.schema(&share.media_type);
    Some(CtiObject {
        uuid: share.uuid,
        version: share.version,
        media_type: share.media_type.clone(),
        kind: table.situation.object.kind,
        source: fields::of_object(schema, view.units(), FieldRoles::CREATOR_ID),
        marking: view.units().first()?.marking.clone(),
        units: view.units().clone(),
        native_digest: *view.native_digest()?,
    })
}

/// The hubs that were given one version, and no later one.
pub(in crate::publish) struct VersionHolders {
    pub(in crate::publish) version: ObjectVersion,
    /// The class of its top-level unit.
    pub(in crate::publish) class: MarkingClass,
    pub(in crate::publish) hubs: BTreeSet<HubId>,
    /// False if it was withdrawn or has expired, so that they have stopped serving it.
    pub(in crate::publish) is_served: bool,
}

/// Groups these hubs by the newest version that each was given. `records` and the result are oldest first.
pub(in crate::publish) fn group_by_newest_version(
    service: &Publisher,
    records: &[ObjectRecord],
    mut hubs: BTreeSet<HubId>,
) -> Result<Vec<VersionHolders>, StoreError> {
    let Some(newest) = records.last() else { return Ok(Vec::new()) };
    if hubs.is_empty() {
        return Ok(Vec::new());
    }
    let pruned = PrunedEditions::load_and_update_cache(&service.catalog, &newest.object.uuid, records)?;

    // Go from newest to oldest, and take each hub out of `hubs` at the first version that it was given.
    let mut by_version = BTreeMap::new();
    for record in records.iter().rev().filter(|record| pruned.may_be_any_hubs_newest(record.object.version)) {
        // Move those of `hubs` that were given a copy into the group of its version.
        let version = record.object.version;
        for release in load_releases(&service.catalog, record)? {
            let recipients: Vec<HubId> = release.hubs.into_iter().filter(|hub| hubs.remove(hub)).collect();
            if recipients.is_empty() {
                continue;
            }

            let is_served = is_served_by_holders(service, record, &release.class)?;
            let holders = VersionHolders { version, class: release.class, hubs: BTreeSet::new(), is_served };
            by_version.entry(version).or_insert(holders).hubs.extend(recipients);
        }

        if hubs.is_empty() {
            break;
        }
    }
    Ok(by_version.into_values().collect())
}

/// The recipients of one release, and the class of its top-level unit.
struct Release {
    class: MarkingClass,
    hubs: Vec<HubId>,
}

/// The releases of a local copy. If their records are lost, its known views stand in for them.
fn load_releases(catalog: &Catalog, record: &ObjectRecord) -> Result<Vec<Release>, StoreError> {
    let mut releases = Vec::new();
    match load_recipients(catalog, record)? {
        Recipients::Recorded(tables) => {
            for table in tables {
                let class = table.container_marking().cloned();
                let hubs = table.groups_of_recipients().into_values().flatten().collect();
                releases.extend(class.map(|class| Release { class, hubs }));
            }
        }
        Recipients::Unknown(known) => {
            releases.extend(
                load_container_class(catalog, record)?.map(|class| Release { class, hubs: Vec::from_iter(known) }),
            );
        }
    }
    Ok(releases)
}

/// A local copy that was pruned, hidden or lost has the status of a withdrawn one, although nothing has changed for its holders.
fn is_served_by_holders(service: &Publisher, record: &ObjectRecord, class: &MarkingClass) -> Result<bool, StoreError> {
    if class.destroy_by.is_some_and(|time| time <= service.log.now()) {
        return Ok(false);
    }
    if record.standing != ObjectStatus::Withdrawn {
        return Ok(true);
    }
    Ok(!lineage::was_withdrawn(&service.store, record)?)
}

/// A cache of the recipients of a feed's pruned editions, so that an edition does not read the records of thousands before it.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct PrunedEditions {
    /// The last edition that it covers.
    #[n(0)]
    last: Option<ObjectVersion>,
    #[n(1)]
    newest: BTreeMap<HubId, ObjectVersion>,
}

impl PrunedEditions {
    /// Loads the cache of a feed, and adds the editions that were pruned since it was saved. `records` are oldest
    /// first.
    fn load_and_update_cache(
        catalog: &Catalog,
        feed: &ObjectUuid,
        records: &[ObjectRecord],
    ) -> Result<Self, StoreError> {
        let Some(last_pruned) = catalog.last_pruned_version(feed)? else { return Ok(Self::default()) };

        // A missing or damaged cache is rebuilt from the start.
        let rows = Table::PrunedEditionHolders.open(&catalog.store);
        let mut cache: Self = rows.get_cbor_if_readable(feed.hyphenated())?.unwrap_or_default();
        if cache.last >= Some(last_pruned) {
            return Ok(cache);
        }

        // Add the recipients of the editions up to `last_pruned` that the cache lacks.
        for record in records {
            let version = record.object.version;
            if Some(version) <= cache.last || version > last_pruned {
                continue;
            }
            for release in load_releases(catalog, record)? {
                cache.newest.extend(release.hubs.into_iter().map(|hub| (hub, version)));
            }
        }
        cache.last = Some(last_pruned);

        if !catalog.store.is_read_only() {
            rows.set_cbor(feed.hyphenated(), &cache)?;
        }
        Ok(cache)
    }

    /// Whether this can be the newest version that some hub was given.
    fn may_be_any_hubs_newest(&self, version: ObjectVersion) -> bool {
        Some(version) > self.last || self.newest.values().any(|newest| *newest == version)
    }
}

/// The hubs that get the follow-ups of one release of `record`, each with the marking classes that it may hear more about.
pub(crate) fn find_followers(
    record: &ObjectRecord,
    table: &ReleaseAudit,
    snapshot: &MembershipSnapshot,
) -> BTreeMap<HubId, BTreeSet<u32>> {
    // An earlier follow-up may have named a group's members one by one. The terms still have the group.
    let addressing = match Terms::of(record) {
        Some(terms) if !terms.addressing.groups.is_empty() => terms.addressing,
        _ => PublishParameters::from_release_audit(table, None).addressing,
    };

    let mut followers = BTreeMap::new();
    for (position, recipient) in table.recipients.iter().enumerate() {
        let Some(member) = snapshot.roster.hub(&recipient.hub) else { continue };
        let groups = snapshot.groups_of(member);

        let mut classes = table.released_classes(position);
        classes.retain(|number| {
            let class = table.classes.get(*number as usize);
            class.is_some_and(|class| is_addressed(&addressing, class, &recipient.hub, &groups))
        });
        if table.container_class().is_some_and(|container| classes.contains(&container)) {
            followers.insert(recipient.hub, classes);
        }
    }
    followers
}

/// Whether a hub that was given a class, and is in these `groups` now, is still among those for whom it was meant.
fn is_addressed(addressing: &Addressing, class: &MarkingClass, hub: &HubId, groups: &BTreeSet<GroupId>) -> bool {
    if class.groups.as_ref().is_some_and(|allowed| allowed.is_disjoint(groups)) {
        return false;
    }

    let needs_no_address = !addressing.only && (class.tlp <= Tlp::Green || class.groups.is_some());
    needs_no_address || addressing.to.contains(hub) || !addressing.groups.is_disjoint(groups)
}

/// Replaces an addressing that reaches other hubs than `followers`. `None` if the one in `table` does not.
pub(in crate::publish) fn address_only_followers(
    table: &ReleaseAudit,
    followers: &BTreeSet<HubId>,
) -> Option<Addressing> {
    let mut to = BTreeSet::new();
    let mut tlp = Tlp::Red;
    let mut has_newcomers = false;
    for (classes, hubs) in table.groups_of_recipients() {
        has_newcomers |= hubs.iter().any(|hub| !followers.contains(hub));
        if hubs.iter().all(|hub| !followers.contains(hub)) {
            continue;
        }

        // Naming a hub releases every label to it, so the ceiling is what all of them would have got anyway.
        let labels = classes.keys().filter_map(|class| Some(table.classes.get(*class as usize)?.tlp));
        tlp = tlp.min(labels.max().unwrap_or(Tlp::Clear));
        to.extend(hubs.into_iter().filter(|hub| followers.contains(hub)));
    }

    let unlimited = Ceiling { tlp, covers_unlabelled: true, covers_telemetry: true };
    let ceiling = Ceiling { tlp, ..table.ceiling().unwrap_or(unlimited) };
    has_newcomers.then_some(Addressing { to, only: true, groups: BTreeSet::new(), ceiling: Some(ceiling) })
}

impl Publisher {
    /// The hubs that may hear more about `unit` (default: the top-level unit) of a local object, each with the strictest TLP
    /// that it may hear about.
    pub fn find_unit_recipients(
        &self,
        id: &ObjectUuid,
        unit: Option<&ObjectUuid>,
    ) -> Result<BTreeMap<HubId, Tlp>, ServiceError> {
        let published = PublishedVersion::load_newest(self, id)?;
        let position = published.units.iter().position(|candidate| unit.is_none() || candidate.uuid.as_ref() == unit);
        let Some(position) = position else { return Ok(BTreeMap::new()) };

        let snapshot = self.membership.snapshot();
        let mut recipients = BTreeMap::new();
        for ReleaseRecord { table, .. } in &published.releases {
            let Some(unit_class) = table.unit_classes().nth(position) else { continue };
            for (hub, classes) in find_followers(&published.record, table, &snapshot) {
                if !classes.contains(&unit_class) {
                    continue;
                }

                let labels = classes.iter().filter_map(|class| Some(table.classes.get(*class as usize)?.tlp));
                let strictest = recipients.entry(hub).or_insert(Tlp::Clear);
                *strictest = labels.fold(*strictest, Tlp::max);
            }
        }
        Ok(recipients)
    }

    /// The options for a next version that an alert's sender makes from the current one.
    pub fn load_follow_up_parameters(&self, id: &ObjectUuid) -> Result<PublishParameters, ServiceError> {
        // It takes the place of a version that waits.
        if let Some((_, waiting)) = self.review.find_unsent(id)? {
            return Ok(waiting.order);
        }

        let (_, parameters) = load_current_object_and_parameters(self, id)?;
        self.limit_to_followers(id, parameters)
    }

    pub(in crate::publish) fn limit_to_followers(
        &self,
        id: &ObjectUuid,
        mut parameters: PublishParameters,
    ) -> Result<PublishParameters, ServiceError> {
        let snapshot = self.membership.snapshot();
        parameters.addressing.to.retain(|hub| snapshot.roster.hub(hub).is_some());

        // If a restore has lost the records, the addressing names the hubs that are known to have it.
        let (record, releases) = PublishedVersion::load_newest_record_and_releases(self, id)?;
        let mut followers = if releases.is_empty() { parameters.addressing.to.clone() } else { BTreeSet::new() };
        for release in releases {
            followers.extend(find_followers(&record, &release.table, &snapshot).into_keys());
        }
        Ok(PublishParameters { followers: Some(followers), ..parameters })
    }

    /// Like [`Self::limit_to_followers`], for a version whose markings may be wider. A hub from which only a marking withheld
    /// the object may then get it, but none that has joined the consortium or the object's groups since.
    pub(in crate::publish) fn limit_to_earlier_audience(
        &self,
        id: &ObjectUuid,
        parameters: PublishParameters,
    ) -> Result<PublishParameters, ServiceError> {
        let snapshot = self.membership.snapshot();
        let mut parameters = self.limit_to_followers(id, parameters)?;
        let audience = parameters.followers.get_or_insert_default();

        for ReleaseRecord { table, .. } in PublishedVersion::load_newest_record_and_releases(self, id)?.1 {
            // A release of history lists the hubs that have joined since, too.
            if table.is_history() {
                continue;
            }

            let mut groups = table.situation.addressed_groups.clone();
            groups.extend(table.classes.iter().flat_map(|class| class.groups.iter().flatten()));
            for recipient in &table.recipients {
                let Some(member) = snapshot.roster.hub(&recipient.hub) else { continue };
                if (&snapshot.groups_of(member) & &groups).is_subset(&recipient.groups) {
                    audience.insert(recipient.hub);
                }
            }
        }
        Ok(parameters)
    }

    /// The addressing of the latest release of a local object.
    pub fn load_last_parameters(&self, id: &ObjectUuid) -> Result<PublishParameters, ServiceError> {
        Ok(PublishedVersion::load_newest(self, id)?.to_object_and_parameters()?.1)
    }
}
