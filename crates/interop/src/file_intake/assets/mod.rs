//! The networks, domains and products of an organisation, and matching of victims against them.

mod network;
mod victims;

use std::cmp::Ordering;
use std::fmt::{self, Display, Formatter};

use cresset_suffixes::PublicSuffixes;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use psl::Psl;
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::list::{Row, read_rows};
use crate::formats::benign::public_suffix_len;
use crate::formats::intake::{IntakeError, Position};
use crate::values::observable::{DomainName, Observable, strip_quotes};
use crate::values::spreadsheet::{heading_key, list_cell, list_items};
use crate::values::vocabulary::vocabulary;

pub use self::network::AddressRange;
pub use self::victims::{UnitVisibility, VictimUnits};

const ENTRY_BYTES_MAX: usize = 512;
/// Maximum characters of an entry quoted in an error.
const QUOTED_CHARS_MAX: usize = 80;

vocabulary! {
    /// The kind of an asset.
    AssetKind {
        /// Addresses, networks, ranges and autonomous systems.
        Network = "network",
        /// Domains.
        Domain = "domain",
        /// Products.
        Product = "product",
    }
}

/// One asset. It displays in its canonical form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Asset {
    /// Consecutive addresses.
    Network(AddressRange),
    /// The number of an autonomous system.
    AutonomousSystem(u32),
    /// A domain with its subdomains, in A-labels.
    Domain(String),
    /// A product, in a form that [`Product::read`] accepts.
    Product(String),
}

/// A set of assets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assets {
    /// Ascending and distinct.
    entries: Vec<Asset>,
    /// Its networks as sorted, merged [numeric ranges](AddressRange::numbers).
    covered: Vec<(u128, u128)>,
}

/// Why a text is not an asset.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{entry}` {reason}")]
pub struct AssetError {
    entry: String,
    reason: String,
}

impl AssetError {
    fn new(entry: &str, reason: impl Into<String>) -> Self {
        let entry: String = entry.chars().take(QUOTED_CHARS_MAX).collect();
        Self { entry: entry.escape_debug().to_string(), reason: reason.into() }
    }
}

impl AssetKind {
    /// The kind that the heading of a column names.
    pub fn of_heading(heading: &str) -> Option<Self> {
        let key = heading_key(heading);
        match key.strip_suffix('s').unwrap_or(&key) {
            "network" | "cidr" | "iprange" | "ip" | "ipv4" | "ipv6" | "asn" => Some(Self::Network),
            "domain" => Some(Self::Domain),
            "product" | "cpe" | "purl" => Some(Self::Product),
            _ => None,
        }
    }
}

impl Asset {
    /// Reads one entry as people write it.
    ///
    /// # Errors
    /// Fails if the text is invalid, or names something shared, such as a private network or a public suffix.
    pub fn read(kind: AssetKind, text: &str) -> Result<Self, AssetError> {
        let text = text.trim();
        let asset = match kind {
            _ if text.len() > ENTRY_BYTES_MAX => Err(format!("has more than {ENTRY_BYTES_MAX} bytes")),
            AssetKind::Network => match Observable::read(text) {
                Observable::AutonomousSystem(number) => network::check_public_asn(number).map(Self::AutonomousSystem),
                _ => AddressRange::parse(text).and_then(AddressRange::check_registrable).map(Self::Network),
            },
            AssetKind::Domain => parse_domain(text).map(Self::Domain),
            AssetKind::Product => canonicalise(text).map(Self::Product),
        };
        asset.map_err(|reason| AssetError::new(text, reason))
    }

    /// Reads a cell with any number of entries.
    ///
    /// # Errors
    /// Fails at the first entry that [`Self::read`] rejects.
    pub fn read_list(kind: AssetKind, cell: &str) -> Result<Vec<Self>, AssetError> {
        let mut assets = Vec::new();
        let cell = if kind == AssetKind::Product { strip_commas_before_legal_forms(cell) } else { cell.to_owned() };
        let items = list_items(&cell).flat_map(|item| item.split(move |c| c == ',' && kind != AssetKind::Product));

        for item in items.map(str::trim).filter(|item| !item.is_empty()) {
            let is_single = is_single_entry(kind, item);
            let entries: Vec<&str> = if is_single { vec![item] } else { item.split_whitespace().collect() };
            for entry in entries {
                assets.push(Self::read(kind, entry)?);
            }
        }
        Ok(assets)
    }

    /// Parses the output of [`Display`] without validation, so that a newer public suffix list cannot reject a stored domain.
    pub fn from_canonical(kind: AssetKind, text: String) -> Option<Self> {
        match (kind, text.strip_prefix("AS")) {
            (AssetKind::Network, Some(number)) => number.parse().ok().map(Self::AutonomousSystem),
            (AssetKind::Network, None) => AddressRange::parse(&text).ok().map(Self::Network),
            (AssetKind::Domain, _) => Some(Self::Domain(text)),
            (AssetKind::Product, _) => Some(Self::Product(text)),
        }
    }

