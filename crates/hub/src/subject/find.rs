//! Scans every stored version for a value, and searches and erases the rows of tables as each [`Table`] declares.
//!
//! The index is not enough, because it covers neither free text nor attachments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cresset_interop::FormatCategory;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::{
    DataSubjectService, GatewayData, RemainderAction, SubjectDataItem, SubjectDataRecipient, SubjectFindRequest,
    SubjectItemVisitor, SubjectObjectMatch, SubjectSearchResults, SubjectValueMatcher,
};
use crate::access::AccessAction;
use crate::benign::BenignValueService;
use crate::error::ServiceError;
use crate::membership::MembershipSnapshot;
use crate::publish::versions::history::ReleaseRecord;
use crate::suppression::SearchOutcome;
use crate::tables::{self, PersonalData, Table};

/// A step ends after this time, so that the caller can show progress and stop.
const STEP_TIME: Duration = Duration::from_secs(2);
const ACCESS_PAGE: usize = 10_000;
/// The most attachments that the report lists individually.
const ATTACHMENTS_NAMED_MAX: usize = 20;

const PAGE: usize = 256;

const UNSEEN: [&str; 6] = [
    "which of the accounts that may read it have done so, and accounts that have lost that right without a recorded read",
    "the constituents of other hubs, and whoever a recipient passed it on to",
    "the MISP server or file that it came from: after an erasure, the hub refuses what they send with the value",
    "backups, audit bundles and downloads that were made before",
    "pictures, archives, encrypted attachments, other forms of a name, and envelopes that this hub cannot open",
    "the configuration, the service log, emergency contacts, reasons in the signed log, and requests that are under way",
];

pub(super) struct MatchingVersion {
    pub(super) record: ObjectRecord,
    /// Positions of the units that have it.
    units: BTreeSet<u32>,
    places: BTreeSet<String>,
}

impl MatchingVersion {
    /// Finds the units of a stored copy that contain the value; `None` if there is none. Counts the copy in `unreadable`
    /// if the parser process fails on a file in it.
    fn search_view(
        record: ObjectRecord,
        view: &VerifiedView,
        needle: &SubjectValueMatcher,
        unreadable: &mut u64,
    ) -> Option<Self> {
        let mut units = BTreeSet::new();
        let mut places = BTreeSet::new();
        let mut is_incomplete = false;
        for (position, unit) in (0u32..).zip(view.units().iter()) {
            match needle.search_unit(&unit) {
                SearchOutcome::Found => {
                    units.insert(position);
                    places.insert(unit.type_name.clone());
                }
                SearchOutcome::Incomplete => is_incomplete = true,
                SearchOutcome::Absent => {}
            }
        }

        if is_incomplete {
            tracing::warn!(object = record.object.uuid.hyphenated(), "an embedded file cannot be searched");
            *unreadable += 1;
        }
        if units.is_empty() { None } else { Some(Self { record, units, places }) }
    }

    /// Adds the hubs to which `release` gave one of the matching units.
    fn add_recipients(&self, release: &ReleaseRecord, hubs: &mut BTreeSet<HubId>) {
        for (number, recipient) in release.table.recipients.iter().enumerate() {
            if !release.released_units(number).is_disjoint(&self.units) {
                hubs.insert(recipient.hub);
            }
        }
    }
}

impl DataSubjectService {
    /// Searches the stored objects for a data subject's value, for a few seconds. If the result has `next`,
    /// the caller continues there. The last step also searches everything that is not an object.
    ///
    /// A data subject is a person who asks what the hub holds about them, such as their mail address. The index
    /// does not cover free text, so every object must be read, which can take many calls.
    pub fn search_for_value(&self, request: &SubjectFindRequest) -> Result<SubjectSearchResults, ServiceError> {
        let needle = SubjectValueMatcher::new(&request.value)?;
        let store = &self.publisher.store;
        let started = Instant::now();
        request.rest.validate_replacement(&needle)?;

        let mut findings = SubjectSearchResults::default();
        let from = match &request.from {
            Some(from) => {
                ObjectUuid::parse_hyphenated(from).map_err(|_| ServiceError::usage_error("invalid position"))?
            }
            None => {
                // This is the first step. Note the current end of the change feed, because an erasure that follows
                // also has to cover what arrives from now on.
                self.searches.insert(self.hash_searched_value(&request.value), self.publisher.catalog.feed_head()?);

                // Count the objects for the progress display, and start at the lowest UUID.
                findings.total = Some(store.objects.object_count(usize::MAX)?);
                ObjectUuid([0; 16])
            }
        };

        self.search_objects(&from, &needle, &request.rest, started, &mut findings)?;

        // Add who has read the matching objects, according to the access log.
        self.add_readers_from_access_log(&mut findings.objects)?;
        if findings.next.is_none() {
            // Search everything that is not an object, and list what no search can cover.
            self.search_and_erase_selected_items(&needle, &mut |item| {
                findings.items.push(item);

                // Only list the item; `true` would erase it.
                Ok(false)
            })?;
            findings.unseen = UNSEEN.map(str::to_owned).into();
            self.report_kept_and_unsearched_tables(&needle, &mut findings)?;
            findings.unseen.extend(self.describe_unsearched_attachments()?);
        }
        Ok(findings)
    }

