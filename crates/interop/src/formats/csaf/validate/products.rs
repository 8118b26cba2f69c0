//! Mandatory tests of the product tree, and of the references to it.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{HashMap, HashSet};

use super::report::LocatedValue;
use super::{ValidationReport, shape};
use crate::formats::dependencies::find_cycles;

/// Maximum number of product IDs that a document's groups may expand to. The cost is statements times group size.
const EXPANSIONS_MAX: usize = 1 << 24;
const BRANCH_DEPTH_MAX: usize = 30;

/// Paths of the statements that refer to products and groups.
const STATEMENTS: [&str; 8] = [
    "document/notes/*",
    "vulnerabilities/*/first_known_exploitation_dates/*",
    "vulnerabilities/*/flags/*",
    "vulnerabilities/*/ids/*",
    "vulnerabilities/*/involvements/*",
    "vulnerabilities/*/notes/*",
    "vulnerabilities/*/remediations/*",
    "vulnerabilities/*/threats/*",
];
/// Other references to products, outside relationships.
const REFERENCES: [&str; 4] = [
    "product_tree/product_groups/*/product_ids/*",
    "vulnerabilities/*/metrics/*/products/*",
    "vulnerabilities/*/product_status/*/*",
    "vulnerabilities/*/scores/*/products/*",
];
/// References inside a relationship of CSAF 2.0 or a product path of 2.1.
const COMPONENTS: [&str; 4] = [
    "product_reference",
    "relates_to_product_reference",
    "beginning_product_reference",
    "subpaths/*/next_product_reference",
];

pub(super) type ProductIds<'a> = HashSet<Cow<'a, str>>;

pub(super) struct ProductGroups<'a> {
    groups: HashMap<Cow<'a, str>, Vec<Cow<'a, str>>>,
    expansions: Cell<usize>,
}

impl<'a> ProductGroups<'a> {
    /// Runs the mandatory tests of the product tree and of all references to it. Returns the groups that it
    /// defines.
    pub(super) fn validate_tree_and_collect_groups(root: &LocatedValue<'a>, report: &mut ValidationReport) -> Self {
        // Products are defined in branches, in a flat list, and as compositions of other products.
        let mut products = Vec::new();
        for branch in root.find_all("product_tree/branches/*") {
            check_branch_and_collect_products(&branch, &mut Vec::new(), &mut products, report);
        }
        let composed =
            [root.find_all("product_tree/relationships/*"), root.find_all("product_tree/product_paths/*")].concat();
        products.extend(root.find_all("product_tree/full_product_names/*"));
        products.extend(composed.iter().filter_map(|composition| composition.get("full_product_name")));

        let product_ids = check_and_collect_product_ids(&products, report);
        report_circular_product_definitions(&composed, report);
        let groups = Self { groups: check_and_collect_groups(root, report), expansions: Cell::new(0) };
        groups.check_references(root, &composed, &product_ids, report);
        groups
    }

    /// Checks that every product or group ID that the document uses is defined.
    fn check_references(
        &self,
        root: &LocatedValue<'a>,
        composed: &[LocatedValue<'a>],
        product_ids: &ProductIds<'a>,
        report: &mut ValidationReport,
    ) {
        let statements: Vec<_> = STATEMENTS.iter().flat_map(|path| root.find_all(path)).collect();
        let in_lists = REFERENCES.iter().flat_map(|path| root.find_all(path));
        let in_statements = statements.iter().flat_map(|statement| statement.find_all("product_ids/*"));
        let in_compositions = composed.iter().flat_map(list_component_product_references);
        for id in in_lists.chain(in_statements).chain(in_compositions) {
            let is_defined = product_ids.contains(&id.text());
            report.add_violation_unless(is_defined, "6.1.1", &id, "the product tree does not define this product ID");
        }

        for id in statements.iter().flat_map(|statement| statement.find_all("group_ids/*")) {
            let is_defined = self.groups.contains_key(&id.text());
            report.add_violation_unless(is_defined, "6.1.4", &id, "the product tree does not define this group ID");
        }
    }

    /// The products that a statement names, directly or through groups.
    pub(super) fn resolve_products(&self, statement: &LocatedValue<'a>) -> ProductIds<'a> {
        let mut products: ProductIds<'a> = statement.find_all("product_ids/*").iter().map(LocatedValue::text).collect();
        for members in statement.find_all("group_ids/*").iter().filter_map(|id| self.groups.get(&id.text())) {
            self.expansions.set(self.expansions.get().saturating_add(members.len()));
            if !self.exceeds_expansion_limit() {
                products.extend(members.iter().cloned());
            }
        }
        products
    }

    pub(super) fn exceeds_expansion_limit(&self) -> bool {
        self.expansions.get() > EXPANSIONS_MAX
    }
}

/// Checks that each product has a unique ID and a valid identification helper. Returns the IDs.
fn check_and_collect_product_ids<'a>(products: &[LocatedValue<'a>], report: &mut ValidationReport) -> ProductIds<'a> {
    let mut ids = ProductIds::new();
    for product in products {
        for id in product.find_all("product_id") {
            report.add_violation_unless(ids.insert(id.text()), "6.1.2", &id, "this product ID is already defined");
        }
        let Some(helper) = product.get("product_identification_helper") else { continue };
        check_package_urls(&helper, report);
        check_hash_algorithms(&helper, report);
        if report.is_csaf_2_1() {
            check_one_wildcard_per_number(&helper, report);
        }
    }
    ids
}

