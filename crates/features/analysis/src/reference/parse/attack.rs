//! Reads the objects of an ATT&CK bundle, in STIX 2.0 or 2.1.

use std::collections::BTreeMap;
use std::fmt;

use cresset_interop::topic::TopicKind;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::ObjectUuid;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::reference::source::{
    ALIASES_MAX, GALAXY_PREFIX, LINKS_MAX, RECORDS_MAX, ReferenceRecord, ReferenceSource, is_attack_id, is_slug,
    summarise_description, trim_and_validate_name,
};

const ENTERPRISE: &str = "enterprise-attack";
/// Types that make a bundle a report, whose techniques are only copies.
const REPORT_TYPES: [&str; 6] = ["grouping", "incident", "indicator", "observed-data", "report", "sighting"];

/// The objects of a bundle, each reduced as soon as it is read.
#[derive(Default)]
pub(super) struct AttackObjects {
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
    x_mitre_version: Option<serde_json::Value>,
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
    pub(super) fn into_source(self) -> Result<ReferenceSource, Problem> {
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