    pub const fn kind(&self) -> AssetKind {
        match self {
            Self::Network(_) | Self::AutonomousSystem(_) => AssetKind::Network,
            Self::Domain(_) => AssetKind::Domain,
            Self::Product(_) => AssetKind::Product,
        }
    }
}

/// Whether an item is one entry. Spaces separate entries, unless they are part of a range or of a product's name.
fn is_single_entry(kind: AssetKind, item: &str) -> bool {
    match kind {
        AssetKind::Network => {
            AddressRange::parse(item).is_ok() || !item.split_whitespace().all(network::looks_like_network)
        }
        AssetKind::Domain => !item.split_whitespace().all(|word| word.contains('.')),
        AssetKind::Product => ProductNotation::detect(item) == ProductNotation::Name,
    }
}

impl Display for Asset {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(range) => range.fmt(f),
            Self::AutonomousSystem(number) => write!(f, "AS{number}"),
            Self::Domain(text) | Self::Product(text) => f.write_str(text),
        }
    }
}

impl FromIterator<Asset> for Assets {
    fn from_iter<T: IntoIterator<Item = Asset>>(assets: T) -> Self {
        let mut entries = Vec::from_iter(assets);
        entries.sort_unstable();
        entries.dedup();
        entries.shrink_to_fit();

        // Merge networks that overlap or adjoin, so that one binary search tells whether a range is covered.
        let numbers = |asset: &Asset| if let Asset::Network(range) = asset { Some(range.numbers()) } else { None };
        let mut covered: Vec<(u128, u128)> = entries.iter().filter_map(numbers).collect();
        covered.sort_unstable();
        covered.dedup_by(|later, earlier| {
            let touches = later.0 <= earlier.1.saturating_add(1);
            if touches {
                earlier.1 = earlier.1.max(later.1);
            }
            touches
        });

        Self { entries, covered }
    }
}

