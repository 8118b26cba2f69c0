//! Search terms and their index hashes.
//!
//! A word's term concatenates hashes of increasingly long prefixes, so words with a common prefix form one key range.
//! The words of headlines have a second term, made from the reversed word, so that words with a common ending form one too.

use std::cmp::Reverse;
use std::collections::HashSet;

use cresset_interop::headline::{Headline, HeadlineQuery};
use cresset_interop::observable::{IndexKey, SearchValue, readings};
use cresset_interop::passage::passages;
use cresset_interop::stix::graph::{Link, LinkVariant};
use cresset_interop::topic::{Topic, searched_topics};
use cresset_interop::words::{Phrase, beginning, each_word};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::sector::Sectors;
use cresset_provenance::catalog::{CatalogEntry, Term as Hashed, TermHasher};
use smol_str::SmolStr;

/// Length of the UUID prefix under which an element is also indexed.
const ELEMENT_PREFIX_BYTES: usize = 6;

// Term kinds. These values are stored; `IndexKind` uses the lower numbers.
pub(super) const TAG: u8 = 32;
pub(super) const TYPE: u8 = 33;
const ELEMENT: u8 = 34;
const TLP: u8 = 35;
const ORIGIN: u8 = 36;
const FORMAT: u8 = 37;
const LINK: u8 = 38;
const LINK_VARIANT: u8 = 39;
const WORD: u8 = 40;
const MANY_WORDS: u8 = 41;
const TOPIC: u8 = 42;
const SECTOR: u8 = 43;
const HEADING: u8 = 44;
pub(super) const REPORTED: u8 = 45;
const HEADLINE_WORD: u8 = 50;

/// A search term. Matching is case-insensitive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchTerm {
    /// A value, or an indicator mentioned in text, that matches [`SearchValue::accepts`]. This includes networks and subdomains.
    Value(SearchValue),
    /// A value or mentioned indicator that equals one of the [`readings`] of this text.
    Exact(String),
    /// A tag on the object or on anything in it.
    Tag(String),
    /// The type name of a unit other than the top-level unit or a tag.
    Type(String),
    /// The UUID of the object or of a unit.
    Element(ObjectUuid),
    /// The TLP of any unit.
    Tlp(Tlp),
    /// A word, word prefix or phrase in a title, tag, name or description.
    Words(Phrase),
    /// Words, or a part of one, in the title or in the name of an actor, malware or campaign.
    Headline(HeadlineQuery),
    /// An actor, malware, campaign, technique, vulnerability or product that the object mentions.
    Topic(Topic),
    /// A sector that the object mentions, one of [`SECTORS`](cresset_interop::alert::SECTORS).
    Sector(String),
}

impl SearchTerm {
    /// Whether the index knows every unit that has the term. For other terms it knows only that the object has them.
    pub(crate) const fn is_indexed_per_unit(&self) -> bool {
        matches!(self, Self::Value(_) | Self::Exact(_) | Self::Tag(_) | Self::Element(_))
    }

    /// Whether the term needs the word index, which must be backfilled for objects stored by earlier releases.
    pub(super) const fn needs_word_index(&self) -> bool {
        matches!(self, Self::Words(_) | Self::Headline(_) | Self::Topic(_) | Self::Sector(_))
    }
}

#[derive(Clone, Copy)]
pub(super) struct IndexHasher<'a>(pub(super) TermHasher<'a>);

