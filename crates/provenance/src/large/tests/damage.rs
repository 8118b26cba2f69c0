//! Pieces that are missing, changed or in another place.

use cresset_protocol::ids::ConsortiumId;

use super::*;
use crate::db::Row;
use crate::error::StoreError;
use crate::fsck::FsckOptions;

/// The stored pieces with their keys.
fn pieces(store: &Store) -> Vec<Row> {
    store.db.scan(Cf::Piece, &[], None).map(|row| row.unwrap()).filter(|(_, piece)| !piece.is_empty()).collect()
}

/// A key and its new value; `None` deletes the row.
type Change<'a> = (&'a [u8], Option<&'a [u8]>);

fn change(store: &Store, rows: &[Change<'_>]) {
    let mut batch = store.db.new_batch();
    for (key, piece) in rows {
        match piece {
            Some(piece) => batch.put(Cf::Piece, key, piece),
            None => batch.delete(Cf::Piece, key),
        }
    }
    batch.commit().unwrap();
}

/// Reads the payload both streamed and whole. Neither may return bytes that were not written.
fn is_refused(store: &Store, whole: &[u8]) -> bool {
    let mut read = Vec::new();
    let streamed = store.objects.read_payload(&object(1)).map(|reader| reader.unwrap().read_to_end(&mut read));
    assert!(whole.starts_with(&read));
    let refused =
        matches!(store.objects.payload(&object(1)), Err(StoreError::PayloadLost | StoreError::DataKeys { .. }));
    assert_eq!(refused, !matches!(streamed, Ok(Ok(_))));
    refused
}

#[test]
fn no_changed_payload_is_opened() {
    refuses_changes(bytes(1, LARGE));
    refuses_changes(bytes(1, 5_003).repeat(LARGE / 5_003));
}

fn refuses_changes(whole: Vec<u8>) {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.receive(vec![with_object(1, written(&store, 1, &whole))]).unwrap();
    let stored = pieces(&store);
    let [(a, first), (b, second), .., (z, last)] = &stored[..] else { panic!("{} pieces", stored.len()) };
    let mut flipped = second.to_vec();
    flipped[1_000] ^= 1;
    let wrong: [&[Change<'_>]; 7] = [
        &[(a, None)],
        &[(z, None)],
        &[(a, Some(second)), (b, Some(first))],
        &[(b, Some(first))],
        &[(b, Some(&flipped))],
        &[(b, Some(&second[..second.len() - 1]))],
        &[(z, Some(&last[..last.len() - 16]))],
    ];
    for rows in wrong {
        change(&store, rows);
        assert!(is_refused(&store, &whole));
        change(&store, &stored.iter().map(|(key, piece)| (&**key, Some(&**piece))).collect::<Vec<_>>());
        assert!(!is_refused(&store, &whole));
    }
}

/// Shortening the reference row, or storing a piece as a whole payload, is detected.
#[test]
fn no_part_of_a_payload_passes_for_the_whole() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let whole = bytes(1, LARGE);
    store.receive(vec![with_object(1, written(&store, 1, &whole))]).unwrap();
    let (key, row) = store.db.scan(Cf::Large, &[], None).next().unwrap().unwrap();
    let named: PiecesRef = crate::db::decode_row(Cf::Large, &row).unwrap();
    for pieces in [1, 5] {
        let mut batch = store.db.new_batch();
        batch.put_row(Cf::Large, &key, &PiecesRef { len: (pieces * PIECE_BYTES) as u64, ..named.clone() });
        batch.commit().unwrap();
        assert!(is_refused(&store, &whole));
    }
    let mut batch = store.db.new_batch();
    batch.put(Cf::Payload, &key[1..], &pieces(&store)[0].1);
    batch.commit().unwrap();
    assert!(matches!(store.objects.payload(&object(1)), Err(StoreError::DataKeys { .. })));
}

/// The remains of a damaged value are deleted, so that it can be received again.
#[test]
fn a_value_without_one_of_its_pieces_is_lost_and_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let whole = bytes(1, LARGE);
    let all = |n| vec![with_envelope(n, whole.clone().into()), with_object(n, Zeroizing::new(whole.clone()).into())];
    store.receive(all(1)).unwrap();
    store.receive(all(2)).unwrap();
    assert!(!store.delete_incomplete_values().unwrap());
    let of = |key: &[u8]| store.db.get_row::<PiecesRef>(Cf::Large, key).unwrap().unwrap().id;
    let envelope = of(&[&[0], &digest(1).0[..]].concat());
    let payload = of(&[&[1], store.logs.object_key(&object(1)).unwrap().as_ref()].concat());
    for id in [envelope, payload] {
        change(&store, &[(&[id.as_ref(), &3u32.to_be_bytes()].concat(), None)]);
    }
    assert!(store.envelopes.envelope_range(&digest(1), 0, PIECE_BYTES as u64).is_ok(), "what is there is served");
    assert!(matches!(store.envelopes.envelope(&digest(1)), Err(StoreError::Inconsistent { .. })));
    assert!(matches!(store.objects.payload(&object(1)), Err(StoreError::PayloadLost)));

    assert!(!store.delete_incomplete_values().unwrap());
    assert_eq!(piece_rows(&store), 2 * ROWS);
    assert!(
        !store.envelopes.holds_envelope(&digest(1)).unwrap() && store.envelopes.envelope(&digest(1)).unwrap().is_none()
    );
    let record = store.objects.object(&object(1)).unwrap().unwrap();
    assert!(store.objects.has_lost_payload(&record).unwrap());
    store.receive(all(1)).unwrap();
    for n in [1, 2] {
        assert!(store.envelopes.envelope(&digest(n)).unwrap().unwrap() == whole);
        assert!(*store.objects.payload(&object(n)).unwrap().unwrap() == whole);
    }
}

