//! The in-memory catalogue of entities: resolves a spelling, and expands it into the terms to search for.
//!
//! Some names identify nobody: placeholders, categories and file names, which producers give when they know no better one. Others cannot
//! be told from ordinary words in a title.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::LazyLock;

use cresset_hub::access::SearchTerm;
use cresset_interop::headline::HeadlineQuery;
use cresset_interop::observable::CveId;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::{Phrase, each_word};

use super::entity::{AliasDecision, Entity, Tactic, list_topic_variants, name_identity_key, topic_identity_key};
use super::source::{ReferenceSourceStatus, ReferenceStatus};

/// Sub-techniques are numbered from 1. Those up to this number are searched for even if no catalogue has them.
const SUB_TECHNIQUES_ASSUMED: usize = 25;
/// Minimum length of an unknown name that is sought in titles without its "Group".
const BARE_NAME_CHARS_MIN: usize = 3;
/// After an ordinary word, these show that it names an actor.
const ACTOR_WORDS: [&str; 3] = ["group", "APT", "gang"];
/// After a plain word, these show that it names malware.
const MALWARE_WORDS: [&str; 6] = ["backdoor", "botnet", "malware", "ransomware", "stealer", "trojan"];
/// The kinds that people know by a name, in the order in which a bare name is tried.
pub const NAMED_KINDS: [TopicKind; 3] = [TopicKind::Actor, TopicKind::Malware, TopicKind::Campaign];

/// A snapshot of all loaded catalogues and of the operators' aliases. It is empty if none is loaded.
#[derive(Debug, Default)]
pub struct ReferenceCatalogue {
    pub(super) entities: Vec<Entity>,
    /// By the identity of an id or a preferred name, or of an alias that an operator has added.
    pub(super) by_name: HashMap<String, usize>,
    /// By the identity of an alias.
    pub(super) by_alias: HashMap<String, BTreeSet<usize>>,
    pub(super) tactics: Vec<Tactic>,
    pub(super) sources: Vec<ReferenceSourceStatus>,
    pub(super) decisions: Vec<AliasDecision>,
}

impl ReferenceCatalogue {
    /// The entities that a spelling can mean: by id or preferred name, or else by alias. None for an unknown name.
    pub fn find_matching_entities(&self, topic: &Topic) -> Vec<&Entity> {
        self.get_entities(self.find_entity_indices(topic_identity_key(topic)))
    }

    /// The entity that a spelling means, unless it is unknown or ambiguous.
    pub fn find_entity(&self, topic: &Topic) -> Option<&Entity> {
        into_single_entity(self.find_matching_entities(topic))
    }

    /// The actors, malware or campaigns that a bare name can mean. Preferred names hide aliases, and actors come first.
    pub fn find_entities_by_name(&self, name: &str) -> Vec<&Entity> {
        let topics = Vec::from_iter(NAMED_KINDS.into_iter().filter_map(|kind| Topic::new(kind, name)));
        let preferred =
            self.get_entities(topics.iter().filter_map(|topic| self.by_name.get(topic_identity_key(topic)).copied()));
        if preferred.is_empty() {
            topics.iter().flat_map(|topic| self.find_matching_entities(topic)).collect()
        } else {
            preferred
        }
    }

    /// The preferred topic of the entity that a spelling means; the spelling itself if it is unknown or ambiguous.
    pub fn canonical_topic(&self, topic: &Topic) -> Topic {
        self.find_entity(topic).map_or(topic, |entity| &entity.topic).clone()
    }

    /// All spellings that mean the same as this one and nothing else, itself included.
    pub fn list_spellings(&self, topic: &Topic) -> Vec<Topic> {
        let names = self.find_entity(topic).into_iter().flat_map(Entity::unambiguous_names);
        let topics = names.filter_map(|name| Topic::new(topic.kind, name)).chain([topic.clone()]);
        BTreeSet::from_iter(topics.flat_map(list_topic_variants)).into_iter().collect()
    }

