//! Who belongs to the consortium: roster, enrolment, suspension, sharing groups (`protocol-spec/05-membership.md`).

pub mod approval;
pub mod associate;
pub mod chain;
pub mod contacts;
pub mod digest;
pub mod draft;
pub mod enrolment;
pub mod extensions;
pub mod group;
pub mod invitation;
pub mod officer_offer;
pub mod packet;
pub mod proposals;
pub mod proven_leaf;
pub mod recovery;
pub mod renewal;
pub mod rescue;
pub mod root_handover;
pub mod root_key;
pub mod roster;
pub mod rules;
pub mod snapshot;
pub mod spoken;
pub mod summary;
pub mod suspension;
pub mod syntax;
pub mod verify;
pub mod welcome;

pub use chain::{RosterChain, RosterFile};
pub use snapshot::VerifiedRoster;
