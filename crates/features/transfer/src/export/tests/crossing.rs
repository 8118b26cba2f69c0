//! Tests of which data is transferred and which is withheld.

use cresset_hub::access::{CarriedMarkings, DefaultPap, Exit, OutputTarget};
use cresset_hub::imports::{ImportOutcome, ImportSource};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::breach_fixture::{impose_quarantine, lift_quarantine};
use cresset_hub::startup::fixture::replicate;
use cresset_hub::text::format_utc_time;
use cresset_interop::misp::MispFormat;
use cresset_interop::{Format, Formats, Loss, ParseError, ParsedObject, RebuildError, TransferScope};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::LeafIndex;
use cresset_protocol::object::schema::{MispSchema, Schema};
use cresset_protocol::object::view::VerifiedView;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_air_gap_gets_all_but_red_and_no_seed_of_what_is_cut() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    let mixed = [
        domain("open.example", &[]),
        domain("strict.example", &["tlp:amber+strict"]),
        domain("harmed.example", &[VICTIM]),
        domain("red-canary.example", &["tlp:red"]),
    ];
    fixture.publish(1, &[GREEN], &mixed).await;
    fixture.publish(2, &["tlp:red"], &[domain("second-canary.example", &[])]).await;
    fixture.publish(3, &[GREEN], &[domain("whole.example", &[])]).await;
    let job = fixture.job();
    let files = fixture.run(&job);
    assert_eq!((objects(&files), files[0].number), (vec![1, 3], 1));
    assert!(["open.example", "strict.example", "harmed.example"].iter().all(|value| shows(&files, value)));
    assert!(!fixture.far.has_seen("canary") && !fixture.far.has_seen(uuid(2)));

    for object in files.iter().flat_map(|file| &file.objects) {
        let is_cut = object.share.uuid == uuid(1);
        assert_eq!(view::verify(&object.view, &object.share).unwrap().is_full(), !is_cut);
        assert_eq!(object.share.marking.tlp, if is_cut { Tlp::AmberStrict } else { Tlp::Green });
        assert_eq!(object.origin.sent_to, Some(RECEIVER));
    }
    let catalog = &fixture.hub.hub.services.catalog;
    let whole = catalog.open(&catalog.current_version(&uuid(1)).unwrap().live().unwrap().object).unwrap().unwrap();
    assert!(!fixture.far.has_seen(whole.native_digest().unwrap()));
    assert_eq!((job.status().objects, job.status().ceiling.as_deref()), (2, Some("TLP:AMBER+STRICT")));
    assert!(fixture.run(&job).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bridge_keeps_back_each_class_that_never_crosses() {
    let mut fixture = Fixture::bridge(Tlp::Green).await;
    let mut own_organisation = domain("canary-own.example", &[]);
    own_organisation["distribution"] = "0".into();
    let mixed = [
        domain("open.example", &[]),
        domain("canary-amber.example", &[AMBER]),
        domain("canary-victim.example", &[VICTIM]),
        domain("canary-bystander.example", &[r#"cresset:identifier="bystander""#]),
        own_organisation,
    ];
    fixture.publish(1, &[GREEN], &mixed).await;
    let kept = [r#"cresset:information="telemetry""#, r#"cresset:information="victim-notification""#, "tlp:ex:chr"];
    fixture.publish(2, &[AMBER], &[domain("canary-2.example", &[])]).await;
    for (number, tag) in (3..).zip(kept) {
        fixture.publish(number, &[GREEN, tag], &[domain(&format!("canary-{number}.example"), &[])]).await;
    }
    let event = json!({ "Event": {
        "uuid": uuid(6).hyphenated(), "timestamp": version(0).to_string(), "info": "For one hub", "distribution": "3",
        "Tag": tag_list(&[GREEN]), "Attribute": [domain("canary-only.example", &[])],
    }});
    let only = PublishQuery { to: Some("LU".into()), only: true, hold_s: Some(0), ..PublishQuery::default() };
    fixture.hub.publish_with(event.to_string(), only).await.unwrap();

    let job = fixture.job();
    let files = fixture.run(&job);
    assert_eq!(objects(&files), [1]);
    assert!(shows(&files, "open.example") && !fixture.far.has_seen("canary"));
    assert!((2..=6).all(|number| !fixture.far.has_seen(uuid(number))));
    assert_eq!(job.status().partner.as_deref(), Some("north"));

    // The account itself may export all of them.
    let context = &fixture.hub.context;
    let request = Arc::new(());
    let principal = context.accounts.snapshot().all().next().unwrap().principal();
    let reader = context.access.reader(
        principal,
        OutputTarget::for_third_party(Exit::Account, ExportSurface::Feed, CarriedMarkings::All),
        Arc::downgrade(&request),
    );
    assert!((2..=6).all(|number| reader.get(&uuid(number)).unwrap().is_some()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bridges_own_amber_stays_under_any_ceiling() {
    let mut fixture = Fixture::bridge(Tlp::Amber).await;
    fixture.publish(1, &[GREEN], &[domain("open.example", &[]), domain("canary.example", &[AMBER])]).await;
    let files = fixture.run(&fixture.job());
    assert!(shows(&files, "open.example") && !fixture.far.has_seen("canary"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_crosses_a_bridge_when_its_embargo_ends() {
    let mut fixture = Fixture::bridge(Tlp::Green).await;
    let embargo = format!("cresset:not-before=\"{}\"", format_utc_time(fixture.log().now().0 + 100));
    fixture.publish(1, &[GREEN], &[domain("open.example", &[]), domain("later.example", &[&embargo])]).await;
    let job = fixture.job();
    assert!(shows(&fixture.run(&job), "open.example") && !fixture.far.has_seen("later.example"));
    fixture.hub.hub.pass(100);
    let files = fixture.run(&job);
    assert!(shows(&files, "later.example") && withdrawals(&files).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bridge_has_no_air_gap_and_does_not_become_one() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    fixture.far.link = PartnerLinkKind::Bridge;
    fixture.set_roster(true, None);
    fixture.publish(1, &[GREEN], &[domain("open.example", &[])]).await;
    let job = fixture.job();
    assert!(settle(&job).unwrap_err().to_string().contains("lists no partner `north`"));
    assert!(fixture.far.paths().is_empty());

    fixture.set_roster(true, Some(Tlp::Green));
    assert_eq!(objects(&fixture.run(&job)), [1]);

    fixture.set_roster(false, None);
    fixture.publish(2, &[GREEN], &[domain("other.example", &[])]).await;
    settle(&job).unwrap();
    let status = job.status();
    assert!(status.paused.unwrap().contains("lists no partner") && status.target.error.is_some());
    assert_eq!((status.sent, status.ceiling), (1, None));
}

/// Starts LU, and gives it the objects of AT without AT's log.
async fn peer(fixture: &Fixture, formats: Formats) -> (HubServices, ExportJob) {
    let peer = fixture.hub.hub.start_peer("LU", formats).await;
    block_in_place(|| replicate(&fixture.hub.hub.services, &peer));
    let context = GatewayContext::new(&peer, fixture.hub.context.accounts.clone(), DefaultPap::default());
    let job = fixture.far.job(&context, &peer.log);
    (peer, job)
}

fn mirror(from: &LocalLog, to: &LocalLog) {
    let head = from.store().logs.head(&from.id).unwrap().unwrap();
    let entries = from.store().logs.entries(&from.id, 0..head.head.size.0).unwrap();
    to.store().logs.commit_mirror(&from.id, LeafIndex(0), &entries, Some(&head), &[]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_received_view_is_cut_again_and_crosses_once_its_origin_can_be_proven() {
    let mut fixture = Fixture::start(AccountKind::Constituent).await;
    let mixed = [
        domain("canary-victim.example", &[VICTIM]),
        domain("canary-amber.example", &[AMBER]),
        domain("open.example", &[]),
    ];
    fixture.publish(1, &[GREEN], &mixed).await;
    let (peer, job) = peer(&fixture, Formats::default()).await;
    assert!(objects(&fixture.run(&job)).is_empty());

    mirror(fixture.log(), &peer.log);
    fixture.hub.hub.pass(1);
    let files = fixture.run(&job);
    assert_eq!(objects(&files), [1]);
    assert!(shows(&files, "open.example") && !fixture.far.has_seen("canary"));
    let object = &files[0].objects[0];
    assert_eq!((object.origin.hub, files[0].sender.hub), (fixture.log().me, peer.log.me));
    assert_eq!((object.share.marking.tlp, object.origin.sent_to), (Tlp::Green, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_the_sender_has_erased_is_in_no_file_and_the_rest_crosses() {
    let mut fixture = Fixture::start(AccountKind::Constituent).await;
    let (peer, job) = peer(&fixture, Formats::default()).await;
    let request = serde_json::from_value(json!({ "value": "canary.example", "reason": "request 7" })).unwrap();
    block_in_place(|| peer.subjects.erase_or_correct_value(&request, 1_001)).unwrap();
    for number in 1..=5 {
        let kept = domain(&format!("kept-{number}.example"), &[]);
        fixture.publish(number, &[GREEN], &[domain("canary.example", &[]), kept]).await;
    }
    mirror(fixture.log(), &peer.log);
    block_in_place(|| replicate(&fixture.hub.hub.services, &peer));
    let files = fixture.run(&job);
    assert!((1..=5).all(|number| shows(&files, &format!("kept-{number}.example"))));
    assert!(!fixture.far.has_seen("canary") && withdrawals(&files).is_empty());
}

/// A MISP format implementation without transfer support.
struct Unscoped;

impl Format for Unscoped {
    fn media_type(&self) -> &'static str {
        MISP_MEDIA_TYPE
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        MispFormat.parse_all(native)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        MispFormat.rebuild(view)
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        MispFormat.losses(view)
    }

    fn schema(&self) -> &dyn Schema {
        &MispSchema
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_format_crosses_only_as_far_as_it_says() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    fixture.publish(1, &[GREEN], &[domain("canary.example", &[])]).await;
    let (peer, job) = peer(&fixture, Formats::default().with(Unscoped)).await;
    mirror(fixture.log(), &peer.log);
    assert!(peer.catalog.current_version(&uuid(1)).unwrap().live().is_some());
    assert!(objects(&fixture.run(&job)).is_empty());

    let formats = Formats::default();
    let scope = |name| formats.get(&format!("application/vnd.cresset.{name}+json")).unwrap().transfer_scope();
    assert_eq!(["match", "attachment"].map(scope), [TransferScope::Nowhere; 2]);
    assert_eq!(["sightings", "message"].map(scope), [TransferScope::AirGaps; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_came_by_transfer_crosses_an_air_gap_but_no_bridge() {
    let mut origin = Fixture::start(AccountKind::Organisation).await;
    origin.publish(1, &[GREEN], &[domain("abroad.example", &[])]).await;
    let job = origin.job();
    let file = origin.run(&job).remove(0);

    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    let partner = partner(origin.log().consortium, fixture.log().me, PartnerLinkKind::AirGap);
    let source = ImportSource { partner: &partner, chain: &file.chain, sender: file.sender.hub, amber_to: None };
    let outcomes = block_in_place(|| fixture.hub.hub.services.imports.import(&source, file.objects)).unwrap();
    assert_eq!(outcomes, [ImportOutcome::Published]);
    fixture.publish(2, &[GREEN], &[domain("own.example", &[])]).await;
    let job = fixture.job();
    assert_eq!(objects(&fixture.run(&job)), [1, 2]);

    fixture.far.link = PartnerLinkKind::Bridge;
    fixture.set_roster(true, Some(Tlp::Green));
    job.schedule_resend(1).unwrap();
    let files = fixture.run(&job);
    assert_eq!((objects(&files), withdrawals(&files)), (vec![2], vec![withdrawal(1, Class::Error)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_and_a_redacted_seed_tree_cross() {
    let mut fixture = Fixture::start(AccountKind::Organisation).await;
    fixture.publish(1, &[GREEN], &[domain("open.example", &[]), domain("canary.example", &["tlp:red"])]).await;
    fixture.publish(2, &[GREEN], &[domain("whole.example", &[])]).await;
    let job = ExportJob::new(&fixture.hub.context, fixture.log(), &fixture.far.config(), &[]);
    let files = fixture.run(&job);
    assert_eq!(objects(&files), [1, 2]);
    assert!(shows(&files, "open.example") && shows(&files, "whole.example") && !fixture.far.has_seen("canary"));

    let old = ExportConfig { wire_version: std::num::NonZeroU16::new(2), ..fixture.far.config() };
    assert!(old.validate_and_read_key(&[]).unwrap_err().message.contains("bring the receiver to 0.5.0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_in_quarantine_is_withdrawn_from_the_receiver_and_sent_again_afterwards() {
    let mut fixture = Fixture::start(AccountKind::Constituent).await;
    fixture.publish(1, &[GREEN], &[domain("planted.example", &[])]).await;
    let (peer, job) = peer(&fixture, Formats::default()).await;
    mirror(fixture.log(), &peer.log);
    assert_eq!(objects(&fixture.run(&job)), [1]);

    impose_quarantine(&peer, &fixture.log().me, peer.log.now());
    assert_eq!(withdrawals(&fixture.run(&job)), [withdrawal(1, Class::Error)]);

    lift_quarantine(&peer, &fixture.log().me);
    assert_eq!(objects(&fixture.run(&job)), [1]);
}
