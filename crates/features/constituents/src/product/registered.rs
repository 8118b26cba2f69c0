//! A product as a constituent registered it, and how well it fits a listed name.

use std::collections::BTreeSet;

use cresset_interop::assets::{Product, ProductNotation};

use super::version::{is_r_prefixed_version, split_name_and_version};
use super::words::{
    ListedName, NameRole, Word, contains_required_words_in_order, find_vendor_prefix_ends, join_words,
    mark_suffixes_optional, parse_order_number, split_words,
};

/// What people call products that their vendors spell out.
const SHORT_NAMES: [(&str, &str); 10] = [
    ("rhel", "red hat enterprise linux"),
    ("sles", "suse linux enterprise server"),
    ("asa", "adaptive security appliance"),
    ("ftd", "threat defense"),
    ("fmc", "management center"),
    ("ise", "identity services engine"),
    ("cucm", "unified communications manager"),
    ("tia", "totally integrated automation"),
    ("fortigate", "fortios"),
    ("log4j", "log4j2"),
];
/// Kinds of device that people add to a name.
#[rustfmt::skip] // A table.
const KINDS: [&str; 20] = [
    "appliance", "appliances", "controller", "controllers", "cpu", "cpus", "device", "firewall", "firewalls", "gateway", "hmi",
    "plc", "plcs", "relay", "router", "routers", "server", "servers", "switch", "switches",
];
/// Those that may follow the name of a whole range, as in `Vision PLC`. `Acme Secure Firewall` is not every `Acme Secure`.
const KINDS_OF_RANGES: [&str; 4] = ["plc", "plcs", "routers", "switches"];
/// Lines of business that may continue a vendor's name. They may also name another company of its group.
#[rustfmt::skip] // A table.
const BUSINESSES: [&str; 20] = [
    "communication", "communications", "computer", "controls", "digital", "electrical", "electronic", "energy", "engineering",
    "enterprise", "healthcare", "industrial", "instruments", "laboratories", "labs", "medical", "robotics", "security",
    "semiconductor", "solar",
];
/// What follows these words in a listed name is another product, on which this one runs.
const QUALIFIERS: [&str; 3] = ["for", "with", "on"];
/// Minimum length of a look-up key. Shorter words match too many advisories.
const KEY_BYTES_MIN: usize = 3;
/// An order number of this length identifies a product whatever words follow it.
const UNIQUE_NUMBER_BYTES: usize = 8;
/// Maximum number of words in an order number.
const NUMBER_WORDS_MAX: usize = 8;

/// How well a registered product fits a listed one, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NameFit {
    /// The registered name is more specific: the listed one may be its series.
    Series,
    /// The listed name has more words.
    Part,
    Whole,
    OrderNumber,
}

pub(crate) struct RegisteredProduct {
    product: Product,
    identity: String,
    /// The vendor in a CPE name, or the namespace of a package.
    vendor: Vec<Word>,
    written: Spelling,
    /// The name with an abbreviation spelt out, or with its last number read as a version.
    guesses: Vec<Spelling>,
}

struct Spelling {
    words: Vec<Word>,
    version: Option<String>,
    /// Whether the version is a bare number, which may as well be a model.
    may_be_model: bool,
}

impl Spelling {
    fn new(name: &str, version: Option<&str>) -> Self {
        Self {
            words: mark_suffixes_optional(split_words(name)),
            version: version.map(str::to_owned),
            may_be_model: false,
        }
    }

    /// Reads the last word of `name` as a version, if it is a revision or a bare number. A stated `version` goes first.
    fn guess_trailing_version(name: &str, version: Option<&str>) -> Option<Self> {
        let (rest, last) = name.rsplit_once(' ')?;
        let is_number = last.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number && !is_r_prefixed_version(last) {
            return None;
        }
        Some(Self { may_be_model: is_number, ..Self::new(rest, version.or(Some(last))) })
    }

    /// Guesses other readings of a plain name: with its last word as a version, and with its abbreviations spelt out.
    fn guess_alternatives(name: &str, version: Option<&str>) -> Vec<Self> {
        let mut guesses = Vec::from_iter(Self::guess_trailing_version(name, version));
        let long_name = expand_product_abbreviations(name);
        if long_name != name {
            guesses.push(Self::new(&long_name, version));
            guesses.extend(Self::guess_trailing_version(&long_name, version));
        }
        guesses
    }
}

impl RegisteredProduct {
    /// Parses a product that is given as a plain name, a CPE name or a package URL.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let product = Product::read(text)?;
        let is_plain = product.notation == ProductNotation::Name;
        let (name, version) = match &product.version {
            None if is_plain => split_name_and_version(&product.name),
            version => (product.name.clone(), version.clone()),
        };
        let version = version.as_deref();
        let written = Spelling::new(&name, version);

