//! Associates: joining the roster, access rights, and rejection of invalid files.

use std::fs;

use cresset_crypto::{EncryptionKeyPair, hpke_seal};
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::associate::{AssociateRequest, AssociateRole};
use cresset_protocol::membership::contacts::{Contact, ContactCard, ContactDirectory, SealedContactDirectory};
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::suite::Suite;

use crate::support::{Consortium, now};

fn contains(text: &str, expected: &[&str]) {
    for part in expected {
        assert!(text.contains(part), "`{part}` is not in {text}");
    }
}

/// Three hubs, and a request of `court` to join as an auditor.
fn with_request() -> Consortium {
    let consortium = Consortium::found();
    let requests = ["AT", "EE", "LU"].map(|country| {
        consortium.request(country);
        consortium.approve(country)
    });
    consortium.next(&requests.join(" "));
    request(&consortium, "court", "auditor");
    consortium
}

fn request(consortium: &Consortium, name: &str, role: &str) {
    consortium.write_config(name);
    let config = fs::read_to_string(consortium.path(&format!("{name}/config.toml"))).unwrap();
    fs::write(consortium.path(&format!("{name}/config.toml")), format!("role = \"{name}\"\n{config}")).unwrap();
    fs::write(consortium.path("mandate.pdf"), b"mandate").unwrap();
    let request = format!(
        "associate request --member {name}/config.toml --role {role} --jurisdiction eu --evidence mandate.pdf \
         --consortium public/consortium.id -o {name}.request"
    );
    contains(&consortium.run(&request, 0), &[&format!("`{name}` to join without a hub, as {role}")]);
}

#[test]
fn an_auditor_joins_without_a_log_and_leaves() {
    let consortium = with_request();
    let review = consortium.on_chain("review court.request --evidence mandate.pdf", 0);
    contains(&review, &["LOOK will be able to read", "the private records of every hub", "ok   mandate"]);
    let judged = consortium.on_chain("inspect court.request", 0);
    contains(
        &judged,
        &["may read        the private records of every hub", "Verdict: name and key are not yet in roster version 1"],
    );

    let approved = consortium.approve("court");
    let one = "roster next --request court.request --approval court.approval-1 -o x";
    contains(&consortium.on_chain(one, 9), &["1 officers have approved, 2 are needed"]);
    consortium.on_chain(&format!("roster next {approved} -o next.body"), 0);
    contains(&consortium.sign(1, 0), &["+ associate court", "may read: the private records of every hub"]);
    consortium.sign(2, 0);
    consortium.on_chain("roster assemble next.body --signature sig-1 --signature sig-2 -o public/roster.cbor", 0);
    contains(&consortium.run("roster show public/roster.cbor", 0), &["hubs           3", "EU auditor   court"]);
    contains(&consortium.run("roster history public/roster.cbor", 0), &["+ associate court"]);
    contains(&consortium.run("--json roster show public/roster.cbor", 0), &["\"role\": \"auditor\""]);
    // Single use.
    let again = consortium.on_chain("approve court.request --officer officer-1/config.toml -o x", 9);
    contains(&again, &["encryption key occurs twice"]);

    contains(&consortium.on_chain("roster next --remove-associate agency -o x", 5), &["no associate `agency`"]);
    contains(&consortium.on_chain("roster next --remove-associate court -o x", 0), &["- associate court"]);
}

#[test]
fn a_coordinator_opens_the_contacts_that_a_hub_copied_for_it() {
    let consortium = with_request();
    request(&consortium, "office", "coordinator");
    let approved = consortium.approve("office");
    consortium.next(&approved);
    let roster = consortium.on_chain("inspect office.request", 9);
    contains(&roster, &["encryption key occurs twice"]);

    let body: AssociateRequest =
        AssociateRequest::from_bytes(&fs::read(consortium.path("office.request")).unwrap()).unwrap();
    let contact = Contact {
        role: "duty-officer".to_owned(),
        name: "Duty desk".to_owned(),
        phones: vec!["+43 1 555 0100".to_owned()],
        emails: Vec::new(),
        hours: "24/7".to_owned(),
        languages: vec!["de".to_owned()],
    };
    let from = HubId([1; 16]);
    let directory = ContactDirectory { cards: vec![(from, ContactCard { confirmed: now(), contacts: vec![contact] })] };
    let copy = |to: &str, consortium: &ConsortiumId, key| {
        let info = SealedContactDirectory::info(Suite::Hybrid2026, consortium, &from, to);
        let sealed = hpke_seal(key, &info, &[], &directory.to_bytes()).unwrap();
        SealedContactDirectory { consortium: *consortium, from, to: to.to_owned(), sealed }.to_bytes()
    };
    let open = |bytes: &[u8], code: i32| {
        fs::write(consortium.path("contacts.copy"), bytes).unwrap();
        consortium.on_chain("associate open contacts.copy --member office/config.toml", code)
    };
    let good = copy("office", &consortium.id(), &body.encryption);
    contains(&open(&good, 0), &["duty-officer  Duty desk  24/7  de  +43 1 555 0100"]);
    contains(
        &consortium.on_chain("inspect contacts.copy", 0),
        &["encrypted to `office`", "for the coordinator `office`"],
    );

    let stranger = EncryptionKeyPair::generate().unwrap();
    open(&copy("office", &consortium.id(), stranger.public()), 9);
    open(&copy("office", &ConsortiumId([1; 32]), &body.encryption), 9);
    let mut flipped = good.clone();
    *flipped.last_mut().unwrap() ^= 1;
    open(&flipped, 9);
    open(&good[..good.len() - 1], 9);
    open(&[good.as_slice(), &[0]].concat(), 9);
}

