//! A constituent's networks, domains and products as lists of text.

use std::collections::BTreeSet;

use cresset_interop::assets::{Asset, AssetKind, Assets};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::AccountError;

/// An organisation's assets, one string per entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Encode, Decode)]
#[serde(deny_unknown_fields)]
#[cbor(map)]
pub struct AssetLists {
    /// Addresses, networks, ranges and autonomous systems.
    #[serde(default)]
    #[n(0)]
    pub networks: Vec<String>,
    /// Domains, each with its subdomains.
    #[serde(default)]
    #[n(1)]
    pub domains: Vec<String>,
    /// CPE names, package URLs, or vendor and product in words.
    #[serde(default)]
    #[n(2)]
    pub products: Vec<String>,
}

impl AssetLists {
    /// Lists the assets in canonical form and order.
    pub fn from_assets(assets: Option<&Assets>) -> Self {
        let of_kind = |kind: AssetKind| -> Vec<String> {
            let entries = assets.into_iter().flat_map(Assets::entries);
            entries.filter(|asset| asset.kind() == kind).map(Asset::to_string).collect()
        };
        Self {
            networks: of_kind(AssetKind::Network),
            domains: of_kind(AssetKind::Domain),
            products: of_kind(AssetKind::Product),
        }
    }

    /// Yields each entry with its kind and its one-based position in its list.
    pub fn entries(&self) -> impl Iterator<Item = (AssetKind, usize, &str)> {
        let lists = [
            (AssetKind::Network, &self.networks),
            (AssetKind::Domain, &self.domains),
            (AssetKind::Product, &self.products),
        ];
        lists.into_iter().flat_map(|(kind, list)| (1..).zip(list).map(move |(at, text)| (kind, at, text.as_str())))
    }

    pub(super) fn parse(&self) -> Result<BTreeSet<Asset>, AccountError> {
        let read = |(kind, at, text): (AssetKind, usize, &str)| {
            Asset::read(kind, text).map_err(|error| AccountError::invalid(format!("{} {at}: {error}", kind.name())))
        };
        self.entries().map(read).collect()
    }
}
