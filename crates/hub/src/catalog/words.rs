//! The index terms for words, topics and sectors.
//!
//! A word's term concatenates hashes of increasingly long prefixes, so words with a common prefix form one key range.
//! The words of headlines have a second term, made from the reversed word, so that words with a common ending form one too.

use std::cmp::Reverse;
use std::collections::HashSet;

use cresset_interop::headline::{Headline, HeadlineQuery};
use cresset_interop::passage::passages;
use cresset_interop::sector::Sectors;
use cresset_interop::topic::{Topic, searched_topics};
use cresset_interop::words::{Phrase, beginning, each_word};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;
use cresset_provenance::catalog::{CatalogEntry, Term as Hashed};
use smol_str::SmolStr;

use super::terms::{HEADLINE_WORD, IndexHasher, MANY_WORDS, WORD};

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

impl IndexHasher<'_> {
    /// Groups of hashes such that an object containing the phrase has at least one hash from each.
    pub(super) fn hash_phrase(self, phrase: &Phrase) -> Vec<Vec<Hashed>> {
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
    pub(super) fn hash_headline(self, query: &HeadlineQuery) -> Vec<Vec<Hashed>> {
        let terms = match query {
            HeadlineQuery::Words(phrase) => {
                let whole = phrase.words().rev().skip(usize::from(phrase.is_prefix()));
                Vec::from_iter(
                    whole.take(PHRASE_LOOKUPS_MAX).map(|word| self.hash_word(HEADLINE_WORD, &reverse_word(word))),
                )
            }
            HeadlineQuery::Ending(ending) => Vec::from_iter(self.hash_prefix(HEADLINE_WORD, &reverse_word(ending))),
            _ => Vec::new(),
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
            self.add_topics(unit, entry);
        }
        self.add_sectors(unit, entry);
    }

    /// Adds the topics that no earlier unit had.
    fn add_topics(&mut self, unit: &Unit, entry: &mut CatalogEntry) {
        for topic in searched_topics(self.schema, unit) {
            if !self.topics.contains(&topic) {
                entry.add_common(self.hasher.hash_topic(&topic));
                self.topics.insert(topic);
            }
        }
    }

    /// Adds the object's sectors, if this unit names a new one.
    fn add_sectors(&mut self, unit: &Unit, entry: &mut CatalogEntry) {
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
