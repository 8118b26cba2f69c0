//! Replication between hubs, I/O-free: what gossip announces, what is fetched, what is due.
//!
//! [`engine::SyncEngine`] maintains the mirrors, [`comparison`] finds differing heads, [`envelope_queue::EnvelopeQueue`] schedules
//! downloads, and [`heartbeat::Heartbeat`] schedules periodic leaves. Both the node and the simulator drive them.

pub mod announcement;
pub mod comparison;
pub mod directory;
pub mod engine;
pub mod envelope_queue;
pub mod heartbeat;
pub mod steady;
