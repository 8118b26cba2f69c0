//! The hosts and products in the part of an object that policy shows, indexed for matching against assets.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cresset_hub::access::Memo;
use cresset_interop::Formats;
use cresset_interop::assets::{AddressRange, Asset, Assets, VictimUnits};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::fields::text;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::json::keys;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::{Observable, of_unit_in};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;

use crate::advisory::Advisory;
use crate::reason::{AssetMatchReason, AssetMatchStatus};

/// The formats that are matched. Sightings and benign lists also mention assets, but should not cause notifications.
pub(crate) const FORMATS: [&str; 4] = [INTELMQ_MEDIA_TYPE, MISP_MEDIA_TYPE, STIX_MEDIA_TYPE, CSAF_MEDIA_TYPE];
/// The IntelMQ fields that describe a match. Free text is left out: it may be hidden from a constituent that sees the event.
const EVENT_KINDS: [&str; 3] = ["classification.type", "classification.identifier", "malware.name"];
/// The MISP attribute type for links to reports, which are not indicators.
const REFERENCE: &str = "link";
/// Estimated memory of a host with its report.
const HOST_BYTES: usize = 256;

/// A host's sort key. All hosts within one asset form a contiguous range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostSortKey {
    /// An address, or the first of a network, as in [`AddressRange::numbers`].
    Address(u128),
    System(u32),
    /// Labels from the top level down, each followed by a dot.
    Name(String),
}

/// The hosts and products in one view. Cached and shared by all accounts that policy treats alike.
#[derive(Default)]
pub(crate) struct ObjectAssetIndex {
    /// Ascending by key.
    hosts: Vec<IndexedHost>,
    reports: Vec<HostReport>,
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

#[derive(Clone, Default)]
struct HostReport {
    is_victim: bool,
    is_exercise: bool,
    value: Option<String>,
    kind: String,
    time: Option<String>,
}

impl HostSortKey {
    pub(crate) fn labels(name: &str) -> String {
        name.rsplit('.').flat_map(|label| [label, "."]).collect()
    }

    fn of_name(name: &str) -> Self {
        Self::Name(Self::labels(name))
    }

    fn of(value: &Observable) -> Option<Self> {
        Some(match value {
            Observable::Address(IpAddr::V4(address)) => Self::Address(address.to_ipv6_mapped().to_bits()),
            Observable::Address(IpAddr::V6(address)) => Self::Address(address.to_bits()),
            Observable::Network(network) => Self::Address(AddressRange::from(*network).numbers().0),
            Observable::AutonomousSystem(number) => Self::System(*number),
            Observable::Domain(name) => Self::of_name(name.as_str()),
            _ => return None,
        })
    }

