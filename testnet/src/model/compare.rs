//! Compares the hubs with the model: outputs, receipts and the audit.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use clap::ValueEnum;

use super::deliveries::Deliveries;
use super::hubs::{Hubs, Uuids, array_items, map_concurrently};
use super::marker::Marker;
use super::outputs::{Output, View};
use super::reference::{Model, Visibility};
use super::step::{Member, to_word};
use crate::audit;

const READERS: usize = 4;
/// The receipts that say "not served".
const COMPLIANT: [&str; 5] = ["destroyed", "no-copy", "revoked", "scheduled", "awaits-person"];
const DESTROYED: [&str; 2] = ["destroyed", "no-copy"];
/// Exit codes of `cresset-audit`.
const AUDIT_UNCONFIRMED: i32 = 11;
const AUDIT_INCOMPLETE: i32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultKind {
    /// Somebody sees what they must not.
    Leak,
    /// Somebody lacks what they must see.
    Loss,
    /// A hub refused an action that the manual allows.
    Refusal,
    Receipt,
}

/// A difference between the hubs and the model.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) object: u32,
    pub(super) kind: FaultKind,
    pub(super) detail: String,
}

/// Reads `outputs` as each account at the active hubs, and returns every difference from the model.
pub(super) fn find_output_differences(
    hubs: &Hubs<'_>,
    model: &Model,
    uuids: &BTreeMap<u32, Uuids>,
    outputs: &[Output],
    deliveries: &mut Deliveries,
) -> Result<Vec<Fault>> {
    let mut members = Member::value_variants().to_vec();
    members.retain(|member| model.situation.is_compared(*member));
    if members.is_empty() {
        return Ok(Vec::new());
    }

    let mut views = Vec::new();
    for &output in outputs {
        for &account in output.accounts() {
            // Each account reads a costly output at one hub, in turn. The other outputs show what each hub holds.
            members.rotate_left(1);
            let count = if output.renders_all_objects_per_request() { 1 } else { members.len() };
            views.extend(members.iter().take(count).map(|&member| View { member, account, output }));
        }
    }

    views.retain(|view| view.member == Member::Lu || !Output::COPIES.contains(&view.output));

    let contents = map_concurrently(READERS, &views, |view| view.read_visible_marker_words(hubs, model, uuids));
    let mut faults = Vec::new();
    for (view, shown) in views.into_iter().zip(contents) {
        let shown = shown?;
        deliveries.record_shown(view.member, &shown);
        faults.extend(compare_view_with_model(model, view, &shown));
    }
    Ok(faults)
}

fn compare_view_with_model(model: &Model, view: View, shown: &BTreeSet<Marker>) -> Vec<Fault> {
    let place = format!("{} for {} at {}", to_word(&view.output), to_word(&view.account), to_word(&view.member));

    let mut faults = Vec::new();
    for state in model.objects.values() {
        for (marker, content) in state.markers().filter(|(_, content)| view.output.is_compared_for(*content)) {
            let expected = view.to_model_reader().map(|reader| model.expected_visibility(state, marker, reader));
            let (kind, verb) = match (expected, shown.contains(&marker)) {
                (None | Some(Visibility::MustNot), true) => (FaultKind::Leak, "shows"),
                (Some(Visibility::Must), false) if view.must_show(model, state, marker, content) => {
                    (FaultKind::Loss, "lacks")
                }
                _ => continue,
            };
            faults.push(Fault { object: marker.object, kind, detail: format!("{place} {verb} {content:?} {marker}") });
        }
    }
    faults
}

/// Each holder of a withdrawn object must have confirmed that it does not serve it. The outputs show whether that is true.
pub(super) fn find_receipt_faults(hubs: &Hubs<'_>, model: &Model, uuids: &BTreeMap<u32, Uuids>) -> Result<Vec<Fault>> {
    let register = hubs.get_from_control_socket(Member::At, "/v1/withdrawals?limit=10000")?;

    let mut faults = Vec::new();
    for (&object, state) in model.objects.iter().filter(|(_, state)| state.is_withdrawn) {
        let uuid = uuids[&object].object.as_deref();
        let withdrawal = array_items(&register["own"]).find(|withdrawal| withdrawal["object"].as_str() == uuid);

        for member in [Member::Lu, Member::Ee].iter().filter(|member| state.holders.contains(member)) {
            let receipt_state =
                withdrawal.and_then(|withdrawal| find_receipt_state(withdrawal, *member)).unwrap_or("missing");
            if !COMPLIANT.contains(&receipt_state) {
                let detail = format!("the receipt of {} is {receipt_state}", to_word(member));
                faults.push(Fault { object, kind: FaultKind::Receipt, detail });
            }
        }
    }
    Ok(faults)
}

/// A copy that a person at LU has had destroyed must not be back.
pub(super) fn find_undestroyed_copies(
    hubs: &Hubs<'_>,
    model: &Model,
    uuids: &BTreeMap<u32, Uuids>,
) -> Result<Vec<Fault>> {
    let register = hubs.get_from_control_socket(Member::Lu, "/v1/withdrawals?limit=10000")?;

    let mut faults = Vec::new();
    for (&object, _) in model.objects.iter().filter(|(_, state)| state.is_destroyed_at_lu()) {
        // A hub lists only withdrawals of what it has had, and a restore may have taken it back to before that.
        let uuid = uuids[&object].object.as_deref();
        let mut received = array_items(&register["received"]);
        let Some(withdrawal) = received.find(|withdrawal| withdrawal["object"].as_str() == uuid) else { continue };

        let state = withdrawal["here"]["state"].as_str().unwrap_or("missing");
        if !DESTROYED.contains(&state) {
            let detail = format!("the copy that LU has destroyed is {state}");
            faults.push(Fault { object, kind: FaultKind::Receipt, detail });
        }
    }
    Ok(faults)
}

/// The state of the receipt that `member` gave for a withdrawal.
fn find_receipt_state(withdrawal: &serde_json::Value, member: Member) -> Option<&str> {
    let receipt = array_items(&withdrawal["hubs"]).find(|receipt| receipt["country"] == to_word(&member))?;
    receipt["state"].as_str()
}

/// Replays the bundles of all hubs, and checks rules. They may be incomplete only if the sequence `loses_records`.
pub(super) fn export_and_audit_bundles(hubs: &Hubs<'_>, deliveries: &Deliveries, loses_records: bool) -> Result<()> {
    let mut bundles = Vec::new();
    for hub in hubs.network.running_hubs().into_iter().map(|n| hubs.network.hub(n)) {
        let bundle = hub.site.directory.join("bundle");
        hub.export_bundle(&bundle)?;
        bundles.push(bundle);
    }

    let replay = audit::run_audit_replay(hubs.officers.programs, &bundles, hubs.officers.consortium, None)?;
    let worst = if loses_records { AUDIT_INCOMPLETE } else { AUDIT_UNCONFIRMED };
    ensure!(replay.code <= worst, "the audit is {}:{}", replay.verdict, replay.format_findings());
    deliveries.check_rules(hubs, &bundles, replay.code <= AUDIT_UNCONFIRMED)
}
