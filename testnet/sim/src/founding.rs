//! A consortium for the simulator: numbered hubs with one log each, and the directory that a roster would give. The roster
//! itself is not simulated.

use std::collections::BTreeSet;
use std::fmt;

use cresset_protocol::ids::{ConsortiumId, Country, HubId, LogId, RosterVersion, SpkiDigest, UnixSeconds};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::membership::roster::{HubEntry, HubStatus, LogEntry, PqCustody, RosterBody, VersionRange};
use cresset_protocol::signing::{EncryptionPublicKey, LogKeys, MlDsa65PublicKey};
use cresset_protocol::suite::Suite;
use cresset_protocol::sync::directory::LogDirectory;

use super::signature::derive_simulated_log_keys;

pub(super) const CONSORTIUM: ConsortiumId = ConsortiumId([9; 32]);

/// Number of a hub, from 0. Its log has the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct HubNo(pub(super) u32);

impl HubNo {
    pub(super) const fn index(self) -> usize {
        self.0 as usize
    }

    /// The hub's id; ascends with the number.
    pub(super) fn id(self) -> HubId {
        let mut id = [0; HubId::LEN];
        id[HubId::LEN - 4..].copy_from_slice(&self.0.to_be_bytes());
        HubId(id)
    }

    /// The id of its log; ascends with the number.
    pub(super) fn log_id(self) -> LogId {
        let mut id = [0; LogId::LEN];
        id[LogId::LEN - 4..].copy_from_slice(&self.0.to_be_bytes());
        LogId(id)
    }

    pub(super) fn from_hub_id(id: &HubId) -> Self {
        Self::from_last_four_bytes(&id.0)
    }

    pub(super) fn from_log_id(id: &LogId) -> Self {
        Self::from_last_four_bytes(&id.0)
    }

    pub(super) fn origin(self) -> Origin {
        Origin::new(&format!("hub{}.example", self.0), 1).expect("a short ASCII domain")
    }

    pub(super) fn derive_log_keys(self) -> LogKeys {
        derive_simulated_log_keys(u64::from(self.0))
    }

    fn from_last_four_bytes(bytes: &[u8]) -> Self {
        Self(bytes.last_chunk::<4>().map_or(0, |tail| u32::from_be_bytes(*tail)))
    }
}

impl fmt::Display for HubNo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "hub {}", self.0)
    }
}

/// All hubs of a consortium.
pub(super) fn hub_numbers(count: usize) -> impl Iterator<Item = HubNo> {
    (0..count as u32).map(HubNo)
}

/// The logs of a consortium of `count` hubs.
pub(super) fn build_log_directory(count: usize) -> LogDirectory {
    let body = RosterBody {
        version: RosterVersion(1),
        name: "simulation".into(),
        nonce: [7; 32],
        consortium: Some(CONSORTIUM),
        predecessors: Vec::new(),
        issued: UnixSeconds(0),
        expires: UnixSeconds(u64::MAX),
        officers: Vec::new(),
        quorum: 2,
        suites: vec![Suite::Hybrid2026],
        root_certificate: [0; 32],
        hubs: hub_numbers(count).map(build_roster_entry).collect(),
        groups: Vec::new(),
        policy: None,
        versions: VersionRange { min: 1, max: 1 },
        exceptions: Vec::new(),
        associates: Vec::new(),
    };

    LogDirectory::from_roster(CONSORTIUM, &body)
}

/// Builds the roster entry of a simulated hub. All keys but those of its log are placeholders.
fn build_roster_entry(hub: HubNo) -> HubEntry {
    let country = Country::parse(&format!(
        "{}{}",
        map_index_to_uppercase_letter(hub.0 / 26),
        map_index_to_uppercase_letter(hub.0)
    ))
    .expect("two letters");

    HubEntry {
        id: hub.id(),
        country,
        jurisdiction: country,
        domain: hub.origin().domain().to_owned(),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        tls_keys: vec![SpkiDigest([0; 32])],
        authentication_key: MlDsa65PublicKey::from([0; 1952]),
        logs: vec![LogEntry {
            id: hub.log_id(),
            origin: hub.origin().as_str().to_owned(),
            keys: vec![LogKeyPeriod::from_the_start(hub.derive_log_keys())],
        }],
        encryption_keys: Vec::new(),
        recovery_key: EncryptionPublicKey::from([0; 1665]),
        endpoints: Vec::new(),
        pq: PqCustody::Token,
        vet_again: None,
    }
}

fn map_index_to_uppercase_letter(n: u32) -> char {
    char::from(b'A' + (n % 26) as u8)
}
