//! The hub daemon as a library, so that the binary and the test network embed the same node.
//!
//! [`transport`] makes authenticated sessions between hubs, [`network`] runs the protocols over them.
//!
//! Invariants: nothing classical between hubs; whatever a peer sends is bounded by a named limit before it is looked at;
//! a peer cannot cause a panic.
//!
//! Deliberately absent: storage formats, decisions, cryptography. Those are the crates'.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

pub mod cli;

pub use cresset_network as network;
pub use cresset_network::transport;

mod anchoring;
mod api;
mod audiences;
mod backup;
mod case_file;
mod client;
mod clock;
mod commands;
mod config;
mod contacts;
mod deliver;
mod doctor;
mod duration;
mod enrol;
mod envelopes;
mod evidence;
mod exit_code;
mod first_contact;
mod heads;
mod home;
mod hub;
mod hub_error;
mod inspection;
mod key_stores;
mod leaving;
mod long_text;
mod membership;
mod mend;
mod metrics;
mod national;
mod observables;
mod outbound;
mod output;
mod own_log;
mod parts;
mod policy;
mod publish;
mod pulse;
mod quality;
mod receive;
mod records;
mod renewal;
mod replicate;
mod review;
mod serve;
mod sightings;
mod software_keys;
mod startup;
mod stored_view;
mod telemetry;
mod unreadable;
