//! Mandatory tests of vulnerabilities and their CVSS objects.
//!
//! Test 6.1.11 is applied in part. The CWE catalogue does not ship with the hub, and renames weaknesses between its
//! versions, so only a name that is known to belong to another ID is refused.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};

use cvss::v3::{self, Metric};
use cvss::{v2, v4};
use jiff::Timestamp;

use super::ValidationReport;
use super::products::{ProductGroups, ProductIds};
use super::report::LocatedValue;
use super::shape::parse_timestamp;

/// The groups of product statuses that exclude each other.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProductStatusGroup {
    Affected,
    NotAffected,
    Fixed,
    UnderInvestigation,
    Unknown,
}

impl ProductStatusGroup {
    fn from_key(key: &str) -> Option<Self> {
        Some(match key {
            "first_affected" | "known_affected" | "last_affected" => Self::Affected,
            "known_not_affected" => Self::NotAffected,
            "first_fixed" | "fixed" => Self::Fixed,
            "under_investigation" => Self::UnderInvestigation,
            "unknown" => Self::Unknown,
            _ => return None,
        })
    }

    fn contradicts_remediation(self, remediation: &str) -> bool {
        match self {
            Self::Affected => remediation == "optional_patch",
            Self::NotAffected => matches!(remediation, "workaround" | "mitigation" | "vendor_fix" | "none_available"),
            Self::Fixed => remediation != "optional_patch",
            Self::UnderInvestigation | Self::Unknown => false,
        }
    }
}

type ProductStatuses<'a> = HashMap<Cow<'a, str>, ProductStatusGroup>;

/// Runs the tests that the CSAF standard requires for each vulnerability in an advisory, and adds violations to
/// `report`. `tree` resolves the product groups that vulnerabilities refer to. `released` is the time of the newest
/// revision, unless the document is a draft.
pub(super) fn run_mandatory_vulnerability_tests<'a>(
    root: &LocatedValue<'a>,
    tree: &ProductGroups<'a>,
    released: Option<Timestamp>,
    report: &mut ValidationReport,
) {
    let mut cves = HashSet::new();
    let vulnerabilities = root.find_all("vulnerabilities/*");
    let is_clear = root.text_at_equals("document/distribution/tlp/label", "CLEAR");
    let tracking_id = root.text_at("document/tracking/id");

    for vulnerability in &vulnerabilities {
        // A CVE id may appear only once in the whole advisory. "6.1.23" is the test's section in the standard.
        for cve in vulnerability.find_all("cve") {
            report.add_violation_unless(cves.insert(cve.text()), "6.1.23", &cve, "another vulnerability has this CVE");
        }
        for weakness in [vulnerability.find_all("cwe"), vulnerability.find_all("cwes/*")].concat() {
            check_id_matches_name(&weakness, report);
        }

        // Keep each product's status, such as "fixed", to compare it with the remediations below.
        let statuses = check_and_collect_statuses(vulnerability, report);
        check_statements_name_products(vulnerability, report);
        check_one_flag_per_product(vulnerability, tree, report);
        check_unique_involvements(vulnerability, report);
        check_metrics(vulnerability, report);

        // CSAF 2.1 added these tests.
        if report.is_csaf_2_1() {
            check_remediations(vulnerability, tree, &statuses, report);
            check_vulnerability_date_order(vulnerability, released, is_clear, report);
            check_ssvc_targets(vulnerability, &tracking_id, vulnerabilities.len(), report);
        }
    }
}

/// Checks that SSVC decisions target their vulnerability. The document's ID will do if there is no other one.
fn check_ssvc_targets(
    vulnerability: &LocatedValue<'_>,
    tracking_id: &str,
    vulnerability_count: usize,
    report: &mut ValidationReport,
) {
    let mut ids: ProductIds<'_> = vulnerability.find_all("ids/*/text").iter().map(LocatedValue::text).collect();
    ids.insert(vulnerability.text_at("cve"));
    for target in vulnerability.find_all("metrics/*/content/ssvc_v2/target_ids/*") {
        let id = target.text();
        let is_own = if id == tracking_id { vulnerability_count == 1 } else { ids.contains(&id) };
        report.add_violation_unless(is_own, "6.1.47", &target, "is not an ID of this vulnerability");
    }
}

