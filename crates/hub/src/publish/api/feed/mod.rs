//! Named feeds: each edition of a list is a new version of one object.

mod columns;
mod comparison;
mod edition;
mod repeat;
mod sender;
mod suggestion;
mod tally;

pub use sender::FeedPublisher;
pub(in crate::publish) use suggestion::find_similar_published_lists;
