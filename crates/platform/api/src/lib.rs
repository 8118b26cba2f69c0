//! What all control routes and commands share (`protocol-spec/11-control-api.md`): the declaration of an
//! operation, its route and client, errors, the record of operators' actions, and text output. It imports no feature.
//!
//! Some request types double as a command's clap arguments, so the docs of their fields are help texts.
//!
//! The crate is internal to the node: its Rust API may change in any release. The JSON may not.

pub mod caller;
pub mod client;
pub mod command_error;
pub mod error;
pub mod files;

pub mod inputs;
mod operation;
pub mod orders;
pub mod output;
pub mod plans;
pub mod publish;
pub mod reading;
pub mod routes;

pub use self::command_error::{CommandError, CommandResult, ExitCode};
pub use self::error::ApiError;
pub use self::operation::Operation;
pub use self::output::Output;
pub use self::output::table::Table;
pub use self::routes::{Call, Routes};
