//! Shared code for reading and writing handling labels. See [`crate::labels`] for the rules and the public API.
//!
//! All formats parse labels here, so that they detect the same look-alikes.

mod stated;

use cresset_protocol::object::cti::{Attribute, PathStep};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, Marking, Pap, Tlp};
use cresset_protocol::object::units::Units;

use super::warning::Warning;

pub(crate) use self::stated::{
    HELD, LIMITS, LabelCollector, StatedHandling, add_iep_term, choose_tlp_to_write, describe_four_level_tlp_loss,
    escape_for_display, format_condition_tags, list_marking_losses, to_four_level_tlp,
};
pub use self::stated::{MarkingPart, WrittenLabels, is_stricter_than_green};

/// Handling rules that restrict nothing, as a base for a single restriction.
pub(crate) fn unrestricted_handling_rules() -> HandlingRules {
    HandlingRules { pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) }
}

/// How the labels of one document were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedDocument {
    /// The format: `MISP`, `STIX`, `CSAF`, `IntelMQ` or `IEP`.
    pub format: &'static str,
    /// The document's type and id. It never includes content.
    pub name: String,
    /// The document's marking. `None` for a STIX bundle or a list of IntelMQ events, where only elements have markings.
    pub marking: Option<Marking>,
    /// Everything inside that can have a marking of its own, in document order.
    pub elements: Vec<MarkedElement>,
    /// Warnings for the publisher, in document order.
    pub warnings: Vec<Warning>,
}

/// An element of a document and its effective marking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedElement {
    /// The element's type and id. It never includes content.
    pub name: String,
    /// The strictest of its own labels and those around it.
    pub marking: Marking,
}

/// A parsed handling label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Label<'t> {
    Tlp(Tlp),
    /// A TLP level mentioned in other text. It restricts the element, but does not count as its label.
    AtLeast(Tlp),
    /// `misp:should-not-sync`.
    NoSync,
    /// `tlp:ex:chr`.
    ChathamHouse,
    Pap(Pap),
    /// A PAP label with an unknown level.
    UnknownPap,
    /// An unreadable or suspicious label, which holds the element for review.
    Held(HeldReason),
    /// A national or EU classification mark, by its scheme.
    Classified(&'static str),
    Exercise,
    /// One term of an IEP 2.0 policy.
    Iep {
        field: &'t str,
        value: &'t str,
    },
    /// Says nothing about handling.
    Other,
}

impl<'t> Label<'t> {
    /// A tag of MISP's taxonomies, in any letter case and with any spaces: `tlp:red`, `PAP:RED`, `iep2-policy:tlp="red"`.
    pub(crate) fn from_tag(name: &'t str) -> Self {
        let known = match lowercase_and_remove_whitespace(name).split_once(':') {
            Some(("tlp", "ex:chr")) => Some(Self::ChathamHouse),
            Some(("tlp", colour)) => parse_tlp_colour(colour).map(Self::Tlp),
            Some(("pap", colour)) => parse_pap(colour).map(Self::Pap),
            Some(("misp", "should-not-sync")) => Some(Self::NoSync),
            Some(("iep2-policy", _)) => name.strip_prefix("iep2-policy:").and_then(parse_iep_term),
            _ => None,
        };
        known.unwrap_or_else(|| Self::classify_nonstandard_label_tag(name))
    }

    /// Parses free text. It is a label only if it contains nothing else; prose that names a TLP level is held.
    pub(crate) fn from_text(text: &'t str) -> Self {
        match Self::from_tag(text) {
            Self::Other if contains_tlp_with_colour(&normalise_confusable_characters(text)) => {
                Self::Held(HeldReason::UnknownLabel)
            }
            label => label,
        }
    }

    /// Parses a field that should contain only a TLP level.
    pub(crate) fn from_colour(value: &str) -> Self {
        match parse_tlp_colour(&lowercase_and_remove_whitespace(value)) {
            Some(tlp) => Self::Tlp(tlp),
            None if has_no_deceptive_characters(value) => Self::Held(HeldReason::UnknownLabel),
            None => Self::Held(HeldReason::LookAlikeLabel),
        }
    }

    /// Finds the sharing restrictions that a tag names anywhere in its text, in any vocabulary, as in `Threat
    /// tlp:Red` or `ais-marking:TLPMarking="AMBER"`. Such a tag is not a standard label, but ignoring it would
    /// share the data more widely than its author meant.
    fn find_mentioned_restrictions(text: &str) -> Vec<Self> {
        let words = split_into_folded_words(text);
        let joined = words.concat();

        // `tlp:ex:chr` is the Chatham House Rule: the source must not be named.
        let mut labels = Vec::new();
        if joined.contains("tlpexchr") {
            labels.push(Self::ChathamHouse);
        }

        // Take the strictest level named. A `tlp:` with nothing readable after it holds the element for review.
        if let Some(colour) = Self::find_strictest_colour(&words, &joined) {
            labels.extend(parse_tlp_colour(colour).map(Self::AtLeast));
        } else if labels.is_empty() && words.iter().any(|word| word == "tlp") && has_tlp_assignment(text) {
            labels.push(Self::Held(HeldReason::UnknownLabel));
        }

        labels.extend(Self::find_restrictive_pap(&words, &joined).map(Self::Pap));
        labels
    }

