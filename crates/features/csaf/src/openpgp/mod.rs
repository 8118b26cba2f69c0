//! The part of OpenPGP (RFC 9580) that CSAF needs: version 4 keys and detached signatures.
//!
//! This module implements only the packet framing and uses aws-lc-rs for cryptography. An OpenPGP library would link a second
//! implementation of every primitive into the hub.

#[cfg(test)]
mod tests;
mod verify;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA512, digest};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use data_encoding::{BASE64, HEXUPPER};
use thiserror::Error;

use self::PgpError::Malformed;

pub(crate) use self::verify::{Certificate, verify};

/// Why a key or a signature is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum PgpError {
    #[error("invalid OpenPGP data")]
    Malformed,
    #[error("unsupported OpenPGP version or algorithm; supported are version 4 RSA, Ed25519 and ECDSA with SHA-2")]
    Unsupported,
    #[error("the signature does not match the document for any valid key of the provider")]
    Mismatch,
}

const SIGNATURE: u8 = 2;
const PUBLIC_KEY: u8 = 6;
const USER_ID: u8 = 13;
const PUBLIC_SUBKEY: u8 = 14;
// Signature subpackets.
const CREATED: u8 = 2;
const KEY_FLAGS: u8 = 27;
const MAY_SIGN: u8 = 2;
// Algorithms.
const EDDSA: u8 = 22;
const ED25519_OID: &[u8] = b"\x2b\x06\x01\x04\x01\xda\x47\x0f\x01";

struct PacketReader<'a>(&'a [u8]);

impl<'a> PacketReader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], PgpError> {
        self.0.split_off(..length).ok_or(Malformed)
    }

    fn read_byte(&mut self) -> Result<u8, PgpError> {
        self.0.split_off_first().copied().ok_or(Malformed)
    }

    /// A big-endian number of up to four bytes.
    fn read_number(&mut self, bytes: usize) -> Result<usize, PgpError> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    fn read_length_prefixed(&mut self, length_bytes: usize) -> Result<&'a [u8], PgpError> {
        let length = self.read_number(length_bytes)?;
        self.take(length)
    }

    fn read_multiprecision_integer(&mut self) -> Result<&'a [u8], PgpError> {
        let bits = self.read_number(2)?;
        self.take(bits.div_ceil(8))
    }

    /// The body of a subpacket, or of a packet in the current format. Keys and signatures never have partial lengths.
    fn read_body(&mut self) -> Result<&'a [u8], PgpError> {
        let length = match usize::from(self.read_byte()?) {
            short @ ..192 => short,
            255 => self.read_number(4)?,
            high => ((high - 192) << 8) + self.read_number(1)? + 192,
        };
        self.take(length)
    }
}

/// The types and bodies of the packets in binary data.
fn parse_packets(bytes: &[u8]) -> Result<Vec<(u8, &[u8])>, PgpError> {
    let mut fields = PacketReader(bytes);
    let mut packets = Vec::new();
    while let Ok(header) = fields.read_byte() {
        // The two top bits tell the current header format (3) from the legacy one (2).
        packets.push(match (header >> 6, header & 3) {
            (3, _) => (header & 0x3f, fields.read_body()?),
            (2, size @ ..3) => (header >> 2 & 0xf, fields.read_length_prefixed(1 << size)?),
            _ => return Err(Malformed),
        });
    }
    Ok(packets)
}

fn encode_packet(kind: u8, body: &[u8]) -> Vec<u8> {
    match u8::try_from(body.len()) {
        Ok(short @ ..192) => [&[0xc0 | kind, short][..], body].concat(),
        _ => [&[0xc0 | kind, 255][..], &(body.len() as u32).to_be_bytes(), body].concat(),
    }
}

fn encode_multiprecision_integer(bytes: &[u8]) -> Vec<u8> {
    let bytes: Vec<u8> = bytes.iter().copied().skip_while(|byte| *byte == 0).collect();
    let bits = bytes.first().map_or(0, |first| bytes.len() * 8 - first.leading_zeros() as usize);
    [&(bits as u16).to_be_bytes()[..], &bytes].concat()
}

/// Encodes a key for hashing in signatures and fingerprints.
fn encode_key_for_hashing(body: &[u8]) -> Vec<u8> {
    [&[0x99][..], &(body.len() as u16).to_be_bytes(), body].concat()
}

fn encode_user_for_hashing(user: &[u8]) -> Vec<u8> {
    [&[0xb4][..], &(user.len() as u32).to_be_bytes(), user].concat()
}

/// Builds the signed message: the data, the signature's hashed fields, and their length.
fn build_signed_message(data: &[u8], hashed: &[u8]) -> Vec<u8> {
    [data, hashed, &[4, 0xff], &(hashed.len() as u32).to_be_bytes()].concat()
}

