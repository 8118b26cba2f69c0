//! Records, which leaves commit to, and openings, which reveal them.
//!
//! C = HMAC-SHA-256(r, label || consortium id || log id || kind || flags || SHA-256(share) || inner MAC), with
//! inner MAC = HMAC-SHA-256(r2, audit). A leaf copied into another log does not open there; without r it is noise.

use std::fmt;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use thiserror::Error;
use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::diagnostic::ensure;
use crate::domain;
use crate::hash::{HmacKey, sha256};
use crate::ids::{Commitment, ConsortiumId, LogId};
use crate::leaves::leaf::{Leaf, LeafFlags, LeafKind};
use crate::limits::{RELEASE_AUDIT_BYTES_MAX, SHARE_BYTES_MAX};

/// The random blinding factor of a commitment. Once it is destroyed, the leaf can no longer be opened.
#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop)]
pub struct Blinding([u8; 32]);

impl Blinding {
    /// Wraps 32 random bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl From<[u8; 32]> for Blinding {
    fn from(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl fmt::Debug for Blinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Blinding(..)")
    }
}

impl<C> Encode<C> for Blinding {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.bytes(&self.0)?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Blinding {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        let bytes = d.bytes()?.try_into().map_err(|_| decode::Error::message("blinding is not 32 bytes").at(at))?;
        Ok(Self(bytes))
    }
}

/// Reveals the record that a leaf commits to: its shareable part, the blinding factor, and the MAC of its audit part.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct Opening {
    /// Blinding of the commitment.
    #[n(0)]
    pub r: Blinding,
    /// Canonical bytes of the share part: what recipients may know.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub share: Vec<u8>,
    /// MAC of the audit part, which only the hub and its auditor see. Present even if the audit part is empty.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub inner_mac: [u8; 32],
}

impl Opening {
    /// Computes the HMAC that a leaf stores for this record. It also covers the log, the leaf's kind and its flags.
    pub fn commitment(&self, consortium: &ConsortiumId, log: &LogId, kind: LeafKind, flags: LeafFlags) -> Commitment {
        let share = sha256(&[&self.share]);
        let label = domain::COMMITMENT.as_bytes();
        let flags = kind.flag_bits(flags).to_be_bytes();
        let parts = [label, &consortium.0, &log.0, &[kind.code()], &flags, &share, &self.inner_mac];
        Commitment(HmacKey::new(&self.r.0).mac(&parts))
    }

    /// Checks that this is what `leaf` commits to.
    ///
    /// # Errors
    /// [`OpeningError`] if the share is too large or the commitment does not match.
    pub fn check(&self, consortium: &ConsortiumId, log: &LogId, leaf: &Leaf) -> Result<(), OpeningError> {
        if self.share.len() > SHARE_BYTES_MAX {
            return Err(OpeningError::ShareSize(self.share.len()));
        }
        // The commitment is public, so the comparison need not be constant-time.
        ensure(self.commitment(consortium, log, leaf.kind, leaf.flags) == leaf.commitment, OpeningError::Commitment)
    }
}

/// The part of a record that only the hub and its auditor see.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct AuditPart {
    /// Blinding of the inner MAC.
    #[n(0)]
    pub r2: Blinding,
    /// Canonical bytes; empty where a kind has no audit part.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub audit: Vec<u8>,
}

impl AuditPart {
    /// The MAC that the opening carries.
    pub fn inner_mac(&self) -> [u8; 32] {
        HmacKey::new(&self.r2.0).mac(&[&self.audit])
    }

    /// Checks that an opening commits to this audit part.
    ///
    /// # Errors
    /// [`OpeningError`] if the audit part is too large or its MAC does not match.
    pub fn check(&self, opening: &Opening) -> Result<(), OpeningError> {
        if self.audit.len() > RELEASE_AUDIT_BYTES_MAX {
            return Err(OpeningError::AuditSize(self.audit.len()));
        }
        ensure(self.inner_mac() == opening.inner_mac, OpeningError::Audit)
    }
}

