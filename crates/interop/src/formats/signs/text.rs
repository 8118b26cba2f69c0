//! Scans a text, cell or field for restriction hints.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::AhoCorasick;
use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::marking::{Pap, Tlp};

use super::RestrictionSigns;
use super::context::{self, TermContext};
use super::labels::{self, LEGEND_COLOURS_MIN, LabelMatch};
use super::names::{FieldKind, colour, field_kind, find_signs_in_flag, find_signs_in_value};
use super::vocabulary::ContextWord::{Conjunction, Document, Filler, Lead, This};
use super::vocabulary::{
    HintKeyword, belongs_to_any_word_class, belongs_to_word_class, find_colour_at, find_term_at, has_address_or_hash,
    is_alphanumeric_or_non_ascii, is_in_capitals, next_word, normalise_accents_and_lookalikes, slice,
};
use crate::values::fields::text;
use crate::values::json::keys;
use crate::values::labelling::StatedHandling;

/// Maximum length of the explanation after a label in a TLP legend.
const ENTRY_BYTES_MAX: usize = 700;
/// Maximum restriction hints deferred as part of a possible TLP legend. Further ones are reported at once.
const LEGEND_SIGNS_MAX: usize = 4096;
/// Bytes of the line below a heading that are read with it.
const BELOW_BYTES_MAX: usize = 120;

#[derive(Clone, Copy, Default)]
struct ScanOptions {
    /// In a cell, a bracketed colour is enough to restrict.
    is_cell: bool,
    /// In a list, "for internal use only" restricts anywhere in a sentence. In an advisory, it may describe a product.
    is_in_list: bool,
}

/// The restriction hints in a text of any length.
pub fn in_text(text: &str) -> RestrictionSigns {
    let mut all = RestrictionSigns::default();
    report_restriction_hints(&normalise_accents_and_lookalikes(text), ScanOptions::default(), &mut |_, signs| {
        all = all.and(signs)
    });
    all
}

/// The signs of each line that has any, by its number from 0. Unlike [`in_text`] on each line, it sees a legend of several lines.
pub fn by_line(text: &str) -> BTreeMap<usize, RestrictionSigns> {
    find_signs_by_line(text, ScanOptions::default())
}

/// As [`by_line`], and a restriction counts anywhere in a sentence.
pub(crate) fn find_signs_in_list_lines(text: &str) -> BTreeMap<usize, RestrictionSigns> {
    find_signs_by_line(text, ScanOptions { is_cell: false, is_in_list: true })
}

fn find_signs_by_line(text: &str, options: ScanOptions) -> BTreeMap<usize, RestrictionSigns> {
    let text = normalise_accents_and_lookalikes(text);
    let mut lines = BTreeMap::<usize, RestrictionSigns>::new();
    let mut position = 0;
    let mut line = 0;
    report_restriction_hints(&text, options, &mut |at, signs| {
        // Hints deferred as a possible TLP legend are reported last, so restart the line count.
        if at < position {
            position = 0;
            line = 0;
        }
        line += slice(&text, position..at).matches('\n').count();
        position = at;
        lines.entry(line).and_modify(|known| *known = known.and(signs)).or_insert(signs);
    });
    lines
}

/// The restriction hints in a cell of a table or a line of a list, where a colour restricts by itself: `ROT`, `host.example (red)`.
pub fn in_cell(text: &str) -> RestrictionSigns {
    find_signs_in_cell(text, false)
}

/// As [`in_cell`], and a restriction counts anywhere in a sentence.
pub(crate) fn find_signs_in_list_cell(text: &str) -> RestrictionSigns {
    find_signs_in_cell(text, true)
}

fn find_signs_in_cell(text: &str, is_in_list: bool) -> RestrictionSigns {
    let alone = colour(text).filter(|colour| labels::restricts_without_tlp_prefix(*colour, text.trim()));
    let mut all = alone.map_or_default(RestrictionSigns::from_stated_tlp);
    report_restriction_hints(
        &normalise_accents_and_lookalikes(text),
        ScanOptions { is_cell: true, is_in_list },
        &mut |_, signs| all = all.and(signs),
    );
    all
}

/// The restriction hints in a field, by its name and its value.
pub fn in_field(name: &str, value: &str) -> RestrictionSigns {
    let by_name =
        field_kind(name).map_or_default(|kind| find_signs_in_value(kind, &normalise_accents_and_lookalikes(value)));
    by_name.and(find_signs_in_flag(name, value)).and(in_text(value))
}

/// Whether a text has no word that could be content: "TLP:RED", "Classification: confidential, do not share".
pub(crate) fn has_only_restriction_words(text: &str) -> bool {
    let text = normalise_accents_and_lookalikes(text);
    let mut at = 0;
    while let Some(word) = next_word(&text, at) {
        let is_glue = || belongs_to_any_word_class(slice(&text, word.clone()), &[Filler, Lead, Conjunction]);
        at = match find_term_at(&text, &word) {
            Some((_, end)) => end,
            None if is_glue() => word.end,
            None => return false,
        };
    }
    at > 0
}

