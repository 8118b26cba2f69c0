use cresset_protocol::ids::{ConsortiumId, ObjectRoot, ObjectVersion};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;

use super::fixture::*;
use crate::limits::ORIGIN_PROOF_BYTES_MAX;
use crate::{DraftError, OriginError, OriginProof, PartnerLinkKind, TransferDenial, TransferDraft, TransferredObject};

/// The sender's own object 1 and the member's object 2, as they arrive.
fn arrived() -> (North, Vec<TransferredObject>) {
    let (mut north, mut south) = linked(PartnerLinkKind::Bridge);
    let mut draft = TransferDraft::default();
    let origin = north.publish(&share(2, Tlp::Green));
    draft.add_object(share(1, Tlp::Green), vec![1], None).unwrap();
    draft.add_object(share(2, Tlp::Green), vec![2], Some(origin)).unwrap();
    let objects = south.import(&north.send(draft, &south.key)).unwrap().objects;
    (north, objects)
}

fn republished(object: &TransferredObject) -> PublishShare {
    PublishShare::from_bytes(&object.origin_proof().attach(object.share.clone()).unwrap().to_bytes()).unwrap()
}

#[test]
fn a_third_hub_verifies_the_origin_of_exactly_this_object() {
    let (north, objects) = arrived();
    assert_eq!([objects[0].origin.sent_to, objects[1].origin.sent_to], [Some(SOUTH), None]);
    let changes: [fn(&mut PublishShare); 5] = [
        |share| share.uuid = uuid(9),
        |share| share.version = ObjectVersion(1),
        |share| share.object_root = ObjectRoot([9; 32]),
        |share| share.padded_count *= 2,
        |share| share.media_type.push('x'),
    ];
    for object in &objects {
        let share = republished(object);
        let proof = OriginProof::from_share(&share).unwrap().unwrap();
        assert_eq!(proof.verify(&share, &north.chain, &KeyedHashes).as_ref(), Ok(&object.origin));
        assert_eq!(share.parents, Some(vec![object.origin.leaf]));
        for change in changes {
            let mut other = share.clone();
            change(&mut other);
            assert_eq!(proof.verify(&other, &north.chain, &KeyedHashes), Err(OriginError::OtherObject));
        }
        let stranger = OriginProof { consortium: ConsortiumId([9; 32]), ..proof.clone() };
        assert!(matches!(stranger.verify(&share, &north.chain, &KeyedHashes), Err(OriginError::Consortium(_))));
    }
}

#[test]
fn no_byte_of_a_proof_can_change() {
    let (north, objects) = arrived();
    for object in &objects {
        let mut bytes = object.origin_proof().to_bytes();
        for at in (0..bytes.len()).step_by(7) {
            bytes[at] ^= 1;
            let origin =
                OriginProof::decode(&bytes).and_then(|proof| proof.verify(&object.share, &north.chain, &KeyedHashes));
            assert!(origin.is_err(), "byte {at}");
            bytes[at] ^= 1;
        }
    }
}

#[test]
fn a_proof_shows_no_other_item_of_its_record() {
    let (_, objects) = arrived();
    let proof = objects[0].origin_proof().to_bytes();
    assert!(holds(&proof, uuid(1).as_bytes()));
    assert!(!holds(&proof, uuid(2).as_bytes()) && !holds(&proof, objects[1].share.object_root.as_bytes()));
}

#[test]
fn an_imported_object_goes_on_over_an_air_gap_and_not_over_a_bridge() {
    let (first, objects) = arrived();
    let imported = republished(&objects[0]);
    for (link, barred) in [(PartnerLinkKind::AirGap, None), (PartnerLinkKind::Bridge, Some(TransferDenial::SecondHop))]
    {
        let (mut north, mut south) = linked(link);
        let mut draft = TransferDraft::default();
        let origin = north.publish(&imported);
        draft.add_object(imported.clone(), vec![1], Some(origin)).unwrap();
        let object = south.import(&north.send(draft, &south.key)).unwrap().objects.remove(0);
        // The importer is the origin that can be verified here.
        assert_eq!((object.origin.hub, object.origin.imported_from), (north.member.entry.id, Some(first.id())));
        assert_eq!((object.barred, &object.share), (barred, &share(1, Tlp::Green)));
        assert!(object.origin_proof().to_bytes().len() <= ORIGIN_PROOF_BYTES_MAX);

        let twice = republished(&object);
        let refused = TransferDraft::default().add_object(twice.clone(), vec![1], Some(north.publish(&twice)));
        assert!(matches!(refused, Err(DraftError::Object)));
    }
}