/// An empty audit part. It is still blinded, to hide which records have an audit part.
pub const fn empty_audit(r2: Blinding) -> AuditPart {
    AuditPart { r2, audit: Vec::new() }
}

/// Why an opening or audit part does not match its leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum OpeningError {
    #[error("the record's shareable part of {0} bytes is over the limit")]
    ShareSize(usize),
    #[error("audit part of {0} bytes is over the limit")]
    AuditSize(usize),
    /// The opening belongs to a different record, log or leaf.
    #[error("opening does not match the leaf's commitment")]
    Commitment,
    /// The audit part belongs to a different opening.
    #[error("the record's audit part does not match the inner MAC in its commitment opening")]
    Audit,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Binding, UnixSeconds};

    const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);
    const LOG: LogId = LogId([2; 32]);

    fn audit() -> AuditPart {
        AuditPart { r2: Blinding::new([4; 32]), audit: b"why".to_vec() }
    }

    fn opening() -> Opening {
        Opening { r: Blinding::new([3; 32]), share: b"what".to_vec(), inner_mac: audit().inner_mac() }
    }

    fn leaf() -> Leaf {
        let kind = LeafKind::Policy;
        let flags = LeafFlags::default();
        let commitment = opening().commitment(&CONSORTIUM, &LOG, kind, flags);
        Leaf { kind, flags, time: UnixSeconds(5), commitment, binding: Binding([0; 32]) }
    }

    #[test]
    fn an_opening_opens_its_leaf_and_nothing_else() {
        let check = |change: fn(&mut Opening, &mut Leaf), consortium, log, expected| {
            let mut opening = opening();
            let mut leaf = leaf();
            change(&mut opening, &mut leaf);
            assert_eq!(opening.check(&consortium, &log, &leaf), expected);
        };
        let wrong = Err(OpeningError::Commitment);
        check(|_, _| (), CONSORTIUM, LOG, Ok(()));
        check(|_, _| (), ConsortiumId([9; 32]), LOG, wrong);
        check(|_, _| (), CONSORTIUM, LogId([9; 32]), wrong);
        check(|_, leaf| leaf.kind = LeafKind::Roster, CONSORTIUM, LOG, wrong);
        check(|_, leaf| leaf.flags.urgent = true, CONSORTIUM, LOG, wrong);
        check(|opening, _| opening.r = Blinding::new([9; 32]), CONSORTIUM, LOG, wrong);
        check(|opening, _| opening.share.push(0), CONSORTIUM, LOG, wrong);
        check(|opening, _| opening.inner_mac = [9; 32], CONSORTIUM, LOG, wrong);
        let large = Err(OpeningError::ShareSize(SHARE_BYTES_MAX + 1));
        check(|opening, _| opening.share = vec![0; SHARE_BYTES_MAX + 1], CONSORTIUM, LOG, large);
        // The time is under the leaf hash only: a record can be committed before its leaf is placed.
        check(|_, leaf| leaf.time = UnixSeconds(6), CONSORTIUM, LOG, Ok(()));
    }

    #[test]
    fn an_audit_part_fits_its_opening_and_nothing_else() {
        assert_eq!(audit().check(&opening()), Ok(()));
        assert_eq!(empty_audit(Blinding::new([4; 32])).check(&opening()), Err(OpeningError::Audit));
        let other = AuditPart { r2: Blinding::new([5; 32]), ..audit() };
        assert_eq!(other.check(&opening()), Err(OpeningError::Audit));
        let large = AuditPart { audit: vec![0; RELEASE_AUDIT_BYTES_MAX + 1], ..audit() };
        assert_eq!(large.check(&opening()), Err(OpeningError::AuditSize(RELEASE_AUDIT_BYTES_MAX + 1)));
    }

    #[test]
    fn blinding_never_prints() {
        assert_eq!(format!("{:?}", Blinding::new([7; 32])), "Blinding(..)");
    }
}
