//! What the index finds an object by.

use cresset_interop::observable::{IndexKey, Sought, readings};
use cresset_interop::stix::graph::{Link, Variant};
use cresset_interop::topic::Topic;
use cresset_interop::words::Phrase;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::catalog::{Term as Hashed, TermHasher};

/// Bytes of a UUID by which an element can be found, too.
pub const ELEMENT_PREFIX_BYTES: usize = 6;

// Kinds of term. They are stored; lower numbers are those of `IndexKind`.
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

/// Something that an object has. Letter case never matters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    /// A value, or an indicator mentioned in a text, that [`Sought::accepts`]: networks and names below a domain included.
    Value(Sought),
    /// The same, spelled like this text in any of its [`readings`].
    Exact(String),
    /// A tag on the object or on anything in it.
    Tag(String),
    /// The type name of a unit other than the container or a tag.
    Type(String),
    /// The UUID of the object or of a unit.
    Element(ObjectUuid),
    /// The start of such a UUID.
    ElementPrefix([u8; ELEMENT_PREFIX_BYTES]),
    /// The TLP of any unit.
    Tlp(Tlp),
    /// A word, the beginning of one, or several in a row, in a title, tag, name or description.
    Words(Phrase),
    /// An actor, malware, campaign, technique, vulnerability or product that it names.
    Topic(Topic),
    /// A sector that it names, as one of [`SECTORS`](cresset_interop::alert::SECTORS).
    Sector(String),
}

impl Term {
    /// Whether objects that earlier releases stored lack it in the index, until they are indexed again.
    pub(super) const fn needs_words(&self) -> bool {
        matches!(self, Self::Words(_) | Self::Topic(_) | Self::Sector(_))
    }
}

/// Hashes terms for one store.
#[derive(Clone, Copy)]
pub(super) struct Hasher<'a>(pub(super) TermHasher<'a>);

impl Hasher<'_> {
    /// An object with one of these terms has a hash out of each group in the index. There is no group if the index cannot tell.
    pub(super) fn groups(self, alternatives: &[Term]) -> Vec<Vec<Hashed>> {
        let each = Vec::from_iter(alternatives.iter().map(|term| self.lookups(term)));
        if each.iter().any(Vec::is_empty) {
            return Vec::new();
        }
        // A phrase has a group for each word. Whatever may stand in for the phrase has to be in all of them.
        let group = |number: usize| -> Vec<Hashed> {
            each.iter().filter_map(|groups| groups.get(number).or(groups.last())).flatten().copied().collect()
        };
        (0..each.iter().map(Vec::len).max().unwrap_or(1)).map(group).collect()
    }

    /// [`Self::groups`] for one term.
    fn lookups(self, term: &Term) -> Vec<Vec<Hashed>> {
        vec![match term {
            Term::Words(phrase) => return self.phrase(phrase),
            Term::Topic(topic) => vec![self.topic(topic)],
            Term::Sector(name) => vec![self.sector(name)],
            Term::Value(sought) => self.distinct(sought.index_keys()),
            Term::Exact(text) => self.distinct(readings(text).map(|reading| reading.index_key()).collect()),
            Term::Tag(name) => vec![self.name(TAG, name)],
            Term::Type(name) => vec![self.name(TYPE, name)],
            Term::Element(uuid) => vec![self.element(&uuid.0)],
            Term::ElementPrefix(prefix) => vec![self.element(prefix)],
            Term::Tlp(tlp) => vec![self.tlp(*tlp)],
        }]
    }

    pub(super) fn topic(self, topic: &Topic) -> Hashed {
        self.0.term(TOPIC, topic.key().as_bytes())
    }

    pub(super) fn sector(self, name: &str) -> Hashed {
        self.name(SECTOR, name)
    }

    pub(super) fn origin(self, hub: &HubId) -> Hashed {
        self.0.term(ORIGIN, hub.as_bytes())
    }

    pub(super) fn format(self, media_type: &str) -> Hashed {
        self.name(FORMAT, media_type)
    }

    pub(super) fn link(self, Link { id, relation }: Link) -> Hashed {
        let both = [id.0.as_slice(), [relation.number()].as_slice()].concat();
        self.0.nested(LINK, &[(id.0.as_slice(), 5), (both.as_slice(), 2)])
    }

    /// Without a variant it matches all variants of the link.
    pub(super) fn link_variant(self, Link { id, relation }: Link, variant: Option<&Variant>) -> Hashed {
        let link = [id.0.as_slice(), [relation.number()].as_slice()].concat();
        match variant {
            Some(variant) => self.0.nested(LINK_VARIANT, &[(link.as_slice(), 4), (variant.to_bytes().as_slice(), 3)]),
            None => self.0.nested(LINK_VARIANT, &[(link.as_slice(), 4)]),
        }
    }

    /// Matches every link to an id.
    pub(super) fn any_link(self, id: &ObjectUuid) -> Hashed {
        self.0.nested(LINK, &[(id.0.as_slice(), 5)])
    }

    fn distinct(self, mut keys: Vec<IndexKey>) -> Vec<Hashed> {
        keys.sort_unstable();
        keys.dedup();
        keys.iter().map(|key| self.key(key)).collect()
    }

    pub(super) fn key(self, key: &IndexKey) -> Hashed {
        let levels: Vec<_> = key.levels.iter().map(|(bytes, width)| (bytes.as_slice(), *width)).collect();
        self.0.nested(key.kind as u8, &levels)
    }

    pub(super) fn name(self, kind: u8, name: &str) -> Hashed {
        self.0.term(kind, name.trim().to_lowercase().as_bytes())
    }

    pub(super) fn tlp(self, tlp: Tlp) -> Hashed {
        self.name(TLP, &tlp.to_string())
    }

    /// Of a whole UUID or of its prefix.
    pub(super) fn element(self, uuid: &[u8]) -> Hashed {
        match uuid.get(..ELEMENT_PREFIX_BYTES).filter(|prefix| *prefix != uuid) {
            Some(prefix) => self.0.nested(ELEMENT, &[(prefix, 3), (uuid, 4)]),
            None => self.0.nested(ELEMENT, &[(uuid, 3)]),
        }
    }
}
