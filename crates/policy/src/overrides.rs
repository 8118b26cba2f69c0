//! What an operator changed in an object's handling when publishing it, as the release record states it.

use std::fmt;

use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::marking::Tlp;
use minicbor::{Decode, Encode};

/// The differences between the document as it was handed in and the object that was decided on. They are the hub's claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Overrides {
    /// The label given to an object that had none.
    #[n(0)]
    pub label: Option<Tlp>,
    /// The MISP distribution that the document stated, and the one that replaced it.
    #[n(1)]
    pub distribution: Option<(u8, u8)>,
    /// The version that the document stated, where that one was published already and the object got a later one.
    #[n(2)]
    pub stated_version: Option<ObjectVersion>,
    /// Unix user who published, if the kernel tells.
    #[n(3)]
    pub user: Option<u32>,
    /// The number of signs of restriction that a reviewer answered, with `label` or as a false alarm.
    #[n(4)]
    pub answered_signs: Option<u64>,
}

impl Overrides {
    /// Their key in a release record.
    pub(crate) const KEY: u32 = 1000;

    /// What an encoded release record says was overridden.
    pub fn of_record(record: &[u8]) -> Option<Self> {
        #[derive(Decode)]
        #[cbor(map)]
        struct Extensions {
            #[n(1000)]
            overrides: Option<Overrides>,
        }
        minicbor::decode::<Extensions>(record).ok()?.overrides
    }
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = self.label.map(|label| format!("labelled it {label}"));
        let distribution =
            self.distribution.map(|(from, to)| format!("raised its MISP distribution from {from} to {to}"));
        let signs = self.answered_signs.map(|signs| format!("answered {signs} sign(s) of restriction"));
        let changes: Vec<String> = label.into_iter().chain(distribution).chain(signs).collect();
        match self.user {
            Some(user) => write!(f, "user {user} {}", changes.join(" and "))?,
            None => write!(f, "the operator {}", changes.join(" and "))?,
        }
        self.stated_version.map_or(Ok(()), |version| write!(f, " (the document had version {version})"))
    }
}
