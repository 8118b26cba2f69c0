//! Detects classification marks in text. Classified content must not enter this network or its logs.

use std::sync::LazyLock;

use aho_corasick::AhoCorasick;

/// The authority that defines a classification mark. Errors name the authority, never the marked text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassificationAuthority {
    /// Germany (VSA).
    Germany,
    /// France (IGI 1300).
    France,
    /// The European Union (Council Decision 2013/488/EU).
    EuropeanUnion,
    /// NATO (C-M(2002)49).
    Nato,
}

impl ClassificationAuthority {
    /// The authority of a labelling scheme, as named in markings.
    pub(super) fn from_scheme(scheme: &str) -> Self {
        match scheme {
            "de-vs" => Self::Germany,
            "fr-classif" => Self::France,
            "eu-classified" => Self::EuropeanUnion,
            _ => Self::Nato,
        }
    }
}

impl std::fmt::Display for ClassificationAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Germany => "German",
            Self::France => "French",
            Self::EuropeanUnion => "EU",
            Self::Nato => "NATO",
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequiredCase {
    /// Matches in any case, because the phrase occurs only as a mark.
    Anyhow,
    /// Each word must be capitalised, because the phrase also occurs in lower-case prose ("classé secret défense").
    Capitalised,
    /// Must be all upper case, because the phrase also occurs in English headlines ("Leaked NATO Secret Report").
    InCapitals,
}

impl RequiredCase {
    fn is_met_by(self, mark: &str) -> bool {
        match self {
            Self::Anyhow => true,
            Self::Capitalised => {
                mark.split_ascii_whitespace().all(|word| word.starts_with(|c: char| c.is_ascii_uppercase()))
            }
            Self::InCapitals => !mark.contains(|c: char| c.is_ascii_lowercase()),
        }
    }
}

/// Classification marks. A space matches any word separator.
const MARKS: [(&str, RequiredCase, ClassificationAuthority); 26] = {
    use ClassificationAuthority::{EuropeanUnion, France, Germany, Nato};
    use RequiredCase::{Anyhow, Capitalised, InCapitals};
    [
        ("VS NFD", Anyhow, Germany),
        ("VSNFD", Anyhow, Germany),
        ("VS NUR FUR DEN DIENSTGEBRAUCH", Anyhow, Germany),
        ("VS NUR FUER DEN DIENSTGEBRAUCH", Anyhow, Germany),
        ("NUR FUR DEN DIENSTGEBRAUCH", Capitalised, Germany),
        ("VS VERTRAULICH", Anyhow, Germany),
        ("VS GEHEIM", Anyhow, Germany),
        ("STRENG GEHEIM", Capitalised, Germany),
        ("GEHEIM AMTLICH GEHEIMGEHALTEN", Anyhow, Germany),
        ("CONFIDENTIEL DEFENSE", Capitalised, France),
        ("SECRET DEFENSE", Capitalised, France),
        ("TRES SECRET", Capitalised, France),
        ("SECRET SPECIAL FRANCE", Capitalised, France),
        ("DIFFUSION RESTREINTE", Capitalised, France),
        ("RESTREINT UE", InCapitals, EuropeanUnion),
        ("EU RESTRICTED", InCapitals, EuropeanUnion),
        ("CONFIDENTIEL UE", InCapitals, EuropeanUnion),
        ("EU CONFIDENTIAL", InCapitals, EuropeanUnion),
        ("SECRET UE", InCapitals, EuropeanUnion),
        ("EU SECRET", InCapitals, EuropeanUnion),
        ("EU TOP SECRET", InCapitals, EuropeanUnion),
        ("NATO RESTRICTED", InCapitals, Nato),
        ("NATO CONFIDENTIAL", InCapitals, Nato),
        ("NATO SECRET", InCapitals, Nato),
        ("COSMIC TOP SECRET", Anyhow, Nato),
        ("NATO DIFFUSION RESTREINTE", InCapitals, Nato),
    ]
};

static SEARCH: LazyLock<AhoCorasick> = LazyLock::new(|| {
    let words = MARKS.map(|(mark, _, _)| format!(" {mark} "));
    AhoCorasick::builder().ascii_case_insensitive(true).build(words).expect("a test searches for every mark")
});

/// Substrings for a fast pre-check: every classification mark contains at least one.
const STEMS: [&str; 7] = ["NFD", "DIENSTGEBRAUCH", "VERTRAULICH", "GEHEIM", "CONFIDENTI", "SECRET", "RESTR"];

