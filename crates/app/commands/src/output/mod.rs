//! Responses as text.

pub mod affected;
pub mod contributions;
pub mod disk;
pub mod explain;
pub mod holds;
pub mod marking;
pub mod policy;
pub mod review;
pub mod search;
pub mod subject;
pub mod views;
pub mod withdrawals;
