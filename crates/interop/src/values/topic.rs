//! Topics: the actors, malware, campaigns, techniques, vulnerabilities and products that an object names, under one key in every format.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;

use super::background::is_background;
use super::fields::text;
use super::observable::CveId;
use super::passage::{Passage, PassageKind, kind_of_galaxy, passages};
use super::words::each_word;

pub use super::passage::TopicKind;

/// Longer texts are descriptions, not names.
const NAME_BYTES_MAX: usize = 200;
/// What Malpedia and the feeds that follow it put before the name of a family.
const PLATFORMS: [&str; 10] = ["win", "elf", "apk", "osx", "js", "jar", "ps1", "py", "php", "vbs"];
/// What producers' own tags call an actor, without separators.
const ACTOR_PREDICATES: [&str; 3] = ["actor", "threatactor", "intrusionset"];

/// Something that objects are about. Topics are equal if their [keys](Topic::key) are, however their names are spelled.
#[derive(Clone, Debug)]
pub struct Topic {
    pub kind: TopicKind,
    /// The name as the object spells it. For a technique, the ATT&CK id followed by its name, if given.
    pub name: String,
    key: String,
}

/// The distinct topics that a unit names, outside background.
pub fn topics(schema: &dyn Schema, unit: &Unit) -> Vec<Topic> {
    let mut found: Vec<Topic> = topic_passages(schema, unit).iter().flat_map(Topic::all_in).collect();
    // `dedup` keeps the first duplicate, so sort the longest name first.
    found.sort_by(|one, other| one.cmp(other).then(other.name.len().cmp(&one.name.len())));
    found.dedup();
    found
}

/// The passages of a unit that can name topics: all but the descriptions and citations of [background](is_background).
pub fn topic_passages<'u>(schema: &dyn Schema, unit: &'u Unit) -> Vec<Passage<'u>> {
    let mut found = passages(schema, unit);
    if !found.is_empty() && is_background(unit) {
        let is_topic = |passage: &Passage<'_>| matches!(passage.place, PassageKind::Topic(_));
        let has_topic = found.iter().any(is_topic);
        found.retain(|passage| if has_topic { is_topic(passage) } else { passage.place != PassageKind::Description });
    }
    found
}

/// The topics under which a unit is found: those that it names, and the aliases that its author gives to them. May repeat.
///
/// Aliases that were copied from a catalogue are left out, since today's catalogue may give them to somebody else.
pub fn searched_topics(schema: &dyn Schema, unit: &Unit) -> Vec<Topic> {
    let passages = topic_passages(schema, unit);
    let mut found = Vec::from_iter(passages.iter().flat_map(Topic::all_in));

    let kind = passages.iter().find_map(|passage| match passage.place {
        PassageKind::Topic(kind @ (TopicKind::Actor | TopicKind::Malware | TopicKind::Campaign)) => Some(kind),
        _ => None,
    });
    let is_custom_cluster = || unit.find_field("default").is_some_and(|field| field.value == "false");
    if let Some(kind) = kind
        && (!is_background(unit) || is_custom_cluster())
    {
        let aliases = unit.attributes.iter().filter(|field| matches!(field.last_key(), "aliases" | "synonyms"));
        found.extend(aliases.filter_map(text).filter_map(|alias| Topic::new(kind, &alias)));
    }
    found
}

impl Topic {
    /// Creates a topic, something that reports are about, such as a threat actor or a vulnerability. It has a name
    /// to display, and a key under which different spellings meet, such as "Fancy Bear" and "fancy-bear". Returns
    /// `None` if the name is too long, has no word, or lacks the id that its kind needs.
    pub fn new(kind: TopicKind, name: &str) -> Option<Self> {
        let name = name.trim();
        if name.len() > NAME_BYTES_MAX {
            return None;
        }

        // The identity is the same for all spellings: a CVE or ATT&CK id, or else the name's words run together.
        let (display_name, identity) = match kind {
            TopicKind::Vulnerability => {
                let id = split_id_candidates(name).find_map(parse_cve_id)?;
                (id.clone(), id)
            }
            TopicKind::Technique => Self::parse_technique(name)?,
            _ => {
                // Drop what catalogues add to a name, such as the id in "APT28 - G0007".
                let name = extract_core_name(kind, name);
                let mut identity = String::new();
                each_word(name, |word, _| identity.push_str(word));
                (name.to_owned(), identity)
            }
        };

        if identity.is_empty() {
            return None;
        }
        Some(Self { kind, name: display_name, key: format!("{}:{identity}", kind.name()) })
    }

    /// Returns a technique's display name, with its ATT&CK id moved to the front, and that id.
    fn parse_technique(name: &str) -> Option<(String, String)> {
        let written = split_id_candidates(name).find(|token| is_technique_id(token))?;
        let id = written.to_ascii_uppercase();
        let rest = name.replace(written, "");
        let rest = rest.trim_matches([' ', '-', ':', '[', ']']).trim_end_matches("()");
        Some((format!("{id} {rest}").trim_end().to_owned(), id))
    }

