//! Search terms and their index hashes.

use cresset_interop::headline::HeadlineQuery;
use cresset_interop::observable::{IndexKey, SearchValue, readings};
use cresset_interop::stix::graph::{Link, LinkVariant};
use cresset_interop::topic::Topic;
use cresset_interop::words::Phrase;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::catalog::{Term as Hashed, TermHasher};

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
pub(super) const WORD: u8 = 40;
pub(super) const MANY_WORDS: u8 = 41;
const TOPIC: u8 = 42;
const SECTOR: u8 = 43;
const HEADING: u8 = 44;
pub(super) const REPORTED: u8 = 45;
pub(super) const HEADLINE_WORD: u8 = 50;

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

    pub(super) fn hash_topic(self, topic: &Topic) -> Hashed {
        self.0.term(TOPIC, topic.key().as_bytes())
    }

    pub(super) fn hash_sector(self, name: &str) -> Hashed {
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
}
