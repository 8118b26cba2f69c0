//! Compares an edition with the last one, and finds the signs of a broken download.

use cresset_interop::feed::{Edition, FeedColumn};
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::columns;
use super::tally::{TalliedValue, Tally};
use crate::catalog::CurrentVersion;
use crate::catalog::lineage::{self, LineageSource};
use crate::error::ServiceError;
use crate::publish::response::FeedChange;
use crate::publish::{PlannedPublish, Publisher};
use crate::tables::Table;

/// The edition that the hub serves; empty for a new feed.
pub(super) struct LastEdition {
    pub(super) record: Option<ObjectRecord>,
    pub(super) columns: Vec<FeedColumn>,
    file: Option<FileTraits>,
}

/// What the stored object does not tell about the file that it came from.
#[derive(Clone, Copy)]
struct FileTraits {
    ends_mid_line: bool,
    has_label: bool,
}

impl LastEdition {
    /// Loads the served edition of the feed that `edition` continues. Fails for a withdrawn feed, which a scheduled
    /// job must not bring back.
    pub(super) fn load(service: &Publisher, edition: &Edition) -> Result<Self, ServiceError> {
        let record = match service.catalog.current_version(&edition.uuid)? {
            CurrentVersion::Live(record) => Some(record),
            CurrentVersion::Withdrawn(record) if is_blocked_by_withdrawal(service, &record)? => {
                let id = edition.uuid.hyphenated();
                return Err(ServiceError::usage_error(format!("the feed `{}` was withdrawn", edition.header.name))
                    .with_hint(format!("to continue it, run `cresset object withdrawals allow {id} --reason TEXT`")));
            }
            CurrentVersion::Withdrawn(_) | CurrentVersion::Absent => None,
        };

        Ok(Self {
            record,
            columns: columns::load(service, &edition.uuid)?,
            file: load_last_edition_file_flags(service, edition)?,
        })
    }

    /// `None` for a new feed, or if the edition is unreadable.
    pub(super) fn open(&self, service: &Publisher) -> Result<Option<VerifiedView>, StoreError> {
        let Some(record) = &self.record else { return Ok(None) };
        service.catalog.open_if_readable(&record.object)
    }

    /// Counts this edition when it is sent again.
    pub(super) fn count_unchanged(&self, service: &Publisher, edition: &Edition) -> Result<FeedChange, ServiceError> {
        let tally = Tally::from_stored(service, self.record.as_ref(), self.open(service)?, &Tally::default())?;
        let counts = tally.to_counts(edition.header.ignored_lines);
        Ok(FeedChange { name: edition.header.name.clone(), kept: counts.blockable, counts, ..FeedChange::default() })
    }
}

/// Why an edition needs confirmation.
pub(super) enum Doubt {
    /// Other hubs would stop blocking values.
    LosesValues(String),
    /// Other hubs might get or block what the source does not mean them to.
    MayReleaseMore(String),
}