    /// The alternative terms that find the reports about a topic: those that [state it](Self::build_explicit_topic_terms), and for an actor or
    /// malware those whose title, names or plain tags contain a name that can hardly mean anything else.
    pub fn build_search_terms(&self, topic: &Topic) -> Vec<SearchTerm> {
        let mut terms = self.build_explicit_topic_terms(topic);
        if topic.kind == TopicKind::Malware {
            terms.extend(build_tag_and_title_terms(&self.list_distinctive_spellings_of_malware(topic)));
            return terms;
        }
        if topic.kind != TopicKind::Actor || CveId::read(&topic.name).is_some() {
            return terms;
        }
        if let Some(entity) = self.find_entity(topic) {
            terms.extend(
                self.list_names_to_match_in_titles(entity)
                    .iter()
                    .map(String::as_str)
                    .filter_map(build_title_phrase_search_term),
            );
            return terms;
        }

        let name = topic.name.as_str();
        let whole = (name.chars().count() >= TITLE_NAME_CHARS_MIN).then_some(name);
        let bare = strip_group_suffix(name).filter(|bare| bare.chars().count() >= BARE_NAME_CHARS_MIN);
        terms.extend(list_tag_spellings([name]).into_iter().map(SearchTerm::Tag));
        terms.extend(whole.into_iter().chain(bare).filter_map(build_title_phrase_search_term));
        terms
    }

    /// The names of malware, known to a catalogue or not, that can hardly mean anything else.
    fn list_distinctive_spellings_of_malware(&self, topic: &Topic) -> Vec<String> {
        let entity = self.find_entity(topic);
        let mut names = entity.map_or_default(list_distinctive_malware_names);
        names.extend(entity.map_or_default(build_malware_phrases));

        let bare = strip_platform(&topic.name);
        if is_distinctive_entity_name(bare, usize::MAX) && (entity.is_none() || bare != topic.name) {
            names.push(bare.to_owned());
        }
        names.retain(|name| !is_generic_name(name));
        names
    }

    /// The names by which a title can be said to be about an actor or malware.
    pub(super) fn list_names_to_match_in_titles(&self, entity: &Entity) -> Vec<String> {
        if entity.topic.kind != TopicKind::Actor {
            return list_distinctive_malware_names(entity);
        }
        let preferred = entity.topic.name.as_str();
        let mut names = self.list_distinctive_actor_names(entity);

        // An ordinary word names an actor only before a word such as "group".
        let bare_name = strip_group_suffix(preferred).unwrap_or(preferred);
        if is_distinctive_entity_name(bare_name, PREFERRED_WORD_CHARS_MIN) {
            names.push(bare_name.to_owned());
        } else {
            names.extend(ACTOR_WORDS.map(|word| format!("{bare_name} {word}")));
        }

        names.sort_unstable();
        names.dedup();
        names
    }

    /// Lists the spellings of an actor's names that are unlikely to mean anything else.
    fn list_distinctive_actor_names(&self, actor: &Entity) -> Vec<String> {
        let mut names = Vec::new();
        for name in actor.unambiguous_names() {
            for spelling in std::iter::once(name).chain(strip_group_suffix(name)) {
                // A title with the name of malware need not be about the actor of that name.
                if is_distinctive_entity_name(spelling, ALIAS_WORD_CHARS_MIN) && !self.is_malware_name(spelling) {
                    names.push(spelling.to_owned());
                    names.extend(join_into_one_word(spelling));
                }
            }
        }
        names
    }

    fn is_malware_name(&self, name: &str) -> bool {
        name_identity_key(TopicKind::Malware, name).is_some_and(|key| self.by_name.contains_key(&key))
    }

    /// The alternative terms of the objects that state a topic: its spellings and UUIDs, and those of its sub-techniques.
    pub fn build_explicit_topic_terms(&self, topic: &Topic) -> Vec<SearchTerm> {
        let entity = self.find_entity(topic);
        let children = entity.map_or_default(|entity| self.list_sub_techniques(entity));
        let mut topics = BTreeSet::from_iter(self.list_spellings(topic));
        if topic.kind == TopicKind::Malware {
            let preferred = entity.map_or(topic, |entity| &entity.topic);
            let names = [topic, preferred].into_iter().flat_map(|topic| list_platform_spellings(&topic.name));
            topics.extend(names.filter_map(|name| Topic::new(topic.kind, &name)));
        }

        let assumed = list_possible_sub_techniques(topic, entity, &topics);
        topics.extend(children.iter().flat_map(|child| self.list_spellings(&child.topic)).chain(assumed));

        let mut terms = Vec::from_iter(topics.into_iter().map(SearchTerm::Topic));
        for known in entity.into_iter().chain(children) {
            terms.extend(known.uuids.iter().copied().map(SearchTerm::Element));
        }

        // Many reports name their actor only in a plain tag. The names of software are too often ordinary words for that.
        if topic.kind == TopicKind::Actor
            && let Some(entity) = entity
        {
            terms.extend(list_tag_spellings(entity.unambiguous_names()).into_iter().map(SearchTerm::Tag));
        }
        terms
    }

