//! The words of a product's name, and how the words of two names line up.

use cresset_interop::words::each_word;

/// Maximum number of words compared per name. [`contains_required_words_in_order`] needs one bit for each.
const WORDS_MAX: usize = 48;
/// Words at the end of a name that do not distinguish products. Elsewhere they do, as in `Software Controller`.
const SUFFIXES: [&str; 9] = ["software", "firmware", "fw", "family", "version", "versions", "all", "v", "devices"];
/// Words that distinguish no products, wherever they stand.
const FILLERS: [&str; 9] = ["series", "the", "ag", "gmbh", "inc", "ltd", "llc", "corp", "corporation"];
/// Words that may follow a vendor's name. Some also occur in products, as in `Java SE`, so they are skipped only there.
#[rustfmt::skip] // A table.
const COMPANY_WORDS: [&str; 39] = [
    "ab", "as", "bv", "co", "company", "kg", "kgaa", "kk", "limited", "incorporated", "nv", "oy", "oyj", "plc", "pty", "sa",
    "sarl", "sas", "se", "spa", "srl", "sro", "and",
    "automation", "electric", "electronics", "foundation", "group", "holding", "holdings", "industries", "international",
    "networks", "project", "software", "solutions", "systems", "technologies", "technology",
];
/// Minimum length of a model number. Shorter ones occur in too many names.
const MODEL_BYTES_MIN: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Word {
    pub(super) text: String,
    /// Whether no space precedes it, like `1500` in `S7-1500`.
    pub(super) is_attached: bool,
    /// Whether the name means the same without it.
    pub(super) is_optional: bool,
}

impl Word {
    pub(super) fn is_any_of(&self, table: &[&str]) -> bool {
        table.contains(&self.text.as_str())
    }

    pub(super) fn is_company_word(&self) -> bool {
        self.is_any_of(&FILLERS) || self.is_any_of(&COMPANY_WORDS)
    }

    pub(super) fn is_model_number(&self) -> bool {
        self.text.len() >= MODEL_BYTES_MIN && self.text.contains(|c: char| c.is_ascii_digit())
    }

    pub(super) fn starts_with_digit(&self) -> bool {
        self.text.starts_with(|c: char| c.is_ascii_digit())
    }

    fn first_byte(&self) -> Option<u8> {
        self.text.bytes().next()
    }
}

pub(super) fn split_words(text: &str) -> Vec<Word> {
    let mut found = Vec::new();
    let mut end = None;
    each_word(text, |word, source| {
        let gap = end.replace(source.end).map(|end| text.get(end..source.start).unwrap_or_default());
        let is_attached = gap.is_some_and(|gap| !gap.contains(|c: char| c.is_whitespace() || c == '_'));
        if found.len() < WORDS_MAX {
            found.push(Word { text: word.to_owned(), is_attached, is_optional: FILLERS.contains(&word) });
        }
    });
    found
}

/// Marks the words at the end of a name that people leave out.
pub(super) fn mark_suffixes_optional(mut name: Vec<Word>) -> Vec<Word> {
    name.truncate(WORDS_MAX);
    let suffixes = name.iter_mut().skip(1).rev().take_while(|word| word.is_optional || word.is_any_of(&SUFFIXES));
    suffixes.for_each(|word| word.is_optional = true);
    name
}

/// A text without case, spaces and punctuation.
pub(crate) fn strip_case_and_punctuation(text: &str) -> String {
    let mut letters = String::new();
    each_word(text, |word, _| letters.push_str(word));
    letters
}

/// The look-up keys of a listed text: its words, and each joined with the next.
pub(crate) fn build_lookup_keys(text: &str) -> Vec<String> {
    let all = split_words(text);
    all.iter().map(|word| word.text.clone()).chain(all.windows(2).map(join_words)).collect()
}

pub(super) fn join_words(words: &[Word]) -> String {
    words.iter().map(|word| word.text.as_str()).collect()
}

/// If `name` begins with `vendor`, returns each position in `name` at which the product's own words may begin.
///
/// For the vendor "Siemens" and the name "Siemens AG Simatic", these are 1 and 2.
pub(super) fn find_vendor_prefix_ends(name: &[Word], vendor: &[Word]) -> Vec<usize> {
    // A shortcut: most names differ from the vendor in their very first letter.
    if name.first().and_then(Word::first_byte) != vendor.first().and_then(Word::first_byte) {
        return Vec::new();
    }

    // People shorten a vendor to its first words, as in "Palo Alto" for "Palo Alto Networks", so the product may
    // follow any number of them. Words are compared joined together, so that spacing does not matter.
    let whole_vendor = join_words(vendor);
    let mut prefix = String::new();
    let mut ends = Vec::new();
    for (position, word) in name.iter().enumerate() {
        prefix += &word.text;
        if !whole_vendor.starts_with(&prefix) {
            break;
        }
        if is_vendor_prefix(&prefix, vendor) {
            ends.push(position + 1);
        }
    }

    // It may also follow each legal form after that, such as "AG" or "Inc".
    while let Some(next) = ends.last().and_then(|end| find_company_legal_suffix_end(name, *end)) {
        ends.push(next);
    }
    ends
}

