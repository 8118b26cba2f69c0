use cresset_protocol::codec;
use cresset_protocol::ids::{Binding, LeafIndex, NodeHash, RosterDigest, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::evidence::{EvidenceShare, LeafPath};
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{Leaf, LeafFlags};
use cresset_protocol::log::merkle::root_of;
use cresset_protocol::log::public::{HeadsShare, PublicShare};
use cresset_protocol::log::record::{Blinding, Opening, empty_audit};
use cresset_protocol::suite::Suite;
use cresset_protocol::sync::directory::LogDirectory;
use cresset_protocol::sync::engine::{
    EVIDENCE_BURST, FORK_PAUSE_S, INQUIRY_S, INQUIRY_STALL_S, SyncEngineInput, SyncEngineOutput,
};

use super::harness::{Hub, announce, brief, engine, package, tell_note};
use crate::consortium::{CONSORTIUM, KeyedHash, NOW, OwnLog, bare, directory, hub, keys, log, roster};

/// Two histories of log 1 that share `common` leaves, followed by `one` and `other` different leaves.
fn forked(common: u64, one: u64, other: u64) -> (OwnLog, OwnLog) {
    let mut a = OwnLog::new(1);
    a.flush_bare(common);
    let mut b = a.clone();
    a.flush_bare(one);
    b.flush((0..other).map(|n| bare(1_000_000 + n)).collect());
    (a, b)
}

/// An engine that holds a log as hub 1 announced it.
fn holding(own: &OwnLog) -> Hub {
    let mut engine = engine();
    announce(&mut engine, 1, &OwnLog::new(own.number).flush(own.entries.clone()));
    assert_eq!(engine.mirror_size(&log(own.number)), own.frontier.size());
    engine
}

/// Responds to all proof requests as hub 2, which has the history `other`.
fn answered(engine: &mut Hub, mut outputs: Vec<SyncEngineOutput>, other: &OwnLog) -> Vec<SyncEngineOutput> {
    while let Some(at) = outputs.iter().position(|output| matches!(output, SyncEngineOutput::AskPath { .. })) {
        let SyncEngineOutput::AskPath { peer, log, index, size, root } = outputs.remove(at) else { unreachable!() };
        let has_it = peer == hub(2) && root_of(&other.tree, size) == Ok(root);
        let path = has_it.then(|| LeafPath::of(&other.tree, index, size).unwrap());
        outputs.extend(engine.step(NOW, SyncEngineInput::Path { from: peer, log, index, path }));
    }
    outputs
}

/// Asserts that exactly one fork was reported, and returns its evidence.
fn convicted(outputs: &[SyncEngineOutput], at: u64) -> EvidenceShare {
    let convictions = outputs.iter().filter_map(|output| match output {
        SyncEngineOutput::Convicted { at, evidence } => Some((*at, evidence.as_ref().clone())),
        _ => None,
    });
    let [(size, evidence)] = &convictions.collect::<Vec<_>>()[..] else { panic!("{:?}", brief(outputs)) };
    assert_eq!(size.0, at);
    let directory = directory();
    directory.log(&log(1)).unwrap().verify_evidence(evidence, &KeyedHash).unwrap();
    evidence.clone()
}

/// A public leaf of some hub's log.
fn public(number: u8, share: &PublicShare, binding: Binding) -> Entry {
    let kind = share.leaf_kind();
    let flags = LeafFlags::default();
    let inner_mac = empty_audit(Blinding::new([8; 32])).inner_mac();
    let opening = Opening { r: Blinding::new([7; 32]), share: share.to_bytes(), inner_mac };
    let commitment = opening.commitment(&CONSORTIUM, &log(number), kind, flags);
    Entry { leaf: Leaf { kind, flags, time: NOW, commitment, binding }, header: None, opening: Some(opening) }
}

fn evidence_leaf(share: &EvidenceShare) -> Entry {
    public(2, &PublicShare::Evidence(Box::new(share.clone())), Binding([0; 32]))
}

/// Evidence as another hub would have found it.
fn evidence(common: u64) -> EvidenceShare {
    let (a, b) = forked(common, 3, 5);
    let mut engine = holding(&a);
    let outputs = tell_note(&mut engine, 2, 1, b.note());
    let outputs = fetched(&mut engine, outputs, &b);
    convicted(&outputs, common)
}

/// Serves the first package of a fetch as hub 2, and responds to the resulting proof requests.
fn fetched(engine: &mut Hub, outputs: Vec<SyncEngineOutput>, other: &OwnLog) -> Vec<SyncEngineOutput> {
    let from = outputs.iter().find_map(|output| match output {
        SyncEngineOutput::Fetch { from, .. } => Some(from.0),
        _ => None,
    });
    let outputs = package(engine, 2, other, from.expect("a fetch"));
    answered(engine, outputs, other)
}

#[test]
fn an_announcement_of_another_history_convicts() {
    let (a, b) = forked(2, 1, 2);
    let mut engine = holding(&a);
    let whole = OwnLog::new(1).flush(b.entries.clone());
    let outputs = announce(&mut engine, 2, &whole);
    assert_eq!(brief(&outputs), ["Accept", "ask 2 for leaf 3 of 4"]);
    convicted(&answered(&mut engine, outputs, &b), 2);
    assert_eq!((engine.mirror_size(&log(1)), engine.mirror_head(&log(1))), (TreeSize(3), Some(&a.head())));
}

#[test]
fn a_note_of_another_history_convicts_whatever_its_size() {
    for (common, one, other) in [(0, 1, 1), (0, 7, 3), (5, 3, 3), (40, 60, 2), (255, 300, 299), (1_000, 24, 1)] {
        let (a, b) = forked(common, one, other);
        let mut engine = holding(&a);
        let outputs = tell_note(&mut engine, 2, 1, b.note());
        convicted(&answered(&mut engine, outputs, &b), common);
        assert_eq!(engine.frozen_at(&log(1)), Some(TreeSize(common)), "{common} {one} {other}");
    }
}

#[test]
fn a_late_announcement_of_another_history_convicts() {
    let (a, b) = forked(2, 5, 1);
    let mut engine = holding(&a);
    let outputs = announce(&mut engine, 2, &OwnLog::new(1).flush(b.entries.clone()));
    convicted(&answered(&mut engine, outputs, &b), 2);
}

#[test]
fn a_fork_met_while_fetching_convicts_the_log_and_not_the_peer() {
    for (common, one, other) in [(3, 1, 8), (0, 2, 300), (299, 1, 2)] {
        let (a, b) = forked(common, one, other);
        let mut engine = holding(&a);
        let outputs = tell_note(&mut engine, 2, 1, b.note());
        let outputs = fetched(&mut engine, outputs, &b);
        convicted(&outputs, common);
        assert!(!brief(&outputs).iter().any(|one| one.starts_with("Package")), "{:?}", brief(&outputs));
    }
}

#[test]
fn a_peer_that_forges_packages_convicts_nobody() {
    let mut own = OwnLog::new(1);
    let mut engine = engine();
    announce(&mut engine, 1, &own.flush_bare(3));
    own.flush_bare(4);
    tell_note(&mut engine, 2, 1, own.note());
    let mut forged = own.package(3);
    forged.entries[1] = bare(99);
    let outputs = engine.step(NOW, SyncEngineInput::Package { from: hub(2), log: log(1), bytes: forged.to_bytes() });
    assert_eq!(brief(&outputs), ["ask 2 for leaf 3 of 7"]);
    assert_eq!(brief(&answered(&mut engine, outputs, &own)), ["Package by 2"]);
    assert_eq!(engine.frozen_at(&log(1)), None);
}

/// A leaf of hub 2 that confirms a head of log 1.
fn heads_leaf(size: u64, root: NodeHash) -> Entry {
    let heads = vec![LogHead { log: log(1), size: TreeSize(size), root }];
    let roster_version = RosterVersion(1);
    let roster_digest = RosterDigest([0; 32]);
    let kind = KindTag;
    let suite = Suite::Hybrid2026;
    let share = PublicShare::Heads(HeadsShare { kind, suite, heads, roster_version, roster_digest });
    public(2, &share, Binding([1; 32]))
}

#[test]
fn heads_in_a_log_cause_few_questions_whatever_they_say() {
    let a = forked(2, 3, 2).0;
    let mut witness = OwnLog::new(2);
    let mut engine = holding(&a);
    engine.step(NOW, SyncEngineInput::PeerDown(hub(2)));
    engine.step(NOW, SyncEngineInput::PeerUp(hub(0xa)));
    let mut asked = 0;
    for n in 0..3 * EVIDENCE_BURST {
        let lie = witness.flush(vec![heads_leaf(4, NodeHash([n as u8; 32]))]);
        let outputs = announce(&mut engine, 1, &lie);
        asked += outputs.iter().filter(|output| matches!(output, SyncEngineOutput::AskNotes { .. })).count();
    }
    assert_eq!(asked, EVIDENCE_BURST as usize);
}

#[test]
fn a_head_that_another_hubs_log_names_is_compared() {
    let (a, b) = forked(2, 3, 2);
    let mut engine = holding(&a);
    let mut witness = OwnLog::new(2);
    let agreeing = witness.flush(vec![heads_leaf(5, a.frontier.root())]);
    assert_eq!(brief(&announce(&mut engine, 2, &agreeing)), ["Accept", "commit 0..1"]);
    let other = witness.flush(vec![heads_leaf(4, b.frontier.root())]);
    let outputs = announce(&mut engine, 1, &other);
    assert_eq!(brief(&outputs), ["Accept", "ask 2 for notes [Some(4)]", "commit 1..2"]);
}

#[test]
fn a_fork_is_shown_even_if_nobody_has_the_other_history() {
    let nobody = OwnLog::new(1);
    for (one, other) in [(3, 3), (5, 1)] {
        let (a, b) = forked(2, one, other);
        let mut engine = holding(&a);
        let outputs = tell_note(&mut engine, 2, 1, b.note());
        // The log is frozen at the larger checkpoint until the fork point is known.
        convicted(&answered(&mut engine, outputs, &nobody), 2 + one);
        let found = OwnLog::new(2).flush(vec![evidence_leaf(&evidence(2))]);
        assert_eq!(brief(&announce(&mut engine, 2, &found)), ["Accept", "convicted at 2", "commit 0..1"]);
    }
    // A longer history proves nothing by itself, because it may extend the local one.
    let (a, b) = forked(2, 1, 3);
    let mut engine = holding(&a);
    tell_note(&mut engine, 2, 1, b.note());
    let outputs = package(&mut engine, 2, &b, 3);
    answered(&mut engine, outputs, &nobody);
    assert_eq!(engine.frozen_at(&log(1)), None);
}

#[test]
fn silence_and_false_paths_send_the_question_elsewhere() {
    let (a, b) = forked(2, 2, 1);
    let mut engine = holding(&a);
    let outputs = tell_note(&mut engine, 1, 1, b.note());
    assert_eq!(brief(&outputs), ["ask 1 for leaf 1 of 3"]);
    let false_path = LeafPath { leaf: NodeHash([1; 32]), proof: vec![NodeHash([2; 32]); 2] };
    let answer = SyncEngineInput::Path { from: hub(1), log: log(1), index: LeafIndex(1), path: Some(false_path) };
    assert_eq!(brief(&engine.step(NOW, answer.clone())), ["ask 2 for leaf 1 of 3"]);
    // An answer that comes too late, or from somebody else, changes nothing.
    assert_eq!(brief(&engine.step(NOW, answer)), [""; 0]);

    let mut engine = holding(&a);
    tell_note(&mut engine, 1, 1, b.note());
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Tick)), [""; 0]);
    let later = UnixSeconds(NOW.0 + INQUIRY_STALL_S);
    let outputs = engine.step(later, SyncEngineInput::Tick);
    assert_eq!(brief(&outputs), ["ask 2 for leaf 1 of 3"]);
    convicted(&answered(&mut engine, outputs, &b), 2);

    let mut engine = holding(&a);
    tell_note(&mut engine, 1, 1, b.note());
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::PeerDown(hub(1)))), ["ask 2 for leaf 1 of 3"]);
}

