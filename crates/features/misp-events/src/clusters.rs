//! Custom galaxy clusters, and how they are embedded in the elements that are tagged with them. MISP servers synchronise them
//! separately from events, which carry only their tags. Between hubs, a cluster is embedded in each tagged element, so that it
//! is marked at least as strictly. Related custom clusters are embedded next to it, without a tag.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cresset_interop::ParseError;
use cresset_interop::json::{Value, parse_large};
use cresset_interop::labels::is_stricter_than_green;
use cresset_interop::misp::labels::tag_names;
use cresset_interop::misp::served::{
    ElementKind, Fields, Organisation, ServedEvent, copy_selected_non_null_fields, derive_v8_uuid, is_true, members,
    members_mut, number_of, portable_uuid, scalar_to_string, set_fields, to_fields, uuid_of,
};
use cresset_interop::misp::wrapper::strip_event_wrapper;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value as Json, json};
use thiserror::Error;

use crate::annotations::{resolve_creator, restore_lowered_distribution};
use crate::galaxies::{TAG_PREFIX, copy_with_id_and_labels};
use crate::revision::{Revision, contains_text, for_each_element};

const GALAXY: &str = ElementKind::Galaxy.key();
const CLUSTER: &str = ElementKind::Cluster.key();
const ELEMENTS: &str = "GalaxyElement";
const RELATIONS: &str = "GalaxyClusterRelation";
/// The field and value that distinguish a related cluster from one that the element is tagged with.
const RELATED: (&str, &str) = ("relationship_type", "related-cluster");

/// Maximum size of a cluster, five times that of the largest in MISP's default galaxies.
const CLUSTER_BYTES_MAX: usize = 512 << 10;

const GALAXY_FIELDS: [&str; 8] =
    ["uuid", "name", "type", "description", "version", "icon", "namespace", "kill_chain_order"];
const CLUSTER_FIELDS: [&str; 14] = [
    "uuid",
    "collection_uuid",
    "type",
    "value",
    "description",
    "source",
    "authors",
    "version",
    "distribution",
    "SharingGroup",
    "extends_uuid",
    "extends_version",
    "published",
    "deleted",
];
const RELATION_FIELDS: [&str; 5] =
    ["referenced_galaxy_cluster_uuid", "referenced_galaxy_cluster_type", "distribution", "SharingGroup", "Tag"];

/// A user-defined galaxy cluster, as opposed to the defaults that ship with MISP.
#[derive(Clone, Debug, PartialEq)]
pub struct CustomCluster {
    pub uuid: ObjectUuid,
    /// Rises with each change.
    pub version: u64,
    /// The name of the cluster's tag.
    pub tag: String,
    /// The approximate size in bytes.
    pub bytes: usize,
    galaxy: Fields,
    fields: Fields,
}

/// Why a pushed cluster is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ClusterError {
    /// It lacks something that MISP requires.
    #[error("a cluster needs `uuid`, `type`, `value` and a `Galaxy` with its `uuid`")]
    Incomplete,
    /// The cluster is one of MISP's defaults.
    #[error("Only non-default clusters can be saved")]
    Default,
    /// The cluster exceeds the size limit.
    #[error("a cluster must not exceed {CLUSTER_BYTES_MAX} bytes")]
    TooLarge,
}

impl CustomCluster {
    /// Serialises the cluster with its tag and galaxy.
    pub fn to_json(&self) -> String {
        serde_json::json!([self.tag, self.galaxy, self.fields]).to_string()
    }

    /// Reads one member of the list that a server pushes; `sender` is its creator if it names none. `is_lowered` says that the
    /// sender has lowered "connected communities" to "this community", as MISP does before it pushes.
    pub fn pushed(pushed: &Json, sender: &Organisation, is_lowered: bool) -> Result<Self, ClusterError> {
        let input = pushed.get(CLUSTER).unwrap_or(pushed).as_object().ok_or(ClusterError::Incomplete)?;
        if is_true(input.get("default")) {
            return Err(ClusterError::Default);
        }

        let galaxy = input.get(GALAXY).and_then(Json::as_object).ok_or(ClusterError::Incomplete)?;
        let mut fields = Self::read_pushed_fields(input, sender, is_lowered)?;
        copy_analyst_data(input, pushed, &mut fields);

        let cluster = Self::from_fields(&copy_selected_non_null_fields(galaxy, &GALAXY_FIELDS), fields)
            .ok_or(ClusterError::Incomplete)?;
        if cluster.bytes > CLUSTER_BYTES_MAX { Err(ClusterError::TooLarge) } else { Ok(cluster) }
    }