    /// The tags for what an unclear label restricts and no TLP level can state: a PAP, and the Chatham House Rule.
    /// A reviewer answers with a TLP level alone, so these must outlive the answer.
    pub(crate) fn find_non_tlp_tags(text: &str) -> Vec<&'static str> {
        let words = split_into_folded_words(text);
        let joined = words.concat();

        // Here `pap` with no readable level counts as PAP:RED, as it does in a tag of its own.
        let has_known_level =
            |pair: &[String]| matches!(pair, [pap, level] if pap == "pap" && parse_pap(level).is_some());
        let has_unknown_pap = words.iter().any(|word| word == "pap") && !words.windows(2).any(has_known_level);
        let pap = Self::find_restrictive_pap(&words, &joined).or(has_unknown_pap.then_some(Pap::Red));

        let is_chatham_house = joined.contains("tlpexchr")
            || joined.contains("chathamhouse")
            || words.windows(2).any(|pair| pair == ["ex", "chr"]);
        pap.map(Pap::label).into_iter().chain(is_chatham_house.then_some("tlp:ex:chr")).collect()
    }

    /// Finds PAP:RED, or else PAP:AMBER, among folded `words`. The other levels are below the default.
    fn find_restrictive_pap(words: &[String], joined: &str) -> Option<Pap> {
        let has_word = |word: &str| words.iter().any(|known| known == word);
        let is_named = |name: &str| has_word(name) || (has_word("pap") && joined.contains(name));
        is_named("papred").then_some(Pap::Red).or(is_named("papamber").then_some(Pap::Amber))
    }

    /// The strictest TLP colour that folded `words` name.
    fn find_strictest_colour(words: &[String], joined: &str) -> Option<&'static str> {
        let has_word = |word: &str| words.iter().any(|known| known == word);

        // A colour counts directly after `tlp`, or anywhere in a text that is about TLP.
        let is_about_tlp = words.iter().any(|word| word.starts_with("tlp") || word.ends_with("tlp"))
            || joined.contains("trafficlight");
        let names_colour = |colour: &str| {
            joined.split("tlp").skip(1).any(|rest| rest.starts_with(colour)) || is_about_tlp && has_word(colour)
        };

        if is_about_tlp && joined.contains("amberstrict") && !names_colour("red") {
            return Some("amber+strict");
        }
        COLOURS.into_iter().find(|colour| names_colour(colour))
    }

    /// Classifies a tag that is not a well-formed TLP, PAP or IEP label. One that resembles a label, such as
    /// `tlp:rde` or `tlp:red` with a Cyrillic letter, still restricts what it is attached to. `Held` means that a
    /// person must review that element before it is shared, and `Other` that the tag is not a label.
    fn classify_nonstandard_label_tag(name: &str) -> Self {
        // These tags belong to a classification scheme, but say "not classified".
        if UNPROTECTED.iter().any(|tag| tag.eq_ignore_ascii_case(name)) {
            return Self::Other;
        }

        // A reader would take a look-alike for the real label, so compare the skeleton: the name with look-alikes
        // mapped to ASCII.
        let skeleton = normalise_confusable_characters(name);
        if looks_like_label(&skeleton, "tlp") || imitates_tlp_with_capital_i(name) {
            let is_mistyped = skeleton.starts_with("tlp:") && has_no_deceptive_characters(name);
            return Self::Held(if is_mistyped { HeldReason::UnknownLabel } else { HeldReason::LookAlikeLabel });
        }
        if looks_like_label(&skeleton, "pap") {
            return Self::UnknownPap;
        }

        // The part before the colon may name a scheme for classified information, such as `nato`.
        let namespace = skeleton.split(':').next().unwrap_or_default();
        if let Some(scheme) = CLASSIFIED.into_iter().find(|scheme| *scheme == namespace) {
            return Self::Classified(scheme);
        }
        match namespace {
            "exercise" => Self::Exercise,
            // An older, malformed or externally referenced IEP policy imposes restrictions that cannot be determined.
            "iep" | "iep2-policy" | "iep2-reference" => Self::Held(HeldReason::UnknownLabel),
            _ => Self::Other,
        }
    }
}

