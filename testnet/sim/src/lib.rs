//! Simulated hubs: the real writer, sync engine and heartbeat of many hubs in one process, on seeded event queues.
//!
//! Databases, fences, tokens, clocks and links are simulated and can fail; signatures are a keyed hash. A seed gives the same run
//! on any number of threads. See `invariants` for checks, `faults` for fault injection and `liar` for malicious hubs.
//!
//! Internal to `cresset-testnet`. It is a crate of its own because it needs optimising and the scenarios do not.

mod archive;
mod campaign;
pub mod command;
mod crash;
mod disk;
mod event;
mod fact;
mod faults;
mod founding;
mod holdings;
mod hub;
mod judge;
mod kept;
mod liar;
mod links;
mod log_writer;
mod network_card;
mod outcome;
mod plan;
mod pulse;
pub mod random;
mod recovery;
mod signature;
mod surroundings;
mod weather;
mod world;

pub(crate) use campaign::{FailedSeed, StopCondition, run as run_seeds};
pub(crate) use kept::plans as kept_plans;
pub(crate) use outcome::{SHOWN_DEFAULT, SimulationStats};
pub(crate) use plan::{InjectedBug, SimulationPlan};
pub use random::SeededRandom;
pub(crate) use world::World;

#[cfg(test)]
mod tests;
