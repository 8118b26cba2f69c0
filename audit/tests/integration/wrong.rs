//! One test for each way in which a bundle can be wrong.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::collections::BTreeSet;
use std::slice;

use cresset_audit::demand::{ConfirmationRequirement, WitnessPolicy};
use cresset_audit::departure::DisposalCounts;
use cresset_audit::replay::ReplayRequest;
use cresset_audit::report::Report;
use cresset_audit::source::InMemoryBundle;
use cresset_audit::verdict::Verdict;
use cresset_policy::plan::approval::{Approval, Approver};
use cresset_policy::{Layer, PolicyBundle};
use cresset_protocol::codec;
use cresset_protocol::ids::{Commitment, LeafIndex, NodeHash, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::log::bundle::{
    BundledFile, LogPaths, MANIFEST_PATH, SUSPENSIONS_PATH, Sidecar, policy_path, roster_path,
};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::manifest::{EndReason, PreviousGeneration};
use cresset_protocol::log::private::PublishAudit;
use cresset_protocol::log::public::{
    CloseShare, ContinuesShare, DestructionStatus, EraseCause, ErasedExtent, PolicyShare, PublicShare,
};
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::suspension::SuspensionBody;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::suite::Suite;

use crate::support::log::{Log, START};
use crate::support::story::{AuditFixture, policy};
use crate::support::{domain, expect, hub_id, replay, reseal, with_manifest};

fn request<'s>(story: &AuditFixture, bundle: &'s InMemoryBundle) -> ReplayRequest<'s> {
    story.consortium.request(&[bundle])
}

fn audit(story: &AuditFixture, bundle: &InMemoryBundle) -> Report {
    replay(&request(story, bundle))
}

fn altered(story: &AuditFixture, change: impl FnOnce(&mut InMemoryBundle), verdict: Verdict, words: &str) {
    let mut bundle = story.export(0);
    change(&mut bundle);
    expect(&audit(story, &bundle), verdict, words);
}

#[test]
fn the_directory_is_what_the_manifest_says() {
    let story = AuditFixture::told();
    let paths = LogPaths(story.logs[0].id);
    altered(&story, |b| drop(b.0.remove(&paths.checkpoint())), Verdict::Incomplete, "is missing");
    altered(&story, |b| drop(b.0.remove(MANIFEST_PATH)), Verdict::Incomplete, "cannot be read");
    altered(&story, |b| drop(b.0.insert(paths.evidence(0), vec![])), Verdict::Incomplete, "not listed");
    let missing_and_changed = |b: &mut InMemoryBundle| {
        b.0.remove(&paths.checkpoint());
        b.0.get_mut(&roster_path(RosterVersion(1))).unwrap().push(0);
    };
    altered(&story, missing_and_changed, Verdict::Invalid, "match its digest");
    altered(&story, |b| b.0.get_mut(&paths.checkpoint()).unwrap().push(0), Verdict::Invalid, "match its digest");
    let listed = |b: &mut InMemoryBundle, path: &str| {
        b.0.insert(path.to_owned(), vec![]);
        reseal(b);
    };
    let unplaced = ["stray", "roster/1.cbor", "policy/00.cbor", "logs/00/checkpoint"];
    for path in unplaced.map(str::to_owned).into_iter().chain([
        paths.checkpoint_at(TreeSize(999)),
        paths.leaves(0, 255),
        paths.sidecar(1, 256),
        paths.audit(LeafIndex(999)),
        paths.checkpoint() + "/more",
    ]) {
        altered(&story, |b| listed(b, &path), Verdict::Invalid, "unexpected file");
    }
    let two = |m: &mut cresset_protocol::log::bundle::BundleManifest| m.logs.iter_mut().for_each(|log| log.own = true);
    altered(&story, |b| with_manifest(b, two), Verdict::Invalid, "own");
}

#[test]
fn the_consortium_is_the_one_that_the_auditor_named() {
    let story = AuditFixture::told();
    let other = AuditFixture::told();
    let report = replay(&ReplayRequest { consortium: Some(other.consortium.id), ..request(&story, &story.export(0)) });
    expect(&report, Verdict::Unanchored, "another consortium");
    let report = replay(&ReplayRequest { consortium: None, ..request(&story, &story.export(0)) });
    expect(&report, Verdict::Unanchored, "named neither");
    let ours = story.export(0);
    let theirs = other.export(0);
    let report = replay(&ReplayRequest { sources: vec![&ours, &theirs], consortium: None, ..request(&story, &ours) });
    expect(&report, Verdict::Unanchored, "another consortium");
}

