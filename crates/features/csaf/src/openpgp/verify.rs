//! Reads other providers' keys, and verifies their detached signatures.

use aws_lc_rs::digest::{SHA256, SHA384, SHA512, digest};
use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};

use super::PgpError::{self, Malformed, Mismatch, Unsupported};
use super::packet::{
    self, CREATED, ED25519_OID, EDDSA, KEY_FLAGS, MAY_SIGN, PUBLIC_KEY, PUBLIC_SUBKEY, PacketReader, SIGNATURE, USER_ID,
};

/// Maximum signatures checked per key file, and per signature file.
const KEY_SIGNATURES_MAX: usize = 4_096;
const DOCUMENT_SIGNATURES_MAX: usize = 4;
/// Maximum keys tried per certificate, newest first. Each attempt hashes the document.
const SIGNING_KEYS_MAX: usize = 16;

const SHA_1: u8 = 2;
const SIGNATURE_LIFETIME: u8 = 3;
const KEY_LIFETIME: u8 = 9;
const P256_OID: &[u8] = b"\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384_OID: &[u8] = b"\x2b\x81\x04\x00\x22";

/// An OpenPGP certificate, reduced to its unrevoked signing keys.
pub(crate) struct Certificate {
    /// The primary key's fingerprint in upper-case hex.
    pub(crate) fingerprint: String,
    /// The body of each key, with the time at which it expires.
    signing: Vec<(Vec<u8>, usize)>,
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
        let bytes = packet::dearmor(file)?;
        let packets = packet::packets(&bytes)?;
        if packets.iter().filter(|(kind, _)| *kind == SIGNATURE).count() > KEY_SIGNATURES_MAX {
            return Err(Malformed);
        }
        packets.chunk_by(|_, (kind, _)| *kind != PUBLIC_KEY).map(Self::read).collect()
    }

    fn read(packets: &[(u8, &[u8])]) -> Result<Self, PgpError> {
        let Some((&(PUBLIC_KEY, body), rest)) = packets.split_first() else { return Err(Malformed) };
        let mut primary = ComponentKey { body, binding: None, is_revoked: false };
        let mut subkeys = Vec::new();
        // The user ID or subkey that the following signatures bind to the primary key.
        let mut subject = Vec::new();
        for &(kind, packet) in rest {
            match kind {
                USER_ID => subject = packet::hashed_user(packet),
                PUBLIC_SUBKEY => {
                    subject = packet::hashed_key(packet);
                    subkeys.push(ComponentKey { body: packet, binding: None, is_revoked: false });
                }
                SIGNATURE => {
                    let Ok(signature) = Signature::read(packet) else { continue };
                    let (component, subject) = match (signature.kind, subkeys.last_mut()) {
                        (0x1f | 0x20, _) => (&mut primary, &[][..]),
                        (0x10..=0x13, _) => (&mut primary, subject.as_slice()),
                        (0x18 | 0x28, Some(subkey)) => (subkey, subject.as_slice()),
                        _ => continue,
                    };
                    if signature.check(body, &[&packet::hashed_key(body), subject].concat()).is_ok() {
                        component.note(signature);
                    }
                }
                _ => {}
            }
        }
        let end = primary.end().unwrap_or(0);
        let usable = |key: &ComponentKey<'_>| Some((key.body.to_vec(), key.end().filter(|_| key.may_sign())?.min(end)));
        let signing = subkeys.iter().rev().chain([&primary]).filter_map(usable).take(SIGNING_KEYS_MAX).collect();
        Ok(Self { fingerprint: packet::fingerprint_text(body), signing })
    }
}

impl<'a> ComponentKey<'a> {
    fn note(&mut self, signature: Signature<'a>) {
        if matches!(signature.kind, 0x20 | 0x28) {
            self.is_revoked = true;
        } else if self.binding.as_ref().is_none_or(|known| known.number(CREATED) <= signature.number(CREATED)) {
            self.binding = Some(signature);
        }
    }

    /// The key's expiry time; `None` if it is revoked or has no binding signature.
    fn end(&self) -> Option<usize> {
        let binding = self.binding.as_ref().filter(|_| !self.is_revoked)?;
        let created = PacketReader(self.body.get(1..)?).number(4).ok()?;
        Some(end_of(created, binding.number(KEY_LIFETIME)))
    }

    fn may_sign(&self) -> bool {
        let flags = self.binding.as_ref().and_then(|binding| binding.subpacket(KEY_FLAGS));
        flags.is_none_or(|flags| flags.first().is_some_and(|flags| flags & MAY_SIGN != 0))
    }
}

fn end_of(start: usize, lifetime: Option<usize>) -> usize {
    lifetime.filter(|seconds| *seconds > 0).map_or(usize::MAX, |seconds| start.saturating_add(seconds))
}

