//! Ties rebuilt derived objects to their inputs. The log names an input only by its leaf, and a restored hub may receive that later,
//! or never: its owner may have withdrawn it meanwhile.

use std::collections::BTreeSet;

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::{Class, LocalWithdrawalRequest, WithdrawalCase, Withdrawals, cascade, is_stronger_class};
use crate::catalog::lineage::{self, LineageSource};
use crate::error::ServiceError;
use crate::log::erasures::find_version_at_leaf;
use crate::publish::rebuild::pending::PendingInput;
use crate::tables::Table;

struct PendingRow {
    name: String,
    input: PendingInput,
}

impl Withdrawals {
    /// Records the inputs that have arrived, and follows the withdrawals of the others. Returns whether any has arrived.
    pub(super) fn resolve_pending_inputs(&self) -> Result<bool, ServiceError> {
        let mut pending = Vec::new();
        let rows = Table::RebuiltInputs.open(&self.store);
        for name in rows.list_names("")? {
            pending.extend(rows.get_cbor(&name)?.map(|input| PendingRow { name, input }));
        }

        let mut has_arrivals = false;
        for of_version in pending.chunk_by(|one, other| one.input.derived == other.input.derived) {
            has_arrivals |= self.link_inputs_or_withdraw_derived(of_version)?;
        }
        Ok(has_arrivals)
    }

    /// After a restore from backup, links a derived object, such as a report, to the inputs that it was made from
    /// as they come back from other hubs. All `pending` rows belong to one derived version. Returns whether any
    /// input has arrived. If one was withdrawn and will never arrive, the derived object is withdrawn too.
    fn link_inputs_or_withdraw_derived(&self, pending: &[PendingRow]) -> Result<bool, ServiceError> {
        let Some(derived) = pending.first().map(|row| row.input.derived) else { return Ok(false) };
        let mut sources = BTreeSet::new();
        let mut resolved = Vec::new();

        // Find the inputs that have arrived.
        for PendingRow { name, input } in pending {
            if let Some(source) = self.resolve_input_or_withdraw_derived(&derived, input)? {
                sources.insert(source);
                resolved.push(Table::RebuiltInputs.removal(name));
            }
        }
        if resolved.is_empty() {
            return Ok(false);
        }

        lineage::store_sources(self.publisher.catalog(), derived.uuid, derived.version, sources.clone())?;

        // Delete those rows, and queue a check of each input: it may have been withdrawn or restricted while the
        // link was missing.
        let mut update = WithdrawalBatch { cursors: resolved, ..WithdrawalBatch::default() };
        for source in sources {
            cascade::queue_dependents_check(&source.uuid, &mut update);
        }
        self.store.update(update)?;
        Ok(true)
    }

    /// The version of an input, if it has arrived. If it was withdrawn meanwhile, it never will, and `derived` goes too.
    fn resolve_input_or_withdraw_derived(
        &self,
        derived: &ObjectRef,
        input: &PendingInput,
    ) -> Result<Option<LineageSource>, ServiceError> {
        let log = input.leaf.log;
        let index = match self.store.logs.index_of(&log, &input.leaf.leaf) {
            Ok(Some(index)) => index,
            // The input's leaf is not replicated yet.
            Ok(None) | Err(StoreError::UnknownLog { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };

        let source = self.find_source_at_leaf(&log, index)?;
        if source.is_none()
            && let Some(case) = WithdrawalCase::get(&self.store, &log, index)?
        {
            self.withdraw_derived_object(derived, &case)?;
        }
        Ok(source)
    }

    /// The version at a leaf, once a record of it is here. Only then does its withdrawal reach derived objects.
    fn find_source_at_leaf(&self, log: &LogId, index: LeafIndex) -> Result<Option<LineageSource>, StoreError> {
        let Some((uuid, version)) = find_version_at_leaf(&self.store, log, index)? else { return Ok(None) };
        let copies = self.store.version_records(&uuid, version)?;
        Ok(copies.iter().find(|copy| copy.object.log == *log).map(LineageSource::from_record))
    }

    fn withdraw_derived_object(&self, derived: &ObjectRef, input: &WithdrawalCase) -> Result<(), ServiceError> {
        // A stolen key must not have copies destroyed in this hub's name.
        let class = if input.awaits_confirmation() { Class::Error } else { input.class.0 };

        for copy in self.store.version_records(&derived.uuid, derived.version)? {
            let case = WithdrawalCase::get(&self.store, &copy.object.log, copy.object.index)?;
            let is_due = case.is_none_or(|case| case.destroyed.is_none() && is_stronger_class(class, case.class.0));

            if is_due && copy.origin == self.log.me {
                let request = LocalWithdrawalRequest::new(derived.uuid, class, "an input was withdrawn", "an input");
                self.withdraw_up_to(&request, derived.version)?;
            }
        }
        Ok(())
    }
}
