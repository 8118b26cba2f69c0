//! Tests for the encoding and limits of contacts.

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::membership::contacts::{Contact, ContactCard, ContactDirectory, ContactError};

fn contact() -> Contact {
    Contact {
        role: "duty-officer".to_owned(),
        name: "Duty desk".to_owned(),
        phones: vec!["+43 1 (0) 555-0100".to_owned()],
        emails: vec!["duty@at.hub.example".to_owned()],
        hours: "24/7".to_owned(),
        languages: vec!["de".to_owned(), "en".to_owned()],
    }
}

fn card(contacts: Vec<Contact>) -> ContactCard {
    ContactCard { confirmed: UnixSeconds(1_790_000_000), contacts }
}

#[test]
fn a_card_comes_back_and_shows_nobody() {
    let good = card(vec![contact()]);
    assert_eq!(ContactCard::from_bytes(&good.to_bytes()), Ok(good.clone()));
    assert_eq!(ContactCard::from_bytes(&card(Vec::new()).to_bytes()), Ok(card(Vec::new())));
    let shown = format!("{good:?}");
    assert!(!shown.contains("desk") && !shown.contains("555") && !shown.contains('@'), "{shown}");
}

#[test]
fn every_wrong_contact_is_refused_without_its_text() {
    let check = |change: &dyn Fn(&mut Contact), expected: ContactError| {
        let mut wrong = contact();
        change(&mut wrong);
        assert_eq!(ContactCard::from_bytes(&card(vec![wrong]).to_bytes()), Err(expected));
    };
    let malformed = ContactError::Malformed;
    check(&|contact| contact.role = "Duty officer".to_owned(), malformed("role"));
    check(&|contact| contact.name = "\u{1b}[2J".to_owned(), malformed("name"));
    check(&|contact| contact.hours = String::new(), malformed("hours"));
    for phone in ["0043 1 555", "+43", "+43 1 555 ext 7", "+1234567890123456", "+43\n1555"] {
        check(&|contact| contact.phones = vec![phone.to_owned()], malformed("telephone number"));
    }
    for email in ["duty", "@example", "duty@", "a@b@c", "a b@c"] {
        check(&|contact| contact.emails = vec![email.to_owned()], malformed("e-mail address"));
    }
    check(&|contact| contact.languages = vec!["German".to_owned()], malformed("language"));
    check(&|contact| contact.phones = vec![contact.phones[0].clone(); 9], malformed("list (too many entries)"));
    let alone = |contact: &mut Contact| (contact.phones, contact.emails) = (Vec::new(), Vec::new());
    check(&alone, ContactError::Unreachable);
    let many = card(vec![contact(); 33]).to_bytes();
    assert_eq!(ContactCard::from_bytes(&many), Err(ContactError::TooMany(33)));
}

#[test]
fn a_directory_lists_each_hub_once() {
    let entry = |hub: u8| (HubId([hub; 16]), card(vec![contact()]));
    let good = ContactDirectory { cards: vec![entry(1), entry(2)] };
    assert_eq!(ContactDirectory::from_bytes(&good.to_bytes()), Ok(good));
    for wrong in [vec![entry(2), entry(1)], vec![entry(1), entry(1)]] {
        let bytes = ContactDirectory { cards: wrong }.to_bytes();
        assert_eq!(ContactDirectory::from_bytes(&bytes), Err(ContactError::Order));
    }
}
