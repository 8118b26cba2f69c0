//! Detects placeholder victims. STIX requires an identity to have a name, so producers invent one to state only sectors and
//! countries.

use std::collections::HashSet;

use super::document::read_string_list;
use super::validate::read_text;
use crate::values::json::Value;

/// Properties that cannot identify an organisation. Any other, such as a description, might.
#[rustfmt::skip] // A table.
const IMPERSONAL_PROPERTIES: &[&str] = &[
    "confidence", "created", "created_by_ref", "id", "identity_class", "lang", "modified", "name", "object_marking_refs", "revoked",
    "sectors", "spec_version", "type", "x_cta_country",
];

/// Words used in placeholder names. "Target" is excluded because it is also a company.
#[rustfmt::skip] // A table.
const PLACEHOLDER_WORDS: &[&str] = &[
    "anonymous", "industry", "information", "organisation", "organisations", "organization", "organizations", "sector", "sectors",
    "targeted", "targeting", "undisclosed", "unknown", "unnamed", "victim", "victims",
];

/// An organisation name that may be a placeholder.
pub(super) enum Placeholder {
    /// Generic words and its own sectors, such as `Targeting Information` or `Energy sector`.
    Generic,
    /// `Identity (NAME)`, which reveals nothing if a campaign has that name.
    Campaign(String),
}

/// Classifies an identity's placeholder name; `None` for any other object.
pub(super) fn classify_placeholder_identity(object: &Value<'_>) -> Option<Placeholder> {
    let is_impersonal = read_text(object, "identity_class")? == "organization"
        && object.fields().all(|(key, _)| IMPERSONAL_PROPERTIES.contains(&key));
    if !is_impersonal {
        return None;
    }

    let name = read_text(object, "name")?;
    if let Some(campaign) = name.strip_prefix("Identity (").and_then(|rest| rest.strip_suffix(')')) {
        return Some(Placeholder::Campaign(campaign.to_owned()));
    }

    let name = name.to_lowercase();
    let sectors = read_string_list(object, "sectors").join(" ").to_lowercase();
    let sectors: HashSet<&str> = split_words(&sectors).collect();
    // Beside other words, "Identity" can be part of a company's name.
    let is_generic = name == "identity"
        || split_words(&name).all(|word| PLACEHOLDER_WORDS.contains(&word) || sectors.contains(word));
    is_generic.then_some(Placeholder::Generic)
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
}
