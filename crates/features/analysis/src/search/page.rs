//! The response of a search, with the snippets that show why an object was found.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ops::Range;

use cresset_hub::access::SearchTerm;
use cresset_hub::text::{format_utc_time, title_with_exercise_marker};
use cresset_interop::background::is_background;
use cresset_interop::headline::Headline;
use cresset_interop::observable::{mentioned_in, of_unit_in};
use cresset_interop::passage::{Passage, PassageKind, passages};
use cresset_interop::topic::Topic;
use cresset_interop::words::{NormalisedWords, beginning};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::export::format_csv_row;
use crate::row::ObjectRow;

/// A page of hits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchPage {
    /// The hits, in the requested order.
    pub hits: Vec<ObjectSearchHit>,
    /// The `cursor` of the next page; `null` on the last.
    pub next: Option<String>,
    /// The total number of hits. Known only if there is a single page, or all hits were sorted together.
    pub total: Option<usize>,
    /// Whether the words were matched as prefixes, and as endings in titles and names, because no report has them as whole words.
    pub as_prefixes: bool,
    /// Whether the hits are published catalogues such as ATT&CK, because no report matches. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_catalogues: bool,
    /// For each topic whose name can mean several entities, a sentence that offers them. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ambiguous: Vec<String>,
    /// Present if there are too many hits to rank together: they are ranked in groups of this size. Objects with all words in their
    /// title or names fill the first groups, and the latest to arrive come first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ranked_in_groups_of: Option<usize>,
    /// Whether the hub is still indexing after an upgrade. The hits are complete, but searches are slow.
    pub indexing: bool,
    /// Whether the hub cannot read some of its objects, so that hits may be missing.
    pub incomplete: bool,
}

/// An object that a search found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SearchHit)]
pub struct ObjectSearchHit {
    /// The object.
    pub object: ObjectRow,
    /// Where it matched; `null` if only filters selected it.
    pub snippet: Option<Snippet>,
}

impl SearchPage {
    /// Renders the hits as CSV with a header row.
    pub fn to_csv(&self) -> String {
        let mut csv =
            "uuid,title,format,tlp,country,organisation,stored_at,tags,field,match,imported_from,reported\r\n"
                .to_owned();

        for ObjectSearchHit { object, snippet } in &self.hits {
            csv += &format_csv_row(&[
                &object.uuid,
                &title_with_exercise_marker(&object.title, object.exercise),
                &object.format,
                object.tlp.label(),
                object.country.as_deref().unwrap_or_default(),
                object.organisation.as_deref().unwrap_or_default(),
                &format_utc_time(object.stored_at),
                &object.tags.join(" | "),
                snippet.as_ref().map_or("", |snippet| snippet.field.as_str()),
                &snippet.as_ref().map_or_default(Snippet::format_line),
                object.imported_from.as_deref().unwrap_or_default(),
                &object.format_reported_day(),
            ]);
        }
        csv
    }
}

/// Maximum number of characters shown before, within and after the match.
const BEFORE_CHARS: usize = 40;
const MATCH_CHARS_MAX: usize = 200;
const AFTER_CHARS: usize = 80;

/// A match in context. Concatenating `before`, `text` and `after` gives one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Snippet {
    /// `title`, `tag`, `name`, `description`, `value`, or the kind of a topic such as `actor`.
    pub field: String,
    /// The text before the match. Begins with `…` if truncated.
    pub before: String,
    /// What matched, as the object spells it.
    pub text: String,
    /// The text after the match. Ends with `…` if truncated.
    pub after: String,
}

impl Snippet {
    /// Builds a snippet from the visible passage that matches the most words and topics, or else from the first matching value.
    pub(super) fn from_best_match(schema: &dyn Schema, units: &Units, groups: &[Vec<SearchTerm>]) -> Option<Self> {
        Self::from_best_passage(schema, units, groups)
            .or_else(|| Self::from_first_value(schema, units, &Vec::from_iter(groups.iter().flatten())))
    }

    /// Returns the whole snippet as one line.
    pub fn format_line(&self) -> String {
        format!("{}{}{}", self.before, self.text, self.after)
    }

