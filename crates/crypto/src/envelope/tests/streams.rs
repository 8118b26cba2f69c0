//! Failures specific to streamed payloads and bodies.

use std::cell::{Cell, RefCell};
use std::io::{Read, Seek, SeekFrom, Write};
use std::rc::Rc;

use cresset_protocol::envelope::{Addressing, ContentError};

use super::*;
use crate::envelope::keys::SegmentCipher;

const STEP: usize = 65_536 + 16;

/// Header and body with all randomness fixed.
fn encrypted(payload: &dyn Payload) -> Result<(EnvelopeHeader, Vec<u8>), EncryptError> {
    let audience = AudienceKey::from_secret_bytes(&[0x0b; 32], &CONSORTIUM, &LOG, SERIAL).unwrap();
    let opening = opening(b"share");
    let mut body = Vec::new();
    let addressing = Addressing::Audience { audience: *audience.id() };
    let draft = draft(&opening, payload);
    let key = audience.secret_bytes();
    let header =
        encrypt::encrypt_and_write_envelope(&draft, addressing, key, &[0x0c; 32], &mut body, |_| Ok(Vec::new()))?;
    Ok((header, body))
}

fn test_bytes(len: usize) -> Vec<u8> {
    (0..len).map(|n| (n % 251) as u8).collect()
}

/// The header digest covers all segments. The expected values come from the earlier, non-streaming implementation.
#[test]
fn envelopes_of_many_segments_are_what_they_always_were() {
    for (len, x) in [
        (65_445, "8d521c920ca4c0c92d959fc22c6dd9aa9c666030efa8da625def3f4eea3a327b"),
        (65_450, "46aff0c12c5829a676be5760e52e9dbbac911b718687f91c02e912b6214e89fd"),
        (200_000, "6a0fd883ddbd5893e445c052d099a6d5200d7ae722e34535e767770af5570cf8"),
        (4_200_000, "65a8399db6a3b3d2ceaaf8710e12f5cc63ebecd7e55faccdc1ccf20038fd2418"),
    ] {
        let (header, _) = encrypted(&test_bytes(len)).unwrap();
        assert_eq!(data_encoding::HEXLOWER.encode(header.digest().as_bytes()), x, "{len}");
    }
}

/// A payload whose closure can write different bytes on each pass.
struct Runs<F> {
    len: u64,
    run: Cell<usize>,
    write: F,
}

impl<F: Fn(usize, &mut dyn Write) -> io::Result<()>> Payload for Runs<F> {
    fn payload_bytes(&self) -> u64 {
        self.len
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        self.run.set(self.run.get() + 1);
        (self.write)(self.run.get(), out)
    }
}

fn runs<F: Fn(usize, &mut dyn Write) -> io::Result<()>>(len: usize, write: F) -> Runs<F> {
    Runs { len: len as u64, run: Cell::new(0), write }
}

#[test]
fn a_payload_may_come_in_any_portions() {
    for len in [1_000, 65_420, 200_000] {
        let payload = test_bytes(len);
        for portion in [1, 7, 65_536, 150_000] {
            let parts = runs(len, |_, out| payload.chunks(portion).try_for_each(|part| out.write_all(part)));
            assert!(encrypted(&parts).unwrap() == encrypted(&payload).unwrap(), "{len} by {portion}");
        }
    }
}

#[test]
fn a_payload_that_changes_gives_no_envelope() {
    for len in [1_000, 200_000] {
        let payload = test_bytes(len);
        let check = |write: &dyn Fn(usize, &mut dyn Write) -> io::Result<()>| {
            let changing = runs(len, write);
            assert_eq!(encrypted(&changing).err(), Some(EncryptError::Payload), "{len}");
            assert_eq!(changing.run.get(), 1, "nothing was written yet");
        };
        check(&|_, out| out.write_all(&payload[1..]));
        check(&|_, out| out.write_all(&[&payload, b"x".as_slice()].concat()));
        check(&|_, out| loop {
            out.write_all(&payload)?
        });
        // An error that the payload hides.
        check(&|_, out| {
            let _ = out.write_all(&vec![0; 1 << 20]);
            out.write_all(&payload)
        });
    }
    let payload = test_bytes(200_000);
    let second = |write: &dyn Fn(&mut dyn Write) -> io::Result<()>| {
        let changing = runs(payload.len(), |run, out| if run == 1 { out.write_all(&payload) } else { write(out) });
        assert_eq!(encrypted(&changing).err(), Some(EncryptError::Payload));
    };
    let mut other = payload.clone();
    other[199_999] ^= 1;
    second(&|out| out.write_all(&other));
    second(&|out| out.write_all(&payload[1..]));
    second(&|out| out.write_all(&[&payload, b"x".as_slice()].concat()));
}

/// A writer that fails once, after `fails_at` bytes, and then works again.
struct Leaky {
    written: Vec<u8>,
    fails_at: Option<usize>,
}

