//! Finds search terms in one passage, for snippets and ranks.

use std::cell::OnceCell;
use std::ops::Range;

use cresset_hub::access::SearchTerm;
use cresset_interop::background::is_background;
use cresset_interop::headline::Headline;
use cresset_interop::passage::{Passage, PassageKind};
use cresset_interop::topic::Topic;
use cresset_interop::words::NormalisedWords;
use cresset_protocol::object::cti::Unit;

/// A passage, with its words, headline and topics extracted when they are first needed.
pub(super) struct PassageText<'p> {
    unit: &'p Unit,
    passage: &'p Passage<'p>,
    words: OnceCell<NormalisedWords>,
    headline: OnceCell<Option<Headline<'p>>>,
    topics: OnceCell<Vec<Topic>>,
}

/// Whether a term matches passages, rather than values or whole units.
pub(super) fn is_text_search_term(term: &SearchTerm) -> bool {
    matches!(term, SearchTerm::Words(_) | SearchTerm::Headline(_) | SearchTerm::Topic(_))
}

impl<'p> PassageText<'p> {
    pub(super) fn new(unit: &'p Unit, passage: &'p Passage<'p>) -> Self {
        Self { unit, passage, words: OnceCell::new(), headline: OnceCell::new(), topics: OnceCell::new() }
    }

    /// The first of the alternative terms that the passage has.
    pub(super) fn find_first_term<'t>(&self, terms: &'t [SearchTerm]) -> Option<&'t SearchTerm> {
        terms.iter().find(|term| match term {
            SearchTerm::Words(phrase) => {
                self.words.get_or_init(|| NormalisedWords::of(&self.passage.text)).contain(phrase)
            }
            SearchTerm::Headline(query) => self.headline().is_some_and(|headline| headline.find(query).is_some()),
            SearchTerm::Topic(topic) => self.topics().contains(topic),
            _ => false,
        })
    }

    /// Locates a term that the passage has. Falls back to the whole text if its spelling cannot be found there.
    pub(super) fn locate_term(&self, term: &SearchTerm) -> Range<usize> {
        let text: &str = &self.passage.text;
        let found = match term {
            SearchTerm::Words(phrase) => phrase.find(text),
            SearchTerm::Headline(query) => self.headline().and_then(|headline| headline.find(query)),
            SearchTerm::Topic(topic) => {
                let written = self.topics().iter().find(|written| *written == topic);
                written.and_then(|written| text.find(&written.name).map(|start| start..start + written.name.len()))
            }
            _ => None,
        };
        found.unwrap_or(0..text.len())
    }

    pub(super) fn headline(&self) -> Option<Headline<'p>> {
        *self.headline.get_or_init(|| Headline::of(self.passage))
    }

    /// Whether the passage is a description that was copied from a catalogue.
    pub(super) fn is_catalogue_description(&self) -> bool {
        self.passage.place == PassageKind::Description && is_background(self.unit)
    }

    fn topics(&self) -> &[Topic] {
        self.topics
            .get_or_init(|| if self.is_catalogue_description() { Vec::new() } else { Topic::all_in(self.passage) })
    }
}
