//! Forwards requests from read-only gateway processes to the writer process.
//!
//! A gateway process serves reads from its own view of the database, and forwards every request that writes. This includes reads
//! that must be recorded, such as TLP:RED reads and MISP pulls. The writer authenticates each request again. It stores its address,
//! its certificate and a secret in the database. The secret only lets a gateway process vouch for the client's address and
//! certificate, and hand over its activity records.

mod activity;
mod announcement;
mod routing;
#[cfg(test)]
mod tests;
mod writer;

pub use activity::ActivityForwarder;
pub use announcement::announce_and_accept_forwarding;
pub use routing::{ReadOnlyDatabaseView, ReadOnlyProcess, add_write_forwarding_layer, build_forwarding_router};
pub use writer::WriterClient;
