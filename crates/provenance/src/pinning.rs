//! Authentication of TLS servers outside the consortium, such as PostgreSQL.

pub use cresset_pinning::PinningVerifier;
