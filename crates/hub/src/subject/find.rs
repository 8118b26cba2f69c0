//! Scans every stored version for a value. The index is not enough, because it covers neither free text nor attachments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cresset_interop::FormatCategory;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::{
    DataSubjectService, RemainderAction, SubjectDataRecipient, SubjectFindRequest, SubjectObjectMatch,
    SubjectSearchResults, SubjectValueMatcher,
};
use crate::access::{AccessAction, AccessRecord};
use crate::error::ServiceError;
use crate::publish::history::ReleaseRecord;

/// A step ends after this time, so that the caller can show progress and stop.
const STEP_TIME: Duration = Duration::from_secs(2);
const ACCESS_PAGE: usize = 10_000;
/// The most attachments that the report lists individually.
const ATTACHMENTS_NAMED_MAX: usize = 20;

const UNSEEN: [&str; 6] = [
    "accounts that searched, exported or polled it: only reads of TLP:RED, downloads and synchronising MISP servers are recorded",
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

impl DataSubjectService {
    /// One step of a search; continue at its `next`.
    pub fn find(&self, request: &SubjectFindRequest) -> Result<SubjectSearchResults, ServiceError> {
        let needle = SubjectValueMatcher::new(&request.value)?;
        let store = &self.publisher.store;
        let started = Instant::now();
        request.rest.check(&needle)?;
        let mut findings = SubjectSearchResults::default();
        let from = match &request.from {
            Some(from) => ObjectUuid::parse_hyphenated(from).map_err(|_| ServiceError::usage("invalid position"))?,
            None => {
                self.searches.insert(self.search_key(&request.value), self.publisher.catalog.head()?);
                findings.total = Some(store.objects.object_count(usize::MAX)?);
                ObjectUuid([0; 16])
            }
        };
        let mut last = None;
        for record in store.objects.objects_from(&from) {
            let uuid = record?.object.uuid;
            if last != Some(uuid) {
                if last.is_some() && started.elapsed() >= STEP_TIME {
                    findings.next = Some(uuid.hyphenated());
                    break;
                }
                let hits = self.hits(&uuid, &needle, &mut findings.unreadable)?;
                findings.objects.extend(self.describe(&hits, &needle, &request.rest)?);
                last = Some(uuid);
            }
            findings.searched += 1;
        }
        self.add_readers(&mut findings.objects)?;
        if findings.next.is_none() {
            self.search_items(&needle, &mut |item| {
                findings.items.push(item);
                Ok(false)
            })?;
            findings.unseen = UNSEEN.map(str::to_owned).into();
            self.report_datasets(&needle, &mut findings)?;
            findings.unseen.extend(self.unsearched_attachments()?);
        }
        Ok(findings)
    }

    /// Lists the attachments, of which only the manifests were searched.
    fn unsearched_attachments(&self) -> Result<Option<String>, ServiceError> {
        let records = self.publisher.manifests().all()?;
        let named = records.iter().take(ATTACHMENTS_NAMED_MAX).map(|record| record.object.uuid.hyphenated());
        let count = records.len();
        let named = Vec::from_iter(named).join(", ");
        let rest = if count > ATTACHMENTS_NAMED_MAX { ", and the others in `cresset attachment list`" } else { "" };
        Ok((count > 0).then(|| format!("the content of {count} attachment(s), which is not searched: {named}{rest}")))
    }

    /// The stored copies of an object that contain the value, in any status.
    pub(super) fn hits(
        &self,
        uuid: &ObjectUuid,
        needle: &SubjectValueMatcher,
        unreadable: &mut u64,
    ) -> Result<Vec<MatchingVersion>, ServiceError> {
        let mut hits = Vec::new();
        for record in
            self.publisher.store.catalog.object_records(uuid)?.into_iter().filter(|one| one.data_key.is_some())
        {
            // Internal formats hold no personal data, but could match a short value by chance.
            if self.publisher.catalog.formats.category(&record.format) == FormatCategory::Internal {
                continue;
            }
            let Some(view) = self.publisher.catalog.open_if_readable(&record.object)? else {
                *unreadable += 1;
                continue;
            };
            let found = (0u32..).zip(view.units().iter()).filter(|(_, unit)| needle.is_in_unit(unit));
            let (units, places): (BTreeSet<_>, _) = found.map(|(at, unit)| (at, unit.type_name.clone())).unzip();
            hits.extend((!units.is_empty()).then_some(MatchingVersion { record, units, places }));
        }
        Ok(hits)
    }

    pub(super) fn is_served(&self, uuid: &ObjectUuid, hits: &[MatchingVersion]) -> Result<bool, ServiceError> {
        let current = self.publisher.catalog.current(uuid)?.live();
        Ok(current.is_some_and(|current| hits.iter().any(|hit| hit.record.object == current.object)))
    }

    fn describe(
        &self,
        hits: &[MatchingVersion],
        needle: &SubjectValueMatcher,
        rest: &RemainderAction,
    ) -> Result<Option<SubjectObjectMatch>, ServiceError> {
        let publisher = &*self.publisher;
        let own = || hits.iter().filter(|hit| hit.record.origin == publisher.me);
        let Some(MatchingVersion { record, .. }) = own().next().or(hits.first()) else { return Ok(None) };
        let uuid = record.object.uuid;
        let snapshot = publisher.membership.snapshot();
        let name = |id: &HubId| {
            snapshot.roster.hub(id).map_or_else(|| id.to_string(), |hub| format!("{} {}", hub.country, hub.domain))
        };
        let mut found = SubjectObjectMatch {
            uuid: uuid.hyphenated(),
            format: record.format.clone(),
            origin: name(&record.origin),
            own: record.origin == publisher.me,
            versions: hits.iter().map(|hit| hit.record.object.version.0).collect(),
            served: self.is_served(&uuid, hits)?,
            places: hits.iter().flat_map(|hit| hit.places.iter().cloned()).collect(),
            legal_hold: self.withdrawals.legal_hold(&uuid)?.map(|hold| hold.ground),
            ..SubjectObjectMatch::default()
        };
        if let Some(newest) = own().map(|hit| hit.record.object.version).max() {
            found.derived = publisher.withdrawn_with(&uuid, newest)?.iter().map(ObjectUuid::hyphenated).collect();
        }
        // For an import, the log and the stored copy number the units differently, so they cannot be matched.
        let is_imported = found.own && publisher.catalog.is_imported(&uuid)?;
        for hit in own() {
            let hubs = match ReleaseRecord::read(publisher, &hit.record.object)?.filter(|_| !is_imported) {
                Some(first) => {
                    let mut hubs = BTreeSet::new();
                    for release in ReleaseRecord::of_history(publisher, &hit.record)?.into_iter().chain([first]) {
                        let recipients = release.table.recipients.iter().enumerate();
                        let given = recipients.filter(|(number, _)| !release.given(*number).is_disjoint(&hit.units));
                        hubs.extend(given.map(|(_, recipient)| recipient.hub));
                    }
                    hubs
                }
                // Without the record of who got which unit, name too many rather than too few.
                None => self.withdrawals.recipients(&uuid)?,
            };
            found.hubs.extend(hubs.iter().map(name));
        }
        for gateway in &self.gateways {
            found.accounts.extend(gateway.recipients(&uuid)?);
        }
        if found.own && found.served && !self.redeclares_sites(&uuid, rest) {
            found.obstacle = self.revise(&uuid, needle, rest).err().map(|error| error.message);
        }
        if !found.own && !matches!(rest, RemainderAction::Replace(_)) {
            let mut served = hits.iter().filter(|hit| found.served && hit.record.standing == ObjectStatus::Admitted);
            if let Some(MatchingVersion { record, .. }) = served.next_back()
                && let Some(view) = publisher.catalog.open_if_readable(&record.object)?
            {
                found.keeps_rest = self.redacted(record, &view, needle)?.is_some();
            }
        }
        Ok(Some(found))
    }

    /// Adds the accounts whose reads and downloads are in the access log, by their pseudonyms.
    fn add_readers(&self, objects: &mut [SubjectObjectMatch]) -> Result<(), ServiceError> {
        let mut by_uuid: BTreeMap<_, _> = objects.iter_mut().map(|object| (object.uuid.clone(), object)).collect();
        let mut next = (!by_uuid.is_empty()).then_some(0);
        while let Some(from) = next {
            let entries = self.publisher.store.policies.accesses(from, ACCESS_PAGE)?;
            next = entries.last().map(|(number, _)| number + 1);
            let records = entries.iter().filter_map(|(_, entry)| serde_json::from_slice::<AccessRecord>(entry).ok());
            // Every action except publishing discloses data to the account, including actions that a later version adds.
            for record in records.filter(|record| record.action != AccessAction::Published.name()) {
                if let Some(object) = by_uuid.get_mut(&record.object) {
                    object.accounts.insert(SubjectDataRecipient { name: record.account, how: record.action });
                }
            }
        }
        Ok(())
    }
}
