//! Classifies what the detectors find: the personal data in a unit, and whether an object is telemetry, a victim
//! notification or ordinary intelligence.
//!
//! Rules and log records see these classes, never the values.

use std::collections::BTreeSet;

use cresset_protocol::ids::Country;
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind};
use cresset_protocol::object::sector::Sectors;
use cresset_protocol::object::units::Units;

use super::field::{decode_text, iter_labels};
use super::text::{IdentifierMatch, decode_variants, scan_identifiers};
use crate::input::{DetectorFindings, MarkingClass, PersonalData};

/// Returns the kinds of personal data (such as email addresses) in one part of a document, the `unit`, with the
/// countries and sectors of the document's victims. Sharing rules decide on this summary, and never see the values.
/// `role` says whom the unit identifies; `schema` knows what the fields of the document's format mean.
pub fn findings_in(schema: &dyn Schema, unit: &Unit, role: IdentifierRole, victims: &Victims) -> DetectorFindings {
    let mut findings = DetectorFindings {
        victim_countries: victims.countries.clone(),
        victim_sectors: victims.sectors.for_policy().collect(),
        ..DetectorFindings::default()
    };

    // An attacker's identifiers do not count as personal data. Units that differ only in them therefore look the
    // same to the rules, and share one decision.
    if role == IdentifierRole::Attacker {
        return findings;
    }

    // The unit's declared type may already imply personal data. Then look at each of its fields.
    findings.personal_data.extend(infer_personal_data_from_type(schema, unit));
    for attribute in &unit.attributes {
        if let Some((_, form)) = attribute.coarser_of() {
            // A generalised copy (a network for an address, say) is not searched. Note that the main value has one.
            if schema.roles(unit, attribute).has(FieldRoles::VALUE) {
                findings.coarser.insert(form);
            }
        } else if let Some(content) = decode_text(attribute) {
            // Search the decoded forms of the text too, to find escaped identifiers.
            for reading in decode_variants(&content) {
                collect_personal_data_classes(&reading, &mut findings.personal_data);
            }
        }
    }

    findings
}

fn collect_personal_data_classes(text: &str, classes: &mut BTreeSet<PersonalData>) {
    scan_identifiers(text, &mut |found| {
        classes.insert(match found {
            IdentifierMatch::Mailbox(_) => PersonalData::EmailAddress,
            IdentifierMatch::Phone(_) => PersonalData::Telephone,
            IdentifierMatch::BankAccount(_) | IdentifierMatch::PaymentCard(_) => PersonalData::Payment,
            IdentifierMatch::Address(..) => PersonalData::IpAddress,
        });
        false
    });
}

/// The class of personal data that a unit's type implies. The type of a proposal or quotation is not trusted.
pub(super) fn infer_personal_data_from_type(schema: &dyn Schema, unit: &Unit) -> Option<PersonalData> {
    if matches!(schema.unit_role(unit), UnitRole::Proposal | UnitRole::Quotation) {
        return None;
    }

    let value_type = schema.value_type(unit)?;
    Some(match (value_type.kind, value_type.second) {
        // Alone, or with a port.
        (ValueKind::IpAddress, None | Some(ValueKind::Generic)) => PersonalData::IpAddress,
        (ValueKind::Telephone, None) => PersonalData::Telephone,
        (ValueKind::Payment, None) => PersonalData::Payment,
        (ValueKind::Account, None) => PersonalData::Account,
        (ValueKind::PersonName, None) => PersonalData::Name,
        (ValueKind::IdentityDocument, None) => PersonalData::IdentityDocument,
        (ValueKind::Mailbox | ValueKind::TargetMailbox, None) => PersonalData::EmailAddress,
        _ => return None,
    })
}

impl MarkingClass {
    /// The policy-relevant properties of a unit: its effective marking and what the detectors found in it.
    pub fn of_unit_in(schema: &dyn Schema, unit: &Unit, effective: &Marking, victims: &Victims) -> Self {
        let class = Self::from(effective);
        Self { findings: findings_in(schema, unit, class.identifier_role, victims), ..class }
    }

    /// Whether [`Self::of_unit_in`] gives this class for every unit of the object that has the same marking.
    pub fn depends_only_on_marking(&self) -> bool {
        self.identifier_role == IdentifierRole::Attacker
    }
}