/// A lost sector in the middle of a piece: a repair drops the value that it belongs to, and no other.
#[test]
fn a_repair_gives_up_what_lost_a_sector_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = open(dir.path());
        for n in [1, 2] {
            store.receive(vec![with_envelope(n, spooled(&store, &bytes(n, LARGE)))]).unwrap();
        }
    }
    let sector = &bytes(1, LARGE)[PIECE_BYTES + 4_096..PIECE_BYTES + 4_608];
    let mut lost = 0;
    for file in std::fs::read_dir(dir.path().join("db")).unwrap() {
        let path = file.unwrap().path();
        let mut content = std::fs::read(&path).unwrap();
        if let Some(at) = content.windows(sector.len()).position(|window| window == sector) {
            content[at..at + sector.len()].fill(0x55);
            std::fs::write(&path, content).unwrap();
            lost += 1;
        }
    }
    assert_eq!(lost, 1);
    assert!(matches!(open(dir.path()).envelopes.envelope(&digest(1)), Err(StoreError::Damaged { .. })));

    let plan = FsckOptions { consortium: ConsortiumId([1; 32]), own: LOG, is_signed: &|_, _| true, progress: &|_| {} };
    let (store, repair) = Store::repair(&dir.path().join("db"), &StoreOptions::default(), &plan).unwrap();
    assert!(repair.dropped.contains(&Cf::Piece.name()), "{repair:?}");
    assert!(
        store.envelopes.envelope(&digest(1)).unwrap().is_none() && !store.envelopes.holds_envelope(&digest(1)).unwrap()
    );
    assert!(store.envelopes.envelope(&digest(2)).unwrap().unwrap() == bytes(2, LARGE));
    assert_eq!(piece_rows(&store), ROWS);
    store.receive(vec![with_envelope(1, spooled(&store, &bytes(1, LARGE)))]).unwrap();
    assert!(store.envelopes.envelope(&digest(1)).unwrap().unwrap() == bytes(1, LARGE));
}