#[test]
fn evidence_in_a_log_freezes_once_and_only_ever_further_down() {
    let (a, _) = forked(6, 3, 5);
    let mut engine = holding(&a);
    let mut witness = OwnLog::new(2);
    let mut hear = |engine: &mut Hub, share: &EvidenceShare| {
        let announcement = witness.flush(vec![evidence_leaf(share)]);
        let mut said = brief(&announce(engine, 2, &announcement));
        said.retain(|one| one != "Accept" && !one.starts_with("commit"));
        said
    };
    assert_eq!(hear(&mut engine, &evidence(6)), ["convicted at 6", "testify"]);
    assert_eq!(hear(&mut engine, &evidence(6)), [""; 0]);
    assert_eq!(hear(&mut engine, &evidence(7)), [""; 0]);
    // Each earlier fork point applies immediately, but only the earliest is written to the hub's log.
    assert_eq!(hear(&mut engine, &evidence(4)), ["convicted at 4"]);
    assert_eq!(hear(&mut engine, &evidence(3)), ["convicted at 3"]);
    assert_eq!(engine.frozen_at(&log(1)), Some(TreeSize(3)));
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Tick)), [""; 0]);
    let mut told = engine.step(UnixSeconds(NOW.0 + FORK_PAUSE_S), SyncEngineInput::Tick);
    let Some(SyncEngineOutput::Testify(share)) = told.pop() else { panic!("{told:?}") };
    assert_eq!(share.freezes_at(), TreeSize(3));
    assert_eq!(brief(&engine.step(UnixSeconds(NOW.0 + 9 * FORK_PAUSE_S), SyncEngineInput::Tick)), ["ask 1", "ask 2"]);
}

