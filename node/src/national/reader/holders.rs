//! The events that hold a value, as one caller sees them.

use std::ops::ControlFlow;

use cresset_hub::catalog::observables::{candidates, is_current};
use cresset_interop::misp::server::ServedEvent;
use cresset_interop::observable::Sought;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::{Reader, Shown, Step};

impl Reader<'_> {
    /// Visits every event that may hold one of the values and that the caller sees, portion by portion. Only its content says whether it does.
    pub(in crate::national) fn holders(
        &self,
        sought: &[Sought],
        visit: &mut dyn FnMut(&ObjectRecord, &ServedEvent) -> Step,
    ) -> Result<(), StoreError> {
        let store = &self.parts().store;
        let found = candidates(store, sought)?;
        let mut show = |record: &ObjectRecord| {
            let event = if self.is_known_hidden(record) { None } else { self.content(record)? };
            for portion in event.iter().flat_map(Shown::readable) {
                if visit(record, &portion)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        };
        if !found.cut.is_empty() || !is_current(store)? {
            // However many hidden events hold a value: what the caller sees is found.
            return self.each_served(&ObjectUuid([0; 16]), &mut |record| show(&record));
        }
        for uuid in found.objects.into_keys() {
            let mut next = ControlFlow::Continue(());
            self.each_served(&uuid, &mut |record| {
                if record.object.uuid == uuid {
                    next = show(&record)?;
                }
                Ok(ControlFlow::Break(()))
            })?;
            if next.is_break() {
                break;
            }
        }
        Ok(())
    }
}
