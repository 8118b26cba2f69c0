//! The part of `eventinfo` and `searchall` that an index of words can answer.
//!
//! Both match parts of words, so a term may begin in the middle of one. Only what follows its first separator is known to begin a word.

use std::collections::BTreeSet;

use cresset_interop::misp::served::TITLE_MISSING;
use cresset_interop::misp::wrapper::TITLE_WITHHELD;
use cresset_interop::words::Phrase;

use super::SearchCriteria;
use super::parameters::FlagFilter;

impl SearchCriteria {
    /// Sets of phrases. Every result has one phrase of each set in its [texts](cresset_interop::passage::passages) or local tags.
    pub fn required_words(&self) -> Vec<BTreeSet<Phrase>> {
        let of_title = self.event.title.iter().flat_map(|terms| terms.required_substrings());

        // The word index omits deleted attributes and values without a space, so it cannot narrow searches for those.
        let anywhere = if self.attribute.deleted == FlagFilter::Off { &self.attribute.anywhere } else { &None };
        let anywhere = anywhere.iter().flat_map(|terms| terms.required_substrings());
        let is_plain = |part: &&str| part.chars().all(|c| c.is_alphanumeric() || c == ' ');

        let lists = of_title.chain(anywhere.filter(|parts| parts.iter().all(is_plain)));
        lists.filter_map(|parts| parts.into_iter().map(find_required_phrase).collect::<Option<BTreeSet<_>>>()).collect()
    }
}

/// A phrase that occurs in every text containing `part`. `None` if `part` could match a placeholder title, which is not indexed.
fn find_required_phrase(part: &str) -> Option<Phrase> {
    // An object of another format that has no title is served as `Indicators (FORMAT)`.
    let is_in_stand_in = [TITLE_MISSING, TITLE_WITHHELD].iter().any(|title| title.contains(part))
        || part.split_once('(').is_some_and(|(before, _)| "indicators ".ends_with(before));
    if is_in_stand_in {
        return None;
    }

    let (_, rest) = part.split_once(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric())?;
    Phrase::of(rest).map(|phrase| phrase.to_prefix(usize::MAX))
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::schema::MispSchema;
    use serde_json::{Value, json};

    use super::*;
    use crate::criteria::parameters::RestSearchScope;
    use crate::index::IndexEntry;
    use crate::tests::serve;
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;
    use cresset_interop::passage::passages;
    use cresset_interop::words::NormalisedWords;

    const TITLE: &str = "Operation Großer Bär: APT28 and Log4j (part 2)";

    fn event() -> Value {
        json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": TITLE,
            "Tag": [{ "name": "tlp:green" }, { "name": "Cozy Bear" }],
            "Attribute": [
                { "type": "filename", "value": "Your invoice.pdf", "comment": "Second stage" },
                { "type": "url", "value": "https://evil.example/gate" },
                { "type": "text", "value": "Taken back", "deleted": true },
            ],
        }})
    }

    /// Whether the search finds the event, and whether the index has it as a candidate.
    fn outcome(filters: &Value) -> (bool, bool) {
        let criteria = SearchCriteria::read(filters.as_object().unwrap(), RestSearchScope::Events, 0).unwrap();
        let object = MispFormat.parse(event().to_string().as_bytes()).unwrap();
        let served = serve(event());
        let mut texts = Vec::new();
        for unit in object.units.iter() {
            texts.extend(passages(&MispSchema, &unit).iter().map(|passage| NormalisedWords::of(&passage.text)));
        }
        let has = |phrase: &Phrase| texts.iter().any(|words: &NormalisedWords| words.contain(phrase));
        let is_found = criteria.may_hold(&IndexEntry::from(&served)) && criteria.accept_event(&served);
        (is_found, criteria.required_words().iter().all(|phrases| phrases.iter().any(has)))
    }

    #[test]
    fn whatever_is_found_is_a_candidate() {
        let ends = Vec::from_iter(TITLE.char_indices().map(|(at, _)| at).chain([TITLE.len()]));
        for (start, end) in ends.iter().flat_map(|start| ends.iter().step_by(3).map(move |end| (*start, *end))) {
            let Some(part) = TITLE.get(start..end).filter(|part| !part.trim().is_empty()) else { continue };
            assert_eq!(outcome(&json!({ "eventinfo": part })), (true, true), "{part}");
        }
        for filters in [
            json!({ "eventinfo": ["absent words", "tion gro"] }),
            json!({ "eventinfo": "%tion%and log%" }),
            json!({ "eventinfo": "!absent words" }),
            json!({ "searchall": "our invo" }),
            json!({ "searchall": "second stage" }),
            json!({ "searchall": "cozy bear" }),
            json!({ "searchall": "evil.example/gate" }),
            json!({ "searchall": "taken back", "deleted": [0, 1] }),
        ] {
            assert_eq!(outcome(&filters), (true, true), "{filters}");
        }
    }

    #[test]
    fn several_words_rule_events_out_unless_a_stand_in_title_has_them() {
        for filter in ["eventinfo", "searchall"] {
            assert_eq!(outcome(&json!({ filter: "Operation Heron" })), (false, false), "{filter}");
        }
        for part in ["ransomware", "not disclosed", "(title with", "indicators (stix)"] {
            assert_eq!(find_required_phrase(part), None, "{part}");
        }
    }
}
