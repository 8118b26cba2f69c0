//! The pure part of the decision. The gateways' tests cover the lookups.

use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Tlp};

use super::*;
use crate::access::Reporter;

const START: u64 = 1_790_000_000;
const ADDRESS: &str = "192.0.2.1";

fn indicator(value: &str) -> Indicator {
    Indicator {
        uuid: ObjectUuid([1; 16]),
        type_name: "other".to_owned(),
        value: value.to_owned(),
        observables: vec![Observable::read(value)],
        marking: Marking::new(Tlp::Green),
        to_detect: true,
        modified: START,
        first_seen: None,
        last_seen: None,
        valid_until: None,
        comment: None,
    }
}

fn report(indicator: &Indicator) -> IndicatorReport {
    IndicatorReport::from_indicator(indicator, UnixSeconds(START))
}

fn reported_on(day: u64) -> IndicatorReport {
    let time = START + day * SECONDS_PER_DAY;
    IndicatorReport::from_indicator(&Indicator { modified: time, ..indicator(ADDRESS) }, UnixSeconds(time))
}

/// A hub with a source of its own.
fn by(hub: u8) -> Option<Reporter> {
    Some(Reporter { source: hub.into(), hub: HubId([hub; 16]) })
}

fn of_one_hub(reports: &[IndicatorReport], day: u64) -> ValueAssessment {
    assess_reports(reports.iter().map(|report| (by(1), *report)), START + day * SECONDS_PER_DAY)
}

fn on(day: u64) -> u32 {
    (START + day * SECONDS_PER_DAY).try_into().unwrap()
}

#[test]
fn addresses_age_and_hashes_do_not() {
    let scores = |value| [0, 30, 47, 48, 120, 999].map(|day| of_one_hub(&[report(&indicator(value))], day).score());
    assert_eq!(scores(ADDRESS), [80, 40, 30, 29, 0, 0]);
    assert_eq!(scores("0123456789abcdef0123456789abcdef"), [80; 6]);
    assert_eq!(of_one_hub(&[reported_on(0)], 999).exclusion_reason(0), None);
    assert_eq!(size_of::<IndicatorReport>(), 24);
}

#[test]
fn the_time_at_which_a_score_falls_below_a_minimum_is_known() {
    for min_score in [1, 30, 79, 80] {
        let at = |time| assess_reports([(by(1), reported_on(0))].into_iter(), time);
        let turn = at(START).next_change_time(min_score).unwrap();
        assert_eq!(at(turn - 2).exclusion_reason(min_score), None);
        assert!(
            at(turn + 1).exclusion_reason(min_score).is_some() && at(turn + 1).next_change_time(min_score).is_none()
        );
    }
    assert_eq!(of_one_hub(&[reported_on(0)], 0).next_change_time(0), None);
}

#[test]
fn stated_validity_is_obeyed() {
    let from = START + 10 * SECONDS_PER_DAY;
    let until = START + 20 * SECONDS_PER_DAY;
    let limited = report(&Indicator { first_seen: Some(from), valid_until: Some(until), ..indicator(ADDRESS) });
    let states =
        [9, 10, 20].map(|day| of_one_hub(&[limited], day)).map(|it| (it.exclusion_reason(0), it.next_change_time(0)));
    let expected = [
        (Some(ExclusionReason::NotYetValid(from)), Some(from)),
        (None, Some(until)),
        (Some(ExclusionReason::Expired(until)), None),
    ];
    assert_eq!(states, expected);
    assert_eq!(of_one_hub(&[limited], 10).score(), 80);
    assert_eq!(of_one_hub(&[limited, reported_on(0)], 20).exclusion_reason(0), None);
}