/// The folded words of a text that are not part of a label, a request or a stamp.
pub(crate) fn remove_restriction_and_filler_words(text: &str) -> String {
    let text = normalise_accents_and_lookalikes(text);
    let mut others = Vec::new();
    let mut at = 0;
    while let Some(word) = next_word(&text, at) {
        // Words such as "internal" are restriction hints only by themselves.
        let term = find_term_at(&text, &word)
            .filter(|(term, _)| !matches!(term, HintKeyword::WeakStamp(_) | HintKeyword::Victim));
        at = term.map_or(word.end, |(_, end)| end);
        let word = slice(&text, word);
        let is_glue = belongs_to_any_word_class(word, &[Filler, Conjunction, This, Document]);
        if term.is_none() && !is_glue {
            others.push(word);
        }
    }
    others.join(" ")
}

/// Deferred restriction hints. They are discarded if the text turns out to be a legend that explains the TLP colours.
#[derive(Default)]
struct TlpLegendBuffer {
    /// Each restriction hint with its offset and, if it starts a legend entry, the colour defined.
    signs: Vec<(usize, RestrictionSigns, Option<Tlp>)>,
    /// The offset by which the last legend entry must end.
    until: usize,
}

impl TlpLegendBuffer {
    /// Reports the deferred labels unless they form a TLP legend. A level that occurs more often than the others still counts.
    fn report_labels_unless_legend(self, report: &mut dyn FnMut(usize, RestrictionSigns)) {
        let mut counts = BTreeMap::<Tlp, usize>::new();
        self.signs.iter().filter_map(|(.., defined)| *defined).for_each(|tlp| *counts.entry(tlp).or_default() += 1);
        let mut sorted: Vec<usize> = counts.values().copied().collect();
        sorted.sort_unstable();
        let legends = sorted.iter().rev().nth(LEGEND_COLOURS_MIN - 1).copied().unwrap_or(0);
        let markings: BTreeSet<Tlp> =
            counts.into_iter().filter(|(_, count)| *count > legends).map(|(tlp, _)| tlp).collect();
        for (at, signs, defined) in self.signs {
            if legends == 0 || defined.is_some_and(|tlp| markings.contains(&tlp)) {
                report(at, signs);
            }
        }
    }

    /// Keeps the hint at `range` if it may be part of a legend and there is room. Returns whether it was kept.
    fn try_defer_hint(&mut self, text: &str, range: Range<usize>, hint: &LabelMatch) -> bool {
        // A definition begins an entry. Other hints belong to it if they follow closely and are not markings.
        if hint.defined.is_some() {
            self.until = range.end + ENTRY_BYTES_MAX;
        } else if range.start >= self.until
            || hint.is_marking
            || TermContext::new(text, range.clone()).is_alone_or_beside_identifier()
        {
            return false;
        }

        if hint.signs.is_empty() || self.signs.len() >= LEGEND_SIGNS_MAX {
            return false;
        }
        self.signs.push((range.start, hint.signs, hint.defined));
        true
    }
}

/// Reports each restriction hint in a folded text with its position.
fn report_restriction_hints(text: &str, options: ScanOptions, report: &mut dyn FnMut(usize, RestrictionSigns)) {
    let mut legend = TlpLegendBuffer::default();
    let mut position = 0;

    while let Some(word) = next_word(text, position) {
        position = word.end;
        let Some((term, end)) = find_term_at(text, &word) else { continue };
        let Some(hint) = interpret_restriction_keyword(text, term, &word, end, options) else { continue };
        position = position.max(hint.end);

        // A legend that explains the TLP colours restricts nothing. Defer the hints that may be part of one.
        let is_deferred = legend.try_defer_hint(text, word.start..position, &hint);
        if !is_deferred && !hint.signs.is_empty() {
            report(word.start, hint.signs);
        }
    }

    if !legend.signs.is_empty() {
        legend.report_labels_unless_legend(report);
    }
}

/// Decides whether a keyword found in free text, such as "TLP" or "confidential", really restricts sharing, by
/// passing it to the reader for its kind. The keyword (`term`) runs from its first `word` to the byte offset `end`.
/// Returns what the hint says and where it ends, or `None` if there is no hint.
fn interpret_restriction_keyword(
    text: &str,
    term: HintKeyword,
    word: &Range<usize>,
    end: usize,
    options: ScanOptions,
) -> Option<LabelMatch> {
    let range = word.start..end;
    let signs = match term {
        HintKeyword::Tlp | HintKeyword::Pap | HintKeyword::Joined => {
            // In `TLPRED`, the colour begins inside the word.
            let scheme_end = if term == HintKeyword::Joined { word.start + "tlp".len() } else { end };
            let is_pap = slice(text, word.clone()).starts_with(['p', 'P']);
            return labels::read_label(text, word.start..scheme_end, is_pap, options.is_in_list);
        }

        // A colour by itself, as in `(RED)`.
        HintKeyword::Colour(_) => read_bracketed_colour(text, range, options)?,

        // The name of a field about handling. The value after it has the restriction.
        HintKeyword::Handling => {
            find_signs_in_value(FieldKind::Handling, find_assigned_value(TermContext::new(text, range))?)
        }
        HintKeyword::Victim => read_victim_mention(text, range),

        // "Do not share" or "confidential", unless it is quoted from an attacker's bait, such as a phishing mail. A
        // stamp at the level of TLP:RED counts even there.
        HintKeyword::Request(_) | HintKeyword::Stamp(_) | HintKeyword::WeakStamp(_) => {
            read_restriction_unless_quoting_lure(text, term, range, options)?
        }
    };

    if signs.is_empty() {
        return None;
    }

    // `is_marking` makes the hint count even inside a legend that explains the TLP colours.
    Some(LabelMatch { signs, end, defined: None, is_marking: signs.is_about_document || signs.victim })
}

