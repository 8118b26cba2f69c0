//! MISP's vocabularies: galaxies, which are described entries (clusters), and taxonomies of tags in the form of `machinetag.json`.

use std::collections::BTreeMap;

use cresset_interop::misp::served::{
    EventName, Fields, ServedEvent, add_labels_and_complete_tags, is_true, members, number_of, number_of_name, uuid_of,
};
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde_json::{Number, Value, json};
use thiserror::Error;

use crate::index::IndexEntry;

pub(crate) const TAG_PREFIX: &str = "misp-galaxy:";
const CLUSTERS: &str = "GalaxyCluster";

impl IndexEntry {
    /// Whether anything in the event belongs to a cluster.
    pub fn has_galaxies(&self) -> bool {
        let on_attributes = self.attribute_tags().keys().cloned();
        self.event_tags().chain(on_attributes).any(|(name, _)| name.starts_with(TAG_PREFIX))
    }
}

/// Galaxies that some events use.
#[derive(Clone, Debug, Default)]
pub struct Galaxies {
    /// If set, only this galaxy is collected, together with its clusters.
    wanted: Option<EventName>,
    by_uuid: BTreeMap<ObjectUuid, Galaxy>,
    len: usize,
}

#[derive(Clone, Debug, Default)]
struct Galaxy {
    fields: Fields,
    clusters: BTreeMap<ObjectUuid, Fields>,
}

impl Galaxy {
    /// Copies a cluster of `event` into this galaxy, unless it is there already. Returns the number of bytes added.
    fn add_cluster_if_new(&mut self, galaxy_uuid: &ObjectUuid, event: &ServedEvent, cluster: &Fields) -> usize {
        let Some(uuid) = uuid_of(cluster).filter(|uuid| !self.clusters.contains_key(uuid)) else { return 0 };

        // Link the cluster to the numeric id that its galaxy has on this server.
        let mut fields = copy_with_id_and_labels(event, cluster, &uuid, &[]);
        fields.insert("galaxy_id".into(), number_of(galaxy_uuid).to_string().into());

        let bytes = json!(fields).to_string().len();
        self.clusters.insert(uuid, fields);
        bytes
    }
}

impl Galaxies {
    /// Gathers one galaxy, with the clusters that the events use.
    pub fn only(wanted: EventName) -> Self {
        Self { wanted: Some(wanted), ..Self::default() }
    }

    /// Adds the galaxies that an event uses, ignoring those on deleted attributes.
    pub fn add(&mut self, event: &ServedEvent) {
        let attributes = event.attributes().map(|(_, attribute)| attribute);
        let live_attributes = attributes.filter(|attribute| !is_true(attribute.get("deleted")));
        for element in std::iter::once(event.fields()).chain(live_attributes) {
            for galaxy in members(element, "Galaxy") {
                self.add_galaxy(event, galaxy);
            }
        }
    }

    /// Adds a galaxy that `event` embeds to those collected for a client's request. In MISP, a galaxy is a
    /// catalogue, for example of threat actors, and its entries are called clusters. Many events embed the same
    /// ones, so only the first copy of each is kept. `self.len` tracks the approximate size of the response.
    fn add_galaxy(&mut self, event: &ServedEvent, galaxy: &Fields) {
        let Some(uuid) = uuid_of(galaxy) else { return };

        // If the client asked for one galaxy, ignore the others.
        if self.wanted.is_some_and(|wanted| !wanted.is_of(&uuid)) {
            return;
        }

        // The first time, copy the galaxy's own fields without its clusters.
        let known = self.by_uuid.entry(uuid).or_insert_with(|| {
            let fields = copy_with_id_and_labels(event, galaxy, &uuid, &[CLUSTERS]);
            self.len += json!(fields).to_string().len();
            Galaxy { fields, clusters: BTreeMap::new() }
        });

        // Clusters are listed only when a single galaxy is requested.
        if self.wanted.is_some() {
            for cluster in members(galaxy, CLUSTERS) {
                self.len += known.add_cluster_if_new(&uuid, event, cluster);
            }
        }
    }