    /// The [terms](Self::build_search_terms) of the one entity that a bare name means. Empty if it is unknown or ambiguous.
    pub fn build_search_terms_for_name(&self, name: &str) -> Vec<SearchTerm> {
        self.find_entity_by_name(name).map_or_default(|entity| self.build_search_terms(&entity.topic))
    }

    /// The entity that a bare name means. An actor goes before the malware that is named after it.
    pub fn find_entity_by_name(&self, name: &str) -> Option<&Entity> {
        let mut found = self.find_entities_by_name(name);
        let kind = found.first()?.topic.kind;
        found.retain(|entity| entity.topic.kind == kind);
        into_single_entity(found)
    }

    /// Every entity.
    pub fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.entities.iter()
    }

    /// The sub-techniques of a technique, in the order of their ids.
    pub fn list_sub_techniques(&self, parent: &Entity) -> Vec<&Entity> {
        let is_child =
            |entity: &&Entity| entity.topic.key().rsplit_once('.').is_some_and(|parts| parts.0 == parent.topic.key());
        sort_by_topic(self.entities().filter(is_child))
    }

    /// The technique of which this is a sub-technique.
    pub fn find_parent_technique(&self, child: &Entity) -> Option<&Entity> {
        self.find_entity(&Topic::parse(child.topic.key().rsplit_once('.')?.0)?)
    }

    /// The techniques and software that catalogues give to an entity.
    pub fn list_used_entities(&self, entity: &Entity) -> Vec<&Entity> {
        sort_by_topic(self.get_entities(entity.uses.iter().copied()))
    }

    /// The actors, software and campaigns that use an entity, according to catalogues.
    pub fn list_entities_using(&self, entity: &Entity) -> Vec<&Entity> {
        let position = self.entities.iter().position(|other| std::ptr::eq(other, entity));
        sort_by_topic(self.entities().filter(|user| position.is_some_and(|position| user.uses.contains(&position))))
    }

    /// The columns of all matrices, in their order.
    pub fn tactics(&self) -> &[Tactic] {
        &self.tactics
    }

    /// The loaded catalogues and the operators' aliases.
    pub fn status(&self) -> ReferenceStatus {
        ReferenceStatus { catalogues: self.sources.clone(), aliases: self.decisions.clone() }
    }

    /// Offers the entities that a spelling can mean, if there are several.
    pub fn describe_ambiguity(&self, topic: &Topic) -> Option<String> {
        let names = Vec::from_iter(
            sort_by_topic(self.find_matching_entities(topic)).iter().map(|entity| entity.topic.name.as_str()),
        );
        let advice = "Only objects with this very name match; search for one of those to get its reports.";
        (names.len() > 1).then(|| format!("{} can mean {}. {advice}", topic.name, names.join(" or ")))
    }

    /// Says how to load a catalogue, if none describes anything of this kind.
    pub fn describe_missing_catalogue(&self, kind: TopicKind) -> Option<String> {
        let missing = match kind {
            _ if self.entities().any(|entity| entity.topic.kind == kind && !entity.sources.is_empty()) => return None,
            TopicKind::Technique => {
                "No catalogue of techniques is loaded, so their tactics and former ids are unknown".to_owned()
            }
            _ => format!(
                "No catalogue of {} is loaded, so reports under other names are missed",
                kind.heading().to_lowercase()
            ),
        };
        Some(format!("{missing}. An operator can load ATT&CK or a MISP galaxy with `cresset reference import FILE`."))
    }

    pub(super) fn find_entity_indices(&self, identity: &str) -> BTreeSet<usize> {
        match self.by_name.get(identity) {
            Some(position) => BTreeSet::from([*position]),
            None => self.by_alias.get(identity).cloned().unwrap_or_default(),
        }
    }

    fn get_entities(&self, positions: impl IntoIterator<Item = usize>) -> Vec<&Entity> {
        positions.into_iter().filter_map(|position| self.entities.get(position)).collect()
    }
}

