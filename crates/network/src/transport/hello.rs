//! The hello: post-quantum, mutual authentication of two hubs over an established TLS session
//! (`protocol-spec/07-transport.md`). Pure: bytes in, bytes and values out; [`super::handshake`] does the I/O.
//!
//! TLS proves possession of a P-384 key; the hello proves possession of the ML-DSA-65 key that the roster lists for the
//! same hub, over the exporter of this very session. Both must hold. Each step consumes the state before it, so no step
//! can be left out or repeated.

#[cfg(test)]
#[path = "hello_tests.rs"]
mod tests;

use std::cmp;
use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::{ConsortiumId, HubId, RosterDigest, RosterVersion, SpkiDigest, UnixSeconds};
use cresset_protocol::limits::{FORMER_KEY_SECONDS_MAX, HELLO_FRAME_BYTES_MAX};
use cresset_protocol::membership::roster::{HubStatus, VersionRange};
use cresset_protocol::signing::{MlDsa65PublicKey, MlDsa65Signature, SignatureVerifier};
use cresset_protocol::suite::Suite;
use libp2p::Multiaddr;
use libp2p::core::ConnectedPoint;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use thiserror::Error;

use super::membership::{Member, Membership, SUPPORTED_VERSIONS, Serial, sha256};
use super::tls::ShownCertificate;

/// Length of the TLS exporter value that both signatures cover.
pub const EXPORTER_BYTES: usize = 48;
/// Label of the TLS exporter.
pub const EXPORTER_LABEL: &[u8] = b"EXPORTER-cresset-hello-1";

/// Which end of the connection signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Role {
    /// Opened the TCP connection, TLS client.
    Dialer = 0,
    /// Accepted it, TLS server.
    Listener = 1,
}

impl Role {
    fn opposite(self) -> Self {
        match self {
            Self::Dialer => Self::Listener,
            Self::Listener => Self::Dialer,
        }
    }
}

/// First frame: the sender's identity and roster state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HelloBody {
    /// Suite of the signatures and of the session.
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub consortium: ConsortiumId,
    /// The sender.
    #[n(2)]
    pub hub: HubId,
    /// Protocol versions that the sender's software supports, regardless of its roster.
    #[n(3)]
    pub versions: VersionRange,
    /// Version of the sender's roster.
    #[n(4)]
    pub roster_version: RosterVersion,
    /// Digest of the sender's roster.
    #[n(5)]
    pub roster_digest: RosterDigest,
}

/// Second frame: a signature or a rejection code.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HelloProof {
    /// ML-DSA-65 signature; absent in a refusal.
    #[n(0)]
    pub signature: Option<MlDsa65Signature>,
    /// Refusal code; absent in a proof.
    #[n(1)]
    pub refusal: Option<u8>,
}

/// First state of the hub authentication handshake: our identity frame is ready to be sent.
pub struct Hello {
    session: HelloSession,
}

/// Second state of the hub authentication handshake: the peer's identity frame was accepted, and signatures come next.
pub struct HelloAgreed {
    session: HelloSession,
    peer_body_digest: [u8; 32],
    peer: AuthenticatedPeer,
    own_authentication_key: Option<MlDsa65PublicKey>,
}

struct HelloSession {
    membership: Arc<Membership>,
    role: Role,
    exporter: [u8; EXPORTER_BYTES],
    own_hub: HubId,
    own_key: SpkiDigest,
    peer_key: SpkiDigest,
    peer_certificate: Serial,
    body: Vec<u8>,
}

/// The peer as authenticated by a completed hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticatedPeer {
    /// The hub at the other end.
    pub hub: HubId,
    /// Its TLS key in this session.
    pub key: SpkiDigest,
    /// Its certificate in this session.
    pub certificate: Serial,
    /// The highest protocol version that both sides support. The roster still determines what may be sent.
    pub version: u16,
    /// How its roster relates to ours.
    pub roster: RosterRelation,
    pub roster_version: RosterVersion,
    pub roster_digest: RosterDigest,
    /// The key that its proof verified under.
    pub authentication_key: MlDsa65PublicKey,
    /// Whether the session speaks only the roster protocol: rosters differ, the peer is suspended, its certificate is revoked,
    /// or it does not speak the roster's wire version.
    pub limited: bool,
}