#[test]
fn rosters_are_an_unbroken_signed_chain() {
    let story = AuditFixture::told();
    let drop_roster = |b: &mut InMemoryBundle, version| {
        b.0.remove(&roster_path(RosterVersion(version)));
        reseal(b);
    };
    altered(&story, |b| drop_roster(b, 0), Verdict::Unanchored, "has no roster chain");
    let mut forged = AuditFixture::told();
    let body = forged.consortium.rosters[1].body.clone();
    let body = codec::decode(&body, 1 << 20).unwrap();
    forged.consortium.rosters[1] = forged.consortium.sign(&body, 1);
    expect(&audit(&forged, &forged.export(0)), Verdict::Invalid, "1 officers have signed, 2 are needed");
    let mut longer = AuditFixture::told();
    let logs: Vec<Vec<&Log>> = longer.logs.iter().map(|log| vec![log]).collect();
    for _ in 0..2 {
        longer.consortium.admit(&logs.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    let mut bundle = longer.export(0);
    drop_roster(&mut bundle, 2);
    expect(&audit(&longer, &bundle), Verdict::Incomplete, "roster version 2 is not in the bundle");
}

/// The bundle contains both conflicting rosters, which are needed to verify the version that resolves them.
#[test]
fn twins_weigh_until_they_are_resolved() {
    let mut story = AuditFixture::told();
    let verdict = audit(&story, &story.export(0)).verdict;
    let first = story.consortium.rosters.last().unwrap().clone();
    let body: RosterBody = codec::decode(&first.body, 1 << 20).unwrap();
    let twin = story.consortium.sign(&RosterBody { name: "twin".to_owned(), ..body.clone() }, 2);
    let mut predecessors = [&first, &twin].map(|roster| roster_digest(&roster.body)).to_vec();
    predecessors.sort();
    story.consortium.rosters.push(twin);
    expect(&audit(&story, &story.export(0)), Verdict::Diverged, "unresolved conflict");
    let version = RosterVersion(body.version.0 + 1);
    let resolution = story.consortium.sign(&RosterBody { version, predecessors, ..body }, 2);
    story.consortium.rosters.push(resolution);
    let report = audit(&story, &story.export(0));
    assert_eq!((report.verdict, report.rosters.unwrap().twins), (verdict, vec![version.0 - 1]));
}

#[test]
fn resolved_twins_pass_in_every_order_of_the_bundles() {
    let mut story = AuditFixture::told();
    story.consortium.change(|_| ());
    let with_first = story.export(0);
    let first = story.consortium.rosters.pop().unwrap();
    story.consortium.change(|body| body.name = "twin".to_owned());
    let with_twin = story.export(0);
    expect(&replay(&story.consortium.request(&[&with_first, &with_twin])), Verdict::Diverged, "two rosters");

    let twin = story.consortium.rosters.last().unwrap();
    let mut predecessors = vec![roster_digest(&first.body), roster_digest(&twin.body)];
    predecessors.sort();
    story.consortium.rosters.push(first);
    story.consortium.change(|body| body.predecessors = predecessors);
    let mut bundles = [with_first, with_twin, story.export(0)];

    // Bundles are taken in the order of their digests, which their dates change.
    let digest = |bundle: &InMemoryBundle| cresset_protocol::log::bundle::file_digest(&bundle.0["manifest.cbor"]);
    for _ in 0..3 {
        bundles.rotate_left(1);
        while !bundles.is_sorted_by_key(digest) {
            for bundle in &mut bundles {
                crate::support::with_manifest(bundle, |manifest| manifest.created.0 += 1);
            }
        }
        assert_eq!(replay(&story.consortium.request(&bundles.each_ref())).findings, []);
    }
}

#[test]
fn suspensions_are_shown_if_an_officer_signed_them() {
    let story = AuditFixture::told();
    let body = SuspensionBody {
        consortium: story.consortium.id,
        roster: story.roster().digest(),
        hub: hub_id(1),
        issued: UnixSeconds(START + 10),
        until: UnixSeconds(START + 20),
        reason: "token lost".to_owned(),
        role: "officer-0".to_owned(),
    };
    let signed_by = |officer: usize| {
        let sign = |body: SuspensionBody| {
            let signatures = story.consortium.officers[officer].sign_officer(&body.signing_bytes());
            body.sign_with(signatures)
        };
        let lifted = SuspensionBody { until: UnixSeconds(START + 14), ..body.clone() };
        let mut bundle = story.export(0);
        let file = codec::encode(&vec![sign(body.clone()), sign(lifted)]);
        bundle.0.insert(SUSPENSIONS_PATH.to_owned(), file);
        reseal(&mut bundle);
        audit(&story, &bundle)
    };
    let report = signed_by(0);
    assert_eq!(report.verdict, audit(&story, &story.export(0)).verdict);
    assert!(report.to_text().contains("`officer-0` suspended hub.lu.example"), "{}", report.to_text());
    let suspensions = report.rosters.unwrap().suspensions;
    let shown: Vec<_> = suspensions.iter().map(|one| (one.until - one.from, one.reason.as_str())).collect();
    assert_eq!(shown, [(4, "token lost (lifted early)")]);
    expect(&signed_by(1), Verdict::Invalid, "signature of `officer-0` does not verify");
}

#[test]
fn tiles_leaves_and_checkpoints_are_one_tree() {
    let story = AuditFixture::told();
    let log = &story.logs[0];
    let paths = LogPaths(log.id);
    let size = TreeSize(log.size());
    let resealed = |path: String, change: fn(&mut Vec<u8>), words: &str| {
        let alter = |b: &mut InMemoryBundle| {
            change(b.0.get_mut(&path).unwrap());
            reseal(b);
        };
        altered(&story, alter, Verdict::Invalid, words);
    };
    let tile = cresset_protocol::log::tile::TileId { level: 0, index: 0 };
    resealed(paths.tile(tile, size.0), |tile| tile[0] ^= 1, "does not match the leaves");
    resealed(paths.leaves(0, size.0), |leaves| leaves[2 + 60] ^= 1, "the root of the leaves");
    resealed(paths.leaves(0, size.0), |leaves| leaves.truncate(82 * 3), "over the limit");
    resealed(paths.checkpoint_at(size), |note| *note = b"note".to_vec(), "not a signed note");
    resealed(paths.checkpoint(), |note| note.push(b'\n'), "newest checkpoint");
    resealed(paths.sidecar(0, size.0), |sidecar| *sidecar = Sidecar::default().to_bytes(), "first leaf is missing");
    let stray = |b: &mut InMemoryBundle| {
        b.0.insert(paths.checkpoint_at(TreeSize(0)), b.0[&paths.checkpoint()].clone());
        reseal(b);
    };
    altered(&story, stray, Verdict::Invalid, "does not match any size");
}

#[test]
fn checkpoints_are_signed_by_the_keys_of_their_time() {
    let mut story = AuditFixture::told();
    let root = story.logs[0].tree.root();
    let before = UnixSeconds(START - 1);
    story.logs[0].checkpoint_of(root, before);
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "no key of the log was valid");
    let mut story = AuditFixture::told();
    story.logs[0].signer = crate::support::signers::Signer::log();
    story.logs[0].checkpoint();
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "signature line of a log key is missing");
    let mut story = AuditFixture::told();
    story.logs[0].checkpoint_of(NodeHash([1; 32]), UnixSeconds(START + 99));
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "the root of the leaves");
}

