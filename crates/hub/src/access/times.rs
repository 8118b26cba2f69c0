//! The times of an object: when it was observed, reported and received, and when it became visible after a review.

use cresset_interop::dates::StatedDates;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::schema::Schema;
use cresset_provenance::{Store, StoreError};

use super::grant::ReadGrant;
use super::handle::{Memo, ObjectHandle};
use super::open::AuthorisedView;
use super::reader::Reader;
use crate::tables::Table;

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

impl Reader<'_> {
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

/// Records that a reviewer admits a version of an object at `time`.
pub fn record_admission(store: &Store, object: &ObjectUuid, time: UnixSeconds) -> Result<(), StoreError> {
    Table::Admissions.open(store).set_number(object.hyphenated(), time.0)
}