/// Checks that each group has a unique ID. Returns the product IDs of each group.
fn check_and_collect_groups<'a>(
    root: &LocatedValue<'a>,
    report: &mut ValidationReport,
) -> HashMap<Cow<'a, str>, Vec<Cow<'a, str>>> {
    let mut groups = HashMap::new();
    for group in root.find_all("product_tree/product_groups/*") {
        let Some(id) = group.get("group_id") else { continue };
        let members = group.find_all("product_ids/*").iter().map(LocatedValue::text).collect();
        let is_new = groups.insert(id.text(), members).is_none();
        report.add_violation_unless(is_new, "6.1.5", &id, "this group ID is already defined");
    }
    groups
}

fn list_component_product_references<'a>(composed: &LocatedValue<'a>) -> Vec<LocatedValue<'a>> {
    COMPONENTS.iter().flat_map(|path| composed.find_all(path)).collect()
}

/// Checks a branch of the product tree and its descendants, and adds the products that they define to `products`.
///
/// `ancestors` holds the categories of the branches above it.
fn check_branch_and_collect_products<'a>(
    branch: &LocatedValue<'a>,
    ancestors: &mut Vec<Cow<'a, str>>,
    products: &mut Vec<LocatedValue<'a>>,
    report: &mut ValidationReport,
) {
    let category = branch.text_at("category");
    check_branch_name(branch, &category, report);
    if report.is_csaf_2_1() {
        check_branch_nesting(branch, &category, ancestors, report);
    }

    products.extend(branch.get("product"));
    ancestors.push(category);
    for child in branch.find_all("branches/*") {
        check_branch_and_collect_products(&child, ancestors, products, report);
    }
    ancestors.pop();
}

/// Checks that a branch's name is a single version or a range, as its category says.
fn check_branch_name(branch: &LocatedValue<'_>, category: &str, report: &mut ValidationReport) {
    const RANGE_WORDS: [&str; 7] = ["after", "all", "before", "earlier", "later", "prior", "versions"];

    let Some(name) = branch.get("name") else { return };
    let text = name.text().to_lowercase();
    if category == "product_version" {
        let is_range = text.contains(['<', '>']) || text.split_whitespace().any(|word| RANGE_WORDS.contains(&word));
        report.add_violation_unless(!is_range, "6.1.31", &name, "a range needs the category product_version_range");
    } else if category == "product_version_range" && report.is_csaf_2_1() {
        check_version_range_syntax(&name, report);
    }
}