fn checkpoint_at(log: &Log) -> Checkpoint {
    Checkpoint { origin: log.origin.clone(), size: TreeSize(log.size()), root: log.tree.root() }
}

#[test]
fn two_signed_roots_for_one_size_are_a_fork() {
    let mut story = AuditFixture::told();
    let log = &story.logs[0];
    let checkpoint = |root| Checkpoint { origin: log.origin.clone(), size: TreeSize(log.size()), root };
    let older = log.note(checkpoint(log.tree.root()), UnixSeconds(START + 90));
    let newer = log.note(checkpoint(NodeHash([1; 32])), UnixSeconds(START + 91));
    let suite = Suite::Hybrid2026;
    let log = log.id;
    let share = EvidenceShare { kind: KindTag, suite, log, older, newer, transcript: Vec::new(), fork: None };
    let nothing = EvidenceShare { newer: share.older.clone(), ..share.clone() };
    story.logs[0].evidence = vec![codec::encode(&share)];
    expect(&audit(&story, &story.export(0)), Verdict::Diverged, "evidence proves two histories");
    // Add another signer's signature lines with a different time stamp. Like hubs, the audit uses only lines that verify.
    let strange = story.logs[1].note(checkpoint_at(&story.logs[0]), UnixSeconds(0));
    let lines = strange.split_once("\n\n").unwrap().1;
    let decorated = |note: &str| note.replacen("\n\n", &format!("\n\n{lines}"), 1);
    let strange = EvidenceShare { older: decorated(&share.older), ..share };
    story.logs[0].evidence = vec![codec::encode(&strange)];
    expect(&audit(&story, &story.export(0)), Verdict::Diverged, "evidence proves two histories");
    story.logs[0].evidence = vec![codec::encode(&nothing)];
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "invalid fork evidence");
    story.logs[0].evidence = vec![vec![0xa0]];
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "is not valid evidence");
}

