//! The words of a product's name, as it is registered or listed, and how the words of two names line up.

use cresset_interop::assets::{Product, ProductNotation};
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
        for (position, word) in name.iter().enumerate() {
            if reached & (1 << position) != 0 && (word.is_optional || may_skip(at, word)) {
                reached |= 1 << (position + 1);
            }
        }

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

/// What follows these words is not part of the product.
const EXCLUSIONS: [&str; 3] = ["excluding", "excl", "except"];
/// Parts of a name, inside and outside brackets, that are read. Each is compared with all earlier words.
const NAME_PARTS_MAX: usize = 64;
/// Remarks in brackets that begin with these words do not narrow the product.
const REMARKS: [&str; 7] = ["incl", "including", "all", "aka", "formerly", "also", "previously"];
const ORDER_NUMBER_BYTES_MIN: usize = 5;
/// In brackets, shorter texts tend to be models or architectures.
const BRACKETED_NUMBER_BYTES_MIN: usize = 7;
const VENDORS_MAX: usize = 8;
/// Maximum number of models that are read from a list such as `670/650`.
const MODELS_MAX: usize = 8;

/// How closely a name describes its product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameRole {
    Own,
    /// The name of a family, or a description. It never identifies the product.
    Loose,
    /// A name without models, such as `Windows`, which stands for every product that begins with it.
    General,
}

#[derive(Clone, Debug)]
pub(crate) struct ListedName {
    pub(super) role: NameRole,
    pub(super) notation: ProductNotation,
    pub(super) package_type: Option<String>,
    /// The vendor's names, such as both in `Hewlett Packard (HP)`.
    pub(super) vendors: Vec<Vec<Word>>,
    pub(super) words: Vec<Word>,
    /// Order numbers in brackets, without spaces and hyphens.
    pub(crate) numbers: Vec<String>,
}

impl ListedName {
    pub(crate) fn new(vendor: &str, product: &str, role: NameRole) -> Self {
        let vendor = vendor.replace(" and ", ",").replace(" of ", ",");
        let vendors = vendor.split([',', '(', ')', '/']).map(split_words).map(|mut name| {
            name.retain(|word| word.text != "the");
            name
        });
        let is_name = |name: &Vec<Word>| name.iter().any(|word| word.text.len() > 1 && !word.is_company_word());
        let vendors: Vec<Vec<Word>> = vendors.filter(is_name).take(VENDORS_MAX).collect();

        let (name, numbers) = split_words_and_order_numbers(product);
        let mut name = mark_suffixes_optional(name);
        let repeated = vendors.iter().filter_map(|vendor| count_vendor_words(&name, vendor)).max().unwrap_or(0);
        name.iter_mut().take(repeated).for_each(|word| word.is_optional = true);
        Self { role, notation: ProductNotation::Name, package_type: None, vendors, words: name, numbers }
    }

    /// The name in a CPE name or package URL.
    pub(crate) fn from_identifier(product: &Product) -> Self {
        let vendor = product.vendor.as_deref().unwrap_or_default();
        let mut name = Self::new(vendor, &product.name, NameRole::Own);
        if product.notation == ProductNotation::Purl {
            name.vendors = Vec::from_iter(product.vendor.as_deref().map(split_words));
        }
        Self { notation: product.notation, package_type: product.package_type.clone(), ..name }
    }

    pub(crate) fn is_package(&self) -> bool {
        self.notation == ProductNotation::Purl
    }

    /// The series that this names, each as the words that its members have: `S7-300` and `S7-400` in `SIMATIC S7-300/400 CPU family`.
    pub(super) fn list_series(&self) -> Vec<Vec<Word>> {
        let Some(first) = self.words.iter().position(Word::is_model_number) else { return Vec::new() };
        if self.words.iter().any(|word| word.is_any_of(&["family", "series"])) {
            let before = first.checked_sub(1).and_then(|at| self.words.get(at));
            let with_letters = |model: &Word| {
                let letters = if model.starts_with_digit() { before } else { None };
                Vec::from_iter(letters.into_iter().chain([model]).cloned())
            };
            return self
                .words
                .iter()
                .filter(|word| word.is_model_number() && !word.is_optional)
                .map(with_letters)
                .collect();
        }

        let ends_in_model = self.words.iter().rfind(|word| !word.is_optional).is_some_and(Word::is_model_number);
        let is_series = ends_in_model && self.role == NameRole::Own && self.numbers.is_empty();
        Vec::from_iter(is_series.then(|| self.words.clone()))
    }
}