/// Whether a text has `tlp:` or `tlp=`, in any look-alike letters.
fn has_tlp_assignment(text: &str) -> bool {
    let folded = normalise_confusable_characters(text);
    folded.contains("tlp:") || folded.contains("tlp=")
}

/// Namespaces of national and EU classification marks.
const CLASSIFIED: [&str; 5] = ["de-vs", "fr-classif", "eu-classified", "nato-classified", "nato"];
/// The tags in those namespaces that say that nothing is protected. Their predicate also has `DIFFUSION_RESTREINTE`.
const UNPROTECTED: [&str; 2] =
    [r#"fr-classif:non-classifiees="NON-CLASSIFIEES""#, r#"fr-classif:non-classifiees="NON-PROTEGE""#];

pub(crate) fn lowercase_and_remove_whitespace(label: &str) -> String {
    label.chars().filter(|c| !c.is_whitespace()).map(|c| c.to_ascii_lowercase()).collect()
}

fn parse_tlp_colour(colour: &str) -> Option<Tlp> {
    match colour {
        "red" => Some(Tlp::Red),
        "amber+strict" => Some(Tlp::AmberStrict),
        "amber" => Some(Tlp::Amber),
        "green" => Some(Tlp::Green),
        "clear" | "white" => Some(Tlp::Clear),
        _ => None,
    }
}

fn parse_pap(colour: &str) -> Option<Pap> {
    match colour {
        "red" => Some(Pap::Red),
        "amber" => Some(Pap::Amber),
        "green" => Some(Pap::Green),
        "clear" | "white" => Some(Pap::Clear),
        _ => None,
    }
}

/// Splits a text into words that compare by how they look, so that case, look-alike letters and separators hide nothing.
fn split_into_folded_words(text: &str) -> Vec<String> {
    let words = text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    words.map(normalise_confusable_characters).collect()
}

/// `field="value"` of a machine tag.
fn parse_iep_term(term: &str) -> Option<Label<'_>> {
    let (field, quoted) = term.split_once('=')?;
    let value = quoted.strip_prefix('"')?.strip_suffix('"')?;
    Some(Label::Iep { field, value })
}

/// Whether a name looks like a label of `scheme`: the scheme is followed by a colour, or by no letter or digit.
fn looks_like_label(skeleton: &str, scheme: &str) -> bool {
    skeleton.strip_prefix(scheme).is_some_and(|rest| {
        !rest.starts_with(|next: char| next.is_alphanumeric()) || COLOURS.iter().any(|colour| rest.starts_with(colour))
    })
}

/// Whether `tlp` is directly followed by a colour anywhere in the text.
fn contains_tlp_with_colour(skeleton: &str) -> bool {
    skeleton.split("tlp").skip(1).any(begins_with_colour)
}

/// Detects a leading `TIP:RED`, where `I` imitates `l`. A colour must follow, because tags such as `TIP:vendor` exist.
fn imitates_tlp_with_capital_i(name: &str) -> bool {
    name.contains('I')
        && normalise_confusable_characters(&name.replace('I', "l")).strip_prefix("tlp").is_some_and(begins_with_colour)
}

fn begins_with_colour(rest: &str) -> bool {
    let rest = rest.trim_start_matches(|next: char| !next.is_alphanumeric());
    COLOURS.iter().any(|colour| rest.starts_with(colour))
}

/// Strictest first. The last one is `WHITE` with its `I` taken for an `l`.
const COLOURS: [&str; 6] = ["red", "amber", "green", "clear", "white", "whlte"];

/// Whether a value has no look-alike or invisible characters.
fn has_no_deceptive_characters(value: &str) -> bool {
    let value = lowercase_and_remove_whitespace(value);
    value.is_ascii() && normalise_confusable_characters(&value) == value
}

/// Folds a name to how it looks: lower case, look-alikes replaced, white space and invisible characters removed.
fn normalise_confusable_characters(name: &str) -> String {
    name.chars().filter(|c| !is_invisible(*c)).map(fold_look_alike).flat_map(char::to_lowercase).collect()
}

pub(crate) fn is_invisible(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(c, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}')
        || matches!(c, '\u{2060}'..='\u{206f}' | '\u{300}'..='\u{36f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}')
}

