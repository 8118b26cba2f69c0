//! Validation of CSAF 2.0 and 2.1: the structure that the JSON schemas demand, then the mandatory tests of section 6.1.
//!
//! Tests that need a registry not shipped with the hub are partial or absent: see `protocol-spec/04-object.md`.

mod products;
mod report;
mod shape;
mod vulnerabilities;

use std::collections::HashSet;

use jiff::Timestamp;
use language_tags::LanguageTag;
use semver::{BuildMetadata, Prerelease, Version};

use self::products::{ProductGroups, ProductIds};
use self::report::{LocatedValue, ValidationReport};
use super::CsafVersion;
use crate::values::json::Value;

pub use self::report::{SCHEMA, Violation};
pub(super) use self::shape::parse_timestamp;

/// Validates a document from [`json::parse`](crate::json::parse). Returns its violations, schema violations first.
pub fn validate(document: &Value<'_>) -> Vec<Violation> {
    let root = LocatedValue::root(document);
    let version =
        if root.text_at_equals("document/csaf_version", "2.1") { CsafVersion::V2_1 } else { CsafVersion::V2_0 };
    let mut report = ValidationReport { version, violations: Vec::new() };
    shape::ROOT.check(SCHEMA, &root, &mut report);
    let tree = ProductGroups::validate_tree_and_collect_groups(&root, &mut report);
    run_mandatory_document_tests(&root, &mut report);
    let released = validate_and_get_release_time(&root, &mut report);
    vulnerabilities::run_mandatory_vulnerability_tests(&root, &tree, released, &mut report);
    check_profile_requirements(&root, &tree, &mut report);
    report.add_violation_unless(
        !tree.exceeds_expansion_limit(),
        "limit",
        &root,
        "its product groups expand to too many products",
    );
    report.violations
}

/// Categories of the profiles, without `csaf_`. CSAF 2.0 has the first four.
const PROFILES: [&str; 7] = [
    "informational_advisory",
    "security_advisory",
    "security_incident_response",
    "vex",
    "deprecated_security_advisory",
    "superseded",
    "withdrawn",
];

/// Runs the mandatory CSAF tests of the document's languages, category, sharing group and licence.
fn run_mandatory_document_tests(root: &LocatedValue<'_>, report: &mut ValidationReport) {
    let Some(document) = root.get("document") else { return };

    check_languages(&document, report);
    if let Some(category) = document.get("category") {
        check_category_name_not_reserved(&category, report);
    }

    if report.is_csaf_2_1() {
        if let Some(group) = document.get("distribution/sharing_group") {
            check_sharing_group(&document, &group, report);
        }
        for licence in document.find_all("license_expression") {
            let is_valid = shape::is_licence_expression(&licence.text());
            report.add_violation_unless(is_valid, "6.1.54", &licence, "invalid SPDX licence expression");
        }
    }
}

/// Checks that the language tags are registered, and that a translation states a different source language.
fn check_languages(document: &LocatedValue<'_>, report: &mut ValidationReport) {
    for language in [document.get("lang"), document.get("source_lang")].iter().flatten() {
        let exists = LanguageTag::parse(&language.text()).is_ok_and(|tag| tag.is_valid());
        report.add_violation_unless(exists, "6.1.12", language, "this language tag is not registered");
    }

    if let Some(source) = document.get("source_lang") {
        let is_same = source.text().eq_ignore_ascii_case(&document.text_at("lang"));
        report.add_violation_unless(!is_same, "6.1.28", &source, "equals the language of the document");
    } else {
        let is_translator = document.text_at_equals("publisher/category", "translator");
        report.add_violation_unless(!is_translator, "6.1.15", document, "a translator must state `source_lang`");
    }
}

fn check_category_name_not_reserved(category: &LocatedValue<'_>, report: &mut ValidationReport) {
    let text = category.text();
    let profiles = || PROFILES.iter().take(if report.is_csaf_2_1() { PROFILES.len() } else { 4 });
    if text.strip_prefix("csaf_").is_some_and(|name| name == "base" || profiles().any(|it| *it == name)) {
        return;
    }

    let letters = |text: &str| text.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    let name = letters(&text);
    let is_reserved = text.to_lowercase().starts_with("csaf_")
        || profiles().any(|profile| letters(profile) == name.strip_prefix("csaf").unwrap_or(&name));
    report.add_violation_unless(!is_reserved, "6.1.26", category, "this name is reserved for a profile");
}