fn compute_fingerprint(key: &[u8]) -> Vec<u8> {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &encode_key_for_hashing(key)).as_ref().to_vec()
}

fn compute_hex_fingerprint(key: &[u8]) -> String {
    HEXUPPER.encode(&compute_fingerprint(key))
}

fn encode_ascii_armor(kind: &str, bytes: &[u8]) -> String {
    let lines: Vec<String> = bytes.chunks(48).map(|line| BASE64.encode(line)).collect();
    // The checksum is optional, but older GnuPG misreads some texts without it.
    let [_, checksum @ ..] = crc24(bytes).to_be_bytes();
    let lines = lines.join("\n");
    let checksum = BASE64.encode(&checksum);
    format!("-----BEGIN PGP {kind}-----\n\n{lines}\n={checksum}\n-----END PGP {kind}-----\n")
}

fn crc24(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| if crc & 0x80_0000 == 0 { crc << 1 } else { (crc << 1) ^ 0x186_4cfb };
    bytes.iter().fold(0xb7_04ce, |crc, byte| (0..8).fold(crc ^ (u32::from(*byte) << 16), shift))
}

/// Decodes all armored blocks of a text. Binary data is returned unchanged.
fn dearmor(data: &[u8]) -> Result<Vec<u8>, PgpError> {
    let Ok(text) = str::from_utf8(data) else { return Ok(data.to_vec()) };
    let mut bytes = Vec::new();
    for block in text.split("-----BEGIN PGP ").skip(1) {
        let lines = block.lines().skip(1).map(str::trim).take_while(|line| !line.starts_with(['=', '-']));
        let encoded: String = lines.filter(|line| !line.contains(':')).collect();
        bytes.extend(BASE64.decode(encoded.as_bytes()).map_err(|_| Malformed)?);
    }
    if bytes.is_empty() { Err(Malformed) } else { Ok(bytes) }
}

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
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).map_err(|_| Malformed)?;
        let point = encode_multiprecision_integer(&[&[0x40][..], pair.public_key().as_ref()].concat());
        let public =
            [&[4][..], &created.to_be_bytes(), &[EDDSA, ED25519_OID.len() as u8], ED25519_OID, &point].concat();
        Ok(Self { pair, created, public })
    }

    pub(crate) fn fingerprint(&self) -> String {
        compute_hex_fingerprint(&self.public)
    }

    /// The armored public key with a self-certified user ID.
    pub(crate) fn export_certificate(&self, user: &str) -> String {
        let certified = [encode_key_for_hashing(&self.public), encode_user_for_hashing(user.as_bytes())].concat();
        let flags = [2, KEY_FLAGS, MAY_CERTIFY | MAY_SIGN];
        let packets = [
            encode_packet(PUBLIC_KEY, &self.public),
            encode_packet(USER_ID, user.as_bytes()),
            self.build_signature_packet(POSITIVE_CERTIFICATION, &certified, self.created, &flags),
        ];
        encode_ascii_armor("PUBLIC KEY BLOCK", &packets.concat())
    }

    /// An armored detached signature, dated `time` or, if that is earlier, the key's creation.
    pub(crate) fn sign(&self, document: &[u8], time: u32) -> String {
        encode_ascii_armor(
            "SIGNATURE",
            &self.build_signature_packet(BINARY_DOCUMENT, document, time.max(self.created), &[]),
        )
    }

    fn build_signature_packet(&self, kind: u8, data: &[u8], time: u32, extra_subpackets: &[u8]) -> Vec<u8> {
        let fingerprint = compute_fingerprint(&self.public);

        // The fields that a version 4 signature covers. Each subpacket begins with its length and type.
        let created = [&[5, CREATED][..], &time.to_be_bytes()].concat();
        let issuer = [&[22, ISSUER_FINGERPRINT, 4][..], &fingerprint].concat();
        let subpackets = [&created[..], &issuer, extra_subpackets].concat();
        let hashed = [&[4, kind, EDDSA, SHA_512][..], &(subpackets.len() as u16).to_be_bytes(), &subpackets].concat();

        let hash = digest(&SHA512, &build_signed_message(data, &hashed));
        let signature = self.pair.sign(hash.as_ref());
        let (r, s) = signature.as_ref().split_at(32);

        // The issuer's key ID is the last eight bytes of the fingerprint.
        let (_, key_id) = fingerprint.split_at(12);
        let unhashed = [&[0, 10, 9, ISSUER][..], key_id].concat();

        let (hash_prefix, _) = hash.as_ref().split_at(2);
        let body =
            [&hashed[..], &unhashed, hash_prefix, &encode_multiprecision_integer(r), &encode_multiprecision_integer(s)];
        encode_packet(SIGNATURE, &body.concat())
    }
}