/// Finds the end of a legal form that begins at `start`. It has up to three words, like `S.p.A.`.
fn find_company_legal_suffix_end(name: &[Word], start: usize) -> Option<usize> {
    (start + 1..=start + 3).rfind(|end| name.get(start..*end).is_some_and(is_company_legal_suffix))
}

/// Whether `prefix` is some leading words of the vendor, joined.
fn is_vendor_prefix(prefix: &str, vendor: &[Word]) -> bool {
    match vendor {
        // A CPE name has the vendor in one word, as in `paloaltonetworks`.
        [only] if only.text.strip_prefix(prefix).is_some_and(|rest| COMPANY_WORDS.contains(&rest)) => true,
        _ => (1..=vendor.len()).any(|count| vendor.get(..count).is_some_and(|first| join_words(first) == prefix)),
    }
}

fn is_company_legal_suffix(words: &[Word]) -> bool {
    match words {
        [word] => word.is_company_word(),
        letters => {
            letters.iter().all(|letter| letter.text.len() == 1) && COMPANY_WORDS.contains(&join_words(letters).as_str())
        }
    }
}

/// Whether all required words of `sought` occur in `name`, in order. Two words equal one that joins them, as in `PAN-OS` and `PANOS`.
///
/// `may_skip` gets the position of the next sought word, and a required word of `name` that would be passed over.
pub(super) fn contains_required_words_in_order(
    sought: &[Word],
    name: &[Word],
    may_skip: impl Fn(usize, &Word) -> bool,
) -> bool {
    // There can be several ways to line up two product names, so all are tracked at once. Bit `i` of `reached` says
    // that the first `at` sought words can cover the first `i` words of `name`. `reached_next` says the same for
    // one more sought word. At the start, only bit 0 is set.
    let mut reached = 1_u64;
    let mut reached_next = 0_u64;

    for at in 0..=sought.len() {
        // From each position, also step over the words of `name` that need no match.
        reached = extend_positions_past_skippable_words(reached, name, |word| word.is_optional || may_skip(at, word));

        // After the last sought word, the end of `name` must be reachable.
        let Some(word) = sought.get(at) else { return reached & (1 << name.len()) != 0 };

        // Match this sought word alone (`after_one`), or joined with the next (`after_two`).
        let (after_one, after_two) = advance_word_match_positions(reached, sought, at, name);
        reached_next |= after_one;

        // Advance by one sought word. An optional one may also be left out, which keeps the old positions.
        reached = if word.is_optional { reached_next | reached } else { reached_next };
        reached_next = after_two;

        // No way of lining them up is left.
        if reached == 0 && reached_next == 0 {
            break;
        }
    }
    false
}

/// Adds to the bit set `reached` the positions in `name` that follow by passing over skippable words.
fn extend_positions_past_skippable_words(mut reached: u64, name: &[Word], is_skippable: impl Fn(&Word) -> bool) -> u64 {
    for (position, word) in name.iter().enumerate() {
        if reached & (1 << position) != 0 && is_skippable(word) {
            reached |= 1 << (position + 1);
        }
    }
    reached
}

/// Matches `sought` from `at` on at each `reached` position. Returns the positions after one sought word, and after two.
fn advance_word_match_positions(reached: u64, sought: &[Word], at: usize, name: &[Word]) -> (u64, u64) {
    let mut after_one = 0;
    let mut after_two = 0;
    for (position, word) in name.iter().enumerate() {
        if reached & (1 << position) == 0 || sought.get(at).map(Word::first_byte) != Some(word.first_byte()) {
            continue;
        }

        // Match one word with one, one with two, or two with one.
        if are_equal_when_joined(sought.get(at..at + 1), name.get(position..position + 1)) {
            after_one |= 1 << (position + 1);
        }
        if are_equal_when_joined(sought.get(at..at + 1), name.get(position..position + 2)) {
            after_one |= 1 << (position + 2);
        }
        if are_equal_when_joined(sought.get(at..at + 2), name.get(position..position + 1)) {
            after_two |= 1 << (position + 1);
        }
    }
    (after_one, after_two)
}

/// Whether both runs of words exist, and are equal when joined.
fn are_equal_when_joined(left: Option<&[Word]>, right: Option<&[Word]>) -> bool {
    let (Some(left), Some(right)) = (left, right) else { return false };
    left.iter().flat_map(|word| word.text.bytes()).eq(right.iter().flat_map(|word| word.text.bytes()))
}
