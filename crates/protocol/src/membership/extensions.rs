//! Roster fields under extension keys, which earlier releases ignore and pass on (`protocol-spec/05-membership.md` section 3).
//!
//! A malformed field reads as absent instead of invalidating a roster that earlier releases accept.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};

use super::root_handover::RootHandover;
use super::roster::Endpoint;
use super::syntax::{EndpointError, is_host, is_role};
use crate::codec::{self, CodecError};
use crate::ids::{GroupId, HubId, UnixSeconds};
use crate::limits::{GROUPS_MAX, HUBS_MAX, ROSTER_BYTES_MAX};
use crate::signing::MlDsa87Signature;

/// The key of the consortium's partners, which `cresset-federation` reads.
pub const PARTNERS_KEY: u64 = 1000;
const RENEWAL_KEY: u64 = 1001;
const HISTORY_KEY: u64 = 1002;
const HISTORY_GROUPS_KEY: u64 = 1003;
const ROOT_KEY: u64 = 1004;
const ROOT_ML_DSA_KEY: u64 = 1005;
const APPROVERS_KEY: u64 = 1006;

/// The officers who approved each new member, by its domain or name. An invited hub has none but the version's signers.
pub type Approvers = Vec<(String, BTreeSet<String>)>;

/// The extension fields of one roster version, except for its partners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RosterExtensions {
    /// How hubs renew their certificates. `None` if the officers have never chosen.
    pub renewal: Option<CertificateRenewal>,
    /// The hubs that may receive earlier objects, in ascending hub id.
    pub history: Vec<HistoryGrant>,
    /// The sharing groups whose history this version grants to their members. The next version does not repeat them.
    pub history_groups: BTreeSet<GroupId>,
    /// The old root's consent, only in the version that replaces the root.
    pub root: Option<RootHandover>,
    /// The second signature of that consent, if the old root is hybrid.
    pub root_ml_dsa: Option<MlDsa87Signature>,
    /// Who approved the members that this version admits.
    pub approvers: Approvers,
    /// Fields that are malformed or belong to a later release, as encoded values by key.
    pub unknown: BTreeMap<u64, Vec<u8>>,
}

/// How hubs renew their certificates.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum CertificateRenewal {
    /// People exchange files with the issuing CA.
    #[n(0)]
    Manual,
    /// Hubs call the issuing service at this address.
    #[n(1)]
    Desk(#[n(0)] Endpoint),
}

/// Permission for a hub to receive CLEAR and GREEN objects that were released before it joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct HistoryGrant {
    /// The recipient.
    #[n(0)]
    pub hub: HubId,
    /// The earliest release time that the grant covers.
    #[n(1)]
    pub from: UnixSeconds,
}

impl RosterExtensions {
    /// Reads the fields of an encoded roster body.
    pub fn of(body: &[u8]) -> Self {
        let entries = codec::map_entries(body).unwrap_or_default();
        let mut unknown = entries.range(RENEWAL_KEY..).map(|(key, value)| (*key, value.to_vec())).collect();

        // Each valid field leaves `unknown`. A malformed one stays there, and so is passed on unchanged.
        let renewal = take_valid_field(&mut unknown, RENEWAL_KEY, CertificateRenewal::is_valid);
        let history = take_valid_field::<Vec<HistoryGrant>>(&mut unknown, HISTORY_KEY, |grants| {
            (1..=HUBS_MAX).contains(&grants.len()) && grants.is_sorted_by(|a, b| a.hub < b.hub)
        });
        let groups = take_valid_field::<BTreeSet<GroupId>>(&mut unknown, HISTORY_GROUPS_KEY, |ids| {
            (1..=GROUPS_MAX).contains(&ids.len())
        });
        let root = take_valid_field(&mut unknown, ROOT_KEY, RootHandover::is_within_limits);
        let root_ml_dsa = take_valid_field(&mut unknown, ROOT_ML_DSA_KEY, |_: &MlDsa87Signature| true);
        let approvers = take_valid_field::<Approvers>(&mut unknown, APPROVERS_KEY, |members| {
            !members.is_empty() && members.iter().flat_map(|(_, roles)| roles).all(|role| is_role(role))
        });

        Self {
            renewal,
            history: history.unwrap_or_default(),
            history_groups: groups.unwrap_or_default(),
            root,
            root_ml_dsa,
            approvers: approvers.unwrap_or_default(),
            unknown,
        }
    }

