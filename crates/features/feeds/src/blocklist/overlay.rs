//! How one organisation's lists differ from those of others with the same rights.
//!
//! Only its false positives and expiries count. Assets need no overlay: they select victims, which block lists never have.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_hub::detection::IndicatorReport;
use cresset_protocol::ids::ObjectUuid;

use super::loader::DisputedRows;

/// The reports that an organisation has disputed, by object and row.
pub(super) type Disputes = BTreeMap<ObjectUuid, BTreeMap<usize, IndicatorReport>>;

/// The overlays of all organisations that share a view.
#[derive(Default)]
pub(super) struct Overlays {
    disputes: HashMap<ObjectUuid, Disputes>,
    /// The organisations that have disputes in each object.
    disputing: HashMap<ObjectUuid, BTreeSet<ObjectUuid>>,
}

impl Overlays {
    pub(super) fn disputes_of(&self, organisation: &ObjectUuid) -> Option<&Disputes> {
        self.disputes.get(organisation)
    }

    /// Replaces all organisations' disputes in an object.
    pub(super) fn set_disputes(&mut self, object: &ObjectUuid, disputed: DisputedRows) {
        for organisation in self.disputing.remove(object).unwrap_or_default() {
            if let Some(disputes) = self.disputes.get_mut(&organisation) {
                disputes.remove(object);
            }
        }
        for (organisation, rows) in disputed {
            self.disputing.entry(*object).or_default().insert(organisation);
            self.disputes.entry(organisation).or_default().insert(*object, rows);
        }
    }
}
