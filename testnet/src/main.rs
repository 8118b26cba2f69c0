//! Test networks on one machine: real and simulated hubs, scenarios, benchmarks and crash tests.
//!
//! Real hubs are the shipped programs as child processes, driven through their command lines as an operator would. Each hub
//! and officer has a software token of its own. Nothing here belongs on a machine that holds real keys: the PINs are fixed.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]

mod accounts;
mod answers;
mod attachment;
mod audit;
mod browser;
mod cli;
mod consortium;
mod control;
mod crash;
mod description;
mod detached;
mod disk;
mod eventually;
mod figures;
mod fixture;
mod founding;
mod full_disk;
mod full_size;
mod hub;
mod leaks;
mod load;
mod logged;
mod matching;
mod misp;
mod model;
mod month;
mod network;
mod officers;
mod pki_admin;
mod postgres;
mod preload;
mod process;
mod release;
mod samples;
mod scenario;
mod skip;
mod stand_ins;
mod story;
mod token;
mod token_loss;
mod topology;
mod torture;
mod up;
mod webhook;
mod withdrawal;

/// The simulator allocates on every event, and would spend a fifth of its time in the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cli::main()
}
