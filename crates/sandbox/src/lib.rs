//! Runs a function on untrusted bytes in a process without keys, files or network.
//!
//! The caller uses [`run`], which starts one process for each job, so that one document can never see another. That process
//! calls [`serve`], which confines it before it reads the job.
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

mod confine;
mod message;
mod parent;

pub use confine::serve;
pub use message::{Limits, Protections};
pub use parent::{Job, SandboxError, SandboxOutput, run};
