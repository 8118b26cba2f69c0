//! Values and labels: what an object says and how it may be handled, whatever its format.
//!
//! - Reading: [`json`] keeps exact tokens, and [`fields`], [`dates`] and [`passage`] read an object's units.
//! - Comparing: [`observable`], [`topic`], [`words`], [`feature`] and [`fingerprint`] give values one canonical form.
//! - Labels: [`labelling`] and [`iep`] hold the rules that the formats share.
//! - Isolating: [`parser`] hands documents to another process.
//! - Reporting: [`error`], [`intake_error`], [`extraction_error`] and [`warning`].
//!
//! This is the lowest part of the crate. It imports from neither of the others.

pub mod background;
pub(super) mod classification;
pub mod dates;
pub(super) mod error;
pub mod feature;
pub mod fields;
pub mod fingerprint;
pub mod headline;
pub mod iep;
pub mod json;
pub(super) mod labelling;
pub mod observable;
pub mod parser;
pub mod passage;
pub mod spreadsheet;
pub mod timestamps;
pub mod topic;
pub(super) mod uuids;
pub(super) mod vocabulary;
pub(super) mod warning;
pub mod words;