#[test]
fn replicas_that_differ_are_a_fork() {
    let mut story = AuditFixture::told();
    let theirs = story.export(1);
    // Fork the log: a different last leaf, signed with the same keys.
    let at = story.logs[0].size() as usize - 1;
    story.logs[0].leaves[at].time = UnixSeconds(START + 77);
    story.logs[0].tree = story.logs[0].leaves.iter().map(|leaf| leaf.hash()).collect();
    story.logs[0].checkpoint();
    let ours = story.export(0);
    let report = replay(&ReplayRequest { sources: vec![&ours, &theirs], ..request(&story, &ours) });
    expect(&report, Verdict::Diverged, "different roots");
}

#[test]
fn heads_and_slots_of_others_agree_with_the_log() {
    let mut story = AuditFixture::told();
    let roster = story.roster();
    let head = LogHead { log: story.logs[0].id, size: TreeSize(story.logs[0].size() - 1), root: NodeHash([1; 32]) };
    story.logs[1].state_heads(vec![head], &roster);
    story.logs[1].checkpoint();
    expect(&audit(&story, &story.export(0)), Verdict::Diverged, "confirms another root");

    let mut story = AuditFixture::told();
    let head = LogHead { log: story.logs[0].id, size: TreeSize(9_999), root: NodeHash([1; 32]) };
    let roster = story.roster();
    story.logs[1].state_heads(vec![head], &roster);
    story.logs[1].checkpoint();
    expect(&audit(&story, &story.export(0)), Verdict::Incomplete, "but the bundle ends at");

    let mut story = AuditFixture::told();
    let target = LeafRef { log: story.logs[0].id, index: LeafIndex(3), leaf: NodeHash([1; 32]) };
    story.slot(1, target);
    story.logs[1].checkpoint();
    expect(&audit(&story, &story.export(1)), Verdict::Diverged, "statement has a different hash");

    let mut story = AuditFixture::told();
    let back = LogHead { log: story.logs[1].id, size: TreeSize(1), root: story.logs[1].hash(0) };
    let roster = story.roster();
    story.logs[0].state_heads(vec![back], &roster);
    story.logs[0].checkpoint();
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "a smaller size than before");
}

#[test]
fn decisions_come_out_as_logged_or_the_release_is_not_confirmed() {
    let tampered = |change: fn(&mut cresset_policy::ReleaseAudit), verdict, words: &str| {
        let mut story = AuditFixture::begin();
        let mut plan = story.plan();
        change(&mut plan.audit);
        let table = codec::encode(&plan.audit);
        let views = plan.views.len() as u32;
        story.publish_as(&plan, &table, views);
        expect(&audit(&story, &story.export(0)), verdict, words);
    };
    let swap = |audit: &mut cresset_policy::ReleaseAudit| {
        let first = audit.answers[0].outcome;
        audit.answers[0].outcome = match first {
            cresset_policy::Outcome::Permit => cresset_policy::Outcome::Forbid,
            cresset_policy::Outcome::Forbid => cresset_policy::Outcome::Permit,
        };
    };
    tampered(swap, Verdict::Invalid, "but evaluates to");
    tampered(|a| a.engine = "cedar-policy/9".to_owned(), Verdict::Incomplete, "NOT-REPLAYED");
    tampered(|a| a.decisions.truncate(1), Verdict::Invalid, "inconsistent");
    tampered(|a| a.situation.now = UnixSeconds(START + 9_999), Verdict::Invalid, "dated after");
    tampered(|a| a.situation.lane = cresset_policy::Lane::Urgent, Verdict::Invalid, "lane does not match");
    tampered(|a| a.object.0[0] ^= 1, Verdict::Invalid, "decision table differ");
    tampered(
        |a| a.recipients[0].roles = BTreeSet::from(["auditor".to_owned()]),
        Verdict::Invalid,
        "decision table's entry for hub",
    );
    let country = |a: &mut cresset_policy::ReleaseAudit| {
        a.situation.own_country = cresset_protocol::ids::Country::parse("FI").unwrap();
    };
    tampered(country, Verdict::Invalid, "wrong country");
    let wanted = |a: &mut cresset_policy::ReleaseAudit| {
        let permits = a.answers.iter_mut().filter(|answer| answer.outcome == cresset_policy::Outcome::Permit);
        permits.for_each(|answer| answer.obligations.extend([cresset_policy::Obligation::SecondPerson]));
    };
    tampered(wanted, Verdict::Invalid, "nobody has approved it");
    let elsewhere = |a: &mut cresset_policy::ReleaseAudit| {
        let roster = cresset_protocol::ids::RosterDigest([9; 32]);
        let content = [0; 32];
        let plan = a.plan_digest(&roster, &content);
        let approvers = vec![Approver { user: 2, at: UnixSeconds(1) }];
        a.approval = Some(Approval { plan, roster, content, publisher: 1, approvers });
    };
    tampered(elsewhere, Verdict::Invalid, "approved under a roster");
    let mut story = AuditFixture::begin();
    let plan = story.plan();
    let table = plan.audit.to_bytes().unwrap();
    story.publish_as(&plan, b"another table", plan.views.len() as u32);
    let release = story.release;
    story.logs[0].audits.get_mut(&release).unwrap().audit = table;
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "inner MAC");
    story.logs[0].audits.remove(&release);
    expect(&audit(&story, &story.export(0)), Verdict::Incomplete, "decision table of this RELEASE is not shown");
}

