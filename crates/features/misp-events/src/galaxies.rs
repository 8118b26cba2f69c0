//! Collects MISP galaxies, which are vocabularies of described entries (clusters), from the events that embed them.

use std::collections::BTreeMap;

use cresset_interop::misp::served::{
    EventName, Fields, ServedEvent, add_labels_and_complete_tags, is_true, members, number_of, uuid_of,
};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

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
}
