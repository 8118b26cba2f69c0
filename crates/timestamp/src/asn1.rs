//! Reads DER without re-encoding it: signatures cover the original bytes, and time-stamp authorities do not sort their SETs.

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};

use crate::TimestampError;

/// `[0]`, constructed.
pub(crate) const CONTEXT_0: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };

/// The members of a constructed value with this tag.
pub(crate) fn parse_members(value: AnyRef<'_>, tag: Tag) -> Result<Vec<AnyRef<'_>>, TimestampError> {
    if value.tag() != tag {
        return Err(TimestampError::Malformed);
    }
    let mut reader = SliceReader::new(value.value())?;
    let mut members = Vec::new();
    while !reader.is_finished() {
        members.push(AnyRef::decode(&mut reader)?);
    }
    Ok(members)
}

/// The content of `SEQUENCE { type OBJECT IDENTIFIER, content [0] EXPLICIT ANY }`, if it has this type.
pub(crate) fn parse_content_of_expected_type(
    value: AnyRef<'_>,
    expected: ObjectIdentifier,
) -> Result<AnyRef<'_>, TimestampError> {
    let [kind, wrapped] = parse_members(value, Tag::Sequence)?[..] else { return Err(TimestampError::Malformed) };
    match parse_members(wrapped, CONTEXT_0)?[..] {
        [content] if kind.decode_as::<ObjectIdentifier>()? == expected => Ok(content),
        _ => Err(TimestampError::Malformed),
    }
}

/// The identifier of an `AlgorithmIdentifier`.
pub(crate) fn parse_algorithm(value: AnyRef<'_>) -> Result<ObjectIdentifier, TimestampError> {
    Ok(parse_members(value, Tag::Sequence)?.first().ok_or(TimestampError::Malformed)?.decode_as()?)
}

/// A `SEQUENCE` of encoded members.
pub(crate) fn encode_sequence(members: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    AnyRef::new(Tag::Sequence, &members.concat())?.to_der()
}