    /// Parses `KIND:NAME`, such as `actor:Cozy Bear`, or a [key](Self::key).
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        Self::new(TopicKind::named(kind)?, name)
    }

    /// The normalised key: `actor:cozybear`, `technique:T1059.001`, `vulnerability:CVE-2024-3094`.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The topic that a passage is the name of, and the CVE and ATT&CK ids that it mentions.
    pub fn all_in(passage: &Passage<'_>) -> Vec<Self> {
        let named = match passage.place {
            // Some producers need an intrusion set for every report, and name it after the vulnerability.
            PassageKind::Topic(TopicKind::Actor) if CveId::read(passage.text.trim()).is_some() => None,
            PassageKind::Topic(kind) => Self::new(kind, &passage.text),
            PassageKind::Tag => parse_topic_tag(&passage.text),
            PassageKind::Title | PassageKind::Name | PassageKind::Description => None,
        };

        let mentioned = split_id_candidates(&passage.text).filter_map(|token| match token.as_bytes().first()? {
            b'C' | b'c' => Self::new(TopicKind::Vulnerability, &parse_cve_id(token)?),
            // Device models have similar names, so accept only the range of numbers that ATT&CK uses.
            b'T' if is_technique_id(token) && ("T0800".."T1700").contains(&token) => {
                Self::new(TopicKind::Technique, token)
            }
            _ => None,
        });
        named.into_iter().chain(mentioned).collect()
    }
}

impl PartialEq for Topic {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for Topic {}

impl PartialOrd for Topic {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Topic {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key.cmp(&other.key)
    }
}

impl Hash for Topic {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key.hash(state);
    }
}

/// The tag of a galaxy's cluster, Sigma's `attack.t1059` and `cve.2024-3094`, a producer's tag for an actor, or `KIND:NAME`.
fn parse_topic_tag(tag: &str) -> Option<Topic> {
    let tag = tag.trim();
    if let Some(cluster) = tag.strip_prefix("misp-galaxy:") {
        let (galaxy, name) = cluster.split_once('=')?;
        return Topic::new(kind_of_galaxy(galaxy)?, name.trim_matches('"'));
    }
    match tag.split_once('.') {
        Some(("attack", id)) => Topic::new(TopicKind::Technique, id),
        Some(("cve", id)) => Topic::new(TopicKind::Vulnerability, &format!("CVE-{}", id.replace('.', "-"))),
        // Taxonomies have such namespaces too, with `predicate="value"` behind them.
        _ if tag.contains('=') => parse_actor_tag(tag),
        _ => parse_actor_tag(tag).or_else(|| Topic::parse(tag)),
    }
}

/// Reads `vendor:threat-actor="NAME"` and `Threat Actor: NAME`.
fn parse_actor_tag(tag: &str) -> Option<Topic> {
    let (path, name) = tag.split_once('=').or_else(|| tag.split_once(':'))?;
    let mut predicate = String::new();
    each_word(path.rsplit(':').next()?, |word, _| predicate.push_str(word));
    let name = ACTOR_PREDICATES.contains(&predicate.as_str()).then_some(name)?;
    Topic::new(TopicKind::Actor, name.trim().trim_matches('"'))
}

/// Strips a platform prefix or the id that MISP's ATT&CK galaxies append, and reduces a CPE name to its product.
fn extract_core_name(kind: TopicKind, name: &str) -> &str {
    let is_id = |id: &str| id.len() == 5 && id.strip_prefix(['G', 'S', 'C']).is_some_and(are_digits);
    let name = name.rsplit_once(" - ").filter(|(_, id)| is_id(id)).map_or(name, |(name, _)| name);
    let inner = match kind {
        TopicKind::Malware => name.split_once('.').filter(|(first, _)| PLATFORMS.contains(first)).map(|it| it.1),
        TopicKind::Product => {
            name.strip_prefix("cpe:2.3:").or_else(|| name.strip_prefix("cpe:/")).and_then(|cpe| cpe.split(':').nth(2))
        }
        _ => None,
    };
    inner.unwrap_or(name)
}

/// The stretches of a text that may be an id.
fn split_id_candidates(text: &str) -> impl Iterator<Item = &str> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '\u{2010}'..='\u{2013}');
    text.split(move |c: char| !is_part(c)).map(|token| token.trim_matches(['.', '-'])).filter(|token| token.len() >= 5)
}

fn parse_cve_id(token: &str) -> Option<String> {
    CveId::read(token).map(|id| id.to_string())
}

/// `T1059` or `T1059.001`.
fn is_technique_id(token: &str) -> bool {
    let Some(numbers) = token.strip_prefix(['T', 't']) else { return false };
    let (technique, sub_technique) = numbers.split_once('.').unwrap_or((numbers, "000"));
    technique.len() == 4 && sub_technique.len() == 3 && are_digits(technique) && are_digits(sub_technique)
}

fn are_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests;