    /// Builds a snippet from the passage that matches the most `groups` of terms. Stops reading once each group has
    /// matched somewhere.
    ///
    /// A snippet is the excerpt that is shown under a search hit. `units` are the parts of the object, and a passage
    /// is one text in such a part. Each group holds the alternative terms for one condition of the search.
    fn from_best_passage(schema: &dyn Schema, units: &Units, groups: &[Vec<SearchTerm>]) -> Option<Self> {
        // Only conditions that can match text are of use for an excerpt.
        let groups = Vec::from_iter(groups.iter().filter(|terms| terms.iter().any(is_text_search_term)));
        let mut best = None;
        let mut best_count = 0;
        let mut matched_groups = BTreeSet::new();

        for unit in units.iter() {
            if matched_groups.len() == groups.len() {
                break;
            }

            for passage in passages(schema, &unit) {
                let text = PassageText::new(&unit, &passage);

                let mut matched_terms = Vec::new();
                for (number, terms) in groups.iter().enumerate() {
                    if let Some(term) = text.find_first_term(terms) {
                        matched_terms.push(term);
                        matched_groups.insert(number);
                    }
                }

                // The earlier passage wins a tie. The snippet shows its first matching term.
                if matched_terms.len() > best_count
                    && let Some(first) = matched_terms.first()
                {
                    best = Some(Self::from_match_range(&passage, text.locate_term(first)));
                    best_count = matched_terms.len();
                }
            }
        }
        best
    }

    fn from_first_value(schema: &dyn Schema, units: &Units, terms: &[&SearchTerm]) -> Option<Self> {
        let sought =
            terms.iter().filter_map(|term| if let SearchTerm::Value(sought) = term { Some(sought) } else { None });
        let sought = Some(Vec::from_iter(sought)).filter(|sought| !sought.is_empty())?;
        let value = units.iter().find_map(|unit| {
            let mut values = of_unit_in(schema, &unit).into_iter().chain(mentioned_in(schema, &unit));
            values.find(|value| sought.iter().any(|sought| sought.accepts(value)))
        })?;
        let text = collapse_whitespace(beginning(&value.to_string(), MATCH_CHARS_MAX));
        Some(Self { field: "value".to_owned(), before: String::new(), text, after: String::new() })
    }

    pub(super) fn from_match_range(passage: &Passage<'_>, range: Range<usize>) -> Self {
        let whole: &str = &passage.text;
        let text = beginning(whole.get(range.clone()).unwrap_or_default(), MATCH_CHARS_MAX);
        let before = whole.get(..range.start).unwrap_or_default();
        let after = whole.get(range.start + text.len()..).unwrap_or_default();

        let start = before.char_indices().rev().nth(BEFORE_CHARS - 1).map_or(0, |(at, _)| at);
        let shown_before = before.get(start..).unwrap_or_default();
        let shown_after = beginning(after, AFTER_CHARS);
        let mark = |shown: &str, all: &str| if shown.len() < all.len() { "…" } else { "" };
        Self {
            field: passage.place.name().to_owned(),
            before: format!("{}{}", mark(shown_before, before), collapse_whitespace(shown_before)),
            text: collapse_whitespace(text),
            after: format!("{}{}", collapse_whitespace(shown_after), mark(shown_after, after)),
        }
    }
}

/// Collapses each run of whitespace and control characters into one space.
fn collapse_whitespace(text: &str) -> String {
    let mut line = Vec::from_iter(text.chars().map(|c| if c.is_whitespace() || c.is_control() { ' ' } else { c }));
    line.dedup_by(|one, other| *one == ' ' && *other == ' ');
    String::from_iter(line)
}

/// A passage, with its words, headline and topics extracted when they are first needed.
pub(super) struct PassageText<'p> {
    unit: &'p Unit,
    passage: &'p Passage<'p>,
    words: OnceCell<NormalisedWords>,
    headline: OnceCell<Option<Headline<'p>>>,
    topics: OnceCell<Vec<Topic>>,
}

/// Whether a term matches passages, rather than values or whole units.
fn is_text_search_term(term: &SearchTerm) -> bool {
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
