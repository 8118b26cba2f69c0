//! Compression dictionaries for single units.
//!
//! A unit must not be compressed against its neighbours, because they may be erased. A *template* holds only the CBOR tokens that all
//! units of one shape have in common. A version that keeps any of those units therefore learns nothing from it about the others.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_protocol::object::cti::{PathStep, Unit};
use minicbor::bytes::ByteVec;
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode};

use crate::erasure::DICTIONARY;

/// Longer units compress well by themselves.
const UNIT_BYTES_MAX: usize = 8 << 10;
/// Units of further shapes use the fixed dictionary.
const SHAPES_MAX: usize = 1_024;
/// Every manifest repeats its templates, which does not pay for a rarer shape.
const MEMBERS_MIN: usize = 32;

/// The templates of a version. Their numbers stay the same in later versions, where an unused one is empty.
#[derive(Default, Encode, Decode)]
#[cbor(transparent)]
pub(super) struct TemplateTable(Vec<ByteVec>);

impl TemplateTable {
    pub(super) fn template_or_default_dictionary(&self, number: Option<usize>) -> &[u8] {
        number.and_then(|number| self.0.get(number)).map_or(DICTIONARY, |template| template.as_slice())
    }

    pub(super) fn copy_used_templates(&self, is_used: impl Fn(usize) -> bool) -> Self {
        let keep = |(number, template): (usize, &ByteVec)| match is_used(number) {
            true => template.clone(),
            false => ByteVec::from(Vec::new()),
        };
        Self(self.0.iter().enumerate().map(keep).collect())
    }

    /// Returns the number of a template, adding it if it is new.
    pub(super) fn intern(&mut self, template: Vec<u8>) -> usize {
        let known = self.0.iter().position(|known| known.as_slice() == template.as_slice());
        known.unwrap_or_else(|| {
            self.0.push(template.into());
            self.0.len() - 1
        })
    }
}

/// A hash of a unit's type and field names. A collision only makes a template shorter.
pub(super) fn hash_type_and_field_names(unit: &Unit) -> u64 {
    let mut hasher = DefaultHasher::new();
    unit.type_name.hash(&mut hasher);
    unit.attributes.first().map(|attribute| attribute.path.len()).hash(&mut hasher);
    for attribute in &unit.attributes {
        if let Some(PathStep::Key(name)) = attribute.path.last() {
            hasher.write(name.as_bytes());
        }
    }
    hasher.finish()
}

/// Finds the common tokens of each shape.
#[derive(Default)]
pub(super) struct TemplateBuilder(HashMap<u64, CommonTokens>);

struct CommonTokens {
    members: usize,
    /// The tokens of the first member. One that differs in another member is emptied.
    tokens: Vec<Vec<u8>>,
}

impl TemplateBuilder {
    /// Returns whether the unit was taken into account. Only then may it use the template.
    pub(super) fn try_add_unit(&mut self, shape: u64, unit: &[u8]) -> bool {
        if unit.len() > UNIT_BYTES_MAX || (self.0.len() >= SHAPES_MAX && !self.0.contains_key(&shape)) {
            return false;
        }
        let first = || CommonTokens { members: 0, tokens: split_cbor_tokens(unit).map(<[u8]>::to_vec).collect() };
        let common = self.0.entry(shape).or_insert_with(first);
        common.members += 1;
        let mut own = split_cbor_tokens(unit);
        for token in &mut common.tokens {
            if own.next() != Some(token.as_slice()) {
                token.clear();
            }
        }
        true
    }

    pub(super) fn build_template(&self, shape: u64) -> Option<Vec<u8>> {
        self.0.get(&shape).filter(|common| common.members >= MEMBERS_MIN).map(|common| common.tokens.concat())
    }
}

/// Splits CBOR into scalars and the headers of arrays and maps.
fn split_cbor_tokens(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut decoder = Decoder::new(bytes);
    std::iter::from_fn(move || {
        let start = decoder.position();
        let read = match decoder.datatype().ok()? {
            Type::Array => decoder.array().map(drop),
            Type::Map => decoder.map().map(drop),
            Type::String => decoder.str().map(drop),
            _ => decoder.skip(),
        };
        read.ok()?;
        bytes.get(start..decoder.position())
    })
}
