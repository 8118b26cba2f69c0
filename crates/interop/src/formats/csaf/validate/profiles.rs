//! Test 6.1.27: the requirements of each profile.

use super::ValidationReport;
use super::products::{ProductGroups, ProductIds};
use super::report::LocatedValue;

/// Checks the requirements of the CSAF profile that the document's category names. Other categories have none.
pub(super) fn check_profile_requirements<'a>(
    root: &LocatedValue<'a>,
    tree: &ProductGroups<'a>,
    report: &mut ValidationReport,
) {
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
    check_vex_status(vulnerability, report);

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

/// Checks that a vulnerability has at least one of the product statuses of VEX.
fn check_vex_status(vulnerability: &LocatedValue<'_>, report: &mut ValidationReport) {
    const STATUSES: [&str; 4] = ["fixed", "known_affected", "known_not_affected", "under_investigation"];
    let has_status =
        vulnerability.get("product_status").is_some_and(|all| STATUSES.iter().any(|status| all.has_path(status)));
    report.add_violation_unless(has_status, "6.1.27.7", vulnerability, "lacks a VEX product status");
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
