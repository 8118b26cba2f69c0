//! The inputs of policy decisions. They have a canonical encoding and contain no attribute values.

use cresset_protocol::{codec, domain};
use minicbor::{Decode, Encode};

mod class;
mod principal;
mod situation;
pub(crate) mod words;

pub use class::{DetectorFindings, MarkingClass, PersonalData};
pub use cresset_protocol::object::sector::Sector;
pub use principal::{
    CONTRIBUTION_TIER_MAX, CarrierScope, Client, ClientKind, HubPrincipal, Principal, contribution_tier,
};
pub use situation::{Anchoring, DecisionContext, ExportSurface, Lane, ObjectFacts, OriginHub};

cresset_protocol::states! {
    /// The action that a decision is about.
    #[derive(PartialOrd, Ord, Hash, Encode, Decode)]
    #[cbor(index_only)]
    PolicyAction {
        /// May the content be sent to this hub?
        #[n(0)]
        Release = "release",
        /// May hubs in these jurisdictions relay the encrypted content?
        #[n(1)]
        Relay = "relay",
        /// May our hub accept the content from this hub?
        #[n(2)]
        Admit = "admit",
        /// May this client of our hub read the content?
        #[n(3)]
        Serve = "serve",
        /// May this hub withdraw the object?
        #[n(4)]
        Withdraw = "withdraw",
        /// May this client export the content for automated use? The situation names the [`ExportSurface`].
        #[n(5)]
        Export = "export",
        /// May the content train a model whose output goes to this client?
        #[n(6)]
        Train = "train",
        /// May this client, an auditor, read the log records about the content?
        #[n(7)]
        Read = "read",
    }
}

impl PolicyAction {
    pub const ALL: [Self; 8] =
        [Self::Release, Self::Relay, Self::Admit, Self::Serve, Self::Withdraw, Self::Export, Self::Train, Self::Read];

    /// Whether a permit discloses content, so that obligations apply.
    pub(crate) const fn discloses_content(self) -> bool {
        matches!(self, Self::Release | Self::Serve | Self::Export | Self::Train)
    }

    /// The Cedar action.
    pub const fn action(self) -> &'static str {
        self.name()
    }
}

/// Everything that a decision depends on, apart from the policies themselves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct DecisionInput {
    #[n(0)]
    pub question: PolicyAction,
    /// The marking class of the content.
    #[n(1)]
    pub marking: MarkingClass,
    /// The hub, carrier or client concerned.
    #[n(2)]
    pub principal: Principal,
    #[n(3)]
    pub situation: DecisionContext,
}

impl DecisionInput {
    /// The input for releasing content to a hub.
    pub fn release(marking: MarkingClass, hub: HubPrincipal, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Release, marking, principal: Principal::Hub(hub), situation }
    }

    /// The input for relaying ciphertext through a class of hubs.
    pub fn relay(marking: MarkingClass, carriers: CarrierScope, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Relay, marking, principal: Principal::Carrier(carriers), situation }
    }

    /// The input for accepting content from a hub. `situation` says whether it was delivered directly, and lists our groups.
    pub fn admit(marking: MarkingClass, from: HubPrincipal, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Admit, marking, principal: Principal::Hub(from), situation }
    }

    /// The input for showing content to a client of our hub.
    pub fn serve(marking: MarkingClass, client: Client, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Serve, marking, principal: Principal::Client(client), situation }
    }

    /// The input for exporting to a client. Content that may not be served may not be exported either. [`ExportSurface::Enrichment`]
    /// reveals values to an external service, so it is always decided as for the public.
    pub fn export(marking: MarkingClass, client: Client, surface: ExportSurface, situation: DecisionContext) -> Self {
        let client = if surface == ExportSurface::Enrichment { Client::new(ClientKind::Anyone) } else { client };
        let situation = DecisionContext { surface: Some(surface), ..situation };
        Self { question: PolicyAction::Export, marking, principal: Principal::Client(client), situation }
    }

    /// The input for training a model, which may repeat the content to `audience`.
    pub fn train(marking: MarkingClass, audience: Client, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Train, marking, principal: Principal::Client(audience), situation }
    }

    /// The input for showing an object's log records to an auditor, whose groups are the scope of the audit.
    pub fn read(marking: MarkingClass, auditor: Client, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Read, marking, principal: Principal::Client(auditor), situation }
    }

    /// The input for a hub's request to withdraw an object. `situation` says whether that hub owns the object.
    pub fn withdraw(marking: MarkingClass, by: HubPrincipal, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Withdraw, marking, principal: Principal::Hub(by), situation }
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Digest of the canonical bytes under the DECISION domain.
    pub fn digest(&self) -> [u8; 32] {
        domain::DECISION.digest(&[&self.to_bytes()])
    }

    /// Whether the principal's type suits the action, an export has a destination, and enrichment is decided for the public.
    pub(crate) fn is_well_formed(&self) -> bool {
        match (self.question, &self.principal) {
            (PolicyAction::Release | PolicyAction::Admit | PolicyAction::Withdraw, Principal::Hub(_))
            | (PolicyAction::Relay, Principal::Carrier(_))
            | (PolicyAction::Serve | PolicyAction::Train | PolicyAction::Read, Principal::Client(_)) => true,
            (PolicyAction::Export, Principal::Client(client)) => match self.situation.surface {
                Some(ExportSurface::Enrichment) => client.kind == ClientKind::Anyone,
                surface => surface.is_some(),
            },
            _ => false,
        }
    }
}
