//! Checkpoints: a log's size and root, and the note (C2SP signed-note: text, blank line, signature lines) with which
//! its two keys sign them.
//!
//! Text as in C2SP tlog-checkpoint, without extension lines; both lines sign the `cosigned_message` of C2SP
//! tlog-cosignature for the range from 0, so that one pair of signatures is a log's and a cosigner's at once.

use std::fmt;
use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use thiserror::Error;

use crate::diagnostic::ensure;
use crate::hash::sha256;
use crate::ids::{NodeHash, TreeSize, UnixSeconds};
use crate::limits::{DOMAIN_BYTES_MAX, NOTE_BYTES_MAX, NOTE_SIGNATURES_MAX, ORIGIN_BYTES_MAX, TREE_SIZE_MAX};
use crate::signing::{LogKeys, LogSignatures, MlDsa65Signature, P384Signature, SignatureVerifier};

/// The algorithm identifier from which the key ids of ECDSA P-384 checkpoint signatures are derived.
pub const LONG_ID_P384: &str = "cresset.invalid/log-ecdsa-p384/1";
/// The algorithm identifier from which the key ids of ML-DSA-65 checkpoint signatures are derived.
pub const LONG_ID_ML_DSA_65: &str = "cresset.invalid/log-ml-dsa-65/1";

const COSIGNED_LABEL: &[u8; 12] = b"subtree/v1\n\0";
const GENERATION_SEPARATOR: &str = "/prov/";

/// The name of a log and of its keys in signed notes: `<hub domain>/prov/<generation>`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    text: Arc<str>,
    domain_len: usize,
    generation: u32,
}

impl Origin {
    /// Builds an origin from its parts.
    pub fn new(domain: &str, generation: u32) -> Result<Self, OriginError> {
        Self::parse(&format!("{domain}{GENERATION_SEPARATOR}{generation}"))
    }

    /// Parses the canonical form: a lower-case DNS name and a decimal generation from 1 without leading zeroes.
    pub fn parse(text: &str) -> Result<Self, OriginError> {
        let error = || OriginError(text.chars().take(ORIGIN_BYTES_MAX).collect());
        let (domain, number) = text.split_once(GENERATION_SEPARATOR).ok_or_else(error)?;
        let generation: u32 = number.parse().map_err(|_| error())?;
        let canonical = generation >= 1 && generation.to_string() == number;
        if !canonical || text.len() > ORIGIN_BYTES_MAX || !is_domain(domain) {
            return Err(error());
        }
        Ok(Self { text: text.into(), domain_len: domain.len(), generation })
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The hub's DNS name.
    pub fn domain(&self) -> &str {
        self.text.get(..self.domain_len).unwrap_or_default()
    }

    /// The generation, from 1.
    pub const fn generation(&self) -> u32 {
        self.generation
    }

    /// The origin of the next generation.
    ///
    /// # Errors
    /// [`OriginError`] if the generation overflows.
    pub fn next_generation(&self) -> Result<Self, OriginError> {
        let next = self.generation.checked_add(1).ok_or_else(|| OriginError(self.text.to_string()))?;
        Self::new(self.domain(), next)
    }
}

fn is_domain(text: &str) -> bool {
    text.len() <= DOMAIN_BYTES_MAX && text.split('.').all(is_dns_label)
}

pub(crate) fn is_dns_label(text: &str) -> bool {
    const LABEL_BYTES_MAX: usize = 63;
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let has_outer_hyphen = text.starts_with('-') || text.ends_with('-');
    (1..=LABEL_BYTES_MAX).contains(&text.len()) && text.bytes().all(allowed) && !has_outer_hyphen
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Origin({})", self.text)
    }
}

impl std::str::FromStr for Origin {
    type Err = OriginError;
    fn from_str(text: &str) -> Result<Self, OriginError> {
        Self::parse(text)
    }
}

impl<C> Encode<C> for Origin {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.str(&self.text)?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Origin {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        Self::parse(d.str()?).map_err(|e| decode::Error::message(e).at(at))
    }
}

/// An invalid log origin.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not a log origin (`<domain>/prov/<generation>`)")]
pub struct OriginError(String);

/// The size and root hash of a log at one moment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Checkpoint {
    /// Which log.
    pub origin: Origin,
    /// How many leaves.
    pub size: TreeSize,
    /// The Merkle root hash.
    pub root: NodeHash,
}

