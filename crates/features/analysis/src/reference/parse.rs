//! Reads a bundle of ATT&CK in STIX 2.0 or 2.1, or the clusters of a MISP galaxy. The file is streamed, since most of it is not kept.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufRead, BufReader, Read};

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

/// Maximum size of a file. Enterprise ATT&CK has about 50 MB.
pub const FILE_BYTES_MAX: usize = 128 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const EXPECTED: &str = "give a STIX bundle of ATT&CK, or a file from the folder `clusters` of misp-galaxy";

#[derive(Deserialize)]
struct ReferenceFile {
    #[serde(rename = "type")]
    type_name: Option<String>,
    objects: Option<AttackObjects>,
    values: Option<GalaxyClusters>,
    #[serde(default)]
    version: Value,
}

/// Parses a bundle of ATT&CK or the clusters of a galaxy. Refuses a file that is too large or describes nothing.
pub(super) fn parse_catalogue_file(file: impl Read) -> Result<ReferenceSource, Problem> {
    let source = match read_document(file)? {
        ReferenceFile { objects: Some(objects), .. } => objects.into_source()?,
        ReferenceFile { values: Some(clusters), type_name: Some(galaxy), version, .. } => {
            clusters.into_source(&galaxy, &version)?
        }
        _ => return Err(Problem::hinted("it is neither a STIX bundle nor the clusters of a galaxy", EXPECTED)),
    };

    if source.records.is_empty() && source.count_links() == 0 && source.tactics.is_empty() && source.matrices.is_empty()
    {
        return Err(Problem::hinted("it describes no actor, malware, campaign or technique", EXPECTED));
    }
    Ok(source)
}

/// Reads the JSON document, up to the size limit.
fn read_document(file: impl Read) -> Result<ReferenceFile, Problem> {
    let mut file = BufReader::with_capacity(64 << 10, file.take(FILE_BYTES_MAX as u64));
    if file.fill_buf().is_ok_and(|start| start.starts_with(BYTE_ORDER_MARK)) {
        file.consume(BYTE_ORDER_MARK.len());
    }

    match serde_json::from_reader(&mut file) {
        Ok(document) => Ok(document),
        // To the parser, reaching the size limit looks like the end of the file.
        Err(_) if file.get_ref().limit() == 0 => {
            Err(Problem::hinted(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20), EXPECTED))
        }
        Err(error) if error.is_eof() => Err(Problem::hinted("it is empty or cut short", "download it again")),
        Err(error) => Err(Problem::hinted(format!("it cannot be read: {error}"), EXPECTED)),
    }
}

const ENTERPRISE: &str = "enterprise-attack";
/// Types that make a bundle a report, whose techniques are only copies.
const REPORT_TYPES: [&str; 6] = ["grouping", "incident", "indicator", "observed-data", "report", "sighting"];

/// The objects of a bundle, each reduced as soon as it is read.
#[derive(Default)]
struct AttackObjects {
    source: ReferenceSource,
    /// How many objects belong to each domain.
    domains: BTreeMap<String, usize>,
    links: usize,
    is_report: bool,
}

#[derive(Deserialize)]
struct AttackObject {
    #[serde(rename = "type")]
    type_name: String,
    id: String,
    name: Option<String>,
    description: Option<String>,
    modified: Option<String>,
    revoked: Option<bool>,
    aliases: Option<Vec<String>>,
    external_references: Option<Vec<ExternalReference>>,
    kill_chain_phases: Option<Vec<KillChainPhase>>,
    relationship_type: Option<String>,
    source_ref: Option<String>,
    target_ref: Option<String>,
    tactic_refs: Option<Vec<String>>,
    x_mitre_aliases: Option<Vec<String>>,
    x_mitre_deprecated: Option<bool>,
    x_mitre_domains: Option<Vec<String>>,
    x_mitre_shortname: Option<String>,
    x_mitre_version: Option<Value>,
}

#[derive(Deserialize)]
struct ExternalReference {
    source_name: Option<String>,
    external_id: Option<String>,
}

#[derive(Deserialize)]
struct KillChainPhase {
    kill_chain_name: String,
    phase_name: String,
}