    /// Returns the shareable fields of a galaxy cluster that a MISP server has pushed. A cluster is an entry in a
    /// catalogue, such as one threat actor, and needs a UUID, type and value. `is_lowered` says that the server
    /// narrowed the cluster's distribution before sending, as MISP does, which is undone here.
    fn read_pushed_fields(input: &Fields, sender: &Organisation, is_lowered: bool) -> Result<Fields, ClusterError> {
        let uuid = uuid_of(input).ok_or(ClusterError::Incomplete)?;
        let type_name = scalar_to_string(input.get("type"));
        if type_name.is_empty() || scalar_to_string(input.get("value")).is_empty() {
            return Err(ClusterError::Incomplete);
        }

        // Copy only known fields, because the others are local to the sending server.
        let mut fields = copy_selected_non_null_fields(input, &CLUSTER_FIELDS);
        restore_lowered_distribution(&mut fields, is_lowered);
        Self::remove_author_mailboxes(&mut fields);

        // Add the nested lists, filtered likewise, and the fields that the hub sets itself.
        let elements = members(input, ELEMENTS)
            .map(|element| Json::from(copy_selected_non_null_fields(element, &["key", "value"])));
        let relations = members(input, RELATIONS).map(|relation| read_pushed_relation(relation, &uuid, is_lowered));
        let assigned_fields = [
            // Events refer to the cluster by this tag.
            ("tag_name", format!("{TAG_PREFIX}{type_name}=\"{}\"", scalar_to_string(input.get("uuid"))).into()),
            // It is a custom cluster, not one that ships with MISP.
            ("default", false.into()),
            // The creating organisation, which defaults to the sender.
            ("Orgc", resolve_creator(input.get("Orgc"), sender)),
            (ELEMENTS, elements.collect()),
            (RELATIONS, relations.collect()),
        ];
        set_fields(&mut fields, assigned_fields);
        Ok(fields)
    }

    /// Removes mailboxes from `authors`. They identify a person, and would hold the cluster for review.
    fn remove_author_mailboxes(fields: &mut Fields) {
        if let Some(Json::Array(authors)) = fields.get_mut("authors") {
            authors.retain(|author| author.as_str().is_some_and(|author| !author.contains('@')));
        }
    }

    /// Reads a custom cluster. Returns `None` for MISP's built-in clusters, whose tags contain a name and not a UUID.
    fn from_fields(galaxy: &Fields, fields: Fields) -> Option<Self> {
        let uuid = uuid_of(&fields)?;
        let tag = scalar_to_string(fields.get("tag_name"));
        uuid_of(galaxy)?;
        if !tag.to_ascii_lowercase().contains(&uuid.hyphenated()) || is_true(fields.get("default")) {
            return None;
        }

        let galaxy: Fields =
            galaxy.iter().filter(|(key, _)| *key != CLUSTER).map(|(key, value)| (key.clone(), value.clone())).collect();
        let version = read_cluster_version(&fields);
        let bytes = json!([galaxy, fields]).to_string().len();
        Some(Self { uuid, version, tag, bytes, galaxy, fields })
    }

    /// The cluster's numeric distribution level.
    pub fn distribution(&self) -> String {
        scalar_to_string(self.fields.get("distribution"))
    }

    /// Whether this cluster has a relation that causes `other` to be shared with it.
    pub fn relates_to(&self, other: &ObjectUuid) -> bool {
        self.shareable_relations().any(|(target, _)| target == *other)
    }

    /// The target and distribution of each relation that may leave the community. Embedding a target reveals the relation, so
    /// restricted clusters and relations yield nothing.
    fn shareable_relations(&self) -> impl Iterator<Item = (ObjectUuid, String)> {
        let own =
            if is_true(self.fields.get("published")) { read_distribution_if_shareable(&self.fields) } else { None };
        members(&self.fields, RELATIONS).filter_map(move |relation| {
            let target =
                ObjectUuid::parse_hyphenated(&scalar_to_string(relation.get("referenced_galaxy_cluster_uuid"))).ok()?;
            Some((target, read_distribution_if_shareable(relation)?.min(own.clone()?)))
        })
    }

    /// A copy marked as the target of a relation with distribution `level`.
    fn to_related_copy(&self, level: &str) -> Self {
        let mut related = self.clone();
        related.fields.insert(RELATED.0.into(), RELATED.1.into());
        if self.distribution() == "3" {
            related.fields.insert("distribution".into(), level.into());
        }
        related
    }

    fn is_relation_target(&self) -> bool {
        scalar_to_string(self.fields.get(RELATED.0)) == RELATED.1
    }

    /// The cluster as `galaxy_clusters/view` has it, with all that a server needs to store it.
    pub fn to_fields(&self) -> Fields {
        let mut fields = self.fields.clone();
        let number = |uuid: Option<ObjectUuid>| uuid.map_or(0, |uuid| number_of(&uuid)).to_string();
        let mut galaxy = copy_selected_non_null_fields(&self.galaxy, &GALAXY_FIELDS);
        let galaxy_id = number(uuid_of(&self.galaxy));
        galaxy.insert("id".into(), galaxy_id.clone().into());

        let assigned_fields = [
            ("id", number(Some(self.uuid)).into()),
            ("galaxy_id", galaxy_id.into()),
            ("galaxy_uuid", scalar_to_string(galaxy.get("uuid")).into()),
            ("orgc_id", number(fields.get("Orgc").and_then(Json::as_object).and_then(uuid_of)).into()),
            ("version", self.version.to_string().into()),
            ("default", false.into()),
            ("published", true.into()),
            ("locked", true.into()),
            (GALAXY, galaxy.into()),
        ];
        set_fields(&mut fields, assigned_fields);
        fields
    }