impl Checkpoint {
    /// The note text: origin, size and root, a line each.
    pub fn to_text(&self) -> String {
        format!("{}\n{}\n{}\n", self.origin, self.size, data_encoding::BASE64.encode(&self.root.0))
    }

    /// Parses the canonical text of a checkpoint. Rejects extension lines, which the signatures would not cover.
    ///
    /// # Errors
    /// [`NoteError::Checkpoint`] or [`NoteError::Origin`].
    pub fn from_text(text: &str) -> Result<Self, NoteError> {
        let mut lines = text.strip_suffix('\n').ok_or(NoteError::Checkpoint)?.split('\n');
        let (Some(origin), Some(size), Some(root), None) = (lines.next(), lines.next(), lines.next(), lines.next())
        else {
            return Err(NoteError::Checkpoint);
        };

        let origin = Origin::parse(origin)?;
        let number: u64 = size.parse().map_err(|_| NoteError::Checkpoint)?;
        if number.to_string() != size || number > TREE_SIZE_MAX {
            return Err(NoteError::Checkpoint);
        }

        let root = decode_base64(root).ok_or(NoteError::Checkpoint)?;
        let root = NodeHash::try_from(root.as_slice()).map_err(|_| NoteError::Checkpoint)?;
        Ok(Self { origin, size: TreeSize(number), root })
    }

    /// What both keys sign: C2SP `cosigned_message` with the origin as cosigner name, for the leaves from 0.
    pub fn bytes_to_sign(&self, timestamp: UnixSeconds) -> CheckpointBytesToSign {
        let origin = self.origin.as_str().as_bytes();
        // An origin has at most 128 bytes.
        let origin_len = u8::try_from(origin.len()).unwrap_or(u8::MAX);

        let mut out = Vec::with_capacity(COSIGNED_LABEL.len() + 2 * (1 + origin.len()) + 3 * 8 + NodeHash::LEN);
        out.extend_from_slice(COSIGNED_LABEL);
        out.push(origin_len);
        out.extend_from_slice(origin);
        out.extend_from_slice(&timestamp.0.to_be_bytes());
        out.push(origin_len);
        out.extend_from_slice(origin);
        out.extend_from_slice(&0u64.to_be_bytes());
        out.extend_from_slice(&self.size.0.to_be_bytes());
        out.extend_from_slice(&self.root.0);
        CheckpointBytesToSign(out)
    }
}

/// The message under both signatures of a checkpoint. Log keys sign nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointBytesToSign(Vec<u8>);

impl CheckpointBytesToSign {
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for CheckpointBytesToSign {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// A checkpoint with the two signatures of its log. Unverified until [`SignedCheckpoint::verify`] succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedCheckpoint {
    pub checkpoint: Checkpoint,
    /// The signing time by the signer's clock, covered by both signatures.
    pub timestamp: UnixSeconds,
    /// The ECDSA and ML-DSA signatures.
    pub signatures: LogSignatures,
}

impl SignedCheckpoint {
    /// The note: three lines of text, a blank line, the ECDSA line, the ML-DSA line.
    pub fn to_note(&self, keys: &LogKeys) -> String {
        let name = self.checkpoint.origin.as_str();
        let line = |hint, signature: &[u8]| {
            let payload = [&self.timestamp.0.to_be_bytes()[..], signature].concat();
            SignatureLine { name, hint, payload }.to_text()
        };
        let (p384, ml_dsa) = derive_key_hints(name, keys);
        let p384 = line(p384, self.signatures.p384.as_bytes());
        let ml_dsa = line(ml_dsa, self.signatures.ml_dsa_65.as_bytes());
        format!("{}\n{p384}{ml_dsa}", self.checkpoint.to_text())
    }

    /// Parses a note of the log named `expected_origin` under one key period, without verifying the signatures.
    ///
    /// Lines of unknown keys are ignored, as signed-note requires; [`SignedCheckpoint::to_note`] omits them.
    ///
    /// # Errors
    /// A [`NoteError`], for example if a signature line is missing or duplicated, or the time stamps differ.
    pub fn parse(note: &str, expected_origin: &Origin, keys: &LogKeys) -> Result<Self, NoteError> {
        let note = Note::parse(note)?;
        let checkpoint = Checkpoint::from_text(note.text)?;
        if checkpoint.origin != *expected_origin {
            return Err(NoteError::OtherLog(checkpoint.origin));
        }

        let (p384, ml_dsa) = derive_key_hints(expected_origin.as_str(), keys);
        let (time, p384) = find_signature(&note, expected_origin, p384)?;
        let (other_time, ml_dsa) = find_signature(&note, expected_origin, ml_dsa)?;
        ensure(time == other_time, NoteError::Timestamps)?;

        let signatures = LogSignatures {
            p384: P384Signature::try_from(p384).map_err(|_| NoteError::SignatureLength)?,
            ml_dsa_65: MlDsa65Signature::try_from(ml_dsa).map_err(|_| NoteError::SignatureLength)?,
        };
        Ok(Self { checkpoint, timestamp: time, signatures })
    }