#[test]
fn lines_of_strangers_in_a_note_change_nothing() {
    let good = evidence(6);
    // Signature lines of unknown keys are unauthenticated, so their time stamps must be ignored.
    let decorated = |note: &String| {
        let mut strange = OwnLog::new(1).head();
        strange.timestamp = UnixSeconds(0);
        let lines = strange.to_note(&keys(9)).split_once("\n\n").unwrap().1.to_owned();
        note.replacen("\n\n", &format!("\n\n{lines}"), 1)
    };
    for (older, newer) in [(true, false), (false, true)] {
        let pick = |note: &String, strange| if strange { decorated(note) } else { note.clone() };
        let share = EvidenceShare { older: pick(&good.older, older), newer: pick(&good.newer, newer), ..good.clone() };
        assert_ne!(share, good);
        let outputs = announce(&mut engine(), 2, &OwnLog::new(2).flush(vec![evidence_leaf(&share)]));
        // The forwarded evidence is normalised.
        assert_eq!(convicted(&outputs, 6), good);
    }
}

#[test]
fn evidence_that_proves_nothing_freezes_nothing() {
    let good = evidence(6);
    let check = |change: &dyn Fn(&mut EvidenceShare), roster: LogDirectory| {
        let mut share = good.clone();
        change(&mut share);
        let mut engine = engine();
        engine.step(NOW, SyncEngineInput::Directory(std::sync::Arc::new(roster)));
        let announcement = OwnLog::new(2).flush(vec![evidence_leaf(&share)]);
        assert_eq!(brief(&announce(&mut engine, 2, &announcement)), ["Accept", "commit 0..1"]);
    };
    check(&|share| share.newer = share.older.clone(), directory());
    check(&|share| share.log = log(0xee), directory());
    check(&|share| share.log = log(0), directory());
    // Evidence signed with retired keys is ignored, because a leaked old key could forge it.
    let mut retired = roster();
    retired.hubs[1].logs[0].keys[0].until = Some(NOW);
    check(&|_| {}, LogDirectory::from_roster(CONSORTIUM, &retired));
    retired.hubs[1].logs[0].keys[0].until = Some(UnixSeconds(NOW.0 + 1));
    let mut engine = engine();
    engine.step(
        UnixSeconds(NOW.0 + 1),
        SyncEngineInput::Directory(LogDirectory::from_roster(CONSORTIUM, &retired).into()),
    );
    engine.resume_frozen(&good);
    assert_eq!(engine.frozen_at(&log(1)), Some(TreeSize(6)));
}

