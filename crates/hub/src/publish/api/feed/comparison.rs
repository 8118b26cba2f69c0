//! Compares an edition with the last one, and finds the signs of a broken download.
//!
//! It compares what other hubs can do with each value, and the meanings of the columns, which are kept from one edition
//! to the next so that a changed layout is noticed.

use std::collections::{BTreeSet, HashMap, HashSet};

use cresset_interop::feed::{
    ColumnEffect, EDITION_MEDIA_TYPE, Edition, FEED_COLUMNS_MAX, FeedColumn, FeedHeader, FeedOptions, has_expired,
};
use cresset_interop::fields::states_pap_amber;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::CurrentVersion;
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::ownership::load_release_tables;
use crate::error::ServiceError;
use crate::publish::intake::normalise::load_or_create_uuid_secret;
use crate::publish::response::{FeedChange, FeedCounts};
use crate::publish::{PlannedPublish, Publisher};
use crate::review::quality::LISTED_MAX;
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
            columns: load_columns(service, &edition.uuid)?,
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
            && let Some(column) = find_lost_restriction(&self.last.columns, header)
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
        let column = find_new_values(&self.last.columns, header)?;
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
        if let Some(column) = find_lost_values(&self.last.columns, header) {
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

impl Publisher {
    /// The columns with which the next edition of a feed is read. `owner` is `None` for the operators' feeds.
    pub fn load_feed_columns(
        &self,
        feed: &FeedOptions,
        owner: Option<ObjectUuid>,
    ) -> Result<Vec<FeedColumn>, ServiceError> {
        Ok(load_columns(self, &feed.derive_uuid(&load_or_create_uuid_secret(self)?, owner))?)
    }
}

fn load_columns(service: &Publisher, feed: &ObjectUuid) -> Result<Vec<FeedColumn>, StoreError> {
    let Some(row) = Table::FeedColumns.open(&service.store).get(feed.hyphenated())? else { return Ok(Vec::new()) };
    serde_json::from_slice(&row).map_err(|_| StoreError::Inconsistent { what: "columns of a feed" })
}

/// Stores the columns of an accepted edition. An empty one says nothing about them.
pub(super) fn save_columns(
    service: &Publisher,
    sender: FeedPublisher,
    earlier: &[FeedColumn],
    edition: &Edition,
) -> Result<(), ServiceError> {
    if edition.values.is_empty() {
        return Ok(());
    }

    // A section states its choices each time, and one that is deleted from it must end.
    let header = &edition.header;
    let mut columns = header.columns.clone();
    if matches!(sender, FeedPublisher::Connector) {
        for column in columns.iter_mut().filter(|column| column.is_chosen && !earlier.contains(column)) {
            column.is_chosen = false;
            column.is_configured = true;
        }
    }

    if header.has_optional_columns {
        let absent = earlier.iter().filter(|column| find(&header.columns, column).is_none());
        columns.extend(absent.filter(|column| column.effect != ColumnEffect::Restricts).cloned());
    }
    columns.truncate(FEED_COLUMNS_MAX);

    if columns != earlier {
        Table::FeedColumns.open(&service.store).set_json(edition.uuid.hyphenated(), &columns)?;
    }
    Ok(())
}

/// A column that kept rows back, and that the edition has under no name.
fn find_lost_restriction<'c>(earlier: &'c [FeedColumn], header: &FeedHeader) -> Option<&'c FeedColumn> {
    earlier.iter().filter(|column| column.effect == ColumnEffect::Restricts).find(|column| {
        let is_overridden = find(&header.columns, column).is_some_and(|now| now.is_chosen);
        let count = |columns: &[FeedColumn]| columns.iter().filter(|other| other.meaning == column.meaning).count();
        !is_overridden && count(&header.columns) < count(earlier)
    })
}

/// A column from which values are read for the first time, without the publisher's word.
fn find_new_values<'c>(earlier: &[FeedColumn], header: &'c FeedHeader) -> Option<&'c FeedColumn> {
    if earlier.is_empty() {
        return None;
    }
    let mut guessed = header.columns.iter().filter(|column| column.has_values() && !column.is_chosen);
    guessed.find(|column| !find(earlier, column).is_some_and(FeedColumn::has_values))
}

/// A column from which values are no longer read, without the publisher's word.
fn find_lost_values<'c>(earlier: &'c [FeedColumn], header: &FeedHeader) -> Option<&'c FeedColumn> {
    earlier.iter().filter(|column| column.has_values()).find(|column| match find(&header.columns, column) {
        Some(now) => !now.has_values() && !now.is_chosen,
        None => !header.has_optional_columns,
    })
}

fn find<'c>(columns: &'c [FeedColumn], wanted: &FeedColumn) -> Option<&'c FeedColumn> {
    columns.iter().find(|column| column.name == wanted.name)
}

struct TalliedValue {
    marking: Marking,
    /// Whether some other hub gets it.
    is_released: bool,
    /// Whether it was read as a valid indicator of an attacker, whatever its labels allow.
    is_indicator: bool,
    is_blockable: bool,
}

