//! Message catalogues, and dates in a reader's language and time zone.
//!
//! A catalogue is a [Fluent](https://projectfluent.org) file. [`Catalogues`] has the shipped ones and the operator's, and
//! gives each reader a [`Locale`]. A message that a catalogue lacks is taken from the English one.
//!
//! The crate is internal to the node: its API may change in any release.

mod catalogue;
mod catalogues;
mod error;
mod locale;
#[cfg(test)]
mod tests;

pub use self::catalogue::{Count, Message};
pub use catalogues::Catalogues;
pub use error::{CatalogueError, LocaleError};
pub use locale::{Locale, resolve_time_zone};