fn check_and_collect_statuses<'a>(
    vulnerability: &LocatedValue<'a>,
    report: &mut ValidationReport,
) -> ProductStatuses<'a> {
    let mut statuses = ProductStatuses::new();
    for (key, list) in vulnerability.get("product_status").iter().flat_map(LocatedValue::members) {
        let Some(status) = ProductStatusGroup::from_key(key) else { continue };
        for product in list.items() {
            let is_consistent = *statuses.entry(product.text()).or_insert(status) == status;
            report.add_violation_unless(
                is_consistent,
                "6.1.6",
                &product,
                "this product also has a contradicting status",
            );
        }
    }
    statuses
}

/// Checks that every remediation and flag says which products it is about.
fn check_statements_name_products(vulnerability: &LocatedValue<'_>, report: &mut ValidationReport) {
    for (test, path) in [("6.1.29", "remediations/*"), ("6.1.32", "flags/*")] {
        for statement in vulnerability.find_all(path) {
            let names_any = statement.has_path("product_ids") || statement.has_path("group_ids");
            report.add_violation_unless(names_any, test, &statement, "needs `product_ids` or `group_ids`");
        }
    }
}

/// Checks that a product has only one flag, whether it is named directly or through a group.
fn check_one_flag_per_product<'a>(
    vulnerability: &LocatedValue<'a>,
    tree: &ProductGroups<'a>,
    report: &mut ValidationReport,
) {
    let mut flagged = ProductIds::new();
    for flag in vulnerability.find_all("flags/*") {
        let products = tree.resolve_products(&flag);
        report.add_violation_unless(
            products.is_disjoint(&flagged),
            "6.1.33",
            &flag,
            "an earlier flag names one of its products",
        );
        flagged.extend(products);
    }
}

/// Checks that a party has only one entry for each date, however the date is spelled.
fn check_unique_involvements(vulnerability: &LocatedValue<'_>, report: &mut ValidationReport) {
    let mut seen = HashSet::new();
    for involvement in vulnerability.find_all("involvements/*") {
        let Some(date) = parse_timestamp(&involvement.text_at("date")) else { continue };
        let is_new = seen.insert((involvement.text_at("party"), date));
        report.add_violation_unless(is_new, "6.1.24", &involvement, "this party is listed twice for one date");
    }
}

/// Checks each CVSS object, and that no source rates a product twice in one CVSS version, or both with and without
/// CVSS.
fn check_metrics(vulnerability: &LocatedValue<'_>, report: &mut ValidationReport) {
    let mut ratings = SeenRatings::default();
    for metric in [vulnerability.find_all("scores/*"), vulnerability.find_all("metrics/*")].concat() {
        // CSAF 2.1 wraps the scores in `content`, and 2.0 does not.
        let content = metric.get("content").unwrap_or_else(|| metric.clone());
        for (key, member) in content.members() {
            match key {
                "cvss_v2" | "cvss_v3" | "cvss_v4" => {
                    validate_cvss_object(key, &member, report);
                    ratings.record_rating_and_report_conflicts(&metric, Some(&member), report);
                }
                "qualitative_severity_rating" => ratings.record_rating_and_report_conflicts(&metric, None, report),
                _ => {}
            }
        }
    }
}

type ProductAndSource<'a> = (Cow<'a, str>, Cow<'a, str>);

/// How each source has rated each product so far.
#[derive(Default)]
struct SeenRatings<'a> {
    cvss_versions: HashSet<(ProductAndSource<'a>, Cow<'a, str>)>,
    uses_cvss: HashMap<ProductAndSource<'a>, bool>,
}

impl<'a> SeenRatings<'a> {
    /// Records that a source has rated a vulnerability's severity for the products of `metric`, and reports
    /// conflicts with that source's earlier ratings. A rating is a CVSS `score` or, without one, qualitative: a
    /// word such as "high". Conflicts are reported under the number of their test in the CSAF standard.
    fn record_rating_and_report_conflicts(
        &mut self,
        metric: &LocatedValue<'a>,
        score: Option<&LocatedValue<'a>>,
        report: &mut ValidationReport,
    ) {
        let source = metric.text_at("source");
        let is_cvss = score.is_some();
        for product in &metric.find_all("products/*") {
            let key = (product.text(), source.clone());

            // A source may score a product only once in each CVSS version.
            if let Some(score) = score {
                let is_new = self.cvss_versions.insert((key.clone(), score.text_at("version")));
                report.add_violation_unless(
                    is_new,
                    "6.1.7",
                    product,
                    "this product already has a score of that CVSS version",
                );
            }

            // A source must not give one product both kinds of rating. Remember the first kind, and compare.
            let is_alike = *self.uses_cvss.entry(key).or_insert(is_cvss) == is_cvss;
            report.add_violation_unless(
                is_alike,
                "6.1.56",
                product,
                "this product has both CVSS and a qualitative rating",
            );
        }
    }
}

