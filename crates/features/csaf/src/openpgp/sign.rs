//! The provider's own key: Ed25519, in the form that every deployed OpenPGP implementation reads.

use aws_lc_rs::digest::{SHA512, digest};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};

use super::{CREATED, ED25519_OID, EDDSA, KEY_FLAGS, MAY_SIGN, PUBLIC_KEY, PgpError, SIGNATURE, USER_ID};

const SHA_512: u8 = 10;
const BINARY_DOCUMENT: u8 = 0x00;
const POSITIVE_CERTIFICATION: u8 = 0x13;
const ISSUER: u8 = 16;
const ISSUER_FINGERPRINT: u8 = 33;
const MAY_CERTIFY: u8 = 1;

/// A key that certifies itself and signs documents. The same input always gives the same signature.
pub(crate) struct SigningKey {
    pair: Ed25519KeyPair,
    created: u32,
    public: Vec<u8>,
}

impl SigningKey {
    /// Derives the key from a seed. The creation time `created` is part of its fingerprint.
    pub(crate) fn from_seed(seed: &[u8; 32], created: u32) -> Result<Self, PgpError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).map_err(|_| PgpError::Malformed)?;
        let point = super::encode_multiprecision_integer(&[&[0x40][..], pair.public_key().as_ref()].concat());
        let public =
            [&[4][..], &created.to_be_bytes(), &[EDDSA, ED25519_OID.len() as u8], ED25519_OID, &point].concat();
        Ok(Self { pair, created, public })
    }

    pub(crate) fn fingerprint(&self) -> String {
        super::compute_hex_fingerprint(&self.public)
    }

    /// The armored public key with a self-certified user ID.
    pub(crate) fn export_certificate(&self, user: &str) -> String {
        let certified =
            [super::encode_key_for_hashing(&self.public), super::encode_user_for_hashing(user.as_bytes())].concat();
        let flags = [2, KEY_FLAGS, MAY_CERTIFY | MAY_SIGN];
        let packets = [
            super::encode_packet(PUBLIC_KEY, &self.public),
            super::encode_packet(USER_ID, user.as_bytes()),
            self.build_signature_packet(POSITIVE_CERTIFICATION, &certified, self.created, &flags),
        ];
        super::encode_ascii_armor("PUBLIC KEY BLOCK", &packets.concat())
    }

    /// An armored detached signature, dated `time` or, if that is earlier, the key's creation.
    pub(crate) fn sign(&self, document: &[u8], time: u32) -> String {
        super::encode_ascii_armor(
            "SIGNATURE",
            &self.build_signature_packet(BINARY_DOCUMENT, document, time.max(self.created), &[]),
        )
    }

    fn build_signature_packet(&self, kind: u8, data: &[u8], time: u32, extra_subpackets: &[u8]) -> Vec<u8> {
        let fingerprint = super::compute_fingerprint(&self.public);

        // The fields that a version 4 signature covers. Each subpacket begins with its length and type.
        let created = [&[5, CREATED][..], &time.to_be_bytes()].concat();
        let issuer = [&[22, ISSUER_FINGERPRINT, 4][..], &fingerprint].concat();
        let subpackets = [&created[..], &issuer, extra_subpackets].concat();
        let hashed = [&[4, kind, EDDSA, SHA_512][..], &(subpackets.len() as u16).to_be_bytes(), &subpackets].concat();

        let hash = digest(&SHA512, &super::build_signed_message(data, &hashed));
        let signature = self.pair.sign(hash.as_ref());
        let (r, s) = signature.as_ref().split_at(32);

        // The issuer's key ID is the last eight bytes of the fingerprint.
        let (_, key_id) = fingerprint.split_at(12);
        let unhashed = [&[0, 10, 9, ISSUER][..], key_id].concat();

        let (hash_prefix, _) = hash.as_ref().split_at(2);
        let body = [
            &hashed[..],
            &unhashed,
            hash_prefix,
            &super::encode_multiprecision_integer(r),
            &super::encode_multiprecision_integer(s),
        ];
        super::encode_packet(SIGNATURE, &body.concat())
    }
}
