//! What an operator changed in an object's handling when publishing it, as the release record states it.

use std::fmt;

use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::marking::Tlp;
use minicbor::{Decode, Encode};

/// The differences between the submitted document and the object that policy evaluated, as claimed by the hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Overrides {
    /// The label given to an object that had none.
    #[n(0)]
    pub label: Option<Tlp>,
    /// The MISP distribution that the document stated, and the one that replaced it.
    #[n(1)]
    pub distribution: Option<(u8, u8)>,
    /// The document's own version, if it was already published and the object was given a later one.
    #[n(2)]
    pub stated_version: Option<ObjectVersion>,
    /// The publisher's Unix user id, if known.
    #[n(3)]
    pub user: Option<u32>,
}

impl Overrides {
    /// Reads the operator's overrides from an encoded release record.
    pub fn of_record(record: &[u8]) -> Option<Self> {
        Some(Interventions::of_record(record)?.to_overrides()).filter(|overrides| *overrides != Self::default())
    }
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Interventions::from(*self).fmt(f)
    }
}

/// The manual interventions in a release record: the [`Overrides`], and a reviewer's answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Interventions {
    #[n(0)]
    label: Option<Tlp>,
    #[n(1)]
    distribution: Option<(u8, u8)>,
    #[n(2)]
    stated_version: Option<ObjectVersion>,
    #[n(3)]
    user: Option<u32>,
    #[n(4)]
    answered_signs: Option<u64>,
}

impl Interventions {
    /// The CBOR map key in a release record.
    pub(crate) const KEY: u32 = 1000;

    /// `answered_signs` counts the hints of restricted content that a reviewer resolved. `None` if there is nothing to record.
    pub fn new(overrides: Option<Overrides>, answered_signs: Option<u64>) -> Option<Self> {
        if overrides.is_none() && answered_signs.is_none() {
            return None;
        }
        Some(Self { answered_signs, ..overrides.unwrap_or_default().into() })
    }

    /// Reads the interventions from an encoded release record.
    pub fn of_record(record: &[u8]) -> Option<Self> {
        #[derive(Decode)]
        #[cbor(map)]
        struct Extensions {
            #[n(1000)]
            interventions: Option<Interventions>,
        }
        minicbor::decode::<Extensions>(record).ok()?.interventions
    }

    fn to_overrides(self) -> Overrides {
        let Self { label, distribution, stated_version, user, .. } = self;
        Overrides { label, distribution, stated_version, user }
    }
}

impl From<Overrides> for Interventions {
    fn from(Overrides { label, distribution, stated_version, user }: Overrides) -> Self {
        Self { label, distribution, stated_version, user, answered_signs: None }
    }
}

impl fmt::Display for Interventions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut changes = Vec::new();
        if let Some(label) = self.label {
            changes.push(format!("labelled it {label}"));
        }
        if let Some((from, to)) = self.distribution {
            changes.push(format!("raised its MISP distribution from {from} to {to}"));
        }
        if let Some(signs) = self.answered_signs {
            changes.push(format!("answered {signs} sign(s) of restriction"));
        }

        match self.user {
            Some(user) => write!(f, "user {user} {}", changes.join(" and "))?,
            None => write!(f, "the operator {}", changes.join(" and "))?,
        }
        if let Some(version) = self.stated_version {
            write!(f, " (the document had version {version})")?;
        }
        Ok(())
    }
}