/// Lists the names by which a title can be said to be about malware.
fn list_distinctive_malware_names(entity: &Entity) -> Vec<String> {
    // The galaxies of malware have too many ordinary words to list them. So a single plain word counts only as the
    // preferred name of an entry in ATT&CK.
    let word_chars_min = |name: &str| {
        if name == entity.topic.name && entity.id.is_some() { PREFERRED_WORD_CHARS_MIN } else { usize::MAX }
    };
    let names = entity.unambiguous_names().filter(|name| is_distinctive_entity_name(name, word_chars_min(name)));
    names.map(str::to_owned).collect()
}

/// Such phrases as `Heron ransomware`, if the entity is malware whose name is one word.
pub(super) fn build_malware_phrases(entity: &Entity) -> Vec<String> {
    let name = entity.topic.name.as_str();
    let is_word = name.len() >= TITLE_NAME_CHARS_MIN && name.chars().all(char::is_alphabetic);
    if entity.topic.kind != TopicKind::Malware || !is_word {
        return Vec::new();
    }
    Vec::from(MALWARE_WORDS.map(|word| format!("{name} {word}")))
}

/// Lists the sub-techniques that a technique with these `spellings` may have, whether or not a catalogue knows them.
fn list_possible_sub_techniques(topic: &Topic, entity: Option<&Entity>, spellings: &BTreeSet<Topic>) -> Vec<Topic> {
    let current_id = entity.and_then(|entity| entity.id.as_deref());
    let mut assumed = Vec::new();
    for id in spellings.iter().filter_map(|spelling| spelling.key().strip_prefix("technique:")) {
        // Former ids have sub-techniques only if they were asked for: most are the predecessors of one sub-technique.
        let is_parent = !id.contains('.') && (topic.key().ends_with(id) || current_id == Some(id));
        if is_parent {
            for number in 1..=SUB_TECHNIQUES_ASSUMED {
                assumed.extend(Topic::new(TopicKind::Technique, &format!("{id}.{number:03}")));
            }
        }
    }
    assumed
}

/// The term of the objects that have a name in their title, or within another name.
pub(super) fn build_title_phrase_search_term(name: &str) -> Option<SearchTerm> {
    Phrase::of(name).map(|phrase| SearchTerm::Headline(HeadlineQuery::Words(phrase)))
}

fn into_single_entity(entities: Vec<&Entity>) -> Option<&Entity> {
    <[&Entity; 1]>::try_from(entities).ok().map(|[entity]| entity)
}

fn sort_by_topic<'e>(entities: impl IntoIterator<Item = &'e Entity>) -> Vec<&'e Entity> {
    let mut entities = Vec::from_iter(entities);
    entities.sort_by(|one, other| one.topic.cmp(&other.topic));
    entities
}

/// Words that begin the name of something unknown.
const PLACEHOLDERS: &str =
    "generic multiple suspected unattributed undetermined undisclosed unidentified unknown unnamed unspecified various";

/// Kinds of actors, malware and campaigns, and the words that qualify them, in the singular.
const GENERIC_WORDS: &str = "\
    a access activity actor advanced adversaries adversary adware affiliate affiliated agent agentic ai aligned and android apt \
    artificial asp aspx attack attacker backdoor backed banker banking based bash batch beacon binary bootkit bot botnet broker \
    browser builder c2 campaign china chinese client clipper cloud cluster code coin coinminer command commodity control \
    credential criminal crypter crypto cryptocurrency cryptojacking cryptominer custom cyber cybercrime cybercriminal data ddos \
    desktop destructive dll document downloader dprk driver dropper dumper edr elf email employee encryptor engineering espionage \
    executable exploit exploitation extension extortion fake file fileless financially first foreign framework fraud gang global \
    group hacker hacktivist hacktool harvester hidden implant info information infostealer initial injector insider installer \
    intelligence intrusion ios iot iran iranian java javascript jsp keylogger killer kit korea korean launcher linked linux llm \
    lnk loader locker mac macos macro major maldoc malicious malspam malware miner mobile model module motivated n nation net new \
    nexus none north novel of office open operation operator other packer password payload payment persistent phishing php plugin \
    poc powershell prc pro proxy python ransom ransomware rat remote resource reverse rogue rootkit russia russian sample scam \
    scammer scanner script second server service set shell shellcode skimmer smishing social software source spam spear \
    spearphishing sponsored spyware stage stager state stealer test the threat tool toolkit trojan tunnel utility variant vba vbs \
    vbscript virus vulnerable web webshell windows wiper worm";

