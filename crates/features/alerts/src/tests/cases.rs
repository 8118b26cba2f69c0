//! Notes and joint cases. These hubs mirror neither logs nor withdrawals: `testnet/console/casework.js` covers what needs them.

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::hash::sha256;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::*;
use crate::cases::TimelineEntryKind::{Answer, Note, Object, Request};
use crate::cases::{CaseDetail, CaseFilter, CaseForm, NoteForm, PublishDraft};

impl Hub {
    /// Returns the UUID, and the countries that got something.
    async fn publish(&self, PublishDraft { document, query }: PublishDraft) -> (String, Vec<String>) {
        let query = PublishQuery { hold_s: Some(0), ..query };
        let object = self.publisher.publish(Some(1_000), document, query).await.unwrap().objects.remove(0);
        let reached = object.hubs.into_iter().filter(|hub| !hub.released.is_empty()).map(|hub| hub.country);
        let mut countries = Vec::from_iter(reached);
        countries.sort();
        (object.uuid, countries)
    }

    async fn open_case(&self, label: &str, to: &str) -> String {
        let form = CaseForm { title: "Heron".into(), label: label.into(), to: vec![to.into()], ..CaseForm::default() };
        self.publish(self.draft_case(&form).unwrap()).await.0
    }

    /// Publishes an event whose one attribute has the label `inner`.
    async fn event(&self, title: &str, [label, inner]: [&str; 2], to: &str) -> String {
        let tag = |label| json!([{ "name": format!("tlp:{label}") }]);
        let attribute = json!({ "type": "domain", "value": "lure.heron-mail.org", "Tag": tag(inner) });
        let uuid = ObjectUuid(*sha256(&[title.as_bytes()]).first_chunk().unwrap()).hyphenated();
        let document = json!({ "Event": { "uuid": uuid, "info": title, "Tag": tag(label), "Attribute": [attribute] } });
        let query = PublishQuery { to: Some(to.into()), ..PublishQuery::default() };
        self.publish(PublishDraft { document: document.to_string().into(), query }).await.0
    }

    fn drafted(&self, form: &NoteForm) -> Result<PublishDraft, AlertError> {
        self.draft_note(&self.reader(&operator()), form)
    }

    async fn add(&self, form: NoteForm) -> (String, Vec<String>) {
        self.publish(self.drafted(&form).unwrap()).await
    }

    fn read(&self, case: &str) -> Option<CaseDetail> {
        self.read_case(&self.reader(&operator()), &uuid(case)).unwrap()
    }

    fn texts(&self, case: &str) -> Vec<String> {
        self.read(case).unwrap().timeline.into_iter().map(|entry| entry.text).collect()
    }

    /// Publishes the next version of a case, for these hubs.
    async fn change_case(&self, case: &str, label: &str, to: &str) {
        let form = CaseForm { title: "Heron".into(), label: label.into(), to: vec![to.into()], ..CaseForm::default() };
        let mut draft = self.draft_case(&form).unwrap();
        let mut document: serde_json::Value = serde_json::from_slice(&draft.document).unwrap();
        document["Event"]["uuid"] = case.into();
        draft.document = document.to_string().into();
        self.publish(draft).await;
    }

    fn version(&self, id: &str) -> u64 {
        self.publisher.list_known_versions(&uuid(id)).unwrap().pop().unwrap().version().0
    }

    fn withdraw(&self, id: &str) -> bool {
        let order =
            LocalWithdrawalRequest { uuid: uuid(id), class: Class::Error, reason: "wrong".into(), by: "a test".into() };
        block_in_place(|| self.withdrawals.withdraw(&order)).is_ok()
    }
}

impl Net {
    /// Delivers what was published, and lets time pass so that the next entry is later.
    fn step(&self) {
        self.sync();
        self.gateway.hub.pass(2);
    }

    /// Does at each hub what the background task does after a change of `id`.
    fn follow(&self, id: &str) {
        self.step();
        for hub in [&self.at, &self.ee, &self.lu] {
            block_in_place(|| hub.send_entries_to_newcomers(&uuid(id))).unwrap();
        }
        self.step();
    }
}

fn uuid(text: &str) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(text).unwrap()
}

