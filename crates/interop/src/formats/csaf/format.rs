//! CSAF as a [`Format`]: the identity of an advisory, the meaning of its fields, and how it is cut into marked units.

use std::collections::BTreeMap;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind, ValueType};
use cresset_protocol::object::view::VerifiedView;
use jiff::Timestamp;
use serde_json::json;
use uuid::Uuid;

use super::labels::applies_to_whole_advisory;
use super::repair::{fill_defaults, repair_redacted_advisory};
use super::validate::parse_timestamp;
use super::{CsafVersion, Violation, is_csaf, labels, validate, write_labels};
use crate::formats::format::{
    Format, Loss, ParseError, ParsedObject, RebuildError, TransferScope, Warning, new_intelligence_object,
    split_json_sequence,
};
use crate::formats::intake::{Amendment, FileSample, IntakeContext, IntakeError, NormalisedDocument};
use crate::values::fields;
use crate::values::json::Step::{Index, Key};
use crate::values::json::{self, JsonError, Step, UnitSpec, Value, keys};
use crate::values::labelling::{LabelCollector, StatedHandling};

/// Maximum size of an advisory, which is validated in memory. CSAF 2.0 recommends 15 MB, and 2.1 recommends 50 MB.
pub const DOCUMENT_BYTES_MAX: usize = 64 << 20;
const LISTED_MAX: usize = 12;

/// CSAF 2.0 and 2.1. A document is one advisory, or several one after another.
#[derive(Clone, Copy, Debug, Default)]
pub struct CsafFormat;

impl Format for CsafFormat {
    fn media_type(&self) -> &'static str {
        CSAF_MEDIA_TYPE
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn schema(&self) -> &dyn Schema {
        self
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        sample.json().is_some_and(is_csaf)
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn waits_for_embargo(&self) -> bool {
        true
    }

    fn speaks_for_document(&self, unit: &Unit) -> bool {
        let member = |key: &str| unit.attributes.iter().find(|field| keys(field).eq(["document", "notes", key]));
        applies_to_whole_advisory(|key| fields::text(member(key)?))
    }

    fn normalise(&self, text: Vec<u8>, _: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        let invalid_json = |error: JsonError| {
            IntakeError::new(format!("invalid JSON: {}", error.fault), "export the advisory again")
                .with_position(&text, error.offset)
        };

        let mut count = 0;
        for document in json::parse_sequence(&text).map_err(invalid_json)? {
            let raw = document.map_err(invalid_json)?.raw;
            if raw.len() > DOCUMENT_BYTES_MAX {
                let cause = format!("the advisory has {} bytes, and the limit is {DOCUMENT_BYTES_MAX}", raw.len());
                return Err(IntakeError::new(cause, "split it by product or vulnerability"));
            }
            refuse_violations(&validate(&json::parse(raw.as_bytes()).map_err(invalid_json)?))?;
            count += 1;
        }

        if count == 0 {
            return Err(IntakeError::new("the file is empty", "export the advisory again"));
        }
        Ok(NormalisedDocument { document: text, ..Default::default() })
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        let unreadable = |error: ParseError| IntakeError::new(error.to_string(), "export the advisory again");
        let mut amended = Vec::with_capacity(document.len());
        let advisories = json::parse_sequence(&document).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        for (advisory, amendment) in advisories.map_err(|error| unreadable(error.into()))?.iter().zip(amendments) {
            let head = Advisory::read(advisory).map_err(unreadable)?;
            match amendment.label {
                Some(tlp) => amended.extend(add_tlp_label(advisory, head.standard, tlp)?),
                None => amended.extend(advisory.raw.as_bytes()),
            }
            amended.push(b'\n');
        }
        Ok(amended)
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        json::parse_sequence(native)?.map(|document| parse_advisory(&document?)).collect()
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        split_json_sequence(native)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let document = json::rebuild(view.units())?;
        // The notice that an advisory is superseded has no fields.
        let is_advisory = document.contains(&["document", "csaf_version"].map(|key| PathStep::Key(key.into())));
        let text = document.finish_or_empty();
        Ok(if is_advisory && !view.is_full() && text.len() <= DOCUMENT_BYTES_MAX {
            repair_redacted_advisory(text, view)
        } else {
            text
        })
    }

    fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        json::rebuild(view.units()).map(drop)
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        json::generalised_losses(view.units())
    }
}