static GENERIC: LazyLock<HashSet<&str>> = LazyLock::new(|| GENERIC_WORDS.split(' ').collect());

/// Endings that show a name to be a file's.
const FILE_EXTENSIONS: &str = "\
    7z apk asp aspx bat bin cmd dat dll doc docm docx elf exe hta iso jar js jsp lnk msi pdf php ps1 py rar rtf scr sh so sys tmp \
    txt vbs xls xlsm xlsx zip";

/// Whether a name is like `Unknown Actors`, `Custom Backdoor` or `2.exe`.
pub(super) fn is_generic_name(name: &str) -> bool {
    let mut words = Vec::new();
    each_word(name, |word, _| words.push(word.to_owned()));
    // A number tells unknown things apart: `Unidentified 042`.
    let has_number = name.contains(|character: char| character.is_ascii_digit());
    let is_placeholder = !has_number && words.first().is_some_and(|word| contains_word(PLACEHOLDERS, word));
    let is_category = words.iter().map(|word| word.to_ascii_lowercase()).all(|word| {
        GENERIC.contains(word.as_str()) || word.strip_suffix('s').is_some_and(|singular| GENERIC.contains(singular))
    });
    is_placeholder || is_category || name.rsplit_once('.').is_some_and(|(_, end)| contains_word(FILE_EXTENSIONS, end))
}

