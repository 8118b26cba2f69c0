//! End-to-end scenarios, each on a new network.

pub(crate) mod attachments;
pub(crate) mod desk;
pub(crate) mod disk_loss;
pub(crate) mod early_warning;
pub(crate) mod files;
pub(crate) mod first_light;
pub(crate) mod fork;
pub(crate) mod formats;
pub(crate) mod handshake;
pub(crate) mod large;
pub(crate) mod matching;
pub(crate) mod members;
pub(crate) mod national;
pub(crate) mod policy;
pub(crate) mod policy_examples;
pub(crate) mod release_words;
pub(crate) mod renewal;
pub(crate) mod restore;
pub(crate) mod restrictions;
pub(crate) mod ring;
pub(crate) mod standing;
pub(crate) mod token_faults;
pub(crate) mod transfer_ring;
pub(crate) mod transfers;
pub(crate) mod upgrade;
mod way_back;
pub(crate) mod withdrawal;
