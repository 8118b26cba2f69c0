//! Mandatory tests of the document's own properties.

use language_tags::LanguageTag;

use super::node::LocatedValue;
use super::{ValidationReport, syntax};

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
pub(super) fn run_mandatory_document_tests(root: &LocatedValue<'_>, report: &mut ValidationReport) {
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
            let is_valid = syntax::is_licence_expression(&licence.text());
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

    check_reserved_group_name(group, "Public", is_public, report);
    check_reserved_group_name(group, "No sharing allowed", is_nobody, report);
}

/// Checks that a group has a reserved `name` exactly if it has the id for which the name is reserved.
fn check_reserved_group_name(
    group: &LocatedValue<'_>,
    name: &str,
    has_reserved_id: bool,
    report: &mut ValidationReport,
) {
    match (has_reserved_id, group.text_at_equals("name", name)) {
        (false, true) => report.add_violation("6.1.40", group, format!("the name `{name}` is reserved")),
        (true, false) => report.add_violation("6.1.41", group, format!("this group must have the name `{name}`")),
        _ => {}
    }
}