/// Countries and sectors of an object's victims.
///
/// They apply to the whole object: a rule about victims in the health sector covers every unit of the incident.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Victims {
    /// The victims' countries, from stated locations and from looking up their IP addresses.
    pub countries: BTreeSet<Country>,
    /// The sectors that the object names, and those that its hub knows from assets and inputs.
    pub sectors: Sectors,
}

impl Victims {
    /// Collects the victims' countries and sectors from all units of an object.
    pub fn of_in(schema: &dyn Schema, units: &Units) -> Self {
        let mut victims = Self::default();
        for unit in units.iter() {
            if unit.marking.identifier_role == Some(IdentifierRole::Victim) {
                let is_country = |field: &&Attribute| matches!(field.coarser_of(), Some((_, CoarserForm::Country)));
                victims.countries.extend(unit.attributes.iter().filter(is_country).filter_map(parse_country));
            }
            victims.sectors.add_unit(schema, &unit);
            victims.countries.extend(find_target_country(schema, &unit));
        }
        victims
    }

    /// Adds sectors that no unit names.
    #[must_use]
    pub fn with_sectors(self, sectors: Sectors) -> Self {
        Self { sectors: self.sectors.union(sectors), ..self }
    }
}

/// The country of an attribute that states where an attack's target is.
fn find_target_country(schema: &dyn Schema, unit: &Unit) -> Option<Country> {
    if unit.kind != UnitKind::Attribute {
        return None;
    }

    // Check the value before the type, because that is cheaper and few values are country codes.
    let value = schema.value(unit).filter(|value| value.coarser_of().is_none())?;
    let country = parse_country(value)?;
    if schema.value_type(unit)?.single() == Some(ValueKind::TargetCountry) { Some(country) } else { None }
}

fn parse_country(field: &Attribute) -> Option<Country> {
    Country::parse(&decode_text(field)?).ok()
}

/// Sources whose objects are all of one kind, by their format-specific id (for MISP, the organisation's UUID).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NationalSources {
    /// Sensors, log collectors.
    pub telemetry: BTreeSet<String>,
    /// Services to which victims report incidents.
    pub notifications: BTreeSet<String>,
}

/// Tags that set the kind of the whole object, wherever they appear. In lower case, without quotes or spaces.
const TAGS: [(&str, ObjectKind); 2] = [
    ("cresset:information=telemetry", ObjectKind::Telemetry),
    ("cresset:information=victim-notification", ObjectKind::VictimNotification),
];

impl NationalSources {
    /// Whether no source is listed.
    pub fn is_empty(&self) -> bool {
        self.telemetry.is_empty() && self.notifications.is_empty()
    }

    /// Whether objects from this source count as telemetry, victim notifications or ordinary intelligence.
    pub fn kind_of(&self, source: Option<&str>) -> ObjectKind {
        let is_in = |list: &BTreeSet<String>| {
            source.is_some_and(|source| list.iter().any(|listed| listed.eq_ignore_ascii_case(source)))
        };
        match (is_in(&self.notifications), is_in(&self.telemetry)) {
            (true, _) => ObjectKind::VictimNotification,
            (false, true) => ObjectKind::Telemetry,
            (false, false) => ObjectKind::Intelligence,
        }
    }
}

/// The most sensitive of the kinds that the parser, the source and the tags state.
pub(super) fn classify_object(schema: &dyn Schema, object: &CtiObject, sources: &NationalSources) -> ObjectKind {
    stated_kind_in(schema, &object.units).max(object.kind).max(sources.kind_of(object.source.as_deref()))
}

/// The kind that an object's tags state. A receiving hub has no other way to know the kind.
pub fn stated_kind_in(schema: &dyn Schema, units: &Units) -> ObjectKind {
    let mut kind = None;
    for tag in units.of_kind(UnitKind::Tag) {
        for (_, text) in iter_labels(schema, &tag) {
            kind = kind.max(parse_kind_tag(&text));
        }
    }
    kind.unwrap_or_default()
}

fn parse_kind_tag(tag: &str) -> Option<ObjectKind> {
    let normalised = tag.to_lowercase().replace(|c: char| c == '"' || c.is_whitespace(), "");
    TAGS.into_iter().find(|(known, _)| *known == normalised).map(|(_, kind)| kind)
}
