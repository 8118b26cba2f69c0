//! Checks the structure of a document and the syntax of its strings, following section 3 of CSAF 2.0 and of the CSAF
//! 2.1 draft.

use std::collections::HashSet;
use std::sync::LazyLock;

use jiff::Timestamp;
use regex::Regex;

use self::SchemaShape::{AnyObject, Boolean, Branch, Changed, List, Matching, Object, OneOf, Set, Test, Text};
use super::ValidationReport;
use super::report::LocatedValue;
use crate::formats::csaf::CsafVersion;
use crate::values::json::Kind;

#[derive(Clone, Copy)]
pub(super) enum SchemaShape {
    /// A string that is not empty.
    Text,
    /// A string that the function accepts, with a description for error messages.
    Matching(fn(&str) -> bool, &'static str),
    /// One of these words, separated by spaces.
    OneOf(&'static str),
    Boolean,
    /// Any object that is not empty.
    AnyObject,
    /// An object with a minimum member count. CSAF 2.1 allows only the listed members.
    Object(usize, &'static [SchemaField]),
    /// An array that is not empty.
    List(&'static SchemaShape),
    /// An array of distinct items with a minimum length.
    Set(usize, &'static SchemaShape),
    /// One shape in CSAF 2.0, another in 2.1.
    Changed(&'static SchemaShape, &'static SchemaShape),
    /// A shape whose violations are reported under the given mandatory test.
    Test(&'static str, &'static SchemaShape),
    /// A branch of the product tree, which is recursive.
    Branch,
}

#[derive(Clone, Copy)]
pub(super) struct SchemaField {
    name: &'static str,
    shape: SchemaShape,
    is_required: bool,
    only_in: Option<CsafVersion>,
}

const fn optional(name: &'static str, shape: SchemaShape) -> SchemaField {
    SchemaField { name, shape, is_required: false, only_in: None }
}

const fn required(name: &'static str, shape: SchemaShape) -> SchemaField {
    SchemaField { name, shape, is_required: true, only_in: None }
}

impl SchemaField {
    const fn only_in_2_0(self) -> Self {
        Self { only_in: Some(CsafVersion::V2_0), ..self }
    }

    const fn only_in_2_1(self) -> Self {
        Self { only_in: Some(CsafVersion::V2_1), ..self }
    }
}

impl SchemaShape {
    /// Checks that the JSON value `node`, and all that is nested in it, has this shape. A shape is a piece of the
    /// CSAF schema, such as "a list of non-empty strings". Checking goes on after a violation: each is added to
    /// `report` under the name `test`.
    pub(super) fn check(self, test: &'static str, node: &LocatedValue<'_>, report: &mut ValidationReport) {
        let text = node.value.text();
        match self {
            Self::Text => {
                report.add_violation_unless(
                    text.is_some_and(|text| !text.is_empty()),
                    test,
                    node,
                    "must be a non-empty string",
                );
            }
            Self::Matching(is_valid, description) => {
                if !text.as_deref().is_some_and(is_valid) {
                    report.add_violation(test, node, format!("must be {description}"));
                }
            }
            Self::OneOf(choices) => {
                if !text.is_some_and(|text| choices.split(' ').any(|choice| choice == text)) {
                    report.add_violation(test, node, format!("must be one of {}", choices.replace(' ', ", ")));
                }
            }
            Self::Boolean => {
                report.add_violation_unless(matches!(node.value.raw, "true" | "false"), test, node, "must be a boolean")
            }

            // Objects and lists.
            Self::AnyObject => {
                report.add_violation_unless(node.members().next().is_some(), test, node, "must be a non-empty object")
            }
            Self::Object(members_min, fields) => check_object(members_min, fields, test, node, report),

            // A list needs at least one item. A set has its own minimum, and allows no duplicates.
            Self::List(item) => item.check_items(1, test, node, report),
            Self::Set(items_min, item) => {
                item.check_items(items_min, test, node, report);
                check_distinct_items(test, node, report);
            }

            // Shapes that delegate to another shape.
            // CSAF 2.0 and 2.1 differ here, so the document's version decides.
            Self::Changed(shape_2_0, shape_2_1) => {
                let shape = if report.is_csaf_2_1() { shape_2_1 } else { shape_2_0 };
                shape.check(test, node, report);
            }

            // Violations inside this shape are reported under another test's name.
            Self::Test(test, shape) => shape.check(test, node, report),
            Self::Branch => {
                BRANCH.check(test, node, report);
                let message = "must have `category`, `name`, and `branches` or `product`";
                report.add_violation_unless(node.members().count() <= 3, test, node, message);
            }
        }
    }

    fn check_items(self, items_min: usize, test: &'static str, list: &LocatedValue<'_>, report: &mut ValidationReport) {
        if list.items().take(items_min).count() < items_min {
            report.add_violation(test, list, format!("must be an array of {items_min} or more items"));
        }
        list.items().for_each(|item| self.check(test, &item, report));
    }
}

/// Reports each item of `list` that equals an earlier one.
fn check_distinct_items(test: &'static str, list: &LocatedValue<'_>, report: &mut ValidationReport) {
    let mut seen = HashSet::new();
    for item in list.items() {
        // Parsing sorts the keys and unifies the escapes.
        let canonical = match serde_json::from_str::<serde_json::Value>(item.value.raw) {
            Ok(parsed) => parsed.to_string(),
            Err(_) => item.value.raw.to_owned(),
        };
        report.add_violation_unless(seen.insert(canonical), test, &item, "repeats an earlier item");
    }
}

/// Checks that `node` is a JSON object with all required `fields`, at least `members_min` members, and a value of
/// the right shape in each. Every violation is added to `report` under the name `test`.
fn check_object(
    members_min: usize,
    fields: &[SchemaField],
    test: &'static str,
    node: &LocatedValue<'_>,
    report: &mut ValidationReport,
) {
    let Kind::Object(members) = &node.value.kind else { return report.add_violation(test, node, "must be an object") };

    // Some fields exist only in CSAF 2.0 or only in 2.1. Keep those of the document's version.
    let version = report.version;
    let fields = fields.iter().filter(|field| field.only_in.is_none_or(|only| only == version));

    // First report what is missing.
    for field in fields.clone().filter(|field| field.is_required && !node.has_path(field.name)) {
        report.add_violation(test, node, format!("lacks `{}`", field.name));
    }
    if members.len() < members_min {
        report.add_violation(test, node, format!("must have {members_min} or more members"));
    }

    // Then check each member against the shape of its field.
    for (key, member) in node.members() {
        match fields.clone().find(|field| field.name == key) {
            Some(field) => field.shape.check(test, &member, report),

            // CSAF 2.0 tolerates unknown members.
            None => report.add_violation_unless(
                !report.is_csaf_2_1(),
                test,
                &member,
                "is not a member that CSAF 2.1 allows here",
            ),
        }
    }
}

const URI: SchemaShape = Matching(is_uri, "a URI");
const TIME: SchemaShape = Changed(
    &Matching(is_time, "a time such as 2027-01-15T09:00:00Z"),
    &Test("6.1.37", &Matching(is_csaf_2_1_timestamp, "a time such as 2027-01-15T09:00:00Z")),
);
const VERSION: SchemaShape = Matching(is_version, "an integer or a semantic version, as a string");
const LANGUAGE: SchemaShape = Matching(is_language_tag, "a language tag");
const TEXTS: SchemaShape = List(&Text);
const DISTINCT_TEXTS: SchemaShape = Set(1, &Text);
const PRODUCT_IDS: SchemaField = optional("product_ids", DISTINCT_TEXTS);
const GROUP_IDS: SchemaField = optional("group_ids", DISTINCT_TEXTS);
const DATE: SchemaField = optional("date", TIME);

#[rustfmt::skip] // A table, as are the following.
const EXTENSION: SchemaShape = Object(0, &[
    required("$schema", URI),
    required("category", OneOf("essential significant supplementary")),
    required("content", AnyObject),
    required("critical", Boolean),
]);
const EXTENSIONS: SchemaField = optional("x_extensions", Set(1, &Test("6.1.60.1", &EXTENSION))).only_in_2_1();

#[rustfmt::skip]
const ACKNOWLEDGMENT: SchemaShape = Object(1, &[
    optional("names", TEXTS), optional("organization", Text), optional("summary", Text), optional("urls", List(&URI)),
]);
#[rustfmt::skip]
const NOTE: SchemaShape = Object(0, &[
    optional("audience", Text),
    required("category", OneOf("description details faq general legal_disclaimer other summary")),
    GROUP_IDS.only_in_2_1(), PRODUCT_IDS.only_in_2_1(), required("text", Text), optional("title", Text),
]);
const REFERENCE: SchemaShape =
    Object(0, &[optional("category", OneOf("external self")), required("summary", Text), required("url", URI)]);

#[rustfmt::skip]
const TLP: SchemaShape = Object(0, &[
    required("label", Changed(&OneOf("AMBER GREEN RED WHITE"), &OneOf("AMBER AMBER+STRICT CLEAR GREEN RED"))),
    optional("url", URI),
]);
const SHARING_GROUP: SchemaShape =
    Object(0, &[required("id", Matching(is_group_id, "a UUID in lower case")), optional("name", Text)]);
#[rustfmt::skip]
const DISTRIBUTION: SchemaShape = Object(1, &[
    optional("sharing_group", SHARING_GROUP).only_in_2_1(), optional("text", Text),
    optional("tlp", TLP).only_in_2_0(), required("tlp", TLP).only_in_2_1(),
]);
#[rustfmt::skip]
const PUBLISHER: SchemaShape = Object(0, &[
    required("category", OneOf("coordinator discoverer other translator user vendor")).only_in_2_0(),
    required("category", OneOf("coordinator discoverer multiplier other translator user vendor")).only_in_2_1(),
    optional("contact_details", Text), optional("issuing_authority", Text),
    required("name", Text), required("namespace", URI),
]);
const ENGINE: SchemaShape = Object(0, &[required("name", Text), optional("version", Text)]);
const GENERATOR: SchemaShape = Object(0, &[DATE, required("engine", ENGINE)]);
#[rustfmt::skip]
const REVISION: SchemaShape = Object(0, &[
    required("date", TIME), optional("legacy_version", Text), required("number", VERSION), required("summary", Text),
]);
#[rustfmt::skip]
const TRACKING: SchemaShape = Object(0, &[
    optional("aliases", DISTINCT_TEXTS), required("current_release_date", TIME), optional("generator", GENERATOR),
    required("id", Matching(is_trimmed, "one line without spaces around it")),
    required("initial_release_date", TIME), required("revision_history", List(&REVISION)),
    required("status", OneOf("draft final interim")), required("version", VERSION),
]);
const SEVERITY: SchemaShape = Object(0, &[optional("namespace", URI), required("text", Text)]);
const NAME: SchemaShape = Matching(is_category, "a name that neither starts nor ends with a space, `-`, `_` or `.`");
#[rustfmt::skip]
const DOCUMENT: SchemaShape = Object(0, &[
    optional("acknowledgments", List(&ACKNOWLEDGMENT)), optional("aggregate_severity", SEVERITY),
    required("category", NAME), required("csaf_version", OneOf("2.0 2.1")),
    optional("distribution", DISTRIBUTION).only_in_2_0(), required("distribution", DISTRIBUTION).only_in_2_1(),
    optional("lang", LANGUAGE), optional("license_expression", Text).only_in_2_1(), optional("notes", List(&NOTE)),
    required("publisher", PUBLISHER), optional("references", List(&REFERENCE)), optional("source_lang", LANGUAGE),
    required("title", Text), required("tracking", TRACKING), EXTENSIONS,
]);

#[rustfmt::skip]
const FILE_HASH: SchemaShape = Object(0, &[
    required("algorithm", Changed(&Text, &Matching(is_algorithm, "a name in lower case"))),
    required("value", Matching(is_digest, "32 or more hexadecimal digits")).only_in_2_0(),
    required("value", Matching(is_lower_digest, "32 or more hexadecimal digits in lower case")).only_in_2_1(),
]);
const HASHES: SchemaShape =
    Object(0, &[required("file_hashes", Changed(&List(&FILE_HASH), &Set(1, &FILE_HASH))), required("filename", Text)]);
const GENERIC_URI: SchemaShape = Object(0, &[required("namespace", URI), required("uri", URI)]);
#[rustfmt::skip]
const HELPER: SchemaShape = Object(1, &[
    optional("cpe", Changed(&Matching(is_csaf_2_0_cpe, "a CPE"), &Matching(is_csaf_2_1_cpe, "a CPE"))),
    optional("hashes", Changed(&List(&HASHES), &Set(1, &HASHES))), optional("model_numbers", DISTINCT_TEXTS),
    optional("purl", Matching(is_purl, "a package URL")).only_in_2_0(),
    optional("purls", Set(1, &Matching(is_lower_purl, "a package URL"))).only_in_2_1(),
    optional("sbom_urls", Changed(&List(&URI), &Set(1, &URI))), optional("serial_numbers", DISTINCT_TEXTS),
    optional("skus", Changed(&TEXTS, &DISTINCT_TEXTS)),
    optional("x_generic_uris", Changed(&List(&GENERIC_URI), &Set(1, &GENERIC_URI))),
]);
#[rustfmt::skip]
const PRODUCT: SchemaShape = Object(0, &[
    required("name", Text), required("product_id", Text), optional("product_identification_helper", HELPER), EXTENSIONS,
]);
#[rustfmt::skip]
const BRANCH: SchemaShape = Object(3, &[
    optional("branches", List(&Branch)),
    required("category", OneOf("architecture host_name language legacy patch_level product_family product_name \
        product_version product_version_range service_pack specification vendor")).only_in_2_0(),
    required("category", OneOf("architecture host_name language patch_level platform product_family product_name \
        product_version product_version_range service_pack specification vendor")).only_in_2_1(),
    required("name", Text), optional("product", PRODUCT),
]);
const GROUP: SchemaShape =
    Object(0, &[required("group_id", Text), required("product_ids", Set(2, &Text)), optional("summary", Text)]);
const RELATION: SchemaField = required(
    "category",
    OneOf("default_component_of external_component_of installed_on installed_with optional_component_of"),
);
#[rustfmt::skip]
const RELATIONSHIP: SchemaShape = Object(0, &[
    RELATION, required("full_product_name", PRODUCT),
    required("product_reference", Text), required("relates_to_product_reference", Text),
]);
const SUBPATH: SchemaShape = Object(0, &[RELATION, required("next_product_reference", Text)]);
#[rustfmt::skip]
const PRODUCT_PATH: SchemaShape = Object(0, &[
    required("beginning_product_reference", Text), required("full_product_name", PRODUCT),
    required("subpaths", List(&SUBPATH)),
]);
#[rustfmt::skip]
const PRODUCT_TREE: SchemaShape = Object(1, &[
    optional("branches", List(&Branch)), optional("full_product_names", List(&PRODUCT)),
    optional("product_groups", List(&GROUP)), optional("product_paths", List(&PRODUCT_PATH)).only_in_2_1(),
    optional("relationships", List(&RELATIONSHIP)).only_in_2_0(),
]);

#[rustfmt::skip]
const CWE: SchemaShape = Object(0, &[
    required("id", Matching(is_cwe, "an ID such as CWE-79")), required("name", Changed(&Text, &NAME)),
    required("version", Matching(is_cwe_version, "a version such as 4.16")).only_in_2_1(),
]);
const EXPLOITATION: SchemaShape =
    Object(3, &[required("date", TIME), required("exploitation_date", TIME), GROUP_IDS, PRODUCT_IDS]);
#[rustfmt::skip]
const FLAG: SchemaShape = Object(0, &[
    DATE, GROUP_IDS, PRODUCT_IDS,
    required("label", OneOf("component_not_present inline_mitigations_already_exist \
        vulnerable_code_cannot_be_controlled_by_adversary vulnerable_code_not_in_execute_path vulnerable_code_not_present")),
]);
const ID: SchemaShape = Object(
    0,
    &[GROUP_IDS.only_in_2_1(), PRODUCT_IDS.only_in_2_1(), required("system_name", Text), required("text", Text)],
);
#[rustfmt::skip]
const INVOLVEMENT: SchemaShape = Object(0, &[
    optional("contact", Text).only_in_2_1(), DATE, GROUP_IDS.only_in_2_1(), PRODUCT_IDS.only_in_2_1(), optional("summary", Text),
    required("party", OneOf("coordinator discoverer other user vendor")),
    required("status", OneOf("completed contact_attempted disputed in_progress not_contacted open")),
]);
const PROBABILITY: SchemaShape = Matching(is_probability, "a decimal from 0.0 to 1.0, as a string");
const EPSS: SchemaShape = Object(
    0,
    &[required("percentile", PROBABILITY), required("probability", PROBABILITY), required("timestamp", TIME)],
);
const SSVC_VALUE: SchemaShape =
    Object(0, &[optional("definition", Text), required("key", Text), optional("name", Text)]);
#[rustfmt::skip]
const SSVC_SELECTION: SchemaShape = Object(0, &[
    optional("definition", Text), required("key", Text), optional("name", Text), required("namespace", Text),
    required("values", List(&SSVC_VALUE)), required("version", VERSION),
]);
#[rustfmt::skip]
const SSVC: SchemaShape = Object(0, &[
    optional("decision_point_resources", List(&AnyObject)), optional("references", List(&AnyObject)),
    required("schemaVersion", OneOf("2.0.0")), required("selections", List(&SSVC_SELECTION)),
    optional("target_ids", DISTINCT_TEXTS), required("timestamp", TIME),
]);
const CVSS_2: SchemaField = optional("cvss_v2", AnyObject);
const CVSS_3: SchemaField = optional("cvss_v3", AnyObject);
#[rustfmt::skip]
const METRIC_CONTENT: SchemaShape = Object(1, &[
    CVSS_2, CVSS_3, optional("cvss_v4", AnyObject), optional("epss", EPSS),
    optional("qualitative_severity_rating", OneOf("critical high low medium none")),
    optional("ssvc_v2", Test("6.1.46", &SSVC)), EXTENSIONS,
]);
const METRIC: SchemaShape =
    Object(0, &[required("content", METRIC_CONTENT), required("products", DISTINCT_TEXTS), optional("source", URI)]);
const SCORE: SchemaShape = Object(2, &[CVSS_2, CVSS_3, required("products", DISTINCT_TEXTS)]);
#[rustfmt::skip]
const PRODUCT_STATUS: SchemaShape = Object(1, &[
    optional("first_affected", DISTINCT_TEXTS), optional("first_fixed", DISTINCT_TEXTS),
    optional("fixed", DISTINCT_TEXTS), optional("known_affected", DISTINCT_TEXTS),
    optional("known_not_affected", DISTINCT_TEXTS), optional("last_affected", DISTINCT_TEXTS),
    optional("recommended", DISTINCT_TEXTS), optional("under_investigation", DISTINCT_TEXTS),
    optional("unknown", DISTINCT_TEXTS).only_in_2_1(),
]);
#[rustfmt::skip]
const RESTART: SchemaShape = Object(0, &[
    required("category", OneOf("connected dependencies machine none parent service system vulnerable_component zone")),
    optional("details", Text),
]);
#[rustfmt::skip]
const REMEDIATION: SchemaShape = Object(0, &[
    required("category", OneOf("mitigation no_fix_planned none_available vendor_fix workaround")).only_in_2_0(),
    required("category", OneOf("fix_planned mitigation no_fix_planned none_available optional_patch vendor_fix workaround")).only_in_2_1(),
    DATE, required("details", Text), optional("entitlements", TEXTS), GROUP_IDS, PRODUCT_IDS,
    optional("restart_required", RESTART), optional("url", URI),
]);
#[rustfmt::skip]
const THREAT: SchemaShape = Object(0, &[
    required("category", OneOf("exploit_status impact target_set")), DATE, required("details", Text), GROUP_IDS, PRODUCT_IDS,
]);
#[rustfmt::skip]
const VULNERABILITY: SchemaShape = Object(1, &[
    optional("acknowledgments", List(&ACKNOWLEDGMENT)),
    optional("cve", Matching(is_cve, "an ID such as CVE-2026-12345")),
    optional("cwe", CWE).only_in_2_0(), optional("cwes", Set(1, &CWE)).only_in_2_1(),
    optional("disclosure_date", TIME).only_in_2_1(), optional("discovery_date", TIME),
    optional("first_known_exploitation_dates", Set(1, &EXPLOITATION)).only_in_2_1(), optional("flags", Set(1, &FLAG)),
    optional("ids", Set(1, &ID)), optional("involvements", Set(1, &INVOLVEMENT)),
    optional("metrics", Set(1, &METRIC)).only_in_2_1(), optional("notes", List(&NOTE)),
    optional("product_status", PRODUCT_STATUS), optional("references", List(&REFERENCE)),
    optional("release_date", TIME).only_in_2_0(), optional("remediations", List(&REMEDIATION)),
    optional("scores", List(&SCORE)).only_in_2_0(), optional("threats", List(&THREAT)), optional("title", Text), EXTENSIONS,
]);

#[rustfmt::skip]
pub(super) const ROOT: SchemaShape = Object(0, &[
    required("$schema", OneOf(CsafVersion::V2_1.schema_url())).only_in_2_1(), required("document", DOCUMENT),
    optional("product_tree", PRODUCT_TREE), optional("vulnerabilities", List(&VULNERABILITY)), EXTENSIONS,
]);

/// Defines a function that says whether a whole text matches a pattern.
macro_rules! pattern {
    ($name:ident, $pattern:expr) => {
        fn $name(text: &str) -> bool {
            static PATTERN: LazyLock<Regex> =
                LazyLock::new(|| Regex::new(concat!("^(?:", $pattern, ")$")).expect("the pattern is a constant"));
            PATTERN.is_match(text)
        }
    };
}

pattern!(is_uri, r"[A-Za-z][A-Za-z0-9+.-]*:(?:[A-Za-z0-9._~:/?#\[\]@!$&'()*+,;=-]|%[0-9A-Fa-f]{2})*");
pattern!(is_trimmed, r"\S(?:.*\S)?");
pattern!(is_category, r"[^\s_.-](?:.*[^\s_.-])?");
pattern!(is_cve, "CVE-[0-9]{4}-[0-9]{4,}");
pattern!(is_cwe, "CWE-[1-9][0-9]{0,5}");
pattern!(is_cwe_version, r"[1-9][0-9]*\.(?:0|[1-9][0-9]*)(?:\.[0-9]+)?");
pattern!(is_digest, "[0-9a-fA-F]{32,}");
pattern!(is_lower_digest, "[0-9a-f]{32,}");
pattern!(is_algorithm, "[0-9a-z][0-9a-z-]*");
pattern!(is_probability, r"0\.[0-9]+|1\.0+");
pattern!(is_integer, "0|[1-9][0-9]*");
pattern!(
    is_group_id,
    "[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}|0{8}(?:-0{4}){3}-0{12}|f{8}(?:-f{4}){3}-f{12}"
);
pattern!(is_purl, r"pkg:[A-Za-z.+-][A-Za-z0-9.+-]*/.+");
pattern!(is_lower_purl, r"pkg:[a-z][a-z0-9.-]*/.+");
pattern!(
    is_rfc_3339,
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt ][0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]+)?(?:[Zz]|[+-](?:[01][0-9]|2[0-3]):[0-5][0-9])"
);
pattern!(is_cpe_uri, "c[pP][eE]:/[AHOaho]?(?::[A-Za-z0-9._~%-]*){0,6}");
pattern!(has_cpe_parts, cpe_2_3!());
pattern!(starts_with_cpe_parts, concat!(cpe_2_3!(), ".*"));
pattern!(is_licence_id, r"[A-Za-z0-9.-]+\+?");

/// A formatted string of CPE 2.3: part, five components, language, four components.
macro_rules! cpe_2_3 {
    () => {
        concat!(
            r"cpe:2\.3:[aho*-]",
            cpe_component!(),
            r"{5}:(?:[a-zA-Z]{2,3}(?:-(?:[a-zA-Z]{2}|[0-9]{3}))?|[*-])",
            cpe_component!(),
            "{4}"
        )
    };
}
macro_rules! cpe_component {
    () => {
        r"(?::(?:(?:\?*|\*)(?:[a-zA-Z0-9._-]|\\[[:punct:]])+(?:\?*|\*)|[*-]))"
    };
}
use {cpe_2_3, cpe_component};

/// Accepts trailing text after a CPE 2.3 name, as the CSAF 2.0 schema does. Published advisories rely on that.
fn is_csaf_2_0_cpe(text: &str) -> bool {
    starts_with_cpe_parts(text) || is_cpe_uri(text)
}

fn is_csaf_2_1_cpe(text: &str) -> bool {
    has_cpe_parts(text) || is_cpe_uri(text)
}

fn is_version(text: &str) -> bool {
    is_integer(text) || semver::Version::parse(text).is_ok()
}

fn is_language_tag(text: &str) -> bool {
    language_tags::LanguageTag::parse(text).is_ok()
}

pub(in crate::formats::csaf) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    /// The length of `2026-01-01T00:00:00.` plus nine digits. Precision beyond nanoseconds is dropped.
    const PRECISE_BYTES: usize = 29;

    if !is_rfc_3339(text) {
        return None;
    }

    let offset = text.rfind(['Z', 'z', '+', '-'])?;
    format!("{}{}", text.get(..offset.min(PRECISE_BYTES))?, text.get(offset..)?).parse().ok()
}

fn is_time(text: &str) -> bool {
    parse_timestamp(text).is_some()
}

/// CSAF 2.1 demands capital `T` and `Z`, and forbids leap seconds.
fn is_csaf_2_1_timestamp(text: &str) -> bool {
    is_time(text) && !text.contains(['t', 'z', ' ']) && text.get(17..19) != Some("60")
}

/// Whether a package URL has a name, and well-formed qualifiers.
pub(super) fn is_complete_purl(text: &str) -> bool {
    let text = text.split('#').next().unwrap_or_default();
    let (path, qualifiers) = text.split_once('?').unwrap_or((text, ""));
    let (kind, rest) = path.trim_start_matches("pkg:").split_once('/').unwrap_or_default();
    let (namespace, name) = rest.rsplit_once('/').unwrap_or(("", rest));

    let is_key = |key: &str| {
        key.starts_with(|c: char| !c.is_ascii_digit())
            && key.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    };
    let mut qualifiers = qualifiers.split('&').filter(|pair| !pair.is_empty());
    name.starts_with(|c| c != '@')
        && (kind != "maven" || !namespace.is_empty())
        && (kind != "oci" || namespace.is_empty())
        && qualifiers.all(|pair| pair.split_once('=').is_some_and(|(key, _)| is_key(key)))
}

fn is_licence_id_or_reference(word: &str) -> bool {
    let is_reference = word.to_ascii_lowercase().starts_with("licenseref-");
    is_licence_id(word) && (!is_reference || word.starts_with("LicenseRef-") && !word.ends_with('+'))
}

/// The last token that was read from a licence expression.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LicenceToken {
    /// `AND`, `OR`, `(` or the start of the text, after which an operand must follow.
    Operator,
    /// A licence, which may get an exception.
    Licence,
    /// An exception or `)`.
    OperandEnd,
}

/// Whether a text has the syntax of an SPDX licence expression, such as `(MIT OR Apache-2.0) AND ISC`.
pub(super) fn is_licence_expression(text: &str) -> bool {
    use LicenceToken::{Licence, OperandEnd, Operator};

    let spaced = text.replace('(', " ( ").replace(')', " ) ");
    let mut words = spaced.split_whitespace();
    let mut last = Operator;
    while let Some(word) = words.next() {
        last = match (last, word) {
            (Operator, "(") | (Licence | OperandEnd, "AND" | "and" | "OR" | "or") => Operator,
            (Operator, _) if is_licence_id_or_reference(word) => Licence,
            (Licence, "WITH" | "with") if words.next().is_some_and(is_licence_id_or_reference) => OperandEnd,
            (Licence | OperandEnd, ")") => OperandEnd,
            _ => return false,
        };
    }
    last != Operator && has_balanced_parentheses(text)
}

fn has_balanced_parentheses(text: &str) -> bool {
    let final_depth = text.chars().try_fold(0_usize, |depth, character| match character {
        '(' => Some(depth + 1),
        ')' => depth.checked_sub(1),
        _ => Some(depth),
    });
    final_depth == Some(0)
}