#[test]
fn a_hub_that_floods_with_evidence_spends_its_own_budget() {
    let mut engine = engine();
    let nothing = EvidenceShare { newer: String::new(), ..evidence(6) };
    let mut witness = OwnLog::new(2);
    for _ in 0..EVIDENCE_BURST {
        announce(&mut engine, 2, &witness.flush(vec![evidence_leaf(&nothing)]));
    }
    announce(&mut engine, 2, &witness.flush(vec![evidence_leaf(&evidence(6))]));
    assert_eq!(engine.frozen_at(&log(1)), None);
    // Rate-limited evidence is processed later.
    let outputs = engine.step(UnixSeconds(NOW.0 + 1), SyncEngineInput::Tick);
    assert!(brief(&outputs).contains(&"convicted at 6".to_owned()), "{:?}", brief(&outputs));
}

#[test]
fn nothing_more_is_taken_of_a_frozen_log() {
    let (mut a, b) = forked(2, 1, 1);
    let mut engine = holding(&a);
    let outputs = tell_note(&mut engine, 2, 1, b.note());
    convicted(&answered(&mut engine, outputs, &b), 2);
    assert_eq!(brief(&announce(&mut engine, 1, &a.flush_bare(1))), ["Ignore"]);
    assert_eq!(brief(&tell_note(&mut engine, 2, 1, a.note())), [""; 0]);
    let head = LogHead { log: log(1), size: a.frontier.size(), root: a.frontier.root() };
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Heads { from: hub(2), heads: vec![head] })), [""; 0]);
    assert_eq!(brief(&package(&mut engine, 2, &a, 3)), ["Unsolicited by 2"]);
    assert_eq!((engine.mirror_size(&log(1)), engine.lag()), (TreeSize(3), 0));
    // Other logs continue to sync.
    assert_eq!(brief(&announce(&mut engine, 1, &OwnLog::new(2).flush_bare(1))), ["Accept", "commit 0..1"]);
}

