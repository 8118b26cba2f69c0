//! Where an object went, and when it was observed, reported, received and made visible. Its marking does not tell the first, as
//! `--only` and national policy also limit recipients.

use std::collections::BTreeSet;

use cresset_interop::dates::StatedDates;
use cresset_policy::{MarkingClass, ReleaseAudit};
use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use minicbor::Encode;

use super::grant::ReadGrant;
use super::handle::{Memo, ObjectHandle};
use super::open::AuthorisedView;
use super::reader::Reader;
use super::service::AccessService;
use crate::catalog::audiences;
use crate::catalog::ownership::load_release_table;
use crate::log::records::find_entry;
use crate::tables::Table;

/// The hubs that got all of a version that its marking allows every hub to have.
#[derive(Encode)]
pub(super) enum Recipients {
    /// It was not sent to an audience.
    #[n(0)]
    Named,
    /// An audience whose members an earlier release did not record.
    #[n(1)]
    Unrecorded,
    #[n(2)]
    Hubs(#[n(0)] BTreeSet<HubId>),
}

impl AccessService {
    /// `None` until the version's log entry is mirrored here.
    pub(super) fn load_recipients(&self, record: &ObjectRecord) -> Result<Option<Recipients>, StoreError> {
        let local = &self.log;
        if record.origin == local.me {
            let hubs = load_release_table(&self.catalog, record)?.as_ref().map(hubs_given_all_unrestricted_classes);
            return Ok(Some(Recipients::Hubs(hubs.unwrap_or_default())));
        }

        let log = record.object.log;
        let Some(entry) = find_entry(&local.store, &log, record.object.index)? else { return Ok(None) };

        let header =
            entry.header.as_ref().and_then(|wire| EnvelopeHeader::from_wire(wire, &local.consortium, &log).ok());
        let Some(header) = header else { return Ok(Some(Recipients::Named)) };
        let Addressing::Audience { audience } = &header.terms().addressing else { return Ok(Some(Recipients::Named)) };
        let members = audiences::load_members(&local.store, &log, audience)?;
        Ok(Some(if members.is_empty() { Recipients::Unrecorded } else { Recipients::Hubs(members) }))
    }
}

/// The times of an object as one reader sees it, in POSIX seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectTimes {
    /// When the activity was first and last seen, if the object says so. Never later than `received`.
    pub observed: Option<(u64, u64)>,
    /// The author's date. Never later than `received`.
    pub reported: u64,
    /// Whether `reported` is the arrival, because the date is missing, withheld or in the future.
    pub is_undated: bool,
    /// When this hub stored the version.
    pub received: u64,
}

impl ObjectTimes {
    /// The times of a version that states `dates`.
    pub fn new(dates: StatedDates, received: u64) -> Self {
        let reported = dates.reported().filter(|time| *time <= received);
        let observed = dates.observed().filter(|(first, _)| *first <= received);
        Self {
            observed: observed.map(|(first, last)| (first, last.min(received))),
            reported: reported.unwrap_or(received),
            is_undated: reported.is_none(),
            received,
        }
    }
}

