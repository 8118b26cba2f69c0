//! The crate's integration tests, in one program so that it is linked once.

mod labels_page;
mod markings;
mod misp;
mod never_wider;
mod stays_home;
mod traps;