impl Write for Leaky {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.fails_at.is_some_and(|at| self.written.len() >= at) {
            self.fails_at = None;
            return Err(io::ErrorKind::StorageFull.into());
        }
        // Short writes; single bytes would make the test slow.
        let taken = bytes.len().min(1_000);
        self.written.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_body_that_cannot_be_written_gets_no_header() {
    let audience = audience();
    let opening = opening(b"share");
    let payload = test_bytes(200_000);
    let full = EncryptError::Stream(io::Error::from(io::ErrorKind::StorageFull).into());
    // This payload hides the failure.
    let deaf = runs(payload.len(), |_, out| {
        payload.chunks(5_000).for_each(|part| drop(out.write_all(part)));
        Ok(())
    });
    for fails_at in [0, 70_000, 199_000] {
        let encrypt = |payload: &dyn Payload| {
            let mut body = Leaky { written: Vec::new(), fails_at: Some(fails_at) };
            encrypt_for_audience(&draft(&opening, payload), &audience, &mut body)
        };
        assert_eq!(encrypt(&payload), Err(full.clone()));
        // The last segment is written after the payload has returned, so its failure cannot be hidden.
        let expected = if fails_at == 199_000 { full.clone() } else { EncryptError::Payload };
        assert_eq!(encrypt(&deaf), Err(expected));
    }
    let mut body = Leaky { written: Vec::new(), fails_at: None };
    let header = encrypt_for_audience(&draft(&opening, &payload), &audience, &mut body).unwrap();
    assert_eq!(header.check_body(&body.written), Ok(()));
}

/// A body that the test can modify during reading. With `slow`, each read returns one byte.
#[derive(Clone)]
struct Shared {
    body: Rc<RefCell<Cursor<Vec<u8>>>>,
    slow: bool,
}

impl Read for Shared {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let most = if self.slow { out.len().min(1) } else { out.len() };
        self.body.borrow_mut().read(&mut out[..most])
    }
}

impl Seek for Shared {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.body.borrow_mut().seek(to)
    }
}

impl Sample {
    fn open_shared(&self, slow: bool) -> (Shared, Result<OpenedEnvelope<Shared>, OpenError>) {
        let shared = Shared { body: Rc::new(RefCell::new(Cursor::new(self.body.clone()))), slow };
        let opened = open_for_audience(&self.header, &self.leaf, shared.clone(), &self.audience);
        (shared, opened)
    }

    /// Acts as a dishonest origin: encrypts a modified plaintext under the same key, with nonces for `segments` segments.
    fn forge(&mut self, segments: u64, change: impl Fn(&mut [u8])) {
        let keys = self.audience.object_key(&self.header).unwrap().derive_envelope_keys().unwrap();
        let cipher = |segments| SegmentCipher::new(&keys.key, self.header.prefix(), segments).unwrap();
        let mut open = cipher(self.header.terms().layout().segments());
        let mut close = cipher(segments);
        let mut plaintext: Vec<u8> =
            self.body.chunks_mut(STEP).flat_map(|segment| open.decrypt(segment).unwrap().to_vec()).collect();
        change(&mut plaintext);
        self.body.clear();
        for text in plaintext.chunks(STEP - 16) {
            let mut segment = [text, &[0; 16]].concat();
            close.encrypt(&mut segment).unwrap();
            self.body.extend(segment);
        }
        self.name_body();
    }

    /// Updates header and leaf to match the current body.
    fn name_body(&mut self) {
        let root = SegmentDigests::of_body(&self.header.terms().layout(), &self.body).unwrap().root();
        let terms = self.header.terms().clone();
        let commitment = *self.header.commitment();
        self.rebind(terms, commitment, root);
    }
}

/// Returns the bytes read before the first error, and the error, which every later read must repeat.
fn read_until_error<R: Read>(mut payload: PayloadReader<R>) -> (Vec<u8>, OpenError) {
    let mut out = Vec::new();
    let error = OpenError::from(payload.read_to_end(&mut out).unwrap_err());
    assert_eq!(OpenError::from(payload.read(&mut [0]).unwrap_err()), error);
    assert!(!payload.is_empty());
    (out, error)
}

#[test]
fn a_body_may_come_byte_by_byte() {
    for len in [0, 1_000, 70_000] {
        let (_, opened) = sample(&test_bytes(len)).open_shared(true);
        let mut payload = opened.unwrap().payload;
        let mut out = Vec::new();
        while let Some(Ok(byte)) = payload.by_ref().bytes().next() {
            out.push(byte);
            assert_eq!(payload.len(), (len - out.len()) as u64);
        }
        assert!(out == test_bytes(len) && payload.is_empty());
    }
}