impl Reader<'_> {
    /// Whether a version is intelligence that was released to all hubs currently allowed to receive data. `None` until its log
    /// entry is mirrored here. If an earlier release did not record the audience's members, all hubs are assumed.
    ///
    /// A hub does not count as a recipient if policy withheld or modified a unit whose marking allows all hubs.
    pub fn was_released_to_all(&self, handle: &ObjectHandle, grant: &ReadGrant) -> Result<Option<bool>, StoreError> {
        let local = &self.access.log;
        if grant.profile.kind != ObjectKind::Intelligence {
            return Ok(Some(false));
        }

        let Some(record) = handle.record.as_deref() else { return Ok(Some(false)) };
        let hubs = match self.access.load_recipients(record)? {
            None => return Ok(None),
            Some(Recipients::Named) => return Ok(Some(false)),
            Some(Recipients::Unrecorded) => return Ok(Some(true)),
            Some(Recipients::Hubs(hubs)) => hubs,
        };

        let snapshot = local.membership.snapshot();
        let mut others = snapshot.roster.active_hubs().map(|hub| hub.id).filter(|hub| snapshot.may_receive(hub));
        Ok(Some(others.all(|hub| hub == handle.origin || hub == local.me || hubs.contains(&hub))))
    }

    /// The times of a visible object. It is opened only if policy redacts a unit that has a date, and the read is not logged.
    pub fn load_times(&self, handle: &ObjectHandle, grant: &ReadGrant) -> Result<ObjectTimes, StoreError> {
        let dates = if let Some(dates) = grant.visible_dates_from_summary() {
            dates
        } else if let Some(cached) = grant.find_memo::<StatedDates>() {
            *cached
        } else if let Some(authorised) = self.open_without_access_log(handle, grant.clone())? {
            let view = authorised.view();
            *self.memoise(grant, || StatedDates::of(self.access.schema_of(view), view.units()))
        } else {
            StatedDates::default()
        };
        Ok(ObjectTimes::new(dates, handle.stored.0))
    }

    /// When a reviewer last admitted a version of an object.
    pub fn load_admission_time(&self, object: &ObjectUuid) -> Result<Option<UnixSeconds>, StoreError> {
        Ok(Table::Admissions.open(&self.access.log.store).get_number(object.hyphenated())?.map(UnixSeconds))
    }
}

fn hubs_given_all_unrestricted_classes(table: &ReleaseAudit) -> BTreeSet<HubId> {
    let open =
        Vec::from_iter((0_u32..).zip(&table.classes).filter(|(_, class)| is_open_to_all_hubs(class)).map(|(at, _)| at));
    let mut groups = table.groups_of_recipients();
    groups.retain(|released, _| open.iter().all(|class| released.get(class).is_some_and(BTreeSet::is_empty)));
    groups.into_values().flatten().collect()
}

/// Whether a reader would conclude from the marking alone that every hub may have a unit, at the latest after its embargo.
fn is_open_to_all_hubs(class: &MarkingClass) -> bool {
    let is_limited = class.groups.is_some()
        || class.releasable_to.is_some()
        || class.releasable_to_hubs.is_some()
        || !class.not_releasable_to.is_empty()
        || !class.not_releasable_to_hubs.is_empty();
    let is_apart = class.exercise || class.strip_attribution || class.held.is_some();
    class.tlp <= Tlp::Green && class.identifier_role == IdentifierRole::Attacker && !is_limited && !is_apart
}

impl Memo for StatedDates {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl ReadGrant {
    /// The dates in the units that are shown unchanged, from the summary.
    pub(super) fn merge_unredacted_dates(&self) -> StatedDates {
        let dates = self.profile.summary.authorship.iter().flat_map(|authorship| &authorship.dates);
        let shown = dates.filter(|(class, _)| self.shows_class_unredacted(*class));
        shown.map(|(_, dates)| *dates).fold(StatedDates::default(), StatedDates::merge)
    }

    /// All visible dates. `None` if only the redacted object tells which these are.
    fn visible_dates_from_summary(&self) -> Option<StatedDates> {
        let is_hidden = |class: usize| self.verdict.get(class).is_none_or(Option::is_none);
        let mut classes = self.profile.summary.authorship.as_ref()?.dates.iter().map(|(class, _)| *class);
        classes
            .all(|class| is_hidden(class) || self.shows_class_unredacted(class))
            .then(|| self.merge_unredacted_dates())
    }
}

impl AuthorisedView {
    /// The times of the object. `schema` is that of its format.
    pub fn times(&self, schema: &dyn Schema) -> ObjectTimes {
        let received = self.handle().stored.0;
        if let Some(dates) = self.grant().visible_dates_from_summary() {
            return ObjectTimes::new(dates, received);
        }

        let times = ObjectTimes::new(StatedDates::of(schema, self.view().units()), received);
        // Which elements a partial view has depends on hidden units.
        if self.is_partial() { ObjectTimes { observed: None, ..times } } else { times }
    }
}