/// Turns violations into an error that lists the first violation of each test before any repeats.
fn refuse_violations(violations: &[Violation]) -> Result<(), IntakeError> {
    if violations.is_empty() {
        return Ok(());
    }

    let mut counts = BTreeMap::new();
    let mut ranked = Vec::new();
    for violation in violations {
        let repeats = counts.entry(violation.test).or_insert(0);
        ranked.push((*repeats, violation));
        *repeats += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);

    let mut listed: Vec<String> = ranked.iter().take(LISTED_MAX).map(|(_, violation)| violation.to_string()).collect();
    if violations.len() > LISTED_MAX {
        listed.push(format!("and {} more", violations.len() - LISTED_MAX));
    }
    let hint = "correct it at the source; the tests are those of section 6.1 of the CSAF standard";
    Err(IntakeError::new(format!("invalid CSAF: {}", listed.join("; ")), hint))
}

/// Adds a TLP label to an advisory that has none.
fn add_tlp_label(advisory: &Value<'_>, standard: CsafVersion, tlp: Tlp) -> Result<Vec<u8>, IntakeError> {
    let mut document: serde_json::Value = serde_json::from_str(advisory.raw)
        .map_err(|error| IntakeError::new(error.to_string(), "state the label in document.distribution"))?;

    let label = write_labels(&Marking::new(tlp), standard).labels.tlp;
    // CSAF 2.0 has no AMBER+STRICT label, so it is written to `distribution.text`.
    let is_strict = tlp == Tlp::AmberStrict && standard == CsafVersion::V2_0;
    let label = if is_strict { "AMBER" } else { label };
    fill_defaults(&mut document, json!({ "document": { "distribution": { "tlp": { "label": label } } } }));

    let distribution = document.pointer_mut("/document/distribution").and_then(serde_json::Value::as_object_mut);
    if is_strict && let Some(distribution) = distribution {
        let terms = distribution.get("text").and_then(serde_json::Value::as_str).unwrap_or_default();
        distribution.insert("text".to_owned(), format!("{}\n{terms}", tlp.label()).trim_end().into());
    }
    Ok(document.to_string().into_bytes())
}