/// A planned edition beside the last one.
pub(super) struct Comparison<'a> {
    last: &'a LastEdition,
    edition: &'a Edition,
    before: Tally,
    now: Tally,
    releases_nothing: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        service: &Publisher,
        last: &'a LastEdition,
        last_view: Option<VerifiedView>,
        edition: &'a Edition,
        planned: &PlannedPublish,
    ) -> Result<Self, ServiceError> {
        let now = Tally::from_plan(service, planned);
        let before = Tally::from_stored(service, last.record.as_ref(), last_view, &now)?;
        Ok(Self { last, edition, before, now, releases_nothing: planned.plan.releases_nothing() })
    }

    pub(super) fn count_changes(&self) -> FeedChange {
        let counts = self.now.to_counts(self.edition.header.ignored_lines);
        let kept =
            self.before.values.iter().filter(|(uuid, value)| value.is_blockable && self.now.is_blockable(uuid)).count();
        FeedChange {
            name: self.edition.header.name.clone(),
            added: counts.blockable - kept,
            dropped: self.before.count(|value| value.is_blockable) - kept,
            kept,
            counts,
            ..FeedChange::default()
        }
    }

    /// Whether the edition or its options clearly restrict something that other hubs have.
    pub(super) fn is_stricter(&self, has_stricter_options: bool) -> bool {
        has_stricter_options
            || self.before.marking.as_ref().is_some_and(|list| self.edition.label > Some(list.tlp))
            || self.list_changed_markings().any(|(before, now)| self.states_restriction(before, now))
            || self.holds_released_values()
    }

    /// Whether a value that other hubs have now waits for a label.
    pub(super) fn holds_any_released_value(&self) -> bool {
        self.list_changed_markings().any(|(_, now)| has_unclear_label(now))
    }

    /// Whether words such as "do not share" now cover all shared values that are still listed. A cut-off row covers only itself.
    fn holds_released_values(&self) -> bool {
        let released = self.before.values.iter().filter(|(_, value)| value.is_released);
        let mut still_listed = released.filter_map(|(uuid, _)| self.now.values.get(uuid)).peekable();
        still_listed.peek().is_some() && still_listed.all(|value| has_unclear_label(&value.marking))
    }

    /// The earlier and the new marking of the list and of each released value, where they differ.
    fn list_changed_markings(&self) -> impl Iterator<Item = (&Marking, &Marking)> {
        let released = self.before.values.iter().filter(|(_, value)| value.is_released);
        let values = released.filter_map(|(uuid, value)| Some((&value.marking, &self.now.values.get(uuid)?.marking)));
        let list = self.before.marking.as_ref().zip(self.now.marking.as_ref());
        list.into_iter().chain(values).filter(|(before, now)| before != now)
    }

    fn states_restriction(&self, before: &Marking, now: &Marking) -> bool {
        // A missing or unclear label gets a strict level that nobody has stated.
        let list_level = self.now.marking.as_ref().map(|list| list.tlp);
        let is_level_stated = !has_unclear_label(now) && (!now.tlp_is_default || Some(now.tlp) > list_level);
        let is_victim = |marking: &Marking| marking.identifier_role == Some(IdentifierRole::Victim);

        (is_level_stated && now.tlp > before.tlp)
            || self.now.stated_pap(now) > self.before.stated_pap(before).max(Some(Pap::Green))
            || (now.releasable_to.is_some() && now.releasable_to != before.releasable_to)
            || (now.groups.is_some() && now.groups != before.groups)
            || (is_victim(now) && !is_victim(before))
    }

    /// Why the edition needs confirmation. `label` is the publisher's TLP for a list without one, and `max_drop` is in per cent.
    pub(super) fn find_doubt(&self, change: &FeedChange, label: Option<Tlp>, max_drop: u8) -> Option<Doubt> {
        if self.now.values.is_empty() {
            let was_emptied = self.last.record.is_some() && self.before.values.is_empty();
            return (!was_emptied).then(|| Doubt::LosesValues("it is empty".to_owned()));
        }

        let widening = self.describe_lost_label(label).or_else(|| self.describe_wider_layout(change));
        if let Some(reason) = widening {
            return Some(if self.releases_nothing {
                Doubt::LosesValues(reason)
            } else {
                Doubt::MayReleaseMore(reason)
            });
        }
        self.describe_shortening(max_drop)
            .or_else(|| self.describe_other_loss(change, max_drop))
            .map(Doubt::LosesValues)
    }

    /// Compares lengths, because a list of the newest values replaces most of them each time.
    fn describe_shortening(&self, max_drop: u8) -> Option<String> {
        // What a label, the policy or the choice of recipients keeps back is no fault of the download.
        let is_restricted = self.releases_nothing
            || self
                .list_changed_markings()
                .any(|(before, now)| has_unclear_label(now) || self.states_restriction(before, now));
        let is_counted: fn(&TalliedValue) -> bool =
            if !is_restricted && self.before.count(|value| value.is_blockable) > 0 {
                |value| value.is_blockable
            } else if self.before.count(|value| value.is_indicator) > 0 {
                |value| value.is_indicator
            } else {
                |_| true
            };

        let before = self.before.count(is_counted);
        let lost = before.saturating_sub(self.now.count(is_counted));
        if lost > 0 && lost == before {
            return Some(format!("it lists nothing that other hubs can block, after {before} values in the last one"));
        }
        if lost * 100 <= before * usize::from(max_drop) {
            return None;
        }
        Some(format!(
            "it drops {lost} of {before} values without replacement, more than {max_drop} %, so it may be cut off or misread"
        ))
    }

    fn describe_wider_layout(&self, change: &FeedChange) -> Option<String> {
        let header = &self.edition.header;
        if !self.releases_nothing
            && let Some(column) = columns::find_lost_restriction(&self.last.columns, header)
        {
            return Some(format!(
                "its layout has changed: it lacks the {} column `{}`",
                column.meaning,
                column.name.escape_debug()
            ));
        }

        // With the same values, a column was only renamed. A feed that listed nothing has no good layout to keep.
        if change.added == 0 || change.kept + change.dropped == 0 {
            return None;
        }
        let column = columns::find_new_values(&self.last.columns, header)?;
        Some(format!("its layout has changed: it has values in a new column `{}`", column.name.escape_debug()))
    }

    fn describe_other_loss(&self, change: &FeedChange, max_drop: u8) -> Option<String> {
        let pap = |tally: &Tally| tally.stated_pap(tally.marking.as_ref()?);
        if let (Some(earlier), None) = (pap(&self.before), pap(&self.now))
            && earlier <= Pap::Green
        {
            return Some(format!("it states no PAP, and the last edition is {}, so check `--pap`", earlier.label()));
        }

        let header = &self.edition.header;
        if self.before.values.keys().all(|value| self.now.values.contains_key(value)) {
            return None;
        }
        if header.ends_mid_line && self.last.file.is_some_and(|file| !file.ends_mid_line) {
            return Some("it ends in the middle of a line, unlike the last edition, so it may be cut off".to_owned());
        }

        if change.dropped == 0 {
            return None;
        }
        if let Some(column) = columns::find_lost_values(&self.last.columns, header) {
            return Some(format!("its layout has changed: no values are read from `{}`", column.name.escape_debug()));
        }
        if max_drop < 100 && self.before.types.is_disjoint(&self.now.types) {
            return Some("its layout has changed: all its values are of other types than before".to_owned());
        }
        None
    }

    /// Why a list without a label of its own needs confirmation, if it does. `label` is the one that the publisher set.
    fn describe_lost_label(&self, label: Option<Tlp>) -> Option<String> {
        // Without any label, other hubs would lose the feed. With a wider one, a lost footer would release it.
        let earlier = self.before.marking.as_ref().filter(|list| !list.tlp_is_default && list.held.is_none())?.tlp;
        let had_own_label = self.last.file.is_none_or(|file| file.has_label);
        let is_label_lost = !self.edition.has_label && label.is_none_or(|label| label < earlier && had_own_label);
        if !is_label_lost {
            return None;
        }
        Some(format!(
            "it states no label, and the last edition is {}, so check the label that you set",
            earlier.label()
        ))
    }
}

