//! The hosts, vulnerabilities and products in the part of an object that policy shows, indexed for matching against assets. Hosts and
//! vulnerabilities are also stored as an extract.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cresset_hub::access::{Extract, ExtractKind, Memo, RowWriter};
use cresset_interop::Formats;
use cresset_interop::assets::{AddressRange, Asset, Assets, VictimUnits};
use cresset_interop::fields::text;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::json::keys;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::{Observable, of_unit_in};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::topic::{TopicKind, topics};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use minicbor::{Decode, Encode};

use crate::advisory::Advisory;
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

/// The IntelMQ fields that describe a match. Free text is left out: it may be hidden from a constituent that sees the event.
const EVENT_KINDS: [&str; 3] = ["classification.type", "classification.identifier", "malware.name"];
/// The MISP attribute type for links to reports, which are not indicators.
const REFERENCE: &str = "link";

pub(crate) struct HostsExtract;

#[derive(Encode, Decode)]
pub(crate) enum HostRow {
    /// The whole object is victim data.
    #[n(0)]
    Personal,
    /// What one unit says, and its hosts as canonical text.
    #[n(1)]
    Hosts(#[n(0)] HostReport, #[n(1)] Vec<String>),
    /// A CVE id, and whether its unit is part of an exercise.
    #[n(2)]
    Vulnerability(#[n(0)] String, #[n(1)] bool),
}

#[derive(Clone, Encode, Decode)]
pub(crate) struct HostReport {
    #[n(0)]
    is_victim: bool,
    #[n(1)]
    is_exercise: bool,
    #[n(2)]
    pub(crate) kind: String,
    #[n(3)]
    time: Option<String>,
    /// Shown instead of the host that matches.
    #[n(4)]
    pub(crate) value: Option<String>,
}

/// The unit with the attack of an IntelMQ event.
struct AttackUnit {
    event: PathStep,
    index: usize,
    report: HostReport,
}

impl Extract for HostsExtract {
    const KIND: ExtractKind = ExtractKind::Hosts;
    const REVISION: u8 = 1;
    type Row = HostRow;

    /// Sightings and benign lists also mention assets, but should not cause notifications.
    fn covers_media_type(media_type: &str) -> bool {
        [INTELMQ_MEDIA_TYPE, MISP_MEDIA_TYPE, STIX_MEDIA_TYPE].contains(&media_type)
    }

    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, HostRow>) {
        Self::for_each_row(formats, view, |unit, draws_on, row| {
            rows.declare_dependencies(unit, draws_on);
            rows.push(unit, &row);
        });
    }
}

impl HostsExtract {
    /// The rows of a view that is already open.
    pub(crate) fn collect_rows(formats: &Formats, view: &VerifiedView) -> Vec<HostRow> {
        let mut rows = Vec::new();
        Self::for_each_row(formats, view, |_, _, row| rows.push(row));
        rows
    }

    /// Extracts the hosts and vulnerabilities of each unit.
    ///
    /// `emit` gets the index of the unit, the index of another unit that the row draws on, and the row.
    ///
    /// A unit is one part of a shared object, such as an attribute. The container is the unit for the object as a
    /// whole, and a batch is an object that holds many IntelMQ events.
    fn for_each_row(formats: &Formats, view: &VerifiedView, mut emit: impl FnMut(usize, Option<usize>, HostRow)) {
        let schema = formats.schema(&view.share().media_type);

        // Flag an object that, as a whole, is about a victim or a person and not about an attacker.
        if let Some(index) = find_non_attacker_container(view) {
            emit(index, None, HostRow::Personal);
        }

        // List the units about victims, by the same identifiers that `Reader` uses to show a unit to the asset's
        // owner. The closure accepts all of them. They come in unit order, so the loop walks both lists together.
        let victims = VictimUnits::of(schema, view, |_, _, _| true);
        let mut victims = victims.units().peekable();
        let is_batch = view.share().media_type == INTELMQ_MEDIA_TYPE;
        let mut last_attack = None;

        for (index, unit) in view.units().iter().enumerate() {
            let identifiers = victims.next_if(|(at, _)| *at == index).map(|(_, identifiers)| identifiers);

            // Emit CVE ids, except from a batch or a unit about a victim. What a victim suffers from is hidden from
            // other organisations, whatever products they have.
            if identifiers.is_none() && !is_batch {
                for cve in extract_cve_ids(schema, &unit) {
                    emit(index, None, HostRow::Vulnerability(cve, unit.marking.exercise));
                }
            }

            // Of a unit about a victim, only the victim's identifiers may be hosts.
            let values = match identifiers {
                Some(identifiers) => identifiers.to_vec(),
                None => list_unit_values(schema, &unit, is_batch),
            };
            if values.is_empty() || schema.is_deleted(&unit) {
                continue;
            }

            // An IntelMQ event can span several units. `last_attack` remembers the one that describes the attack,
            // from which a later unit of that event completes its report.
            let mut report = HostReport::from_unit(schema, &unit, identifiers.is_some());
            let draws_on =
                if is_batch { report.fill_details_and_track_attack(&unit, index, &mut last_attack) } else { None };
            if let Some(row) = report.into_row(&values) {
                emit(index, draws_on, row);
            }
        }
    }
}

impl HostReport {
    /// Builds the row for the hosts among `values`, if there are any.
    fn into_row(mut self, values: &[Observable]) -> Option<HostRow> {
        let hosts = Vec::from_iter(values.iter().filter(|value| is_host_or_network(value)).map(Observable::to_string));
        if hosts.is_empty() {
            return None;
        }

        // The unit's value is worth storing only if it differs from a host.
        self.value.take_if(|value| hosts.iter().all(|host| host.as_str() == value.as_str()));
        Some(HostRow::Hosts(self, hosts))
    }

