//! Scores how well an object matches the words of a search.
//!
//! A score depends only on the visible part of that one object. It uses no frequencies in the pool, which would reveal hidden objects.

use cresset_hub::access::SearchTerm;
use cresset_interop::passage::{Passage, PassageKind, passages};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use super::passage_text::PassageText;
use super::snippet::Snippet;

// What a word is worth in each place.
const TITLE: u16 = 12;
const ACTOR_OR_MALWARE: u16 = 10;
const PART_OF_TITLE: u16 = 8;
const PART_OF_NAME: u16 = 7;
const OTHER_NAME_OR_TAG: u16 = 4;
const DESCRIPTION: u16 = 2;
const BACKGROUND: u16 = 1;

/// Adds up the best place of each word, and returns a snippet of the best place of all. Each word is a group of alternative terms.
///
/// Repetition adds nothing, so that long objects do not win by their length.
pub(super) fn compute_score_and_snippet(
    schema: &dyn Schema,
    units: &Units,
    words: &[Vec<SearchTerm>],
) -> (u16, Option<Snippet>) {
    let mut best = BestMatches { weights: vec![0; words.len()], snippet: None, snippet_weight: 0 };
    for unit in units.iter() {
        for passage in passages(schema, &unit) {
            best.add_passage(&passage, &PassageText::new(&unit, &passage), words);
        }

        // No place is worth more than the title.
        if best.weights.iter().all(|weight| *weight == TITLE) {
            break;
        }
    }
    (best.weights.iter().sum(), best.snippet)
}

/// The highest weight of each word so far, and a snippet of the highest of all.
struct BestMatches {
    weights: Vec<u16>,
    snippet: Option<Snippet>,
    snippet_weight: u16,
}

impl BestMatches {
    /// Searches a passage for each word, and keeps the matches that beat the earlier ones.
    fn add_passage(&mut self, passage: &Passage<'_>, text: &PassageText<'_>, words: &[Vec<SearchTerm>]) {
        for (terms, best) in words.iter().zip(&mut self.weights) {
            // Descriptions are long, so search one only if it could raise this word's weight.
            if passage.place == PassageKind::Description && *best >= DESCRIPTION {
                continue;
            }

            let Some(term) = text.find_first_term(terms) else { continue };
            let weight = weigh_match(passage, text, term);
            *best = weight.max(*best);
            if weight > self.snippet_weight {
                self.snippet_weight = weight;
                self.snippet = Some(Snippet::from_match_range(passage, text.locate_term(term)));
            }
        }
    }
}

fn weigh_match(passage: &Passage<'_>, text: &PassageText<'_>, term: &SearchTerm) -> u16 {
    let is_part = matches!(term, SearchTerm::Headline(_));
    match passage.place {
        PassageKind::Title if is_part => PART_OF_TITLE,
        PassageKind::Title => TITLE,
        PassageKind::Description if text.is_catalogue_description() => BACKGROUND,
        PassageKind::Description => DESCRIPTION,
        _ if is_part => PART_OF_NAME,
        _ if text.headline().is_some() => ACTOR_OR_MALWARE,
        _ => OTHER_NAME_OR_TAG,
    }
}
