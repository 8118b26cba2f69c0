//! Embeds custom galaxy clusters in the elements that are tagged with them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cresset_interop::ParseError;
use cresset_interop::json::{Value, parse_large};
use cresset_interop::misp::labels::tag_names;
use cresset_interop::misp::served::{ElementKind, Fields, members, to_fields, uuid_of};
use cresset_interop::misp::wrapper::strip_event_wrapper;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value as Json, json};

use crate::clusters::{CLUSTER, CustomCluster, GALAXY};
use crate::galaxies::TAG_PREFIX;
use crate::revision::{Revision, contains_text, for_each_element};

/// Size limit for embedded cluster copies in an event. Beyond it, each further cluster is attached only once.
const COPIES_BYTES_MAX: usize = 4 << 20;

/// Finds the newest pushed cluster by the name of its tag, or by its UUID.
pub type PushedClusters<'p> = &'p dyn Fn(&str) -> Option<Arc<CustomCluster>>;

impl Revision {
    /// Synchronises a document's clusters with its tags. Each tag gets the newest cluster that was pushed or that the element had
    /// in the `earlier` version. Removing a tag removes its cluster and the related clusters.
    ///
    /// # Errors
    /// Fails if the document is not strict JSON.
    pub fn attach_clusters(
        &mut self,
        document: &[u8],
        earlier: Option<&[u8]>,
        pushed: PushedClusters<'_>,
    ) -> Result<(), ParseError> {
        let mut attached = match earlier {
            Some(earlier) if contains_text(earlier, CLUSTER) => find_attached_clusters(earlier)?,
            _ => AttachedClusters::new(),
        };
        if attached.is_empty() && !contains_text(document, TAG_PREFIX) {
            return Ok(());
        }

        let mut embedder = ClusterEmbedder { pushed, bytes: 0, embedded: HashSet::new(), targets: HashMap::new() };
        visit_event_and_attributes(document, &mut |(kind, uuid), element| {
            let earlier_clusters = attached.remove(&(kind, uuid)).unwrap_or_default();
            if let Some(galaxies) = embedder.build_updated_galaxies(element, &earlier_clusters) {
                self.update(kind, uuid, to_fields([(GALAXY, json!(galaxies))]));
            }
        })
    }
}

/// The custom clusters that each element has because of its tags or their relations.
type AttachedClusters = HashMap<(ElementKind, ObjectUuid), Vec<CustomCluster>>;

fn find_attached_clusters(document: &[u8]) -> Result<AttachedClusters, ParseError> {
    let mut attached = AttachedClusters::new();
    visit_event_and_attributes(document, &mut |key, element| {
        let tags: Vec<String> = tag_names(element).collect();
        for galaxy in read_galaxies(element).unwrap_or_default() {
            let is_attached = |cluster: &CustomCluster| tags.contains(&cluster.tag) || cluster.is_relation_target();
            attached.entry(key).or_default().extend(read_custom_clusters(&galaxy).filter(is_attached));
        }
    })?;
    Ok(attached)
}

/// Embeds clusters in the elements of one event, within [`COPIES_BYTES_MAX`].
struct ClusterEmbedder<'p> {
    pushed: PushedClusters<'p>,
    /// The size of the copies so far.
    bytes: usize,
    /// The clusters that some element has already.
    embedded: HashSet<ObjectUuid>,
    /// Caches the look-ups of relation targets.
    targets: HashMap<ObjectUuid, Option<Arc<CustomCluster>>>,
}