/// The roster defines the consortium's policy, and the hub's log records the policy that the hub applies.
#[test]
fn decisions_are_made_under_the_policy_of_log_and_roster() {
    let text = r#"@id("not-to-poland") @words("no member") forbid (principal, action == Action::"release", resource)
        when { principal.country == "PL" };"#;
    let baseline = PolicyBundle::baseline();
    let agreed = PolicyBundle::overlay("agreement", 1, Layer::Consortium, text);
    let alone = policy(slice::from_ref(&baseline));
    let both = policy(&[baseline, agreed.clone()]);
    let released = |logged: &[PolicyShare], decided: &PolicyShare, named: bool| {
        let mut story = AuditFixture::begin_under(logged);
        if named {
            story.consortium.change(|body| body.policy = Some(agreed.digest()));
        }
        let mut plan = story.plan();
        plan.audit.bundles = decided.bundles.clone();
        let table = codec::encode(&plan.audit);
        story.publish_as(&plan, &table, plan.views.len() as u32);
        let mut bundle = story.export(0);
        bundle.0.insert(policy_path(&agreed.digest()), agreed.to_bytes());
        reseal(&mut bundle);
        audit(&story, &bundle)
    };
    expect(&released(&[], &alone, false), Verdict::Invalid, "no POLICY leaf before it");
    expect(&released(&[alone.clone(), both.clone()], &alone, false), Verdict::Invalid, "that were not in force");
    expect(
        &released(slice::from_ref(&alone), &alone, true),
        Verdict::Invalid,
        "without the policy bundle of its roster",
    );
    expect(&released(slice::from_ref(&both), &both, false), Verdict::Invalid, "that its roster does not name");

    let report = released(&[alone, both.clone()], &both, true);
    assert_eq!((report.verdict, report.findings.len()), (Verdict::SignedOnly, 0), "{}", report.to_text());
    let own = report.logs.iter().find(|log| log.own).unwrap();
    let names: Vec<String> = own.policies.iter().map(ToString::to_string).collect();
    let baseline = format!("baseline cresset-baseline version {}", PolicyBundle::baseline().version);
    assert_eq!(names, [baseline.clone(), format!("{baseline}, consortium agreement version 1")]);
}

