//! Tests 6.1.8 to 6.1.10: CVSS objects are well-formed, computed correctly, and agree with their vectors.

use cvss::v3::{self, Metric};
use cvss::{v2, v4};

use super::ValidationReport;
use super::report::LocatedValue;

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
pub(super) fn validate_cvss_object(key: &str, object: &LocatedValue<'_>, report: &mut ValidationReport) {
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

    check_modified_properties(object, &vector, base_properties, report);
}

/// Checks the modified form of each base metric: `attackVector` (AV) has `modifiedAttackVector` (MAV).
fn check_modified_properties(
    object: &LocatedValue<'_>,
    vector: &str,
    base_properties: &[CvssProperty],
    report: &mut ValidationReport,
) {
    for (property, metric, values) in base_properties {
        let (initial, rest) = property.split_at(1);
        let modified = format!("modified{}{rest}", initial.to_uppercase());
        check_property_matches_vector(
            object,
            vector,
            (&modified, &format!("M{metric}"), &format!("{values} NOT_DEFINED")),
            report,
        );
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