impl ClusterEmbedder<'_> {
    /// Returns an element's galaxies with the clusters of its tags embedded, if that changes them.
    fn build_updated_galaxies(&mut self, element: &Value<'_>, earlier: &[CustomCluster]) -> Option<Vec<Fields>> {
        let tags: Vec<String> = tag_names(element).filter(|tag| tag.starts_with(TAG_PREFIX)).collect();
        if tags.is_empty() && earlier.is_empty() {
            return None;
        }

        let original = read_galaxies(element)?;
        let mut galaxies = original.clone();
        self.sync_clusters_with_tags(&tags, earlier, &mut galaxies);
        self.embed_related_clusters(&tags, earlier, &mut galaxies);
        (galaxies != original).then_some(galaxies)
    }

    /// Gives an element's `galaxies` the newest cluster for each of its `tags`, and removes its other `earlier` clusters.
    fn sync_clusters_with_tags(&mut self, tags: &[String], earlier: &[CustomCluster], galaxies: &mut Vec<Fields>) {
        for cluster in earlier {
            if tags.contains(&cluster.tag) && !cluster.is_relation_target() {
                cluster.insert_if_absent_or_newer(galaxies);
            } else {
                remove_cluster(galaxies, cluster);
            }
        }

        for tag in tags {
            let Some(cluster) = (self.pushed)(tag) else { continue };
            let is_first_copy = self.embedded.insert(cluster.uuid);
            let is_update = earlier.iter().any(|known| known.uuid == cluster.uuid);
            if is_first_copy || is_update || self.bytes < COPIES_BYTES_MAX {
                self.bytes += cluster.bytes;
                cluster.insert_if_absent_or_newer(galaxies);
            }
        }
    }

    /// Adds the clusters that the tagged ones in `galaxies` relate to.
    fn embed_related_clusters(&mut self, tags: &[String], earlier: &[CustomCluster], galaxies: &mut Vec<Fields>) {
        let tagged = galaxies.iter().flat_map(read_custom_clusters).filter(|cluster| tags.contains(&cluster.tag));
        let relations: Vec<_> = tagged.flat_map(|cluster| Vec::from_iter(cluster.shareable_relations())).collect();

        for (target, level) in relations {
            let pushed_copy = self.targets.entry(target).or_insert_with(|| (self.pushed)(&target.hyphenated()));
            let earlier_copy = earlier.iter().find(|cluster| cluster.uuid == target);
            let is_first_copy = self.embedded.insert(target);
            if is_first_copy || earlier_copy.is_some() || self.bytes < COPIES_BYTES_MAX {
                // Both copies are offered, and the newer one stays.
                let copies = earlier_copy.into_iter().chain(pushed_copy.as_deref());
                for cluster in copies.filter(|cluster| !tags.contains(&cluster.tag)) {
                    self.bytes += cluster.bytes;
                    cluster.to_related_copy(&level).insert_if_absent_or_newer(galaxies);
                }
            }
        }
    }
}

fn read_custom_clusters(galaxy: &Fields) -> impl Iterator<Item = CustomCluster> {
    members(galaxy, CLUSTER).filter_map(|cluster| CustomCluster::from_fields(galaxy, cluster.clone()))
}

fn visit_event_and_attributes(
    document: &[u8],
    visit: &mut dyn FnMut((ElementKind, ObjectUuid), &Value<'_>),
) -> Result<(), ParseError> {
    let document = parse_large(document)?;
    visit((ElementKind::Event, ObjectUuid([0; 16])), strip_event_wrapper(&document));
    for_each_element(strip_event_wrapper(&document), &mut |_, key, element| {
        if key.0 == ElementKind::Attribute {
            visit(key, element);
        }
    });
    Ok(())
}

/// The element's galaxies; `None` if `Galaxy` is not a list of objects.
fn read_galaxies(element: &Value<'_>) -> Option<Vec<Fields>> {
    match element.get(GALAXY).filter(|list| list.raw != "null") {
        Some(list) => serde_json::from_str(list.raw).ok(),
        None => Some(Vec::new()),
    }
}

fn remove_cluster(galaxies: &mut Vec<Fields>, cluster: &CustomCluster) {
    galaxies.retain_mut(|galaxy| {
        let Some(clusters) = galaxy.get_mut(CLUSTER).and_then(Json::as_array_mut) else { return true };
        clusters.retain(|other| other.as_object().and_then(uuid_of) != Some(cluster.uuid));
        !clusters.is_empty()
    });
}