/// The values of one edition.
#[derive(Default)]
struct Tally {
    values: HashMap<ObjectUuid, TalliedValue>,
    /// The marking of the list as a whole.
    marking: Option<Marking>,
    /// The types of its indicators.
    types: BTreeSet<String>,
    states_pap_amber: bool,
}

impl Tally {
    fn from_plan(service: &Publisher, planned: &PlannedPublish) -> Self {
        let units = &planned.parsed.object.units;
        let mut released = vec![false; units.len()];
        for position in planned.plan.views.iter().flat_map(|view| &view.units) {
            if let Some(is_released) = released.get_mut(*position as usize) {
                *is_released = true;
            }
        }

        // The quality checks have looked for benign values already, up to a limit.
        let guarded = planned.quality.guarded.iter().map(|value| value.position);
        let found: Vec<usize> = guarded.chain(planned.quality.listed.iter().map(|value| value.position)).collect();
        let is_complete = found.len() < LISTED_MAX;
        let found = HashSet::<usize>::from_iter(found);
        Self::from_units(service, units, Some(&released), &|position, _| !is_complete || found.contains(&position))
    }

    /// Tallies a stored edition from its `view`. Values that are blockable in `next` are known not to be benign.
    fn from_stored(
        service: &Publisher,
        record: Option<&ObjectRecord>,
        view: Option<VerifiedView>,
        next: &Self,
    ) -> Result<Self, ServiceError> {
        let (Some(record), Some(view)) = (record, view) else { return Ok(Self::default()) };

        let released: Option<Vec<bool>> = load_release_tables(&service.catalog, record)?.first().map(|table| {
            let classes: BTreeSet<u32> =
                table.groups_of_recipients().into_keys().flat_map(|given| given.into_keys()).collect();
            table.unit_classes().map(|class| classes.contains(&class)).collect()
        });

        // A copy that came back from another hub has only the units that were released.
        let released = released.filter(|released| released.len() == view.units().len());
        Ok(Self::from_units(service, view.units(), released.as_deref(), &|_, uuid| !next.is_blockable(uuid)))
    }

    fn from_units(
        service: &Publisher,
        units: &Units,
        released: Option<&[bool]>,
        may_be_benign: &dyn Fn(usize, &ObjectUuid) -> bool,
    ) -> Self {
        let schema = service.catalog.formats.schema(EDITION_MEDIA_TYPE);
        let guard = service.benign.get_or_rebuild_guard();
        let now = service.log.now().0;
        let mut tally = Self {
            values: HashMap::with_capacity(units.len()),
            marking: units.first().map(|container| container.marking.clone()),
            types: BTreeSet::new(),
            states_pap_amber: units.markings().any(|marking| marking.pap == Pap::Amber)
                && states_pap_amber(schema, units),
        };

        for (position, unit) in units.iter().enumerate() {
            let (UnitKind::Attribute, Some(uuid), Some(_)) = (unit.kind, unit.uuid, schema.value(&unit)) else {
                continue;
            };
            let is_attackers = unit.marking.identifier_role.is_none_or(|role| role == IdentifierRole::Attacker);
            let is_released = match released {
                Some(released) => released.get(position) == Some(&true),
                None => is_attackers && unit.marking.held.is_none(),
            };

            let is_benign = is_released && may_be_benign(position, &uuid) && guard.check_unit(schema, &unit).is_some();
            let is_indicator = is_attackers && !is_benign && schema.is_for_detection(&unit) && !has_expired(&unit, now);
            if is_indicator && !tally.types.contains(&unit.type_name) {
                tally.types.insert(unit.type_name.clone());
            }

            // Without a stated PAP, each hub applies its own default.
            let is_blockable = is_indicator && is_released && tally.stated_pap(&unit.marking) <= Some(Pap::Green);
            tally
                .values
                .insert(uuid, TalliedValue { marking: unit.marking.clone(), is_released, is_indicator, is_blockable });
        }
        tally
    }

    /// The PAP of a marking in this edition, unless it is only the default.
    fn stated_pap(&self, marking: &Marking) -> Option<Pap> {
        (marking.pap != Pap::Amber || self.states_pap_amber).then_some(marking.pap)
    }

    fn is_blockable(&self, value: &ObjectUuid) -> bool {
        self.values.get(value).is_some_and(|value| value.is_blockable)
    }

    fn count(&self, is_counted: fn(&TalliedValue) -> bool) -> usize {
        self.values.values().filter(|value| is_counted(value)).count()
    }

    fn to_counts(&self, ignored_lines: usize) -> FeedCounts {
        let blockable = self.count(|value| value.is_blockable);
        let held = self.count(|value| !value.is_released);
        FeedCounts { blockable, held, ignored: ignored_lines.saturating_add(self.values.len() - blockable - held) }
    }
}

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
    pub(super) fn user(self) -> Option<u32> {
        match self {
            Self::Operator(user) => user,
            Self::Connector | Self::Organisation(_) => None,
        }
    }

    /// The organisation, if one of its accounts publishes.
    pub(in crate::publish) fn organisation(self) -> Option<ObjectUuid> {
        match self {
            Self::Organisation(organisation) => Some(organisation),
            Self::Operator(_) | Self::Connector => None,
        }
    }
}
