//! The program `cresset`: configuration, wiring, metrics, and the commands that run the hub or work on its files.
//!
//! [`cli`] runs the program. [`transport`] makes authenticated sessions between hubs, and [`network`] runs the protocols over them.
//!
//! # Example
//!
//! Check a peer's certificate against revocations, as the transport does. Each applies up to a roster version.
//!
//! ```
//! use cresset_node::transport::{Revocations, Serial};
//! use cresset_protocol::ids::RosterVersion;
//!
//! let serial = Serial::new(&[0x2a]);
//! let revocations = Revocations::new([(serial.clone(), RosterVersion(7))]);
//!
//! assert!(revocations.refuses(&serial, RosterVersion(7)));
//! assert!(!revocations.refuses(&serial, RosterVersion(8)));
//! ```

pub mod cli;

pub use cresset_network as network;
pub use cresset_network::transport;

mod config;
#[cfg(test)]
mod console_tests;
mod features;
mod key_stores;
mod monitoring;
mod parser;
mod replica;
mod routes;
mod service;
mod startup;
mod storage;
mod telemetry;
mod timestamps;
