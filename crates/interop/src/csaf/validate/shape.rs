//! The part of JSON Schema that CSAF uses, as constants.

use crate::csaf::CsafVersion;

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
    pub(super) name: &'static str,
    pub(super) shape: Shape,
    pub(super) is_required: bool,
    pub(super) only_in: Option<CsafVersion>,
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