/// Checks that an advisory's sharing group, which says who may receive it, fits its TLP label and has the right
/// name. Each violation is reported under the number of its test in the CSAF standard.
fn check_sharing_group(document: &LocatedValue<'_>, group: &LocatedValue<'_>, report: &mut ValidationReport) {
    // CSAF reserves two ids: the UUID of all `f` (Max UUID) means everybody, and that of all zeros means nobody.
    let consists_of = |digit: char| group.text_at("id").chars().all(|c| c == digit || c == '-');
    let is_public = consists_of('f');
    let is_nobody = consists_of('0');
    let is_clear = document.text_at_equals("distribution/tlp/label", "CLEAR");

    // Only a public advisory (TLP:CLEAR) may be addressed to everybody.
    report.add_violation_unless(
        is_clear || !is_public,
        "6.1.38",
        group,
        "the public sharing group (Max UUID) requires TLP:CLEAR",
    );

    // Conversely, a public advisory must be addressed to everybody, though its draft may be addressed to nobody.
    let fits_clear = is_public || is_nobody && document.text_at_equals("tracking/status", "draft");
    report.add_violation_unless(
        !is_clear || fits_clear,
        "6.1.39",
        group,
        "TLP:CLEAR requires the public sharing group (Max UUID)",
    );

    // Each reserved id has a reserved name.
    for (name, has_id) in [("Public", is_public), ("No sharing allowed", is_nobody)] {
        match (has_id, group.text_at_equals("name", name)) {
            (false, true) => report.add_violation("6.1.40", group, format!("the name `{name}` is reserved")),
            (true, false) => report.add_violation("6.1.41", group, format!("this group must have the name `{name}`")),
            _ => {}
        }
    }
}

/// Parses a version. An integer becomes the major version, and build metadata is ignored.
fn parse_version(node: &LocatedValue<'_>) -> Option<Version> {
    let text = node.text();
    let version = text.parse().map(|major| Version::new(major, 0, 0)).or_else(|_| Version::parse(&text)).ok()?;
    Some(Version { build: BuildMetadata::EMPTY, ..version })
}

/// Checks that a CSAF advisory's version, status and revision history agree, and adds violations to `report`.
/// Returns the time of the newest revision, against which other dates in the advisory are checked. Returns `None`
/// for a draft, which has not been released, or if a member is unreadable.
fn validate_and_get_release_time(root: &LocatedValue<'_>, report: &mut ValidationReport) -> Option<Timestamp> {
    let tracking = root.get("document/tracking")?;
    let document_version = tracking.get("version")?;
    let is_draft = tracking.text_at_equals("status", "draft");
    let mut current = parse_version(&document_version)?;

    // Only a draft may have version 0 or a pre-release version.
    let status = tracking.get("status")?;
    let is_released = current.major > 0 && current.pre.is_empty();
    report.add_violation_unless(is_draft || is_released, "6.1.17", &status, "this version needs the status draft");
    let is_allowed = is_draft || current.pre.is_empty();
    report.add_violation_unless(is_allowed, "6.1.20", &document_version, "only a draft may have a pre-release version");

    // Revision numbers must rise with their dates.
    let mut history = check_and_sort_revisions(&tracking, &document_version, report)?;
    check_history_order(&history, report);

    // The document's version must be that of its newest revision (CSAF test 6.1.16). A draft may be a pre-release
    // of it, such as `2.0.0-rc1` for `2.0.0`, so that suffix is ignored.
    let mut newest = history.pop()?;
    if is_draft {
        current.pre = Prerelease::EMPTY;
        newest.number.pre = Prerelease::EMPTY;
    }
    report.add_violation_unless(
        current == newest.number,
        "6.1.16",
        &document_version,
        "differs from the number of the newest revision",
    );

    if is_draft { None } else { Some(newest.date) }
}

/// An entry of the revision history.
struct Revision<'a> {
    date: Timestamp,
    number: Version,
    /// Where the number stands in the document.
    node: LocatedValue<'a>,
}

/// Reads the revision history of a CSAF advisory, and reports each version number that the standard forbids.
/// Returns the revisions, oldest first, or `None` if a number or date is unreadable.
fn check_and_sort_revisions<'a>(
    tracking: &LocatedValue<'a>,
    document_version: &LocatedValue<'_>,
    report: &mut ValidationReport,
) -> Option<Vec<Revision<'a>>> {
    let is_draft = tracking.text_at_equals("status", "draft");

    let mut history = Vec::new();
    let mut seen = HashSet::new();
    for revision in tracking.find_all("revision_history/*") {
        let node = revision.get("number")?;
        let number = parse_version(&node)?;

        // Each test is named by its section of the CSAF standard.
        report.add_violation_unless(is_draft || number.major > 0, "6.1.18", &node, "only a draft may list version 0");
        report.add_violation_unless(number.pre.is_empty(), "6.1.19", &node, "a revision must not be a pre-release");
        report.add_violation_unless(seen.insert(node.text()), "6.1.22", &node, "this version is listed twice");

        // An advisory counts either `1`, `2` or `1.0.0`, `1.1.0` throughout. A dot tells the two schemes apart.
        let is_alike = node.text().contains('.') == document_version.text().contains('.');
        report.add_violation_unless(is_alike, "6.1.30", &node, "integer and semantic versions are mixed");

        let date = parse_timestamp(&revision.text_at("date"))?;
        history.push(Revision { date, number, node });
    }

    // Revisions of the same date are ordered by their numbers.
    history.sort_by(|one, other| (one.date, &one.number).cmp(&(other.date, &other.number)));
    Some(history)
}

