//! The exporting hub's signature over an audit bundle, and the scope that it states.

use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::codec::{self, CodecError};
use crate::domain;
use crate::ids::{HubId, LogId, UnixSeconds};
use crate::signing::{LogKeys, LogSignatures, SignatureVerifier};

/// Path of the signature. The manifest does not list it.
pub const SIGNATURE_PATH: &str = "signature.cbor";
/// Maximum size of the signature file.
pub const SIGNATURE_BYTES_MAX: usize = 64 << 10;

/// A span of time, both ends included. An absent end is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Period {
    /// First second.
    #[n(0)]
    pub since: Option<UnixSeconds>,
    /// Last second.
    #[n(1)]
    pub until: Option<UnixSeconds>,
}

impl Period {
    /// Whether both ends are open.
    pub fn is_unbounded(&self) -> bool {
        self.since.is_none() && self.until.is_none()
    }

    pub fn contains(&self, time: UnixSeconds) -> bool {
        self.since.is_none_or(|since| since <= time) && self.until.is_none_or(|until| time <= until)
    }

    /// Whether it overlaps an interval that may have no end.
    pub fn overlaps(&self, since: u64, until: Option<u64>) -> bool {
        self.until.is_none_or(|end| since <= end.0)
            && self.since.zip(until).is_none_or(|(start, until)| start.0 <= until)
    }

    /// Returns the range of leaves from the first dated at or after `since` to the last dated at or before `until`. Leaves in
    /// between are included whatever their date, so that a false date cannot hide a leaf.
    pub fn leaves(&self, times: impl IntoIterator<Item = UnixSeconds>) -> Range<u64> {
        let mut start = None;
        let mut end = 0;
        let mut size = 0;
        for time in times {
            if self.since.is_none_or(|since| since <= time) {
                start.get_or_insert(size);
            }
            size += 1;
            if self.until.is_none_or(|until| time <= until) {
                end = size;
            }
        }
        let start = start.unwrap_or(size);
        start..end.max(start)
    }
}

/// The statement that a hub signs when it exports an audit bundle.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ExportStatement {
    /// Digest of the manifest file, which digests all others.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub manifest: [u8; 32],
    /// The exporting hub's current log, whose keys sign this statement.
    #[n(1)]
    pub log: LogId,
    /// Private records outside this period were left out.
    #[n(2)]
    pub period: Period,
    /// If not empty, only private records that concern these hubs were exported.
    #[n(3)]
    pub hubs: Vec<HubId>,
}

impl ExportStatement {
    /// What both log keys sign.
    pub fn signing_bytes(&self) -> Vec<u8> {
        domain::BUNDLE_SIGNATURE.message(&[&codec::encode(self)])
    }

    /// The content of the signature file.
    pub fn sign_with(&self, signatures: LogSignatures) -> BundleSignature {
        BundleSignature { statement: codec::encode(self), signatures }
    }
}

/// The signature file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct BundleSignature {
    #[cbor(n(0), with = "minicbor::bytes")]
    statement: Vec<u8>,
    #[n(1)]
    signatures: LogSignatures,
}

impl BundleSignature {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes the file and the statement in it. Nothing is verified yet.
    ///
    /// # Errors
    /// Not canonical, or over the limit.
    pub fn decode(bytes: &[u8]) -> Result<(Self, ExportStatement), CodecError> {
        let signature: Self = codec::decode(bytes, SIGNATURE_BYTES_MAX)?;
        let statement = codec::decode(&signature.statement, SIGNATURE_BYTES_MAX)?;
        Ok((signature, statement))
    }

    /// Whether both of these keys signed the statement.
    pub fn is_by(&self, keys: &LogKeys, verifier: &dyn SignatureVerifier) -> bool {
        keys.verify(verifier, &domain::BUNDLE_SIGNATURE.message(&[&self.statement]), &self.signatures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_covers_every_leaf_between_its_first_and_its_last() {
        let leaves = |since: Option<u64>, until: Option<u64>| {
            let period = Period { since: since.map(UnixSeconds), until: until.map(UnixSeconds) };
            period.leaves([10, 20, 5, 99, 30, 40].map(UnixSeconds))
        };
        assert_eq!(leaves(None, None), 0..6);
        assert_eq!(leaves(Some(20), Some(30)), 1..5);
        assert_eq!(leaves(Some(100), None), 6..6);
        assert_eq!(leaves(None, Some(4)), 0..0);
    }
}