#[test]
fn a_body_begins_where_its_reader_stands() {
    let mut sample = sample(&test_bytes(70_000));
    sample.body.splice(..0, *b"header");
    let mut body = Cursor::new(&sample.body);
    body.set_position(6);
    let opened = open_for_audience(&sample.header, &sample.leaf, body, &sample.audience).unwrap();
    assert_eq!(*opened.payload.into_vec().unwrap(), test_bytes(70_000));
}

#[test]
fn segments_swapped_behind_the_first_are_met_while_reading() {
    let mut sample = sample(&test_bytes(200_000));
    let (first, rest) = sample.body.split_at_mut(2 * STEP);
    first[STEP..].swap_with_slice(&mut rest[..STEP]);
    sample.name_body();
    let (out, error) = read_until_error(sample.open().unwrap().payload);
    assert_eq!(error, OpenError::Decrypt);
    assert!(!out.is_empty() && out.len() < 65_536 && test_bytes(200_000).starts_with(&out));
    // A complaint shows it as well.
    let revealed = sample.audience.object_key(&sample.header).unwrap();
    let finding = examine(&sample.header, &sample.leaf, Cursor::new(&sample.body), &revealed).unwrap();
    assert!(matches!(finding, ComplaintFinding::Undecryptable));
}

/// The beginning of a longer envelope.
#[test]
fn a_last_segment_that_is_not_the_last_is_refused() {
    let mut cut = sample(&test_bytes(200_000));
    cut.forge(5, |_| ());
    let (out, error) = read_until_error(cut.open().unwrap().payload);
    assert_eq!(error, OpenError::Decrypt);
    assert!(test_bytes(200_000).starts_with(&out) && out.len() < 3 * 65_536);
}

#[test]
fn no_byte_of_padding_says_anything() {
    // The padding of the longest fills a segment of its own.
    for len in [1_000, 66_000, 4_200_000] {
        let payload = test_bytes(len);
        let mut forged = sample(&payload);
        let segments = forged.header.terms().layout().segments();
        forged.forge(segments, |_| ());
        assert!(*forged.open().unwrap().payload.into_vec().unwrap() == payload);
        forged.forge(segments, |plaintext| *plaintext.last_mut().unwrap() = 1);
        let malformed = OpenError::Content(ContentError::Padding);
        match forged.open() {
            // A caller that reads exactly the payload length, without reaching EOF, also gets the error.
            Ok(opened) => {
                let mut out = vec![0; len];
                let mut payload = opened.payload;
                assert_eq!(OpenError::from(payload.read_exact(&mut out).unwrap_err()), malformed);
                assert_eq!(read_until_error(payload).1, malformed);
            }
            Err(error) => assert!(error == malformed && len < 65_536),
        }
        let revealed = forged.audience.object_key(&forged.header).unwrap();
        let finding = examine(&forged.header, &forged.leaf, Cursor::new(&forged.body), &revealed).unwrap();
        assert!(matches!(finding, ComplaintFinding::Malformed));
    }
}

/// The body was valid when the envelope was opened, so the origin is not to blame.
#[test]
fn a_body_that_changes_while_it_is_read_is_noticed() {
    let sample = sample(&test_bytes(200_000));
    let changed = |change: &dyn Fn(&mut Vec<u8>)| {
        let (shared, opened) = sample.open_shared(false);
        change(shared.body.borrow_mut().get_mut());
        let (out, error) = read_until_error(opened.unwrap().payload);
        assert!(test_bytes(200_000).starts_with(&out) && out.len() < 200_000);
        error
    };
    let piece = |index| OpenError::Layout(LayoutError::Piece(index));
    assert_eq!(changed(&|body| body[STEP] ^= 1), piece(1));
    assert_eq!(changed(&|body| *body.last_mut().unwrap() ^= 1), piece(3));
    assert_eq!(changed(&|body| drop(body.drain(STEP..2 * STEP))), piece(1));
    assert_eq!(changed(&|body| body.splice(2 * STEP..2 * STEP, [0; 16]).for_each(drop)), piece(2));
    let ended = OpenError::Read(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    assert_eq!(changed(&|body| body.truncate(3 * STEP)), ended);
}

#[test]
fn a_grant_with_a_payload_is_refused() {
    let mut grant = grant();
    let opening = opening(&codec::encode(&grant_share(&grant.audience)));
    let addressing = grant.header.terms().addressing.clone();
    let stanzas = grant.body.chunks(STANZA_BYTES).take(4).map(|bytes| bytes.try_into().unwrap()).collect();
    let key = grant.audience.secret_bytes();
    let mut body = Vec::new();
    let draft = draft(&opening, b"view");
    grant.header =
        encrypt::encrypt_and_write_envelope(&draft, addressing, key, &[1; 32], &mut body, |_| Ok(stanzas)).unwrap();
    grant.body = body;
    grant.leaf.binding = Binding(grant.header.digest().0);
    assert_eq!(grant.open(0).unwrap_err(), OpenError::GrantPayload);
}
