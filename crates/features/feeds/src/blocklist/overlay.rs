//! How one organisation's lists differ from those of others with the same rights.
//!
//! Its false positives and expiries remove values. Its assets can add some, because they decide which events of a victim
//! notification it sees.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use cresset_hub::detection::IndicatorReport;
use cresset_hub::error::ServiceError;
use cresset_interop::assets::Assets;
use cresset_protocol::ids::ObjectUuid;

use super::loader::{DisputedRows, ViewRefreshInputs};
use super::part::BlockListObject;

/// The reports that an organisation has disputed, by object and row.
pub(super) type Disputes = BTreeMap<ObjectUuid, BTreeMap<usize, IndicatorReport>>;

/// The overlays of all organisations that share a view.
#[derive(Default)]
pub(super) struct Overlays {
    disputes: HashMap<ObjectUuid, Disputes>,
    /// The organisations that have disputes in each object.
    disputing: HashMap<ObjectUuid, BTreeSet<ObjectUuid>>,
    /// The objects with values whose visibility depends on assets, each with the `revision` at which it was last loaded.
    asset_dependent: BTreeMap<ObjectUuid, u64>,
    revision: u64,
    by_assets: HashMap<ObjectUuid, AssetOverlay>,
}

#[derive(Default)]
struct AssetOverlay {
    assets: Option<Arc<Assets>>,
    /// The revision of [`Overlays`] up to which `parts` is current.
    revision: u64,
    /// The guard's generation and the revision of the growth decisions that were applied to `parts`.
    settled: Option<(u64, u64)>,
    /// These replace the view's entries for the same objects.
    parts: BTreeMap<ObjectUuid, BlockListObject>,
}

impl Overlays {
    pub(super) fn disputes_of(&self, organisation: &ObjectUuid) -> Option<&Disputes> {
        self.disputes.get(organisation)
    }

    /// The objects of which the reader's assets show more. Call [`Self::refresh_assets`] first.
    pub(super) fn parts_of(&self, organisation: &ObjectUuid) -> Option<&BTreeMap<ObjectUuid, BlockListObject>> {
        self.by_assets.get(organisation).map(|overlay| &overlay.parts)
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

    /// Makes each organisation load the object again if it depends on assets, and otherwise drops their copies.
    pub(super) fn set_asset_dependent(&mut self, object: &ObjectUuid, is_dependent: bool) {
        if is_dependent {
            self.revision += 1;
            self.asset_dependent.insert(*object, self.revision);
        } else if self.asset_dependent.remove(object).is_some() {
            for overlay in self.by_assets.values_mut() {
                if overlay.parts.remove(object).is_some() {
                    overlay.settled = None;
                }
            }
        }
    }

    pub(super) fn asset_dependent(&self) -> impl Iterator<Item = &ObjectUuid> {
        self.asset_dependent.keys()
    }

    pub(super) fn depends_on_assets(&self, object: &ObjectUuid) -> bool {
        self.asset_dependent.contains_key(object)
    }

    /// Updates the overlay of the organisation whose own reader is in `inputs`. `shared` has the view's objects.
    pub(super) fn refresh_assets(
        &mut self,
        inputs: &ViewRefreshInputs<'_>,
        shared: &BTreeMap<ObjectUuid, BlockListObject>,
    ) -> Result<(), ServiceError> {
        if self.asset_dependent.is_empty() {
            self.by_assets.clear();
            return Ok(());
        }
        let principal = inputs.reader.principal();
        let overlay = self.by_assets.entry(principal.organisation).or_default();
        if overlay.assets != principal.assets {
            *overlay = AssetOverlay { assets: principal.assets.clone(), ..AssetOverlay::default() };
        }
        let known = overlay.revision;
        if known != self.revision {
            overlay.settled = None;
            for (uuid, _) in self.asset_dependent.iter().filter(|(_, revision)| **revision > known) {
                inputs.check_cancelled()?;
                let is_own = |part: &BlockListObject| {
                    !part.table.rows.is_empty() && shared.get(uuid).is_none_or(|it| it.table.id != part.table.id)
                };
                match inputs.current_part(uuid)?.filter(is_own) {
                    Some(part) => overlay.parts.insert(*uuid, part),
                    None => overlay.parts.remove(uuid),
                };
            }
            overlay.revision = self.revision;
        }
        let state = Some((inputs.guard.generation(), inputs.decisions.revision));
        if overlay.settled != state {
            inputs.settle(&mut overlay.parts)?;
            overlay.settled = state;
        }
        Ok(())
    }
}
