//! STIX 2.1 and 2.0 as a format. A bundle, a TAXII envelope, a list of objects or a single one is one object of the
//! hub.
//!
//! STIX's properties have roles (`protocol-spec/06-policy.md`, section 11). Unknown ones must stay at this hub
//! (`protocol-spec/04-object.md`, 4.11).
//!
//! Platforms export ticket numbers, customers and analysts' names in custom properties that their users never see
//! beside the label. A property travels if its meaning is public, or if its producer has declared it or marked it.
//!
//! Custom properties and extensions have no role. Those that travel are shared with their object, unless policy redacts
//! that object.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, MispSchema, Schema, UnitRole, ValueKind, ValueType};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::document::{OBJECTS, OutsideObjects, StixDocument, StoredDependencies};
use super::marking_analysis::MarkingAnalysis;
use super::object_markings::{add_limits, common_restrictions, merge_strictest, restricting_tlp};
use super::rebuild::{self, DefaultTlpMode};
use super::units::{CREATOR, CREATOR_PROPERTY, OBJECT_LABEL, PROPERTY, REFERENCE};
use super::validate::{is_domain_object, is_observable};
use super::values::PATTERN;
use super::{intake, references, units};
use crate::formats::format::{
    CorrectedDocument, Correction, CorrectionError, Format, Loss, ParseError, ParsedObject, RebuildError,
    TransferScope, Warning, check_media_type, new_intelligence_object, split_json_sequence,
};
use crate::formats::intake::{Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument};
use crate::values::json::{self, Value, is_derived, keys};

/// Media type of STIX documents of both versions.
pub const STIX_MEDIA_TYPE: &str = "application/stix+json";

#[derive(Clone, Copy, Debug, Default)]
pub struct StixFormat;

impl Format for StixFormat {
    fn media_type(&self) -> &'static str {
        STIX_MEDIA_TYPE
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        let has_id = sample.text_of("id").is_some_and(|id| id.contains("--"));
        match sample.text_of("type") {
            Some(type_name) => type_name == "bundle" || has_id,
            None => sample.has(OBJECTS) || sample.has("x_cresset"),
        }
    }

    /// Extensions and well-known custom properties have no role, and travel with their object.
    fn handles_unknown_fields(&self) -> bool {
        true
    }

    fn unknown_fields(&self, unit: &Unit) -> Vec<usize> {
        unknown_field_positions(unit)
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        self.parse_with(native, &StoredDependencies::default())
    }

    fn restrict_dependents(&self, object: &mut CtiObject) -> Result<(), ParseError> {
        references::restrict_dependent_units(&mut object.units)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        check_media_type(view, STIX_MEDIA_TYPE).and_then(|()| rebuild::rebuild(view))
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        if view.is_full() {
            return Vec::new();
        }
        let invalid =
            rebuild::rebuild_and_visit_valid_objects(view, DefaultTlpMode::Implied, |_, _| {}).unwrap_or_default();
        [invalid, json::generalised_losses(view.units())].concat()
    }

    fn schema(&self) -> &dyn Schema {
        &StixSchema
    }

    fn normalise(&self, text: Vec<u8>, hub: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        intake::normalise(&text, hub.secret)
    }

    fn summarise(&self, document: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
        intake::summarise(document)
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        intake::amend(&document, amendments)
    }

    fn correct(&self, native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
        intake::apply_correction(native, correction)
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        split_json_sequence(native)
    }
}

impl StixFormat {
    /// As [`Format::parse_all`], for documents whose objects are related to stored ones. The result does not depend on the order of those.
    ///
    /// # Errors
    /// As [`Format::parse_all`].
    pub fn parse_with(&self, native: &[u8], stored: &StoredDependencies) -> Result<Vec<ParsedObject>, ParseError> {
        json::parse_sequence(native)?.map(|document| parse_document(&document?, stored)).collect()
    }