#[test]
fn views_are_those_that_were_released() {
    let with = |change: fn(&mut AuditFixture), verdict, words: &str| {
        let mut story = AuditFixture::begin();
        story.publish();
        change(&mut story);
        story.logs[0].checkpoint();
        expect(&audit(&story, &story.export(0)), verdict, words);
    };
    let one_more = |s: &mut AuditFixture| {
        let header = s.grant(&[hub_id(2), hub_id(3)]);
        s.view(&Marking::new(Tlp::Green), Some(header));
    };
    with(one_more, Verdict::Invalid, "no RELEASE before it");
    let unknown = |s: &mut AuditFixture| {
        let audit = PublishAudit { release: Commitment([1; 32]), strictest: Marking::new(Tlp::Red) };
        s.view_under(&Marking::new(Tlp::Red), None, &audit.to_bytes());
    };
    with(unknown, Verdict::Invalid, "no RELEASE before it");
    let hidden = |s: &mut AuditFixture| {
        let last = *s.views.last().unwrap();
        s.logs[0].audits.remove(&last);
    };
    with(hidden, Verdict::Incomplete, "which names its RELEASE, is not shown");
    let mut story = AuditFixture::begin();
    let plan = story.plan();
    let table = plan.audit.to_bytes().unwrap();
    story.publish_as(&plan, &table, plan.views.len() as u32 + 1);
    expect(&audit(&story, &story.export(0)), Verdict::Incomplete, "no PUBLISH leaf");
    let header = story.grant(&[hub_id(1)]);
    story.view(&Marking::new(Tlp::Amber), Some(header));
    story.logs[0].checkpoint();
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "permits no view of this marking");
}

#[test]
fn openings_are_there_or_erased() {
    let mut story = AuditFixture::told();
    let release = story.release;
    story.logs[0].beside.remove(&release);
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "has no commitment opening");
    story.logs[0].audits.remove(&release);
    let report = audit(&story, &story.export(0));
    expect(&report, Verdict::Incomplete, "neither shown nor erased");
    let public = replay(&ReplayRequest { public_only: true, ..request(&story, &story.export(0)) });
    assert_eq!(public.verdict, Verdict::Incomplete, "the PUBLISH that are shown name a RELEASE that is not");

    let mut story = AuditFixture::told();
    let index = story.views[1];
    let opening = story.logs[0].beside[&index].opening.clone();
    let copied = story.logs[0].beside.get_mut(&story.release).unwrap();
    copied.opening = opening;
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "does not match the leaf's commitment");
    let mut bundle = story.export(0);
    with_manifest(&mut bundle, |manifest| manifest.logs.iter_mut().for_each(|log| log.own = false));
    expect(&audit(&story, &bundle), Verdict::Invalid, "opening");
}

#[test]
fn targets_are_leaves_of_the_log() {
    let mut story = AuditFixture::begin();
    story.publish();
    let flags = cresset_protocol::log::leaf::LeafFlags {
        withdraw: Some(cresset_protocol::log::leaf::WithdrawReason::Error),
        ..cresset_protocol::log::leaf::LeafFlags::default()
    };
    let record = crate::support::log::Record { kind: LeafKind::Withdraw, flags, share: b"", audit: b"", header: None };
    let at = story.logs[0].private_bound(record, cresset_protocol::ids::Binding([9; 32]));
    story.logs[0].beside.remove(&at);
    story.logs[0].audits.remove(&at);
    story.logs[0].checkpoint();
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "WITHDRAW is not an earlier leaf");
}

#[test]
fn a_log_ends_with_its_close_and_stands_still_only_then() {
    let close = |story: &mut AuditFixture| {
        let share = CloseShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            reason: EndReason::Planned,
            successor: None,
            destruction: None,
        };
        story.logs[0].public(PublicShare::Close(share));
    };
    let later =
        |bundle: &mut InMemoryBundle| with_manifest(bundle, |manifest| manifest.created = UnixSeconds(START + 9_999));
    let mut story = AuditFixture::told();
    let mut bundle = story.export(0);
    later(&mut bundle);
    expect(&audit(&story, &bundle), Verdict::Stale, "older than the bundle");
    close(&mut story);
    story.logs[0].checkpoint();
    bundle = story.export(0);
    later(&mut bundle);
    assert_eq!(audit(&story, &bundle).verdict, Verdict::SignedOnly);
    story.logs[0].noise(1);
    story.logs[0].checkpoint();
    expect(&audit(&story, &story.export(0)), Verdict::Invalid, "leaves follow the CLOSE");
}

