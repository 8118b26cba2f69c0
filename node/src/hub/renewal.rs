//! New keys and a new certificate for this hub.

use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::renewal::request::{Order, make};
use cresset_hub::membership::revocation;
use data_encoding::HEXLOWER;

use super::Hub;
use crate::api::renewal::KeyKind;
use crate::api::renewal::{RenewalAnswer, RenewalOrder, RevocationAnswer};

impl Hub {
    /// Makes the keys and the request that the officers list.
    pub(crate) async fn renew(&self, order: RenewalOrder) -> Result<RenewalAnswer, ServiceError> {
        let wants = |kind| order.keys.contains(&kind);
        let order = Order {
            log: wants(KeyKind::Log),
            encryption: wants(KeyKind::Encryption),
            tls: wants(KeyKind::Tls),
            authentication: wants(KeyKind::Authentication),
            at_once: order.at_once,
        };
        let parts = self.parts.clone();
        let work = move || make(&parts.lifecycle, &order);
        let made =
            tokio::task::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the request stopped"))?;
        let made = made.map_err(|error| ServiceError::internal(error.to_string()))?;
        Ok(RenewalAnswer {
            log_keys: made.log_keys,
            tls_key: made.tls_key,
            authentication_key: made.authentication_key,
            encryption_periods: made.periods.iter().map(|period| period.0).collect(),
            digest: HEXLOWER.encode(&made.digest),
            request: HEXLOWER.encode(&made.request),
            supplement: made.supplement.map(|bytes| HEXLOWER.encode(&bytes)),
        })
    }

    /// Takes in a revocation list of the issuing CA.
    pub(crate) async fn take_in_revocations(&self, list: Vec<u8>) -> Result<RevocationAnswer, ServiceError> {
        let parts = self.parts.clone();
        let work = move || revocation::take_in(&parts.membership, &list, parts.log.now());
        let taken =
            tokio::task::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the import stopped"))?;
        let taken = taken.map_err(|error| ServiceError::integrity(error.to_string()))?;
        Ok(RevocationAnswer {
            entries: taken.list.entries.len(),
            counting: taken.counting,
            roster: taken.roster.0,
            next_update: taken.list.next_update.0,
        })
    }
}