    fn from_unit(schema: &dyn Schema, unit: &Unit, is_victim: bool) -> Self {
        let texts = FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::TITLE;
        let is_plain = |field: &&Attribute| field.coarser_of().is_none() && !schema.roles(unit, field).has(texts);
        let value = schema.value(unit).filter(is_plain).and_then(text).map(String::from);
        Self { is_victim, is_exercise: unit.marking.exercise, value, kind: unit.type_name.clone(), time: None }
    }

    /// Fills in the kind and time of the unit's IntelMQ event. Returns the index of another unit if they come from there.
    ///
    /// One event is stored as several units, the attack first. Later ones inherit its kind and time through `last_attack`.
    fn fill_details_and_track_attack(
        &mut self,
        unit: &Unit,
        index: usize,
        last_attack: &mut Option<AttackUnit>,
    ) -> Option<usize> {
        let event = unit.attributes.first()?.path.get(1)?;

        let mut draws_on = None;
        match last_attack.as_ref() {
            Some(attack) if attack.event == *event => {
                draws_on = Some(attack.index);
                self.kind.clone_from(&attack.report.kind);
                self.time.clone_from(&attack.report.time);
            }
            _ => self.set_event_kind_and_time(unit),
        }

        if unit.uuid.is_some() && !self.is_victim {
            *last_attack = Some(AttackUnit { event: event.clone(), index, report: self.clone() });
        }
        draws_on
    }

    fn set_event_kind_and_time(&mut self, unit: &Unit) {
        let mut kinds: Vec<String> = EVENT_KINDS.iter().filter_map(|key| get_event_field(unit, key)).collect();
        kinds.dedup();
        kinds.extend(get_event_field(unit, "source.port").map(|port| format!("port {port}")));
        self.kind = kinds.join(", ");
        self.time = get_event_field(unit, "time.source");
    }
}

/// Returns the index of the container unit, if it is about somebody other than an attacker.
fn find_non_attacker_container(view: &VerifiedView) -> Option<usize> {
    let (index, unit) = view.units().iter().enumerate().find(|(_, unit)| unit.kind == UnitKind::Container)?;
    is_about_non_attacker(&unit).then_some(index)
}

/// Lists the values of a unit that is not about a victim. A link is only a reference, and has none.
fn list_unit_values(schema: &dyn Schema, unit: &Unit, is_batch: bool) -> Vec<Observable> {
    if unit.type_name == REFERENCE {
        return Vec::new();
    }
    let mut values = Vec::from_iter(of_unit_in(schema, unit));
    if is_batch {
        values.extend(parse_source_asn(unit));
    }
    values
}

fn extract_cve_ids(schema: &dyn Schema, unit: &Unit) -> Vec<String> {
    // Reading the topics of every unit would dominate the cost of the extract.
    let may_name_one = |field: &Attribute| ["CVE", "cve", "Cve"].iter().any(|start| field.value.contains(start));
    let named = if unit.attributes.iter().any(may_name_one) { topics(schema, unit) } else { Vec::new() };
    named.into_iter().filter(|topic| topic.kind == TopicKind::Vulnerability).map(|topic| topic.name).collect()
}

fn parse_source_asn(unit: &Unit) -> Option<Observable> {
    get_event_field(unit, "source.asn")?.parse().ok().map(Observable::AutonomousSystem)
}

fn get_event_field(unit: &Unit, key: &str) -> Option<String> {
    let field = unit.attributes.iter().find(|field| field.path.len() == 3 && keys(field).next_back() == Some(key))?;
    text(field).map(String::from)
}

/// Whether a unit is about somebody other than an attacker.
fn is_about_non_attacker(unit: &Unit) -> bool {
    unit.marking.identifier_role > Some(IdentifierRole::Attacker)
}

fn is_host_or_network(value: &Observable) -> bool {
    matches!(
        value,
        Observable::Address(_) | Observable::Network(_) | Observable::AutonomousSystem(_) | Observable::Domain(_)
    )
}