    /// Verifies both signatures.
    ///
    /// # Errors
    /// [`NoteError::Signature`] if either signature is invalid.
    pub fn verify(&self, keys: &LogKeys, verifier: &dyn SignatureVerifier) -> Result<(), NoteError> {
        let message = self.checkpoint.bytes_to_sign(self.timestamp);
        ensure(keys.verify(verifier, message.as_bytes(), &self.signatures), NoteError::Signature)
    }

    /// Parses and verifies in one step.
    ///
    /// # Errors
    /// As [`SignedCheckpoint::parse`] and [`SignedCheckpoint::verify`].
    pub fn open(
        note: &str,
        expected_origin: &Origin,
        keys: &LogKeys,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, NoteError> {
        let signed = Self::parse(note, expected_origin, keys)?;
        signed.verify(keys, verifier)?;
        Ok(signed)
    }

    /// Returns a note's unverified checkpoint and the time stamp of its ML-DSA-65 line, for looking up the key period.
    ///
    /// # Errors
    /// A [`NoteError`] if the note is malformed or has no line of that length under its own origin.
    pub fn claims(note: &str) -> Result<(Checkpoint, UnixSeconds), NoteError> {
        let note = Note::parse(note)?;
        let checkpoint = Checkpoint::from_text(note.text)?;
        let is_own_ml_dsa_line = |line: &&SignatureLine<'_>| {
            line.name == checkpoint.origin.as_str() && line.payload.len() == 8 + MlDsa65Signature::LEN
        };
        let line = note.lines.iter().find(is_own_ml_dsa_line).ok_or(NoteError::MissingLine)?;
        let (time, _) = split_timestamp_and_signature(&line.payload)?;
        Ok((checkpoint, time))
    }
}

fn derive_key_hints(name: &str, keys: &LogKeys) -> (KeyHint, KeyHint) {
    (
        KeyHint::of(name, LONG_ID_P384, keys.p384.as_bytes()),
        KeyHint::of(name, LONG_ID_ML_DSA_65, keys.ml_dsa_65.as_bytes()),
    )
}

/// Returns the time stamp and signature from the key's signature line, which must occur exactly once.
fn find_signature<'n>(
    note: &'n Note<'_>,
    origin: &Origin,
    hint: KeyHint,
) -> Result<(UnixSeconds, &'n [u8]), NoteError> {
    let mut key_lines = note.lines.iter().filter(|line| line.name == origin.as_str() && line.hint == hint);
    match (key_lines.next(), key_lines.next()) {
        (Some(line), None) => split_timestamp_and_signature(&line.payload),
        (None, _) => Err(NoteError::MissingLine),
        (Some(_), Some(_)) => Err(NoteError::DoubledLine),
    }
}

fn split_timestamp_and_signature(payload: &[u8]) -> Result<(UnixSeconds, &[u8]), NoteError> {
    let (time, signature) = payload.split_first_chunk::<8>().ok_or(NoteError::SignatureLength)?;
    Ok((UnixSeconds(u64::from_be_bytes(*time)), signature))
}