/// Checks that the numbers rise with the dates, and skip no major version.
fn check_history_order(history: &[Revision<'_>], report: &mut ValidationReport) {
    let mut highest: Option<&Version> = None;
    for Revision { number, node, .. } in history {
        let is_ascending = highest.is_none_or(|highest| highest <= number);
        report.add_violation_unless(
            is_ascending,
            "6.1.14",
            node,
            "a revision with an earlier date has a higher number",
        );

        let next = highest.map_or(1, |highest| highest.major.saturating_add(1));
        if number.major > next {
            report.add_violation("6.1.21", node, format!("version {next} is missing before this revision"));
        }
        highest = highest.max(Some(number));
    }
}

/// Checks the requirements of the CSAF profile that the document's category names. Other categories have none.
fn check_profile_requirements<'a>(root: &LocatedValue<'a>, tree: &ProductGroups<'a>, report: &mut ValidationReport) {
    let Some(document) = root.get("document") else { return };
    let category = document.text_at("category");

    match &*category {
        "csaf_informational_advisory" => {
            check_notes_and_references(&document, report);
            forbid_member(root, "vulnerabilities", "6.1.27.3", report);
        }
        "csaf_security_incident_response" => check_notes_and_references(&document, report),
        "csaf_security_advisory" | "csaf_vex" => check_vulnerabilities(root, &category, tree, report),
        "csaf_deprecated_security_advisory" if report.is_csaf_2_1() => {
            check_vulnerabilities(root, &category, tree, report)
        }
        "csaf_withdrawn" | "csaf_superseded" if report.is_csaf_2_1() => {
            check_withdrawn_or_superseded(root, &document, report)
        }
        _ => {}
    }
}

/// Checks that a security advisory or VEX document has products and vulnerabilities, with notes and statuses.
fn check_vulnerabilities<'a>(
    root: &LocatedValue<'a>,
    category: &str,
    tree: &ProductGroups<'a>,
    report: &mut ValidationReport,
) {
    require_member(root, "product_tree", "6.1.27.4", report);
    require_member(root, "vulnerabilities", "6.1.27.11", report);

    for vulnerability in root.find_all("vulnerabilities/*") {
        require_member(&vulnerability, "notes", "6.1.27.5", report);
        if category == "csaf_vex" {
            check_vex(&vulnerability, tree, report);
        } else {
            require_member(&vulnerability, "product_status", "6.1.27.6", report);
        }
        if category == "csaf_security_advisory" && report.is_csaf_2_1() {
            require_member(&vulnerability, "product_status/known_affected", "6.1.27.12", report);
        }
    }
}

/// Checks that an informational advisory or an incident response explains itself and cites a source.
fn check_notes_and_references(document: &LocatedValue<'_>, report: &mut ValidationReport) {
    let categories = document.find_all("notes/*/category");
    let has_text = categories
        .iter()
        .any(|category| matches!(&*category.text(), "description" | "details" | "general" | "summary"));
    report.add_violation_unless(
        has_text,
        "6.1.27.1",
        document,
        "lacks a description, details, general or summary note",
    );

    let has_source =
        document.find_all("references/*").iter().any(|reference| !reference.text_at_equals("category", "self"));
    report.add_violation_unless(has_source, "6.1.27.2", document, "lacks an external reference");
}

fn require_member(node: &LocatedValue<'_>, path: &str, test: &'static str, report: &mut ValidationReport) {
    if !node.has_path(path) {
        report.add_violation(test, node, format!("this profile needs `{path}`"));
    }
}

fn forbid_member(node: &LocatedValue<'_>, path: &str, test: &'static str, report: &mut ValidationReport) {
    node.get(path).iter().for_each(|found| report.add_violation(test, found, "is not allowed in this CSAF profile"));
}

