//! Named feeds: each edition of a list is a new version of one object.

mod columns;
mod comparison;
mod edition;
mod sender;
mod tally;

pub use sender::FeedPublisher;
