//! Checks a JSON value against its expected shape.

use std::collections::HashSet;

use super::node::LocatedValue;
use super::shape::{SchemaField, SchemaShape};
use super::{ValidationReport, structure};
use crate::values::json::Kind;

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
            Self::OneOf(choices) => check_value_among_choices(choices, test, node, report),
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
            Self::Branch => check_branch(test, node, report),
        }
    }

    fn check_items(self, items_min: usize, test: &'static str, list: &LocatedValue<'_>, report: &mut ValidationReport) {
        if list.items().take(items_min).count() < items_min {
            report.add_violation(test, list, format!("must be an array of {items_min} or more items"));
        }
        list.items().for_each(|item| self.check(test, &item, report));
    }
}

/// Checks that a value is one of the space-separated `choices`.
fn check_value_among_choices(
    choices: &str,
    test: &'static str,
    node: &LocatedValue<'_>,
    report: &mut ValidationReport,
) {
    let is_listed = node.value.text().is_some_and(|text| choices.split(' ').any(|choice| choice == text));
    if !is_listed {
        report.add_violation(test, node, format!("must be one of {}", choices.replace(' ', ", ")));
    }
}

/// Checks a branch of the product tree, which has either further branches or a product.
fn check_branch(test: &'static str, node: &LocatedValue<'_>, report: &mut ValidationReport) {
    structure::BRANCH.check(test, node, report);
    let is_exclusive = node.members().count() <= 3;
    report.add_violation_unless(is_exclusive, test, node, "must have `category`, `name`, and `branches` or `product`");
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
