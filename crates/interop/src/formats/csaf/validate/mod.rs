//! Validation of CSAF 2.0 and 2.1: the structure that the JSON schemas demand, then the mandatory tests of section 6.1.
//!
//! Tests that need a registry not shipped with the hub are partial or absent: see `protocol-spec/04-object.md`.

mod cvss;
mod document;
mod products;
mod profiles;
mod report;
mod shape;
mod syntax;
mod vulnerabilities;

use self::report::{LocatedValue, ValidationReport};
use super::CsafVersion;
use crate::values::json::Value;
pub use report::{SCHEMA, Violation};
pub(super) use syntax::parse_timestamp;

/// Validates a document from [`json::parse`](crate::json::parse). Returns its violations, schema violations first.
pub fn validate(document: &Value<'_>) -> Vec<Violation> {
    let root = LocatedValue::root(document);
    let version =
        if root.text_at_equals("document/csaf_version", "2.1") { CsafVersion::V2_1 } else { CsafVersion::V2_0 };
    let mut report = ValidationReport { version, violations: Vec::new() };
    shape::ROOT.check(SCHEMA, &root, &mut report);
    let tree = products::ProductGroups::validate_tree_and_collect_groups(&root, &mut report);
    document::run_mandatory_document_tests(&root, &mut report);
    let released = document::validate_and_get_release_time(&root, &mut report);
    vulnerabilities::run_mandatory_vulnerability_tests(&root, &tree, released, &mut report);
    profiles::check_profile_requirements(&root, &tree, &mut report);
    report.add_violation_unless(
        !tree.exceeds_expansion_limit(),
        "limit",
        &root,
        "its product groups expand to too many products",
    );
    report.violations
}
