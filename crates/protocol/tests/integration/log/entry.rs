//! Tests for the encoding and checks of log entries.

use cresset_protocol::codec;
use cresset_protocol::envelope::header_digest_of_wire;
use cresset_protocol::ids::{Binding, Commitment, ConsortiumId, LogId, UnixSeconds};
use cresset_protocol::limits::{HEADER_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::entry::{Entry, EntryError};
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::record::{Blinding, Opening, OpeningError, empty_audit};

const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);
const LOG: LogId = LogId([2; 32]);
// A canonical map that this version cannot parse as a header, as a future version might send.
const WIRE: &[u8] = &[0xa1, 0x02, 0x18, 0x63];

fn public() -> Entry {
    let kind = LeafKind::Policy;
    let flags = LeafFlags::default();
    let inner_mac = empty_audit(Blinding::new([4; 32])).inner_mac();
    let opening = Opening { r: Blinding::new([3; 32]), share: b"what".to_vec(), inner_mac };
    let commitment = opening.commitment(&CONSORTIUM, &LOG, kind, flags);
    let leaf = Leaf { kind, flags, time: UnixSeconds(5), commitment, binding: Binding([0; 32]) };
    Entry { leaf, header: None, opening: Some(opening) }
}

fn with_header() -> Entry {
    let binding = Binding(header_digest_of_wire(WIRE, &CONSORTIUM, &LOG).unwrap().0);
    let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
    let leaf = Leaf { kind: LeafKind::Publish, flags, time: UnixSeconds(5), commitment: Commitment([0; 32]), binding };
    Entry { leaf, header: Some(WIRE.to_vec()), opening: None }
}

#[test]
fn entries_round_trip_with_explicit_nulls() {
    for entry in [public(), with_header(), Entry::bare(public().leaf)] {
        let bytes = codec::encode(&entry);
        assert_eq!((Entry::from_bytes(&bytes), bytes[0]), (Ok(entry), 0x83));
    }
}

#[test]
fn matching_entries_pass() {
    let header = with_header().check(&CONSORTIUM, &LOG).unwrap();
    assert_eq!(header.header(), None);
    let public = public().check(&CONSORTIUM, &LOG).unwrap();
    assert_eq!(public.share(), None, "an unreadable share replicates all the same");
}

#[test]
fn every_mismatch_is_refused_by_name() {
    let check = |mut entry: Entry, change: fn(&mut Entry), expected: EntryError| {
        change(&mut entry);
        assert_eq!(entry.check(&CONSORTIUM, &LOG), Err(expected));
    };
    check(with_header(), |e| e.header = None, EntryError::HeaderMissing);
    check(public(), |e| e.header = Some(WIRE.to_vec()), EntryError::HeaderSurplus);
    check(with_header(), |e| e.header = Some(vec![0xa1, 0x02, 0x18, 0x64]), EntryError::HeaderDigest);
    check(with_header(), |e| e.leaf.binding.0[0] ^= 1, EntryError::HeaderDigest);
    let large = EntryError::HeaderSize(HEADER_BYTES_MAX + 1);
    check(with_header(), |e| e.header = Some(vec![0; HEADER_BYTES_MAX + 1]), large);
    check(public(), |e| e.opening = None, EntryError::OpeningMissing);
    check(with_header(), |e| e.opening = public().opening, EntryError::OpeningSurplus);
    check(public(), |e| e.leaf.commitment.0[0] ^= 1, OpeningError::Commitment.into());
    let large = OpeningError::ShareSize(SHARE_BYTES_MAX + 1).into();
    check(public(), |e| e.opening.as_mut().unwrap().share = vec![0; SHARE_BYTES_MAX + 1], large);
    let malformed = Entry { header: Some(vec![0xff]), ..with_header() };
    assert!(matches!(malformed.check(&CONSORTIUM, &LOG), Err(EntryError::Header(_))));
}

#[test]
fn a_copy_in_another_log_or_consortium_is_refused() {
    let other = LogId([9; 32]);
    assert_eq!(with_header().check(&CONSORTIUM, &other), Err(EntryError::HeaderDigest));
    assert_eq!(with_header().check(&ConsortiumId([9; 32]), &LOG), Err(EntryError::HeaderDigest));
    assert_eq!(public().check(&CONSORTIUM, &other), Err(OpeningError::Commitment.into()));
}