impl IndexHasher<'_> {
    /// Groups of hashes such that a matching object has at least one hash from each. Empty if the index cannot narrow the search.
    pub(super) fn hash_alternatives(self, alternatives: &[SearchTerm]) -> Vec<Vec<Hashed>> {
        let per_term = Vec::from_iter(alternatives.iter().map(|term| self.hash_search_term(term)));
        if per_term.iter().any(Vec::is_empty) {
            return Vec::new();
        }

        // A phrase has one group per word, so each alternative to the phrase must be added to every group.
        let group = |number: usize| -> Vec<Hashed> {
            per_term.iter().filter_map(|groups| groups.get(number).or(groups.last())).flatten().copied().collect()
        };
        (0..per_term.iter().map(Vec::len).max().unwrap_or(1)).map(group).collect()
    }

    fn hash_search_term(self, term: &SearchTerm) -> Vec<Vec<Hashed>> {
        vec![match term {
            SearchTerm::Words(phrase) => return self.hash_phrase(phrase),
            SearchTerm::Headline(query) => return self.hash_headline(query),
            SearchTerm::Topic(topic) => vec![self.hash_topic(topic)],
            SearchTerm::Sector(name) => vec![self.hash_sector(name)],
            SearchTerm::Value(sought) => self.hash_distinct_keys(sought.index_keys()),
            SearchTerm::Exact(text) => {
                self.hash_distinct_keys(readings(text).map(|reading| reading.index_key()).collect())
            }
            SearchTerm::Tag(name) => vec![self.hash_name(TAG, name)],
            SearchTerm::Type(name) => vec![self.hash_name(TYPE, name)],
            SearchTerm::Element(uuid) => vec![self.hash_element_uuid(&uuid.0)],
            SearchTerm::Tlp(tlp) => vec![self.hash_tlp(*tlp)],
        }]
    }

    /// The term of the units in a list that describe the object as a whole, such as the title of a STIX report.
    pub(super) fn object_metadata_index_term(self) -> Hashed {
        self.0.term(HEADING, &[])
    }

    fn hash_topic(self, topic: &Topic) -> Hashed {
        self.0.term(TOPIC, topic.key().as_bytes())
    }

    fn hash_sector(self, name: &str) -> Hashed {
        self.hash_name(SECTOR, name)
    }

    pub(super) fn hash_origin(self, hub: &HubId) -> Hashed {
        self.0.term(ORIGIN, hub.as_bytes())
    }

    pub(super) fn hash_format(self, media_type: &str) -> Hashed {
        self.hash_name(FORMAT, media_type)
    }

    pub(super) fn hash_link(self, Link { id, relation }: Link) -> Hashed {
        let both = [id.0.as_slice(), [relation.number()].as_slice()].concat();
        self.0.nested(LINK, &[(id.0.as_slice(), 5), (both.as_slice(), 2)])
    }

    /// The index term for one variant of a link, or for all its variants if `variant` is `None`.
    pub(super) fn hash_link_variant(self, Link { id, relation }: Link, variant: Option<&LinkVariant>) -> Hashed {
        let link = [id.0.as_slice(), [relation.number()].as_slice()].concat();
        match variant {
            Some(variant) => self.0.nested(LINK_VARIANT, &[(link.as_slice(), 4), (variant.to_bytes().as_slice(), 3)]),
            None => self.0.nested(LINK_VARIANT, &[(link.as_slice(), 4)]),
        }
    }

    pub(super) fn hash_link_target(self, id: &ObjectUuid) -> Hashed {
        self.0.nested(LINK, &[(id.0.as_slice(), 5)])
    }

    fn hash_distinct_keys(self, mut keys: Vec<IndexKey>) -> Vec<Hashed> {
        keys.sort_unstable();
        keys.dedup();
        keys.iter().map(|key| self.hash_observable_index_key(key)).collect()
    }

    pub(super) fn hash_observable_index_key(self, key: &IndexKey) -> Hashed {
        let levels: Vec<_> = key.levels.iter().map(|(bytes, width)| (bytes.as_slice(), *width)).collect();
        self.0.nested(key.kind as u8, &levels)
    }

    pub(super) fn hash_name(self, kind: u8, name: &str) -> Hashed {
        self.0.term(kind, name.trim().to_lowercase().as_bytes())
    }

    pub(super) fn hash_tlp(self, tlp: Tlp) -> Hashed {
        self.hash_name(TLP, &tlp.to_string())
    }

    /// Hashes a UUID under its prefix, as the stored index has it.
    pub(super) fn hash_element_uuid(self, uuid: &[u8; 16]) -> Hashed {
        self.0.nested(ELEMENT, &[(&uuid[..ELEMENT_PREFIX_BYTES], 3), (uuid, 4)])
    }

    /// Groups of hashes such that an object containing the phrase has at least one hash from each.
    fn hash_phrase(self, phrase: &Phrase) -> Vec<Vec<Hashed>> {
        let mut words = phrase.words();
        let prefix = if phrase.is_prefix() { words.next_back() } else { None };
        let mut words = Vec::from_iter(words);
        words.sort_by_key(|word| Reverse(word.len()));
        let whole = words.into_iter().take(PHRASE_LOOKUPS_MAX).map(|word| self.hash_word(WORD, word));
        let many_words = self.word_limit_exceeded_term();
        whole
            .chain(prefix.and_then(|prefix| self.hash_prefix(WORD, prefix)))
            .map(|term| vec![term, many_words])
            .collect()
    }

    /// Like [`Self::hash_phrase`], for a match in a headline.
    fn hash_headline(self, query: &HeadlineQuery) -> Vec<Vec<Hashed>> {
        let terms = match query {
            HeadlineQuery::Words(phrase) => {
                let whole = phrase.words().rev().skip(usize::from(phrase.is_prefix()));
                Vec::from_iter(
                    whole.take(PHRASE_LOOKUPS_MAX).map(|word| self.hash_word(HEADLINE_WORD, &reverse_word(word))),
                )
            }
            HeadlineQuery::Ending(ending) => Vec::from_iter(self.hash_prefix(HEADLINE_WORD, &reverse_word(ending))),
        };
        terms.into_iter().map(|term| vec![term, self.word_limit_exceeded_term()]).collect()
    }

    fn hash_word(self, kind: u8, word: &str) -> Hashed {
        let [first, second, third, fourth] = split_into_prefix_levels(word);
        self.0.nested(kind, &[first, second, third, fourth, (word.as_bytes(), WHOLE_WORD_BYTES)])
    }

    fn hash_prefix(self, kind: u8, prefix: &str) -> Option<Hashed> {
        let chars = prefix.chars().count();
        let levels = split_into_prefix_levels(prefix);
        let known = LEVELS.iter().filter(|level| level.0 <= chars).count();
        levels.get(..known).filter(|known| !known.is_empty()).map(|known| self.0.nested(kind, known))
    }

    fn word_limit_exceeded_term(self) -> Hashed {
        self.0.term(MANY_WORDS, &[])
    }
}