        // People write plain names loosely, so other readings are tried too. Identifiers are exact.
        let guesses = if is_plain { Spelling::guess_alternatives(&name, version) } else { Vec::new() };

        let vendor = product.vendor.as_deref().unwrap_or_default();
        let package_type = product.package_type.as_deref().unwrap_or_default();
        let identity = format!("{is_plain}|{}|{package_type}|{vendor}|{name}", written.version.is_some());
        Some(Self { vendor: split_words(vendor), identity, product, written, guesses })
    }

    /// A text that is equal for two products only if they differ in nothing but their versions.
    pub(crate) fn versionless_key(&self) -> &str {
        &self.identity
    }

    pub(crate) fn is_package(&self) -> bool {
        self.product.notation == ProductNotation::Purl
    }

    pub(crate) fn version(&self) -> Option<&str> {
        self.written.version.as_deref()
    }

    /// The vendor and name without the version, word by word.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        self.vendor.iter().chain(&self.written.words).map(|word| word.text.as_str())
    }

    /// Look-up keys, of which every advisory that names the product has one among [its
    /// own](super::words::build_lookup_keys).
    pub(crate) fn build_advisory_lookup_keys(&self) -> BTreeSet<String> {
        self.spellings()
            .filter(|spelling| !spelling.may_be_model)
            .flat_map(|reading| select_lookup_keys(&reading.words))
            .collect()
    }

    /// Like [`Self::build_advisory_lookup_keys`], for names that the registered one may continue: its first word, which tends to be the vendor.
    pub(crate) fn build_leading_word_keys(&self) -> BTreeSet<String> {
        self.spellings()
            .flat_map(|spelling| [spelling.words.get(..1), spelling.words.get(..2)])
            .flatten()
            .map(join_words)
            .collect()
    }

    /// What may be an order number in the name, without spaces and hyphens.
    pub(crate) fn possible_order_numbers(&self) -> impl Iterator<Item = String> {
        self.find_order_number_spans().map(|(.., number)| number)
    }

    /// Whether this names one of the order numbers of a product, and neither another vendor nor another product.
    pub(crate) fn has_order_number(&self, numbers: &[String], names: &[ListedName]) -> bool {
        if numbers.is_empty() {
            return false;
        }
        let all = &self.written.words;
        self.find_order_number_spans().filter(|(.., number)| numbers.contains(number)).any(|(start, end, number)| {
            let others = Vec::from_iter(all.iter().take(start).chain(all.iter().skip(end)).cloned());
            let has_vendor = names
                .iter()
                .flat_map(|name| &name.vendors)
                .any(|vendor| !find_vendor_prefix_ends(all, vendor).is_empty());
            others.is_empty()
                || (number.len() >= UNIQUE_NUMBER_BYTES && (has_vendor || start == 0))
                || names.iter().any(|name| self.match_spelling(&others, name) >= Some(NameFit::Part))
        })
    }

    /// The best fit with a name, and the version that goes with it. `has_series` says that the product's name has a version.
    pub(crate) fn find_best_fit(&self, name: &ListedName, has_series: bool) -> Option<(NameFit, Option<&str>)> {
        let best = if name.role == NameRole::Loose { NameFit::Part } else { NameFit::Whole };
        let written = self.match_spelling(&self.written.words, name).map(|fit| (fit.min(best), self.version()));
        let guessed = self.guesses.iter().filter_map(|guess| {
            let fit = self.match_spelling(&guess.words, name)?;
            // `Vision 130` is not a version of `Vision 230`.
            let is_plausible = !guess.may_be_model || fit == NameFit::Whole || (has_series && fit == NameFit::Part);
            is_plausible.then_some((fit.min(NameFit::Part), guess.version.as_deref()))
        });
        guessed.chain(written).max_by_key(|(fit, _)| *fit)
    }

    fn spellings(&self) -> impl Iterator<Item = &Spelling> {
        std::iter::once(&self.written).chain(&self.guesses)
    }

    /// Each run of words between spaces that may be an order number, with its start and end.
    fn find_order_number_spans(&self) -> impl Iterator<Item = (usize, usize, String)> {
        let all = &self.written.words;
        let is_edge = move |at: &usize| all.get(*at).is_none_or(|word| !word.is_attached);
        (0..all.len()).filter(is_edge).flat_map(move |start| {
            let ends = (start + 1..=all.len().min(start + NUMBER_WORDS_MAX)).filter(is_edge);
            ends.filter_map(move |end| Some((start, end, parse_order_number(&join_words(all.get(start..end)?))?)))
        })
    }

    /// Compares the words of one spelling, and the vendor, with a listed name. Returns `None` if they are different
    /// products.
    fn match_spelling(&self, registered: &[Word], name: &ListedName) -> Option<NameFit> {
        // Two package URLs must agree in type, namespace and name.
        if self.is_package() && name.is_package() {
            let namespace = name.vendors.first().map_or_default(|vendor| join_words(vendor));
            let is_same = self.product.package_type == name.package_type
                && join_words(&self.vendor) == namespace
                && join_words(registered) == join_words(&name.words);
            return if is_same { Some(NameFit::Whole) } else { None };
        }

        // Identifiers are not abbreviated, so two that differ name different products.
        let fit = self.match_vendor_and_words(registered, name)?;
        let has_plain_name = self.product.notation == ProductNotation::Name || name.notation == ProductNotation::Name;
        let allows_partial_fit = has_plain_name && !self.is_package() && !name.is_package();
        if allows_partial_fit || fit == NameFit::Whole { Some(fit) } else { None }
    }

    /// Compares two names, either of which may state its vendor apart or as its first words.
    fn match_vendor_and_words(&self, registered: &[Word], name: &ListedName) -> Option<NameFit> {
        let has_vendor = !self.vendor.is_empty();
        if has_vendor && name.vendors.is_empty() {
            // The listed name may begin with the vendor. Without the vendor, only an exact fit counts.
            let with_vendor = mark_suffixes_optional([self.vendor.as_slice(), registered].concat());
            let exact_fit = match_words(registered, name, false).filter(|fit| *fit == NameFit::Whole);
            match_words(&with_vendor, name, false).max(exact_fit)
        } else if has_vendor && !name.vendors.iter().any(|vendor| is_same_vendor(&self.vendor, vendor)) {
            None
        } else {
            // The registered name may begin with the vendor.
            let as_written = match_words(registered, name, has_vendor);
            as_written
                .max(match_name_without_vendor_prefix(registered, name))
                .max(match_after_extended_vendor_name(registered, name))
        }
    }
}

