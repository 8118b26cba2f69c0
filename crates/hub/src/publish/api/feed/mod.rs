//! Named feeds: each edition of a list is a new version of one object.

mod comparison;
mod edition;

pub use comparison::FeedPublisher;
