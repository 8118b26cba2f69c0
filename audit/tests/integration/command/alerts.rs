//! The times of alerts and early warnings in the report.

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::alert::{AlertShare, AlertStep};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::suite::Suite;

use super::months::{AT, ArchivesFixture, EE, LU, time};
use crate::support::{COUNTRIES, hub_id};

#[test]
fn the_report_shows_how_long_a_warning_took() {
    let mut months = ArchivesFixture::pass();
    let aware = time("2027-04-05T08:00:00Z");
    let traffic = &mut months.traffic;
    traffic.set_clocks(aware + 600);
    let alert = traffic.share(EE, &[Marking::new(Tlp::Green)], &[]).object;
    let sent = AlertShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        alert,
        warning: None,
        version: ObjectVersion(1),
        step: AlertStep::Sent,
        aware: Some(UnixSeconds(aware)),
        exercise: false,
        hub: None,
        channel: None,
    };
    let acknowledged = AlertShare { step: AlertStep::Acknowledged, hub: Some(hub_id(AT as u8)), ..sent.clone() };
    // This early warning has no RELEASE record.
    let warned = AlertShare { warning: Some(ObjectUuid([9; 16])), ..sent.clone() };
    let delivered = AlertShare { step: AlertStep::Delivered, channel: Some("<cnw>".into()), ..warned.clone() };
    let steps = [
        (EE, 630, sent),
        (AT, 725, acknowledged.clone()),
        (EE, 726, acknowledged),
        (AT, 4_000, warned),
        (AT, 4_001, delivered),
    ];
    for (hub, after, share) in steps {
        traffic.set_clocks(aware + after);
        traffic.story.record(hub, LeafKind::Private, &share.to_bytes(), &[]);
    }
    traffic.story.record(LU, LeafKind::Private, &[0xa1, 0x00, 0x18, 0x26], &[]);
    traffic.heartbeat();
    (0..4).for_each(|hub| months.write(&COUNTRIES[hub].to_lowercase(), &months.traffic.export(hub)));

    let lines = [
        "2027-04-05T08:00:00Z  awareness",
        "after 10 min 0 s: Estonia sends the alert (",
        "after 12 min 5 s: Austria acknowledges the alert",
        "after 1 h 6 min: Austria sends the early warning (its release is not in the bundle)",
        "Austria delivers the early warning to `<cnw>`",
        "1 older or unreadable alert steps",
    ];
    let text = months.run("replay ALL --verbose").expect(0, &lines).stdout;
    assert!(!text.contains("receives the acknowledgement"), "{text}");
    months.run("replay ALL --html page.html").expect(0, &[]);
    let html = std::fs::read_to_string(months.path("page.html")).unwrap();
    assert!(html.contains("12 min 5 s") && html.contains("&#60;cnw&#62;") && !html.contains("<cnw>"), "{html}");
    let json = months.run("replay ALL --json").json();
    let steps = json["alerts"]["timelines"][0]["steps"].as_array().unwrap();
    assert_eq!(
        steps.iter().map(|step| step["elapsed_s"].as_u64().unwrap()).collect::<Vec<_>>(),
        [600, 725, 4_000, 4_001]
    );
    let alone = months.run("replay ee.tar --verbose").stdout;
    assert!(
        alone.contains("after 12 min 6 s: Estonia receives the acknowledgement of the alert by Austria"),
        "{alone}"
    );
}
