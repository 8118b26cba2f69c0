//! Cuts an advisory into units, and marks each.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::advisory::{Advisory, file_name, file_uuid};
use super::labels;
use crate::format::{ParseError, ParsedObject, Warning, new_object};
use crate::json::Step::{Index, Key};
use crate::json::{self, Step, UnitSpec, Value};
use crate::labelling::{LabelCollector, StatedHandling};

/// Maximum number of parts for which label warnings are reported.
const WARNED_PARTS_MAX: usize = 50;

/// The media type of advisories.
pub const CSAF_MEDIA_TYPE: &str = "application/csaf+json";

/// The unit type of a list's items, if they can be withheld individually.
fn item_type(list: &str) -> Option<&'static str> {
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
fn is_apart(key: &str) -> bool {
    item_type(key).is_some() || matches!(key, "vulnerabilities" | "distribution" | "revision_history")
}

pub(super) fn parse(document: &Value<'_>) -> Result<ParsedObject, ParseError> {
    let advisory = Advisory::read(document)?;
    let mut warnings = Vec::new();
    let stated = document.get("document").map(|head| labels::stated(head, &mut warnings)).unwrap_or_default();
    // All parts refer to the metadata and the product tree, so a label there applies to the whole advisory.
    let stated = with_labels_in(document, &stated, "advisory", &mut warnings);
    let marking = stated.marking()?;

    // Keyed by location, because `json::cut` may call the rule twice for one value.
    let mut of_parts: BTreeMap<String, Vec<Warning>> = BTreeMap::new();
    let mut labelled = |path: &[Step<'_>], value: &Value<'_>| -> Result<Marking, ParseError> {
        let place = format!("part ({})", pointer(path));
        let mut found = Vec::new();
        let own = with_labels_in(value, &stated, &place, &mut found).marking()?;
        if !found.is_empty() && of_parts.len() < WARNED_PARTS_MAX {
            of_parts.insert(place, found);
        }
        // Merging lets units with equal markings share one allocation.
        Ok(marking.merge(&own))
    };
    let container = UnitSpec::new(UnitKind::Container, "advisory", marking.clone()).with_uuid(advisory.uuid());
    let units = json::cut(document, container, |path, value| {
        let plain = |kind, type_name: &str| UnitSpec::new(kind, type_name, marking.clone());
        Ok(match path {
            [Key("document"), Key("tracking"), Key("id")] => {
                Some(plain(UnitKind::Attribute, "advisory-id").with_uuid(file_uuid(&file_name(&advisory.id))))
            }
            [Key("document"), Key("tracking"), Key("revision_history"), Index(_), Key("summary")] => {
                Some(UnitSpec::new(UnitKind::Other, "revision", labelled(path, value)?))
            }
            [Key("document"), Key(list), Index(_)] | [Key("vulnerabilities"), Index(_), Key(list), Index(_)] => {
                let part = |name| Ok::<_, ParseError>(UnitSpec::new(UnitKind::Other, name, labelled(path, value)?));
                item_type(list).map(part).transpose()?
            }
            [Key("vulnerabilities"), Index(_)] => {
                Some(UnitSpec::new(UnitKind::Object, "finding", labelled(path, value)?))
            }
            [Key("vulnerabilities"), Index(_), Key("cve")] => Some(plain(UnitKind::Attribute, "vulnerability")),
            [Key("vulnerabilities"), Index(_), Key("product_status"), Key(_)] => Some(plain(UnitKind::Other, "status")),
            [Key("product_tree"), inside @ ..] => in_product_tree(inside, value).map(|(kind, name)| plain(kind, name)),
            [Key("document" | "vulnerabilities")] => None,
            // Keep `$schema` out of the container unit, so that detectors can withhold single fields of `document`.
            [Key(_)] => Some(plain(UnitKind::Other, "member")),
            _ => None,
        })
    })?;
    warnings.extend(of_parts.into_values().flatten());
    let mut object =
        new_object(CSAF_MEDIA_TYPE, advisory.uuid(), advisory.version, marking, units, document.raw.as_bytes());
    object.source = Some(advisory.namespace);
    Ok(ParsedObject { object, warnings })
}

/// Names, CPEs and package URLs are attributes, so that search finds them.
fn in_product_tree(path: &[Step<'_>], value: &Value<'_>) -> Option<(UnitKind, &'static str)> {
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

fn with_labels_in(
    value: &Value<'_>,
    around: &StatedHandling,
    place: &str,
    warnings: &mut Vec<Warning>,
) -> StatedHandling {
    let mut reading = LabelCollector::new(place, warnings);
    labels::read_texts(value, is_apart, around.tlp.max(around.floor).unwrap_or(Tlp::Clear), &mut reading);
    around.and(&reading.finish())
}

fn pointer(path: &[Step<'_>]) -> String {
    let step = |step: &Step<'_>| match step {
        Key(key) => format!("/{key}"),
        Index(index) => format!("/{index}"),
    };
    path.iter().map(step).collect()
}