    /// Adds the cluster to `galaxies`, unless they contain this version or a newer one.
    fn insert_if_absent_or_newer(&self, galaxies: &mut Vec<Fields>) {
        let known = galaxies
            .iter_mut()
            .flat_map(|galaxy| members_mut(galaxy, CLUSTER))
            .find(|cluster| uuid_of(cluster) == Some(self.uuid));
        match known {
            Some(known) if read_cluster_version(known) < self.version => {
                // Keep the analyst data, which MISP pushes separately from its cluster.
                known.retain(|key, _| ElementKind::ANALYST_DATA.iter().any(|kind| kind.key() == key));
                known.extend(self.fields.clone());
            }
            Some(_) => {}
            None => self.append_to_own_galaxy(galaxies),
        }
    }

    /// Appends the cluster to its galaxy, which is added if `galaxies` lack it.
    fn append_to_own_galaxy(&self, galaxies: &mut Vec<Fields>) {
        let own = galaxies.iter_mut().find(|galaxy| uuid_of(galaxy) == uuid_of(&self.galaxy));
        match own.and_then(|galaxy| galaxy.get_mut(CLUSTER)?.as_array_mut()) {
            Some(clusters) => clusters.push(self.fields.clone().into()),
            None => {
                let mut galaxy = self.galaxy.clone();
                galaxy.insert(CLUSTER.into(), json!([self.fields]));
                galaxies.push(galaxy);
            }
        }
    }
}

/// Copies the analyst data, which `galaxy_clusters/view` has in the cluster or beside it.
fn copy_analyst_data(cluster: &Fields, wrapper: &Json, fields: &mut Fields) {
    for key in ElementKind::ANALYST_DATA.map(ElementKind::key) {
        if let Some(Json::Array(list)) = cluster.get(key).or(wrapper.get(key))
            && !list.is_empty()
        {
            fields.insert(key.to_owned(), list.clone().into());
        }
    }
}

/// The custom clusters of a served event.
pub trait WithClusters {
    /// The event's custom clusters that `is_wanted` accepts, each with the labels that apply where it is embedded.
    fn custom_clusters(&self, is_wanted: &dyn Fn(&ObjectUuid) -> bool) -> Vec<CustomCluster>;
}

impl WithClusters for ServedEvent {
    fn custom_clusters(&self, is_wanted: &dyn Fn(&ObjectUuid) -> bool) -> Vec<CustomCluster> {
        let found = self.elements(&|kind, uuid| kind == ElementKind::Cluster && is_wanted(uuid));
        let custom = found.iter().filter_map(|element| {
            let uuid = element.uuid()?;
            let mut fields = copy_with_id_and_labels(self, element.fields, &uuid, &[]);
            fields.insert("distribution".into(), self.element_labels(element).distribution_level().into());
            fields.entry("Orgc").or_insert_with(|| self.fields().get("Orgc").cloned().unwrap_or_default());
            CustomCluster::from_fields(element.parent?, fields)
        });
        custom.collect()
    }
}

/// Reads one relation of a pushed `cluster`.
fn read_pushed_relation(input: &Fields, cluster: &ObjectUuid, is_lowered: bool) -> Json {
    // MISP gives relations no UUID, and a hub needs one to find their marking again.
    let target = Json::from(copy_selected_non_null_fields(input, RELATION_FIELDS.split_at(2).0)).to_string();
    let uuid = portable_uuid(&derive_v8_uuid(&[b"relation", &cluster.0, target.as_bytes()]));

    let mut relation = copy_selected_non_null_fields(input, &RELATION_FIELDS);
    relation.insert("uuid".into(), uuid.hyphenated().into());
    relation.insert("default".into(), false.into());
    restore_lowered_distribution(&mut relation, is_lowered);
    Json::from(relation)
}

/// The distribution of a cluster or relation, if nothing keeps it within the community.
fn read_distribution_if_shareable(element: &Fields) -> Option<String> {
    let is_restricted = is_true(element.get("local"))
        || members(element, "Tag").any(|tag| is_stricter_than_green(&scalar_to_string(tag.get("name"))));
    Some(scalar_to_string(element.get("distribution")))
        .filter(|level| !is_restricted && ["2", "3"].contains(&level.as_str()))
}

fn read_cluster_version(cluster: &Fields) -> u64 {
    scalar_to_string(cluster.get("version")).parse().unwrap_or(0)
}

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