/// Spells out the abbreviations in a name, such as `rhel`.
fn expand_product_abbreviations(name: &str) -> String {
    let expand = |word| SHORT_NAMES.iter().find(|(short, _)| *short == word).map_or(word, |(_, long)| *long);
    Vec::from_iter(name.split(' ').map(expand)).join(" ")
}

/// `redhat` is `Red Hat, Inc.`, and `org.apache.logging` is `Apache`.
fn is_same_vendor(registered: &[Word], listed: &[Word]) -> bool {
    let begins = |one: &[Word], other: &[Word]| {
        (0..one.len()).any(|at| {
            one.get(at..).is_some_and(|rest| !find_vendor_prefix_ends(rest, other).is_empty()) && {
                at == 0 || one.first().is_some_and(|first| first.is_any_of(&["org", "com", "net", "io", "github"]))
            }
        })
    };
    begins(registered, listed) || begins(listed, registered)
}

/// Compares `Acme Envoy` with the `Envoy` of `Acme`.
fn match_name_without_vendor_prefix(registered: &[Word], name: &ListedName) -> Option<NameFit> {
    let ends = name.vendors.iter().flat_map(|vendor| find_vendor_prefix_ends(registered, vendor));
    ends.filter_map(|end| match_words(registered.get(end..)?, name, true)).max()
}

/// Compares `Acme Energy Envoy` with the `Envoy` of `Acme`. The vendors may differ, so the fit is at best partial.
fn match_after_extended_vendor_name(registered: &[Word], name: &ListedName) -> Option<NameFit> {
    let mut best: Option<NameFit> = None;
    for vendor in &name.vendors {
        // `Acme Medical` is not `Acme Energy`.
        let is_complete = |end: &usize| vendor.iter().skip(*end).all(Word::is_company_word);
        for end in find_vendor_prefix_ends(registered, vendor).into_iter().filter(is_complete) {
            best = best.max(match_name_skipping_industry_prefix(registered.get(end..).unwrap_or_default(), name));
        }
    }
    best.min(Some(NameFit::Part))
}

/// If `words` begin with a line of business, as in `Energy Ltd Envoy`, compares the product after it with `name`.
fn match_name_skipping_industry_prefix(words: &[Word], name: &ListedName) -> Option<NameFit> {
    let (business, rest) = words.split_first()?;
    if !business.is_any_of(&BUSINESSES) {
        return None;
    }
    let forms = rest.iter().take_while(|word| word.is_company_word()).count();
    let product = rest.get(forms..).unwrap_or_default();

    // A partial fit needs a model, or `Acme Energy Manager` would fit every manager.
    let has_model = product.iter().any(Word::is_model_number);
    match_words(product, name, false).filter(|fit| has_model || *fit == NameFit::Whole)
}