    /// Spreads restrictions that were added after parsing, for example to a detected victim, to related STIX objects.
    /// This is [`Format::restrict_dependents`] for the results of [`StixFormat::parse_with`], but it also reaches
    /// referenced objects without a label, and follows references through the hub's `stored` objects. `native` is the
    /// original JSON of the documents in `parsed`, whose markings (handling rules) are tightened in place.
    ///
    /// # Errors
    /// As [`Format::parse_all`].
    pub fn restrict_with(
        &self,
        native: &[u8],
        stored: &StoredDependencies,
        parsed: &mut [ParsedObject],
    ) -> Result<(), ParseError> {
        for (value, ParsedObject { object, warnings }) in json::parse_sequence(native)?.zip(parsed) {
            let value = value?;
            let document = StixDocument::from_json(&value)?;
            let outside = OutsideObjects::from_header_and_stored(&document, stored)?;

            // With nothing restricted and no related object, there is nothing to inherit, so skip the analysis.
            if outside.objects.is_empty() && object.units.markings().all(|marking| restricting_tlp(marking).is_none()) {
                references::restrict_dependent_units(&mut object.units)?;
                continue;
            }

            // Analyse the document again, now with the markings that its objects have gained since parsing.
            let main_units = object.units.iter().filter(|unit| references::read_own_id(unit).is_some());
            let current_markings: Vec<Marking> = main_units.map(|unit| unit.marking.clone()).collect();
            let analysis = MarkingAnalysis::from_document(&document, &outside, &current_markings)?;

            // Tighten the objects that inherit a TLP, tell the publisher, and then tighten whatever refers to them.
            apply_inherited_tlp(&mut object.units, &analysis);
            let is_new = |warning: &&Warning| {
                matches!(warning, Warning::NamedByRestricted { .. }) && !warnings.contains(warning)
            };
            let new_warnings: Vec<Warning> = analysis.warnings.iter().filter(is_new).cloned().collect();
            warnings.extend(new_warnings);
            propagate_restrictions(&mut object.units, outside, &analysis)?;
        }
        Ok(())
    }
}

/// Raises the TLP of each object that inherits AMBER or stricter from the objects that refer to it.
fn apply_inherited_tlp(units: &mut Units, analysis: &MarkingAnalysis<'_>) {
    // The units that hold an object's id are in the same order as the analysed objects.
    let mut objects = analysis.own_objects().iter();
    units.change(|unit| {
        if references::read_own_id(unit).is_some()
            && let Some(object) = objects.next()
            && object.floor >= Some(Tlp::Amber)
        {
            unit.marking = add_limits(&unit.marking, HandlingRules::new(object.marking.tlp));
        }
    });
}

fn parse_document(value: &Value<'_>, stored: &StoredDependencies) -> Result<ParsedObject, ParseError> {
    let document = StixDocument::from_json(value)?;
    let outside = OutsideObjects::from_header_and_stored(&document, stored)?;
    let uuid = document.read_or_derive_uuid(intake::NO_SECRET);

    let analysis = MarkingAnalysis::from_document(&document, &outside, &[])?;
    let (mut units, source) = units::split_document(&document, uuid, &analysis)?;
    propagate_restrictions(&mut units, outside, &analysis)?;
    let marking = if analysis.outside_objects().is_empty() {
        analysis.widest
    } else {
        apply_common_restrictions_to_units(&mut units, analysis.widest)
    };

    let version = ObjectVersion(
        document.read_or_derive_version().or_else(|| Some(document.latest_modified_ms()? / 1_000)).unwrap_or_default(),
    );
    let mut object = new_intelligence_object(STIX_MEDIA_TYPE, uuid, version, marking, units, value.raw.as_bytes());
    object.source = source;
    Ok(ParsedObject { object, warnings: [intake::skipped_object_warnings(&document), analysis.warnings].concat() })
}

/// Passes restrictions along the references of a document's units, and of the objects outside it.
fn propagate_restrictions(
    units: &mut Units,
    outside: OutsideObjects<'_>,
    analysis: &MarkingAnalysis<'_>,
) -> Result<(), ParseError> {
    if outside.objects.is_empty() {
        return references::restrict_dependent_units(units);
    }
    let own_count = units.len();
    units.extend(units::split_outside_objects(
        outside.objects.into_iter().map(|object| object.value).collect(),
        analysis,
    )?);
    references::restrict_dependent_units(units)?;
    *units = std::mem::take(units).into_iter().take(own_count).collect();
    Ok(())
}

/// If outside objects restrict all of a document's content, also restricts its container and definitions.
fn apply_common_restrictions_to_units(units: &mut Units, marking: Marking) -> Marking {
    let content = units.of_kind(UnitKind::Object).map(|unit| unit.marking.clone());
    let Some(common) = content.reduce(|all, marking| common_restrictions(&all, &marking)) else { return marking };
    if restricting_tlp(&common) <= restricting_tlp(&marking) {
        return marking;
    }
    units.change(|unit| unit.marking = merge_strictest(&unit.marking, &common));
    merge_strictest(&marking, &common)
}

struct StixSchema;