impl Assets {
    /// Networks, autonomous systems, domains and products, each in ascending order.
    pub fn entries(&self) -> &[Asset] {
        &self.entries
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether it has exactly this entry.
    pub fn has(&self, asset: &Asset) -> bool {
        self.entries.binary_search(asset).is_ok()
    }

    /// Its domains, in A-labels.
    pub fn domains(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter_map(|asset| if let Asset::Domain(name) = asset { Some(name.as_str()) } else { None })
    }

    pub fn products(&self) -> impl Iterator<Item = Product> {
        self.entries
            .iter()
            .filter_map(|asset| if let Asset::Product(text) = asset { Product::read(text) } else { None })
    }

    /// Whether the assets cover a value: a whole network, a domain or subdomain, the host of a URL, or the domain of a mailbox.
    pub fn covers(&self, value: &Observable) -> bool {
        match value {
            Observable::Address(address) => self.covers_network(IpNet::from(*address)),
            Observable::Network(network) => self.covers_network(*network),
            Observable::AutonomousSystem(number) => self.has(&Asset::AutonomousSystem(*number)),
            Observable::Domain(name) => {
                let name = name.as_str();
                let parents = name.match_indices('.').filter_map(|(dot, _)| name.get(dot + 1..));
                std::iter::once(name).chain(parents).any(|domain| self.has_domain(domain))
            }
            Observable::Service(..) | Observable::Url(_) | Observable::Mailbox(_) => {
                value.parts().iter().any(|part| self.covers(part))
            }
            _ => false,
        }
    }

    /// A digest of all entries, for use as a cache key.
    pub fn digest(&self) -> [u8; 32] {
        let add = |sum: Sha256, asset: &Asset| sum.chain_update(format!("{} {asset}\n", asset.kind().name()));
        self.entries.iter().fold(Sha256::new(), add).finalize().into()
    }

    fn covers_network(&self, network: IpNet) -> bool {
        let (first, last) = AddressRange::from(network).numbers();
        let before = self.covered.partition_point(|(start, _)| *start <= first).checked_sub(1);
        before.and_then(|at| self.covered.get(at)).is_some_and(|(_, end)| last <= *end)
    }

    fn has_domain(&self, name: &str) -> bool {
        let compare = |asset: &Asset| match asset {
            Asset::Network(_) | Asset::AutonomousSystem(_) => Ordering::Less,
            Asset::Domain(domain) => domain.as_str().cmp(name),
            Asset::Product(_) => Ordering::Greater,
        };
        self.entries.binary_search_by(compare).is_ok()
    }
}

/// Maximum size of an asset file.
pub const ASSET_FILE_BYTES_MAX: usize = 4 << 20;

/// Reads a list or table of assets. In a table, only the columns `networks`, `domains` and `products` are read.
///
/// # Errors
/// Fails at the first invalid entry, reporting its line and column.
pub fn read_file(file: Vec<u8>) -> Result<Assets, IntakeError> {
    let table = read_rows(file, ASSET_FILE_BYTES_MAX, |heading| AssetKind::of_heading(heading).is_some())?;
    let columns: Option<Vec<Option<AssetKind>>> =
        table.header.map(|header| header.cells.iter().map(|heading| AssetKind::of_heading(heading)).collect());

    let mut assets = Vec::new();
    for Row { line, cells } in &table.rows {
        let entries: Vec<(Option<AssetKind>, String)> = match &columns {
            Some(kinds) => kinds.iter().copied().zip(cells.iter().cloned()).collect(),
            None => cells.iter().flat_map(|cell| list_items(strip_comment(cell))).map(guess_asset_kind).collect(),
        };

        for (column, (kind, text)) in (1..).zip(entries) {
            let Some(kind) = kind else { continue };
            let position = Some(Position { line: *line, column });
            let invalid = |cause| IntakeError { cause, position, hint: "correct or remove the entry" };
            assets.extend(Asset::read_list(kind, &text).map_err(|error| invalid(error.to_string()))?);
        }
    }
    Ok(assets.into_iter().collect())
}

fn strip_comment(line: &str) -> &str {
    // A package URL can have a `#` inside.
    let is_remark =
        |at: &usize| line.get(..*at).is_some_and(|before| before.is_empty() || before.ends_with([' ', '\t']));
    line.match_indices('#').map(|(at, _)| at).find(is_remark).and_then(|at| line.get(..at)).unwrap_or(line)
}

/// Guesses the asset kind from the first word, so that a mistyped network or domain is an error and not a product name.
fn guess_asset_kind(text: &str) -> (Option<AssetKind>, String) {
    let text = text.trim_matches('"');
    let first = text.split_whitespace().next().unwrap_or_default();
    let kind = match ProductNotation::detect(text) {
        ProductNotation::Name if network::looks_like_network(first) || network::looks_like_network(text) => {
            AssetKind::Network
        }
        ProductNotation::Name if first.trim_end_matches('.').contains('.') => AssetKind::Domain,
        _ => AssetKind::Product,
    };
    (Some(kind), list_cell(&[text.to_owned()]))
}

/// The domain in A-labels. It may be written as `*.grid.example`, as `@grid.example`, or as the URL of its home page.
fn parse_domain(text: &str) -> Result<String, String> {
    let text = strip_quotes(text);
    let bare = ["https://", "http://", "*.", "@", "."].iter().find_map(|start| text.strip_prefix(*start));
    let Observable::Domain(name) = Observable::read(bare.unwrap_or(text).trim_end_matches('/')) else {
        return Err("is not a domain: write it like grid.example, which covers its subdomains".to_owned());
    };
    if !has_public_tld(&name) {
        return Err("has no public top-level domain, so others may use the same name".to_owned());
    }
    if public_suffix_len(name.as_str()) >= name.as_str().len() {
        return Err("is a public suffix: give the organisation's own domain below it".to_owned());
    }
    Ok(name.to_string())
}

/// Whether a name has a public top-level domain, unlike `pc7.corp.local`. `.example` and `.test` count as public.
fn has_public_tld(name: &DomainName) -> bool {
    let name = name.as_str();
    name.ends_with(".example")
        || name.ends_with(".test")
        || PublicSuffixes.find(name.rsplit('.').map(str::as_bytes)).typ.is_some()
}

/// How a product is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProductNotation {
    /// CPE 2.2 or 2.3.
    Cpe,
    /// A package URL.
    Purl,
    /// Words, as in `Fortinet FortiOS 7.2.4`.
    Name,
}

/// A product, in lower case and without the escapes of its notation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Product {
    /// How it was named.
    pub notation: ProductNotation,
    /// The type of a package, such as `maven`.
    pub package_type: Option<String>,
    /// The CPE vendor or package namespace. In a plain name, the vendor cannot be separated and is part of `name`.
    pub vendor: Option<String>,
    pub name: String,
    /// The version; `None` means all versions.
    pub version: Option<String>,
}

impl ProductNotation {
    fn detect(text: &str) -> Self {
        match text.get(..4) {
            Some(start) if start.eq_ignore_ascii_case("cpe:") => Self::Cpe,
            Some(start) if start.eq_ignore_ascii_case("pkg:") => Self::Purl,
            _ => Self::Name,
        }
    }
}

