//! One imported catalogue in its stored form, reduced to what analysis needs, and what the control routes exchange about it.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::topic::TopicKind;
use cresset_interop::words::beginning;
use serde::{Deserialize, Serialize};

use super::entity::AliasDecision;

/// Maximum number of entries, and of links between them, in one catalogue. Enterprise ATT&CK has a tenth of each.
pub(super) const RECORDS_MAX: usize = 20_000;
pub(super) const LINKS_MAX: usize = 200_000;
/// Further aliases and tactics of an entry are ignored.
pub(super) const ALIASES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 200;
const DESCRIPTION_CHARS_MAX: usize = 600;
/// What the names of galaxies begin with. The name of a part of ATT&CK is its domain.
pub(super) const GALAXY_PREFIX: &str = "galaxy-";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReferenceSource {
    /// `enterprise-attack` or `galaxy-threat-actor`.
    pub(super) name: String,
    /// The publisher's version, for people.
    pub(super) version: Option<String>,
    /// Grows with each release: a galaxy's version, or the time of a collection.
    pub(super) edition: Option<u64>,
    /// Whether the file says that it is the whole catalogue.
    pub(super) is_complete: bool,
    pub(super) loaded: u64,
    /// By UUID, or by name for a cluster without one.
    pub(super) records: BTreeMap<String, ReferenceRecord>,
    /// For each entry, the techniques and software that it uses.
    pub(super) uses: BTreeMap<String, BTreeSet<String>>,
    /// For each revoked entry, the one that replaces it.
    pub(super) successors: BTreeMap<String, String>,
    /// The short name and the name of each tactic, by UUID.
    pub(super) tactics: BTreeMap<String, (String, String)>,
    /// The domain of each matrix and the UUIDs of its columns, by UUID.
    pub(super) matrices: BTreeMap<String, (String, Vec<String>)>,
}

/// What one catalogue says about an actor, a piece of malware, a campaign or a technique.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReferenceRecord {
    pub(super) kind: TopicKind,
    pub(super) name: String,
    /// Its ATT&CK id.
    pub(super) id: Option<String>,
    pub(super) aliases: Vec<String>,
    pub(super) description: String,
    /// The short names of a technique's tactics.
    pub(super) tactics: Vec<String>,
    pub(super) domain: Option<String>,
    /// When it was last changed, in POSIX seconds; 0 if unknown.
    pub(super) modified: u64,
}

impl ReferenceSource {
    pub(super) fn is_galaxy(&self) -> bool {
        self.name.starts_with(GALAXY_PREFIX)
    }

    pub(super) fn count_links(&self) -> usize {
        self.successors.len() + self.uses.values().map(BTreeSet::len).sum::<usize>()
    }

    /// Keeps the later of two versions of an entry.
    pub(super) fn insert_record_unless_older(&mut self, key: String, record: ReferenceRecord) {
        if self.records.get(&key).is_none_or(|known| known.modified <= record.modified) {
            self.records.insert(key, record);
        }
    }

    /// Adds a partial copy of the same catalogue.
    pub(super) fn merge(&mut self, part: Self) {
        part.records.into_iter().for_each(|(key, record)| self.insert_record_unless_older(key, record));
        part.uses.into_iter().for_each(|(user, used)| self.uses.entry(user).or_default().extend(used));
        self.successors.extend(part.successors);
        self.tactics.extend(part.tactics);
        self.matrices.extend(part.matrices);
    }
}

/// A name without the space around it; `None` if it is empty, too long or has control characters.
pub(super) fn trim_and_validate_name(text: &str) -> Option<String> {
    let name = text.trim();
    (!name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control)).then(|| name.to_owned())
}

/// Whether a text can be part of a catalogue's name, which is a key in the database and an argument of commands.
pub(super) fn is_slug(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Whether a text has the form of an ATT&CK id of this kind: `G0007`, `S0023`, `C0028`, `T1059` or `T1059.001`.
pub(super) fn is_attack_id(kind: TopicKind, text: &str) -> bool {
    let has_digits = |text: &str, count: usize| text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit());
    let (letter, text) = match (kind, text.split_once('.')) {
        (TopicKind::Technique, Some((parent, child))) if has_digits(child, 3) => ('T', parent),
        (TopicKind::Technique, _) => ('T', text),
        (TopicKind::Actor, _) => ('G', text),
        (TopicKind::Campaign, _) => ('C', text),
        _ => ('S', text),
    };
    text.strip_prefix(letter).is_some_and(|number| has_digits(number, 4))
}

/// The beginning of a description as plain text, without ATT&CK's citations and the targets of its links.
pub(super) fn summarise_description(description: &str) -> String {
    let mut rest = beginning(description.trim().lines().next().unwrap_or_default(), 8 * DESCRIPTION_CHARS_MAX);
    let mut plain = String::new();
    while let Some(at) = ["(Citation:", "](http"].into_iter().filter_map(|start| rest.find(start)).min() {
        let (before, markup) = rest.split_at(at);
        match before.rsplit_once('[') {
            Some((text, label)) if markup.starts_with(']') => plain.extend([text, label]),
            _ => plain.push_str(before),
        }
        rest = markup.split_once(')').map_or("", |(_, after)| after);
    }

    let plain = (plain + rest).replace("<code>", "").replace("</code>", "");
    let plain = Vec::from_iter(plain.split_whitespace()).join(" ");
    match beginning(&plain, DESCRIPTION_CHARS_MAX) {
        short if short.len() < plain.len() => format!("{} …", short.rsplit_once(' ').map_or(short, |(words, _)| words)),
        _ => plain,
    }
}

/// The loaded catalogues and the operators' aliases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceStatus {
    /// The catalogues, in the order in which they name entities.
    pub catalogues: Vec<ReferenceSourceStatus>,
    /// The aliases that operators have added or rejected, oldest first.
    pub aliases: Vec<AliasDecision>,
}

/// One loaded catalogue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceSourceStatus {
    /// A domain of ATT&CK, such as `enterprise-attack`, or `galaxy-` and the type of a galaxy.
    pub name: String,
    /// The publisher's version, if the file states it.
    pub version: Option<String>,
    /// The number of its actors, malware, campaigns and techniques.
    pub entries: usize,
    /// When it last changed at this hub, in POSIX seconds.
    pub loaded: u64,
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceImportResponse {
    /// The catalogue as it is now.
    pub catalogue: ReferenceSourceStatus,
    /// Whether the file replaced the catalogue. Otherwise it was merged into it.
    pub complete: bool,
    /// The number of entries that are new.
    pub added: usize,
    /// The number of entries that are gone.
    pub removed: usize,
}

/// A change to an alias.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AliasRequest {
    /// The entity, as `KIND:NAME`.
    pub topic: String,
    /// The other name.
    pub alias: String,
    /// What to do with it.
    pub action: AliasAction,
}

cresset_hub::states! {
    /// What an operator does with an alias.
    AliasAction {
        /// The name means this entity, and no other.
        Add = "add",
        /// The name does not mean this entity.
        Reject = "reject",
        /// The catalogues decide again.
        Reset = "reset",
    }
}

impl ReferenceSourceStatus {
    pub(super) fn from_source(source: &ReferenceSource) -> Self {
        let ReferenceSource { name, version, records, loaded, .. } = source;
        Self { name: name.clone(), version: version.clone(), entries: records.len(), loaded: *loaded }
    }
}