impl Schema for CsafFormat {
    /// Says what kind of information a field of a CSAF advisory holds, judging by its JSON path. These roles let
    /// the rest of the hub work without knowing CSAF: search indexes a `VALUE`, hiding the source removes each
    /// `ATTRIBUTION`, and the detectors of personal data skip what is `PUBLIC`. The first matching arm wins.
    fn roles(&self, unit: &Unit, field: &Attribute) -> FieldRoles {
        let path: Vec<&str> = keys(field).collect();

        // Identifiers and versions can look like addresses and telephone numbers, so detectors must skip them.
        let fixed = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC;
        let name = FieldRoles::PLAIN | FieldRoles::PUBLIC;
        let prose = FieldRoles::FREE_TEXT | FieldRoles::PROSE;
        let source = FieldRoles::ATTRIBUTION | FieldRoles::PUBLIC;

        match path.as_slice() {
            // An extension can contain anything, so it is removed whenever policy strips free text, sources or times.
            _ if path.contains(&"x_extensions") => FieldRoles::FREE_TEXT | FieldRoles::ATTRIBUTION | FieldRoles::TIME,
            _ if path.iter().any(|key| key.starts_with("x_") && *key != "x_generic_uris") => FieldRoles::NONE,

            // The advisory's metadata.
            ["document", "title"] => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            ["document", "publisher", "name"] => source | FieldRoles::CREATOR_NAME,
            ["document", "publisher", "namespace"] => source | FieldRoles::CREATOR_ID,
            ["document", "publisher", ..] | ["document", "tracking", "generator" | "aliases", ..] => source,
            ["document", "tracking", "id"] => source | FieldRoles::VALUE,
            ["document", "tracking", "current_release_date"] => fixed | FieldRoles::MODIFIED,
            ["document", "distribution", ..] => fixed,
            [.., "acknowledgments", _] => FieldRoles::ATTRIBUTION | FieldRoles::DESCRIPTION,

            // Vulnerabilities and products.
            ["vulnerabilities", "cve"] => FieldRoles::VALUE | FieldRoles::PUBLIC,
            ["vulnerabilities", "discovery_date"] | [.., "exploitation_date"] => FieldRoles::TIME | FieldRoles::PUBLIC,
            ["product_tree", .., "name"] if unit.type_name == "host" => FieldRoles::PLAIN | FieldRoles::DESCRIPTION,
            ["product_tree", .., "name" | "cpe" | "purl" | "purls"] => {
                name | FieldRoles::VALUE.when(unit.kind == UnitKind::Attribute)
            }
            [.., "cwe" | "cwes" | "cvss_v2" | "cvss_v3" | "cvss_v4" | "epss" | "aggregate_severity", _] => fixed,
            [.., "ssvc_v2", _] | [.., "ssvc_v2", _, _] | [.., "ssvc_v2", _, _, _] => name,
            [.., "product_status" | "ids" | "file_hashes" | "hashes" | "x_generic_uris", _] => name,

            // Keys that mean the same wherever they occur.
            [.., "text" | "details"] => prose | FieldRoles::BODY,
            [.., "title" | "summary" | "audience" | "entitlements" | "contact"] => prose,
            [.., "url" | "source"] => FieldRoles::PLAIN | FieldRoles::DESCRIPTION,
            [.., last] if PRODUCT_KEYS.contains(last) => name,
            [.., last] if FIXED_KEYS.contains(last) => fixed,

            // An unknown field could contain anything, so it stays within the hub's own organisation.
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        (unit.kind == UnitKind::Attribute).then_some(ValueType::of(ValueKind::Other))
    }

    /// Always false: an advisory lists vulnerable products, not indicators to block.
    fn is_for_detection(&self, _: &Unit) -> bool {
        false
    }
}

#[rustfmt::skip] // A table.
const PRODUCT_KEYS: [&str; 13] = [
    "beginning_product_reference", "group_id", "group_ids", "model_numbers", "next_product_reference", "product_id",
    "product_ids", "product_reference", "products", "relates_to_product_reference", "sbom_urls", "serial_numbers", "skus",
];

#[rustfmt::skip] // A table.
const FIXED_KEYS: [&str; 17] = [
    "$schema", "category", "csaf_version", "date", "disclosure_date", "initial_release_date", "label", "lang",
    "legacy_version", "license_expression", "number", "party", "qualitative_severity_rating", "release_date",
    "source_lang", "status", "version",
];

/// The metadata of an advisory, from its `document` member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advisory {
    pub standard: CsafVersion,
    /// `publisher.namespace`.
    pub namespace: String,
    /// `tracking.id`.
    pub id: String,
    pub title: String,
    /// `tracking.initial_release_date`.
    pub published: Timestamp,
    /// The year of `published` as written, which names the advisory's directory at a provider.
    pub year: String,
    /// `tracking.current_release_date`.
    pub updated: Timestamp,
    /// The object version, derived from the revision history.
    pub version: ObjectVersion,
}

impl Advisory {
    /// Reads the metadata of a CSAF document.
    ///
    /// # Errors
    /// Fails if the document lacks a publisher, an ID or release dates.
    pub fn read(document: &Value<'_>) -> Result<Self, ParseError> {
        let reason = "it lacks a publisher's namespace, a tracking ID or a release date";
        document
            .get("document")
            .and_then(Self::parse_document_metadata)
            .ok_or(ParseError::NotThisFormat { format: "CSAF", reason })
    }

    fn parse_document_metadata(head: &Value<'_>) -> Option<Self> {
        let text = |parent: &Value<'_>, key: &str| parent.text_at(key).map(String::from);
        let tracking = head.get("tracking")?;
        let published = text(tracking, "initial_release_date")?;
        let updated = parse_timestamp(&text(tracking, "current_release_date")?)?;

        let revisions = tracking.get("revision_history")?.members();
        let revisions: Vec<_> = revisions.filter_map(|revision| parse_timestamp(&text(&revision, "date")?)).collect();
        let latest = revisions.iter().copied().fold(updated, Timestamp::max);
        // Revisions may share a date. Each uses two version numbers, leaving one for the notice that it is superseded.
        let version = u64::try_from(latest.as_second()).unwrap_or(0) + 2 * (revisions.len() as u64).saturating_sub(1);

        Some(Self {
            standard: if text(head, "csaf_version")? == "2.1" { CsafVersion::V2_1 } else { CsafVersion::V2_0 },
            namespace: text(head.get("publisher")?, "namespace")?,
            id: text(tracking, "id")?,
            title: text(head, "title")?,
            published: parse_timestamp(&published)?,
            year: published.get(..4)?.to_owned(),
            updated,
            version: ObjectVersion(version),
        })
    }

