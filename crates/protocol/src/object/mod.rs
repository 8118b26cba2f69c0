//! CTI objects: markings, units, the attribute tree and views for selective disclosure (`protocol-spec/04-object.md`).
//!
//! Order of work at the origin: a format makes a [`cti::CtiObject`], [`attribute_tree::AttributeTree`] commits to it,
//! one [`view::View`] per audience discloses a part, and a [`publish_share::PublishShare`] names it in the log.
//! A recipient goes the other way through [`view::verify`].

pub mod attribute_tree;
pub mod coarser;
pub mod cti;
pub mod layout;
pub mod marking;
pub mod patch;
pub mod proven;
pub mod publish_share;
pub mod redact;
pub mod schema;
pub mod sector;
mod tree_leaf;
mod unit;
pub mod units;
pub mod view;

#[cfg(test)]
mod tests;