    /// Searches the objects from the UUID `from` on. Sets `findings.next` if the time since `started` runs out.
    ///
    /// `needle` is the personal data to find, and `rest` is what an erasure would do with the remainder of a matching
    /// object. The caller continues a long search by passing `findings.next` as `from`.
    fn search_objects(
        &self,
        from: &ObjectUuid,
        needle: &SubjectValueMatcher,
        rest: &RemainderAction,
        started: Instant,
        findings: &mut SubjectSearchResults,
    ) -> Result<(), ServiceError> {
        // There is a record for each stored version, sorted by UUID. All versions of an object are searched at its
        // first record, and the others are only counted.
        let mut last_uuid = None;
        for record in self.publisher.store.objects.objects_from(from) {
            let uuid = record?.object.uuid;
            if last_uuid != Some(uuid) {
                // Search at least one object, so that every call makes progress.
                if last_uuid.is_some() && started.elapsed() >= STEP_TIME {
                    findings.next = Some(uuid.hyphenated());
                    break;
                }

                let hits = self.find_matching_versions(&uuid, needle, &mut findings.unreadable)?;
                findings.objects.extend(self.describe_match(&hits, needle, rest)?);
                last_uuid = Some(uuid);
            }
            findings.searched += 1;
        }
        Ok(())
    }

    /// Lists the attachments, of which only the manifests were searched.
    fn describe_unsearched_attachments(&self) -> Result<Option<String>, ServiceError> {
        let records = self.publisher.manifests().list_live_records()?;
        let named = records.iter().take(ATTACHMENTS_NAMED_MAX).map(|record| record.object.uuid.hyphenated());
        let count = records.len();
        let named = Vec::from_iter(named).join(", ");
        let rest =
            if count > ATTACHMENTS_NAMED_MAX { ", and the others in `cresset object attachment list`" } else { "" };
        Ok((count > 0).then(|| format!("the content of {count} attachment(s), which is not searched: {named}{rest}")))
    }

    /// The stored copies of an object that contain the value, in any status. Damaged copies are counted in
    /// `unreadable`.
    pub(super) fn find_matching_versions(
        &self,
        uuid: &ObjectUuid,
        needle: &SubjectValueMatcher,
        unreadable: &mut u64,
    ) -> Result<Vec<MatchingVersion>, ServiceError> {
        let mut hits = Vec::new();
        for record in self.publisher.store.catalog.object_records(uuid)? {
            let is_destroyed = record.data_key.is_none();
            // Internal formats hold no personal data, but could match a short value by chance.
            if is_destroyed || self.publisher.catalog.formats.category(&record.format) == FormatCategory::Internal {
                continue;
            }

            let Some(view) = self.publisher.catalog.open_if_readable(&record.object)? else {
                *unreadable += 1;
                continue;
            };
            hits.extend(MatchingVersion::search_view(record, &view, needle, unreadable));
        }
        Ok(hits)
    }

    pub(super) fn is_any_match_served(
        &self,
        uuid: &ObjectUuid,
        hits: &[MatchingVersion],
    ) -> Result<bool, ServiceError> {
        let current = self.publisher.catalog.current_version(uuid)?.live();
        Ok(current.is_some_and(|current| hits.iter().any(|hit| hit.record.object == current.object)))
    }