fn read_bracketed_colour(text: &str, range: Range<usize>, options: ScanOptions) -> Option<RestrictionSigns> {
    let (colour, end) = find_colour_at(text, &range)?;
    let context = TermContext::new(text, range.start..end);
    if !labels::is_bracketed(context) || !labels::restricts_without_tlp_prefix(colour, context.term) {
        return None;
    }

    // "Fake invoice (red)" may only describe the invoice.
    let may_describe = !is_in_capitals(context.term)
        && context.before.contains(is_alphanumeric_or_non_ascii)
        && !has_address_or_hash(context.before);
    if options.is_cell && !may_describe {
        Some(RestrictionSigns::from_stated_tlp(colour))
    } else if options.is_cell || is_in_capitals(context.term) {
        Some(RestrictionSigns::from_suspected_tlp(colour))
    } else {
        None
    }
}

fn read_victim_mention(text: &str, range: Range<usize>) -> RestrictionSigns {
    let following = slice(text, range.end..text.floor_char_boundary(range.end + BELOW_BYTES_MAX));
    let below = following.lines().skip(1).find(|line| line.contains(is_alphanumeric_or_non_ascii)).unwrap_or_default();
    let victim = labels::introduces_victim(TermContext::new(text, range), below);
    RestrictionSigns { victim, ..RestrictionSigns::default() }
}

fn read_restriction_unless_quoting_lure(
    text: &str,
    term: HintKeyword,
    range: Range<usize>,
    options: ScanOptions,
) -> Option<RestrictionSigns> {
    let context = TermContext::new(text, range.clone());
    let is_whole_text = text.len() <= range.len() + 2;
    let signs = labels::read_confidentiality_notice(term, context, is_whole_text, options.is_in_list)?;

    // A classification mark needs review even in a lure, which may be a stolen document.
    let is_field = context.before.len() + range.len() + context.after.len() == text.len();
    if term != HintKeyword::Stamp(Tlp::Red) && context::is_quoted_lure(context, is_field) {
        return None;
    }
    Some(signs)
}

/// The value in `sharing = "RED"` or `Classification level: Internal`.
fn find_assigned_value(name: TermContext<'_>) -> Option<&str> {
    let (rest_of_name, value) = name.after.split_once([':', '='])?;
    let is_name = rest_of_name
        .split([' ', '_', '-', '"', '\''])
        .all(|word| word.is_empty() || belongs_to_word_class(word, Filler));
    // Leave a following TLP or PAP label to the label reader, which recognises legends and negations.
    let is_label = next_word(value, 0)
        .and_then(|word| find_term_at(value, &word))
        .is_some_and(|(it, _)| matches!(it, HintKeyword::Tlp | HintKeyword::Pap));
    (is_name && !is_label && !name.is_in_url()).then_some(value)
}

/// Texts up to this length are also read as tags. A longer one without a space is encoded data, such as an attachment.
const TAG_BYTES_MAX: usize = 1024;

/// The beginnings of `PAP`, of "Permissible Actions Protocol" and of IEP's `permitted_actions`.
static KEYWORDS: LazyLock<Option<AhoCorasick>> =
    LazyLock::new(|| AhoCorasick::builder().ascii_case_insensitive(true).build(["pap", "permi"]).ok());

/// Whether any field of a unit states PAP:AMBER: as a tag, in running text, or as the colour in a field named after PAP.
///
/// A marking cannot show that an author wrote PAP:AMBER, because that is also the default.
pub fn unit_states_pap_amber(unit: &Unit) -> bool {
    unit.attributes.iter().any(field_states_pap_amber)
}

fn field_states_pap_amber(field: &Attribute) -> bool {
    let token = field.value.as_str();
    let is_short = token.len() <= TAG_BYTES_MAX;
    if !is_short && !token.contains(' ') {
        return false;
    }

    // Every hub reads every field this way, so only those with a keyword get the costly checks.
    let key = keys(field).next_back().unwrap_or_default();
    if KEYWORDS.as_ref().is_some_and(|keywords| !keywords.is_match(token) && !keywords.is_match(key)) {
        return false;
    }

    let Some(text) = text(field) else { return false };
    in_field(key, &text).pap == Some(Pap::Amber) || is_short && StatedHandling::from_tag(&text).pap == Some(Pap::Amber)
}