/// How a peer's roster relates to ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RosterRelation {
    Same,
    /// The peer's roster is older than ours.
    PeerBehind,
    /// The peer's roster is newer than ours.
    PeerAhead,
    /// One version with two digests: the rosters conflict.
    Disputed,
}

impl Hello {
    /// Starts the hello, the exchange after the TLS handshake in which two hubs prove their identities with
    /// post-quantum signatures. `exporter` is keying material unique to this TLS session, so those signatures
    /// cannot be replayed in another. Does no I/O: returns the state, and the first frame for the caller to send.
    pub fn start(
        membership: Arc<Membership>,
        role: Role,
        exporter: [u8; EXPORTER_BYTES],
        own_hub: HubId,
        own_key: SpkiDigest,
        peer: ShownCertificate,
    ) -> (Self, Vec<u8>) {
        // Say who we are, which protocol versions we speak, and which roster (signed member list) we have.
        let body = codec::encode(&HelloBody {
            suite: membership.suite,
            consortium: membership.consortium,
            hub: own_hub,
            versions: SUPPORTED_VERSIONS,
            roster_version: membership.version,
            roster_digest: membership.digest,
        });

        // Keep the exact bytes that we send: our signature in the second frame covers them.
        let ShownCertificate { key: peer_key, serial: peer_certificate } = peer;
        let session = HelloSession {
            membership,
            role,
            exporter,
            own_hub,
            own_key,
            peer_key,
            peer_certificate,
            body: body.clone(),
        };
        (Self { session }, body)
    }

    /// Handles the peer's first handshake frame, in which it says which hub it is. Checks that claim against the
    /// roster, the signed list of members and their keys, and decides whether the session will be full or limited
    /// to roster updates. Returns the handshake's next state. The claim is authenticated later, by
    /// [`HelloAgreed::on_proof`].
    pub fn on_body(self, frame: &[u8], now: UnixSeconds) -> Result<HelloAgreed, HelloError> {
        let membership = &self.session.membership;
        let body: HelloBody = codec::decode(frame, HELLO_FRAME_BYTES_MAX)?;

        // The named hub must be a member, own the key that was used in TLS, and share a protocol version with us.
        let member = self.session.verify_and_get_member(&body)?;
        let version = negotiate_version(SUPPORTED_VERSIONS, body.versions)
            .ok_or(HelloError::Versions { min: body.versions.min, max: body.versions.max })?;

        // Claiming an old roster must not bring back a key that was replaced long ago.
        self.session.check_key_age(&body, now)?;

        // An outdated, suspended or revoked hub is limited rather than refused. It still gets the roster, so that
        // it can tell its operator why it is cut off.
        let roster = compare_rosters(membership, &body);
        let limited = roster != RosterRelation::Same
            || !is_eligible_for_full_session(membership, member, &self.session.peer_certificate, version);

        // Both ends take the keys from the older of their two rosters, which both of them know.
        let own_authentication_key = membership.authentication_key(&self.session.own_hub, body.roster_version).cloned();
        let Some(peer_authentication_key) = membership.authentication_key(&body.hub, body.roster_version) else {
            return Err(HelloError::UnknownHub { hub: body.hub });
        };

        let peer = AuthenticatedPeer {
            hub: body.hub,
            key: self.session.peer_key,
            certificate: self.session.peer_certificate.clone(),
            version,
            roster,
            roster_version: body.roster_version,
            roster_digest: body.roster_digest,
            authentication_key: peer_authentication_key.clone(),
            limited,
        };

        // Keep the frame's hash, which the peer's signature must cover.
        Ok(HelloAgreed { peer_body_digest: sha256(frame), peer, own_authentication_key, session: self.session })
    }
}