/// Minimum prefix length for an index lookup.
pub const PREFIX_CHARS_MIN: usize = 3;
/// Maximum indexed prefix length. Longer prefixes must be confirmed against the object.
pub const PREFIX_CHARS_INDEXED: usize = 6;

/// Pairs of prefix length in characters and hash length in bytes. The whole word's hash follows. Part of the storage format.
const LEVELS: [(usize, usize); 4] = [(PREFIX_CHARS_MIN, 2), (4, 1), (5, 1), (PREFIX_CHARS_INDEXED, 1)];
const WHOLE_WORD_BYTES: usize = 2;
/// Maximum distinct words indexed per object. An object with more is a candidate for every word, because truncating the list would
/// let hidden units affect which visible words are found.
const WORDS_MAX: usize = 1 << 17;
/// Maximum words looked up per phrase. The longest are chosen, as they tend to be the rarest.
const PHRASE_LOOKUPS_MAX: usize = 4;

fn reverse_word(word: &str) -> String {
    word.chars().rev().collect()
}

fn split_into_prefix_levels(word: &str) -> [(&[u8], usize); 4] {
    LEVELS.map(|(chars, bytes)| (beginning(word, chars).as_bytes(), bytes))
}

/// Adds the words, topics and sectors of an object to its entry, unit by unit. Each is hashed once.
///
/// All count as common terms: objects that are stored together tend to come from one source, and share most of them.
pub(super) struct WordCollector<'a> {
    hasher: IndexHasher<'a>,
    schema: &'a dyn Schema,
    /// The words already indexed. `SmolStr` stores nearly all of them without allocating.
    words: HashSet<SmolStr>,
    headline_words: HashSet<SmolStr>,
    topics: HashSet<Topic>,
    sectors: Sectors,
}

impl<'a> WordCollector<'a> {
    pub(super) fn new(hasher: IndexHasher<'a>, schema: &'a dyn Schema) -> Self {
        Self {
            hasher,
            schema,
            words: HashSet::new(),
            headline_words: HashSet::new(),
            topics: HashSet::new(),
            sectors: Sectors::default(),
        }
    }

    /// Adds the words, topics and sectors of one unit to the object's index entry.
    pub(super) fn add_unit(&mut self, unit: &Unit, entry: &mut CatalogEntry) {
        let passages = passages(self.schema, unit);
        let has_text = !passages.is_empty();
        for passage in passages {
            each_word(&passage.text, |word, _| self.add_word(word, entry));
            if let Some(headline) = Headline::of(&passage) {
                headline.each_word(|word, _| self.add_headline_word(word, entry));
            }
        }

        // Most units are values without any text.
        if has_text {
            for topic in searched_topics(self.schema, unit) {
                if !self.topics.contains(&topic) {
                    entry.add_common(self.hasher.hash_topic(&topic));
                    self.topics.insert(topic);
                }
            }
        }

        // Add the object's sectors, if this unit names a new one.
        let sectors_before = self.sectors;
        self.sectors.add_unit(self.schema, unit);
        if self.sectors != sectors_before {
            self.sectors.iter().for_each(|sector| entry.add_common(self.hasher.hash_sector(sector)));
        }
    }

    fn add_word(&mut self, word: &str, entry: &mut CatalogEntry) {
        if self.words.len() > WORDS_MAX || self.words.contains(word) {
            return;
        }
        self.words.insert(SmolStr::new(word));
        entry.add_common(if self.words.len() > WORDS_MAX {
            self.hasher.word_limit_exceeded_term()
        } else {
            self.hasher.hash_word(WORD, word)
        });
    }

    fn add_headline_word(&mut self, word: &str, entry: &mut CatalogEntry) {
        if self.headline_words.len() > WORDS_MAX || !self.headline_words.insert(SmolStr::new(word)) {
            return;
        }
        let is_full = self.headline_words.len() > WORDS_MAX;
        entry.add_common(if is_full {
            self.hasher.word_limit_exceeded_term()
        } else {
            self.hasher.hash_word(HEADLINE_WORD, &reverse_word(word))
        });
    }
}