/// Remediation categories that rule out every other one.
const EXCLUSIVE: [&str; 2] = ["none_available", "optional_patch"];
/// Remediation categories that rule out each other.
const FIXES: [&str; 3] = ["fix_planned", "no_fix_planned", "vendor_fix"];

/// Whether two remediation categories cannot apply to the same product.
fn are_remediation_categories_contradictory(one: &str, other: &str) -> bool {
    let is_either_exclusive = EXCLUSIVE.contains(&one) || EXCLUSIVE.contains(&other);
    let are_both_fixes = FIXES.contains(&one) && FIXES.contains(&other);
    one != other && (is_either_exclusive || are_both_fixes)
}

/// Checks that no remediation in a CSAF advisory contradicts the status of a product, or an earlier remediation of
/// it. For example, a product that is not affected needs no fix, and one with a vendor's fix cannot also have "none
/// available". `tree` expands product groups to their products.
fn check_remediations<'a>(
    vulnerability: &LocatedValue<'a>,
    tree: &ProductGroups<'a>,
    statuses: &ProductStatuses<'a>,
    report: &mut ValidationReport,
) {
    let mut categories_by_product: HashMap<Cow<'a, str>, BTreeSet<&str>> = HashMap::new();
    for remediation in vulnerability.find_all("remediations/*") {
        let Some(category) = find_remediation_category(&remediation) else { continue };

        let products = tree.resolve_products(&remediation);
        let mut product_statuses = products.iter().filter_map(|product| statuses.get(product));
        let fits_status = !product_statuses.any(|status| status.contradicts_remediation(category));

        // Compare the category with the products' earlier ones, then remember it for later ones.
        let mut earlier = products.iter().filter_map(|product| categories_by_product.get(product)).flatten();
        let fits_others = !earlier.any(|other| are_remediation_categories_contradictory(category, other));
        for product in products {
            categories_by_product.entry(product).or_default().insert(category);
        }

        // Report once for the remediation, however many products conflict. The numbers name tests of the standard.
        report.add_violation_unless(
            fits_others,
            "6.1.35",
            &remediation,
            "contradicts an earlier remediation of a product",
        );
        report.add_violation_unless(fits_status, "6.1.36", &remediation, "contradicts the status of a product");
    }
}