impl HelloAgreed {
    /// The bytes that our authentication key signs.
    pub fn message_to_sign(&self) -> Vec<u8> {
        let session = &self.session;
        let own = (&session.own_hub, &session.own_key);
        let peer = (&self.peer.hub, &session.peer_key);
        session.build_signed_message(session.role, own, peer, &sha256(&session.body))
    }

    /// The key with which the peer will verify our proof, or `None` if our roster does not list us.
    pub fn own_authentication_key(&self) -> Option<&MlDsa65PublicKey> {
        self.own_authentication_key.as_ref()
    }

    /// Encodes our signature as the second handshake frame.
    pub fn proof(signature: MlDsa65Signature) -> Vec<u8> {
        codec::encode(&HelloProof { signature: Some(signature), refusal: None })
    }

    /// Verifies the peer's second frame, which authenticates its first.
    ///
    /// # Errors
    /// [`HelloError::Refused`] if the peer rejects us, [`HelloError::Signature`] if its proof is invalid.
    pub fn on_proof(self, frame: &[u8], verifier: &dyn SignatureVerifier) -> Result<AuthenticatedPeer, HelloError> {
        let proof: HelloProof = codec::decode(frame, HELLO_FRAME_BYTES_MAX)?;
        let signature = match (proof.signature, proof.refusal) {
            (Some(signature), None) => signature,
            (None, Some(code)) => return Err(HelloError::Refused { reason: describe_refusal(code) }),
            _ => return Err(HelloError::Proof),
        };

        let session = &self.session;
        let own = (&session.own_hub, &session.own_key);
        let peer = (&self.peer.hub, &session.peer_key);
        let message = session.build_signed_message(session.role.opposite(), peer, own, &self.peer_body_digest);
        if verifier.verify_ml_dsa_65(&self.peer.authentication_key, &message, &signature) {
            Ok(self.peer)
        } else {
            Err(HelloError::Signature { hub: self.peer.hub })
        }
    }
}

impl AuthenticatedPeer {
    /// Whether the session is still valid under a possibly newer `membership`. If not, the hubs must reconnect. A new roster
    /// version alone does not end a session, because the peer will catch up.
    pub fn stands(&self, membership: &Membership) -> bool {
        let Some(member) = membership.hub(&self.hub) else { return false };
        if !member.may_connect() || !self.has_accepted_keys(membership, member) {
            return false;
        }

        let is_eligible = is_eligible_for_full_session(membership, member, &self.certificate, self.version);
        if self.limited {
            // End a limited session if a new hello could give a full one.
            return !(is_eligible && self.could_upgrade_to_full_session(membership));
        }
        is_eligible && (self.has_same_roster(membership) || self.roster_version < membership.version)
    }

    /// Whether `membership` accepts the TLS key and the authentication key of this session.
    fn has_accepted_keys(&self, membership: &Membership, member: &Member) -> bool {
        // A full session needs the current roster's key; a limited one needs the key of the peer's roster version.
        let key_version = if self.limited { self.roster_version } else { membership.version };
        member.tls_keys.contains(&self.key)
            && membership.authentication_key(&self.hub, key_version) == Some(&self.authentication_key)
    }

    /// Whether the roster that the peer named in its hello is the one of `membership`.
    fn has_same_roster(&self, membership: &Membership) -> bool {
        self.roster_version == membership.version && self.roster_digest == membership.digest
    }

    /// Returns whether a new hello could find equal rosters, and so turn a limited session into a full one.
    fn could_upgrade_to_full_session(&self, membership: &Membership) -> bool {
        // If we have overtaken the peer's roster, the peer may have advanced too, which only a new hello reveals.
        let is_overtaken = self.roster == RosterRelation::PeerAhead && membership.version > self.roster_version;
        self.roster == RosterRelation::Same || self.has_same_roster(membership) || is_overtaken
    }
}