/// Maps a character that looks like one in `tlp:`, `pap:` or a TLP colour to that ASCII character, following the
/// confusables of Unicode TS 39. Other characters are returned unchanged. A person reads `tlp:red` with a Cyrillic
/// letter as a restriction, so the hub must notice it too.
pub(crate) fn fold_look_alike(c: char) -> char {
    match c {
        // The full-width forms are ASCII at a fixed offset.
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(c as u32 - 0xfee0).unwrap_or(c),

        // The letters of `tlp` and `pap`.
        'т' | 'Т' | 'τ' | 'Τ' | 'ť' | 'ţ' | 'ț' | 'ŧ' | '†' => 't',
        '1' | '|' | 'ı' | 'ɪ' | 'ӏ' | 'Ӏ' | 'ł' | 'ĺ' | 'ľ' | 'ⅼ' | 'ℓ' | 'ʟ' | 'ι' | 'І' | 'і' | 'ا' => {
            'l'
        }
        'р' | 'Р' | 'ρ' | 'Ρ' | 'þ' | 'ƿ' => 'p',
        'а' | 'А' | 'α' | 'Α' | 'à'..='å' | 'À'..='Å' => 'a',

        // The other letters of the colours.
        'в' | 'В' | 'Β' | 'Ь' | 'ь' => 'b',
        'с' | 'С' | 'ϲ' | 'Ϲ' | 'ⅽ' | 'ç' | 'Ç' => 'c',
        'ԁ' | 'Ԁ' | 'ⅾ' => 'd',
        'е' | 'Е' | 'ё' | 'Ё' | 'ε' | 'Ε' | 'є' | 'Є' | 'è'..='ë' | 'È'..='Ë' => 'e',
        'ɡ' | 'ԍ' | 'Ԍ' => 'g',
        'һ' | 'Һ' | 'н' | 'Н' | 'Η' => 'h',
        'м' | 'М' | 'Μ' | 'ⅿ' => 'm',
        'ո' | 'Ν' | 'ñ' | 'Ñ' => 'n',
        'г' | 'ʀ' => 'r',
        'ѕ' | 'Ѕ' => 's',
        'ԝ' | 'Ԝ' | 'ω' | 'ѡ' => 'w',

        // Signs that look like a colon.
        '׃' | '։' | '∶' | 'ː' | '꞉' | '፡' | 'ⵓ' => ':',
        _ => c,
    }
}

/// Whether any tag of an event states PAP:AMBER, or the permitted actions of an IEP policy.
pub fn states_pap_amber(units: &Units) -> bool {
    let is_in_tag =
        |field: &&Attribute| field.path.iter().any(|step| matches!(step, PathStep::Key(key) if key.ends_with("Tag")));
    let states_it = |field: &Attribute| {
        serde_json::from_str::<String>(&field.value).is_ok_and(|name| match Label::from_tag(&name) {
            Label::Pap(pap) => pap == Pap::Amber,
            Label::Iep { field, .. } => field == "permitted_actions",
            _ => false,
        })
    };
    units.iter().any(|unit| unit.attributes.iter().filter(is_in_tag).any(states_it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colour_alone_is_read_in_any_case() {
        let check = |value, expected| assert_eq!(Label::from_colour(value), expected, "{value:?}");
        check("AMBER+STRICT", Label::Tlp(Tlp::AmberStrict));
        check("WHITE", Label::Tlp(Tlp::Clear));
        for green in ["green", "Green", " GREEN"] {
            check(green, Label::Tlp(Tlp::Green));
        }
        for odd in ["GR\u{200b}EEN", "\u{ff27}REEN", "GR\u{415}EN"] {
            check(odd, Label::Held(HeldReason::LookAlikeLabel));
        }
        for none in ["PURPLE", "purple", "AMBER-STRICT", "TLP:GREEN", ""] {
            check(none, Label::Held(HeldReason::UnknownLabel));
        }
    }

    #[test]
    fn a_text_is_a_label_prose_or_a_reason_to_ask() {
        let check = |text, expected| assert_eq!(Label::from_text(text), expected, "{text:?}");
        check("TLP:AMBER", Label::Tlp(Tlp::Amber));
        check("tlp:amber", Label::Tlp(Tlp::Amber));
        check("PAP:GREEN", Label::Pap(Pap::Green));
        check("Tlp: amber", Label::Tlp(Tlp::Amber));
        check("TLP R\u{415}D", Label::Held(HeldReason::LookAlikeLabel));
        check("tIp:red", Label::Held(HeldReason::LookAlikeLabel));
        check("TIP: contact your vendor", Label::Other);
        check("For members only (TLP: AMBER)", Label::Held(HeldReason::UnknownLabel));
        check("Copyright 2026, Example. See https://www.first.org/tlp/ for terms.", Label::Other);
    }

    #[test]
    fn terms_of_an_iep_policy_are_taken_apart() {
        let term = Label::Iep { field: "permitted_actions", value: "none" };
        assert_eq!(Label::from_tag("iep2-policy:permitted_actions=\"none\""), term);
        for unclear in ["iep2-policy:tlp=red", "iep2-reference:url=\"https://x\"", "iep:traffic-light-protocol=\"RED\""]
        {
            assert_eq!(Label::from_tag(unclear), Label::Held(HeldReason::UnknownLabel), "{unclear}");
        }
    }
}
