//! Encryption of transfer files: a header with the encrypted key, then segments as in an envelope (spec 18.5).

use std::io::{self, Read, Write};
use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use cresset_crypto::{hpke_open, hpke_seal, random_secret};
use cresset_protocol::domain;
use cresset_protocol::envelope::{SEGMENT_TAG_BYTES, STANZA_BYTES, padme, segment_nonce};
use cresset_protocol::limits::SEGMENT_BYTES;

use crate::error::{DamagedFileError, FileError, ForeignFileError};
use crate::key::{Fingerprint, ReceiverKey, ReceiverKeyPair};
use crate::limits::FILE_BYTES_MAX;

const MAGIC: [u8; 4] = *b"CRT1";

/// The cipher state for the segments of one file.
struct FileCipher {
    key: LessSafeKey,
    number: u32,
    /// Bytes of plaintext in the segments to come.
    remaining_bytes: u64,
}

impl FileCipher {
    fn new(key: &[u8], padded: u64) -> Option<Self> {
        Some(Self {
            key: LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?),
            number: 0,
            remaining_bytes: padded,
        })
    }

    /// Bytes of plaintext in the next segment.
    fn next_segment_len(&self) -> usize {
        self.remaining_bytes.min(SEGMENT_BYTES.into()) as usize
    }

    fn advance_segment_and_derive_nonce(&mut self) -> Nonce {
        self.remaining_bytes -= self.next_segment_len() as u64;
        self.number += 1;
        Nonce::assume_unique_for_key(segment_nonce(self.number - 1, self.remaining_bytes == 0))
    }
}

/// The HPKE context that the file's key is bound to.
fn hpke_context(fingerprint: &Fingerprint, padded: u64) -> Vec<u8> {
    domain::TRANSFER.message(&[&[1], &fingerprint.0, &padded.to_be_bytes()])
}

/// Encrypts a plaintext whose length is known, one segment at a time.
pub(crate) struct EncryptingWriter<W> {
    out: W,
    segments: FileCipher,
    segment: Vec<u8>,
}

impl<W: Write> EncryptingWriter<W> {
    pub(crate) fn start(mut out: W, to: &ReceiverKey, len: u64) -> io::Result<Self> {
        let padded = padme(len).filter(|padded| *padded <= FILE_BYTES_MAX).ok_or(io::ErrorKind::FileTooLarge)?;

        let key = random_secret::<32>().map_err(io::Error::other)?;
        let fingerprint = to.fingerprint();
        let stanza =
            hpke_seal(&to.key, &hpke_context(&fingerprint, padded), &[], key.as_slice()).map_err(io::Error::other)?;
        out.write_all(&[MAGIC.as_slice(), &fingerprint.0, &padded.to_be_bytes(), &stanza].concat())?;

        let segments = FileCipher::new(key.as_slice(), padded).ok_or_else(encryption_error)?;
        Ok(Self { out, segments, segment: Vec::new() })
    }

    /// Pads the plaintext, which ends the last segment.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        let padding = self.segments.remaining_bytes - self.segment.len() as u64;
        io::copy(&mut io::repeat(0).take(padding), &mut self)?;
        self.out.flush()
    }
}

impl<W: Write> Write for EncryptingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.segments.next_segment_len() - self.segment.len();
        let (taken, _) = bytes.split_at(room.min(bytes.len()));
        self.segment.extend_from_slice(taken);

        if room > 0 && taken.len() == room {
            let nonce = self.segments.advance_segment_and_derive_nonce();
            let sealed = self.segments.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut self.segment);
            sealed.map_err(|_| encryption_error())?;
            self.out.write_all(&self.segment)?;
            self.segment.clear();
        }

        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn encryption_error() -> io::Error {
    io::Error::other("encryption failed")
}

/// The plaintext of a file, padding included. Anybody can encrypt to a receiver: it proves nothing until it is verified.
pub struct DecryptingReader<R> {
    file: R,
    segments: FileCipher,
    segment: Vec<u8>,
    /// The decrypted part of the segment that nobody has read yet.
    unread: Range<usize>,
}

impl<R: Read> DecryptingReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// The input is not a transfer file, is too large, or is not encrypted to this key.
    pub fn open(mut file: R, key: &ReceiverKeyPair) -> Result<Self, FileError> {
        if read_array::<4>(&mut file)? != MAGIC {
            return Err(ForeignFileError::Format.into());
        }

        let fingerprint = Fingerprint(read_array(&mut file)?);
        if fingerprint != key.public_key().fingerprint() {
            return Err(ForeignFileError::Key(fingerprint).into());
        }

        let padded = u64::from_be_bytes(read_array(&mut file)?);
        FileError::check_limit("bytes", padded, FILE_BYTES_MAX)?;

        let stanza = read_array::<STANZA_BYTES>(&mut file)?;
        let secret = hpke_open(&key.pair, &hpke_context(&fingerprint, padded), &[], &stanza)
            .map_err(|_| DamagedFileError::Header)?;
        let segments = FileCipher::new(&secret, padded).ok_or(DamagedFileError::Header)?;
        Ok(Self { file, segments, segment: Vec::new(), unread: 0..0 })
    }

    fn decrypt_next_segment(&mut self) -> Result<(), FileError> {
        let number = self.segments.number;
        let len = self.segments.next_segment_len();
        self.segment.resize(len + SEGMENT_TAG_BYTES, 0);
        self.file.read_exact(&mut self.segment)?;

        let nonce = self.segments.advance_segment_and_derive_nonce();
        self.segments
            .key
            .open_in_place(nonce, Aad::empty(), &mut self.segment)
            .map_err(|_| DamagedFileError::Segment(number))?;

        if self.segments.remaining_bytes == 0 && self.file.read(&mut [0])? > 0 {
            return Err(DamagedFileError::Surplus.into());
        }

        self.unread = 0..len;
        Ok(())
    }
}

impl<R: Read> Read for DecryptingReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && self.segments.remaining_bytes > 0 {
            self.decrypt_next_segment().map_err(io::Error::other)?;
        }
        let count = self.segment.get(self.unread.clone()).unwrap_or_default().read(out)?;
        self.unread.start += count;
        Ok(count)
    }
}

fn read_array<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}
