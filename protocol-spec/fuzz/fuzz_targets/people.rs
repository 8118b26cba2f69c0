#![no_main]

mod seeds;

use cresset_protocol::ids::{ConsortiumId, Country, HubId, UnixSeconds};
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate, MANDATE};
use cresset_protocol::membership::contacts::{Contact, ContactCard, ContactDirectory, SealedContactDirectory};
use cresset_protocol::membership::enrolment::VettingEvidence;
use cresset_protocol::membership::roster::AssociateRole;
use libfuzzer_sys::fuzz_target;

const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);
const NOW: UnixSeconds = UnixSeconds(1_790_000_000);

fuzz_target!(init: seeds::write("people", &build_seeds()), |data: &[u8]| {
    let _ = CheckedAssociate::read(data, &CONSORTIUM, NOW);
    let _ = SealedContactDirectory::from_bytes(data);
    let _ = ContactDirectory::from_bytes(data);
    if let Ok(card) = ContactCard::from_bytes(data) {
        assert_eq!(ContactCard::from_bytes(&card.to_bytes()), Ok(card));
    }
});

fn build_seeds() -> Vec<Vec<u8>> {
    let contact = Contact {
        role: "duty-officer".to_owned(),
        name: "Duty desk".to_owned(),
        phones: vec!["+43123456789".to_owned()],
        emails: vec!["duty@cert.example".to_owned()],
        hours: "24/7".to_owned(),
        languages: vec!["de".to_owned()],
    };
    let card = ContactCard { confirmed: NOW, contacts: vec![contact] };
    let request = AssociateRequest {
        consortium: CONSORTIUM,
        name: "court".to_owned(),
        role: AssociateRole::Auditor,
        jurisdiction: Country::parse("LU").expect("a country"),
        encryption: [2; 1665].into(),
        created: NOW,
        evidence: vec![VettingEvidence { kind: MANDATE.to_owned(), digest: [3; 32] }],
    };
    card.check().expect("the seed is valid");
    CheckedAssociate::read(&request.to_bytes(), &CONSORTIUM, NOW).expect("the seed is valid");

    let directory = ContactDirectory { cards: vec![(HubId([4; 16]), card.clone())] };
    vec![card.to_bytes(), directory.to_bytes(), request.to_bytes()]
}
