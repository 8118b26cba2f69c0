//! The networks, domains and products of an organisation, and matching of victims against them.

mod network;
mod product;
mod victims;

use std::cmp::Ordering;
use std::fmt::{self, Display, Formatter};

use cresset_suffixes::PublicSuffixes;
use ipnet::IpNet;
use psl::Psl;
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::list::{Row, read_rows};
use crate::formats::benign::public_suffix_len;
use crate::formats::intake::{IntakeError, Position};
use crate::values::observable::{DomainName, Observable, strip_quotes};
use crate::values::spreadsheet::{heading_key, list_cell, list_items};
use crate::values::vocabulary::vocabulary;

pub use network::AddressRange;
pub use product::{Product, ProductNotation};
pub use victims::{UnitVisibility, VictimUnits};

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
            AssetKind::Product => product::canonicalise(text).map(Self::Product),
        };
        asset.map_err(|reason| AssetError::new(text, reason))
    }

    /// Reads a cell with any number of entries.
    ///
    /// # Errors
    /// Fails at the first entry that [`Self::read`] rejects.
    pub fn read_list(kind: AssetKind, cell: &str) -> Result<Vec<Self>, AssetError> {
        let mut assets = Vec::new();
        let cell =
            if kind == AssetKind::Product { product::strip_commas_before_legal_forms(cell) } else { cell.to_owned() };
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