static STEM_SEARCH: LazyLock<AhoCorasick> = LazyLock::new(|| {
    let mut builder = AhoCorasick::builder();
    builder.ascii_case_insensitive(true).prefilter(false).build(STEMS).expect("a test searches for every stem")
});

/// Rules out most JSON tokens without decoding them. Only accents, invisible characters and escapes can hide a stem.
pub(super) fn may_have_mark(token: &str) -> bool {
    !token.is_ascii() || token.contains('\\') || STEM_SEARCH.is_match(token)
}

/// Shorter texts are always searched.
const BASE64_BYTES_MIN: usize = 1024;

/// Whether the whole text is encoded data, such as a partner's roster or a malware sample.
fn is_base64_data(text: &str) -> bool {
    let is_base64_digit = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/';
    let digits = text.trim_end_matches('=');
    if digits.len() < BASE64_BYTES_MIN || !digits.bytes().all(is_base64_digit) {
        return false;
    }

    // Form-encoded prose has a `+` after each word, but Base64 only one in 64 characters.
    digits.matches('+').count() <= digits.len() / 16
}

/// Finds a mark in a text. EU and NATO take precedence, because their marks contain national ones (`TRÈS SECRET UE`).
pub(super) fn find_classification_authority(text: &str) -> Option<ClassificationAuthority> {
    // Base64 spells a short mark such as `/vSNfd/` by chance, and nobody could remove it from signed data.
    if is_base64_data(text) {
        return None;
    }

    find_strongest_mark_authority(text).or_else(|| find_isolated_mark_authority(text))
}

/// The authority with the highest precedence among those whose marks appear anywhere in `text`.
fn find_strongest_mark_authority(text: &str) -> Option<ClassificationAuthority> {
    let words = normalise_words(text);
    let mut strongest = None;
    for found in SEARCH.find_overlapping_iter(&words) {
        if let Some((_, required_case, authority)) = MARKS.get(found.pattern().as_usize())
            && let Some(mark) = words.get(found.range())
            && required_case.is_met_by(mark)
        {
            strongest = strongest.max(Some(*authority));
        }
    }
    strongest
}

/// The authority of the first mark that stands alone in `text`.
fn find_isolated_mark_authority(text: &str) -> Option<ClassificationAuthority> {
    text.split(is_phrase_delimiter).flat_map(|part| part.split(" - ")).find_map(match_isolated_mark)
}

/// Marks that also occur in prose and file names. They match only in isolation (alone on a line, in brackets, before a colon),
/// where a multi-word mark needs only an initial capital.
const ALONE: [(&str, ClassificationAuthority); 6] = [
    ("GEHEIM", ClassificationAuthority::Germany),
    ("STRENG GEHEIM", ClassificationAuthority::Germany),
    ("NUR FUR DEN DIENSTGEBRAUCH", ClassificationAuthority::Germany),
    ("DIFFUSION RESTREINTE", ClassificationAuthority::France),
    ("CONFIDENTIEL DEFENSE", ClassificationAuthority::France),
    ("SECRET DEFENSE", ClassificationAuthority::France),
];

/// Maximum length of a text that is compared with `ALONE`.
const ALONE_BYTES_MAX: usize = 64;

fn is_phrase_delimiter(c: char) -> bool {
    const SIGNS: [char; 20] =
        ['[', ']', '(', ')', '{', '}', ':', ';', ',', '"', '„', '“', '”', '«', '»', '–', '—', '*', '#', '='];
    c.is_control() || SIGNS.contains(&c)
}

fn match_isolated_mark(part: &str) -> Option<ClassificationAuthority> {
    let part = part.trim();
    if part.len() > ALONE_BYTES_MAX || !part.starts_with(char::is_uppercase) {
        return None;
    }

    let words = normalise_words(part);
    let (mark, authority) = ALONE.into_iter().find(|(mark, _)| mark.eq_ignore_ascii_case(words.trim()))?;
    // A single word could be a password or nickname, so it must be all upper case.
    (mark.contains(' ') || words.trim() == mark).then_some(authority)
}

/// Normalises text: collapses separators to one space, and removes accents and invisible characters.
fn normalise_words(text: &str) -> String {
    // The result begins and ends with a space, so that a search for " WORD " matches whole words everywhere.
    let mut normalised = String::with_capacity(text.len() + 2);
    normalised.push(' ');

    for c in text.chars().filter(|c| !crate::detectors::values::is_invisible(*c)) {
        let folded = fold_character(c);
        if folded != ' ' || !normalised.ends_with(' ') {
            normalised.push(folded);
        }
    }

    if !normalised.ends_with(' ') {
        normalised.push(' ');
    }
    normalised
}

