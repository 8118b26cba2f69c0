//! Tests for storing and reading large values.

mod damage;
mod ends;
mod kills;

use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use cresset_protocol::ids::{
    HeaderDigest, HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
};
use cresset_token::{FileKeyStore, KeyName, KeyStore};
use zeroize::Zeroizing;

use super::*;
use crate::db::{PIECE_BYTES, PiecesRef, StoreOptions, StoredBytes};
use crate::objects::NewObject;
use crate::reception::{ForeignEnvelope, ProcessedLeaf};
use crate::record::{ObjectRecord, ObjectRef, ObjectStatus};
use crate::schema::Cf;
use crate::store::Store;

const LOG: LogId = LogId([2; 32]);
/// Six pieces, the last of them short.
const LARGE: usize = MEMORY_BYTES_MAX + PIECE_BYTES + 77;

fn open(dir: &Path) -> Store {
    let store = crate::test_backend::open(&dir.join("db"));
    let keys = FileKeyStore::open(dir.join("keys")).unwrap();
    let wrap = KeyName::new("wrap").unwrap();
    let _ = keys.generate_wrapping(&wrap);
    store.attach_data_keys(store.open_data_keys(&dir.join("erase"), &keys, &wrap).unwrap());
    store.logs.register_log(&LOG, "at.example/prov/1", b"manifest").unwrap();
    store
}

/// Test data in which all pieces differ.
fn bytes(seed: u8, len: usize) -> Vec<u8> {
    // Xorshift: it does not compress, so the tests know how much room it takes.
    let mut state = 0x9e37_79b9_7f4a_7c15 ^ u64::from(seed);
    let mut out = Vec::with_capacity(len + 8);
    while out.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        out.extend_from_slice(&state.to_le_bytes());
    }
    out.truncate(len);
    out
}

fn digest(n: u8) -> HeaderDigest {
    HeaderDigest([n; 32])
}

fn object(n: u8) -> ObjectRef {
    ObjectRef { uuid: ObjectUuid([n; 16]), version: ObjectVersion(1), log: LOG, index: LeafIndex(n.into()) }
}

fn with_envelope(n: u8, bytes: SpooledBytes) -> ProcessedLeaf {
    let envelope = ForeignEnvelope { digest: digest(n), bytes, expires: UnixSeconds(n.into()) };
    ProcessedLeaf { envelope: Some(envelope), ..ProcessedLeaf::nothing(LOG, LeafIndex(n.into())) }
}

