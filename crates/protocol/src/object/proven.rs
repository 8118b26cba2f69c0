//! A cache of verified views.
//!
//! Verification depends only on share and payload, so a repeated read hashes them once instead of hashing every attribute.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Read, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::hash::Hasher;
use crate::object::publish_share::PublishShare;
use crate::object::view::read::{narrow_read_error, read_without_verifying};
use crate::object::view::{ReadError, VerifiedView, View, ViewError, read};

/// The number of cached digests, a few megabytes in total.
const VIEWS_MAX: usize = 1 << 16;

/// Digest of a PUBLISH record and its verified payload. Store it only encrypted: it lets anyone test a guess of the content.
pub type ViewDigest = [u8; 32];

/// Remembers which views were verified, by digest.
#[derive(Default)]
pub struct VerifiedViewCache(Mutex<ViewCacheState>);

#[derive(Default)]
struct ViewCacheState {
    known: BTreeSet<[u8; 32]>,
    by_age: VecDeque<[u8; 32]>,
}

impl VerifiedViewCache {
    /// Reads a payload, and verifies it against the share of its PUBLISH unless these very bytes were verified before.
    ///
    /// # Errors
    /// As [`crate::object::view::verify`].
    pub fn verify(&self, payload: &[u8], share: &PublishShare) -> Result<VerifiedView, ViewError> {
        narrow_read_error(self.read(|| Ok(payload), share))
    }

    /// Streaming form of [`VerifiedViewCache::verify`]. Each call of `open` must return a reader at the start of the payload.
    pub fn read<R: Read>(
        &self,
        open: impl Fn() -> io::Result<R>,
        share: &PublishShare,
    ) -> Result<VerifiedView, ReadError> {
        self.read_recorded(open, share, || None)
    }

    /// Decodes the document that `open` yields, and verifies it against `share`, its publisher's log record. That
    /// means hashing every field separately, so it is skipped if the same bytes were verified before.
    ///
    /// On a miss in the in-memory cache, `recorded` must return the digest from
    /// [`VerifiedViewCache::read_new_digested`] or [`VerifiedViewCache::note_digested`], from authenticated storage.
    pub fn read_recorded<R: Read>(
        &self,
        open: impl Fn() -> io::Result<R>,
        share: &PublishShare,
        recorded: impl FnOnce() -> Option<ViewDigest>,
    ) -> Result<VerifiedView, ReadError> {
        let source = || open().map_err(ReadError::Source);

        // Decode without verifying, and use the result only if its digest shows that it was verified before. The digest
        // covers the very bytes that were decoded, so a source that changes between passes gains nothing.
        let mut payload = PayloadHasher::new(source()?, share);
        match read_without_verifying(&mut payload, share) {
            Ok(view) => {
                // Look in memory first, and only then in storage.
                let digest = payload.digest();
                let is_remembered = self.lock().known.contains(&digest);
                if is_remembered || recorded() == Some(digest) {
                    self.insert_digest_with_eviction(digest);
                    return Ok(view);
                }
            }

            // An I/O error is final. Malformed content is left for the full verification to report.
            Err(error @ ReadError::Source(_)) => return Err(error),
            Err(ReadError::View(_)) => {}
        }

        // The payload is unknown or malformed, so read it again with full verification.
        self.read_new_digested(source()?, share).map(|(view, _)| view)
    }

    /// Reads a payload without hashing it. The caller must know from authenticated storage that exactly these bytes were verified against
    /// exactly this share.
    ///
    /// # Errors
    /// As [`read`], for bytes that are not a view.
    pub fn read_authenticated(payload: impl Read, share: &PublishShare) -> Result<VerifiedView, ReadError> {
        read_without_verifying(payload, share)
    }

