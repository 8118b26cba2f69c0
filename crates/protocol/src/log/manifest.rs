//! The manifest of a log. Its digest is the log id.

use minicbor::{Decode, Encode};

use crate::codec::{Canonical, CodecError};
use crate::domain;
use crate::ids::{ConsortiumId, HubId, LogId, NodeHash, TreeSize, UnixSeconds};
use crate::limits::LOG_MANIFEST_BYTES_MAX;
use crate::log::checkpoint::Origin;
use crate::signing::LogKeys;

/// The immutable description of a log. It lists no recovery officers, because the consortium's quorum authorises recovery.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LogManifest {
    /// The consortium that it belongs to.
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The hub that owns the log.
    #[n(1)]
    pub hub: HubId,
    /// Name of the log; its last part is the generation.
    #[n(2)]
    pub origin: Origin,
    /// Keys of the first period.
    #[n(3)]
    pub keys: LogKeys,
    /// The generation before, if there was one.
    #[n(4)]
    pub prologue: Option<PreviousGeneration>,
    /// When it was made.
    #[n(5)]
    pub created: UnixSeconds,
}

/// The final state of a log's previous generation.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PreviousGeneration {
    /// The generation before.
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub origin: Origin,
    /// The last valid size of the previous log.
    #[n(2)]
    pub size: TreeSize,
    /// The root at that size.
    #[n(3)]
    pub root: NodeHash,
    /// Why the previous log ended.
    #[n(4)]
    pub reason: EndReason,
}

/// Why a log ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum EndReason {
    /// The hub left, or closed the log as planned.
    #[n(0)]
    Planned,
    /// Some leaves were lost, and no hub has a copy.
    #[n(1)]
    Lost,
    /// The log forked.
    #[n(2)]
    Forked,
    #[n(3)]
    KeyCompromise,
}

impl LogManifest {
    pub fn decode(bytes: &[u8]) -> Result<Canonical<Self>, CodecError> {
        Canonical::decode(bytes, LOG_MANIFEST_BYTES_MAX)
    }

    /// The log id of canonical manifest bytes.
    pub fn log_id(manifest: &Canonical<Self>) -> LogId {
        log_id_of(manifest.bytes())
    }

    /// Whether the prologue refers to the preceding generation, or is absent for generation 1.
    pub fn is_coherent(&self) -> bool {
        let Some(before) = &self.prologue else { return self.origin.generation() == 1 };
        before.origin.next_generation().is_ok_and(|next| next.generation() == self.origin.generation())
    }
}

/// The log id: SHA-256(label || canonical manifest bytes).
pub fn log_id_of(manifest: &[u8]) -> LogId {
    LogId(domain::LOG.digest(&[manifest]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signing::{MlDsa65PublicKey, P384PublicKey};

    fn manifest(origin: &str, prologue: Option<&str>) -> LogManifest {
        let prologue = prologue.map(|origin| PreviousGeneration {
            log: LogId([4; 32]),
            origin: Origin::parse(origin).unwrap(),
            size: TreeSize(9),
            root: NodeHash([5; 32]),
            reason: EndReason::Lost,
        });
        LogManifest {
            consortium: ConsortiumId([1; 32]),
            hub: HubId([2; 16]),
            origin: Origin::parse(origin).unwrap(),
            keys: LogKeys { p384: P384PublicKey::from([3; 97]), ml_dsa_65: MlDsa65PublicKey::from([3; 1952]) },
            prologue,
            created: UnixSeconds(1_790_000_000),
        }
    }

    #[test]
    fn the_log_id_covers_the_canonical_bytes() {
        let canonical = Canonical::new(manifest("hub.lu.example/prov/2", Some("hub.lu.example/prov/1")));
        let decoded = LogManifest::decode(canonical.bytes()).unwrap();
        assert_eq!(LogManifest::log_id(&decoded), LogManifest::log_id(&canonical));
        let other = Canonical::new(manifest("hub.lu.example/prov/2", None));
        assert_ne!(LogManifest::log_id(&other), LogManifest::log_id(&canonical));
    }

    #[test]
    fn generations_follow_each_other() {
        let check =
            |origin, prologue, expected| assert_eq!(manifest(origin, prologue).is_coherent(), expected, "{origin}");
        check("hub.lu.example/prov/1", None, true);
        check("hub.lu.example/prov/2", None, false);
        check("hub.lu.example/prov/2", Some("hub.lu.example/prov/1"), true);
        check("new.lu.example/prov/2", Some("hub.lu.example/prov/1"), true);
        check("hub.lu.example/prov/3", Some("hub.lu.example/prov/1"), false);
        check("hub.lu.example/prov/1", Some("hub.lu.example/prov/1"), false);
    }
}
