//! Recognises versions that add nothing, so that streams do not send a whole batch again when one indicator of it is revoked.

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use super::Catalog;

impl Catalog {
    /// The version that first contained all of this version's content. That is an earlier version if a STIX document has only had
    /// values removed since, with its objects and markings unchanged.
    pub fn find_first_version_with_content(&self, record: &ObjectRecord) -> Result<ObjectVersion, StoreError> {
        let mut later = record.object;
        if record.format != STIX_MEDIA_TYPE {
            return Ok(later.version);
        }

        for earlier in self
            .load_version_history(&later.uuid)?
            .iter()
            .rev()
            .skip_while(|other| other.object.version >= record.object.version)
        {
            if earlier.standing == ObjectStatus::Withdrawn
                || !self.later_version_only_removes_values(earlier.object, later)?
            {
                break;
            }
            later = earlier.object;
        }
        Ok(later.version)
    }

    fn later_version_only_removes_values(&self, earlier: ObjectRef, later: ObjectRef) -> Result<bool, StoreError> {
        if let Some(known) = self.only_removals.get(&(earlier, later)) {
            return Ok(known);
        }

        let Some((old, new)) = self.open_if_readable(&earlier)?.zip(self.open_if_readable(&later)?) else {
            return Ok(false);
        };
        let result = differs_only_by_removed_values(old.units(), new.units());
        self.only_removals.insert((earlier, later), result);
        Ok(result)
    }
}

fn differs_only_by_removed_values(old: &Units, new: &Units) -> bool {
    let mut new_units = new.iter().peekable();
    old.iter().all(|unit| new_units.next_if(|next| **next == *unit).is_some() || unit.kind == UnitKind::Attribute)
        && new_units.next().is_none()
}