#[test]
fn a_hub_that_is_behind_fetches_what_both_histories_have() {
    let mut engine = engine();
    let mut common = OwnLog::new(1);
    engine.resume_frozen(&evidence(300));
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Tick)), ["fetch 0..300 of 300 from 1", "testify"]);
    common.flush_bare(300);
    let refused = SyncEngineInput::FetchEnded { from: hub(1), log: log(1) };
    assert_eq!(brief(&engine.step(NOW, refused)), [""; 0]);
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Tick)), ["fetch 0..300 of 300 from 2"]);
    assert_eq!(brief(&package(&mut engine, 2, &common, 0)), ["commit 0..256"]);
    assert_eq!(brief(&package(&mut engine, 2, &common, 256)), ["commit 256..300"]);
    engine.step(NOW, SyncEngineInput::FetchEnded { from: hub(2), log: log(1) });
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Tick)), [""; 0]);
}

#[test]
fn a_hub_hears_that_its_own_log_is_convicted() {
    let mut engine = engine();
    let mut witness = OwnLog::new(2);
    let mut a = OwnLog::new(0);
    a.flush_bare(3);
    let mut b = OwnLog::new(0);
    b.flush(vec![bare(7)]);
    let kind = KindTag;
    let suite = Suite::Hybrid2026;
    let transcript = Vec::new();
    let path = |own: &OwnLog| LeafPath::of(&own.tree, LeafIndex(0), own.frontier.size()).unwrap();
    let fork = cresset_protocol::log::evidence::ForkPoint { index: LeafIndex(0), older: path(&b), newer: path(&a) };
    let older = b.note();
    let newer = a.note();
    let share = EvidenceShare { kind, suite, log: log(0), older, newer, transcript, fork: Some(fork) };
    assert!(codec::encode(&share).len() < 16_384);
    let announcement = witness.flush(vec![evidence_leaf(&share)]);
    assert_eq!(brief(&announce(&mut engine, 2, &announcement)), ["Accept", "convicted at 0", "commit 0..1"]);
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Tick)), [""; 0]);
    // The writer still receives peers' heads of its log.
    assert_eq!(brief(&tell_note(&mut engine, 1, 0, a.note())), ["own head 3"]);
    let head = LogHead { log: log(0), size: a.frontier.size(), root: a.frontier.root() };
    let outputs = engine.step(NOW, SyncEngineInput::Heads { from: hub(1), heads: vec![head] });
    assert_eq!(brief(&outputs), ["ask 1 for notes [None]"]);
}