    /// Returns the encoded roster body with its extension fields replaced by these. Its partners stay.
    ///
    /// # Errors
    /// `body` is not a canonical CBOR map.
    pub fn append_to(&self, body: &[u8]) -> Result<Vec<u8>, CodecError> {
        let mut fields = self.unknown.clone();
        if let Some(renewal) = &self.renewal {
            fields.insert(RENEWAL_KEY, codec::encode(renewal));
        }
        if !self.history.is_empty() {
            fields.insert(HISTORY_KEY, codec::encode(&self.history));
        }
        if !self.history_groups.is_empty() {
            fields.insert(HISTORY_GROUPS_KEY, codec::encode(&self.history_groups));
        }
        if let Some(handover) = &self.root {
            fields.insert(ROOT_KEY, codec::encode(handover));
        }
        if let Some(signature) = &self.root_ml_dsa {
            fields.insert(ROOT_ML_DSA_KEY, codec::encode(signature));
        }
        if !self.approvers.is_empty() {
            fields.insert(APPROVERS_KEY, codec::encode(&self.approvers));
        }

        let mut entries = codec::map_entries(body)?;
        entries.retain(|key, _| *key <= PARTNERS_KEY);
        entries.extend(fields.iter().map(|(key, value)| (*key, value.as_slice())));
        Ok(codec::encode_map_entries(&entries))
    }

    /// The address of the issuing service, if hubs renew their certificates there.
    pub fn desk(&self) -> Option<&Endpoint> {
        match self.renewal.as_ref()? {
            CertificateRenewal::Manual => None,
            CertificateRenewal::Desk(address) => Some(address),
        }
    }

    /// The earliest release time of the CLEAR and GREEN objects that `hub` may receive as history.
    pub fn history_from(&self, hub: &HubId) -> Option<UnixSeconds> {
        self.history.iter().find(|grant| grant.hub == *hub).map(|grant| grant.from)
    }
}

/// Removes a field from `fields` and returns it, if it is well formed.
fn take_valid_field<T: Encode<()> + for<'b> Decode<'b, ()>>(
    fields: &mut BTreeMap<u64, Vec<u8>>,
    key: u64,
    is_valid: fn(&T) -> bool,
) -> Option<T> {
    let value = codec::decode::<T>(fields.get(&key)?, ROSTER_BYTES_MAX).ok().filter(is_valid)?;
    fields.remove(&key);
    Some(value)
}

impl CertificateRenewal {
    fn is_valid(&self) -> bool {
        match self {
            Self::Manual => true,
            Self::Desk(address) => is_host(&address.host) && is_role(&address.network) && address.port != 0,
        }
    }
}

impl FromStr for CertificateRenewal {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        if text == "manual" { Ok(Self::Manual) } else { text.parse().map(Self::Desk) }
    }
}

impl fmt::Display for CertificateRenewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manual => f.write_str("manual"),
            Self::Desk(address) => write!(f, "{address}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The map `{0: 7, 1000: []}`.
    const BODY: [u8; 7] = [0xa2, 0x00, 0x07, 0x19, 0x03, 0xe8, 0x80];

    fn grant(hub: u8) -> HistoryGrant {
        HistoryGrant { hub: HubId([hub; 16]), from: UnixSeconds(hub.into()) }
    }

    #[test]
    fn fields_round_trip_and_leave_the_rest_of_the_body_alone() {
        let fields = RosterExtensions {
            renewal: Some("desk.example:7444".parse().unwrap()),
            history: vec![grant(1), grant(2)],
            history_groups: BTreeSet::from([GroupId([3; 16])]),
            root: None,
            root_ml_dsa: Some([9; MlDsa87Signature::LEN].into()),
            approvers: vec![("hub.example".to_owned(), BTreeSet::from(["officer-1".to_owned()]))],
            unknown: BTreeMap::from([(2000, vec![0x01])]),
        };
        let body = fields.append_to(&BODY).unwrap();
        assert_eq!(RosterExtensions::of(&body), fields);
        assert_eq!(fields.desk().unwrap().port, 7444);
        assert_eq!(fields.history_from(&grant(2).hub), Some(UnixSeconds(2)));
        assert_eq!(fields.history_from(&grant(3).hub), None);
        assert_eq!(RosterExtensions::default().append_to(&body).unwrap(), BODY);
    }

    #[test]
    fn a_malformed_field_grants_nothing_and_does_not_affect_the_others() {
        let fields = RosterExtensions {
            renewal: Some(CertificateRenewal::Manual),
            history: vec![grant(1), grant(1)],
            ..RosterExtensions::default()
        };
        let read = RosterExtensions::of(&fields.append_to(&BODY).unwrap());
        assert!(read.history.is_empty() && read.unknown.contains_key(&HISTORY_KEY));
        assert_eq!(codec::encode(&read.renewal.unwrap()), [0x82, 0x00, 0x80]);
    }
}
