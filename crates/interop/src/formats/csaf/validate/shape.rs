//! The part of JSON Schema that CSAF uses, as constants.

use crate::formats::csaf::CsafVersion;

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
    pub(super) name: &'static str,
    pub(super) shape: SchemaShape,
    pub(super) is_required: bool,
    pub(super) only_in: Option<CsafVersion>,
}

pub(super) const fn optional(name: &'static str, shape: SchemaShape) -> SchemaField {
    SchemaField { name, shape, is_required: false, only_in: None }
}

pub(super) const fn required(name: &'static str, shape: SchemaShape) -> SchemaField {
    SchemaField { name, shape, is_required: true, only_in: None }
}

impl SchemaField {
    pub(super) const fn only_in_2_0(self) -> Self {
        Self { only_in: Some(CsafVersion::V2_0), ..self }
    }

    pub(super) const fn only_in_2_1(self) -> Self {
        Self { only_in: Some(CsafVersion::V2_1), ..self }
    }
}