    /// Reads and verifies a new payload in one pass, without a cache look-up. Also returns its digest.
    pub fn read_new_digested(
        &self,
        payload: impl Read,
        share: &PublishShare,
    ) -> Result<(VerifiedView, ViewDigest), ReadError> {
        let mut payload = PayloadHasher::new(payload, share);
        let view = read(&mut payload, share)?;
        let digest = payload.digest();
        self.insert_digest_with_eviction(digest);
        Ok((view, digest))
    }

    /// Marks a locally built view as verified.
    pub fn note(&self, own: &View<'_>, share: &PublishShare) {
        self.note_digested(own, share);
    }

    /// [`VerifiedViewCache::note`], with the view's digest. `None` if the share does not commit to its tree.
    pub fn note_digested(&self, own: &View<'_>, share: &PublishShare) -> Option<ViewDigest> {
        let mut hashed = PayloadHasher::new(io::sink(), share);
        if !own.matches_publish_record(share) || own.write_to(&mut hashed).is_err() {
            return None;
        }
        let digest = hashed.digest();
        self.insert_digest_with_eviction(digest);
        Some(digest)
    }

    fn insert_digest_with_eviction(&self, digest: [u8; 32]) {
        let mut digests = self.lock();
        if digests.known.insert(digest) {
            digests.by_age.push_back(digest);
        }
        if digests.by_age.len() > VIEWS_MAX
            && let Some(oldest) = digests.by_age.pop_front()
        {
            digests.known.remove(&oldest);
        }
    }

    fn lock(&self) -> MutexGuard<'_, ViewCacheState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hashes a share and the payload that is streamed through this wrapper.
struct PayloadHasher<T> {
    inner: T,
    hash: Hasher,
}

impl<T> PayloadHasher<T> {
    fn new(inner: T, share: &PublishShare) -> Self {
        let share = share.to_bytes();
        Self { inner, hash: Hasher::new(&[&(share.len() as u64).to_be_bytes(), &share]) }
    }

    fn digest(self) -> [u8; 32] {
        self.hash.finish()
    }
}

impl<R: Read> Read for PayloadHasher<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(out)?;
        self.hash.update(out.get(..read).unwrap_or_default());
        Ok(read)
    }
}

