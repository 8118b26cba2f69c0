//! Recognises the successor of an object that a person has withdrawn for more than an error.
//!
//! Only a person knows whether it still has what a court or a source objected to (`protocol-spec/13-withdrawal.md`, 13.6).

use std::collections::BTreeSet;

use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::cti::CtiObject;
use cresset_provenance::StoreError;
use minicbor::Decode;

use super::SuppressionService;
use super::entry::{SuppressedContent, WithdrawnVersionDigests, object_entry_prefix};
use crate::catalog::CurrentVersion;
use crate::tables::Table;

/// The part of a withdrawal's record that says who asked for it.
#[derive(Decode)]
#[cbor(map)]
struct Requester {
    #[n(3)]
    by: String,
}

impl SuppressionService {
    /// Whether `object` is the next version of such an object. If its UUID follows from its content, half of the values suffice.
    pub(crate) fn follows_withdrawal(&self, object: &CtiObject, has_derived_uuid: bool) -> Result<bool, StoreError> {
        let schema = self.catalog.formats.schema(&object.media_type);
        let sample = if has_derived_uuid { self.key.sample_values(schema, &object.units) } else { Vec::new() };

        let list = self.list.read();
        let mut candidates = BTreeSet::from([object.uuid]);
        candidates.extend(sample.iter().flat_map(|digest| list.find_objects_with_sample(*digest)));
        let prefixes = Vec::from_iter(candidates.iter().map(object_entry_prefix));

        for entry in prefixes.iter().flat_map(|prefix| list.entries_with_prefix(prefix)) {
            let SuppressedContent::Withdrawn(withdrawn) = &entry.content else { continue };

            // After an erasure, the value itself is refused, so a successor that gets this far is the correction.
            if !withdrawn.is_own
                || withdrawn.class.0 == WithdrawReason::Error
                || withdrawn.has_listed_value == Some(true)
            {
                continue;
            }

            if withdrawn.object != object.uuid {
                let Some(earlier) = &withdrawn.sample else { continue };
                let common = sample.iter().filter(|digest| earlier.contains(digest)).count();
                if 2 * common < sample.len().max(earlier.len()) {
                    continue;
                }
            }

            if self.is_ended_by_person(withdrawn)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the version is its object's last, and the hub did not withdraw it by itself, as it does after a restriction.
    fn is_ended_by_person(&self, withdrawn: &WithdrawnVersionDigests) -> Result<bool, StoreError> {
        let CurrentVersion::Withdrawn(last) = self.catalog.current_version(&withdrawn.object)? else {
            return Ok(false);
        };
        if last.object.version != withdrawn.version {
            return Ok(false);
        }

        // A requester that is not known counts as a person.
        let requester: Option<Requester> =
            Table::WithdrawalRecords.open(&self.catalog.store).get_cbor(withdrawn.object)?;
        Ok(requester
            .is_none_or(|Requester { by }| by.is_empty() || by.starts_with("user ") || by.starts_with("account ")))
    }
}