/// Luxembourg received one object. Its declaration on leaving must match its statements about that object.
#[test]
fn a_hub_that_leaves_accounts_for_what_it_held() {
    let leave = |kept_on: Option<Option<&str>>, destruction: DestructionStatus| {
        let mut story = AuditFixture::told();
        let target = story.leaf(story.views[0]);
        if let Some(kept_on) = kept_on {
            let extent = ErasedExtent::PayloadAndOpening;
            let cause = EraseCause::Leaving;
            let at = UnixSeconds(START + 200);
            story.state(1, vec![SlotStatement::Erase { target, extent, cause, at, kept_on: kept_on.map(Into::into) }]);
        }
        let reason = EndReason::Planned;
        let successor = None;
        let share =
            CloseShare { kind: KindTag, suite: Suite::Hybrid2026, reason, successor, destruction: Some(destruction) };
        story.logs[1].public(PublicShare::Close(share));
        story.logs[1].checkpoint();
        audit(&story, &story.export(1))
    };
    let account = |report: &Report| {
        let log = report.logs.iter().find(|log| log.own).unwrap();
        log.departure.clone().unwrap().account.unwrap()
    };
    for (kept_on, destruction, expected) in [
        (None, DestructionStatus::Complete, DisposalCounts { destroyed: 1, kept: 0, unaccounted: 0 }),
        (Some("order 7/26"), DestructionStatus::SomeKept, DisposalCounts { destroyed: 0, kept: 1, unaccounted: 0 }),
    ] {
        let report = leave(Some(kept_on), destruction);
        assert_eq!((report.verdict, account(&report)), (Verdict::SignedOnly, expected), "{}", report.to_text());
        assert!(report.to_text().contains("left with leaf"));
    }
    expect(&leave(None, DestructionStatus::Complete), Verdict::Invalid, "accounting for 1 objects");
    expect(&leave(Some(Some("order 7/26")), DestructionStatus::Complete), Verdict::Invalid, "keeps no objects");
    expect(&leave(Some(None), DestructionStatus::SomeKept), Verdict::Invalid, "keeps some objects");
}

#[test]
fn a_later_generation_is_recovered_if_a_roster_lists_it() {
    let mut story = AuditFixture::told();
    let before = &story.logs[0];
    let prologue = PreviousGeneration {
        log: before.id,
        origin: before.origin.clone(),
        size: TreeSize(before.size()),
        root: before.tree.root(),
        reason: EndReason::Lost,
    };
    let mut next = Log::plan(story.consortium.id, hub_id(0), &domain(0), Some(prologue.clone()));
    next.genesis();
    let unlisted = {
        let mut alone = Log::plan(story.consortium.id, hub_id(0), &domain(0), None);
        alone.genesis();
        alone.checkpoint();
        let size = alone.size();
        let bundle = story.consortium.bundle(&[(&alone, size, true)]);
        audit(&story, &bundle)
    };
    expect(&unlisted, Verdict::Unanchored, "no roster of the consortium lists this log");
    let logs: Vec<Vec<&Log>> =
        story.logs.iter().enumerate().map(|(n, log)| if n == 0 { vec![log, &next] } else { vec![log] }).collect();
    story.consortium.admit(&logs.iter().map(Vec::as_slice).collect::<Vec<_>>());
    let roster = story.roster();
    let share = |root| {
        PublicShare::Continues(ContinuesShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            log: prologue.log,
            origin: prologue.origin.clone(),
            size: prologue.size,
            root,
            reason: prologue.reason,
            roster_version: roster.version(),
            roster_digest: roster.digest(),
        })
    };
    next.public(share(prologue.root));
    next.checkpoint();
    for log in &mut story.logs[1..] {
        log.heads(&[&next], &roster);
        log.checkpoint();
    }
    let size = next.size();
    let all = |story: &AuditFixture, next: &Log| {
        let mut logs: Vec<_> = story.logs.iter().map(|log| (log, log.size(), false)).collect();
        logs.push((next, size, true));
        story.consortium.bundle(&logs)
    };
    let report = audit(&story, &all(&story, &next));
    assert_eq!(report.verdict, Verdict::Recovered, "{}", report.to_text());
    assert!(report.to_text().contains("The earlier generation hub.at.example/prov/1 is not in scope"));

    // Auditing the hub needs both generations, each from its own bundle. The old log must not pass as the current one.
    let ended = story.export(0);
    let present = all(&story, &next);
    let of_hub = |bundles: &[&InMemoryBundle]| {
        replay(&ReplayRequest { hubs: vec!["AT".to_owned()], ..story.consortium.request(bundles) })
    };
    expect(&of_hub(&[&present]), Verdict::Incomplete, "log's own hub was not provided");
    assert_eq!(of_hub(&[&ended, &present]).verdict, Verdict::Recovered);
    expect(&audit(&story, &ended), Verdict::Incomplete, "hub.at.example/prov/2 is in scope, and no bundle has it");
}

