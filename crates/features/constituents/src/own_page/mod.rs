//! A constituent's own page, `/feeds/mine/page`: an overview, and each of its entries in full.

mod card;
mod entry;
mod overview;
mod template;

pub(crate) use overview::PageSection;
