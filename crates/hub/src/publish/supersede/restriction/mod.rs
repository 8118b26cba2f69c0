//! Makes a restriction independent of the version that carries it (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! A recipient may hold or refuse that version, and a restore may lose it at either end. So the log and the journal also say that the
//! earlier views are superseded. That needs no release decision, and every hub mirrors it.

mod comparison;
mod leaves;
mod scope;

pub(crate) use leaves::{leaves_for, remember_again, unlogged_views};
pub(in crate::publish) use leaves::{leaves_with, remember};
pub(in crate::publish) use scope::examine;
pub(crate) use scope::preview;
