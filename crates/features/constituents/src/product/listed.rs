//! A product's name in an advisory or in a list of exploited vulnerabilities.

use cresset_interop::assets::{Product, ProductNotation};

use super::words::{Word, find_vendor_prefix_ends, mark_suffixes_optional, split_words, strip_case_and_punctuation};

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