/// Compares the words of a registered name with a listed name. `has_vendor` says that the vendors are known to
/// agree.
fn match_words(registered: &[Word], name: &ListedName, has_vendor: bool) -> Option<NameFit> {
    let listed = name.words.as_slice();

    // A vendor's name alone fits each of its products in part.
    if is_all_optional(registered) {
        let fit = if is_all_optional(listed) { NameFit::Whole } else { NameFit::Part };
        return if has_vendor { Some(fit) } else { None };
    }

    if is_same_name(registered, listed) {
        return Some(NameFit::Whole);
    }
    if is_subsequence(registered, listed)
        || matches_without_device_kind(registered, listed)
        || matches_with_platform_first(registered, listed)
    {
        return Some(NameFit::Part);
    }

    if is_member_of_series(registered, name, has_vendor) { Some(NameFit::Series) } else { None }
}

fn is_all_optional(words: &[Word]) -> bool {
    words.iter().all(|word| word.is_optional)
}

/// Whether the registered name is the more specific one, and so a member of the listed series.
fn is_member_of_series(registered: &[Word], name: &ListedName, has_vendor: bool) -> bool {
    let listed = name.words.as_slice();
    match name.role {
        NameRole::General => {
            !is_all_optional(listed) && contains_required_words_in_order(listed, registered, |at, _| at == listed.len())
        }
        NameRole::Own | NameRole::Loose => {
            let begins_alike =
                registered.first().is_some_and(|first| listed.iter().any(|word| word.text == first.text));
            (has_vendor || begins_alike) && name.list_series().iter().any(|series| is_subsequence(series, registered))
        }
    }
}

/// Whether two names differ only in optional words and spacing.
fn is_same_name(registered: &[Word], listed: &[Word]) -> bool {
    contains_required_words_in_order(registered, listed, |_, _| false)
}

/// Whether the registered name fits once a kind of device at its end, such as `router`, is left out.
fn matches_without_device_kind(registered: &[Word], listed: &[Word]) -> bool {
    let Some(last) = registered.iter().rposition(|word| !word.is_optional && !word.is_any_of(&KINDS)) else {
        return false;
    };
    let Some((shorter, [.., ending])) = registered.split_at_checked(last + 1) else { return false };

    let may_be_part = ending.is_any_of(&KINDS_OF_RANGES) || shorter.iter().any(Word::is_model_number);
    is_same_name(shorter, listed) || (may_be_part && is_subsequence(shorter, listed))
}

/// Whether `registered` is a name such as `OPC Server for AC 800`, written as `AC 800 OPC Server`.
fn matches_with_platform_first(registered: &[Word], listed: &[Word]) -> bool {
    let mut halves = listed.splitn(2, |word| word.text == "for");
    let (Some(product), Some(platform)) = (halves.next(), halves.next()) else { return false };
    is_same_name(registered, &[platform, product].concat())
}

/// Whether the words occur in a longer name, in order.
fn is_subsequence(sought: &[Word], name: &[Word]) -> bool {
    contains_required_words_in_order(sought, name, |at, skipped| match sought.get(at) {
        Some(_) if at == 0 => !skipped.is_any_of(&QUALIFIERS),
        // A model number stays in one piece, but `S7-400` is in `S7-300/400`.
        Some(next) if next.is_attached && next.starts_with_digit() => skipped.is_attached,
        _ => true,
    })
}

/// The model numbers of a name, or else its last distinctive word, each also joined with its neighbours.
fn select_lookup_keys(name: &[Word]) -> Vec<String> {
    let is_telling = |word: &Word| {
        let is_common = word.is_optional || word.is_company_word() || word.is_any_of(&KINDS);
        word.text.len() >= KEY_BYTES_MIN && !word.starts_with_digit() && !is_common
    };
    // A bare number at the end may be a version, which the advisory has elsewhere.
    let is_bare = |word: &Word| !word.is_attached && word.text.bytes().all(|byte| byte.is_ascii_digit());
    let mut chosen =
        Vec::from_iter(name.iter().enumerate().filter(|(_, word)| word.is_model_number()).map(|(at, _)| at));
    if chosen.iter().filter_map(|at| name.get(*at)).all(is_bare) {
        chosen.push(name.iter().rposition(is_telling).unwrap_or(0));
    }
    let spans = chosen.into_iter().flat_map(|at| [at..at + 1, at..at + 2, at.saturating_sub(1)..at + 1]);
    spans.filter_map(|span| name.get(span)).map(join_words).collect()
}
