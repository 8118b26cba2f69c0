//! Rosters and the signed statements that change them.

mod archive;
mod associate;
mod contacts;
mod departure;
pub(crate) mod fixtures;
mod hybrid_root;
mod officer_offer;
mod renewal;
mod rescue;
mod statements;
mod succession;
mod twins;
mod verify;
