//! The control API on a whole node.

mod intake;
mod queues;
mod search;
mod supersede;
mod upgrade;
mod warnings;
