use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::ids::{ConsortiumId, HubId, NodeHash, RosterVersion, UnixSeconds};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::Tlp;

use super::fixture::*;
use crate::limits::{FILE_BYTES_CLOSED, FILE_ITEMS_MAX};
use crate::{
    DamagedFileError, DraftError, FileError, FileErrorKind, ForeignFileError, KeyFileError, PartnerLinkKind,
    ReceiverKey, ReceiverKeyPair, ReceivingHub, Transfer, TransferDenial, TransferDraft, file_name,
    is_importable_file_name, partial_file_name,
};

/// A draft with an object of the sender, an object of another member, a new withdrawal and a repeated one.
fn mixed(north: &mut North, view: &[u8]) -> TransferDraft {
    let mut draft = TransferDraft::default();
    draft.add_object(share(1, Tlp::Green), view.to_vec(), None).unwrap();
    let origin = north.publish(&share(2, Tlp::Amber));
    draft.add_object(share(2, Tlp::Green), b"received".to_vec(), Some(origin)).unwrap();
    draft.add_withdrawal(withdrawal(3)).unwrap();
    assert_eq!(draft.repeat_withdrawals([withdrawal(4)]), 1);
    draft
}

fn foreign(result: Result<Transfer, FileError>) -> ForeignFileError {
    match result {
        Err(FileError::Foreign(foreign)) => foreign,
        other => panic!("{:?}", other.err()),
    }
}

#[test]
fn a_file_gives_what_went_in_whatever_its_length() {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    for (number, len) in (2u64..).zip([1, 50_000, 65_536, 120_000, 300_000]) {
        let view = vec![number as u8; len];
        let draft = mixed(&mut north, &view);
        let transfer = south.import(&north.send(draft, &south.key)).unwrap();
        assert_eq!((transfer.number, transfer.sender.hub, transfer.chain_changed), (number, HubId([1; 16]), false));
        assert_eq!(transfer.withdrawals, [withdrawal(4), withdrawal(3)]);
        let [own, received] = transfer.objects.as_slice() else { panic!("two objects went in") };
        assert_eq!((&own.view, &own.share, own.origin.country.as_str()), (&view, &share(1, Tlp::Green), "LU"));
        assert_eq!((received.view.as_slice(), received.origin.country.as_str()), (&b"received"[..], "FI"));
        assert_eq!((own.origin.leaf, own.barred, received.barred), (received.record, None, None));
    }
}

#[test]
fn many_items_take_several_records_and_a_full_draft_says_so() {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    let mut draft = TransferDraft::default();
    for number in 0..300 {
        let origin = north.publish(&share(number, Tlp::Green));
        draft.add_object(share(number, Tlp::Green), vec![1], Some(origin)).unwrap();
    }
    (300..FILE_ITEMS_MAX as u32).for_each(|number| draft.add_withdrawal(withdrawal(number)).unwrap());
    assert!(matches!(draft.add_withdrawal(withdrawal(0)), Err(DraftError::Full)));
    let transfer = south.import(&north.send(draft, &south.key)).unwrap();
    assert!(transfer.objects.iter().map(|object| object.share.uuid).eq((0..300).map(uuid)));
    assert_eq!(transfer.withdrawals.len(), FILE_ITEMS_MAX - 300);

    let mut draft = TransferDraft::default();
    let large = FILE_BYTES_CLOSED as usize;
    assert!(draft.has_room_for(4 * large) && !draft.has_room_for(4 * large + 1));
    draft.add_object(share(1, Tlp::Green), vec![1], None).unwrap();
    assert!(draft.has_room_for(large / 2) && !draft.has_room_for(large));
    let other = north.publish(&share(2, Tlp::Green));
    assert!(matches!(draft.add_object(share(3, Tlp::Green), vec![1], Some(other)), Err(DraftError::Share)));
}

#[test]
fn a_damaged_file_is_refused_with_its_cause() {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    let draft = mixed(&mut north, &vec![1; 150_000]);
    let file = north.send(draft, &south.key);
    let flipped = |at: usize| {
        let mut copy = file.clone();
        copy[at] ^= 1;
        copy
    };
    let cases = [
        (flipped(0), FileErrorKind::Foreign),
        (flipped(10), FileErrorKind::Foreign),
        (flipped(36), FileErrorKind::TooLarge),
        (flipped(43), FileErrorKind::Damaged),
        (flipped(100), FileErrorKind::Damaged),
        (flipped(70_000), FileErrorKind::Damaged),
        (flipped(file.len() - 1), FileErrorKind::Damaged),
        ([file.as_slice(), &[0]].concat(), FileErrorKind::Damaged),
        (file[..file.len() - 1].to_vec(), FileErrorKind::Incomplete),
        (file[..1_757 + 65_552].to_vec(), FileErrorKind::Incomplete),
        (Vec::new(), FileErrorKind::Incomplete),
    ];
    for (number, (copy, cause)) in cases.into_iter().enumerate() {
        assert_eq!(south.import(&copy).unwrap_err().kind(), cause, "case {number}");
    }
    assert!(matches!(south.import(&flipped(70_000)), Err(FileError::Damaged(DamagedFileError::Segment(1)))));
    assert!(south.import(&file).is_ok());
}

