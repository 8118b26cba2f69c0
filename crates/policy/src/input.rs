//! What a decision is made on: classes and situations as canonical bytes, never raw values.

use cresset_protocol::codec;
use cresset_protocol::domain;
use minicbor::{Decode, Encode};

mod class;
mod principal;
mod sector;
mod situation;
pub(crate) mod words;

pub use class::{Findings, MarkingClass, PersonalData};
pub use principal::{
    CONTRIBUTION_TIER_MAX, CarrierScope, Client, ClientKind, HubPrincipal, Principal, contribution_tier,
};
pub use sector::Sector;
pub(crate) use situation::Destination;
pub use situation::{Anchoring, Lane, ObjectFacts, OriginHub, Situation, Surface};

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Question {
    /// May it leave for this hub?
    #[n(0)]
    Release,
    /// May hubs of this jurisdiction class carry its ciphertext?
    #[n(1)]
    Relay,
    /// Do we take it from this hub?
    #[n(2)]
    Admit,
    /// May this client of ours read it here?
    #[n(3)]
    Serve,
    /// May this hub take it back?
    #[n(4)]
    Withdraw,
    /// May this client take it in a form that machines act on? The situation names the [`Surface`].
    #[n(5)]
    Export,
    /// May a model learn from it, whose answers go to this client?
    #[n(6)]
    Train,
    /// May this client, an auditor, read the records about it?
    #[n(7)]
    Read,
}

impl Question {
    /// Every question.
    pub const ALL: [Self; 8] =
        [Self::Release, Self::Relay, Self::Admit, Self::Serve, Self::Withdraw, Self::Export, Self::Train, Self::Read];

    /// Whether somebody gets content by a permit, so that obligations apply.
    pub(crate) const fn hands_out(self) -> bool {
        matches!(self, Self::Release | Self::Serve | Self::Export | Self::Train)
    }

    /// The Cedar action.
    pub const fn action(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Relay => "relay",
            Self::Admit => "admit",
            Self::Serve => "serve",
            Self::Withdraw => "withdraw",
            Self::Export => "export",
            Self::Train => "train",
            Self::Read => "read",
        }
    }
}

/// All that a decision depends on, besides the bundles.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct DecisionInput {
    /// What is asked.
    #[n(0)]
    pub question: Question,
    /// About which marking class.
    #[n(1)]
    pub marking: MarkingClass,
    /// For whom.
    #[n(2)]
    pub principal: Principal,
    /// In which circumstances.
    #[n(3)]
    pub situation: Situation,
}

impl DecisionInput {
    /// Release to a hub.
    pub fn release(marking: MarkingClass, hub: HubPrincipal, situation: Situation) -> Self {
        Self { question: Question::Release, marking, principal: Principal::Hub(hub), situation }
    }

    /// Carrying of ciphertext.
    pub fn relay(marking: MarkingClass, carriers: CarrierScope, situation: Situation) -> Self {
        Self { question: Question::Relay, marking, principal: Principal::Carrier(carriers), situation }
    }

    /// Admission from a hub; `situation` says whether it came by direct delivery and which groups are ours.
    pub fn admit(marking: MarkingClass, from: HubPrincipal, situation: Situation) -> Self {
        Self { question: Question::Admit, marking, principal: Principal::Hub(from), situation }
    }

    /// Showing to a client of ours.
    pub fn serve(marking: MarkingClass, client: Client, situation: Situation) -> Self {
        Self { question: Question::Serve, marking, principal: Principal::Client(client), situation }
    }

    /// Handing to a client of ours through a surface. Whatever may not be served may not be exported either. An outside service
    /// learns what it is asked about, so that [`Surface::Enrichment`] is for anyone, whoever asks.
    pub fn export(marking: MarkingClass, client: Client, surface: Surface, situation: Situation) -> Self {
        let client = if surface == Surface::Enrichment { Client::new(ClientKind::Anyone) } else { client };
        let situation = situation.towards(Destination::Surface(surface));
        Self { question: Question::Export, marking, principal: Principal::Client(client), situation }
    }

    /// Handing to a client's assistant, which passes it to a language model. Rules see the surface `assistant`.
    pub fn export_to_assistant(marking: MarkingClass, client: Client, situation: Situation) -> Self {
        let situation = situation.towards(Destination::Assistant);
        Self { question: Question::Export, marking, principal: Principal::Client(client), situation }
    }

    /// Teaching a model whose answers go to `audience`: it may repeat what it learnt.
    pub fn train(marking: MarkingClass, audience: Client, situation: Situation) -> Self {
        Self { question: Question::Train, marking, principal: Principal::Client(audience), situation }
    }

    /// Opening records about an object to an auditor, whose groups are the scope of the audit.
    pub fn read(marking: MarkingClass, auditor: Client, situation: Situation) -> Self {
        Self { question: Question::Read, marking, principal: Principal::Client(auditor), situation }
    }

    /// A withdrawal that a hub asks for; `situation` says whether it owns the object.
    pub fn withdraw(marking: MarkingClass, by: HubPrincipal, situation: Situation) -> Self {
        Self { question: Question::Withdraw, marking, principal: Principal::Hub(by), situation }
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Digest of the canonical bytes under the DECISION domain.
    pub fn digest(&self) -> [u8; 32] {
        domain::DECISION.digest(&[&self.to_bytes()])
    }

    /// Whether the principal is of the kind that the question is about, and an export names its surface and who learns of it.
    pub(crate) fn is_sound(&self) -> bool {
        match (self.question, &self.principal) {
            (Question::Release | Question::Admit | Question::Withdraw, Principal::Hub(_))
            | (Question::Relay, Principal::Carrier(_))
            | (Question::Serve | Question::Train | Question::Read, Principal::Client(_)) => true,
            (Question::Export, Principal::Client(client)) => match self.situation.destination() {
                Some(Destination::Surface(Surface::Enrichment)) => client.kind == ClientKind::Anyone,
                destination => destination.is_some(),
            },
            _ => false,
        }
    }
}