/// Checks a vulnerability against the VEX profile, which demands a status and a statement for each product.
fn check_vex<'a>(vulnerability: &LocatedValue<'a>, tree: &ProductGroups<'a>, report: &mut ValidationReport) {
    const STATUSES: [&str; 4] = ["fixed", "known_affected", "known_not_affected", "under_investigation"];
    let has_status = STATUSES.iter().any(|status| vulnerability.has_path(&format!("product_status/{status}")));
    report.add_violation_unless(has_status, "6.1.27.7", vulnerability, "lacks a VEX product status");

    // A product that is not affected needs a justification.
    let mut impacts = vulnerability.find_all("threats/*");
    impacts.retain(|threat| threat.text_at_equals("category", "impact"));
    impacts.extend(vulnerability.find_all("flags/*"));
    let unaffected = "product_status/known_not_affected/*";
    for product in find_products_without_statement(vulnerability.find_all(unaffected), &impacts, tree) {
        report.add_violation("6.1.27.9", &product, "no flag or impact statement names this product");
    }

    // An affected product needs a remediation.
    let actions = vulnerability.find_all("remediations/*");
    for product in
        find_products_without_statement(vulnerability.find_all("product_status/known_affected/*"), &actions, tree)
    {
        report.add_violation("6.1.27.10", &product, "no remediation names this product");
    }

    // Without a CVE, the vulnerability needs other IDs.
    if !vulnerability.has_path("cve") {
        check_vulnerability_ids(vulnerability, tree, report);
    }
}

/// Checks that some ID applies to each product. An ID that names no product applies to all.
fn check_vulnerability_ids<'a>(
    vulnerability: &LocatedValue<'a>,
    tree: &ProductGroups<'a>,
    report: &mut ValidationReport,
) {
    let ids = vulnerability.find_all("ids/*");
    if ids.is_empty() {
        report.add_violation("6.1.27.8", vulnerability, "this profile needs `cve` or `ids`");
    } else if ids.iter().all(|id| id.has_path("product_ids") || id.has_path("group_ids")) {
        for product in find_products_without_statement(vulnerability.find_all("product_status/*/*"), &ids, tree) {
            report.add_violation("6.1.27.8", &product, "no vulnerability ID applies to this product");
        }
    }
}

/// Those `products` that none of the `statements` names, directly or through a group.
fn find_products_without_statement<'a>(
    mut products: Vec<LocatedValue<'a>>,
    statements: &[LocatedValue<'a>],
    tree: &ProductGroups<'a>,
) -> Vec<LocatedValue<'a>> {
    let covered: ProductIds<'a> = statements.iter().flat_map(|statement| tree.resolve_products(statement)).collect();
    products.retain(|product| !covered.contains(&product.text()));
    products
}

/// Checks that a withdrawn or superseded advisory has no content left, and says why it has ended.
fn check_withdrawn_or_superseded(root: &LocatedValue<'_>, document: &LocatedValue<'_>, report: &mut ValidationReport) {
    forbid_member(root, "vulnerabilities", "6.1.27.3", report);
    forbid_member(root, "product_tree", "6.1.27.15", report);

    let notes = document.find_all("notes/*");
    report.add_violation_unless(
        notes.iter().any(is_description_note),
        "6.1.27.14",
        document,
        "lacks a description note",
    );

    let has_history = document.find_all("tracking/revision_history/*").len() >= 2;
    report.add_violation_unless(has_history, "6.1.27.16", document, "needs two or more revisions");

    // The remaining tests look for English titles, so they do not apply to other languages.
    if !matches!(document.text_at("lang").to_lowercase().split('-').next(), Some("" | "en")) {
        return;
    }

    check_reasoning_note(document, &notes, report);
    if !document.text_at_equals("category", "csaf_withdrawn") {
        check_successor_link(document, report);
    }
}

fn is_description_note(note: &LocatedValue<'_>) -> bool {
    note.text_at_equals("category", "description")
}

/// Checks that exactly one note says why the advisory was withdrawn or superseded.
fn check_reasoning_note(document: &LocatedValue<'_>, notes: &[LocatedValue<'_>], report: &mut ValidationReport) {
    let is_withdrawn = document.text_at_equals("category", "csaf_withdrawn");
    let test = if is_withdrawn { "6.1.27.17" } else { "6.1.27.18" };
    let title = if is_withdrawn { "Reasoning for Withdrawal" } else { "Reasoning for Supersession" };
    let reasons: Vec<_> = notes.iter().filter(|note| note.text_at_equals("title", title)).collect();
    if !matches!(reasons.as_slice(), [reason] if is_description_note(reason)) {
        report.add_violation(test, document, format!("needs exactly one description note with the title `{title}`"));
    }
}

/// Checks that a superseded advisory links to its successor.
fn check_successor_link(document: &LocatedValue<'_>, report: &mut ValidationReport) {
    let mut successors = document.find_all("references/*");
    successors.retain(|reference| reference.text_at("summary").starts_with("Superseding Document"));
    let has_successor =
        !successors.is_empty() && successors.iter().all(|successor| successor.text_at_equals("category", "external"));
    report.add_violation_unless(has_successor, "6.1.27.19", document, "lacks an external `Superseding Document`");
}
