//! Simulated hubs: the real writer, sync engine and heartbeat of many hubs in one process, on seeded event queues.
//!
//! Databases, fences, tokens, clocks and links are simulated and can fail; signatures are a keyed hash. A seed gives the same run
//! on any number of threads. See `invariants` for checks, `faults` for fault injection and `liar` for malicious hubs.
//!
//! Internal to `cresset-testnet`. It is a crate of its own because it needs optimising and the scenarios do not.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]

mod advertised_heads;
mod archive;
mod campaign;
pub mod command;
mod crash;
mod disk;
mod environment;
mod event;
mod failure_rates;
mod faults;
mod founding;
mod heartbeat;
mod hub;
mod invariants;
mod liar;
mod links;
mod log_writer;
mod network_card;
mod observation;
mod outcome;
mod plan;
pub mod random;
mod recovery;
mod regression_seeds;
mod signature;
mod world;
mod writer_effects;

pub(crate) use campaign::{FailedSeed, StopCondition, simulate_consecutive_seeds as run_seeds};
pub(crate) use outcome::{SHOWN_DEFAULT, SimulationStats};
pub(crate) use plan::{InjectedBug, SimulationPlan};
pub use random::SeededRandom;
pub(crate) use regression_seeds::parse_regression_plans as kept_plans;
pub(crate) use world::World;

#[cfg(test)]
mod tests;