    /// The object UUID. CSAF makes the pair of namespace and ID unique, so every hub derives the same UUID.
    pub fn uuid(&self) -> ObjectUuid {
        derive_uuid(&format!("csaf:advisory\n{}\n{}", self.namespace, self.id))
    }
}

/// The name of the file for a tracking ID, without `.json` (CSAF 2.0, section 5.1).
pub fn file_name(id: &str) -> String {
    let mut name = String::new();
    for c in id.to_lowercase().chars() {
        if matches!(c, '+' | '-' | 'a'..='z' | '0'..='9') {
            name.push(c);
        } else if !name.ends_with('_') {
            name.push('_');
        }
    }
    name
}

/// The UUID of the tracking ID's unit, derived from its [`file_name`] so that the index can look up the file.
pub fn file_uuid(name: &str) -> ObjectUuid {
    derive_uuid(&format!("csaf:file\n{name}"))
}

fn derive_uuid(name: &str) -> ObjectUuid {
    ObjectUuid(Uuid::new_v5(&Uuid::NAMESPACE_URL, name.as_bytes()).into_bytes())
}

/// Maximum number of parts for which label warnings are reported.
const WARNED_PARTS_MAX: usize = 50;

/// The media type of advisories.
pub const CSAF_MEDIA_TYPE: &str = "application/csaf+json";

/// The unit type of a list's items, if they can be withheld individually.
fn withholdable_item_type(list: &str) -> Option<&'static str> {
    Some(match list {
        "acknowledgments" => "acknowledgment",
        "first_known_exploitation_dates" => "exploitation",
        "flags" => "flag",
        "ids" => "id",
        "involvements" => "involvement",
        "metrics" | "scores" => "score",
        "notes" => "note",
        "references" => "reference",
        "remediations" => "remediation",
        "threats" => "threat",
        _ => return None,
    })
}

/// Whether labels in this member are excluded from its parent's marking.
fn is_labelled_separately(key: &str) -> bool {
    withholdable_item_type(key).is_some() || matches!(key, "vulnerabilities" | "distribution" | "revision_history")
}

/// Cuts an advisory into units, each with its own marking, and returns them as one object.
fn parse_advisory(document: &Value<'_>) -> Result<ParsedObject, ParseError> {
    let advisory = Advisory::read(document)?;
    let mut warnings = Vec::new();

    // All parts refer to the metadata and the product tree, so a label there applies to the whole advisory.
    let distribution = document.get("document").map_or_default(|head| labels::read_distribution(head, &mut warnings));
    let handling = add_labels_from_texts(document, &distribution, "advisory", &mut warnings);
    let marking = handling.to_marking()?;

    let container = UnitSpec::new(UnitKind::Container, "advisory", marking.clone()).with_uuid(advisory.uuid());
    let mut rules =
        UnitRules { tracking_id: &advisory.id, handling: &handling, marking: &marking, warnings: BTreeMap::new() };
    let units = json::cut(document, container, |path, value| rules.unit_for_advisory_path(path, value))?;
    warnings.extend(rules.warnings.into_values().flatten());

    let mut object = new_intelligence_object(
        CSAF_MEDIA_TYPE,
        advisory.uuid(),
        advisory.version,
        marking,
        units,
        document.raw.as_bytes(),
    );
    object.source = Some(advisory.namespace);
    Ok(ParsedObject { object, warnings })
}

/// Decides which values of one advisory become units, and how they are marked.
struct UnitRules<'a> {
    tracking_id: &'a str,
    /// The labels of the whole advisory.
    handling: &'a StatedHandling,
    /// The marking that results from `handling`.
    marking: &'a Marking,
    /// Keyed by location, because `json::cut` may call the rule twice for one value.
    warnings: BTreeMap<String, Vec<Warning>>,
}