/// Evidence that `own` conflicts with a checkpoint of `size` leaves which no peer has.
fn evidence_of_a_lie(own: &OwnLog, size: u64) -> EvidenceShare {
    let mut lie = OwnLog::new(1);
    lie.flush((0..size).map(|n| bare(2_000_000 + n)).collect());
    let mut engine = holding(own);
    let outputs = tell_note(&mut engine, 2, 1, lie.note());
    convicted(&answered(&mut engine, outputs, &OwnLog::new(1)), own.frontier.size().0)
}

/// Delivers evidence through the log of hub 2, and responds to proof requests from the history `other`.
fn hear(engine: &mut Hub, share: &EvidenceShare, other: &OwnLog) -> Vec<SyncEngineOutput> {
    let outputs = announce(engine, 2, &OwnLog::new(2).flush(vec![evidence_leaf(share)]));
    answered(engine, outputs, other)
}

#[test]
fn a_note_without_leaves_leaves_all_hubs_at_one_size() {
    let mut own = OwnLog::new(1);
    own.flush_bare(5);
    let lie = evidence_of_a_lie(&own, 3);
    // A mirror beyond the frozen size stops.
    let mut longer = own.clone();
    longer.flush_bare(4);
    let mut ahead = holding(&longer);
    convicted(&hear(&mut ahead, &lie, &own), 5);
    assert_eq!(ahead.frozen_at(&log(1)), Some(TreeSize(5)));
    // A mirror below the frozen size catches up to it.
    let mut shorter = OwnLog::new(1);
    shorter.flush_bare(2);
    let mut behind = holding(&shorter);
    convicted(&hear(&mut behind, &lie, &own), 5);
    assert_eq!(brief(&behind.step(NOW, SyncEngineInput::Tick)), ["fetch 2..5 of 5 from 1"]);
    assert_eq!(brief(&package(&mut behind, 1, &own, 2)), ["commit 2..5"]);
    assert_eq!(behind.mirror_size(&log(1)), TreeSize(5));
}

#[test]
fn a_hub_with_another_history_than_a_lie_was_held_against_finds_the_fork() {
    let (a, b) = forked(2, 3, 4);
    let lie = evidence_of_a_lie(&a, 3);
    let mut engine = holding(&b);
    let outputs = hear(&mut engine, &lie, &a);
    assert!(brief(&outputs).contains(&"convicted at 5".to_owned()), "{:?}", brief(&outputs));
    assert_eq!(engine.frozen_at(&log(1)), Some(TreeSize(2)));
}