impl HelloSession {
    /// Returns the hub that `body` names, if it is another admitted member and holds this session's TLS key.
    fn verify_and_get_member(&self, body: &HelloBody) -> Result<&Member, HelloError> {
        if body.suite != self.membership.suite {
            return Err(HelloError::Suite);
        }
        if body.consortium != self.membership.consortium {
            return Err(HelloError::Consortium { offered: body.consortium });
        }

        let member = self.membership.hub(&body.hub).ok_or(HelloError::UnknownHub { hub: body.hub })?;
        if body.hub == self.own_hub || self.peer_key == self.own_key {
            return Err(HelloError::Reflected);
        }

        // The key proven in TLS must belong to the hub that the body names.
        if !member.tls_keys.contains(&self.peer_key) {
            return Err(HelloError::KeyOfAnother { hub: body.hub });
        }
        if !member.may_connect() {
            return Err(HelloError::NotAdmitted { hub: body.hub });
        }

        Ok(member)
    }

    /// Refuses a peer whose roster version selects an authentication key that was replaced too long ago.
    fn check_key_age(&self, body: &HelloBody, now: UnixSeconds) -> Result<(), HelloError> {
        if let Some(replaced_at) = self.membership.find_key_replacement_time(&body.hub, body.roster_version)
            && now.0.saturating_sub(replaced_at.0) > FORMER_KEY_SECONDS_MAX
        {
            return Err(HelloError::FormerKey { hub: body.hub });
        }
        Ok(())
    }

    /// label || suite || consortium || exporter || role || signer's hub || other hub || signer's key || other key ||
    /// SHA-256(signer's body). All parts have fixed lengths.
    fn build_signed_message(
        &self,
        role: Role,
        signer: (&HubId, &SpkiDigest),
        other: (&HubId, &SpkiDigest),
        body_digest: &[u8; 32],
    ) -> Vec<u8> {
        domain::HELLO.message(&[
            &self.membership.suite.code().to_be_bytes(),
            self.membership.consortium.as_bytes(),
            &self.exporter,
            &[role as u8],
            signer.0.as_bytes(),
            other.0.as_bytes(),
            signer.1.as_bytes(),
            other.1.as_bytes(),
            body_digest,
        ])
    }
}

/// Whether `member` is active, its certificate is not revoked, and the roster accepts its wire version.
fn is_eligible_for_full_session(membership: &Membership, member: &Member, certificate: &Serial, version: u16) -> bool {
    let is_revoked = membership.revocations().refuses(certificate, membership.version);
    member.status == HubStatus::Active && !is_revoked && version >= membership.versions.min
}

fn negotiate_version(own: VersionRange, peer: VersionRange) -> Option<u16> {
    let highest = own.max.min(peer.max);
    (peer.min <= peer.max && highest >= own.min && highest >= peer.min).then_some(highest)
}

fn compare_rosters(own: &Membership, peer: &HelloBody) -> RosterRelation {
    match peer.roster_version.cmp(&own.version) {
        cmp::Ordering::Less => RosterRelation::PeerBehind,
        cmp::Ordering::Greater => RosterRelation::PeerAhead,
        cmp::Ordering::Equal if peer.roster_digest == own.digest => RosterRelation::Same,
        cmp::Ordering::Equal => RosterRelation::Disputed,
    }
}