#[test]
fn a_stated_last_sighting_counts_unless_it_lies_ahead() {
    let last_seen = |time| of_one_hub(&[report(&Indicator { last_seen: Some(time), ..indicator(ADDRESS) })], 30);
    assert_eq!(
        (last_seen(START - 900 * SECONDS_PER_DAY).recent, last_seen(START - 900 * SECONDS_PER_DAY).score()),
        (START - 900 * SECONDS_PER_DAY, 0)
    );
    assert_eq!((last_seen(u64::MAX).recent, last_seen(u64::MAX).score()), (START, 40));
    let old_edit = report(&Indicator { modified: START - 900 * SECONDS_PER_DAY, ..indicator(ADDRESS) });
    assert_eq!(of_one_hub(&[old_edit], 0).recent, START);
}

#[test]
fn further_sources_raise_the_score_and_sightings_renew_it() {
    let score =
        |hubs: &[Option<u8>]| assess_reports(hubs.iter().map(|hub| (hub.and_then(by), reported_on(0))), START).score();
    assert_eq!(score(&[Some(1), Some(1), None]), 80);
    assert_eq!(score(&[Some(1), Some(2), Some(2)]), 90);
    assert_eq!(score(&[Some(1), Some(2), Some(3), Some(4)]), 100);
    let stale = [(by(1), reported_on(0)), (by(2), reported_on(200))];
    assert_eq!(assess_reports(stale.into_iter(), START + 200 * SECONDS_PER_DAY).hubs, 1);
    let sighted =
        reported_on(0).with_sightings(LatestSightingTimes { seen: on(100), ..LatestSightingTimes::default() });
    assert_eq!(of_one_hub(&[sighted], 130).score(), 40);
}

#[test]
fn a_source_that_two_hubs_hold_counts_once_until_the_value_is_sighted() {
    let copy = Some(Reporter { source: 1, hub: HubId([2; 16]) });
    let with_copy = |report| assess_reports([(by(1), reported_on(0)), (copy, report)].into_iter(), START);
    let relayed = with_copy(reported_on(0)).to_string();
    assert!(relayed.starts_with("score 80: reported by one source, held by two hubs, "), "{relayed}");
    let sighted = reported_on(0).with_sightings(LatestSightingTimes { seen: on(0), ..LatestSightingTimes::default() });
    assert_eq!(with_copy(sighted).score(), 90);
}

#[test]
fn one_hub_cannot_raise_a_score_by_naming_creators() {
    let reports = (0..3).map(|source| (Some(Reporter { source, hub: HubId([1; 16]) }), reported_on(0)));
    assert_eq!(assess_reports(reports, START).score(), 80);
}

#[test]
fn no_later_report_or_sighting_lifts_a_false_positive() {
    let disputed =
        reported_on(0).with_sightings(LatestSightingTimes { false_positive: on(1), ..LatestSightingTimes::default() });
    let seen_elsewhere =
        reported_on(2).with_sightings(LatestSightingTimes { seen: on(3), ..LatestSightingTimes::default() });
    let state = of_one_hub(&[disputed, seen_elsewhere], 4);
    assert_eq!(
        (state.exclusion_reason(0), state.score()),
        (Some(ExclusionReason::ReportedFalsePositive(START + SECONDS_PER_DAY)), 0)
    );
}

#[test]
fn an_expiry_sighting_ends_earlier_reports() {
    let ending =
        reported_on(0).with_sightings(LatestSightingTimes { expired: on(5), ..LatestSightingTimes::default() });
    assert_eq!(of_one_hub(&[ending], 4).next_change_time(0), Some(START + 5 * SECONDS_PER_DAY));
    let ended = of_one_hub(&[ending, reported_on(1)], 5);
    assert_eq!(ended.exclusion_reason(0), Some(ExclusionReason::ReportedExpired(START + 5 * SECONDS_PER_DAY)));
    assert_eq!(of_one_hub(&[ending, reported_on(6)], 6).exclusion_reason(0), None);
}

#[test]
fn a_minimum_is_a_whole_number_up_to_100() {
    assert_eq!(["0", "100"].map(parse_min_score), [Ok(0), Ok(100)]);
    for text in ["101", "-1", "0.5", ""] {
        assert!(matches!(parse_min_score(text), Err(message) if message.contains("a whole number from 0 to 100")));
    }
}
