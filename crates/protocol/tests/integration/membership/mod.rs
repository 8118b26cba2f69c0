//! Rosters and the signed statements that change them.

mod associate;
mod contacts;
mod departure;
pub(crate) mod fixtures;
mod officer_offer;
mod renewal;
mod rescue;
mod statements;
mod succession;
mod twins;
mod verify;