impl<W: Write> Write for PayloadHasher<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.hash.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ObjectUuid, ObjectVersion};
    use crate::object::attribute_tree::{AttributeSeed, AttributeTree};
    use crate::object::marking::{Marking, Tlp};
    use crate::object::publish_share::PublishedObject;
    use crate::object::unit::{Attribute, PathStep, Unit, UnitKind};
    use crate::object::units::Units;
    use crate::object::view::verify;
    use crate::suite::Suite;

    fn units() -> Units {
        let unit = |tlp, key: &str| Unit {
            kind: UnitKind::Attribute,
            type_name: "domain".into(),
            uuid: None,
            marking: Marking::new(tlp),
            attributes: vec![Attribute { path: vec![PathStep::Key(key.into())], value: "\"x\"".into() }],
        };
        vec![unit(Tlp::Clear, "a"), unit(Tlp::Red, "b")].into()
    }

    fn share(tree: &AttributeTree<'_>, tlp: Tlp) -> PublishShare {
        let published = PublishedObject {
            uuid: ObjectUuid([7; 16]),
            version: ObjectVersion(1),
            object_root: tree.object_root(),
            padded_count: tree.padded_count(),
            media_type: "application/json".into(),
        };
        PublishShare::new(Suite::Hybrid2026, published, Marking::new(tlp))
    }

    fn known(proven: &VerifiedViewCache) -> usize {
        proven.lock().known.len()
    }

    #[test]
    fn what_was_verified_is_recognised_and_the_same() {
        let units = units();
        let tree = AttributeTree::from_units(&units, [9; 32], AttributeSeed::new([3; 32])).unwrap();
        let proven = VerifiedViewCache::default();
        let share = share(&tree, Tlp::Red);
        for payload in [tree.full_view(), tree.view(&|number, _| number == 0).unwrap()] {
            let bytes = payload.to_bytes();
            let first = proven.verify(&bytes, &share).unwrap();
            assert_eq!(first, verify(&bytes, &share).unwrap());
            assert_eq!(first, proven.verify(&bytes, &share).unwrap());
        }
        assert_eq!(known(&proven), 2);
    }

    #[test]
    fn other_bytes_and_other_shares_are_verified_anew() {
        let units = units();
        let tree = AttributeTree::from_units(&units, [9; 32], AttributeSeed::new([3; 32])).unwrap();
        let proven = VerifiedViewCache::default();
        let strict = share(&tree, Tlp::Red);
        proven.note(&tree.full_view(), &strict);
        let bytes = tree.full_view().to_bytes();
        assert_eq!(known(&proven), 1);
        assert_eq!(proven.verify(&bytes, &share(&tree, Tlp::Green)).unwrap_err(), ViewError::ShareMarkingTooWeak);
        let at = bytes.iter().rposition(|byte| *byte == b'x').unwrap();
        let mut forged = bytes;
        forged[at] = b'y';
        assert_eq!(proven.verify(&forged, &strict).unwrap_err(), ViewError::Root);
        // Invalid views are not cached, nor is a local view that does not match the share.
        proven.note(&tree.full_view(), &share(&tree, Tlp::Green));
        assert_eq!(known(&proven), 1);
    }

    #[test]
    fn a_recorded_digest_covers_only_its_own_bytes_and_share() {
        let units = units();
        let tree = AttributeTree::from_units(&units, [9; 32], AttributeSeed::new([3; 32])).unwrap();
        let strict = share(&tree, Tlp::Red);
        let weak = share(&tree, Tlp::Green);
        let bytes = tree.full_view().to_bytes();
        let (view, digest) = VerifiedViewCache::default().read_new_digested(&bytes[..], &strict).unwrap();
        assert_eq!(VerifiedViewCache::default().note_digested(&tree.full_view(), &strict), Some(digest));
        assert_eq!(VerifiedViewCache::default().note_digested(&tree.full_view(), &weak), None);

        let after_restart = |bytes: &[u8], share: &PublishShare| {
            narrow_read_error(VerifiedViewCache::default().read_recorded(|| Ok(bytes), share, || Some(digest)))
        };
        assert_eq!(after_restart(&bytes, &strict), Ok(view));
        assert_eq!(after_restart(&bytes, &weak), Err(ViewError::ShareMarkingTooWeak));
        let mut forged = bytes.clone();
        forged[bytes.iter().rposition(|byte| *byte == b'x').unwrap()] = b'y';
        assert_eq!(after_restart(&forged, &strict), Err(ViewError::Root));
    }

    #[test]
    fn a_known_payload_is_read_once_and_a_changing_one_is_verified() {
        let units = units();
        let tree = AttributeTree::from_units(&units, [9; 32], AttributeSeed::new([3; 32])).unwrap();
        let proven = VerifiedViewCache::default();
        let share = share(&tree, Tlp::Red);
        let bytes = tree.full_view().to_bytes();
        let mut forged = bytes.clone();
        forged[bytes.iter().position(|byte| *byte == b'x').unwrap()] = b'y';
        let passes = std::cell::Cell::new(0);
        let open = || Ok(if passes.replace(passes.get() + 1) == 0 { &bytes[..] } else { &forged[..] });
        assert!(matches!(proven.read(open, &share), Err(ReadError::View(ViewError::Root))));
        proven.note(&tree.full_view(), &share);
        passes.set(0);
        assert_eq!(narrow_read_error(proven.read(open, &share)), verify(&bytes, &share));
        assert_eq!(passes.get(), 1);
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let proven = VerifiedViewCache::default();
        for n in 0..=VIEWS_MAX {
            let mut digest = [0; 32];
            digest[..8].copy_from_slice(&n.to_be_bytes());
            proven.insert_digest_with_eviction(digest);
        }
        assert_eq!(known(&proven), VIEWS_MAX);
        assert!(!proven.lock().known.contains(&[0; 32]));
    }
}
