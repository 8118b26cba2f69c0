//! The hosts and products in the part of an object that policy shows, indexed for matching against assets.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cresset_hub::access::Memo;
use cresset_interop::Formats;
use cresset_interop::assets::{AddressRange, Asset, Assets};
use cresset_interop::observable::Observable;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::view::VerifiedView;

use crate::advisory::Advisory;
use crate::hosts::{HostReport, HostRow, is_about_non_attacker};
use crate::reason::{AssetMatchReason, AssetMatchStatus};

/// Estimated memory of a host with its report.
const HOST_BYTES: usize = 256;
/// Estimated memory of the names and keys of a product in an advisory.
const PRODUCT_BYTES: usize = 2_048;

/// A host's sort key. All hosts within one asset form a contiguous range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostSortKey {
    /// An address, or the first of a network, as in [`AddressRange::numbers`].
    Address(u128),
    System(u32),
    /// Labels from the top level down, each followed by a dot.
    Name(String),
}

/// The hosts and products in one view. Cached, because thousands of accounts are matched against each new object.
#[derive(Default)]
pub(crate) struct ObjectAssetIndex {
    /// Ascending by key.
    hosts: Vec<IndexedHost>,
    reports: Vec<HostReport>,
    /// The CVE ids that a report names, and whether it names them only as part of an exercise.
    pub(crate) vulnerabilities: BTreeMap<String, bool>,
    pub(crate) advisory: Option<Advisory>,
    /// Whether the whole object is telemetry or victim data, so that asset filtering may hide it entirely.
    pub(crate) is_personal: bool,
    bytes: usize,
}

struct IndexedHost {
    key: HostSortKey,
    value: Observable,
    /// Its position in [`ObjectAssetIndex::reports`].
    report: usize,
}

impl HostSortKey {
    pub(crate) fn reverse_labels(name: &str) -> String {
        name.rsplit('.').flat_map(|label| [label, "."]).collect()
    }

    fn from_domain(name: &str) -> Self {
        Self::Name(Self::reverse_labels(name))
    }

    fn from_observable(value: &Observable) -> Option<Self> {
        Some(match value {
            Observable::Address(IpAddr::V4(address)) => Self::Address(address.to_ipv6_mapped().to_bits()),
            Observable::Address(IpAddr::V6(address)) => Self::Address(address.to_bits()),
            Observable::Network(network) => Self::Address(AddressRange::from(*network).numbers().0),
            Observable::AutonomousSystem(number) => Self::System(*number),
            Observable::Domain(name) => Self::from_domain(name.as_str()),
            _ => return None,
        })
    }

    /// The first and last key that can lie inside an asset.
    fn range_for_asset(asset: &Asset) -> Option<(Self, Self)> {
        match asset {
            Asset::Network(range) => Some((Self::Address(range.numbers().0), Self::Address(range.numbers().1))),
            Asset::AutonomousSystem(number) => Some((Self::System(*number), Self::System(*number))),
            Asset::Domain(name) => Some((Self::from_domain(name), Self::from_domain(&format!("{}.{name}", char::MAX)))),
            Asset::Product(_) => None,
        }
    }
}

impl Memo for ObjectAssetIndex {
    fn heap_bytes(&self) -> usize {
        self.bytes
    }
}

impl ObjectAssetIndex {
    /// Indexes the hosts and vulnerabilities that were extracted from an object.
    pub(crate) fn from_host_rows(rows: Vec<HostRow>) -> Self {
        let mut index = Self::default();
        for row in rows {
            match row {
                HostRow::Hosts(report, hosts) => index.add_hosts(report, &hosts),
                HostRow::Personal => index.is_personal = true,
                HostRow::Vulnerability(cve, is_exercise) => {
                    index.bytes += HOST_BYTES;
                    *index.vulnerabilities.entry(cve).or_insert(true) &= is_exercise;
                }
            }
        }

        index.hosts.sort_by(|one, other| one.key.cmp(&other.key));
        index
    }

    fn add_hosts(&mut self, report: HostReport, hosts: &[String]) {
        for host in hosts {
            let value = Observable::read(host);
            if let Some(key) = HostSortKey::from_observable(&value) {
                self.hosts.push(IndexedHost { key, value, report: self.reports.len() });
            }
        }

        self.bytes += report.value.as_ref().map_or(0, String::len) + report.kind.len() + hosts.len() * HOST_BYTES;
        self.reports.push(report);
    }

    pub(crate) fn from_advisory(formats: &Formats, view: &VerifiedView) -> Self {
        let container = view.units().of_kind(UnitKind::Container).next();
        let text = formats.rebuild(view).unwrap_or_default();
        let Ok(document) = serde_json::from_slice(&text) else {
            tracing::warn!(object = %view.share().uuid.hyphenated(), "an advisory cannot be compared with assets");
            return Self::default();
        };
        let advisory = Advisory::from_csaf(&document, container.as_ref().is_some_and(|unit| unit.marking.exercise));
        Self {
            bytes: text.len() + advisory.product_labels().count() * PRODUCT_BYTES,
            advisory: Some(advisory),
            is_personal: container.as_deref().is_some_and(is_about_non_attacker),
            ..Self::default()
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &HostSortKey> {
        self.hosts.iter().map(|host| &host.key)
    }

    /// Returns one match for each unit (such as an attribute) that names a host within `assets`, in the object's order.
    pub(crate) fn match_hosts(&self, assets: &Assets) -> Vec<AssetMatchReason> {
        let mut match_by_report = BTreeMap::new();
        for asset in assets.entries() {
            // Use the same check as `Reader` does for victims. A network may start inside an asset and end outside it.
            for host in self.find_hosts_in_range(asset).iter().filter(|host| assets.covers(&host.value)) {
                match_by_report.entry(host.report).or_insert((asset, host));
            }
        }
        match_by_report.into_values().filter_map(|(asset, host)| self.build_reason(asset, host)).collect()
    }

    /// Returns the hosts that begin within `asset`. The hosts are sorted, so those are adjacent.
    fn find_hosts_in_range(&self, asset: &Asset) -> &[IndexedHost] {
        let Some((first, last)) = HostSortKey::range_for_asset(asset) else { return &[] };
        let start = self.hosts.partition_point(|host| host.key < first);
        let end = self.hosts.partition_point(|host| host.key <= last);
        self.hosts.get(start..end).unwrap_or_default()
    }

    /// Describes the match of `host` with `asset`.
    fn build_reason(&self, asset: &Asset, host: &IndexedHost) -> Option<AssetMatchReason> {
        let report = self.reports.get(host.report)?;
        Some(AssetMatchReason {
            asset: asset.to_string(),
            status: if report.is_victim { AssetMatchStatus::Victim } else { AssetMatchStatus::Listed },
            value: report.value.clone().unwrap_or_else(|| host.value.to_string()),
            detail: report.kind.clone(),
            time: report.time.clone(),
            exercise: report.is_exercise,
            vulnerabilities: Vec::new(),
            fixes: Vec::new(),
        })
    }
}
