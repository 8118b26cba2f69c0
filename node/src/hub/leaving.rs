//! Leaving the consortium, as operators order and follow it.

use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::leaving::{closed_at, own_logs};
use cresset_hub::log::status::{self, LogStatus};
use cresset_hub::state::data_dir::LEGAL_HOLDS_MAX;
use cresset_hub::state::orders::{LeavingOrder, LegalHold, Order};
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_protocol::membership::departure::Departure;
use data_encoding::HEXLOWER;

use super::brake::{reason_of, word};
use super::{COUNTED_MAX, Hub};
use crate::api::brake::OrderRecord;
use crate::api::disk::ProofQuery;
use crate::api::leaving::{ClosedLog, HeldOf, Hold, LeavingAnswer, LeavingRequest};
use crate::api::socket::Caller;

impl Hub {
    /// Orders this hub to leave. Repeating it changes nothing.
    pub(crate) async fn leave(&self, caller: Caller, request: LeavingRequest) -> Result<LeavingAnswer, ServiceError> {
        let uid = caller.uid.ok_or_else(|| ServiceError::usage("the system does not say who asks"))?;
        if self.parts.log.leaving.is_ordered() {
            return self.leaving().await;
        }
        let domain = self.parts.log.origin.domain();
        if request.confirm != domain {
            return Err(ServiceError::usage(format!(
                "this hub is `{domain}`, and `{}` was confirmed",
                request.confirm
            )));
        }
        self.can_leave()?;
        let (reason, holds) = (reason_of(request.reason)?, self.legal_holds(request.holds)?);
        let order = Order { uid, at: self.parts.log.now(), reason };
        self.record(OrderRecord { order: "leave the consortium".to_owned(), by: word(&order) });
        let leaving = LeavingOrder { order, holds };
        self.parts.log.data_dir.set_leaving(&leaving).map_err(|error| ServiceError::internal(error.to_string()))?;
        self.parts.log.leaving.begin(leaving);
        self.leaving().await
    }

    /// The others have to hear of it, and only a hub that signs can say anything.
    fn can_leave(&self) -> Result<(), ServiceError> {
        let writes = self.parts.log.state.standing() == LogStatus::Writer && self.parts.log.writer.status().gate_open;
        if !writes {
            let why = status::words(&self.parts.log);
            return Err(ServiceError::usage(format!("this hub cannot end its log now; it is {why}"))
                .hint("where that does not end, ask the officers to remove the hub"));
        }
        if !self.parts.membership.snapshot().may_receive(&self.parts.me) {
            return Err(ServiceError::usage("this hub is suspended: no other hub would take its last word")
                .hint("ask the officers to reinstate or to remove it"));
        }
        Ok(())
    }

    fn legal_holds(&self, holds: Vec<Hold>) -> Result<Vec<LegalHold>, ServiceError> {
        if holds.len() > LEGAL_HOLDS_MAX {
            return Err(ServiceError::usage(format!("at most {LEGAL_HOLDS_MAX} objects can be kept")));
        }
        let checked = holds.into_iter().map(|hold| {
            let object = ObjectUuid::parse_hyphenated(&hold.object)
                .map_err(|_| ServiceError::usage(format!("`{}` is no UUID", hold.object)))?;
            let versions = self.parts.store.object_versions(&object)?;
            if !versions.iter().any(|record| record.origin != self.parts.me && record.data_key.is_some()) {
                return Err(ServiceError::not_found(&format!("an object `{}` of another hub", hold.object)));
            }
            Ok(LegalHold { object, ground: reason_of(hold.ground)? })
        });
        checked.collect()
    }

    /// What this hub holds of others, and how far it is with leaving.
    pub(crate) async fn leaving(&self) -> Result<LeavingAnswer, ServiceError> {
        let parts = self.parts.clone();
        let count = move || parts.store.foreign_holdings(&parts.me, &own_logs(&parts.lifecycle));
        let held =
            tokio::task::spawn_blocking(count).await.map_err(|_| ServiceError::internal("counting stopped"))??;
        let roster = self.parts.membership.snapshot().roster.clone();
        let name = |hub| roster.hub(hub).map_or_else(|| hub.to_string(), |hub| hub.domain.clone());
        let leaving = self.parts.log.leaving.order();
        let holds = leaving.iter().flat_map(|leaving| &leaving.holds);
        let closed = if leaving.is_some() { closed_at(&self.parts.lifecycle)? } else { None };
        Ok(LeavingAnswer {
            domain: self.parts.log.origin.domain().to_owned(),
            ordered: leaving.as_ref().map(|leaving| word(&leaving.order)),
            objects: held.objects.iter().map(|(hub, objects)| HeldOf { hub: name(hub), objects: *objects }).collect(),
            holds: holds.map(|hold| Hold { object: hold.object.hyphenated(), ground: hold.ground.clone() }).collect(),
            envelopes: held.envelopes,
            backups: held.backups,
            contacts: self.parts.store.contacts()?.iter().filter(|held| held.hub != self.parts.me).count() as u64,
            audience_keys: held.audience_keys,
            encryption_keys: self.parts.membership.encryption_keys().len() as u64,
            deliveries: self.parts.store.deliveries(COUNTED_MAX)?.len() as u64,
            trouble: self.parts.log.leaving.trouble(),
            closed: closed.map(|index| self.closed(index)).transpose()?,
        })
    }

    fn closed(&self, index: LeafIndex) -> Result<ClosedLog, ServiceError> {
        let proof = self.proof(ProofQuery { index: index.0, origin: None })?.proof;
        let opening = self.parts.store.entry(&self.parts.log.id, index)?.opening;
        let opening = opening.ok_or_else(|| ServiceError::internal("the leaf has lost its opening"))?;
        let departure = Departure { log: self.parts.log.id, opening, proof };
        Ok(ClosedLog {
            index: index.0,
            confirmed_by: self.anchoring(&self.parts.log.id, index)?.confirmed_by,
            departure: HEXLOWER.encode(&codec::encode(&departure)),
        })
    }
}