impl UnitRules<'_> {
    /// Decides where to cut a CSAF advisory into units, the parts that can be shared or withheld separately. For
    /// example, each note becomes a unit, so that one marked TLP:RED can be left out while the rest is shared.
    /// Returns the unit that the JSON value at `path` becomes, or `None` if the value stays in its parent's unit.
    fn unit_for_advisory_path(&mut self, path: &[Step<'_>], value: &Value<'_>) -> Result<Option<UnitSpec>, ParseError> {
        let unit = match path {
            // Parts with free text, in which the author may have written a stricter label.
            [Key("document"), Key("tracking"), Key("revision_history"), Index(_), Key("summary")] => {
                UnitSpec::new(UnitKind::Other, "revision", self.read_part_marking(path, value)?)
            }
            [Key("document"), Key(list), Index(_)] | [Key("vulnerabilities"), Index(_), Key(list), Index(_)] => {
                let Some(type_name) = withholdable_item_type(list) else { return Ok(None) };
                UnitSpec::new(UnitKind::Other, type_name, self.read_part_marking(path, value)?)
            }
            [Key("vulnerabilities"), Index(_)] => {
                UnitSpec::new(UnitKind::Object, "finding", self.read_part_marking(path, value)?)
            }

            // Parts without labels of their own.
            [Key("document"), Key("tracking"), Key("id")] => {
                let uuid = file_uuid(&file_name(self.tracking_id));
                self.new_unit(UnitKind::Attribute, "advisory-id").with_uuid(uuid)
            }
            [Key("vulnerabilities"), Index(_), Key("cve")] => self.new_unit(UnitKind::Attribute, "vulnerability"),
            [Key("vulnerabilities"), Index(_), Key("product_status"), Key(_)] => {
                self.new_unit(UnitKind::Other, "status")
            }
            [Key("product_tree"), inner_path @ ..] => {
                let Some((kind, type_name)) = classify_product_tree_value(inner_path, value) else { return Ok(None) };
                self.new_unit(kind, type_name)
            }

            // What remains of these two stays in the container, the unit for the advisory as a whole.
            [Key("document" | "vulnerabilities")] => return Ok(None),
            // Keep `$schema` out of the container unit, so that detectors can withhold single fields of `document`.
            [Key(_)] => self.new_unit(UnitKind::Other, "member"),
            _ => return Ok(None),
        };
        Ok(Some(unit))
    }

    /// A unit with the advisory's marking.
    fn new_unit(&self, kind: UnitKind, type_name: &str) -> UnitSpec {
        UnitSpec::new(kind, type_name, self.marking.clone())
    }

    /// The advisory's marking, restricted by the labels in the texts of one part.
    fn read_part_marking(&mut self, path: &[Step<'_>], part: &Value<'_>) -> Result<Marking, ParseError> {
        let place = format!("part ({})", format_json_pointer(path));
        let mut warnings = Vec::new();
        let part_marking = add_labels_from_texts(part, self.handling, &place, &mut warnings).to_marking()?;
        if !warnings.is_empty() && self.warnings.len() < WARNED_PARTS_MAX {
            self.warnings.insert(place, warnings);
        }

        // Merging lets units with equal markings share one allocation.
        Ok(self.marking.merge(&part_marking))
    }
}

/// Names, CPEs and package URLs are attributes, so that search finds them.
fn classify_product_tree_value(path: &[Step<'_>], value: &Value<'_>) -> Option<(UnitKind, &'static str)> {
    Some(match path {
        [] => (UnitKind::Other, "product-tree"),
        [.., Key("branches"), Index(_)] => match value.text_at("category").as_deref() {
            Some("vendor") => (UnitKind::Attribute, "vendor"),
            Some("product_family" | "product_name") => (UnitKind::Attribute, "product"),
            Some("host_name") => (UnitKind::Object, "host"),
            _ => (UnitKind::Object, "branch"),
        },
        [.., Key("product" | "full_product_name")] | [Key("full_product_names"), Index(_)] => {
            (UnitKind::Attribute, "product")
        }
        [.., Key("cpe")] => (UnitKind::Attribute, "cpe"),
        [.., Key("purl")] | [.., Key("purls"), Index(_)] => (UnitKind::Attribute, "purl"),
        [Key("product_groups"), Index(_)] => (UnitKind::Object, "product-group"),
        [Key("relationships" | "product_paths"), Index(_)] => (UnitKind::Object, "relationship"),
        _ => return None,
    })
}

fn add_labels_from_texts(
    value: &Value<'_>,
    around: &StatedHandling,
    place: &str,
    warnings: &mut Vec<Warning>,
) -> StatedHandling {
    let mut reading = LabelCollector::new(place, warnings);
    labels::collect_restrictions_from_texts(
        value,
        is_labelled_separately,
        around.tlp.max(around.floor).unwrap_or(Tlp::Clear),
        &mut reading,
    );
    around.merge(&reading.finish())
}

fn format_json_pointer(path: &[Step<'_>]) -> String {
    let step = |step: &Step<'_>| match step {
        Key(key) => format!("/{key}"),
        Index(index) => format!("/{index}"),
    };
    path.iter().map(step).collect()
}
