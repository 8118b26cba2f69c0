//! A unit, the part of an object that has its own marking, with its attributes and their paths.

use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use smol_str::SmolStr;

use super::marking::Marking;
use crate::ids::ObjectUuid;

/// A generalisation of a sensitive value. For each kind of value, later variants reveal less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum CoarserForm {
    /// An IP address's /24 (IPv4) or /48 (IPv6).
    #[n(0)]
    Network,
    /// An IP address's autonomous system, from the originator's look-up table.
    #[n(1)]
    AutonomousSystem,
    /// An IP address's country, from the originator's look-up table.
    #[n(2)]
    Country,
    /// An e-mail address's domain.
    #[n(3)]
    MailDomain,
    /// A time stamp truncated to the hour.
    #[n(4)]
    Hour,
    /// A time stamp truncated to the day.
    #[n(5)]
    Day,
    /// A pseudonym for any identifier, which only the originator can compute.
    #[n(6)]
    Pseudonym,
}

/// One step of an attribute path: how to get from a JSON container to a member of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathStep {
    /// Member of an object. On the wire: text. Short keys are stored inline, because millions of paths repeat them.
    Key(SmolStr),
    /// Member of an array that has a `uuid`. On the wire: byte string of 16.
    Uuid([u8; 16]),
    /// Member of an array of tags, by name. On the wire: array [0, name].
    Tag(SmolStr),
    /// Any other array element, by its position among those with the same marking. On the wire: array [1, ordinal].
    Ordinal(u32),
    /// Selects a coarser form of the value at the preceding path. Always the last step. On the wire: array [2, form].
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
            Type::String => Ok(Self::Key(d.str()?.into())),
            Type::Bytes => match d.bytes()?.try_into() {
                Ok(uuid) => Ok(Self::Uuid(uuid)),
                Err(_) => refused("a UUID in an attribute path must have 16 bytes"),
            },
            Type::Array => match (d.array()?, d.u8()?) {
                (Some(2), STEP_TAG) => Ok(Self::Tag(d.str()?.into())),
                (Some(2), STEP_ORDINAL) => Ok(Self::Ordinal(d.u32()?)),
                (Some(2), STEP_COARSER) => Ok(Self::Coarser(d.decode()?)),
                _ => refused("unknown kind of step in an attribute path"),
            },
            _ => refused("a step in an attribute path must be text, bytes or an array"),
        }
    }
}

/// The location of an attribute in the native document.
pub type Path = Vec<PathStep>;

/// The size of a path for limit checks: 32 bytes per step plus its name, roughly its memory use (`protocol-spec/04-object.md`,
/// 4.2).
pub fn path_bytes(steps: &[PathStep]) -> u64 {
    const STEP_BYTES: u64 = 32;
    let of_step = |step: &PathStep| match step {
        PathStep::Key(name) | PathStep::Tag(name) => STEP_BYTES + name.len() as u64,
        PathStep::Uuid(_) | PathStep::Ordinal(_) | PathStep::Coarser(_) => STEP_BYTES,
    };
    steps.iter().map(of_step).sum()
}

/// One leaf of the native document, a scalar or an empty container; or a coarser form of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// The location in the native document.
    pub path: Path,
    /// The exact JSON token (numbers are not re-rendered), or `[]` / `{}`. For a coarser form, a JSON string.
    pub value: String,
}

impl Attribute {
    /// The innermost key of its path; empty if there is none.
    pub fn last_key(&self) -> &str {
        path_keys(&self.path).next_back().unwrap_or_default()
    }

    /// The path without its first `prefix.len()` steps.
    pub(crate) fn path_after_prefix(&self, prefix: &[PathStep]) -> &[PathStep] {
        self.path.get(prefix.len()..).unwrap_or_default()
    }
}

/// The keys in a path, outermost first.
pub fn path_keys(path: &[PathStep]) -> impl DoubleEndedIterator<Item = &str> {
    path.iter().filter_map(|step| match step {
        PathStep::Key(key) => Some(key.as_str()),
        _ => None,
    })
}

/// The kind of element that a unit represents in its native format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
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

/// A part of an object, such as one indicator, whose attributes share one marking and one release decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// The kind of element.
    pub kind: UnitKind,
    /// The format's name for the unit's type, such as `ip-dst` or `file`. Never contains a value.
    pub type_name: String,
    /// Its UUID where the format gives one.
    pub uuid: Option<ObjectUuid>,
    /// The strictest combination of the markings of the object, the enclosing elements and the unit itself.
    pub marking: Marking,
    /// Its attributes in document order, coarser forms directly after their value.
    pub attributes: Vec<Attribute>,
}

impl Unit {
    /// The first field whose last key is `key`.
    pub fn find_field(&self, key: &str) -> Option<&Attribute> {
        self.attributes.iter().find(|field| field.last_key() == key)
    }

    /// The common path prefix of the unit's attributes, excluding the last step.
    pub(crate) fn common_path_prefix(&self) -> &[PathStep] {
        let Some((first, rest)) = self.attributes.split_first() else { return &[] };
        let mut prefix = first.path.split_last().map_or(&[][..], |(_, container)| container);
        for attribute in rest {
            let same = prefix.iter().zip(&attribute.path).take_while(|(a, b)| a == b).count();
            prefix = prefix.get(..same).unwrap_or_default();
        }
        prefix
    }
}