/// Anybody can encrypt to the receiver, so the cipher protects nothing here.
#[test]
fn no_byte_of_the_plaintext_can_change() {
    let (mut north, south) = linked(PartnerLinkKind::Bridge);
    let draft = mixed(&mut north, b"own");
    let mut plaintext = south.decrypt(&north.send(draft, &south.key));
    assert!(south.read(&plaintext).is_ok());
    // Most of a file is the base64 of signatures, of which a sample is enough.
    let is_text = |bytes: &[u8]| bytes.iter().all(|byte| byte.is_ascii_graphic());
    let places: Vec<usize> = (0..plaintext.len())
        .filter(|at| at.is_multiple_of(61) || !is_text(&plaintext[at.saturating_sub(40)..=*at]))
        .collect();
    for at in places {
        plaintext[at] ^= 1;
        assert!(south.read(&plaintext).is_err(), "byte {at}");
        plaintext[at] ^= 1;
    }
    let end = plaintext.iter().rposition(|byte| *byte != 0).unwrap();
    assert!(matches!(
        south.read(&plaintext[..end]),
        Err(FileError::Damaged(DamagedFileError::Missing("an object's content")))
    ));
}

#[test]
fn a_file_of_other_ends_is_foreign() {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    let pair = EncryptionKeyPair::from_secret_bytes(&[9; 32]).unwrap();
    let other = ReceiverKeyPair { receiver: ReceivingHub { hub: HubId([9; 16]), ..SOUTH }, pair };
    let file = north.send(TransferDraft::default(), &other);
    assert_eq!(foreign(south.import(&file)), ForeignFileError::Key(other.public_key().fingerprint()));
    // The intended receiver re-encrypts the file to our key.
    let plaintext = South { key: other, ..South::of(&north) }.decrypt(&file);
    assert_eq!(
        foreign(south.read(&plaintext)),
        ForeignFileError::Receiver(ReceivingHub { hub: HubId([9; 16]), ..SOUTH })
    );

    let file = north.send(TransferDraft::default(), &south.key);
    let entry = south.partner.clone();
    south.partner.consortium = ConsortiumId([9; 32]);
    assert_eq!(foreign(south.import(&file)), ForeignFileError::Consortium(north.id()));
    south.partner = crate::Partner { sender: Some(north.member.entry.id), ..entry.clone() };
    assert_eq!(foreign(south.import(&file)), ForeignFileError::Sender(north.sender.entry.id));
    south.partner = crate::Partner { link: PartnerLinkKind::AirGap, ..entry.clone() };
    assert_eq!(foreign(south.import(&file)), ForeignFileError::Link(PartnerLinkKind::Bridge));
    // A bridge cannot pose as the sender of an air gap.
    north.link = PartnerLinkKind::AirGap;
    let posing = north.send(TransferDraft::default(), &south.key);
    assert_eq!(foreign(south.import(&posing)), ForeignFileError::Sender(north.sender.entry.id));

    (south.partner, north.link) = (entry, PartnerLinkKind::Bridge);
    north.next(|body| body.hubs[0].status = HubStatus::Removed);
    let file = north.send(north.draft(2), &south.key);
    assert_eq!(foreign(south.import(&file)), ForeignFileError::Sender(north.sender.entry.id));
}

#[test]
fn files_may_be_lost_repeated_and_reordered() {
    let (mut north, mut south) = linked(PartnerLinkKind::AirGap);
    let files: Vec<_> = (0..14).map(|_| north.send(TransferDraft::default(), &south.key)).collect();
    let digests = [3, 1, 3, 13, 0].map(|at| south.import(&files[at]).unwrap().digest);
    assert!(digests[0] == digests[2] && digests[0] != digests[1]);
    assert_eq!(south.heads.all()[0].size, north.sender.tree.size());
}

