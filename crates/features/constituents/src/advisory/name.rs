//! Matches registered product names against the names in an advisory.

use cresset_interop::assets::{Product, ProductNotation};
use cresset_interop::words::each_word;

/// Words that vendors add to the end of a product's name, and people leave out.
const SUFFIXES: [&str; 2] = ["software", "firmware"];
/// Minimum length of a look-up key. Shorter words match too many advisories.
const KEY_BYTES_MIN: usize = 3;
/// Maximum number of words compared per name.
const WORDS_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProductNameMatch {
    /// The registered name is a prefix of the advisory's name, for example a series and one of its models.
    Beginning,
    Whole,
}

#[derive(Clone, Debug)]
pub(crate) struct ProductName {
    notation: ProductNotation,
    package_type: Option<String>,
    vendor: Vec<String>,
    product: Vec<String>,
}

impl ProductName {
    pub(super) fn new(vendor: &str, product: &str) -> Self {
        let mut product = words(product);
        product.truncate(WORDS_MAX);
        if product.len() > 1 {
            product.pop_if(|last| SUFFIXES.contains(&last.as_str()));
        }
        let vendor = words(vendor).into_iter().take(WORDS_MAX).collect();
        Self { notation: ProductNotation::Name, package_type: None, vendor, product }
    }

    pub(crate) fn of(product: &Product) -> Self {
        let name = Self::new(product.vendor.as_deref().unwrap_or_default(), &product.name);
        Self { notation: product.notation, package_type: product.package_type.clone(), ..name }
    }

    /// Returns a look-up key: a word that occurs in the [words](Self::words) of every matching name.
    pub(crate) fn key(&self) -> Option<&str> {
        let is_telling = |word: &&String| word.len() >= KEY_BYTES_MIN && word.contains(char::is_alphabetic);
        self.product.iter().rfind(is_telling).or(self.product.last()).map(String::as_str)
    }

    pub(super) fn words(&self) -> impl Iterator<Item = &str> {
        self.vendor.iter().chain(&self.product).map(String::as_str)
    }

    pub(super) fn is_package(&self) -> bool {
        self.notation == ProductNotation::Purl
    }

    /// Matches this registered name against a name from an advisory.
    pub(super) fn fit(&self, named: &Self) -> Option<ProductNameMatch> {
        if self.is_package() && named.is_package() {
            let is_same =
                self.package_type == named.package_type && self.vendor == named.vendor && self.product == named.product;
            return is_same.then_some(ProductNameMatch::Whole);
        }
        // Match vendors by substring, so that `redhat` matches `Red Hat, Inc.` and `apache` matches `org.apache.logging`.
        let ours = self.vendor.concat();
        let theirs = named.vendor.concat();
        if !ours.contains(&theirs) && !theirs.contains(&ours) {
            return None;
        }
        let vendor = if named.vendor.is_empty() { &self.vendor } else { &named.vendor };
        let ours = without(vendor, &self.product);
        let theirs = without(vendor, &named.product);
        let may_go_on = self.notation == ProductNotation::Name && !named.is_package();
        match theirs.strip_prefix(ours)? {
            [] if !ours.is_empty() || self.product.ends_with(&named.product) => Some(ProductNameMatch::Whole),
            _ => may_go_on.then_some(ProductNameMatch::Beginning),
        }
    }
}

/// Strips a leading vendor name, or its first words, from a product name.
fn without<'n>(vendor: &[String], name: &'n [String]) -> &'n [String] {
    let mut written = String::new();
    let mut rest = name;
    let forms: Vec<String> = (1..=vendor.len()).filter_map(|count| Some(vendor.get(..count)?.concat())).collect();
    for (at, word) in name.iter().enumerate() {
        written.push_str(word);
        if forms.contains(&written) {
            rest = name.get(at + 1..).unwrap_or_default();
        }
    }
    rest
}

fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    each_word(text, |word, _| words.push(word.to_owned()));
    words
}
