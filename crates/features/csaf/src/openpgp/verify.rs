//! Reads other providers' keys, and verifies their detached signatures.

use aws_lc_rs::digest::{SHA256, SHA384, SHA512, digest};
use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};

use super::PgpError::{Malformed, Mismatch, Unsupported};
use super::{
    CREATED, ED25519_OID, EDDSA, KEY_FLAGS, MAY_SIGN, PUBLIC_KEY, PUBLIC_SUBKEY, PacketReader, PgpError, SIGNATURE,
    USER_ID,
};

/// Maximum signatures checked per key file, and per signature file.
const KEY_SIGNATURES_MAX: usize = 4_096;
const DOCUMENT_SIGNATURES_MAX: usize = 4;
/// Maximum keys tried per certificate, newest first. Each attempt hashes the document.
const SIGNING_KEYS_MAX: usize = 16;

// Hash algorithms.
const SHA_1: u8 = 2;
const SHA_256: u8 = 8;
const SHA_384: u8 = 9;
const SHA_512: u8 = 10;

// Public-key algorithms.
const RSA: u8 = 1;
const RSA_SIGN_ONLY: u8 = 3;
const ECDSA: u8 = 19;

// Signature types.
const BINARY_DOCUMENT: u8 = 0x00;
const TEXT_DOCUMENT: u8 = 0x01;
const GENERIC_CERTIFICATION: u8 = 0x10;
const POSITIVE_CERTIFICATION: u8 = 0x13;
const SUBKEY_BINDING: u8 = 0x18;
const DIRECT_KEY: u8 = 0x1f;
const KEY_REVOCATION: u8 = 0x20;
const SUBKEY_REVOCATION: u8 = 0x28;

// Signature subpackets.
const SIGNATURE_LIFETIME: u8 = 3;
const KEY_LIFETIME: u8 = 9;

const P256_OID: &[u8] = b"\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384_OID: &[u8] = b"\x2b\x81\x04\x00\x22";

/// An OpenPGP certificate, reduced to its unrevoked signing keys.
pub(crate) struct Certificate {
    /// The primary key's fingerprint in upper-case hex.
    pub(crate) fingerprint: String,
    /// The body of each key, with the time at which it expires.
    signing_keys: Vec<(Vec<u8>, usize)>,
}

/// A primary key or subkey, with its binding signature and revocation status.
struct ComponentKey<'a> {
    body: &'a [u8],
    /// The newest self-signature.
    binding: Option<Signature<'a>>,
    is_revoked: bool,
}

struct Signature<'a> {
    kind: u8,
    hash: u8,
    hashed: &'a [u8],
    subpackets: Vec<(u8, &'a [u8])>,
    values: &'a [u8],
}

impl Certificate {
    /// Reads the certificates of a key file, armored or not.
    pub(crate) fn read_all(file: &[u8]) -> Result<Vec<Self>, PgpError> {
        let bytes = super::dearmor(file)?;
        let packets = super::parse_packets(&bytes)?;
        if packets.iter().filter(|(kind, _)| *kind == SIGNATURE).count() > KEY_SIGNATURES_MAX {
            return Err(Malformed);
        }
        packets.chunk_by(|_, (kind, _)| *kind != PUBLIC_KEY).map(Self::read).collect()
    }

    /// Reads one certificate: a primary key, followed by its user IDs and subkeys, each with its signatures.
    fn read(packets: &[(u8, &[u8])]) -> Result<Self, PgpError> {
        let Some((&(PUBLIC_KEY, body), rest)) = packets.split_first() else { return Err(Malformed) };
        let mut primary = ComponentKey { body, binding: None, is_revoked: false };
        let mut subkeys = Vec::new();

        // The user ID or subkey that the following signatures bind to the primary key.
        let mut subject = Vec::new();
        for &(kind, packet) in rest {
            match kind {
                USER_ID => subject = super::encode_user_for_hashing(packet),
                PUBLIC_SUBKEY => {
                    subject = super::encode_key_for_hashing(packet);
                    subkeys.push(ComponentKey { body: packet, binding: None, is_revoked: false });
                }
                SIGNATURE => apply_key_signature(packet, &subject, &mut primary, subkeys.last_mut()),
                _ => {}
            }
        }

        Ok(Self {
            fingerprint: super::compute_hex_fingerprint(body),
            signing_keys: select_signing_keys(&primary, &subkeys),
        })
    }
}

/// Applies a signature packet to the key that it binds or revokes. `subject` is the user ID or subkey before it.
fn apply_key_signature<'a>(
    packet: &'a [u8],
    subject: &[u8],
    primary: &mut ComponentKey<'a>,
    last_subkey: Option<&mut ComponentKey<'a>>,
) {
    let Ok(signature) = Signature::read(packet) else { return };
    let primary_key = primary.body;
    let (component, signed_subject) = match (signature.kind, last_subkey) {
        (DIRECT_KEY | KEY_REVOCATION, _) => (primary, &[][..]),
        (GENERIC_CERTIFICATION..=POSITIVE_CERTIFICATION, _) => (primary, subject),
        (SUBKEY_BINDING | SUBKEY_REVOCATION, Some(subkey)) => (subkey, subject),
        _ => return,
    };

    // Anybody can append signatures to a certificate, so only those of the primary key count.
    let signed_data = [&super::encode_key_for_hashing(primary_key), signed_subject].concat();
    if signature.verify_with_key(primary_key, &signed_data).is_ok() {
        component.apply_self_signature(signature);
    }
}