/// Returns the category of a remediation, if it is known. The schema check reports unknown ones.
fn find_remediation_category(remediation: &LocatedValue<'_>) -> Option<&'static str> {
    let mut known = EXCLUSIVE.into_iter().chain(FIXES).chain(["mitigation", "workaround"]);
    known.find(|known| remediation.text_at_equals("category", known))
}

/// Checks that a CSAF advisory does not report events from its own future: a vulnerability's times must be in
/// order, and not after `released`, the time of the newest revision. A draft has no such time, and so no upper
/// limit. `is_clear` says that the advisory is public (TLP:CLEAR).
fn check_vulnerability_date_order(
    vulnerability: &LocatedValue<'_>,
    released: Option<Timestamp>,
    is_clear: bool,
    report: &mut ValidationReport,
) {
    // An advisory that is not yet public may announce a future disclosure.
    let latest_disclosure = if is_clear { released } else { None };

    // Each row has the test's section in the CSAF standard, the path of its times, and the latest allowed.
    let tests = [
        ("6.1.45", "disclosure_date", latest_disclosure),
        ("6.1.49", "metrics/*/content/ssvc_v2/timestamp", released),
        ("6.1.51", "metrics/*/content/epss/timestamp", released),
        ("6.1.52", "first_known_exploitation_dates/*/date", released),
        ("6.1.52", "first_known_exploitation_dates/*/exploitation_date", released),
    ];
    for (test, path, latest) in tests.into_iter().filter(|(.., latest)| latest.is_some()) {
        for time in &vulnerability.find_all(path) {
            report.add_violation_unless(
                parse_timestamp(&time.text()) <= latest,
                test,
                time,
                "is later than the newest revision",
            );
        }
    }

    check_exploitation_dates(vulnerability, report);
}

/// Checks that no exploitation is dated after the statement about it.
fn check_exploitation_dates(vulnerability: &LocatedValue<'_>, report: &mut ValidationReport) {
    for known in vulnerability.find_all("first_known_exploitation_dates/*") {
        let is_ordered =
            parse_timestamp(&known.text_at("exploitation_date")) <= parse_timestamp(&known.text_at("date"));
        report.add_violation_unless(is_ordered, "6.1.53", &known, "`exploitation_date` is later than `date`");
    }
}

/// Weaknesses that advisories name most often.
const COMMON: [(&str, &str); 20] = [
    ("CWE-20", "Improper Input Validation"),
    ("CWE-22", "Improper Limitation of a Pathname to a Restricted Directory ('Path Traversal')"),
    ("CWE-78", "Improper Neutralization of Special Elements used in an OS Command ('OS Command Injection')"),
    ("CWE-79", "Improper Neutralization of Input During Web Page Generation ('Cross-site Scripting')"),
    ("CWE-89", "Improper Neutralization of Special Elements used in an SQL Command ('SQL Injection')"),
    ("CWE-119", "Improper Restriction of Operations within the Bounds of a Memory Buffer"),
    ("CWE-125", "Out-of-bounds Read"),
    ("CWE-190", "Integer Overflow or Wraparound"),
    ("CWE-200", "Exposure of Sensitive Information to an Unauthorized Actor"),
    ("CWE-287", "Improper Authentication"),
    ("CWE-306", "Missing Authentication for Critical Function"),
    ("CWE-352", "Cross-Site Request Forgery (CSRF)"),
    ("CWE-400", "Uncontrolled Resource Consumption"),
    ("CWE-416", "Use After Free"),
    ("CWE-476", "NULL Pointer Dereference"),
    ("CWE-502", "Deserialization of Untrusted Data"),
    ("CWE-787", "Out-of-bounds Write"),
    ("CWE-798", "Use of Hard-coded Credentials"),
    ("CWE-862", "Missing Authorization"),
    ("CWE-918", "Server-Side Request Forgery (SSRF)"),
];

fn check_id_matches_name(weakness: &LocatedValue<'_>, report: &mut ValidationReport) {
    if let Some((id, _)) =
        COMMON.iter().find(|(id, name)| weakness.text_at_equals("name", name) && !weakness.text_at_equals("id", id))
    {
        report.add_violation("6.1.11", weakness, format!("this weakness name belongs to {id}"));
    }
}

/// A property, its metric in the vector, and its values. A value is abbreviated by its first letter unless `=` says otherwise.
type CvssProperty = (&'static str, &'static str, &'static str);

const IMPACT: &str = "NONE LOW HIGH";
const REQUIREMENT: &str = "LOW MEDIUM HIGH NOT_DEFINED";
const V2_IMPACT: &str = "NONE PARTIAL COMPLETE";
const V2: &[CvssProperty] = &[
    ("accessVector", "AV", "NETWORK ADJACENT_NETWORK LOCAL"),
    ("accessComplexity", "AC", "HIGH MEDIUM LOW"),
    ("authentication", "Au", "MULTIPLE SINGLE NONE"),
    ("confidentialityImpact", "C", V2_IMPACT),
    ("integrityImpact", "I", V2_IMPACT),
    ("availabilityImpact", "A", V2_IMPACT),
    ("exploitability", "E", "UNPROVEN PROOF_OF_CONCEPT=POC FUNCTIONAL HIGH NOT_DEFINED"),
    ("remediationLevel", "RL", "OFFICIAL_FIX=OF TEMPORARY_FIX=TF WORKAROUND UNAVAILABLE NOT_DEFINED"),
    ("reportConfidence", "RC", "UNCONFIRMED=UC UNCORROBORATED=UR CONFIRMED NOT_DEFINED"),
    ("collateralDamagePotential", "CDP", "NONE LOW LOW_MEDIUM=LM MEDIUM_HIGH=MH HIGH NOT_DEFINED"),
    ("targetDistribution", "TD", "NONE LOW MEDIUM HIGH NOT_DEFINED"),
];
const REQUIREMENTS: &[CvssProperty] = &[
    ("confidentialityRequirement", "CR", REQUIREMENT),
    ("integrityRequirement", "IR", REQUIREMENT),
    ("availabilityRequirement", "AR", REQUIREMENT),
];
/// From version 3 on, each base metric also has a modified form.
const V3_BASE: &[CvssProperty] = &[
    ("attackVector", "AV", "NETWORK ADJACENT_NETWORK LOCAL PHYSICAL"),
    ("attackComplexity", "AC", "HIGH LOW"),
    ("privilegesRequired", "PR", IMPACT),
    ("userInteraction", "UI", "NONE REQUIRED"),
    ("scope", "S", "UNCHANGED CHANGED"),
    ("confidentialityImpact", "C", IMPACT),
    ("integrityImpact", "I", IMPACT),
    ("availabilityImpact", "A", IMPACT),
];
const V3: &[CvssProperty] = &[
    ("exploitCodeMaturity", "E", "UNPROVEN PROOF_OF_CONCEPT FUNCTIONAL HIGH NOT_DEFINED"),
    ("remediationLevel", "RL", "OFFICIAL_FIX TEMPORARY_FIX WORKAROUND UNAVAILABLE NOT_DEFINED"),
    ("reportConfidence", "RC", "UNKNOWN REASONABLE CONFIRMED NOT_DEFINED"),
];
const V4_BASE: &[CvssProperty] = &[
    ("attackVector", "AV", "NETWORK ADJACENT LOCAL PHYSICAL"),
    ("attackComplexity", "AC", "HIGH LOW"),
    ("attackRequirements", "AT", "NONE PRESENT"),
    ("privilegesRequired", "PR", IMPACT),
    ("userInteraction", "UI", "NONE PASSIVE ACTIVE"),
    ("vulnConfidentialityImpact", "VC", IMPACT),
    ("vulnIntegrityImpact", "VI", IMPACT),
    ("vulnAvailabilityImpact", "VA", IMPACT),
];
const V4: &[CvssProperty] = &[
    ("subConfidentialityImpact", "SC", IMPACT),
    ("subIntegrityImpact", "SI", IMPACT),
    ("subAvailabilityImpact", "SA", IMPACT),
    ("modifiedSubConfidentialityImpact", "MSC", "NEGLIGIBLE LOW HIGH NOT_DEFINED"),
    ("modifiedSubIntegrityImpact", "MSI", "NEGLIGIBLE LOW HIGH SAFETY NOT_DEFINED"),
    ("modifiedSubAvailabilityImpact", "MSA", "NEGLIGIBLE LOW HIGH SAFETY NOT_DEFINED"),
    ("exploitMaturity", "E", "UNREPORTED PROOF_OF_CONCEPT ATTACKED NOT_DEFINED"),
    ("Safety", "S", "NEGLIGIBLE PRESENT NOT_DEFINED"),
    ("Automatable", "AU", "NO YES NOT_DEFINED"),
    ("Recovery", "R", "AUTOMATIC USER IRRECOVERABLE NOT_DEFINED"),
    ("valueDensity", "V", "DIFFUSE CONCENTRATED NOT_DEFINED"),
    ("vulnerabilityResponseEffort", "RE", "LOW MODERATE HIGH NOT_DEFINED"),
    ("providerUrgency", "U", "CLEAR=Clear GREEN=Green AMBER=Amber RED=Red NOT_DEFINED"),
];

/// Checks that a CVSS object is well-formed, and that its scores and properties agree with its vector.
///
/// `key` is `cvss_v2`, `cvss_v3` or `cvss_v4`.
fn validate_cvss_object(key: &str, object: &LocatedValue<'_>, report: &mut ValidationReport) {
    let vector = object.text_at("vectorString");
    let version = object.text_at("version");

    let (scores, base_properties, other_properties) = match (key, &*version) {
        ("cvss_v2", "2.0") => (compute_v2_scores(&vector), &[][..], V2),
        ("cvss_v3", "3.0" | "3.1") => (compute_v3_scores(&vector, &version), V3_BASE, V3),
        ("cvss_v4", "4.0") => (compute_v4_scores(&vector), V4_BASE, V4),
        _ => return report.add_violation("6.1.8", object, "lacks a `version` that matches its key"),
    };
    let Some(scores) = scores else { return report.add_violation("6.1.8", object, "lacks a valid `vectorString`") };

    check_score_members(key, object, report);
    check_scores(key, object, scores, report);
    for (property, metric, values) in base_properties.iter().chain(other_properties).chain(REQUIREMENTS) {
        check_property_matches_vector(object, &vector, (property, metric, values), report);
    }

    // Each base metric has a modified form: `attackVector` (AV) has `modifiedAttackVector` (MAV).
    for (property, metric, values) in base_properties {
        let (initial, rest) = property.split_at(1);
        let property = format!("modified{}{rest}", initial.to_uppercase());
        let (metric, values) = (format!("M{metric}"), format!("{values} NOT_DEFINED"));
        check_property_matches_vector(object, &vector, (&property, &metric, &values), report);
    }
}

/// Checks that the object has the scores and severities of its CVSS version.
fn check_score_members(key: &str, object: &LocatedValue<'_>, report: &mut ValidationReport) {
    report.add_violation_unless(object.has_path("baseScore"), "6.1.8", object, "lacks `baseScore`");
    report.add_violation_unless(
        key == "cvss_v2" || object.has_path("baseSeverity"),
        "6.1.8",
        object,
        "lacks `baseSeverity`",
    );

    if key == "cvss_v4" {
        for (name, member) in object.members().filter(|(name, _)| !name.starts_with("base")) {
            let is_score = name.ends_with("Score") || name.ends_with("Severity");
            report.add_violation_unless(
                !is_score,
                "6.1.8",
                &member,
                "CVSS 4.0 has only `baseScore` and `baseSeverity`",
            );
        }
    }
}

/// Reports each score or severity in a CVSS rating that differs from what its vector string gives (test 6.1.9 of
/// the CSAF standard). `scores` are the computed base, temporal and environmental scores, in that order, and `key`
/// names the CVSS version, as in `cvss_v3`. What the rating does not state is not checked.
fn check_scores(key: &str, object: &LocatedValue<'_>, scores: Vec<f64>, report: &mut ValidationReport) {
    for (kind, score) in ["base", "temporal", "environmental"].into_iter().zip(scores) {
        // Compare the number, such as `baseScore`, with a tolerance for floating-point error.
        if let Some(stated) = object.get(&format!("{kind}Score"))
            && !stated.parse_number().is_some_and(|stated| (stated - score).abs() < 0.001)
        {
            report.add_violation(
                "6.1.9",
                &stated,
                format!("differs from the score {score:.1} computed from the CVSS vector"),
            );
        }

        // Compare the word for it, such as `HIGH`. CVSS 2 has no such words; versions 3 and 4 share one scale.
        let severity = v3::Score::new(score).severity().as_str().to_uppercase();
        if key != "cvss_v2"
            && let Some(stated) = object.get(&format!("{kind}Severity"))
            && stated.text() != severity
        {
            report.add_violation(
                "6.1.9",
                &stated,
                format!("differs from the severity {severity} computed from the CVSS vector"),
            );
        }
    }
}

fn check_property_matches_vector(
    object: &LocatedValue<'_>,
    vector: &str,
    (property, metric, values): (&str, &str, &str),
    report: &mut ValidationReport,
) {
    let Some(stated) = object.get(property) else { return };
    let mut values = values.split(' ').map(|value| value.split_once('=').unwrap_or((value, value.split_at(1).0)));
    let Some((name, code)) = values.find(|(name, _)| *name == stated.text()) else {
        return report.add_violation("6.1.8", &stated, "is not a value of this metric");
    };

    let in_vector = vector.split('/').find_map(|part| part.strip_prefix(metric)?.strip_prefix(':'));
    let agrees = match (name, in_vector) {
        ("NOT_DEFINED", Some(found)) => matches!(found, "X" | "ND"),
        (_, Some(found)) => found == code,
        // As in the CSAF 2.0 reference validator, a metric that the vector omits is not a contradiction.
        (_, None) => name == "NOT_DEFINED" || !report.is_csaf_2_1(),
    };
    report.add_violation_unless(agrees, "6.1.10", &stated, "contradicts the vector");
}

/// Base, temporal and environmental score.
fn compute_v2_scores(vector: &str) -> Option<Vec<f64>> {
    let vector: v2::Vector = vector.parse().ok()?;
    Some([vector.score(), vector.temporal_score(), vector.environmental_score()].map(v2::Score::value).into())
}

fn compute_v3_scores(vector: &str, version: &str) -> Option<Vec<f64>> {
    if !vector.starts_with(&format!("CVSS:{version}/")) {
        return None;
    }

    let vector: v3::Vector = vector.parse().ok()?;
    let factors = [vector.e.map(|it| it.score()), vector.rl.map(|it| it.score()), vector.rc.map(|it| it.score())];
    let temporal = factors.into_iter().flatten().fold(vector.score().value(), |score, factor| score * factor);
    let temporal = v3::Score::new(temporal).roundup_for_version(vector.minor_version);
    Some([vector.score(), temporal, vector.environmental_score()].map(v3::Score::value).into())
}

/// CVSS 4.0 has a single score.
fn compute_v4_scores(vector: &str) -> Option<Vec<f64>> {
    let vector: v4::Vector = vector.parse().ok()?;
    Some(vec![vector.score().value()])
}