#[test]
fn a_file_waits_only_for_a_roster_that_it_needs() {
    let mut north = North::new(PartnerLinkKind::Bridge);
    let mut south = South::of(&north);
    let early = north.send(north.draft(1), &south.key);
    assert!(matches!(south.import(&early), Err(FileError::MissingRoster(RosterVersion(0)))));
    south.now = UnixSeconds(NOW.0 - 3_600);
    let whole = north.send(north.draft(0), &south.key);
    assert!(matches!(south.import(&whole), Err(FileError::EarlyRoster(RosterVersion(1)))));
    south.now = NOW;
    assert!(south.import(&whole).unwrap().chain_changed);
    assert!(!south.import(&early).unwrap().chain_changed);

    // The file with version 2 is lost.
    north.member = Hub::new(3, "EE", &[]);
    let newcomer = north.member.entry.clone();
    north.next(|body| body.hubs.push(newcomer));
    north.next(|_| ());
    let heartbeat = south.import(&north.send(north.draft(3), &south.key)).unwrap();
    assert_eq!((heartbeat.missing_roster, heartbeat.chain_changed), (Some(RosterVersion(3)), false));
    let draft = mixed(&mut north, b"own");
    let waiting = north.send(draft, &south.key);
    assert!(matches!(south.import(&waiting), Err(FileError::MissingRoster(RosterVersion(3)))));
    south.import(&north.send(north.draft(0), &south.key)).unwrap();
    assert_eq!(south.import(&waiting).unwrap().objects[1].origin.country.as_str(), "EE");
}

#[test]
fn two_histories_of_a_log_are_noticed_also_after_a_lost_file() {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    let mut forked = north.clone();
    south.import(&north.send(TransferDraft::default(), &south.key)).unwrap();
    for _ in 0..3 {
        let error = south.import(&forked.send(TransferDraft::default(), &south.key)).unwrap_err();
        assert!(matches!(error, FileError::TwoHistories { log, .. } if log == north.sender.log()), "{error}");
    }
    south.heads.forget(&north.sender.log());
    assert!(south.import(&forked.send(TransferDraft::default(), &south.key)).is_ok());
}

#[test]
fn retired_keys_neither_continue_a_log_nor_stop_the_import() {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    let mut thief = north.clone();
    let later = UnixSeconds(NOW.0 + 100);
    north.next(|body| {
        let periods = &mut body.hubs[0].logs[0].keys;
        periods[0].until = Some(later);
        periods.push(LogKeyPeriod { from: later, until: None, keys: log_keys("next") });
    });
    (north.sender.keys, north.sender.clock) = (log_keys("next"), later);
    south.import(&north.send(north.draft(2), &south.key)).unwrap();
    for _ in 0..2 {
        let refused = south.import(&thief.send(TransferDraft::default(), &south.key));
        assert!(matches!(refused, Err(FileError::Damaged(DamagedFileError::RetiredKeys(_)))));
        thief.sender.tree.append(NodeHash([1; 32]));
    }
}

#[test]
fn the_agreement_bars_objects_and_never_withdrawals() {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    let mut draft = mixed(&mut north, b"own");
    draft.add_object(share(5, Tlp::Amber), vec![1], None).unwrap();
    let file = north.send(draft, &south.key);
    south.partner.ceiling = Tlp::Green;
    let mut barred = |now: u64| {
        south.now = UnixSeconds(now);
        let transfer = south.import(&file).unwrap();
        assert_eq!(transfer.withdrawals.len(), 2);
        transfer.objects.iter().map(|object| object.barred).collect::<Vec<_>>()
    };
    assert_eq!(
        barred(NOW.0),
        [None, None, Some(TransferDenial::AboveCeiling { tlp: Tlp::Amber, ceiling: Tlp::Green })]
    );
    assert_eq!(barred(NOW.0 + YEAR + 15 * 86_400)[0], Some(TransferDenial::RosterExpired));
    assert_eq!(barred(NOW.0 + 2 * YEAR), [Some(TransferDenial::Ended); 3]);
}

#[test]
fn a_key_file_survives_another_system_and_its_fingerprint_covers_the_receiver() {
    let key = South::of(&North::new(PartnerLinkKind::AirGap)).key.public_key();
    let text = key.to_text();
    assert_eq!(ReceiverKey::parse(&text.replace('\n', "\r\n")), Ok(key.clone()));
    let (head, tail) = text.split_at(998);
    assert_eq!(ReceiverKey::parse(&format!("\u{feff}{head}\r\n{tail}\r\n")), Ok(key.clone()));
    assert_eq!(ReceiverKey::parse(&text[..text.len() - 5]), Err(KeyFileError::Line("key")));
    assert_eq!(ReceiverKey::parse(&text.replace("hub ", "hub 0")), Err(KeyFileError::Line("hub")));
    assert_eq!(ReceiverKey::parse(&text.repeat(2)), Err(KeyFileError::TooLarge));
    assert_eq!(ReceiverKey::parse(""), Err(KeyFileError::Line("cresset-transfer-key/1")));
    let moved = ReceiverKey { receiver: ReceivingHub { hub: HubId([9; 16]), ..SOUTH }, ..key.clone() };
    assert_ne!(moved.fingerprint(), key.fingerprint());

    let name = file_name(&HubId([1; 16]), &SOUTH, 412);
    assert_eq!(name, "01010101-51515151-000000000412.transfer");
    assert!(
        is_importable_file_name(&name) && !is_importable_file_name(&partial_file_name(&HubId([1; 16]), &SOUTH, 412))
    );
}
