//! Targets that name nobody. STIX requires a name for an identity, so producers invent one where they state only sectors and countries.

use std::collections::HashSet;

use super::document::strings;
use super::validate::text;
use crate::json::Value;

/// Properties that do not tell one organisation from another. Any further one, such as a description, may.
#[rustfmt::skip] // A table.
const IMPERSONAL_PROPERTIES: &[&str] = &[
    "confidence", "created", "created_by_ref", "id", "identity_class", "lang", "modified", "name", "object_marking_refs", "revoked",
    "sectors", "spec_version", "type", "x_cta_country",
];

/// The words of placeholders. "Target" is also a company.
#[rustfmt::skip] // A table.
const PLACEHOLDER_WORDS: &[&str] = &[
    "anonymous", "industry", "information", "organisation", "organisations", "organization", "organizations", "sector", "sectors",
    "targeted", "targeting", "undisclosed", "unknown", "unnamed", "victim", "victims",
];

/// The name of an organisation that may stand for no particular one.
pub(super) enum Placeholder {
    /// Generic words and its own sectors, such as `Targeting Information` or `Energy sector`.
    Generic,
    /// `Identity (NAME)`. It says nothing new if a campaign has that name.
    Campaign(String),
}

/// `None` for any other object.
pub(super) fn placeholder(object: &Value<'_>) -> Option<Placeholder> {
    let is_impersonal = text(object, "identity_class")? == "organization"
        && object.fields().all(|(key, _)| IMPERSONAL_PROPERTIES.contains(&key));
    let name = text(object, "name").filter(|_| is_impersonal)?;
    if let Some(campaign) = name.strip_prefix("Identity (").and_then(|rest| rest.strip_suffix(')')) {
        return Some(Placeholder::Campaign(campaign.to_owned()));
    }
    let name = name.to_lowercase();
    let sectors = strings(object, "sectors").join(" ").to_lowercase();
    let sectors: HashSet<&str> = words(&sectors).collect();
    let is_generic = words(&name).all(|word| PLACEHOLDER_WORDS.contains(&word) || sectors.contains(word));
    is_generic.then_some(Placeholder::Generic)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
}