impl Schema for StixSchema {
    /// The roles of a field, by where it lies: in a derived unit, in the bundle itself, or in one of its objects.
    fn roles(&self, unit: &Unit, field: &Attribute) -> FieldRoles {
        let outermost = keys(field).next().unwrap_or_default();
        let last = field.last_key();
        if is_derived(field) {
            return derived_field_roles(last);
        }

        let ("objects", Some(property)) = (outermost, keys(field).nth(1)) else {
            return bundle_field_roles(outermost, last);
        };

        let roles = property_roles(unit, property, field);
        let is_creator =
            unit.type_name == CREATOR_PROPERTY || (unit.kind, &*unit.type_name) == (UnitKind::Other, "identity");
        roles
            | (FieldRoles::ATTRIBUTION | FieldRoles::PUBLIC).when(is_creator)
            // Any identity may be the creator's.
            | FieldRoles::ATTRIBUTION.when(property != "id" && field.value.starts_with("\"identity--"))
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        match (unit.kind, unit.type_name.as_str()) {
            (UnitKind::Attribute, PATTERN) => Some(ValueType::of(ValueKind::Text)),
            (UnitKind::Attribute, type_name) => Some(MispSchema::type_named(type_name)),
            _ => None,
        }
    }

    fn unit_role(&self, unit: &Unit) -> UnitRole {
        match (unit.kind, unit.type_name.as_str()) {
            (UnitKind::Attribute, _) => UnitRole::Indicator,
            (UnitKind::Container | UnitKind::Tag, _) => UnitRole::Derived,
            // A creator's name appears in the objects that it creates, regardless of its identity's marking.
            (UnitKind::Other, REFERENCE | "marking-definition" | "extension-definition" | "identity") => {
                UnitRole::Derived
            }
            _ => UnitRole::Content,
        }
    }

    fn value<'u>(&self, unit: &'u Unit) -> Option<&'u Attribute> {
        if unit.kind == UnitKind::Attribute { unit.find_field("value") } else { None }
    }

    fn is_deleted(&self, unit: &Unit) -> bool {
        unit.kind == UnitKind::Attribute && unit.find_field("revoked").is_some_and(|field| field.value == "true")
    }

    fn is_for_detection(&self, unit: &Unit) -> bool {
        let is_flagged = || unit.find_field("to_ids").is_some_and(|field| field.value == "true");
        unit.kind == UnitKind::Attribute && is_flagged() && !self.is_deleted(unit)
    }

    fn free_keys<'f>(&self, field: &'f Attribute) -> &'f [PathStep] {
        // Dictionaries, such as environment variables and header fields.
        if is_derived(field) { &[] } else { field.path.get(3..).unwrap_or_default() }
    }
}

fn identifier_roles() -> FieldRoles {
    FieldRoles::VOCABULARY | FieldRoles::REFERENCE | FieldRoles::PUBLIC
}

fn derived_field_roles(key: &str) -> FieldRoles {
    match key {
        "value" => FieldRoles::VALUE | FieldRoles::DESCRIPTION,
        "title" => FieldRoles::TITLE | FieldRoles::FREE_TEXT | FieldRoles::DESCRIPTION,
        "comment" => FieldRoles::FREE_TEXT | FieldRoles::COMMENT,
        "modified" => FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::MODIFIED,
        "first_seen" => FieldRoles::TIME | FieldRoles::VOCABULARY | FieldRoles::FIRST_SEEN,
        "last_seen" => FieldRoles::TIME | FieldRoles::VOCABULARY | FieldRoles::LAST_SEEN,
        _ => FieldRoles::STRUCTURE | FieldRoles::VOCABULARY,
    }
}

