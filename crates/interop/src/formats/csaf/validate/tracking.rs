//! Mandatory tests of versions and the revision history.

use std::collections::HashSet;

use jiff::Timestamp;
use semver::{BuildMetadata, Prerelease, Version};

use super::node::LocatedValue;
use super::{ValidationReport, syntax};

/// Parses a version. An integer becomes the major version, and build metadata is ignored.
fn parse_version(node: &LocatedValue<'_>) -> Option<Version> {
    let text = node.text();
    let version = text.parse().map(|major| Version::new(major, 0, 0)).or_else(|_| Version::parse(&text)).ok()?;
    Some(Version { build: BuildMetadata::EMPTY, ..version })
}

/// Checks that a CSAF advisory's version, status and revision history agree, and adds violations to `report`.
/// Returns the time of the newest revision, against which other dates in the advisory are checked. Returns `None`
/// for a draft, which has not been released, or if a member is unreadable.
pub(super) fn validate_and_get_release_time(
    root: &LocatedValue<'_>,
    report: &mut ValidationReport,
) -> Option<Timestamp> {
    let tracking = root.get("document/tracking")?;
    let document_version = tracking.get("version")?;
    let is_draft = tracking.text_at_equals("status", "draft");
    let mut current = parse_version(&document_version)?;

    check_draft_status(&current, &document_version, &tracking.get("status")?, is_draft, report);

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

/// Checks that only a draft has version 0 or a pre-release version. Tests are named by their section of CSAF.
fn check_draft_status(
    version: &Version,
    version_node: &LocatedValue<'_>,
    status: &LocatedValue<'_>,
    is_draft: bool,
    report: &mut ValidationReport,
) {
    let is_unreleased = version.major == 0 || !version.pre.is_empty();
    report.add_violation_unless(is_draft || !is_unreleased, "6.1.17", status, "this version needs the status draft");

    let is_allowed = is_draft || version.pre.is_empty();
    report.add_violation_unless(is_allowed, "6.1.20", version_node, "only a draft may have a pre-release version");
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

        let date = syntax::parse_timestamp(&revision.text_at("date"))?;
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
