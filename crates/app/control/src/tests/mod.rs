//! The control API on a whole node.

mod intake;
mod queues;
mod search;
mod show;
mod supersede;
mod upgrade;
mod warnings;