fn with_object(n: u8, payload: NewPayload) -> ProcessedLeaf {
    let record = ObjectRecord {
        object: object(n),
        origin: HubId([6; 16]),
        standing: ObjectStatus::Admitted,
        stored: UnixSeconds(1),
        object_root: ObjectRoot([7; 32]),
        header: None,
        format: "misp".into(),
        title: "title".into(),
        marking: Vec::new(),
        units: 1,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    let object = NewObject { record, payload, observables: vec!["192.0.2.1".into()] };
    ProcessedLeaf { object: Some(object), ..ProcessedLeaf::nothing(LOG, LeafIndex(n.into())) }
}

fn spooled(store: &Store, bytes: &[u8]) -> SpooledBytes {
    let mut spool = store.envelopes.spool().unwrap();
    bytes.chunks(100_003).for_each(|portion| spool.write_all(portion).unwrap());
    spool.finish().unwrap()
}

fn written(store: &Store, n: u8, bytes: &[u8]) -> NewPayload {
    let mut writer = store.objects.payload_writer(&object(n)).unwrap();
    bytes.chunks(100_003).for_each(|portion| writer.write_all(portion).unwrap());
    writer.finish().unwrap()
}

fn piece_rows(store: &Store) -> usize {
    store.db.scan(Cf::Piece, &[], None).collect::<crate::error::Result<Vec<_>>>().unwrap().len()
}

/// Rows used by a value of [`LARGE`] bytes: one for its id, and one per piece.
const ROWS: usize = 7;

#[test]
fn envelopes_and_payloads_of_every_length_read_back() {
    let dir = tempfile::tempdir().unwrap();
    let lengths = [0, 1, MEMORY_BYTES_MAX, MEMORY_BYTES_MAX + 1, MEMORY_BYTES_MAX + PIECE_BYTES, LARGE];
    let all = || (1..).zip(lengths).map(|(n, len)| (n, bytes(n, len)));
    {
        let store = open(dir.path());
        for (n, bytes) in all() {
            let bulk = spooled(&store, &bytes);
            let mut read = Vec::new();
            store.envelopes.read_bulk(&bulk).read_to_end(&mut read).unwrap();
            assert!(read == bytes && bulk.len() == bytes.len() as u64);
            store.receive(vec![with_envelope(n, bulk), with_object(n, written(&store, n, &bytes))]).unwrap();
        }
    }
    let store = open(dir.path());
    for (n, bytes) in all() {
        assert!(store.envelopes.envelope(&digest(n)).unwrap().unwrap() == bytes, "{n}");
        assert_eq!(store.envelopes.status(&digest(n)).unwrap().unwrap().len, bytes.len() as u64);
        assert!(*store.objects.payload(&object(n)).unwrap().unwrap() == bytes, "{n}");
        let mut reader = store.objects.read_payload(&object(n)).unwrap().unwrap();
        let mut read = Vec::new();
        assert_eq!(reader.len(), bytes.len() as u64);
        reader.read_to_end(&mut read).unwrap();
        assert!(read == bytes, "{n}");
    }
    // The plaintext must not appear on disk.
    let clear = &bytes(6, LARGE)[PIECE_BYTES..PIECE_BYTES + 64];
    store.envelopes.erase_envelopes(&[digest(6)]).unwrap();
    let files = std::fs::read_dir(dir.path().join("db")).unwrap().map(|file| std::fs::read(file.unwrap().path()));
    assert!(files.flatten().all(|file| !file.windows(64).any(|window| window == clear)));
}

#[test]
fn ranges_are_right_at_every_border() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let whole = bytes(1, LARGE);
    // A large in-memory value is also stored in pieces.
    store.receive(vec![with_envelope(1, whole.clone().into()), with_envelope(2, bytes(2, 1_000).into())]).unwrap();
    assert_eq!(piece_rows(&store), ROWS);
    let borders = [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 5 * PIECE_BYTES, LARGE - 1, LARGE, LARGE + 1];
    let mut reader = store.envelopes.envelope_reader(&digest(1)).unwrap().unwrap();
    for from in borders {
        for length in [0, 1, PIECE_BYTES, 2 * PIECE_BYTES + 1, LARGE] {
            let expected = &whole[from.min(LARGE)..(from + length).min(LARGE)];
            let (total, range) =
                store.envelopes.envelope_range(&digest(1), from as u64, length as u64).unwrap().unwrap();
            assert!(total == LARGE as u64 && range == expected, "{length} from {from}");
            let mut read = Vec::new();
            reader.seek(SeekFrom::Start(from as u64)).unwrap();
            reader.by_ref().take(length as u64).read_to_end(&mut read).unwrap();
            assert!(read == expected, "{length} from {from}");
        }
    }
    assert_eq!(reader.seek(SeekFrom::End(-1)).unwrap(), LARGE as u64 - 1);
    assert_eq!(reader.seek(SeekFrom::Current(-1)).unwrap(), LARGE as u64 - 2);
    let before_start = reader.seek(SeekFrom::Current(-(LARGE as i64)));
    assert_eq!(before_start.unwrap_err().kind(), std::io::ErrorKind::InvalidInput);
    assert_eq!(
        store.envelopes.envelope_range(&digest(2), 990, 20).unwrap().unwrap(),
        (1_000, bytes(2, 1_000)[990..].to_vec())
    );
    assert_eq!(store.envelopes.envelope_range(&digest(2), u64::MAX, u64::MAX).unwrap().unwrap(), (1_000, Vec::new()));
    assert_eq!(store.envelopes.envelope_range(&digest(3), 0, 1).unwrap(), None);
}

#[test]
fn the_payload_of_another_object_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let refused = store.receive(vec![with_object(2, written(&store, 1, &bytes(1, LARGE)))]);
    assert!(matches!(refused, Err(crate::StoreError::Inconsistent { .. })), "{refused:?}");
    assert_eq!(piece_rows(&store), 0);
    assert_eq!(store.objects.payload(&object(2)).unwrap(), None::<Zeroizing<Vec<u8>>>);
}