    /// The approximate size of the galaxies in a response, in bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no galaxy was collected.
    pub fn is_empty(&self) -> bool {
        self.by_uuid.is_empty()
    }

    /// `{"Galaxy": {..}}` for each, or `{"Galaxy": {..}, "GalaxyCluster": [..]}` for the one that was wanted.
    pub fn into_documents(self) -> impl Iterator<Item = Value> {
        let with_clusters = self.wanted.is_some();
        self.by_uuid.into_values().map(move |Galaxy { fields, clusters }| match with_clusters {
            true => json!({ "Galaxy": fields, CLUSTERS: clusters.into_values().collect::<Vec<_>>() }),
            false => json!({ "Galaxy": fields }),
        })
    }
}

/// Copies an element for use outside its event, adding its numeric ID and its inherited labels.
pub(crate) fn copy_with_id_and_labels(
    event: &ServedEvent,
    element: &Fields,
    uuid: &ObjectUuid,
    omitted_keys: &[&str],
) -> Fields {
    let remaining = element.iter().filter(|(key, _)| !omitted_keys.contains(&key.as_str()));
    let mut fields: Fields = remaining.map(|(key, value)| (key.clone(), value.clone())).collect();
    fields.insert("id".into(), number_of(uuid).to_string().into());
    add_labels_and_complete_tags(
        &mut fields,
        event.labels().find_labels_by_uuid(uuid).unwrap_or(event.labels().container()),
        None,
    );
    fields
}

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
    use crate::tests::serve;

    const GALAXY: &str = "0b1c2d3e-0000-4000-8000-0000000000a1";

    fn galaxy(clusters: &[u8]) -> Value {
        let uuid = |number: &u8| format!("0b1c2d3e-0000-4000-8000-0000000000c{number}");
        let cluster = |number: &u8| json!({ "uuid": uuid(number), "value": number.to_string() });
        let clusters: Vec<Value> = clusters.iter().map(cluster).collect();
        json!([{ "id": "7", "uuid": GALAXY, "name": "Tool", "type": "tool", CLUSTERS: clusters }])
    }

    fn event() -> ServedEvent {
        let tag = json!([{ "name": "misp-galaxy:tool=\"2\"" }]);
        let attribute = |deleted: bool, clusters: &[u8]| {
            let galaxies = galaxy(clusters);
            json!({ "type": "text", "value": "x", "deleted": deleted, "Tag": tag, "Galaxy": galaxies })
        };
        serve(json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x", "Galaxy": galaxy(&[1]),
            "Attribute": [attribute(false, &[1, 2]), attribute(true, &[3])],
        }}))
    }

    #[test]
    fn what_events_use_of_a_galaxy_comes_together() {
        let event = event();
        assert!(IndexEntry::from(&event).has_galaxies());
        let name = EventName::parse(GALAXY).unwrap();
        let gather = |mut galaxies: Galaxies| {
            galaxies.add(&event);
            galaxies.add(&event);
            galaxies.into_documents().collect::<Vec<_>>()
        };
        let number = number_of(&ObjectUuid::parse_hyphenated(GALAXY).unwrap());
        let [mut all] = gather(Galaxies::default()).try_into().unwrap();
        let labels = all["Galaxy"].as_object_mut().unwrap().remove("Tag").unwrap();
        assert_eq!(labels[0]["name"], "tlp:amber+strict", "it is marked as its event is");
        assert_eq!(
            all,
            json!({ "Galaxy": { "id": number.to_string(), "uuid": GALAXY, "name": "Tool", "type": "tool" } })
        );
        for name in [name, EventName::Number(number)] {
            let [one] = gather(Galaxies::only(name)).try_into().unwrap();
            let values: Vec<&Value> =
                one[CLUSTERS].as_array().unwrap().iter().map(|cluster| &cluster["value"]).collect();
            assert_eq!(values, ["1", "2"]);
        }
        assert!(gather(Galaxies::only(EventName::Number(7))).is_empty());
    }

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
