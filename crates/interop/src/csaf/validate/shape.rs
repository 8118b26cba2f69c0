//! The part of JSON Schema that CSAF uses, as constants.

use std::collections::HashSet;

use super::node::Node;
use super::{Report, SCHEMA, structure};
use crate::csaf::CsafVersion;
use crate::json::Kind;

/// What a value must look like.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    /// A string that is not empty.
    Text,
    /// A string that a function accepts, and what to call it.
    Matching(fn(&str) -> bool, &'static str),
    /// One of these words, separated by spaces.
    OneOf(&'static str),
    Boolean,
    /// Any object that is not empty.
    AnyObject,
    /// An object with at least so many members. CSAF 2.1 allows no others than these.
    Object(usize, &'static [Field]),
    /// An array that is not empty.
    List(&'static Shape),
    /// An array of at least so many distinct items.
    Set(usize, &'static Shape),
    /// One shape in CSAF 2.0, another in 2.1.
    Changed(&'static Shape, &'static Shape),
    /// A shape whose violations count under a mandatory test.
    Test(&'static str, &'static Shape),
    /// A branch of the product tree, which contains itself.
    Branch,
}

/// A member of an object.
#[derive(Clone, Copy)]
pub(super) struct Field {
    name: &'static str,
    shape: Shape,
    is_required: bool,
    only_in: Option<CsafVersion>,
}

pub(super) const fn optional(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, is_required: false, only_in: None }
}

pub(super) const fn required(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, is_required: true, only_in: None }
}

impl Field {
    pub(super) const fn in_2_0(self) -> Self {
        Self { only_in: Some(CsafVersion::V2_0), ..self }
    }

    pub(super) const fn in_2_1(self) -> Self {
        Self { only_in: Some(CsafVersion::V2_1), ..self }
    }
}

impl Shape {
    pub(super) fn check(self, node: &Node<'_>, report: &mut Report) {
        self.check_as(SCHEMA, node, report);
    }

    fn check_as(self, test: &'static str, node: &Node<'_>, report: &mut Report) {
        let text = node.value.text();
        match self {
            Self::Text => {
                report.require(text.is_some_and(|text| !text.is_empty()), test, node, "must be a non-empty string");
            }
            Self::Matching(accepts, what) if !text.as_deref().is_some_and(accepts) => {
                report.add(test, node, format!("must be {what}"));
            }
            Self::OneOf(words) if !text.is_some_and(|text| words.split(' ').any(|word| word == text)) => {
                report.add(test, node, format!("must be one of {}", words.replace(' ', ", ")));
            }
            Self::Matching(..) | Self::OneOf(_) => {}
            Self::Boolean => {
                report.require(matches!(node.value.raw, "true" | "false"), test, node, "must be a boolean")
            }
            Self::AnyObject => {
                report.require(node.members().next().is_some(), test, node, "must be a non-empty object")
            }
            Self::Object(members_min, fields) => check_object(members_min, fields, test, node, report),
            Self::List(item) => item.check_items(1, test, node, report),
            Self::Set(items_min, item) => {
                item.check_items(items_min, test, node, report);
                let mut seen = HashSet::new();
                for item in node.items() {
                    // Parsing sorts the keys and unifies the escapes.
                    let parsed = serde_json::from_str::<serde_json::Value>(item.value.raw);
                    let is_new = seen.insert(parsed.map_or_else(|_| item.value.raw.to_owned(), |it| it.to_string()));
                    report.require(is_new, test, &item, "repeats an earlier item");
                }
            }
            Self::Changed(old, new) => (if report.is_2_1() { new } else { old }).check_as(test, node, report),
            Self::Test(test, shape) => shape.check_as(test, node, report),
            Self::Branch => {
                structure::BRANCH.check_as(test, node, report);
                let is_exclusive = node.members().count() <= 3;
                report.require(is_exclusive, test, node, "must have `category`, `name`, and `branches` or `product`");
            }
        }
    }

    fn check_items(self, items_min: usize, test: &'static str, list: &Node<'_>, report: &mut Report) {
        if list.items().take(items_min).count() < items_min {
            report.add(test, list, format!("must be an array of {items_min} or more items"));
        }
        list.items().for_each(|item| self.check_as(test, &item, report));
    }
}

fn check_object(members_min: usize, fields: &[Field], test: &'static str, node: &Node<'_>, report: &mut Report) {
    let Kind::Object(members) = &node.value.kind else { return report.add(test, node, "must be an object") };
    let version = report.version;
    let fields = fields.iter().filter(|field| field.only_in.is_none_or(|only| only == version));
    for field in fields.clone().filter(|field| field.is_required && !node.has(field.name)) {
        report.add(test, node, format!("lacks `{}`", field.name));
    }
    if members.len() < members_min {
        report.add(test, node, format!("must have {members_min} or more members"));
    }
    for (key, member) in node.members() {
        match fields.clone().find(|field| field.name == key) {
            Some(field) => field.shape.check_as(test, &member, report),
            None => report.require(!report.is_2_1(), test, &member, "is not a member that CSAF 2.1 allows here"),
        }
    }
}