/// Before schema 5, the families for pieces did not exist and a large value was one row.
#[test]
fn an_older_data_directory_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = open(dir.path());
        store.receive(vec![with_envelope(1, vec![1].into())]).unwrap();
        let mut batch = store.db.new_batch();
        batch.put(Cf::Envelope, digest(1), bytes(1, LARGE));
        batch.put(Cf::Meta, "schema", 4u32.to_be_bytes());
        batch.commit().unwrap();
    }
    let options = rocksdb::Options::default();
    let db = dir.path().join("db");
    let mut older = rocksdb::DB::open_cf(&options, &db, rocksdb::DB::list_cf(&options, &db).unwrap()).unwrap();
    older.drop_cf(Cf::Piece.name()).unwrap();
    older.drop_cf(Cf::Large.name()).unwrap();
    drop(older);
    let store = open(dir.path());
    let range = store.envelopes.envelope_range(&digest(1), PIECE_BYTES as u64, 9).unwrap().unwrap();
    assert_eq!(range, (LARGE as u64, bytes(1, LARGE)[PIECE_BYTES..PIECE_BYTES + 9].to_vec()));
    store.receive(vec![with_envelope(2, spooled(&store, &bytes(2, LARGE)))]).unwrap();
    assert!(store.envelopes.envelope(&digest(2)).unwrap().unwrap() == bytes(2, LARGE));
}

#[test]
fn payloads_are_stored_compressed_where_that_is_shorter() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let text = |len: usize| bytes(1, 100).repeat(len / 100);
    // The large one has pieces of both encodings.
    let payloads = [text(2_000), bytes(2, 2_000), [text(LARGE), bytes(3, 2 * PIECE_BYTES)].concat()];
    for (n, payload) in (1..).zip(&payloads) {
        store.receive(vec![with_object(n, written(&store, n, payload))]).unwrap();
        assert!(*store.objects.payload(&object(n)).unwrap().unwrap() == *payload, "{n}");
    }
    let lengths = |cf| store.db.scan(cf, &[], None).map(|row| row.unwrap().1.len()).collect::<Vec<_>>();
    assert!(matches!(lengths(Cf::Payload)[..], [..200, 2_016]), "{:?}", lengths(Cf::Payload));
    assert!(lengths(Cf::Piece).iter().sum::<usize>() < 3 * PIECE_BYTES);
}

/// Writes `len` bytes in portions; gives the lengths of the pieces and of the rest.
fn cut(len: usize, portion: usize) -> (Vec<usize>, usize) {
    let mut cutter = PieceSplitter::default();
    let mut pieces = Vec::new();
    let mut written = Vec::new();
    let bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
    for mut rest in bytes.chunks(portion) {
        while !rest.is_empty() {
            let taken = cutter.write(rest, |piece| {
                pieces.push(piece.len());
                written.extend_from_slice(piece);
                Ok(())
            });
            rest = &rest[taken.unwrap()..];
        }
    }
    let rest = cutter.flush_and_take_last_piece(|_| panic!("nothing was refused")).unwrap();
    written.extend_from_slice(&rest);
    assert!(written == bytes, "{len} bytes by {portion}");
    (pieces, rest.len())
}

#[test]
fn what_is_short_is_not_cut_and_the_last_piece_is_never_empty() {
    assert_eq!(cut(0, 1), (vec![], 0));
    for portion in [7_001, PIECE_BYTES, MEMORY_BYTES_MAX, 3 * MEMORY_BYTES_MAX] {
        assert_eq!(cut(MEMORY_BYTES_MAX, portion), (vec![], MEMORY_BYTES_MAX));
        assert_eq!(cut(MEMORY_BYTES_MAX + 1, portion), (vec![PIECE_BYTES; 4], 1));
        assert_eq!(cut(MEMORY_BYTES_MAX + PIECE_BYTES, portion), (vec![PIECE_BYTES; 4], PIECE_BYTES));
    }
}

#[test]
fn a_piece_that_was_refused_is_offered_again() {
    let mut cutter = PieceSplitter::default();
    assert_eq!(cutter.write(&[1; MEMORY_BYTES_MAX], |_| Ok(())).unwrap(), MEMORY_BYTES_MAX);
    let mut pieces = 0;
    let mut room = 0;
    let mut piece = |piece: &[u8]| {
        assert!(piece == [1; PIECE_BYTES]);
        room = (room + 1) % 3;
        pieces += usize::from(room > 0);
        if room > 0 { Ok(()) } else { Err(crate::StoreError::Closed) }
    };
    assert!(matches!(cutter.write(&[2], &mut piece), Err(crate::StoreError::Closed)));
    // A caller that continues after the error still gets full pieces.
    let rest = cutter.flush_and_take_last_piece(&mut piece).unwrap();
    assert!(*rest == [1; PIECE_BYTES]);
    assert_eq!(pieces, 3);
}
