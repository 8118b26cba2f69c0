//! Finds the roster entry that authorises this hub to import a partner's files (specification section 18.1).

use cresset_federation::{Partner, Partners, PartnersError};
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::RosterChain;

use super::state::PartnerStore;

#[derive(PartialEq, Eq)]
pub(super) struct ImportAgreement {
    /// The current agreement, with this hub as the local endpoint.
    pub(super) partner: Partner,
    /// Whether the roster now assigns the partner to another hub. This hub then accepts only withdrawals of its earlier imports.
    pub(super) is_replaced: bool,
}

impl ImportAgreement {
    /// Finds the roster's entry for partner `name`. Fails unless it names this hub, or a hub that has replaced this
    /// one.
    pub(super) fn find(
        chain: &RosterChain,
        name: &str,
        me: HubId,
        storage: &GatewayStorage,
    ) -> Result<Self, ServiceError> {
        let error = match Partners::find_usable_entry(chain, name, &me) {
            Ok(partner) => return Ok(Self { partner, is_replaced: false }),
            Err(error) => error,
        };

        // If the roster names another hub, this one counts as replaced only if it has imported files before.
        let partners = Partners::from_chain(chain).unwrap_or_default();
        if matches!(error, PartnersError::OtherHub { .. })
            && let Some(listed) = partners.find_by_name(name)
            && !PartnerStore::new(storage, listed.consortium).load_state()?.senders.is_empty()
        {
            let partner = Partner { hub: me, ..listed.clone() };
            partner.check(chain.effective().body()).map_err(|error| {
                ServiceError::usage_error(error)
                    .with_hint("a replaced hub accepts withdrawals only while it is active and keeps its role")
            })?;
            return Ok(Self { partner, is_replaced: true });
        }

        Err(ServiceError::usage_error(error)
            .with_hint("officers list a partner with `cresset-pki roster next --partner`"))
    }
}