impl AttackObjects {
    fn into_source(self) -> Result<ReferenceSource, Problem> {
        if self.is_report {
            return Err(Problem::hinted("it is a report, not a catalogue", "share it with `cresset publish`"));
        }
        // Groups and software belong to several domains, so the matrix decides if there is one.
        let of_matrix =
            self.source.matrices.values().map(|(domain, _)| domain).min_by_key(|domain| *domain != ENTERPRISE);
        let most_common = self.domains.iter().max_by_key(|(domain, count)| (**count, *domain == ENTERPRISE));
        let name = of_matrix.or(most_common.map(|(domain, _)| domain)).map_or(ENTERPRISE, String::as_str).to_owned();
        Ok(ReferenceSource { name, ..self.source })
    }

    /// Adds one STIX object of the bundle to the catalogue. An object that lacks a required field is skipped.
    fn add_object(&mut self, object: &AttackObject) -> Option<()> {
        self.is_report |= REPORT_TYPES.contains(&object.type_name.as_str());
        let uuid = parse_stix_uuid(&object.id)?;

        let kind = match object.type_name.as_str() {
            "intrusion-set" => TopicKind::Actor,
            "malware" | "tool" => TopicKind::Malware,
            "campaign" => TopicKind::Campaign,
            "attack-pattern" => TopicKind::Technique,
            "relationship" => return self.add_relationship(object),
            _ => return self.add_tactic_matrix_or_collection(uuid, object),
        };
        self.add_record(uuid, kind, object)
    }

    /// Adds an actor, malware, campaign or technique, and counts it for its domain, such as Enterprise. Returns `None`
    /// if it is invalid and skipped, or has no domain to count.
    fn add_record(&mut self, uuid: String, kind: TopicKind, object: &AttackObject) -> Option<()> {
        let record = object.to_record(kind)?;
        let domain = record.domain.clone();

        self.source.insert_record_unless_older(uuid, record);
        *self.domains.entry(domain?).or_default() += 1;
        Some(())
    }

    fn add_relationship(&mut self, object: &AttackObject) -> Option<()> {
        if object.revoked == Some(true) || object.x_mitre_deprecated == Some(true) {
            return None;
        }
        let from = parse_stix_uuid(object.source_ref.as_deref()?)?;
        let to = parse_stix_uuid(object.target_ref.as_deref()?)?;
        let is_new = match object.relationship_type.as_deref()? {
            "uses" => self.source.uses.entry(from).or_default().insert(to),
            "revoked-by" => self.source.successors.insert(from, to).is_none(),
            _ => false,
        };
        self.links += usize::from(is_new);
        Some(())
    }

    /// Adds an object that describes ATT&CK itself: a tactic, a matrix or the collection. Other types are ignored.
    ///
    /// Returns `None` if a field that is needed is missing or invalid.
    fn add_tactic_matrix_or_collection(&mut self, uuid: String, object: &AttackObject) -> Option<()> {
        match object.type_name.as_str() {
            // A tactic is an attacker's goal. Techniques refer to it by its short name, such as `initial-access`.
            "x-mitre-tactic" => {
                let short_name = trim_and_validate_name(object.x_mitre_shortname.as_deref()?)?;
                let name = trim_and_validate_name(object.name.as_deref()?)?;
                self.source.tactics.insert(uuid, (short_name, name));
            }

            // A matrix orders the tactics of one domain, such as Enterprise, into columns.
            "x-mitre-matrix" if object.x_mitre_deprecated != Some(true) => {
                let stated = object.x_mitre_domains.iter().flatten().map(String::as_str);
                let domain = object.attack_id().into_iter().chain(stated).find_map(parse_attack_domain)?;
                let columns = object.tactic_refs.iter().flatten().filter_map(|id| parse_stix_uuid(id));
                self.source.matrices.insert(uuid, (domain, columns.take(ALIASES_MAX).collect()));
            }

            // Only a whole release has a collection.
            "x-mitre-collection" => {
                self.source.is_complete = true;
                self.source.edition = object.parse_modified_time();
                self.source.version = object.x_mitre_version.as_ref()?.as_str().and_then(trim_and_validate_name);
            }
            _ => {}
        }
        Some(())
    }
}