impl<'a> Signature<'a> {
    fn read(body: &'a [u8]) -> Result<Self, PgpError> {
        let mut fields = PacketReader(body);
        let &[4, kind, _, hash] = fields.take(4)? else { return Err(Unsupported) };
        let mut area = PacketReader(fields.counted(2)?);
        let mut subpackets = Vec::new();
        let hashed = body.split_at(body.len() - fields.0.len()).0;
        while !area.0.is_empty() {
            let (kind, content) = area.body()?.split_first().ok_or(Malformed)?;
            subpackets.push((kind & 0x7f, content));
        }
        // Skip the unhashed subpackets and the hash prefix, which are not authenticated.
        fields.counted(2)?;
        fields.take(2)?;
        Ok(Self { kind, hash, hashed, subpackets, values: fields.0 })
    }

    fn subpacket(&self, wanted: u8) -> Option<&'a [u8]> {
        self.subpackets.iter().rev().find(|(kind, _)| *kind == wanted).map(|(_, content)| *content)
    }

    fn number(&self, kind: u8) -> Option<usize> {
        PacketReader(self.subpacket(kind)?).number(4).ok()
    }

    /// Verifies the signature over `data`. `key` is the body of a key packet.
    fn check(&self, key: &[u8], data: &[u8]) -> Result<(), PgpError> {
        let mut key = PacketReader(key);
        let mut values = PacketReader(self.values);
        let &[4, _, _, _, _, algorithm] = key.take(6)? else { return Err(Unsupported) };
        let message = packet::message(data, self.hashed);
        let verified = if matches!(algorithm, 1 | 3) {
            let parameters = match self.hash {
                SHA_1 => &signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
                8 => &signature::RSA_PKCS1_2048_8192_SHA256,
                9 => &signature::RSA_PKCS1_2048_8192_SHA384,
                10 => &signature::RSA_PKCS1_2048_8192_SHA512,
                _ => return Err(Unsupported),
            };
            let n = key.integer()?;
            let e = key.integer()?;
            RsaPublicKeyComponents { n, e }.verify(parameters, &message, &padded(values.integer()?, n.len())?)
        } else {
            let curve = key.counted(1).map_err(|_| Unsupported)?;
            let point = key.integer().map_err(|_| Unsupported)?;
            let mut pair = |bytes| {
                Ok::<_, PgpError>([padded(values.integer()?, bytes)?, padded(values.integer()?, bytes)?].concat())
            };
            match (algorithm, curve, self.hash) {
                (EDDSA, ED25519_OID, 8..=10) => {
                    let algorithm = match self.hash {
                        8 => &SHA256,
                        9 => &SHA384,
                        _ => &SHA512,
                    };
                    let hash = digest(algorithm, &message);
                    UnparsedPublicKey::new(&signature::ED25519, point.get(1..).ok_or(Malformed)?)
                        .verify(hash.as_ref(), &pair(32)?)
                }
                (19, P256_OID, 8) => {
                    UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point).verify(&message, &pair(32)?)
                }
                (19, P384_OID, 9) => {
                    UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point).verify(&message, &pair(48)?)
                }
                _ => return Err(Unsupported),
            }
        };
        verified.map_err(|_| Mismatch)
    }
}

fn padded(integer: &[u8], length: usize) -> Result<Vec<u8>, PgpError> {
    Ok([&vec![0; length.checked_sub(integer.len()).ok_or(Mismatch)?][..], integer].concat())
}

/// Checks that a detached signature was made over a document by one of the certificates, before that key expired.
pub(crate) fn verify(document: &[u8], file: &[u8], certificates: &[Certificate], now: u64) -> Result<(), PgpError> {
    let bytes = packet::dearmor(file)?;
    let mut error = Mismatch;
    for (_, body) in
        packet::packets(&bytes)?.iter().filter(|(kind, _)| *kind == SIGNATURE).take(DOCUMENT_SIGNATURES_MAX)
    {
        let signature = Signature::read(body)?;
        let created = signature.number(CREATED).ok_or(Malformed)?;
        let canonical = match signature.kind {
            // SHA-1 is accepted only in self-signatures of old keys, where the owner alone chooses the signed text.
            _ if signature.hash == SHA_1 => return Err(Unsupported),
            _ if end_of(created, signature.number(SIGNATURE_LIFETIME)) as u64 <= now => continue,
            0 => None,
            1 => Some(with_crlf(document)),
            _ => continue,
        };
        for (key, _) in certificates.iter().flat_map(|it| &it.signing).filter(|(_, end)| created < *end) {
            match signature.check(key, canonical.as_deref().unwrap_or(document)) {
                Ok(()) => return Ok(()),
                Err(Unsupported) => error = Unsupported,
                Err(_) => {}
            }
        }
    }
    Err(error)
}

/// Converts line endings to CRLF, as text-mode signatures require.
fn with_crlf(text: &[u8]) -> Vec<u8> {
    let lines: Vec<_> =
        text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line)).collect();
    lines.join(&b"\r\n"[..])
}