/// Says what kind of information a field holds, by the top-level `property` of the STIX object that it lies in.
/// These roles tell policy what it may remove and search what to index: hiding the source removes each
/// `ATTRIBUTION`, while `STRUCTURE` stays even when a victim's details go. The first matching arm wins.
fn property_roles(unit: &Unit, property: &str, field: &Attribute) -> FieldRoles {
    let prose = FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::DESCRIPTION;
    let structure = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY;
    let type_name = unit.type_name.as_str();

    match property {
        "type" | "id" | "spec_version" | "object_marking_refs" | "granular_markings" => structure | identifier_roles(),
        "created" | "revoked" => structure,
        "modified" => structure | FieldRoles::MODIFIED,

        // Terms of use must stay with what they govern.
        _ if type_name == "marking-definition" => structure | FieldRoles::PUBLIC,

        "labels" if unit.kind == UnitKind::Tag => {
            FieldRoles::LABEL | FieldRoles::OBJECT_LABEL.when(type_name == OBJECT_LABEL) | FieldRoles::DESCRIPTION
        }

        // What a name is depends on the object: a file's is plain data, and a report's is free text.
        "name" | "aliases" if is_observable(type_name) => FieldRoles::PLAIN | FieldRoles::DESCRIPTION,
        "name" | "aliases" => match type_name {
            "report" | "grouping" | "incident" | "indicator" | "observed-data" => prose,
            // These names come from public catalogues.
            "attack-pattern" | "course-of-action" | "vulnerability" | "location" => FieldRoles::PLAIN,

            // A proper name, such as an actor's. If it is restricted, so is other text that repeats it.
            _ => FieldRoles::PLAIN | FieldRoles::NAME | FieldRoles::DESCRIPTION,
        },

        // Texts, and who wrote them.
        "description" => prose | FieldRoles::COMMENT,
        "content" => prose | FieldRoles::BODY,
        "abstract" | "explanation" | "objective" | "goals" | "contents" | "body" => prose,
        "authors" | "contact_information" => FieldRoles::ATTRIBUTION | FieldRoles::PROSE,
        "external_references" => {
            FieldRoles::ATTRIBUTION | FieldRoles::FREE_TEXT.when(field.last_key() == "description")
        }

        "first_seen" | "first_observed" | "start_time" => FieldRoles::TIME | FieldRoles::VOCABULARY,
        "last_seen" | "last_observed" | "stop_time" => FieldRoles::TIME | FieldRoles::VOCABULARY,
        "payload_bin" => FieldRoles::PLAIN | FieldRoles::ATTACHMENT,

        // The indicator values in these properties are extracted into separate units.
        "pattern" | "value" | "objects" => FieldRoles::PLAIN | FieldRoles::DESCRIPTION,
        "account_login" | "user_id" | "display_name" | "credential" | "path" | "command_line" => {
            FieldRoles::PLAIN | FieldRoles::PROSE | FieldRoles::NAME
        }

        // All others are judged by the form of their name. Custom properties and extensions have no role.
        _ if property.starts_with("x_") => FieldRoles::NONE,
        _ if property.ends_with("_ref") || property.ends_with("_refs") => FieldRoles::PLAIN | identifier_roles(),
        _ if property.ends_with("_types") || VOCABULARIES.contains(&property) => {
            FieldRoles::PLAIN | FieldRoles::VOCABULARY
        }
        "extensions" => FieldRoles::NONE,
        _ => FieldRoles::PLAIN.when(is_observable(type_name) || type_name == "location"),
    }
}

/// The roles of a field of the bundle itself, by the first and last keys of its path.
fn bundle_field_roles(outermost: &str, last: &str) -> FieldRoles {
    match (outermost, last) {
        (CREATOR, "name") => FieldRoles::ATTRIBUTION | FieldRoles::CREATOR_NAME | FieldRoles::PUBLIC,
        (CREATOR, _) => FieldRoles::ATTRIBUTION | FieldRoles::CREATOR_ID | identifier_roles(),
        ("type" | "id" | "spec_version", _) => FieldRoles::STRUCTURE | identifier_roles(),
        _ => FieldRoles::NONE,
    }
}

/// Properties whose values are picked from a list or written by a program.
#[rustfmt::skip] // A table.
const VOCABULARIES: [&str; 31] = [
    "architecture_execution_envs", "capabilities", "confidence", "context", "count", "defanged", "identity_class",
    "implementation_languages", "is_family", "kill_chain_phases", "lang", "number_observed", "opinion", "pattern_type",
    "pattern_version", "personal_motivations", "primary_motivation", "product", "published", "relationship_type",
    "resource_level", "result", "roles", "secondary_motivations", "sectors", "sophistication", "summary", "tool_version",
    "valid_from", "valid_until", "version",
];

const CUSTOM_PREFIX: &str = "x_";
const EXTENSIONS: &str = "extensions";
const TOP_LEVEL_EXTENSION: &str = "\"toplevel-property-extension\"";

/// ATT&CK, CAPEC, MISP, OpenCTI, Unit 42, the Cyber Threat Alliance, and our own.
const KNOWN_PREFIXES: [&str; 7] = ["x_mitre_", "x_capec_", "x_misp_", "x_opencti_", "x_panw_", "x_cta_", "x_cresset_"];