fn has_unclear_label(marking: &Marking) -> bool {
    marking.held.is_some_and(|reason| reason != HeldReason::UnknownRole)
}

/// Reads the row of two flags that describes the file of the last edition.
fn load_last_edition_file_flags(service: &Publisher, edition: &Edition) -> Result<Option<FileTraits>, StoreError> {
    let row = Table::Feeds.open(&service.store).get(edition.uuid.hyphenated())?.unwrap_or_default();
    let [ends_mid_line, has_label] = *row.as_slice() else { return Ok(None) };
    Ok(Some(FileTraits { ends_mid_line: ends_mid_line != 0, has_label: has_label != 0 }))
}

/// Remembers what the next edition is compared with.
pub(super) fn save_edition_file_flags(service: &Publisher, edition: &Edition) -> Result<(), StoreError> {
    let row = [edition.header.ends_mid_line, edition.has_label].map(u8::from);
    Table::Feeds.open(&service.store).set(edition.uuid.hyphenated(), &row)
}

/// Whether somebody withdrew this version, and nobody has allowed it since. A feed that only expired may continue.
fn is_blocked_by_withdrawal(service: &Publisher, record: &ObjectRecord) -> Result<bool, StoreError> {
    Ok(lineage::load_withdrawal_reason(&service.store, &LineageSource::from_record(record))?.is_some()
        && !service.suppressions.is_republication_allowed(&record.object.uuid, record.object.version))
}
