//! File intake: reads the files that people bring, such as lists, spreadsheets, mail and reports.
//!
//! - [`import`] decides what a file is, and turns it into a document of a registered format.
//! - [`list`] finds the indicators in text and tables, and writes them as a MISP event.
//! - [`assets`] reads an organisation's networks, domains and products, and matches victims against them.
//!
//! This is the highest part of the crate. It imports from `values` and `formats`.

pub mod assets;
pub(super) mod import;
pub(super) mod list;
pub(super) mod parser_jobs;