/// Properties of domain objects that have no role in the schema: STIX's, and those that OpenCTI writes without a prefix.
#[rustfmt::skip] // A table.
const OF_DOMAIN_OBJECTS: &[&str] = &[
    "action", "analysis_definition_version", "analysis_ended", "analysis_engine_version", "analysis_started", "configuration_version",
    "incident_type", "labels", "likelihood", "modules", "object_modified", "result_name", "severity", "source", "submitted",
];

/// The known properties of observables.
#[rustfmt::skip] // A table.
const OF_OBSERVABLES: &[&str] = &[
    "account_created", "account_expires", "account_first_login", "account_last_login", "account_login", "account_type",
    "additional_header_fields", "aliases", "atime", "body", "body_multipart", "can_escalate_privs", "command_line", "confidence",
    "content_type", "cpe", "created", "created_time", "credential", "credential_last_changed", "ctime", "cwd", "date",
    "decryption_key", "defanged", "description", "display_name", "dst_byte_count", "dst_packets", "dst_port",
    "encryption_algorithm", "end", "environment_variables", "external_references", "granular_markings", "hashes", "id", "ipfix",
    "is_active", "is_disabled", "is_hidden", "is_multipart", "is_privileged", "is_self_signed", "is_service_account", "issuer",
    "key", "labels", "lang", "languages", "magic_number_hex", "message_id", "mime_type", "modified", "modified_time", "mtime",
    "name", "name_enc", "number", "number_of_subkeys", "path", "path_enc", "payload_bin", "pid", "protocols", "received_lines",
    "revoked", "rir", "serial_number", "signature_algorithm", "size", "spec_version", "src_byte_count", "src_packets", "src_port",
    "start", "subject", "subject_public_key_algorithm", "subject_public_key_exponent", "subject_public_key_modulus", "swid", "type",
    "url", "user_id", "validity_not_after", "validity_not_before", "value", "values", "vendor", "version", "x509_v3_extensions",
];

/// Returns the positions of a unit's unknown fields. They stay at this hub, because platforms export private data
/// in them.
fn unknown_field_positions(unit: &Unit) -> Vec<usize> {
    let type_name = unit.type_name.as_str();
    let is_standard = is_domain_object(type_name) || is_observable(type_name);

    // A custom type has only custom properties, so its label covers them. The same applies to definitions.
    let is_custom_type = !is_standard && (unit.kind == UnitKind::Object || type_name.ends_with("-definition"));
    let declares_properties = || {
        unit.attributes.iter().any(|field| field.value == TOP_LEVEL_EXTENSION && keys(field).nth(1) == Some(EXTENSIONS))
    };
    if unit.marking.tlp == Tlp::Clear || is_custom_type || type_name == REFERENCE || declares_properties() {
        return Vec::new();
    }

    let fields = unit.attributes.iter().enumerate();
    fields.filter(|(_, field)| is_unknown_field(unit, field, is_standard)).map(|(position, _)| position).collect()
}

fn is_unknown_field(unit: &Unit, field: &Attribute, has_standard_type: bool) -> bool {
    if is_derived(field) {
        return false;
    }

    match (keys(field).next(), keys(field).nth(1)) {
        (Some(OBJECTS), Some(property)) => {
            let is_marked_apart = matches!(unit.type_name.as_str(), PROPERTY | CREATOR_PROPERTY);
            (!is_marked_apart && has_unknown_custom_key(field))
                || (has_standard_type && !is_known_property(unit, property, field))
        }
        // Members of the bundle.
        (Some("object_marking_refs" | "granular_markings"), _) => false,
        (Some(key), _) => unit.kind != UnitKind::Container && !has_known_prefix(key),
        (None, _) => false,
    }
}

/// Whether the path has an unknown `x_` key at any depth, outside extensions and well-known properties.
fn has_unknown_custom_key(field: &Attribute) -> bool {
    let first = keys(field).find(|key| *key == EXTENSIONS || key.starts_with(CUSTOM_PREFIX));
    first.is_some_and(|key| key != EXTENSIONS && !has_known_prefix(key))
}

fn has_known_prefix(key: &str) -> bool {
    KNOWN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Whether a property of a standard STIX type is known.
fn is_known_property(unit: &Unit, property: &str, field: &Attribute) -> bool {
    if property == EXTENSIONS || has_known_prefix(property) {
        true
    } else if is_observable(&unit.type_name) {
        OF_OBSERVABLES.contains(&property) || property.ends_with("_ref") || property.ends_with("_refs")
    } else {
        OF_DOMAIN_OBJECTS.contains(&property) || !property_roles(unit, property, field).is_empty()
    }
}
