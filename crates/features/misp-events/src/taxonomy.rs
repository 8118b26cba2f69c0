//! Taxonomies: vocabularies of tags in MISP's own form, `machinetag.json`.

use cresset_interop::misp::served::number_of_name;
use serde::Deserialize;
use serde_json::{Number, Value, json};
use thiserror::Error;

const TAGS_MAX: usize = 20_000;

#[derive(Clone, Debug, PartialEq)]
pub struct Taxonomy {
    namespace: String,
    description: String,
    version: u64,
    exclusive: bool,
    entries: Vec<TaxonomyTag>,
}

#[derive(Clone, Debug, PartialEq)]
struct TaxonomyTag {
    tag: String,
    expanded: String,
    description: Option<String>,
    colour: Option<String>,
    numerical_value: Option<Number>,
    exclusive: bool,
}

#[derive(Deserialize)]
struct TaxonomyFile {
    namespace: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    version: u64,
    #[serde(default)]
    exclusive: bool,
    predicates: Vec<TaxonomyTerm>,
    #[serde(default)]
    values: Vec<PredicateValues>,
}

#[derive(Deserialize)]
struct TaxonomyTerm {
    value: String,
    expanded: Option<String>,
    description: Option<String>,
    colour: Option<String>,
    numerical_value: Option<Number>,
    #[serde(default)]
    exclusive: bool,
}

#[derive(Deserialize)]
struct PredicateValues {
    predicate: String,
    entry: Vec<TaxonomyTerm>,
}

impl Taxonomy {
    /// Reads a `machinetag.json`.
    ///
    /// # Errors
    /// The file has another format, or more than 20,000 tags.
    pub fn read(document: &[u8]) -> Result<Self, TaxonomyError> {
        let TaxonomyFile { namespace, description, version, exclusive, predicates, values } =
            serde_json::from_slice(document)?;

        let mut entries = Vec::new();
        for predicate in &predicates {
            let own =
                values.iter().filter(|values| values.predicate == predicate.value).flat_map(|values| &values.entry);
            let before = entries.len();
            entries.extend(own.map(|value| build_tag(&namespace, predicate, Some(value))));

            // A predicate without values is a tag by itself.
            if entries.len() == before {
                entries.push(build_tag(&namespace, predicate, None));
            }
            if entries.len() > TAGS_MAX {
                return Err(TaxonomyError::TooLarge);
            }
        }
        Ok(Self { namespace, description, version, exclusive, entries })
    }

    /// The prefix of the taxonomy's tags.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The taxonomy's numeric ID.
    pub fn number(&self) -> u64 {
        number_of_name(&self.namespace)
    }

    /// The entry for `taxonomies/index`. `is_used` reports whether the caller can see any use of a tag.
    pub fn line(&self, is_used: impl Fn(&str) -> bool) -> Value {
        let used = self.entries.iter().filter(|entry| is_used(&entry.tag)).count();
        json!({ "Taxonomy": self.metadata_to_json(), "total_count": self.entries.len(), "current_count": used })
    }

    /// The response for `taxonomies/view`.
    pub fn view(&self, is_used: impl Fn(&str) -> bool) -> Value {
        let entries = self.entries.iter().map(|entry| {
            let existing = match is_used(&entry.tag) {
                true => json!({ "Tag": { "id": number_of_name(&entry.tag).to_string(), "name": entry.tag } }),
                false => false.into(),
            };
            json!({
                "tag": entry.tag,
                "expanded": entry.expanded,
                "description": entry.description,
                "colour": entry.colour,
                "numerical_value": entry.numerical_value,
                "exclusive_predicate": entry.exclusive,
                "existing_tag": existing,
            })
        });
        json!({ "Taxonomy": self.metadata_to_json(), "entries": entries.collect::<Vec<_>>() })
    }

    fn metadata_to_json(&self) -> Value {
        json!({
            "id": self.number().to_string(),
            "namespace": self.namespace,
            "description": self.description,
            "version": self.version.to_string(),
            "enabled": true,
            "exclusive": self.exclusive,
            "required": false,
            "highlighted": false,
        })
    }
}

fn build_tag(namespace: &str, predicate: &TaxonomyTerm, value: Option<&TaxonomyTerm>) -> TaxonomyTag {
    let name = |word: &TaxonomyTerm| word.expanded.clone().unwrap_or_else(|| word.value.clone());
    let last = value.unwrap_or(predicate);
    TaxonomyTag {
        tag: match value {
            Some(value) => format!("{namespace}:{}=\"{}\"", predicate.value, value.value),
            None => format!("{namespace}:{}", predicate.value),
        },
        expanded: match value {
            Some(value) => format!("{}: {}", name(predicate), name(value)),
            None => name(predicate),
        },
        description: last.description.clone(),
        colour: last.colour.clone().or_else(|| predicate.colour.clone()),
        numerical_value: last.numerical_value.clone(),
        exclusive: predicate.exclusive,
    }
}

/// Why a taxonomy file is invalid.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TaxonomyError {
    #[error("not a taxonomy in the form of MISP's `machinetag.json`")]
    Form(#[from] serde_json::Error),
    /// Too many tags.
    #[error("it has more than {TAGS_MAX} tags")]
    TooLarge,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_made_of_predicates_and_their_values() {
        let document = json!({
            "namespace": "colour", "description": "x", "version": 3, "unknown": [1],
            "predicates": [
                { "value": "plain", "expanded": "Plain", "exclusive": true },
                { "value": "mixed", "expanded": "Mixed" },
            ],
            "values": [{ "predicate": "mixed", "entry": [{ "value": "red", "numerical_value": 7, "colour": "#FF0000" }] }],
        });
        let taxonomy = Taxonomy::read(document.to_string().as_bytes()).unwrap();
        let line = taxonomy.line(|tag| tag == "colour:plain");
        assert_eq!((&line["total_count"], &line["current_count"]), (&json!(2), &json!(1)));
        assert_eq!(line["Taxonomy"]["version"], "3");
        let view = taxonomy.view(|tag| tag == "colour:plain");
        assert_eq!(view["entries"][0]["existing_tag"]["Tag"]["name"], "colour:plain");
        assert_eq!(view["entries"][1]["tag"], "colour:mixed=\"red\"");
        assert_eq!(
            (&view["entries"][1]["expanded"], &view["entries"][1]["numerical_value"]),
            (&json!("Mixed: red"), &json!(7))
        );
    }

    #[test]
    fn other_files_are_refused() {
        for document in ["", "[]", "{}", r#"{"namespace": "x"}"#, r#"{"namespace": 7, "predicates": []}"#] {
            assert!(Taxonomy::read(document.as_bytes()).is_err(), "{document}");
        }
        let predicates: Vec<Value> = (0..=TAGS_MAX).map(|n| json!({ "value": n.to_string() })).collect();
        let many = json!({ "namespace": "x", "predicates": predicates }).to_string();
        assert!(matches!(Taxonomy::read(many.as_bytes()), Err(TaxonomyError::TooLarge)));
    }
}
