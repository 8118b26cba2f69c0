//! Pieces are deleted with their handle, at start-up, or with their value.

use super::*;
use crate::error::StoreError;
use crate::queues::NewQueueEntry;
use crate::record::Queue;

#[test]
fn what_nobody_takes_in_is_gone_with_its_handle() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut spool = store.envelopes.spool().unwrap();
    spool.write_all(&bytes(1, 4 * LARGE)).unwrap();
    assert!(piece_rows(&store) > 0);
    drop(spool);
    drop(spooled(&store, &bytes(1, LARGE)));
    drop(written(&store, 1, &bytes(1, LARGE)));
    assert_eq!(piece_rows(&store), 0);
    // No pieces remain of an envelope that is already stored, duplicated or erased.
    let envelope = |n| with_envelope(n, spooled(&store, &bytes(n, LARGE)));
    store.receive(vec![envelope(1), envelope(1)]).unwrap();
    store.receive(vec![envelope(1)]).unwrap();
    store.envelopes.erase_envelopes(&[digest(2)]).unwrap();
    store.receive(vec![envelope(2)]).unwrap();
    assert_eq!(piece_rows(&store), ROWS);
}

/// A crash between the last piece and the batch that names them.
#[test]
fn a_start_deletes_pieces_that_belong_to_nothing() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = open(dir.path());
        store.receive(vec![with_envelope(1, spooled(&store, &bytes(1, LARGE)))]).unwrap();
        let StoredBytes::Pieces(pieces) = spooled(&store, &bytes(2, LARGE)).0 else { panic!("it is large") };
        pieces.loose.unwrap().keep_on_drop();
        assert_eq!(piece_rows(&store), 2 * ROWS);
    }
    let store = open(dir.path());
    assert_eq!(piece_rows(&store), ROWS);
    assert!(store.envelopes.envelope(&digest(1)).unwrap().unwrap() == bytes(1, LARGE));
}

#[test]
fn erased_values_leave_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let whole = bytes(1, 4 * LARGE);
    store.receive(vec![with_envelope(1, spooled(&store, &whole)), with_object(1, written(&store, 1, &whole))]).unwrap();
    assert!(store.db.disk_bytes(Cf::Piece) > 8 * LARGE as u64);
    let mut reader = store.objects.read_payload(&object(1)).unwrap().unwrap();
    store.objects.erase_object(&object(1)).unwrap();
    assert!(matches!(store.objects.payload(&object(1)), Err(StoreError::Erased)));
    let outcome = reader.read_to_end(&mut Vec::new()).map_err(StoreError::of_stream);
    assert!(matches!(outcome, Err(StoreError::PayloadLost)), "whoever reads it meanwhile gets no more");
    assert!(store.db.disk_bytes(Cf::Piece) < 5 * LARGE as u64);
    store.envelopes.erase_envelopes(&[digest(1)]).unwrap();
    assert!(store.envelopes.envelope(&digest(1)).unwrap().is_none());
    assert_eq!((piece_rows(&store), store.db.scan(Cf::Large, &[], None).count()), (0, 0));
    assert!(store.db.disk_bytes(Cf::Piece) < PIECE_BYTES as u64, "{}", store.db.disk_bytes(Cf::Piece));
}

#[test]
fn large_envelopes_of_others_expire_and_make_room() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for n in 10..16 {
        store.receive(vec![with_envelope(n, spooled(&store, &bytes(n, LARGE)))]).unwrap();
    }
    assert_eq!(store.envelopes.expire_envelopes(UnixSeconds(10), u64::MAX, 9).unwrap(), 1);
    let room = 3 * LARGE as u64;
    assert_eq!(store.envelopes.expire_envelopes(UnixSeconds(0), room, 9).unwrap(), 2);
    assert_eq!(store.envelopes.expire_envelopes(UnixSeconds(0), room, 9).unwrap(), 0);
    assert_eq!(piece_rows(&store), 3 * ROWS);
    assert!(store.is_postgres() || store.db.disk_bytes(Cf::Piece) < room + LARGE as u64);
}

/// A short payload takes the place of a long one of the same leaf, and the other way round.
#[test]
fn what_is_replaced_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    for len in [LARGE, 100, LARGE, LARGE] {
        store.receive(vec![with_object(1, written(&store, 1, &bytes(1, len)))]).unwrap();
        assert!(*store.objects.payload(&object(1)).unwrap().unwrap() == bytes(1, len));
        assert_eq!(piece_rows(&store), if len == LARGE { ROWS } else { 0 });
    }
}

#[test]
fn a_large_document_lies_in_pieces_until_it_is_dealt_with() {
    let dir = tempfile::tempdir().unwrap();
    let whole = bytes(1, LARGE);
    let numbers = {
        let store = open(dir.path());
        let mut writer = store.queues.document_writer(Queue::Contribution).unwrap();
        writer.write_all(&whole).unwrap();
        let entry = |document| NewQueueEntry { entry: vec![1], document };
        let in_memory = Zeroizing::new(whole.clone()).into();
        store.queues.enqueue(Queue::Contribution, vec![entry(writer.finish().unwrap()), entry(in_memory)]).unwrap()
    };
    let store = open(dir.path());
    assert_eq!(piece_rows(&store), 2 * ROWS);
    assert!(numbers.iter().all(|n| *store.queues.document(Queue::Contribution, *n).unwrap().unwrap() == whole));
    store.queues.close_entry(Queue::Contribution, numbers[0], &[2]).unwrap();
    assert!(store.queues.document(Queue::Contribution, numbers[0]).unwrap().is_none());
    assert_eq!(piece_rows(&store), ROWS);
    let mut reader = store.queues.read_document(Queue::Contribution, numbers[1]).unwrap().unwrap();
    store.queues.remove(Queue::Contribution, &numbers).unwrap();
    let outcome = reader.read_to_end(&mut Vec::new()).map_err(StoreError::of_stream);
    assert!(matches!(outcome, Err(StoreError::PayloadLost)));
    assert_eq!((piece_rows(&store), store.db.scan(Cf::Large, &[], None).count()), (0, 0));
}

#[test]
fn an_erased_envelope_is_in_no_file_of_one_that_came_at_the_same_time() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut spools = [store.envelopes.spool().unwrap(), store.envelopes.spool().unwrap()];
    for part in bytes(1, 4 * LARGE).chunks(100_003) {
        spools.iter_mut().for_each(|spool| spool.write_all(part).unwrap());
    }
    store.receive((1..).zip(spools).map(|(n, spool)| with_envelope(n, spool.finish().unwrap())).collect()).unwrap();
    store.envelopes.erase_envelopes(&[digest(1)]).unwrap();
    assert!(store.db.disk_bytes(Cf::Piece) < 5 * LARGE as u64, "{}", store.db.disk_bytes(Cf::Piece));
}

#[test]
fn a_damaged_envelope_makes_room_for_the_next_copy() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.receive(vec![with_envelope(1, spooled(&store, &bytes(9, LARGE)))]).unwrap();
    store.envelopes.drop_damaged_envelope(&digest(1)).unwrap();
    assert!(!store.envelopes.holds_envelope(&digest(1)).unwrap());
    store.receive(vec![with_envelope(1, spooled(&store, &bytes(1, LARGE)))]).unwrap();
    assert!(store.envelopes.envelope(&digest(1)).unwrap().unwrap() == bytes(1, LARGE));
}