fn note(about: &str, text: &str, object: &str) -> NoteForm {
    NoteForm { about: about.into(), text: text.into(), object: object.into(), ..NoteForm::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hubs_read_one_time_line_and_each_owns_its_additions() {
    let net = Net::start().await;
    let case = net.at.open_case("amber", "EE").await;
    let event = net.ee.event("Lure", ["green"; 2], "AT").await;
    net.step();
    let (added, reached) = net.ee.add(note(&case, "Ours", &event)).await;
    assert_eq!(reached, ["AT"]);
    net.step();
    net.at.add(note(&event, "Sinkholed", "")).await;
    net.step();
    let ask =
        MessageForm { kind: "request".into(), about: case.clone(), text: "Who?".into(), ..MessageForm::default() };
    let request = net.ee.send_message(&operator(), ask).await.unwrap();
    net.step();
    let answer = MessageForm { kind: "answer".into(), about: request.id, text: "We".into(), ..MessageForm::default() };
    net.at.send_message(&operator(), answer).await.unwrap();
    net.step();
    for hub in [&net.at, &net.ee] {
        let timeline = hub.read(&case).unwrap().timeline;
        let seen = Vec::from_iter(timeline.iter().map(|entry| (entry.kind, entry.from.country.as_str(), entry.tlp)));
        let amber = Tlp::Amber;
        assert_eq!(
            seen,
            [(Object, "EE", amber), (Note, "AT", Tlp::Green), (Request, "EE", amber), (Answer, "AT", amber)]
        );
        assert_eq!(timeline[0].object.as_ref().unwrap().title, "Lure");
    }

    let change = NoteForm { replaces: added.clone(), ..note(&case, "Theirs", "") };
    assert_eq!(faulty_fields(net.at.drafted(&change)), ["replaces"]);
    assert!(!net.at.withdraw(&added));
    assert_eq!(net.ee.add(change).await.0, added);
    net.step();
    let first = net.at.read(&case).unwrap().timeline.remove(0);
    assert_eq!((first.kind, first.text.as_str(), first.changed), (Object, "Theirs", true));
    assert!(net.ee.withdraw(&added));
    assert_eq!(net.ee.texts(&case), ["Who?", "We"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_learns_nothing_of_a_case_or_an_object_that_it_does_not_hold() {
    let net = Net::start().await;
    let pair = net.at.open_case("green", "LU").await;
    let all = net.at.open_case("green", "EE,LU").await;
    let for_lu = net.at.event("Strict", ["amber"; 2], "LU").await;
    let for_ee = net.at.event("Other", ["amber"; 2], "EE").await;
    net.step();
    assert_eq!(net.lu.add(note(&pair, "Between us", "")).await.1, ["AT"]);
    assert_eq!(faulty_fields(net.at.drafted(&note(&pair, "", &for_ee))), ["object"]);
    assert_eq!(faulty_fields(net.ee.drafted(&note(&all, "", &for_lu))), ["object"]);
    // Recipients that are chosen later, as on the page of a plan, do not widen it.
    let mut draft = net.at.drafted(&note(&all, "See this", &for_lu)).unwrap();
    draft.query = PublishQuery { to: Some("EE,LU".into()), only: false, ..draft.query };
    assert_eq!(net.at.publish(draft).await.1, ["LU"]);
    net.step();
    assert_eq!((net.lu.texts(&all), net.ee.texts(&all)), (vec!["See this".to_owned()], Vec::new()));
    assert_eq!(net.ee.read(&pair), None);
    assert_eq!(net.ee.list_cases(&net.ee.reader(&operator()), &CaseFilter::default()).unwrap().cases.len(), 1);

    let get = async |kind, rights: &[TestPermission]| {
        net.gateway.get(&net.gateway.account(kind, rights), &format!("/cases/{all}")).await
    };
    let staff = get(AccountKind::Person, &[TestPermission::NeedToKnow]).await;
    assert_eq!(staff.json(), json!(net.at.read(&all)));
    assert_eq!(get(AccountKind::Constituent, &[]).await.json()["timeline"], json!([]));

    assert!(net.at.withdraw(&for_lu));
    assert!(net.at.texts(&all).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_text_is_marked_like_the_strictest_part_that_it_may_quote() {
    let net = Net::start().await;
    let case = net.at.open_case("green", "EE,LU").await;
    let event = net.at.event("Layers", ["green", "amber"], "LU").await;
    assert_eq!(net.at.add(note(&case, "", &event)).await.1, ["EE", "LU"]);
    assert_eq!(net.at.add(note(&event, "The domain is new", "")).await.1, ["LU"]);
    let notes = net.at.list_notes(&net.at.reader(&operator()), &uuid(&event)).unwrap().unwrap().notes;
    assert_eq!(Vec::from_iter(notes.iter().map(|note| note.tlp)), [Tlp::Amber]);
    let kept = net.at.event("Kept", ["green", "red"], "").await;
    let red = net.at.event("Red", ["red"; 2], "EE,LU").await;
    let amber = net.at.event("Amber", ["amber"; 2], "EE,LU").await;
    assert!(net.at.drafted(&NoteForm { label: "green".into(), ..note(&kept, "Confirmed", "") }).is_ok());
    for (form, field) in [
        (note(&kept, "May quote what no hub has", ""), "label"),
        (note(&red, "Would name its recipients", ""), "about"),
        (NoteForm { label: "red".into(), ..note(&amber, "Would name them too", "") }, "about"),
        (NoteForm { label: "green".into(), ..note(&event, "Weaker", "") }, "label"),
        (note(&event, "", ""), "text"),
        (note(&event, "\u{1b}[2J", ""), "text"),
        (note(&event, "Not a case", &case), "object"),
        (note(&notes[0].id, "On a note", ""), "about"),
        (note(&ObjectUuid([7; 16]).hyphenated(), "Absent", ""), "about"),
    ] {
        assert_eq!(faulty_fields(net.at.drafted(&form)), [field]);
    }
    assert_eq!(faulty_fields(net.at.draft_case(&CaseForm::default())), ["title", "label", "to"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_for_all_holders_does_not_name_the_request() {
    let net = Net::start().await;
    let by = operator();
    let event = net.at.event("Lure", ["clear"; 2], "LU").await;
    net.step();
    let message = |kind: &str, about: &str, label: &str| MessageForm {
        kind: kind.into(),
        about: about.into(),
        text: "It used relay.bad.example".into(),
        label: label.into(),
        all_holders: kind == "answer",
        ..MessageForm::default()
    };
    let open = net.lu.send_message(&by, message("request", &event, "")).await.unwrap();
    let strict = net.lu.send_message(&by, message("request", &event, "amber")).await.unwrap();
    net.step();
    assert_eq!(faulty_fields(net.at.send_message(&by, message("answer", &strict.id, "")).await), ["all_holders"]);
    let sent = net.at.send_message(&by, message("answer", &open.id, "")).await.unwrap();
    assert_eq!((countries(&sent.recipients), sent.warnings.len()), (vec!["EE", "LU"], 0));
    net.step();
    let answers = |hub: &Hub| {
        let thread = hub.read_thread(&hub.reader(&by), &uuid(&event)).unwrap();
        Vec::from_iter(thread.into_iter().filter(|it| it.kind == MessageKind::Answer).filter_map(|it| it.about))
    };
    assert_eq!([&net.at, &net.lu, &net.ee].map(answers), [[open.id.clone()], [open.id.clone()], [event.clone()]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_is_brought_in_gets_the_earlier_entries_that_may_go_to_it() {
    let net = Net::start().await;
    let case = net.at.open_case("amber", "EE").await;
    let open = net.at.event("Lure", ["green"; 2], "EE").await;
    let closed = net.at.event("Victims", ["amber"; 2], "EE").await;
    net.step();

    // Only the owner of a case knows its hubs without a mirrored log, so it writes every entry here.
    let mut entries = Vec::new();
    for (hub, form) in [
        (&net.at, note(&case, "Ours", "")),
        (&net.at, note(&case, "Added", &open)),
        (&net.at, note(&case, "Not shared", &closed)),
        (&net.at, NoteForm { label: "amber+strict".into(), ..note(&case, "Stricter", "") }),
        (&net.at, NoteForm { label: "red".into(), ..note(&case, "Strictest", "") }),
        (&net.at, note(&case, "Wrong", "")),
    ] {
        entries.push(hub.add(form).await.0);
        net.step();
    }
    assert!(net.at.withdraw(&entries[5]));
    let before = net.at.read(&case).unwrap().timeline;

    net.at.change_case(&case, "amber", "EE,LU").await;
    net.follow(&case);
    assert_eq!(net.lu.texts(&case), ["Ours", "Added"]);
    assert_eq!(net.at.read(&case).unwrap().timeline, before);
    assert_eq!(net.lu.read(&case).unwrap().timeline[1].at, before[1].at);
    for entry in &entries[2..] {
        assert!(net.lu.publisher.list_known_versions(&uuid(entry)).unwrap().is_empty());
    }

    // The new version causes no further one.
    let version = net.at.version(&entries[0]);
    net.follow(&entries[0]);
    net.follow(&case);
    assert_eq!(net.at.version(&entries[0]), version);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_is_not_sent_to_a_hub_that_its_author_left_out() {
    let net = Net::start().await;
    let case = net.at.open_case("green", "EE,LU").await;
    let mut draft = net.at.drafted(&note(&case, "For one", "")).unwrap();
    draft.query.to = Some("EE".into());
    let (entry, _) = net.at.publish(draft).await;
    net.follow(&entry);
    net.follow(&case);
    assert_eq!((net.ee.texts(&case).len(), net.lu.texts(&case).len()), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_background_task_sends_earlier_entries() {
    let net = Net::start().await;
    let case = net.at.open_case("amber", "EE").await;
    net.at.add(note(&case, "Ours", "")).await;
    net.step();
    net.at.access.follower("case-participants").skip_past_if_new().unwrap();
    net.at.change_case(&case, "amber", "EE,LU").await;
    net.step();

    let running = cresset_tasks::spawn(net.at.alerts.clone().run_background_tasks());
    let arrival = async {
        while net.lu.texts(&case).is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            net.sync();
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(120), arrival).await.unwrap();
    running.abort();
}
