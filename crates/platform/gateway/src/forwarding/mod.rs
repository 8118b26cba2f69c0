//! Between gateway processes and the writer.
//!
//! A gateway process answers reads from its own view of the database, and passes every request that writes to the writer. That includes
//! reads which write: TLP:RED goes into the access log, and what a MISP server pulls is recorded. The writer authenticates the request
//! again. It keeps its address, its certificate and a secret in the database; the secret lets a gateway process state the client's
//! address and certificate, and nothing else.

mod announcement;
mod routing;
#[cfg(test)]
mod tests;
mod writer;

pub use announcement::announce;
pub use routing::{View, forward_all, forward_writes};
pub use writer::Writer;