    /// Reports on the matching copies of one object: where the value is, who got it, and what an erasure would do.
    /// `None` if `hits` is empty.
    ///
    /// An operator reads this before erasing a person's data (`needle`). `rest` is what they intend to do with the
    /// remainder of the object. Nothing is changed here.
    fn describe_match(
        &self,
        hits: &[MatchingVersion],
        needle: &SubjectValueMatcher,
        rest: &RemainderAction,
    ) -> Result<Option<SubjectObjectMatch>, ServiceError> {
        let publisher = &*self.publisher;

        // Describe the object by an own copy, if there is one.
        let own_hits: Vec<_> = hits.iter().filter(|hit| hit.record.origin == publisher.me()).collect();
        let Some(MatchingVersion { record, .. }) = own_hits.first().copied().or(hits.first()) else { return Ok(None) };
        let uuid = record.object.uuid;
        let snapshot = publisher.membership().snapshot();

        let mut found = SubjectObjectMatch {
            uuid: uuid.hyphenated(),
            format: record.format.clone(),
            origin: format_hub_name(&snapshot, &record.origin),
            own: record.origin == publisher.me(),
            versions: hits.iter().map(|hit| hit.record.object.version.0).collect(),
            served: self.is_any_match_served(&uuid, hits)?,
            places: hits.iter().flat_map(|hit| hit.places.iter().cloned()).collect(),
            legal_hold: self.withdrawals.find_legal_hold(&uuid)?.map(|hold| hold.ground),
            ..SubjectObjectMatch::default()
        };

        // Objects that were made from this one may be affected too.
        if let Some(newest) = own_hits.iter().map(|hit| hit.record.object.version).max() {
            found.derived =
                publisher.find_dependents_to_withdraw(&uuid, newest)?.iter().map(ObjectUuid::hyphenated).collect();
        }

        for hub in self.find_receiving_hubs(&uuid, &own_hits)? {
            found.hubs.insert(format_hub_name(&snapshot, &hub));
        }
        for gateway in &self.gateways {
            found.accounts.extend(gateway.recipients(&uuid)?);
        }

        // Make a trial run, which shows the operator in advance whether the rest of the object can be kept.
        if found.own && found.served && !self.should_republish_site_declaration(&uuid, rest) {
            found.obstacle = self.prepare_next_version(&uuid, needle, rest).err().map(|error| error.message);
        }
        if !found.own && found.served && !matches!(rest, RemainderAction::Replace(_)) {
            found.keeps_rest = self.can_redact_newest(hits, needle)?;
        }
        Ok(Some(found))
    }

    /// Returns the hubs to which this hub sent the personal data that was found in `own_hits`, the matching
    /// versions of one of its objects. Hubs can get different parts (units) of an object, so only those that got a
    /// matching part count.
    fn find_receiving_hubs(
        &self,
        uuid: &ObjectUuid,
        own_hits: &[&MatchingVersion],
    ) -> Result<BTreeSet<HubId>, ServiceError> {
        let publisher = &*self.publisher;
        // For an import, the log and the stored copy number the units differently, so they cannot be matched.
        let is_imported = !own_hits.is_empty() && publisher.catalog.is_imported(uuid)?;

        let mut hubs = BTreeSet::new();
        for hit in own_hits {
            // The release record says which hub got which unit of this version.
            let first_release = match ReleaseRecord::read(publisher, &hit.record.object)? {
                Some(release) if !is_imported => release,
                // Without the record of who got which unit, name too many rather than too few.
                _ => {
                    hubs.extend(self.withdrawals.list_recipient_hubs(uuid)?);
                    continue;
                }
            };

            // Add the hubs that got it on publication, and those that were later sent it with other past objects.
            hit.add_recipients(&first_release, &mut hubs);
            for release in ReleaseRecord::read_history_releases(publisher, &hit.record)? {
                hit.add_recipients(&release, &mut hubs);
            }
        }
        Ok(hubs)
    }

    /// Whether the newest admitted copy among `hits` can be kept without the value.
    fn can_redact_newest(&self, hits: &[MatchingVersion], needle: &SubjectValueMatcher) -> Result<bool, ServiceError> {
        let Some(hit) = hits.iter().rfind(|hit| hit.record.standing == ObjectStatus::Admitted) else {
            return Ok(false);
        };
        let Some(view) = self.publisher.catalog.open_if_readable(&hit.record.object)? else { return Ok(false) };
        Ok(self.build_redacted_copy(&hit.record, &view, needle)?.is_some())
    }

    /// Adds the accounts whose reads and downloads are in the access log, by their pseudonyms.
    fn add_readers_from_access_log(&self, objects: &mut [SubjectObjectMatch]) -> Result<(), ServiceError> {
        let mut by_uuid: BTreeMap<_, _> = objects.iter_mut().map(|object| (object.uuid.clone(), object)).collect();
        if by_uuid.is_empty() {
            return Ok(());
        }

        let mut next = Some(0);
        while let Some(from) = next {
            let entries = self.publisher.log().activity.read_access_log(from, ACCESS_PAGE)?;
            next = entries.last().map(|(number, _)| number + 1);

            let records = entries.into_iter().filter_map(|(_, record)| record);
            // Every action except publishing discloses data to the account, including actions that a later version adds.
            for record in records.filter(|record| record.action != AccessAction::Published.name()) {
                if let Some(object) = by_uuid.get_mut(&record.object) {
                    object.accounts.insert(SubjectDataRecipient { name: record.account, how: record.action });
                }
            }
        }
        Ok(())
    }