/// Returns the body and expiry of the keys that may sign, newest first. No subkey outlives the primary key.
fn select_signing_keys(primary: &ComponentKey<'_>, subkeys: &[ComponentKey<'_>]) -> Vec<(Vec<u8>, usize)> {
    let primary_expiry = primary.expires_at().unwrap_or(0);
    subkeys
        .iter()
        .rev()
        .chain([primary])
        .filter(|key| key.may_sign())
        .filter_map(|key| Some((key.body.to_vec(), key.expires_at()?.min(primary_expiry))))
        .take(SIGNING_KEYS_MAX)
        .collect()
}

impl<'a> ComponentKey<'a> {
    fn apply_self_signature(&mut self, signature: Signature<'a>) {
        if matches!(signature.kind, KEY_REVOCATION | SUBKEY_REVOCATION) {
            self.is_revoked = true;
        } else if self
            .binding
            .as_ref()
            .is_none_or(|known| known.read_numeric_subpacket(CREATED) <= signature.read_numeric_subpacket(CREATED))
        {
            self.binding = Some(signature);
        }
    }

    /// The key's expiry time; `None` if it is revoked or has no binding signature.
    fn expires_at(&self) -> Option<usize> {
        if self.is_revoked {
            return None;
        }

        let binding = self.binding.as_ref()?;
        let created = PacketReader(self.body.get(1..)?).read_number(4).ok()?;
        Some(compute_expiry(created, binding.read_numeric_subpacket(KEY_LIFETIME)))
    }

    fn may_sign(&self) -> bool {
        let flags = self.binding.as_ref().and_then(|binding| binding.find_subpacket(KEY_FLAGS));
        flags.is_none_or(|flags| flags.first().is_some_and(|flags| flags & MAY_SIGN != 0))
    }
}

fn compute_expiry(start: usize, lifetime: Option<usize>) -> usize {
    lifetime.filter(|seconds| *seconds > 0).map_or(usize::MAX, |seconds| start.saturating_add(seconds))
}

impl<'a> Signature<'a> {
    fn read(body: &'a [u8]) -> Result<Self, PgpError> {
        let mut fields = PacketReader(body);
        let &[4, kind, _, hash] = fields.take(4)? else { return Err(Unsupported) };

        let mut area = PacketReader(fields.read_length_prefixed(2)?);
        let mut subpackets = Vec::new();
        let hashed = body.split_at(body.len() - fields.0.len()).0;
        while !area.0.is_empty() {
            let (kind, content) = area.read_body()?.split_first().ok_or(Malformed)?;
            subpackets.push((kind & 0x7f, content));
        }

        // Skip the unhashed subpackets and the hash prefix, which are not authenticated.
        fields.read_length_prefixed(2)?;
        fields.take(2)?;
        Ok(Self { kind, hash, hashed, subpackets, values: fields.0 })
    }