/// Why a hello fails.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HelloError {
    /// The frame is not a hello.
    #[error("malformed hello")]
    Malformed(#[from] CodecError),
    #[error("the peer uses a different cryptographic suite")]
    Suite,
    /// The peer is in another consortium.
    #[error("the peer belongs to consortium `{offered}`")]
    Consortium {
        /// The consortium that it names.
        offered: ConsortiumId,
    },
    /// Not in our roster.
    #[error("hub `{hub}` is not in the roster")]
    UnknownHub {
        /// The claimed hub id.
        hub: HubId,
    },
    /// In our roster, but not allowed to connect.
    #[error("hub `{hub}` was removed or has left")]
    NotAdmitted { hub: HubId },
    /// The TLS key does not belong to the claimed hub.
    #[error("the TLS key of this session does not belong to hub `{hub}`")]
    KeyOfAnother {
        /// The claimed hub id.
        hub: HubId,
    },
    /// The peer presents our own hub id or key.
    #[error("the peer presents our own identity")]
    Reflected,
    /// No protocol version in common.
    #[error("the peer supports only protocol versions {min} to {max}")]
    Versions {
        /// The peer's lowest version.
        min: u16,
        /// The peer's highest version.
        max: u16,
    },
    /// Neither a signature nor a refusal, or both.
    #[error("the proof must contain either a signature or a rejection code")]
    Proof,
    /// The signature was not made with the roster's key, or not for this session.
    #[error("the authentication signature of hub `{hub}` does not verify")]
    Signature {
        /// The claimed hub id.
        hub: HubId,
    },
    /// The peer's roster is so old that it authenticates with a key that was replaced long ago.
    #[error("hub `{hub}` uses an authentication key that was replaced long ago: it needs the newest roster as a file")]
    FormerKey {
        /// The claimed hub id.
        hub: HubId,
    },
    /// The peer refuses us.
    #[error("the peer rejected the connection: {reason}")]
    Refused {
        /// Description of the rejection code.
        reason: &'static str,
    },
}

impl HelloError {
    /// The rejection frame for the peer. It reveals nothing that the peer did not send itself.
    pub fn refusal(&self) -> Vec<u8> {
        codec::encode(&HelloProof { signature: None, refusal: Some(self.refusal_code()) })
    }

    fn refusal_code(&self) -> u8 {
        match self {
            Self::Malformed(_) | Self::Proof | Self::Refused { .. } => 1,
            Self::Suite => 2,
            Self::Consortium { .. } => 3,
            Self::UnknownHub { .. } | Self::NotAdmitted { .. } => 4,
            Self::KeyOfAnother { .. } | Self::FormerKey { .. } | Self::Signature { .. } => 5,
            Self::Reflected => 6,
            Self::Versions { .. } => 7,
        }
    }
}

fn describe_refusal(code: u8) -> &'static str {
    match code {
        1 => "it could not read our hello",
        2 => "it uses a different cryptographic suite",
        3 => "it belongs to another consortium",
        4 => "its roster does not admit us",
        5 => "our keys do not match its roster",
        6 => "we presented the same identity as its own",
        7 => "no protocol version in common",
        _ => "unknown reason",
    }
}

/// Identifies a connection to both the transport and the swarm. The peer id is not enough: two connections of one peer may have
/// proven different authentication keys, only one of them current.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionRoute {
    /// We dialled this address.
    Dialled(Multiaddr),
    /// An inbound connection.
    Accepted { local: Multiaddr, remote: Multiaddr },
}

impl From<&ConnectedPoint> for ConnectionRoute {
    fn from(endpoint: &ConnectedPoint) -> Self {
        match endpoint {
            ConnectedPoint::Dialer { address, .. } => Self::Dialled(address.clone()),
            ConnectedPoint::Listener { local_addr, send_back_addr } => {
                Self::Accepted { local: local_addr.clone(), remote: send_back_addr.clone() }
            }
        }
    }
}

/// Finished hellos that the swarm has not taken over yet. An entry left by a losing parallel dial is replaced by the
/// next dial.
///
/// It is needed because libp2p transports yield only a peer id.
#[derive(Clone, Default)]
pub(crate) struct CompletedHellos(Arc<Mutex<BTreeMap<ConnectionRoute, AuthenticatedPeer>>>);

impl CompletedHellos {
    pub(crate) fn insert(&self, route: ConnectionRoute, session: AuthenticatedPeer) {
        self.0.lock().insert(route, session);
    }

    pub(crate) fn take(&self, route: &ConnectionRoute) -> Option<AuthenticatedPeer> {
        self.0.lock().remove(route)
    }
}
