use cresset_hub::publish::response::{
    DeliveryMethod, HeldUnit, HubRelease, PublishedView, RuleDescription, UnclearUnits, UnitLabel,
};
use cresset_hub::review::quality::{GuardedValue, ListedValue, QualityGap};

use super::*;

fn format_publish_response(answer: &PublishResponse) -> String {
    PublishText::default().format_response(answer)
}

fn unit(position: usize, label: &str, tlp: &str) -> UnitLabel {
    UnitLabel { position, label: label.into(), tlp: tlp.into() }
}

fn hub(country: &str, released: &[UnitLabel], held: &[(UnitLabel, &str)]) -> HubRelease {
    let words = |rule: &str| match rule {
        "release.red-named" => {
            "TLP:RED goes only to recipients that the publisher names, and only by direct delivery".into()
        }
        _ => "TLP:AMBER+STRICT stays within the organisation of the source".to_owned(),
    };
    HubRelease {
        country: country.into(),
        domain: format!("{}.hub.example", country.to_lowercase()),
        released: released.into(),
        held: held
            .iter()
            .map(|(unit, rule)| HeldUnit { unit: unit.clone(), rule: (*rule).into(), words: words(rule).into() })
            .collect(),
        carrier: if released.is_empty() { DeliveryMethod::Nothing } else { DeliveryMethod::Audience },
    }
}

fn answer() -> PublishResponse {
    let green: Vec<_> = (0..6).map(|position| unit(position, "attribute ip-dst", "GREEN")).collect();
    let red = (unit(6, "attribute email-src", "RED"), "release.red-named");
    let strict = (unit(7, "object file", "AMBER+STRICT"), "release.amber-strict");
    let all: Vec<_> = green.iter().cloned().chain([strict.0.clone()]).collect();
    let mut hubs = vec![hub("LU", &all, std::slice::from_ref(&red))];
    hubs.extend(["AT", "BE", "EE", "FI"].map(|country| hub(country, &green, &[red.clone(), strict.clone()])));
    hubs.push(hub("NO", &[], &[red, strict]));
    let leaf = |index| LeafPosition {
        state: LeafState::Signed,
        origin: "de.hub.example/prov/1".into(),
        index: Some(index),
        size: Some(44),
        leaf_hash: None,
    };
    let view = |recipients: &[&str], index| PublishedView {
        recipients: recipients.iter().map(|country| (*country).to_owned()).collect(),
        units: 6,
        bytes: 4_096,
        direct: false,
        leaf: leaf(index),
    };
    let object = PublishedObject {
        uuid: "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e".into(),
        version: 3,
        units: 8,
        hubs,
        queued: Vec::new(),
        views: vec![view(&["LU"], 41), view(&["AT", "BE", "EE", "FI"], 42)],
        release: Some(leaf(43)),
        refused: None,
        unclear: vec![UnclearUnits { rule: "role".into(), words: "nobody said whose it is".into(), units: vec![6] }],
        second_person: vec![RuleDescription { rule: "four-eyes".into(), words: "two people for victims".into() }],
        quality: Default::default(),
        warnings: vec!["attribute #3 has no marking of its own; it takes the event's".into()],
        overridden: None,
        not_released: None,
        earlier: Vec::new(),
        superseded_at: Vec::new(),
        affected: Vec::new(),
        inputs: None,
        feed: None,
        outcome: Outcome::Shared,
        causes: Vec::new(),
        waiting: None,
    };
    PublishResponse { objects: vec![object], plan: None, hold: None }
}

#[test]
fn each_hub_reads_what_goes_and_which_rule_held_the_rest() {
    let text = PublishText::new(Output { json: false, verbose: true }).format_response(&answer());
    assert!(text.lines().all(|line| line.chars().count() <= crate::output::COLUMNS), "{text}");
    for part in [
        "version 3  8 units",
        "6 of 8  for its audience  to  AT BE EE FI",
        "goes  #0-5  attribute ip-dst     TLP:GREEN",
        "held  #6    attribute email-src  TLP:RED           release.red-named",
        "0 of 8  nothing goes  to  NO no.hub.example",
        "TLP:RED goes only to recipients",
        "de.hub.example/prov/1 #42  signed  6      4 KiB  AT BE EE FI",
        "decision record",
        "#6  nobody said whose it is",
        "four-eyes  two people for victims",
    ] {
        assert!(text.contains(part), "no `{part}` in\n{text}");
    }
    assert_eq!(text.matches("TLP:AMBER+STRICT stays within").count(), 1, "{text}");
}