impl Product {
    /// Parses a product, or returns `None`. In a plain name, the version follows `@`, or is a last word such as `7.2` or `v7.2`.
    pub fn read(text: &str) -> Option<Self> {
        let text = text.trim().to_lowercase();
        match ProductNotation::detect(&text) {
            ProductNotation::Cpe => Self::from_cpe(&text),
            ProductNotation::Purl => Self::from_purl(&text),
            ProductNotation::Name => Self::from_plain_name(&text),
        }
    }

    fn from_cpe(text: &str) -> Option<Self> {
        let fields: Vec<String> = match text.strip_prefix("cpe:2.3:") {
            Some(formatted) => split_cpe_fields(formatted),
            None => text.strip_prefix("cpe:/")?.split(':').map(decode_percent_escapes).collect(),
        };

        // The fields are part, vendor, product and version. `*` means any, and `-` not applicable.
        let stated = |at: usize| fields.get(at).filter(|field| !matches!(field.as_str(), "" | "*" | "-")).cloned();
        let has_part = stated(0).is_none_or(|part| matches!(part.as_str(), "a" | "h" | "o"));
        if !has_part || text.contains(char::is_whitespace) {
            return None;
        }

        let name = stated(2)?;
        Some(Self { notation: ProductNotation::Cpe, package_type: None, vendor: stated(1), name, version: stated(3) })
    }

    fn from_purl(text: &str) -> Option<Self> {
        if text.contains(char::is_whitespace) {
            return None;
        }

        let path = text.strip_prefix("pkg:")?.split(['?', '#']).next()?.trim_matches('/');
        let (package_type, rest) = path.split_once('/')?;
        let (namespace, last) = rest.rsplit_once('/').unwrap_or(("", rest));
        let (name, version) = last.split_once('@').unwrap_or((last, ""));

        let stated = |part: &str| (!part.is_empty()).then(|| decode_percent_escapes(part));
        Some(Self {
            notation: ProductNotation::Purl,
            package_type: stated(package_type),
            vendor: stated(namespace),
            name: stated(name)?,
            version: stated(version),
        })
    }

    fn from_plain_name(text: &str) -> Option<Self> {
        let is_number = |word: &str| word.trim_start_matches('v').starts_with(|c: char| c.is_ascii_digit());
        // A version needs a dot, because the numbers in `Windows 10` and `Office 365` are part of the name.
        let last_word = || text.rsplit_once(' ').filter(|(_, last)| is_number(last) && last.contains('.'));
        let parts = text.rsplit_once('@').filter(|(_, last)| is_number(last.trim())).or_else(last_word);

        let name = parts.map_or(text, |(name, _)| name).split_whitespace().collect::<Vec<_>>().join(" ");
        let version = parts.map(|(_, version)| version.trim().trim_start_matches('v').to_owned());
        let is_name = name.contains(char::is_alphabetic);
        is_name.then_some(Self { notation: ProductNotation::Name, package_type: None, vendor: None, name, version })
    }
}

/// The canonical form in which a product is registered. Only package URLs are case-sensitive.
fn canonicalise(text: &str) -> Result<String, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.contains(|c: char| c.is_control() || matches!(c, ';' | '|')) {
        return Err("is not one product: give each by itself".to_owned());
    }
    let reason = match (ProductNotation::detect(&text), Product::read(&text)) {
        (ProductNotation::Purl, Some(_)) => return Ok(text),
        (_, Some(_)) => return Ok(text.to_lowercase()),
        (ProductNotation::Cpe, None) => {
            "is not the CPE name of a product: write it like cpe:2.3:o:fortinet:fortios:7.2.4"
        }
        (ProductNotation::Purl, None) => "is not a package URL: write it like pkg:pypi/django@5.1",
        (ProductNotation::Name, None) => {
            "is not a product: give a CPE name, a package URL, or vendor and product in words"
        }
    };
    Err(reason.to_owned())
}

/// Removes the comma in `Example, Inc.`, which would split a list there. A list with other separators keeps its commas.
fn strip_commas_before_legal_forms(list: &str) -> String {
    if list.contains([';', '|', '\n']) {
        return list.to_owned();
    }
    let mut parts = list.split(',');
    let mut joined = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let first = part.trim_start().split([' ', '.']).next().unwrap_or_default();
        let is_form = ["inc", "ltd", "llc"].iter().any(|form| first.eq_ignore_ascii_case(form));
        joined.extend([if is_form { " " } else { "," }, part]);
    }
    joined
}

/// The fields of a CPE 2.3 name, in which a backslash quotes the next character.
fn split_cpe_fields(text: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => field.extend(characters.next()),
            ':' => fields.push(std::mem::take(&mut field)),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}

fn decode_percent_escapes(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
