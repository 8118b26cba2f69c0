//! SHA-256 and HMAC-SHA-256, by aws-lc. Hashing is the largest cost of an object, and on processors without SHA instructions
//! its assembly is more than twice as fast as portable code.

use aws_lc_rs::digest::{Context, SHA256, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA256};

/// Inputs up to this size are joined on the stack, because an incremental hash allocates its state.
const JOINED_BYTES_MAX: usize = 128;

/// SHA-256 of the concatenation of `parts`.
pub fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    if let [whole] = parts {
        return to_array(digest(&SHA256, whole));
    }
    let mut joined = [0u8; JOINED_BYTES_MAX];
    let mut len = 0usize;
    for part in parts {
        let Some(room) = joined.get_mut(len..len + part.len()) else { return Hasher::new(parts).finish() };
        room.copy_from_slice(part);
        len += part.len();
    }
    to_array(digest(&SHA256, joined.split_at(len).0))
}

/// SHA-256 of a stream.
#[derive(Clone)]
pub(crate) struct Hasher(Context);

impl Hasher {
    pub(crate) fn new(parts: &[&[u8]]) -> Self {
        let mut context = Context::new(&SHA256);
        parts.iter().for_each(|part| context.update(part));
        Self(context)
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        to_array(self.0.finish())
    }
}

impl std::fmt::Debug for Hasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hasher(..)")
    }
}

/// An HMAC-SHA-256 key. Its two padded blocks are hashed once, however many messages follow.
pub(crate) struct HmacKey(hmac::Key);

impl HmacKey {
    pub(crate) fn new(key: &[u8]) -> Self {
        Self(hmac::Key::new(HMAC_SHA256, key))
    }

    pub(crate) fn mac(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.0);
        parts.iter().for_each(|part| context.update(part));
        to_array(context.sign())
    }
}

fn to_array(output: impl AsRef<[u8]>) -> [u8; 32] {
    output.as_ref().try_into().expect("SHA-256 has 32 bytes of output")
}

#[cfg(test)]
mod tests {
    use ::hmac::{Hmac, KeyInit, Mac};
    use sha2::{Digest, Sha256};

    use super::{HmacKey, JOINED_BYTES_MAX, sha256};

    #[test]
    fn an_independent_implementation_agrees_wherever_the_input_is_cut() {
        for len in 0..2 * JOINED_BYTES_MAX {
            let input: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let (front, back) = input.split_at(len / 3);
            let expected: [u8; 32] = Sha256::digest(&input).into();
            assert_eq!([sha256(&[input.as_slice()]), sha256(&[front, back])], [expected; 2], "{len}");
            let mac = Hmac::<Sha256>::new_from_slice(back).unwrap().chain_update(&input);
            let expected: [u8; 32] = mac.finalize().into_bytes().into();
            assert_eq!(HmacKey::new(back).mac(&[front, back]), expected, "{len}");
        }
    }
}
