//! Index terms: one byte that names their kind, and seven bytes of keyed hash.

use aws_lc_rs::hmac;
use minicbor::{Decode, Encode};

use crate::catalog::Catalog;
use crate::error::Result;

/// Bytes of a term that follow its kind.
pub const TERM_HASH_BYTES: usize = 7;
const HASH_BITS: u32 = 8 * TERM_HASH_BYTES as u32;
const HASH_MASK: u64 = (1 << HASH_BITS) - 1;
/// The first term kind available to callers. Lower kinds are reserved for the store.
const FIRST_CALLER_KIND: u8 = 2;

/// The object has no catalog entry yet.
pub(super) const UNINDEXED: u64 = 0;
/// The object has more terms than an entry holds.
pub(super) const OVERFLOW: u64 = 1;
/// The other terms of the version are in its object's term table.
pub(super) const IN_TABLE: u64 = 2;

/// A key of the index, or all keys that start with the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Term {
    #[n(0)]
    pub(super) first: u64,
    #[n(1)]
    pub(super) last: u64,
}

impl Term {
    /// Objects whose terms are unknown, and which therefore match everything.
    pub(super) const WILDCARDS: Self = Self { first: UNINDEXED, last: OVERFLOW };

    /// Objects modified at or after a time.
    pub(super) fn modified_since(time: u64) -> Self {
        let kind = 1 << HASH_BITS;
        Self { first: kind | time.min(HASH_MASK), last: kind | HASH_MASK }
    }

    pub(super) fn contains(self, key: u64) -> bool {
        (self.first..=self.last).contains(&key)
    }
}

/// Makes terms under the index key, which is derived from the key-encryption key.
#[derive(Clone, Copy, Debug)]
pub struct TermHasher<'a>(&'a hmac::Key);

impl TermHasher<'_> {
    /// The term for a value. `kind` (below 250) keeps unrelated values apart, and is stored in the clear.
    pub fn term(&self, kind: u8, value: &[u8]) -> Term {
        self.nested(kind, &[(value, TERM_HASH_BYTES)])
    }

    /// The term for a value in a hierarchy, such as an address in its networks. Each level contributes the given number of bytes of
    /// its hash. With fewer than [`TERM_HASH_BYTES`] in all, the term matches everything below the last level.
    pub fn nested(&self, kind: u8, levels: &[(&[u8], usize)]) -> Term {
        let mut key = u64::from(kind.saturating_add(FIRST_CALLER_KIND));
        let mut filled = 0;
        for (value, width) in levels {
            let mut mac = hmac::Context::with_key(self.0);
            mac.update(&[kind, filled]);
            mac.update(value);
            for byte in mac.sign().as_ref().iter().take((*width).min(TERM_HASH_BYTES - usize::from(filled))) {
                key = key << 8 | u64::from(*byte);
                filled += 1;
            }
        }

        let open_bits = HASH_BITS - 8 * u32::from(filled);
        let first = key << open_bits;
        Term { first, last: first | ((1 << open_bits) - 1) }
    }
}

impl Catalog {
    /// The hasher for this store's index.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if no data keys are attached.
    pub fn term_hasher(&self) -> Result<TermHasher<'_>> {
        Ok(TermHasher(&self.keys.data_keys()?.derived.index))
    }
}