/// An order number without spaces and hyphens. `None` for a pattern, and for a text too short to identify a product.
pub(crate) fn parse_order_number(text: &str) -> Option<String> {
    let is_number = |compacted: &String| {
        compacted.len() >= ORDER_NUMBER_BYTES_MIN && compacted.contains(|c: char| c.is_ascii_digit())
    };
    Some(strip_case_and_punctuation(text)).filter(|number| is_number(number) && !text.contains(['*', '?']))
}

/// One name for each model in a list with slashes: `S7-300 CPU` and `S7-400 CPU` for `S7-300/400 CPU`.
pub(crate) fn expand_model_names(name: &str) -> Vec<String> {
    let is_list =
        |word: &&str| word.contains('/') && word.split('/').all(|part| part.contains(|c: char| c.is_ascii_digit()));
    let Some(list) = name.split(' ').find(is_list) else { return Vec::new() };
    let after_prefix = list.rsplit_once('-').filter(|(prefix, _)| !prefix.contains('/'));
    let models = after_prefix.map_or(list, |(_, models)| models);
    models.split('/').take(MODELS_MAX).map(|model| name.replacen(models, model, 1)).collect()
}

/// The number of words with which a name repeats its vendor. Words such as `Automation` after those belong to the product.
fn count_vendor_words(name: &[Word], vendor: &[Word]) -> Option<usize> {
    find_vendor_prefix_ends(name, vendor).into_iter().rfind(|end| *end <= vendor.len())
}

/// Separates the words of a name from the order numbers in its brackets.
fn split_words_and_order_numbers(product: &str) -> (Vec<Word>, Vec<String>) {
    let mut name = Vec::<Word>::new();
    let mut numbers = Vec::new();

    // After splitting at brackets, every second part is inside a pair of them.
    for (at, part) in product.split(['(', ')']).take(NAME_PARTS_MAX).enumerate() {
        let is_bracketed = at % 2 == 1;
        if is_bracketed && let Some(number) = parse_bracketed_order_number(part) {
            numbers.push(number);
            continue;
        }

        let part_words = split_name_part(part, is_bracketed, &name);
        name.extend(part_words);
    }
    (name, numbers)
}

/// Splits one part of a product's name into words. `preceding` has the words of the earlier parts.
fn split_name_part(part: &str, is_bracketed: bool, preceding: &[Word]) -> Vec<Word> {
    // What follows a word such as "except" is not part of the product.
    let mut part_words = split_words(part);
    if let Some(exclusion) = part_words.iter().position(|word| word.is_any_of(&EXCLUSIONS)) {
        part_words.truncate(exclusion);
    }

    // A remark or an abbreviation in brackets need not be in the registered name.
    if is_bracketed
        && let Some(first) = part_words.first()
        && (first.is_any_of(&REMARKS) || is_abbreviation(&strip_case_and_punctuation(part), preceding))
    {
        for word in &mut part_words {
            word.is_optional = true;
        }
    }
    part_words
}

/// Reads a text in brackets as an order number, if it is long, is not a list, and at least two fifths of it are
/// digits.
fn parse_bracketed_order_number(text: &str) -> Option<String> {
    let number = parse_order_number(text)?;
    let digits = number.bytes().filter(u8::is_ascii_digit).count();
    let is_number = number.len() >= BRACKETED_NUMBER_BYTES_MIN && digits * 5 >= number.len() * 2 && !text.contains(',');
    if is_number { Some(number) } else { None }
}

/// Whether the letters begin with the initials of several words in a row, like `ASA` and `TIA Portal`.
fn is_abbreviation(letters: &str, name: &[Word]) -> bool {
    let initials: String = name.iter().filter_map(|word| word.text.chars().next()).collect();
    let start = letters.get(..3).unwrap_or(letters);
    start.len() > 1 && initials.contains(start)
}