impl AttackObject {
    /// Converts the object to a record, unless it lacks a valid name or ATT&CK id. The file comes from outside, so each
    /// name is validated and each list is capped.
    fn to_record(&self, kind: TopicKind) -> Option<ReferenceRecord> {
        let aliases = self.aliases.iter().chain(&self.x_mitre_aliases).flatten();
        let tactics = self.iter_attack_phases().filter_map(|phase| trim_and_validate_name(&phase.phase_name));
        let phase_domain = self.iter_attack_phases().find_map(|phase| parse_attack_domain(&phase.kill_chain_name));

        Some(ReferenceRecord {
            kind,
            name: trim_and_validate_name(self.name.as_deref()?)?,
            id: Some(self.attack_id().filter(|id| is_attack_id(kind, id))?.to_owned()),
            aliases: aliases.filter_map(|alias| trim_and_validate_name(alias)).take(ALIASES_MAX).collect(),
            description: summarise_description(self.description.as_deref().unwrap_or_default()),
            tactics: tactics.take(ALIASES_MAX).collect(),
            domain: phase_domain.or(self.select_declared_domain()),
            modified: self.parse_modified_time().unwrap_or_default(),
        })
    }

    /// Iterates over the phases of ATT&CK's own kill chains, which state a technique's tactics and tell its domain best.
    fn iter_attack_phases(&self) -> impl Iterator<Item = &KillChainPhase> {
        self.kill_chain_phases.iter().flatten().filter(|phase| is_attack_source(&phase.kill_chain_name))
    }

    fn attack_id(&self) -> Option<&str> {
        let references = self.external_references.iter().flatten();
        references
            .filter(|reference| reference.source_name.as_deref().is_some_and(is_attack_source))
            .find_map(|reference| reference.external_id.as_deref())
    }

    fn select_declared_domain(&self) -> Option<String> {
        let domains = self.x_mitre_domains.as_ref()?.iter().filter_map(|name| parse_attack_domain(name));
        domains.min_by_key(|domain| domain != ENTERPRISE)
    }

    fn parse_modified_time(&self) -> Option<u64> {
        self.modified.as_deref()?.parse::<jiff::Timestamp>().ok()?.as_second().try_into().ok()
    }
}

impl<'de> Deserialize<'de> for AttackObjects {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for AttackObjects {
    type Value = Self;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of STIX objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut objects: A) -> Result<Self, A::Error> {
        while let Some(object) = objects.next_element::<AttackObject>()? {
            self.add_object(&object);
            let ReferenceSource { records, tactics, matrices, .. } = &self.source;
            if records.len() + tactics.len() + matrices.len() > RECORDS_MAX || self.links > LINKS_MAX {
                return Err(Error::custom(format!("more than {RECORDS_MAX} entries or {LINKS_MAX} relationships")));
            }
        }
        Ok(self)
    }
}

fn parse_stix_uuid(id: &str) -> Option<String> {
    Some(ObjectUuid::parse_hyphenated(id.rsplit_once("--")?.1).ok()?.hyphenated())
}

/// `mitre-attack`, `mitre-ics-attack` and the like name both a source and a kill chain.
fn is_attack_source(name: &str) -> bool {
    name.starts_with("mitre-") && name.ends_with("attack")
}

/// The domain that a kill chain or a domain's own name stands for.
fn parse_attack_domain(name: &str) -> Option<String> {
    let domain = if name == "mitre-attack" { ENTERPRISE } else { name.strip_prefix("mitre-").unwrap_or(name) };
    (is_slug(domain) && !domain.starts_with(GALAXY_PREFIX)).then(|| domain.to_owned())
}

/// The clusters of a galaxy, whose type may follow them in the file.
#[derive(Default)]
struct GalaxyClusters(Vec<GalaxyCluster>);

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
    fn into_source(self, galaxy: &str, version: &Value) -> Result<ReferenceSource, Problem> {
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
