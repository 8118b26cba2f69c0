//! HKDF-SHA-384 (RFC 5869).

use aws_lc_rs::hkdf::{HKDF_SHA384, KeyType, Prk, Salt};
use zeroize::Zeroizing;

/// HKDF extract and expand. Returns `None` only if `N` exceeds HKDF's output limit.
pub(crate) fn hkdf<const N: usize>(secret: &[u8], salt: &[u8], info: &[&[u8]]) -> Option<Zeroizing<[u8; N]>> {
    expand_key(&Salt::new(HKDF_SHA384, salt).extract(secret), info)
}

/// The expand step alone, from a key that is uniform already.
pub(crate) fn hkdf_expand<const N: usize>(key: &[u8; 32], info: &[&[u8]]) -> Option<Zeroizing<[u8; N]>> {
    expand_key(&Prk::new_less_safe(HKDF_SHA384, key), info)
}

fn expand_key<const N: usize>(prk: &Prk, info: &[&[u8]]) -> Option<Zeroizing<[u8; N]>> {
    let mut out = Zeroizing::new([0; N]);
    prk.expand(info, OutputLength(N)).and_then(|okm| okm.fill(out.as_mut_slice())).ok()?;
    Some(out)
}

struct OutputLength(usize);

impl KeyType for OutputLength {
    fn len(&self) -> usize {
        self.0
    }
}