    fn find_subpacket(&self, wanted: u8) -> Option<&'a [u8]> {
        self.subpackets.iter().rev().find(|(kind, _)| *kind == wanted).map(|(_, content)| *content)
    }

    fn read_numeric_subpacket(&self, kind: u8) -> Option<usize> {
        PacketReader(self.find_subpacket(kind)?).read_number(4).ok()
    }

    /// Verifies the signature over `data`. `key` is the body of a key packet.
    fn verify_with_key(&self, key: &[u8], data: &[u8]) -> Result<(), PgpError> {
        let mut key = PacketReader(key);
        // Version, four bytes of creation time, algorithm.
        let &[4, _, _, _, _, algorithm] = key.take(6)? else { return Err(Unsupported) };

        let message = super::build_signed_message(data, self.hashed);
        match algorithm {
            RSA | RSA_SIGN_ONLY => self.verify_rsa(key, &message),
            _ => self.verify_elliptic_curve(algorithm, key, &message),
        }
    }

    /// Verifies an RSA signature. `key` is positioned at the modulus.
    fn verify_rsa(&self, mut key: PacketReader<'_>, message: &[u8]) -> Result<(), PgpError> {
        let parameters = match self.hash {
            SHA_1 => &signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
            SHA_256 => &signature::RSA_PKCS1_2048_8192_SHA256,
            SHA_384 => &signature::RSA_PKCS1_2048_8192_SHA384,
            SHA_512 => &signature::RSA_PKCS1_2048_8192_SHA512,
            _ => return Err(Unsupported),
        };

        let n = key.read_multiprecision_integer()?;
        let e = key.read_multiprecision_integer()?;
        let value = pad_with_leading_zeros(PacketReader(self.values).read_multiprecision_integer()?, n.len())?;
        RsaPublicKeyComponents { n, e }.verify(parameters, message, &value).map_err(|_| Mismatch)
    }

    /// Verifies this OpenPGP signature over `message` with an Ed25519 or ECDSA public key. `key` reads the key's
    /// packet, and is positioned at the curve's identifier (OID). Fails with `Mismatch` for a wrong signature, and
    /// with `Unsupported` for any other combination of algorithm, curve and hash.
    fn verify_elliptic_curve(&self, algorithm: u8, mut key: PacketReader<'_>, message: &[u8]) -> Result<(), PgpError> {
        // The packet continues with the OID, after a one-byte length, and then the public point.
        let curve = key.read_length_prefixed(1).map_err(|_| Unsupported)?;
        let point = key.read_multiprecision_integer().map_err(|_| Unsupported)?;

        // OpenPGP stores a signature as two integers without leading zeros. The verifier wants each padded to the
        // size of the curve: 32 bytes, or 48 for P-384.
        let result = match (algorithm, curve, self.hash) {
            (EDDSA, ED25519_OID, SHA_256 | SHA_384 | SHA_512) => {
                // In OpenPGP, EdDSA signs the hash of the message, and the key has a prefix byte.
                let hash = match self.hash {
                    SHA_256 => digest(&SHA256, message),
                    SHA_384 => digest(&SHA384, message),
                    _ => digest(&SHA512, message),
                };
                let public_key = UnparsedPublicKey::new(&signature::ED25519, point.get(1..).ok_or(Malformed)?);
                public_key.verify(hash.as_ref(), &self.concat_padded_signature_integers(32)?)
            }
            (ECDSA, P256_OID, SHA_256) => {
                let public_key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point);
                public_key.verify(message, &self.concat_padded_signature_integers(32)?)
            }
            (ECDSA, P384_OID, SHA_384) => {
                let public_key = UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point);
                public_key.verify(message, &self.concat_padded_signature_integers(48)?)
            }
            _ => return Err(Unsupported),
        };

        result.map_err(|_| Mismatch)
    }

    /// Concatenates the signature's two integers, each padded to `width` bytes.
    fn concat_padded_signature_integers(&self, width: usize) -> Result<Vec<u8>, PgpError> {
        let mut values = PacketReader(self.values);
        let r = pad_with_leading_zeros(values.read_multiprecision_integer()?, width)?;
        let s = pad_with_leading_zeros(values.read_multiprecision_integer()?, width)?;
        Ok([r, s].concat())
    }

    /// Checks that this signature, made at `created`, is unexpired and covers `document`.
    fn verify_document(
        &self,
        document: &[u8],
        certificates: &[Certificate],
        created: usize,
        now: u64,
    ) -> Result<(), PgpError> {
        let expiry = compute_expiry(created, self.read_numeric_subpacket(SIGNATURE_LIFETIME));
        if expiry as u64 <= now {
            return Err(Mismatch);
        }

        match self.kind {
            BINARY_DOCUMENT => self.verify_with_any_key(document, certificates, created),
            TEXT_DOCUMENT => self.verify_with_any_key(&convert_to_crlf(document), certificates, created),
            _ => Err(Mismatch),
        }
    }

    /// Tries each key that was valid at the time of signing. One match is enough.
    fn verify_with_any_key(&self, data: &[u8], certificates: &[Certificate], created: usize) -> Result<(), PgpError> {
        let mut error = Mismatch;
        let keys = certificates.iter().flat_map(|certificate| &certificate.signing_keys);
        for (key, _) in keys.filter(|(_, expiry)| created < *expiry) {
            match self.verify_with_key(key, data) {
                Ok(()) => return Ok(()),
                Err(Unsupported) => error = Unsupported,
                Err(_) => {}
            }
        }
        Err(error)
    }
}

fn pad_with_leading_zeros(integer: &[u8], length: usize) -> Result<Vec<u8>, PgpError> {
    Ok([&vec![0; length.checked_sub(integer.len()).ok_or(Mismatch)?][..], integer].concat())
}

/// Checks that a detached signature was made over a document by one of the certificates, before that key expired.
pub(crate) fn verify(document: &[u8], file: &[u8], certificates: &[Certificate], now: u64) -> Result<(), PgpError> {
    let bytes = super::dearmor(file)?;
    let all_packets = super::parse_packets(&bytes)?;
    let signature_packets = all_packets.iter().filter(|(kind, _)| *kind == SIGNATURE);

    let mut error = Mismatch;
    for (_, body) in signature_packets.take(DOCUMENT_SIGNATURES_MAX) {
        let signature = Signature::read(body)?;
        let created = signature.read_numeric_subpacket(CREATED).ok_or(Malformed)?;

        // SHA-1 is accepted only in self-signatures of old keys, where the owner alone chooses the signed text.
        if signature.hash == SHA_1 {
            return Err(Unsupported);
        }
        match signature.verify_document(document, certificates, created, now) {
            Ok(()) => return Ok(()),
            Err(Unsupported) => error = Unsupported,
            Err(_) => {}
        }
    }

    Err(error)
}

/// Converts line endings to CRLF, as text-mode signatures require.
fn convert_to_crlf(text: &[u8]) -> Vec<u8> {
    let lines: Vec<_> =
        text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line)).collect();
    lines.join(&b"\r\n"[..])
}
