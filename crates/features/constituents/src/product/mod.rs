//! Compares products as people write them with products as advisories and lists of exploited vulnerabilities name them.

mod listed;
mod registered;
mod version;
mod words;

pub(crate) use self::listed::{ListedName, NameRole, expand_model_names, parse_order_number};
pub(crate) use self::registered::{NameFit, RegisteredProduct};
pub(crate) use self::version::{ProductVersionSet, split_name_and_version, starts_like_version};
pub(crate) use self::words::{build_lookup_keys, strip_case_and_punctuation};