#[test]
fn the_result_and_title_come_first_without_leaves_and_units() {
    let answer = answer();
    let mut renderer = PublishText::default();
    renderer.add_title(&answer.objects[0].uuid, "Phishing\nwave");

    let text = renderer.format_response(&answer);
    assert!(text.starts_with("Released: Phishing\\u{a}wave\n  5f1c2d8e-"), "{text}");
    for part in ["For  AT BE EE FI", "6 ip-dst", "1 email-src (release.red-named)", "Nothing for  NO no.hub.example"] {
        assert!(text.contains(part), "no `{part}` in\n{text}");
    }
    assert!(!text.contains("unit") && !text.contains("LEAF"), "{text}");
}

#[test]
fn an_unsigned_release_is_not_called_released() {
    let mut pending = answer();
    pending.objects[0].views[1].leaf.state = LeafState::Pending;
    assert!(format_publish_response(&pending).starts_with("Accepted, and released when"));
}

#[test]
fn a_plan_says_that_nothing_was_released() {
    let mut planned = answer();
    for object in &mut planned.objects {
        object.views.clear();
        object.release = None;
    }
    let text = format_publish_response(&planned);
    assert!(text.starts_with("Planned, not released\n"), "{text}");
}

#[test]
fn what_was_refused_says_why() {
    let mut refused = answer();
    refused.objects[0].refused = Some("it belongs to `lu.hub.example`\nhint: add a note".into());
    let text = format_publish_response(&refused);
    assert!(text.contains("NOT PUBLISHED") && text.contains("`lu.hub.example`; hint: add a note"), "{text}");
}

#[test]
fn many_positions_are_shortened() {
    assert_eq!(format_position_ranges(&[0, 1, 2, 5]), "#0-2,#5");
    assert_eq!(format_position_ranges(&[0, 2, 4, 6, 8, 10, 11]), "#0,#2,..,#10-11 (7 units)");
}

#[test]
fn each_list_and_each_lack_has_a_line() {
    let listed = ListedValue {
        position: 3,
        label: "attribute ip-dst".into(),
        list: "Public resolvers".into(),
        entry: "8.8.8.8/32".into(),
    };
    let lack = QualityGap { what: "a title".into(), advice: "set `info`".into(), units: vec![1, 2] };
    let guarded = GuardedValue { position: 4, value: "co.uk".into(), reason: "a public suffix".into() };
    let text = format_findings(&QualityFindings { listed: vec![listed], guarded: vec![guarded], lacks: vec![lack] });
    assert!(text.contains("#4  co.uk  a public suffix"), "{text}");
    assert!(text.contains("#3  attribute ip-dst  Public resolvers: 8.8.8.8/32"), "{text}");
    assert!(text.contains("a title  set `info` (#1-2)"), "{text}");
    assert!(super::format_findings(&QualityFindings::default()).is_empty());
}

#[test]
fn many_objects_are_counted_by_outcome_and_cause() {
    let mut answer = answer();
    let shared = answer.objects[0].clone();
    let causes = vec!["second-person:energy".to_owned()];
    let waiting = PublishedObject { outcome: Outcome::Waiting, causes, waiting: Some(7), ..shared.clone() };
    let kept = PublishedObject { outcome: Outcome::Kept, hubs: Vec::new(), ..shared.clone() };
    answer.objects = [vec![shared; 94], vec![waiting; 24], vec![kept; 189]].concat();

    let text = format_publish_response(&answer);
    assert!(text.starts_with("307 stored: 94 shared, 24 waiting, 189 kept, 0 refused\n"), "{text}");
    assert!(
        text.contains("24 waiting") && text.contains("Next: `cresset inbox`") && text.lines().count() < 10,
        "{text}"
    );
    assert_eq!(exit_code(&answer), ExitCode::Pending);

    answer.objects.drain(..118);
    assert_eq!(exit_code(&answer), ExitCode::NothingReleased);
}