/// Checks the limits that CSAF 2.1 sets on how branches nest.
fn check_branch_nesting(
    branch: &LocatedValue<'_>,
    category: &str,
    ancestors: &[Cow<'_, str>],
    report: &mut ValidationReport,
) {
    let has_ancestor = |wanted: &str| ancestors.iter().any(|known| known == wanted);
    report.add_violation_unless(
        ancestors.len() != BRANCH_DEPTH_MAX,
        "6.1.34",
        branch,
        "more than 30 branches are nested",
    );

    let is_stacked = category != "product_family" && has_ancestor(category);
    report.add_violation_unless(!is_stacked, "6.1.57", branch, "a branch above it has the same category");

    let is_mixed = category == "product_version" && has_ancestor("product_version_range")
        || category == "product_version_range" && has_ancestor("product_version");
    report.add_violation_unless(!is_mixed, "6.1.58", branch, "one path has both a version and a version range");
}

/// Checks that `name` is a range of product versions, either with a type, as in `vers:npm/>=2.0|<2.3`, or as the
/// constraints alone. The order of the constraints depends on the type, and is not checked. Each violation is
/// reported under the number of its test in the CSAF standard.
fn check_version_range_syntax(name: &LocatedValue<'_>, report: &mut ValidationReport) {
    let text = name.text();
    let Some(constraints) = extract_version_constraints(&text) else { return };

    let is_valid = constraints.split('|').all(is_version_constraint);
    report.add_violation_unless(
        is_valid,
        "6.1.50",
        name,
        "must be a range such as `vers:npm/>=2.0|<2.3` or `>=2.0|<2.3`",
    );

    // `2.0` and `=2.0` are well-formed, but name one version instead of a range.
    let is_single = is_valid && !constraints.contains(['|', '<', '>', '!']);
    report.add_violation_unless(!is_single, "6.1.59", name, "a single version needs the category product_version");
}

/// Strips `vers:TYPE/` from a version range, if present. Returns `None` for a wildcard, which has no constraints.
fn extract_version_constraints(range: &str) -> Option<&str> {
    let Some(typed) = range.strip_prefix("vers:") else { return Some(range) };
    match typed.split_once('/').unwrap_or_default() {
        (_, "*") | ("", "all") => None,
        // These two types allow only the wildcard. The empty text is not a valid constraint.
        ("all" | "none", _) => Some(""),
        (_, constraints) => Some(constraints),
    }
}

/// Whether a text is an optional comparison sign followed by a version.
fn is_version_constraint(constraint: &str) -> bool {
    let version = [">=", "<=", "!=", ">", "<", "="].iter().find_map(|sign| constraint.strip_prefix(sign));
    let version = version.unwrap_or(constraint);
    !version.is_empty() && !version.contains(|c: char| c.is_whitespace() || "<>=*/".contains(c))
}

/// Checks that a product's package URLs are valid and name the same package.
fn check_package_urls(helper: &LocatedValue<'_>, report: &mut ValidationReport) {
    let purls = [helper.find_all("purl"), helper.find_all("purls/*")].concat();
    let first = purls.first().map(strip_purl_qualifiers);
    for purl in &purls {
        report.add_violation_unless(shape::is_complete_purl(&purl.text()), "6.1.13", purl, "invalid package URL");
        let is_same = Some(strip_purl_qualifiers(purl)) == first;
        report.add_violation_unless(
            is_same,
            "6.1.42",
            purl,
            "the package URLs of a product may differ in their qualifiers only",
        );
    }
}

/// Checks that no file has two hashes of one algorithm.
fn check_hash_algorithms(helper: &LocatedValue<'_>, report: &mut ValidationReport) {
    for file in helper.find_all("hashes/*") {
        let mut seen = HashSet::new();
        for algorithm in file.find_all("file_hashes/*/algorithm") {
            let is_new = seen.insert(algorithm.text());
            report.add_violation_unless(
                is_new,
                "6.1.25",
                &algorithm,
                "the file already has a hash with this algorithm",
            );
        }
    }
}

/// Checks that each number has at most one wildcard. Escaped backslashes and stars do not count.
fn check_one_wildcard_per_number(helper: &LocatedValue<'_>, report: &mut ValidationReport) {
    for (test, path) in [("6.1.43", "model_numbers/*"), ("6.1.44", "serial_numbers/*"), ("6.1.61", "skus/*")] {
        for number in helper.find_all(path) {
            let stars = number.text().replace("\\\\", "").replace("\\*", "").matches('*').count();
            report.add_violation_unless(stars <= 1, test, &number, "has several unescaped `*`");
        }
    }
}

/// Turns `package?qualifiers#subpath` into `package#subpath`.
fn strip_purl_qualifiers(purl: &LocatedValue<'_>) -> String {
    let text = purl.text();
    let (rest, subpath) = text.split_once('#').unwrap_or((&text, ""));
    format!("{}#{subpath}", rest.split('?').next().unwrap_or_default())
}

/// Finds products that are defined in terms of themselves.
fn report_circular_product_definitions(composed: &[LocatedValue<'_>], report: &mut ValidationReport) {
    let ids: Vec<_> = composed.iter().map(|composition| composition.text_at("full_product_name/product_id")).collect();
    let index_by_id: HashMap<&str, usize> = ids.iter().map(AsRef::as_ref).zip(0..).collect();

    let components = |product| {
        let references = list_component_product_references(product);
        references.iter().filter_map(|id| index_by_id.get(&*id.text()).copied()).collect()
    };
    let components: Vec<Vec<usize>> = composed.iter().map(components).collect();
    for (product, is_circular) in composed.iter().zip(find_cycles(&components, Vec::as_slice)) {
        report.add_violation_unless(!is_circular, "6.1.3", product, "the definition of this product is circular");
    }
}
