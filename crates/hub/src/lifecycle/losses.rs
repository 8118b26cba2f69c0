//! Tells the operator which of this hub's objects a restore has left incomplete.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use crate::catalog::ownership::{has_unknown_recipients, is_complete_copy};
use crate::catalog::{Catalog, CurrentVersion};

const RECORDS_PER_READ: usize = 1_024;
/// The most objects that one warning names. The service log has all.
const NAMED_MAX: usize = 20;

/// The objects with one kind of loss.
struct Loss {
    description: &'static str,
    count: usize,
    named: Vec<String>,
}

impl Loss {
    fn new(what: &'static str) -> Self {
        Self { description: what, count: 0, named: Vec::new() }
    }

    fn record_incomplete_object(&mut self, uuid: &ObjectUuid) {
        tracing::warn!(object = uuid.hyphenated(), loss = self.description, "an object is incomplete after a restore");
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(uuid.hyphenated());
        }
    }

    fn format_warning(&self) -> Option<String> {
        let rest = match self.count - self.named.len() {
            0 => String::new(),
            more => format!(", and {more} more"),
        };
        (self.count > 0).then(|| format!("{}: {}{rest}", self.description, self.named.join(", ")))
    }
}

/// Scans the whole catalog for own objects that a restore left incomplete, and returns one warning for each kind of
/// loss.
pub(super) fn collect_warnings(catalog: &Catalog) -> Result<Vec<String>, StoreError> {
    let mut lost = Loss::new("not served here, because the newest version is lost; publish it again or withdraw it");
    let mut partial = Loss::new("only the shared part is back; publish the file again to get the rest");
    let mut unknown_recipients =
        Loss::new("the record of the recipients is lost, so a restriction may miss hubs that got TLP:RED parts");

    for_each_own_object(catalog, |uuid, copies| {
        match catalog.current_version(uuid)? {
            CurrentVersion::Withdrawn(newest) if newest.is_content_lost() => lost.record_incomplete_object(uuid),
            _ if has_unknown_recipients(catalog, copies)? => unknown_recipients.record_incomplete_object(uuid),
            CurrentVersion::Live(newest) if newest.header.is_none() && !is_complete_copy(catalog, &newest)? => {
                partial.record_incomplete_object(uuid);
            }
            _ => {}
        }
        Ok(())
    })?;

    Ok([lost, partial, unknown_recipients].iter().filter_map(Loss::format_warning).collect())
}

/// Calls `visit` with the stored copies of each object that this hub has published.
fn for_each_own_object(
    catalog: &Catalog,
    mut visit: impl FnMut(&ObjectUuid, &[ObjectRecord]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut next_page = Some(ObjectUuid([0; 16]));
    while let Some(start) = next_page.take() {
        let records = catalog.store.catalog.records_from(&start, RECORDS_PER_READ)?;

        // Records are sorted by UUID, so each chunk holds the copies of one object.
        for copies in records.chunk_by(|one, other| one.object.uuid == other.object.uuid) {
            let Some(uuid) = copies.first().map(|copy| copy.object.uuid) else { continue };
            next_page = next_uuid(&uuid);
            if copies.iter().any(|copy| copy.standing == ObjectStatus::Own) {
                visit(&uuid, copies)?;
            }
        }
    }
    Ok(())
}

/// The UUID that follows in byte order, or `None` after the last one.
fn next_uuid(uuid: &ObjectUuid) -> Option<ObjectUuid> {
    let next = u128::from_be_bytes(uuid.0).checked_add(1)?;
    Some(ObjectUuid(next.to_be_bytes()))
}
