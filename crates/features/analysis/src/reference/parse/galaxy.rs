//! Reads the clusters of a MISP galaxy.

use std::fmt;

use cresset_interop::passage::kind_of_galaxy;
use cresset_interop::topic::TopicKind;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::ObjectUuid;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::error::quote_input;
use crate::reference::source::{
    ALIASES_MAX, GALAXY_PREFIX, LINKS_MAX, RECORDS_MAX, ReferenceRecord, ReferenceSource, is_attack_id, is_slug,
    summarise_description, trim_and_validate_name,
};

/// The clusters of a galaxy, whose type may follow them in the file.
#[derive(Default)]
pub(super) struct GalaxyClusters(Vec<GalaxyCluster>);

#[derive(Deserialize)]
struct GalaxyCluster {
    value: String,
    uuid: Option<String>,
    description: Option<String>,
    meta: Option<ClusterMeta>,
    related: Option<Vec<ClusterRelation>>,
}

/// Each field is a text or a list of texts.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ClusterMeta {
    synonyms: Value,
    external_id: Value,
    kill_chain: Value,
}

#[derive(Deserialize)]
struct ClusterRelation {
    #[serde(rename = "dest-uuid")]
    target: Option<String>,
    #[serde(rename = "type")]
    type_name: Option<String>,
}

impl GalaxyClusters {
    /// Converts the clusters to a catalogue. Fails if `galaxy` is not a type that names actors, malware, campaigns
    /// or techniques.
    pub(super) fn into_source(self, galaxy: &str, version: &Value) -> Result<ReferenceSource, Problem> {
        let kind = parse_galaxy_kind(galaxy)?;

        // The version may be a number or a string.
        let edition = version.as_f64().map(|number| number as u64).or_else(|| version.as_str()?.parse().ok());
        let mut source = ReferenceSource {
            name: format!("{GALAXY_PREFIX}{galaxy}"),
            version: edition.map(|edition| edition.to_string()),
            edition,
            is_complete: true,
            ..ReferenceSource::default()
        };

        for cluster in self.0 {
            let Some(record) = cluster.to_record(kind) else { continue };
            let key = cluster.uuid.as_deref().and_then(normalise_uuid).unwrap_or_else(|| record.name.clone());
            cluster.add_relations(&key, &mut source);
            source.insert_record_unless_older(key, record);
        }
        Ok(source)
    }
}

impl GalaxyCluster {
    /// Records in `source`, under the cluster's `key`, what the cluster uses and what replaces it.
    fn add_relations(&self, key: &str, source: &mut ReferenceSource) {
        for relation in self.related.iter().flatten() {
            let Some(target) = relation.target.as_deref().and_then(normalise_uuid) else { continue };
            match relation.type_name.as_deref() {
                Some("uses") => {
                    source.uses.entry(key.to_owned()).or_default().insert(target);
                }
                Some("revoked-by") => {
                    source.successors.insert(key.to_owned(), target);
                }
                _ => {}
            }
        }
    }

    /// Converts the cluster to a record. Returns `None` if its name is invalid, or if it is a technique without an
    /// ATT&CK id.
    fn to_record(&self, kind: TopicKind) -> Option<ReferenceRecord> {
        let no_meta = ClusterMeta::default();
        let meta = self.meta.as_ref().unwrap_or(&no_meta);

        // The galaxies that are made from ATT&CK append the id to the name.
        let suffixed = self.value.rsplit_once(" - ").filter(|(_, id)| is_attack_id(kind, id));
        let id = suffixed.map(|(_, id)| id).or(iter_strings(&meta.external_id).find(|id| is_attack_id(kind, id)));
        if kind == TopicKind::Technique && id.is_none() {
            return None;
        }

        Some(ReferenceRecord {
            kind,
            name: trim_and_validate_name(suffixed.map_or(self.value.as_str(), |(name, _)| name))?,
            id: id.map(str::to_owned),
            aliases: iter_strings(&meta.synonyms).filter_map(trim_and_validate_name).take(ALIASES_MAX).collect(),
            description: self.description.clone().unwrap_or_default(),
            tactics: parse_tactics(&meta.kill_chain),
            domain: None,
            modified: 0,
        })
    }
}

impl<'de> Deserialize<'de> for GalaxyClusters {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for GalaxyClusters {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of clusters")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut clusters: A) -> Result<Self, A::Error> {
        let mut links = 0;
        while let Some(cluster) = clusters.next_element::<GalaxyCluster>()? {
            links += cluster.related.as_ref().map_or(0, Vec::len);
            if self.0.len() == RECORDS_MAX || links > LINKS_MAX {
                return Err(Error::custom(format!("more than {RECORDS_MAX} clusters or {LINKS_MAX} relations")));
            }
            self.0.push(GalaxyCluster {
                description: cluster.description.as_deref().map(summarise_description),
                ..cluster
            });
        }
        Ok(self)
    }
}

/// Returns the kind of entity that a galaxy's type names.
fn parse_galaxy_kind(galaxy: &str) -> Result<TopicKind, Problem> {
    let kind = kind_of_galaxy(galaxy).filter(|kind| *kind != TopicKind::Vulnerability && is_slug(galaxy));
    kind.ok_or_else(|| {
        let problem = format!("the galaxy {} has no actors, malware, campaigns or techniques", quote_input(galaxy));
        Problem::hinted(problem, "import a galaxy such as `threat-actor` or `malpedia`")
    })
}

/// Lists the tactics of a kill chain, each once. A tactic is the part of a phase after its last colon.
fn parse_tactics(kill_chain: &Value) -> Vec<String> {
    let tactics = iter_strings(kill_chain).filter_map(|phase| trim_and_validate_name(phase.rsplit(':').next()?));
    let mut tactics = Vec::from_iter(tactics.take(ALIASES_MAX));
    tactics.sort_unstable();
    tactics.dedup();
    tactics
}

fn iter_strings(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

fn normalise_uuid(text: &str) -> Option<String> {
    Some(ObjectUuid::parse_hyphenated(&text.to_ascii_lowercase()).ok()?.hyphenated())
}
