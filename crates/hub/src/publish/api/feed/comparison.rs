//! Compares an edition with the last one, and finds the signs of a broken download.

use std::collections::HashSet;

use cresset_interop::feed::Edition;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::CurrentVersion;
use crate::catalog::lineage::{self, LineageSource};
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::intake::normalise::feed_metadata_row_key;
use crate::publish::response::FeedChange;

/// The edition that the hub serves; empty for a new feed.
#[derive(Default)]
pub(super) struct LastEdition {
    pub(super) record: Option<ObjectRecord>,
    values: HashSet<ObjectUuid>,
    label: Option<Tlp>,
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
            CurrentVersion::Live(record) => record,
            CurrentVersion::Withdrawn(record) if is_blocked_by_withdrawal(service, &record)? => {
                let id = edition.uuid.hyphenated();
                return Err(ServiceError::usage_error(format!("the feed `{}` was withdrawn", edition.header.name))
                    .with_hint(format!("to continue it, run `cresset withdrawals allow {id} --reason TEXT`")));
            }
            CurrentVersion::Withdrawn(_) | CurrentVersion::Absent => return Ok(Self::default()),
        };

        let mut last = Self::default();
        if let Some(view) = service.catalog.open_if_readable(&record.object)? {
            last.collect_values_and_label(view.units());
        }
        Ok(Self { record: Some(record), file: load_last_edition_file_flags(service, edition)?, ..last })
    }

    /// Collects an edition's values, and its label if one was stated.
    fn collect_values_and_label(&mut self, units: &Units) {
        for unit in units.iter() {
            match unit.kind {
                UnitKind::Attribute => self.values.extend(unit.uuid),
                UnitKind::Container if !unit.marking.tlp_is_default && unit.marking.held.is_none() => {
                    self.label = Some(unit.marking.tlp);
                }
                _ => {}
            }
        }
    }

    pub(super) fn count_changes(&self, edition: &Edition) -> FeedChange {
        let kept = self.values.intersection(&edition.values).count();
        FeedChange {
            name: edition.header.name.clone(),
            added: edition.values.len() - kept,
            dropped: self.values.len() - kept,
            kept,
            unchanged: false,
        }
    }

    /// Why an edition needs confirmation. `label` is the publisher's TLP for a list without one, and `max_drop` is in per cent.
    pub(super) fn explain_why_edition_needs_confirmation(
        &self,
        edition: &Edition,
        dropped: usize,
        label: Option<Tlp>,
        max_drop: u8,
    ) -> Option<String> {
        let before = self.values.len();
        if dropped * 100 > before * usize::from(max_drop) {
            return Some(format!(
                "it drops {dropped} of {before} values, more than {max_drop} %, so it may be cut off"
            ));
        }

        if dropped > 0 && edition.header.ends_mid_line && self.file.is_some_and(|file| !file.ends_mid_line) {
            return Some("it ends in the middle of a line, unlike the last edition, so it may be cut off".to_owned());
        }

        if edition.has_label {
            return None;
        }
        self.describe_lost_label(label)
    }

    /// Why a list without a label of its own needs confirmation, if it does. `label` is the one that the publisher set.
    fn describe_lost_label(&self, label: Option<Tlp>) -> Option<String> {
        // Without any label, other hubs would lose the feed. With a wider one, a lost footer would release it.
        let earlier = self.label?;
        let had_own_label = self.file.is_none_or(|file| file.has_label);
        let is_label_lost = label.is_none_or(|label| label < earlier && had_own_label);
        if !is_label_lost {
            return None;
        }
        Some(format!(
            "it states no label, and the last edition is {}, so check the label that you set",
            earlier.label()
        ))
    }
}

/// Reads the row of two flags that describes the file of the last edition.
fn load_last_edition_file_flags(service: &Publisher, edition: &Edition) -> Result<Option<FileTraits>, StoreError> {
    let row = service.store.cursors.cursor(&feed_metadata_row_key(&edition.uuid))?.unwrap_or_default();
    let [ends_mid_line, has_label] = *row.as_slice() else { return Ok(None) };
    Ok(Some(FileTraits { ends_mid_line: ends_mid_line != 0, has_label: has_label != 0 }))
}

/// Remembers what the next edition is compared with.
pub(super) fn save_edition_file_flags(service: &Publisher, edition: &Edition) -> Result<(), StoreError> {
    let row = [edition.header.ends_mid_line, edition.has_label].map(u8::from);
    service.store.cursors.set_cursor(&feed_metadata_row_key(&edition.uuid), &row)
}

/// Whether somebody withdrew this version, and nobody has allowed it since. A feed that only expired may continue.
fn is_blocked_by_withdrawal(service: &Publisher, record: &ObjectRecord) -> Result<bool, StoreError> {
    Ok(lineage::load_withdrawal_reason(&service.store, &LineageSource::from_record(record))?.is_some()
        && !service.suppressions.is_republication_allowed(&record.object.uuid, record.object.version))
}