    /// The tables that are declared as searched by their feature, but that no attached gateway covers.
    pub fn list_tables_without_gateway(&self) -> Vec<Table> {
        let is_attached =
            |table: &Table| self.searchable_data_sources().any(|feature| feature.tables().contains(table));
        tables_with(PersonalData::ErasedByFeature).filter(|table| !is_attached(table)).collect()
    }

    /// Erases again the items that a restore has brought back, if the database is older than an erasure. Call it with all gateways
    /// attached, before they run.
    pub fn erase_restored_items(&self) -> Result<(), ServiceError> {
        let store = &self.publisher.store;
        if !Table::RestoredValues.open(store).contains("")? {
            return Ok(());
        }

        self.search_and_erase_selected_items(&self.publisher.suppressions().erased_values(), &mut |item| {
            Ok(!self.is_under_legal_hold(&item)?)
        })?;
        store.keys.purge_deleted_rows()?;
        Ok(Table::RestoredValues.open(store).remove("")?)
    }

    pub(super) fn is_under_legal_hold(&self, item: &SubjectDataItem) -> Result<bool, StoreError> {
        let object = item.object.as_ref().and_then(|uuid| ObjectUuid::parse_hyphenated(uuid).ok());
        let Some(uuid) = object else { return Ok(false) };
        Ok(self.withdrawals.find_legal_hold(&uuid)?.is_some())
    }

    pub(super) fn search_and_erase_in_tables(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        self.searchable_data_sources().try_for_each(|feature| feature.search_and_erase_selected(needle, visit))?;

        for table in tables_with(PersonalData::RowsDeleted) {
            let rows = self.find_matching_rows(table, needle)?;
            if !rows.is_empty() && visit(SubjectDataItem::new("entries of", table.declaration().name, None))? {
                tables::commit(&self.publisher.store, rows.into_iter().map(|key| (key, None)))?;
            }
        }
        Ok(())
    }

    /// Names the tables that keep the value, and those that were not searched.
    fn report_kept_and_unsearched_tables(
        &self,
        needle: &SubjectValueMatcher,
        findings: &mut SubjectSearchResults,
    ) -> Result<(), StoreError> {
        for &table in Table::ALL {
            let name = table.declaration().name;
            match table.declaration().personal_data {
                PersonalData::RowsReported(why) if !self.find_matching_rows(table, needle)?.is_empty() => {
                    findings.kept.push(format!("{name}: {why}"));
                }
                PersonalData::NotSearched(advice) => findings.unseen.push(format!("{name}: {advice}")),
                _ => {}
            }
        }

        findings
            .unseen
            .extend(self.list_tables_without_gateway().iter().map(|table| table.declaration().name.to_owned()));
        Ok(())
    }

    fn searchable_data_sources(&self) -> impl Iterator<Item = &(dyn GatewayData + 'static)> {
        let benign: &(dyn GatewayData + 'static) = &**self.publisher.benign();
        self.gateways.iter().map(|gateway| &**gateway).chain([benign])
    }

    /// The keys of the plain and of the encrypted rows that have the value, since an earlier release may have written either.
    fn find_matching_rows(&self, table: Table, needle: &SubjectValueMatcher) -> Result<Vec<String>, StoreError> {
        let plain = table.prefix().trim_start_matches("private/");
        let mut found = Vec::new();
        for prefix in [plain.to_owned(), format!("private/{plain}")] {
            let mut next = Some(String::new());
            while let Some(from) = next {
                let rows = self.publisher.store.cursors.cursors_from(&prefix, &from, PAGE + 1)?;
                next = rows.get(PAGE).map(|(name, _)| name.clone());

                let hits =
                    rows.iter().take(PAGE).filter(|(name, row)| needle.is_in_text(name) || needle.is_in_document(row));
                found.extend(hits.map(|(name, _)| format!("{prefix}{name}")));
            }
        }
        Ok(found)
    }
}

fn format_hub_name(snapshot: &MembershipSnapshot, id: &HubId) -> String {
    match snapshot.roster.hub(id) {
        Some(hub) => format!("{} {}", hub.country, hub.domain),
        None => id.to_string(),
    }
}

fn tables_with(personal_data: PersonalData) -> impl Iterator<Item = Table> {
    Table::ALL.iter().copied().filter(move |table| table.declaration().personal_data == personal_data)
}

impl GatewayData for BenignValueService {
    fn tables(&self) -> &'static [Table] {
        &[Table::BenignEntries]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let mut chosen = Vec::new();
        for entry in self.find_entries_with_value(needle) {
            let item =
                SubjectDataItem::new("benign entry", format!("of {}", crate::text::format_utc_time(entry.added)), None);
            if visit(item.with_rest_kept(!needle.is_in_text(&entry.value)))? {
                chosen.push(entry);
            }
        }
        if chosen.is_empty() { Ok(()) } else { self.delete_or_redact_entries(&chosen, needle) }
    }
}
