//! Makes a restriction independent of the version that carries it (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! A recipient may hold or refuse that version, and a restore may lose it at either end. So the log and the journal also say that the
//! earlier views are superseded. That needs no release decision, and every hub mirrors it.

mod leaves;
mod scope;

pub(crate) use leaves::{build_supersession_leaves, find_views_to_supersede, retry_journaling};
pub(in crate::publish) use leaves::{build_supersession_leaves_for_plan, journal_supersession};
pub(crate) use scope::attach_supersession_preview;
pub(in crate::publish) use scope::set_superseded_views;