#[test]
fn hostile_requests_and_rosters_are_refused() {
    let consortium = with_request();
    let good = AssociateRequest::from_bytes(&fs::read(consortium.path("court.request")).unwrap()).unwrap();
    let refuse = |what: &str, bytes: &[u8], reason: &str| {
        fs::write(consortium.path("hostile.request"), bytes).unwrap();
        let text = consortium.on_chain("approve hostile.request --officer officer-1/config.toml -o x", 9);
        assert!(text.contains(reason), "{what}: `{reason}` is not in {text}");
    };
    let changed = |what: &str, change: &dyn Fn(&mut AssociateRequest), reason: &str| {
        let mut request = good.clone();
        change(&mut request);
        refuse(what, &request.to_bytes(), reason);
    };
    changed(
        "foreign consortium",
        &|request| request.consortium = ConsortiumId([1; 32]),
        "request to join consortium 0101",
    );
    changed("an officer's name", &|request| request.name = "officer-1".to_owned(), "already used by an officer");
    changed("a person's name", &|request| request.name = "Jo Doe".to_owned(), "invalid associate name");
    changed("no mandate", &|request| request.evidence.clear(), "`mandate` is missing");
    changed("expired", &|request| request.created = UnixSeconds(now().0 - 14 * SECONDS_PER_DAY), "older than 14 days");
    changed("from the future", &|request| request.created = UnixSeconds(now().0 + 3_600), "dated in the future");
    let chain = fs::read(consortium.path("public/roster.cbor")).unwrap();
    let bytes = good.to_bytes();
    refuse("trailing byte", &[bytes.as_slice(), &[0]].concat(), "trailing bytes");
    refuse("cut", &bytes[..bytes.len() - 1], "truncated");
    // Set CBOR key 2, the role, to an unknown code.
    let at = bytes.windows(2).position(|pair| pair == [0x02, AssociateRole::Auditor as u8]).unwrap();
    let unknown = [&bytes[..=at], &[9], &bytes[at + 2..]].concat();
    refuse("unknown role", &unknown, "unexpected CBOR shape");

    // An approval of another request, and one officer twice.
    let approved = consortium.approve("court");
    request(&consortium, "other", "partner");
    let foreign = "roster next --request other.request --approval court.approval-1 --approval court.approval-2 -o x";
    consortium.on_chain(foreign, 9);
    let twice = "roster next --request court.request --approval court.approval-1 --approval court.approval-1 -o x";
    contains(&consortium.on_chain(twice, 9), &["1 officers have approved, 2 are needed"]);

    // The proposal's author alters what the officers approved.
    consortium.on_chain(&format!("roster next {approved} -o next.body"), 0);
    let body: RosterBody = codec::decode(&fs::read(consortium.path("next.body")).unwrap(), ROSTER_BYTES_MAX).unwrap();
    let sign = |what: &str, change: &dyn Fn(&mut RosterBody), reason: &str| {
        let mut body = body.clone();
        change(&mut body);
        fs::write(consortium.path("hostile.body"), codec::encode(&body)).unwrap();
        let text = consortium.on_chain("roster sign hostile.body --officer officer-1/config.toml --yes -o x", 9);
        assert!(text.contains(reason), "{what}: `{reason}` is not in {text}");
    };
    let stolen = |body: &mut RosterBody| body.associates[0].encryption = body.hubs[0].recovery_key.clone();
    sign("a hub's key", &stolen, "encryption key occurs twice");
    sign("an officer's name", &|body| body.associates[0].name = "officer-1".to_owned(), "occurs twice");
    let doubled = |body: &mut RosterBody| body.associates.push(body.associates[0].clone());
    sign("the same twice", &doubled, "encryption key occurs twice");
    assert_eq!(fs::read(consortium.path("public/roster.cbor")).unwrap(), chain);
    assert!(!consortium.path("x").exists(), "a refusal wrote its output");
}
