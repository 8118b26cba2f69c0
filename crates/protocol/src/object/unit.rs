//! A unit, the part of an object that has its own marking, with its attributes and their paths.

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use smol_str::SmolStr;

use super::marking::Marking;
use crate::ids::ObjectUuid;

/// A way to say less. Ascending, within one kind of value, by how much is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum CoarserForm {
    /// Of an address: its /24 (IPv4) or /48 (IPv6).
    #[n(0)]
    Network,
    /// Of an address: the autonomous system that announces it, by the originator's table.
    #[n(1)]
    AutonomousSystem,
    /// Of an address: the country of its network, by the originator's table.
    #[n(2)]
    Country,
    /// Of a mailbox: its domain.
    #[n(3)]
    MailDomain,
    /// Of a moment: the hour.
    #[n(4)]
    Hour,
    /// Of a moment: the day.
    #[n(5)]
    Day,
    /// Of any identifier: a name that only the originator can tell from it.
    #[n(6)]
    Pseudonym,
}

/// One step of an attribute path: how to get from a JSON container to a member of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathStep {
    /// Member of an object. On the wire: text. Millions of paths repeat a few short keys, which take no memory of their own.
    Key(SmolStr),
    /// Member of an array that has a `uuid`. On the wire: byte string of 16.
    Uuid([u8; 16]),
    /// Member of an array of tags, by name. On the wire: array [0, name].
    Tag(SmolStr),
    /// Any other member of an array, by its ordinal within its marking class. On the wire: array [1, ordinal].
    Ordinal(u32),
    /// No member: a coarser form of the value at the path so far, always the last step. On the wire: array [2, form].
    Coarser(CoarserForm),
}

const STEP_TAG: u8 = 0;

const STEP_ORDINAL: u8 = 1;

const STEP_COARSER: u8 = 2;

impl<C> Encode<C> for PathStep {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        match self {
            Self::Key(key) => e.str(key)?.ok(),
            Self::Uuid(uuid) => e.bytes(uuid)?.ok(),
            Self::Tag(name) => e.array(2)?.u8(STEP_TAG)?.str(name)?.ok(),
            Self::Ordinal(ordinal) => e.array(2)?.u8(STEP_ORDINAL)?.u32(*ordinal)?.ok(),
            Self::Coarser(form) => e.array(2)?.u8(STEP_COARSER)?.encode(form)?.ok(),
        }
    }
}

impl<'b, C> Decode<'b, C> for PathStep {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        let refused = |what| Err(decode::Error::message(what).at(at));
        match d.datatype()? {
            minicbor::data::Type::String => Ok(Self::Key(d.str()?.into())),
            minicbor::data::Type::Bytes => match d.bytes()?.try_into() {
                Ok(uuid) => Ok(Self::Uuid(uuid)),
                Err(_) => refused("path step: a UUID has 16 bytes"),
            },
            minicbor::data::Type::Array => match (d.array()?, d.u8()?) {
                (Some(2), STEP_TAG) => Ok(Self::Tag(d.str()?.into())),
                (Some(2), STEP_ORDINAL) => Ok(Self::Ordinal(d.u32()?)),
                (Some(2), STEP_COARSER) => Ok(Self::Coarser(d.decode()?)),
                _ => refused("path step: unknown array form"),
            },
            _ => refused("path step: neither text, bytes nor array"),
        }
    }
}

/// Where an attribute stands in the native document.
pub type Path = Vec<PathStep>;

/// What steps count towards the limits of paths: 32 octets each, and those of its name (`protocol-spec/04-object.md`, 4.2). That is about the
/// memory they take.
pub fn path_octets(steps: &[PathStep]) -> u64 {
    const STEP_OCTETS: u64 = 32;
    let of_step = |step: &PathStep| match step {
        PathStep::Key(name) | PathStep::Tag(name) => STEP_OCTETS + name.len() as u64,
        PathStep::Uuid(_) | PathStep::Ordinal(_) | PathStep::Coarser(_) => STEP_OCTETS,
    };
    steps.iter().map(of_step).sum()
}

/// One leaf of the native document, a scalar or an empty container; or a coarser form of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// Where it stands.
    pub path: Path,
    /// The exact JSON token (numbers are not re-rendered), or `[]` / `{}`; of a coarser form a string token.
    pub value: String,
}

impl Attribute {
    /// Its path behind as many steps as a prefix has.
    pub(crate) fn tail(&self, prefix: &[PathStep]) -> &[PathStep] {
        self.path.get(prefix.len()..).unwrap_or_default()
    }
}

/// What a unit is in its native format; figures for people count units.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
#[non_exhaustive]
pub enum UnitKind {
    /// The container's own fields.
    #[n(0)]
    Container,
    /// An indicator (a MISP attribute).
    #[n(1)]
    Attribute,
    /// A composite (a MISP object) without its attributes.
    #[n(2)]
    Object,
    /// A label.
    #[n(3)]
    Tag,
    /// Anything else that stands alone (reports, galaxies, references).
    #[n(4)]
    Other,
}

/// A group of attributes that share one marking and one decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// What it is.
    pub kind: UnitKind,
    /// Type within the kind, in the format's words (`ip-dst`, `file`); never a value.
    pub type_name: String,
    /// Its UUID where the format gives one.
    pub uuid: Option<ObjectUuid>,
    /// Strictest of object, containers and the unit's own labels.
    pub marking: Marking,
    /// Its attributes in document order, coarser forms directly after their value.
    pub attributes: Vec<Attribute>,
}

impl Unit {
    /// The steps that all its attributes share, at most up to the last container.
    pub(crate) fn prefix(&self) -> &[PathStep] {
        let Some((first, rest)) = self.attributes.split_first() else { return &[] };
        let mut prefix = first.path.split_last().map_or(&[][..], |(_, container)| container);
        for attribute in rest {
            let same = prefix.iter().zip(&attribute.path).take_while(|(a, b)| a == b).count();
            prefix = prefix.get(..same).unwrap_or_default();
        }
        prefix
    }
}