    /// The first and last key that can lie inside an asset.
    fn range(asset: &Asset) -> Option<(Self, Self)> {
        match asset {
            Asset::Network(range) => Some((Self::Address(range.numbers().0), Self::Address(range.numbers().1))),
            Asset::AutonomousSystem(number) => Some((Self::System(*number), Self::System(*number))),
            Asset::Domain(name) => Some((Self::of_name(name), Self::of_name(&format!("{}.{name}", char::MAX)))),
            Asset::Product(_) => None,
        }
    }
}

impl Memo for ObjectAssetIndex {
    fn bytes(&self) -> usize {
        self.bytes
    }
}

impl ObjectAssetIndex {
    pub(crate) fn of(formats: &Formats, view: &VerifiedView) -> Self {
        let container = view.units().of_kind(UnitKind::Container).next();
        let marking = container.as_ref().map(|unit| &unit.marking);
        let subjects = match view.share().media_type == CSAF_MEDIA_TYPE {
            true => Self::of_advisory(formats, view, marking.is_some_and(|marking| marking.exercise)),
            false => Self::of_hosts(formats.schema(&view.share().media_type), view),
        };
        let is_personal = marking.is_some_and(|marking| marking.identifier_role > Some(IdentifierRole::Attacker));
        Self { is_personal, ..subjects }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &HostSortKey> {
        self.hosts.iter().map(|host| &host.key)
    }

    /// Returns one match for each unit (such as an attribute) that names a host within `assets`, in the object's order.
    pub(crate) fn hosts_inside(&self, assets: &Assets) -> Vec<AssetMatchReason> {
        let mut found = BTreeMap::new();
        for asset in assets.entries() {
            let Some((first, last)) = HostSortKey::range(asset) else { continue };
            let start = self.hosts.partition_point(|host| host.key < first);
            let hosts = self.hosts.get(start..).unwrap_or_default().iter().take_while(|host| host.key <= last);
            // Use the same check as `Reader` does for victims. A network may start inside an asset and end outside it.
            for host in hosts.filter(|host| assets.covers(&host.value)) {
                found.entry(host.report).or_insert((asset, host));
            }
        }
        let reason = |(asset, host): (&Asset, &IndexedHost)| {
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
        };
        found.into_values().filter_map(reason).collect()
    }

    fn of_advisory(formats: &Formats, view: &VerifiedView, is_exercise: bool) -> Self {
        let text = formats.rebuild(view).unwrap_or_default();
        let Ok(document) = serde_json::from_slice(&text) else {
            tracing::warn!(object = %view.share().uuid.hyphenated(), "an advisory cannot be compared with assets");
            return Self::default();
        };
        Self { advisory: Some(Advisory::read(&document, is_exercise)), bytes: text.len(), ..Self::default() }
    }

    fn of_hosts(schema: &dyn Schema, view: &VerifiedView) -> Self {
        // Match victims by the same identifiers that `Reader` uses to show a unit to the asset's owner.
        let victims = VictimUnits::of(schema, view, |_, _, _| true);
        let mut victims = victims.units().peekable();
        let is_batch = view.share().media_type == INTELMQ_MEDIA_TYPE;
        let mut subjects = Self::default();
        let mut attack = None::<(PathStep, HostReport)>;
        for (number, unit) in view.units().iter().enumerate() {
            let identifiers = victims.next_if(|(at, _)| *at == number).map(|(_, identifiers)| identifiers);
            if identifiers.is_some_and(<[_]>::is_empty) || (identifiers.is_none() && unit.type_name == REFERENCE) {
                continue;
            }
            let mut values = identifiers.map_or_else(|| Vec::from_iter(of_unit_in(schema, &unit)), <[_]>::to_vec);
            if is_batch && identifiers.is_none() {
                let system = event_text(&unit, "source.asn").and_then(|number| number.parse().ok());
                values.extend(system.map(Observable::AutonomousSystem));
            }
            if values.is_empty() || schema.is_deleted(&unit) {
                continue;
            }
            let mut report = HostReport::of(schema, &unit, identifiers.is_some());
            if let Some(event) = unit.attributes.first().and_then(|field| field.path.get(1)).filter(|_| is_batch) {
                // One IntelMQ event is stored as several units, the attack first. Later ones inherit its kind and time.
                match &attack {
                    Some((same, own)) if same == event => {
                        (report.kind, report.time) = (own.kind.clone(), own.time.clone())
                    }
                    _ => report.describe_event(&unit),
                }
                if unit.uuid.is_some() && !report.is_victim {
                    attack = Some((event.clone(), report.clone()));
                }
            }
            let at = subjects.reports.len();
            let before = subjects.hosts.len();
            let host = |value: Observable| Some(IndexedHost { key: HostSortKey::of(&value)?, value, report: at });
            subjects.hosts.extend(values.into_iter().filter_map(host));
            if subjects.hosts.len() > before {
                subjects.bytes += report.value.as_ref().map_or(0, String::len) + report.kind.len();
                subjects.reports.push(report);
            }
        }
        subjects.hosts.sort_by(|one, other| one.key.cmp(&other.key));
        subjects.bytes += subjects.hosts.len() * HOST_BYTES;
        subjects
    }
}

impl HostReport {
    fn of(schema: &dyn Schema, unit: &Unit, is_victim: bool) -> Self {
        let texts = FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::TITLE;
        let is_plain = |field: &&Attribute| field.coarser_of().is_none() && !schema.roles(unit, field).has(texts);
        let value = schema.value(unit).filter(is_plain).and_then(text).map(String::from);
        Self { is_victim, is_exercise: unit.marking.exercise, value, kind: unit.type_name.clone(), time: None }
    }

    fn describe_event(&mut self, unit: &Unit) {
        let mut kinds: Vec<String> = EVENT_KINDS.iter().filter_map(|key| event_text(unit, key)).collect();
        kinds.dedup();
        kinds.extend(event_text(unit, "source.port").map(|port| format!("port {port}")));
        (self.kind, self.time) = (kinds.join(", "), event_text(unit, "time.source"));
    }
}

fn event_text(unit: &Unit, key: &str) -> Option<String> {
    let field = unit.attributes.iter().find(|field| field.path.len() == 3 && keys(field).next_back() == Some(key))?;
    text(field).map(String::from)
}
