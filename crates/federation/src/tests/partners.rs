use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, GroupId, HubId};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};

use super::fixture::*;
use crate::{Partner, PartnerLinkKind, Partners, PartnersError, TransferDenial};

fn entry(name: &str, number: u8) -> Partner {
    partner(name, ConsortiumId([number; 32]), HubId([1; 16]))
}

#[test]
fn partners_extend_a_body_that_reads_as_before() {
    let mut north = North::new(PartnerLinkKind::Bridge);
    let body = north.chain.draft();
    north.accept_partners(&body, vec![entry("west", 1), entry("south", 2)]);
    let roster = north.chain.current();
    assert_eq!(*roster.body(), body);
    assert_eq!(Partners::from_chain(&north.chain).unwrap().all(), [entry("south", 2), entry("west", 1)]);
    assert_eq!(Partners::default().replace_in_roster_body(&roster.signed().body), Ok(codec::encode(&body)));

    let entry_for = |name, hub| Partners::find_usable_entry(&north.chain, name, &HubId([hub; 16]));
    assert_eq!(entry_for("west", 1), Ok(entry("west", 1)));
    assert!(matches!(entry_for("west", 2), Err(PartnersError::OtherHub { .. })));
    assert_eq!(entry_for("east", 1), Err(PartnersError::Unknown("east".into())));
    let gap = Partner { link: PartnerLinkKind::AirGap, ..entry("west", 1) };
    assert!(matches!(gap.check(&body), Err(PartnersError::Role { .. })));
    assert_eq!(Partner { hub: north.member.entry.id, ..gap }.check(&body), Ok(()));
}

#[test]
fn a_malformed_list_leaves_the_roster_valid_and_without_partners() {
    let strict = Partner { ceiling: Tlp::AmberStrict, ..entry("west", 1) };
    let red = Partner { ceiling: Tlp::Red, link: PartnerLinkKind::AirGap, ..entry("west", 1) };
    let cases = [
        (codec::encode(&"text"), "cannot be read"),
        (codec::encode(&vec![entry("West", 1)]), "invalid partner name"),
        (codec::encode(&vec![entry("west", 1), entry("east", 2)]), "unique and sorted"),
        (codec::encode(&vec![entry("east", 1), entry("west", 1)]), "twice"),
        (codec::encode(&vec![strict]), "above TLP:AMBER,"),
        (codec::encode(&vec![red]), "above TLP:AMBER+STRICT"),
        (codec::encode(&vec![entry("west", 1); 65]), "65 partners"),
    ];
    let mut north = North::new(PartnerLinkKind::Bridge);
    for (value, reason) in cases {
        let body = north.chain.draft();
        let mut bytes = [codec::encode(&body), codec::encode(&1000u64), value].concat();
        // One more entry in the head of the map.
        bytes[0] += 1;
        north.accept(&body, bytes);
        let error = Partners::from_chain(&north.chain).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn disputed_twins_leave_only_what_all_agree_on() {
    let mut north = North::new(PartnerLinkKind::Bridge);
    north.accept_partners(&north.chain.draft(), vec![entry("east", 1), entry("south", 2), entry("west", 3)]);
    let body = north.chain.draft();
    let narrowed = Partner { ceiling: Tlp::Clear, ..entry("south", 2) };
    north.accept_partners(&body, vec![entry("east", 1), narrowed, entry("west", 3), entry("new", 4)]);
    north.accept_partners(&body, vec![entry("east", 1), entry("south", 2), entry("new", 4)]);
    assert!(north.chain.is_disputed());
    assert_eq!(Partners::from_chain(&north.chain).unwrap().all(), [entry("east", 1)]);
}

#[test]
fn ids_of_groups_cross_an_air_gap_only() {
    let mut handling = HandlingRules::new(Tlp::Amber);
    handling.groups = Some([GroupId([1; 16])].into());
    let marking = Marking::stated(handling).unwrap();
    assert_eq!(entry("west", 1).denial_reason(&marking, NOW), Some(TransferDenial::NamesMembers));
    assert_eq!(Partner { link: PartnerLinkKind::AirGap, ..entry("west", 1) }.denial_reason(&marking, NOW), None);
}