#[test]
fn a_policy_file_says_who_must_confirm() {
    let story = AuditFixture::told();
    let bundle = story.export(0);
    let lines = cresset_audit::keys::policy_lines(&bundle, &story.consortium.id).unwrap();
    let with = |rest: &str| {
        let policy = WitnessPolicy::parse(&format!("{lines}{rest}")).unwrap();
        replay(&ReplayRequest {
            demand: ConfirmationRequirement::Policy(policy),
            consortium: None,
            ..request(&story, &bundle)
        })
        .verdict
    };
    assert_eq!(with("group all all hub.lu.example hub.ee.example hub.fi.example\nquorum all\n"), Verdict::Witnessed);
    assert_eq!(with("quorum hub.at.example\n"), Verdict::SignedOnly, "nobody confirms itself");
    assert_eq!(with("quorum none\n"), Verdict::Witnessed);
    let other = AuditFixture::begin();
    let lines = cresset_audit::keys::policy_lines(&other.export(0), &other.consortium.id).unwrap();
    let policy = WitnessPolicy::parse(&format!("{lines}quorum none\n")).unwrap();
    let report = replay(&ReplayRequest { demand: ConfirmationRequirement::Policy(policy), ..request(&story, &bundle) });
    expect(&report, Verdict::Unanchored, "does not list this log");
}

#[test]
fn scope_is_what_was_asked_for() {
    let story = AuditFixture::told();
    let bundle = story.export(0);
    let of = |hubs: &[&str]| {
        replay(&ReplayRequest { hubs: hubs.iter().map(|hub| (*hub).to_owned()).collect(), ..request(&story, &bundle) })
    };
    assert_eq!(of(&["at"]).verdict, Verdict::Witnessed);
    expect(&of(&["hub.lu.example"]), Verdict::Incomplete, "log's own hub was not provided");
    expect(&of(&["SE"]), Verdict::Incomplete, "no log of hub");
    let mut unconfirmed = AuditFixture::told();
    unconfirmed.record(0, LeafKind::Private, &[0xa1, 0x00, 0x18, 0x25], &[]);
    unconfirmed.logs[0].checkpoint();
    let bundle = unconfirmed.export(0);
    assert_eq!(audit(&unconfirmed, &bundle).verdict, Verdict::SignedOnly);
    let until = unconfirmed.logs[0].leaves[unconfirmed.logs[0].size() as usize - 2].time;
    let report = replay(&ReplayRequest { until: Some(until), ..request(&unconfirmed, &bundle) });
    assert_eq!(report.verdict, Verdict::Witnessed);
}

#[test]
fn what_a_later_version_wrote_is_incomplete_and_is_still_checked_against_its_leaf() {
    let unknown = |code, flags| LeafKind::Unknown { code, flags };
    // A private kind, a public kind, a flag on a known kind, and a record kind behind a PRIVATE leaf.
    for kind in [unknown(33, 0), unknown(10, 0), unknown(32, 0x0004), LeafKind::Private] {
        let mut story = AuditFixture::begin();
        story.publish();
        let flags = cresset_protocol::log::leaf::LeafFlags::default();
        let share = &[0xa1, 0x00, 0x18, 0x63];
        let at = story.logs[0].private(crate::support::log::Record { kind, flags, share, audit: b"why", header: None });
        story.logs[0].checkpoint();
        expect(&audit(&story, &story.export(0)), Verdict::Incomplete, "use a newer cresset-audit");
        story.logs[0].audits.get_mut(&at).unwrap().audit.push(0);
        expect(&audit(&story, &story.export(0)), Verdict::Invalid, "inner MAC");
    }
}

mod slow {
    use super::*;

    #[test]
    fn hostile_bytes_never_panic() {
        let story = AuditFixture::told();
        let bundle = story.export(0);
        // Replace each file in turn with short garbage, and update its digest.
        for path in bundle.0.keys().filter(|path| *path != MANIFEST_PATH) {
            for content in [&b""[..], &[0xff; 3], &[0x9b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], &[0; 82]] {
                let mut bundle = bundle.clone();
                bundle.0.insert(path.clone(), content.to_vec());
                with_manifest(&mut bundle, |manifest| {
                    let file = manifest.files.iter_mut().find(|file| file.path == *path).unwrap();
                    *file = BundledFile::of(path, content);
                });
                assert_ne!(audit(&story, &bundle).verdict, Verdict::Witnessed, "{path}");
            }
        }
    }
}