/// Why a signed checkpoint (a C2SP note) is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NoteError {
    #[error("not a signed note")]
    Syntax(#[from] NoteSyntaxError),
    #[error("note text is not a checkpoint of three lines")]
    Checkpoint,
    #[error("the checkpoint's first line is not a valid log name")]
    Origin(#[from] OriginError),
    /// The checkpoint of another log.
    #[error("checkpoint belongs to a different log, `{0}`")]
    OtherLog(Origin),
    /// The line of one of the two keys is missing.
    #[error("signature line of a log key is missing")]
    MissingLine,
    #[error("checkpoint has two signatures by the same log key")]
    DoubledLine,
    #[error("signature has the wrong length")]
    SignatureLength,
    #[error("the two signature lines carry different time stamps")]
    Timestamps,
    #[error("a checkpoint signature does not verify")]
    Signature,
}

/// Signature type of signed-note for algorithms without an assigned number; a long identifier follows it in key ids.
const TYPE_UNASSIGNED: u8 = 0xff;
const LINE_START: &str = "\u{2014} ";

/// First four bytes of the digest that names a key in a signature line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHint(pub [u8; 4]);

impl KeyHint {
    /// SHA-256(name || 0x0A || 0xff || long id || public key), cut to four bytes.
    pub fn of(name: &str, long_id: &str, public_key: &[u8]) -> Self {
        let [a, b, c, d, ..] = sha256(&[name.as_bytes(), &[b'\n', TYPE_UNASSIGNED], long_id.as_bytes(), public_key]);
        Self([a, b, c, d])
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignatureLine<'a> {
    /// Key name.
    pub name: &'a str,
    /// Identifies the key among those with this name.
    pub hint: KeyHint,
    /// What follows the hint; for checkpoints a time stamp and the signature.
    pub payload: Vec<u8>,
}

impl SignatureLine<'_> {
    /// The line, line feed included.
    pub fn to_text(&self) -> String {
        let blob = [&self.hint.0[..], &self.payload].concat();
        format!("{LINE_START}{} {}\n", self.name, data_encoding::BASE64.encode(&blob))
    }
}

/// A parsed but unverified signed note.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note<'a> {
    /// The signed text, with its last line feed.
    pub text: &'a str,
    /// Signature lines in order.
    pub lines: Vec<SignatureLine<'a>>,
}

impl<'a> Note<'a> {
    /// Splits a note into its text and signature lines.
    pub fn parse(note: &'a str) -> Result<Self, NoteSyntaxError> {
        ensure(note.len() <= NOTE_BYTES_MAX, NoteSyntaxError::TooLarge(note.len()))?;
        ensure(!note.bytes().any(|b| b < b' ' && b != b'\n'), NoteSyntaxError::ControlCharacter)?;

        // Find the last blank line. Signature lines are long and few, so this is cheaper than a substring search.
        let is_blank = |at: &usize| note.get(..*at).is_some_and(|before| before.ends_with('\n'));
        let split = note.rmatch_indices('\n').map(|(at, _)| at).find(is_blank).ok_or(NoteSyntaxError::NoSignatures)?;
        let (text, rest) = note.split_at_checked(split).ok_or(NoteSyntaxError::NoSignatures)?;

        let lines = rest.strip_prefix('\n').ok_or(NoteSyntaxError::NoSignatures)?;
        let lines = lines.strip_suffix('\n').ok_or(NoteSyntaxError::SignatureLine)?;
        let lines: Vec<_> = lines.split('\n').map(parse_line).collect::<Result<_, _>>()?;
        ensure(lines.len() <= NOTE_SIGNATURES_MAX, NoteSyntaxError::TooManySignatures(lines.len()))?;
        Ok(Self { text, lines })
    }
}

fn parse_line(line: &str) -> Result<SignatureLine<'_>, NoteSyntaxError> {
    let (name, blob) =
        line.strip_prefix(LINE_START).and_then(|rest| rest.split_once(' ')).ok_or(NoteSyntaxError::SignatureLine)?;
    if name.is_empty() || name.contains('+') || name.chars().any(char::is_whitespace) {
        return Err(NoteSyntaxError::SignatureLine);
    }

    let blob = decode_base64(blob).ok_or(NoteSyntaxError::Base64)?;
    let (hint, payload) = blob.split_first_chunk::<4>().ok_or(NoteSyntaxError::SignatureLine)?;
    Ok(SignatureLine { name, hint: KeyHint(*hint), payload: payload.to_vec() })
}

/// Decodes standard padded base64 and rejects non-canonical encodings.
pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    data_encoding::BASE64.decode(text.as_bytes()).ok()
}

/// Why a signed note cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum NoteSyntaxError {
    #[error("note of {0} bytes is over the limit")]
    TooLarge(usize),
    /// A control character other than line feed.
    #[error("control character in the note")]
    ControlCharacter,
    /// No blank line before signatures.
    #[error("no signatures")]
    NoSignatures,
    #[error("malformed signature line")]
    SignatureLine,
    #[error("signature is not canonical base64")]
    Base64,
    /// More lines than allowed.
    #[error("too many signature lines: {0}")]
    TooManySignatures(usize),
}

#[cfg(test)]
#[path = "checkpoint_tests.rs"]
pub(crate) mod tests;
