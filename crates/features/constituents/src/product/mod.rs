//! Compares products as people write them with products as advisories and lists of exploited vulnerabilities name them.

mod registered;
mod version;
mod words;

pub(crate) use self::registered::{NameFit, RegisteredProduct};
pub(crate) use self::version::{ProductVersionSet, split_name_and_version, starts_like_version};
pub(crate) use self::words::{
    ListedName, NameRole, build_lookup_keys, expand_model_names, parse_order_number, strip_case_and_punctuation,
};