fn contains_word(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

/// Minimum length of a name that is sought in titles.
const TITLE_NAME_CHARS_MIN: usize = 4;
/// Minimum length of a preferred name that is one plain word. Most shorter words are ordinary.
const PREFERRED_WORD_CHARS_MIN: usize = 5;
/// The same for an alias.
const ALIAS_WORD_CHARS_MIN: usize = 6;

/// Names in ATT&CK and MISP's galaxy of actors that a title is likely to use in another sense, and common technical terms.
const ORDINARY_WORDS: &str = "\
    activemq alibaba aluminum amoeba anchor andromeda apostle armageddon autoit avenger axiom backdoor backspace beijing biscuit \
    bitlocker bitter bookworm butterfly calcium calendar cannon carbon cardinal castle chaos chatgpt chimera chromium cicada \
    cleaver clickfix cobalt comment copper covenant crimson crowdstrike crutch cybercrime ddos denis disco docusign donut elise \
    elmer embargo emissary equation esxi expand explosive ferocious flame flipside forfiles fortigate fortios frankenstein github \
    gitlab gorilla griffon guacamaya helium inception iocs iphone iron javascript kevin krypton labubu linkedin longhorn lucifer \
    lurid m365 macos manageengine mango mantis matryoshka medusa mercury meteor mikrotik milan mirage mongodb monsoon moonlight \
    morpho mosquito mysql mythic netscaler newscaster nickel ninja nis2 nitro nodejs o365 oauth octopus office365 onenote openai \
    opendir opendirectory openssh oxygen pacemaker pandora paypal peppy pickaxe pioneer pitstop plead polaris popeye poseidon \
    postgresql prestige proton pypi raindrop reaper reptile responder riptide route rover royal ruler samurai scarab scimitar \
    sharepoint shark siesta silence silicon sodium solar sonicwall spaceship spark stopransomware summit superman supernova \
    teamcity teardrop tiktok trident ttps uppercut vermin virustotal vmware voyeur vscode watchdog web3 webshell whatsapp win32 \
    windshield wiper wordpress wraith youtube zipline";

/// What Malpedia writes in brackets after a family that exists for several systems.
const PLATFORMS: [&str; 10] =
    ["ELF", "Windows", "Linux", "Android", "OS X", "macOS", "iOS", "Powershell", "Javascript", "Python"];

/// A family's name without a platform, as in `Heron (ELF)`.
fn strip_platform(name: &str) -> &str {
    match name.strip_suffix(')').and_then(|rest| rest.rsplit_once('(')) {
        Some((bare, platform)) if PLATFORMS.iter().any(|known| known.eq_ignore_ascii_case(platform)) => bare.trim_end(),
        _ => name,
    }
}

/// A family's name without a platform, and with each.
fn list_platform_spellings(name: &str) -> impl Iterator<Item = String> {
    let bare = strip_platform(name);
    PLATFORMS.iter().map(move |platform| format!("{bare} ({platform})")).chain([bare.to_owned()])
}

/// Whether a name is made up: it has a digit or a capital among small letters, and is not a common term such as
/// `JavaScript` or `RaaS`.
pub(super) fn has_digit_or_camel_case(name: &str) -> bool {
    let has_inner_capital = name.contains(char::is_lowercase) && name.chars().skip(1).any(char::is_uppercase);
    let has_digit = name.contains(char::is_alphabetic) && name.contains(|character: char| character.is_ascii_digit());
    name.chars().count() >= TITLE_NAME_CHARS_MIN
        && !name.contains(' ')
        && (has_inner_capital || has_digit)
        && !name.ends_with("aaS")
        && !is_ordinary_word(name)
}

/// Whether a name can hardly mean anything else: it is coined, has several words, or is an unusual word of at least this length.
fn is_distinctive_entity_name(name: &str, word_chars_min: usize) -> bool {
    let chars = name.chars().count();
    has_digit_or_camel_case(name)
        || (name.contains(' ') && chars >= TITLE_NAME_CHARS_MIN)
        || (chars >= word_chars_min && !is_ordinary_word(name))
}

/// An actor's name without a trailing "Group", unless it has none or an ordinary word remains.
fn strip_group_suffix(name: &str) -> Option<&str> {
    let (rest, last) = name.rsplit_once(' ')?;
    (last.eq_ignore_ascii_case("group") && !is_ordinary_word(rest)).then_some(rest)
}

/// A name of two words as one, like `GreyHeron`, unless that is short or an ordinary word.
fn join_into_one_word(name: &str) -> Option<String> {
    let (first, last) = name.split_once(' ').filter(|(_, last)| !last.eq_ignore_ascii_case("group"))?;
    let word = format!("{first}{last}");
    let is_plain = word.chars().all(char::is_alphabetic);
    (is_plain && word.chars().count() >= ALIAS_WORD_CHARS_MIN && !is_ordinary_word(&word)).then_some(word)
}

/// The plain tags that stand for these names, in small letters: `apt28`, `apt 28` and `apt-28`, and each also without "Group".
pub(super) fn list_tag_spellings<'n>(names: impl IntoIterator<Item = &'n str>) -> BTreeSet<String> {
    let mut tags = BTreeSet::new();
    for name in names.into_iter().flat_map(|name| std::iter::once(name).chain(strip_group_suffix(name))) {
        let mut words = Vec::new();
        each_word(name, |word, _| words.push(word.to_owned()));
        tags.extend(["", " ", "-"].map(|separator| words.join(separator)));
        tags.insert(name.to_lowercase());
    }
    tags
}

fn is_ordinary_word(name: &str) -> bool {
    contains_word(ORDINARY_WORDS, name)
}

pub(super) fn build_tag_and_title_terms(names: &[String]) -> impl Iterator<Item = SearchTerm> {
    let names = names.iter().map(String::as_str);
    let tags = list_tag_spellings(names.clone()).into_iter().map(SearchTerm::Tag);
    tags.chain(names.filter_map(build_title_phrase_search_term))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_categories_and_file_names_are_generic() {
        for name in ["unknown", "Unnamed Heron Actor", "Trojan", "Web Shell", "Russian state-sponsored actors", "2.EXE"]
        {
            assert!(is_generic_name(name), "{name}");
        }
        for name in ["APT32", "Unidentified 042", "Heron Ransomware", "Agent.BTZ", "BackdoorHeron"] {
            assert!(!is_generic_name(name), "{name}");
        }
    }
}
