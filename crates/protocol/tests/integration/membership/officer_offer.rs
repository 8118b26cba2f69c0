//! Tests for an officer's offer of keys.

use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::ENROLMENT_SECONDS_MAX;
use cresset_protocol::membership::officer_offer::{OfferBody, OfferError, OfficerOffer};

use super::fixtures::*;

#[test]
fn every_wrong_offer_is_refused() {
    let consortium = ConsortiumId([1; 32]);
    let offer = |change: &dyn Fn(&mut OfferBody)| {
        let mut body = OfferBody { consortium, officer: officer("officer-4"), created: NOW };
        change(&mut body);
        let signatures = officer_signatures("officer-4", &body.signing_bytes());
        OfficerOffer::from_bytes(&body.sign_with(signatures).to_bytes()).unwrap()
    };
    let check = |change: &dyn Fn(&mut OfferBody), expected: OfferError| {
        assert_eq!(offer(change).check(&consortium, NOW, &FakeVerifier), Err(expected));
    };
    assert!(offer(&|_| {}).check(&consortium, NOW, &FakeVerifier).is_ok());
    let found = ConsortiumId([2; 32]);
    check(&|body| body.consortium = found, OfferError::Consortium { expected: consortium, found });
    check(&|body| body.officer.role = "Jo Doe".to_owned(), OfferError::Role("Jo Doe".to_owned()));
    check(&|body| body.created.0 += 301, OfferError::Age);
    check(&|body| body.created.0 -= ENROLMENT_SECONDS_MAX, OfferError::Age);
    let stolen = |body: &mut OfferBody| body.officer = officer(OFFICERS[0]);
    check(&stolen, OfferError::Possession(OFFICERS[0].to_owned()));
    let mut half = offer(&|_| {});
    half.signatures.ml_dsa_87 = offer(&|body| body.created.0 += 1).signatures.ml_dsa_87;
    let refused = half.check(&consortium, NOW, &FakeVerifier);
    assert_eq!(refused, Err(OfferError::Possession("officer-4".to_owned())));
}
