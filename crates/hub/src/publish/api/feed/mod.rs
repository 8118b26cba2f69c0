//! Named feeds: each edition of a list is a new version of one object.

mod comparison;
mod edition;
mod replacement;
mod suggestion;

pub use edition::FeedPublisher;
pub(in crate::publish) use suggestion::find_similar_published_lists;
