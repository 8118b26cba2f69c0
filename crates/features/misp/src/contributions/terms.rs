//! The search terms of a draft. They are stored encrypted, like the draft, so their hashes need no key.

use std::collections::{BTreeSet, HashSet};
use std::ops::RangeInclusive;

use cresset_hub::access::SearchTerm;
use cresset_interop::fields::texts;
use cresset_interop::observable::{Observable, of_unit_in, readings, values_in};
use cresset_interop::passage::passages;
use cresset_interop::words::{beginning, each_word};
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, MispSchema};
use minicbor::{Decode, Encode};

/// The position of terms that belong to no single element.
pub(super) const NO_POSITION: u32 = u32::MAX;

/// A hash of 8 bytes and a position of 4, both big-endian.
const POSTING_BYTES: usize = 12;
/// Words are also found by this many leading characters.
const WORD_PREFIX_CHARS: usize = 3;

/// Sorted postings, which are searched without decoding them.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct DraftTerms(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>);

/// Collects the postings of units.
#[derive(Default)]
pub(super) struct DraftTermCollector {
    postings: Vec<(u64, u32)>,
    words: HashSet<String>,
    types: HashSet<String>,
}

impl DraftTerms {
    pub(super) fn byte_len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn merge(&mut self, other: &Self) {
        let mut merged = Vec::with_capacity(self.0.len() + other.0.len());
        let mut rest = self.postings();
        for posting in other.postings() {
            let (before, after) = rest.split_at(rest.partition_point(|known| known <= posting));
            merged.extend_from_slice(before.as_flattened());
            if before.last() != Some(posting) {
                merged.extend_from_slice(posting);
            }
            rest = after;
        }
        merged.extend_from_slice(rest.as_flattened());
        self.0 = merged;
    }

    /// The positions of the elements that may have any of the terms. A term that is not indexed yields [`NO_POSITION`].
    pub(super) fn find_positions(&self, terms: &[SearchTerm]) -> BTreeSet<u32> {
        let mut positions = BTreeSet::new();
        for term in terms {
            let Some(ranges) = compute_hash_ranges(term) else {
                positions.insert(NO_POSITION);
                continue;
            };
            for range in ranges {
                let first = self.postings().partition_point(|posting| decode_posting(posting).0 < *range.start());
                let found = self.postings().iter().skip(first).map(decode_posting);
                positions.extend(found.take_while(|(hash, _)| range.contains(hash)).map(|(_, position)| position));
            }
        }
        positions
    }

    fn postings(&self) -> &[[u8; POSTING_BYTES]] {
        self.0.as_chunks::<POSTING_BYTES>().0
    }
}

impl DraftTermCollector {
    /// Adds a unit of the element at `position`.
    pub(super) fn add(&mut self, unit: &Unit, position: u32) {
        self.add_words(unit);

        if unit.kind == UnitKind::Tag {
            let tags = texts(&MispSchema, unit, FieldRoles::LABEL);
            self.postings.extend(tags.map(|tag| (hash_name("tag", &tag), NO_POSITION)));
            return;
        }

        self.types.insert(unit.type_name.clone());
        self.postings.extend(unit.uuid.map(|uuid| (hash_element(&uuid), position)));

        // A URL percent-encodes `É` and `é` differently, and a search compares them in lower case.
        let folded = values_in(&MispSchema, unit).filter(|value| !value.is_ascii());
        let folded = folded.flat_map(|value| readings(&value.to_lowercase()));
        let values = of_unit_in(&MispSchema, unit).into_iter().chain(folded);
        self.postings.extend(values.map(|value| (hash_value(&value), position)));
    }

    /// Adds the words of a unit's texts.
    fn add_words(&mut self, unit: &Unit) {
        for passage in passages(&MispSchema, unit) {
            each_word(&passage.text, |word, _| {
                if !self.words.contains(word) {
                    self.words.insert(word.to_owned());
                }
            });
        }
    }

    pub(super) fn finish(mut self) -> DraftTerms {
        self.postings.extend(self.words.iter().map(|word| (hash_word(word), NO_POSITION)));
        self.postings.extend(self.types.iter().map(|name| (hash_name("type", name), NO_POSITION)));
        self.postings.sort_unstable();
        self.postings.dedup();

        let mut bytes = Vec::with_capacity(self.postings.len() * POSTING_BYTES);
        for (hash, position) in self.postings {
            bytes.extend_from_slice(&hash.to_be_bytes());
            bytes.extend_from_slice(&position.to_be_bytes());
        }
        DraftTerms(bytes)
    }
}

/// Whether only single elements of `event` can match a term, and not the event as a whole.
pub(super) fn can_match_only_elements(term: &SearchTerm, event: &ObjectUuid) -> bool {
    match term {
        SearchTerm::Exact(_) => true,
        SearchTerm::Element(uuid) => uuid != event,
        _ => false,
    }
}

/// A draft that has the term has a hash in one of these ranges. `None` if the term is not indexed.
fn compute_hash_ranges(term: &SearchTerm) -> Option<Vec<RangeInclusive<u64>>> {
    let exactly = |hash: u64| hash..=hash;
    let with_prefix = |hash: u64| combine_hashes(hash, 0)..=combine_hashes(hash, u64::MAX);

    Some(match term {
        SearchTerm::Exact(text) => readings(text).map(|value| exactly(hash_value(&value))).collect(),
        SearchTerm::Tag(name) => vec![exactly(hash_name("tag", name))],
        SearchTerm::Type(name) => vec![exactly(hash_name("type", name))],
        SearchTerm::Element(uuid) => vec![exactly(hash_element(uuid))],
        SearchTerm::Words(phrase) => {
            let mut words = phrase.words();
            let prefix = if phrase.is_prefix() { words.next_back() } else { None };
            let prefix = prefix.filter(|prefix| prefix.chars().count() >= WORD_PREFIX_CHARS);
            match words.max_by_key(|word| word.len()) {
                Some(word) => vec![exactly(hash_word(word))],
                None => vec![with_prefix(hash_word(prefix?))],
            }
        }
        _ => return None,
    })
}

fn decode_posting(posting: &[u8; POSTING_BYTES]) -> (u64, u32) {
    let [hash @ .., a, b, c, d] = *posting;
    (u64::from_be_bytes(hash), u32::from_be_bytes([a, b, c, d]))
}

fn hash_value(value: &Observable) -> u64 {
    hash("value", &value.index_key().levels.pop().unwrap_or_default().0)
}

fn hash_name(kind: &str, name: &str) -> u64 {
    hash(kind, name.trim().to_lowercase().as_bytes())
}

fn hash_element(uuid: &ObjectUuid) -> u64 {
    // Stored drafts were indexed with this hash, which has a part for the first six bytes.
    let [a, b, c, d, e, f, ..] = uuid.0;
    combine_hashes(hash("element", &[a, b, c, d, e, f]), hash("element", &uuid.0))
}

fn hash_word(word: &str) -> u64 {
    combine_hashes(hash("word", beginning(word, WORD_PREFIX_CHARS).as_bytes()), hash("word", word.as_bytes()))
}

/// Combines two hashes so that all terms with the same prefix form one range.
fn combine_hashes(prefix: u64, whole: u64) -> u64 {
    (prefix & (u64::MAX << 32)) | (whole >> 32)
}

fn hash(kind: &str, value: &[u8]) -> u64 {
    NATIVE.digest(&[kind.as_bytes(), value]).first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}
