//! Cuts an advisory into units, and marks each.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::advisory::{Advisory, file_name, file_uuid};
use super::labels;
use crate::formats::format::{ParseError, ParsedObject, Warning, new_intelligence_object};
use crate::values::json::Step::{Index, Key};
use crate::values::json::{self, Step, UnitSpec, Value};
use crate::values::labelling::{LabelCollector, StatedHandling};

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
pub(super) fn parse_advisory(document: &Value<'_>) -> Result<ParsedObject, ParseError> {
    let advisory = Advisory::read(document)?;
    let mut warnings = Vec::new();

    // All parts refer to the metadata and the product tree, so a label there applies to the whole advisory.
    let distribution =
        document.get("document").map(|head| labels::read_distribution(head, &mut warnings)).unwrap_or_default();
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