#[test]
fn a_shallow_fork_hides_no_deeper_one() {
    // Hub 2 has one of two histories that diverge after 6 leaves. This hub has a third, which diverges after 3.
    let (a, b) = forked(6, 3, 5);
    for (leaves, other) in [(2, &a), (9, &b)] {
        let mut third = OwnLog::new(1);
        third.flush(a.entries[..3].to_vec());
        third.flush((0..leaves).map(|n| bare(3_000_000 + n)).collect());
        let mut engine = holding(&third);
        hear(&mut engine, &evidence(6), other);
        if third.frontier.size() < TreeSize(6) {
            // The local copy is too short to compare, so only the fetch up to the known fork reveals the conflict.
            let outputs = engine.step(NOW, SyncEngineInput::Tick);
            assert_eq!(brief(&outputs), ["fetch 5..6 of 6 from 1"]);
            let outputs = package(&mut engine, 1, other, 5);
            assert!(!brief(&outputs).iter().any(|one| one.starts_with("Package")), "{:?}", brief(&outputs));
            answered(&mut engine, outputs, other);
        }
        assert_eq!(engine.frozen_at(&log(1)), Some(TreeSize(3)), "{leaves}");
    }
}

#[test]
fn a_frozen_log_grows_up_to_its_end_under_any_note_that_fits() {
    let mut own = OwnLog::new(1);
    let mut engine = engine();
    announce(&mut engine, 1, &own.flush_bare(2));
    // Only the forger has the leaves up to the fork point.
    engine.resume_frozen(&evidence(6));
    own.flush_bare(2);
    assert_eq!(brief(&tell_note(&mut engine, 2, 1, own.note())), ["fetch 2..4 of 4 from 2"]);
    assert_eq!(brief(&package(&mut engine, 2, &own, 2)), ["commit 2..4"]);
    engine.step(NOW, SyncEngineInput::FetchEnded { from: hub(2), log: log(1) });
    own.flush_bare(5);
    assert_eq!(brief(&tell_note(&mut engine, 2, 1, own.note())), ["fetch 4..6 of 9 from 2"]);
    // Leaves beyond the frozen size are never accepted.
    assert_eq!(brief(&package(&mut engine, 2, &own, 4)), [""; 0]);
    assert_eq!(engine.mirror_size(&log(1)), TreeSize(4));
}

#[test]
fn evidence_waits_for_the_roster_that_knows_the_log() {
    let good = evidence(6);
    let mut engine = engine();
    let mut older = roster();
    older.hubs.remove(1);
    engine.step(NOW, SyncEngineInput::Directory(LogDirectory::from_roster(CONSORTIUM, &older).into()));
    let outputs = announce(&mut engine, 2, &OwnLog::new(2).flush(vec![evidence_leaf(&good)]));
    assert_eq!(brief(&outputs), ["Accept", "commit 0..1"]);
    let outputs = engine.step(NOW, SyncEngineInput::Directory(directory().into()));
    assert_eq!(brief(&outputs), ["convicted at 6", "testify"]);
}

#[test]
fn a_search_ends_whatever_peers_answer() {
    let (a, b) = forked(2, 3, 1);
    let mut engine = holding(&a);
    for n in 3..40 {
        engine.step(NOW, SyncEngineInput::PeerUp(hub(n)));
    }
    tell_note(&mut engine, 2, 1, b.note());
    let mut now = NOW;
    while engine.frozen_at(&log(1)).is_none() {
        now = UnixSeconds(now.0 + 1);
        engine.step(now, SyncEngineInput::Tick);
        assert!(now.0 <= NOW.0 + INQUIRY_S, "still searching");
    }
    assert_eq!(engine.frozen_at(&log(1)), Some(TreeSize(5)));
}