/// Maps a letter to its form without an accent, and any separator to a space.
fn fold_character(c: char) -> char {
    match c {
        'à'..='å' => 'a',
        'À'..='Å' => 'A',
        'è'..='ë' => 'e',
        'È'..='Ë' => 'E',
        'ù'..='ü' => 'u',
        'Ù'..='Ü' => 'U',
        c if c.is_ascii_alphanumeric() => c,
        // Other letters must not act as word separators.
        c if c.is_alphanumeric() => '0',
        _ => ' ',
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mark_is_found_as_it_stands_in_the_list() {
        for (mark, _, _) in MARKS {
            assert!(find_classification_authority(mark).is_some() && may_have_mark(&mark.to_lowercase()), "{mark}");
        }
        assert!(ALONE.iter().all(|(mark, _)| may_have_mark(mark)));
        assert!(may_have_mark(r"VS-\u004efD") && may_have_mark("VS-N\u{200b}fD") && !may_have_mark("landing page"));
    }

    #[test]
    fn marks_are_found_as_people_write_them() {
        let check = |text, authority| assert_eq!(find_classification_authority(text), Some(authority), "{text}");
        check("Lagebild (VS-NfD), Stand 12:00", ClassificationAuthority::Germany);
        check("VS – NUR FÜR DEN DIENSTGEBRAUCH", ClassificationAuthority::Germany);
        check("VS-Nur für den Dienstgebrauch", ClassificationAuthority::Germany);
        check("RESTREINT UE/EU RESTRICTED", ClassificationAuthority::EuropeanUnion);
        check("R\u{200b}ESTREINT  UE", ClassificationAuthority::EuropeanUnion);
        check("CONFIDENTIEL DÉFENSE", ClassificationAuthority::France);
        check("Document Secret Défense", ClassificationAuthority::France);
        check("TRÈS SECRET", ClassificationAuthority::France);
        check("TRÈS SECRET UE/EU TOP SECRET", ClassificationAuthority::EuropeanUnion);
        check("DIFFUSION RESTREINTE : note du 3 mai", ClassificationAuthority::France);
        check("Note du 3 mai\nDiffusion restreinte\n", ClassificationAuthority::France);
        check("SECRET - SPE\u{301}CIAL FRANCE", ClassificationAuthority::France);
        check("VS-Vertraulich", ClassificationAuthority::Germany);
        check("VS-GEHEIM", ClassificationAuthority::Germany);
        check("Streng Geheim: Lage", ClassificationAuthority::Germany);
        check("[GEHEIM] Lage am Montag", ClassificationAuthority::Germany);
        check("GEHEIM - Lage am Montag", ClassificationAuthority::Germany);
        check("GEHEIM – amtlich geheimgehalten", ClassificationAuthority::Germany);
        check("Nur für den Dienstgebrauch", ClassificationAuthority::Germany);
        check("de-vs:einstufung=\"GEHEIM\"", ClassificationAuthority::Germany);
        check("[NATO RESTRICTED] Report", ClassificationAuthority::Nato);
        check("NATO-SECRET", ClassificationAuthority::Nato);
    }

    #[test]
    fn base64_data_is_no_mark_but_text_beside_it_is() {
        let data = "iBDxFRTm".repeat(BASE64_BYTES_MIN / 8);
        assert_eq!(find_classification_authority(&format!("{data}/vSNfd/m15==")), None);

        let padded = format!("VSNfD{}", "=".repeat(BASE64_BYTES_MIN));
        let form = format!("VS+NfD{}", "+Lagebild".repeat(BASE64_BYTES_MIN));
        for text in [padded, form, format!("VSNfD {data}"), format!("{data}/VS-NfD"), "Ablage/VSNfD/Lage".to_owned()] {
            assert_eq!(find_classification_authority(&text), Some(ClassificationAuthority::Germany));
        }
    }

    #[test]
    fn prose_about_secrets_is_no_mark() {
        for text in [
            "NATO countries",
            "a leaked NATO secret report",
            "leaked NATO restricted documents",
            "EU secret services",
            "classé secret défense",
            "diffusion restreinte",
            "VS Code",
            "streng geheime Unterlagen",
            "GEHEIM.doc",
            "Geheim",
            "geheim",
            "Das ist geheim",
            "la diffusion restreinte de ce rapport",
            "TRES SECRETS",
            "ARM-NATO_ENGLISH_30_NOV_2016.doc",
            "",
        ] {
            assert_eq!(find_classification_authority(text), None, "{text}");
        }
    }
}
