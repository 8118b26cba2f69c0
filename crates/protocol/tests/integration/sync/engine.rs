use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, TreeSize, UnixSeconds};
use cresset_protocol::limits::ANNOUNCEMENTS_QUEUED_MAX;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::sync::announcement::Announcement;
use cresset_protocol::sync::comparison::NOTES_PER_REQUEST_MAX;
use cresset_protocol::sync::engine::{
    CHECKPOINT_BURST, CHECKPOINTS_PER_S, FETCH_STALL_S, HEADS_COMPARE_S, MirrorState, NEIGHBOUR_BURST, SyncEngineInput,
    SyncEngineOutput,
};

use super::harness::{Hub, announce, announce_at, brief, engine, package, tell_note};
use crate::consortium::{KEYS_FROM, NOW, OwnLog, REMOVED, directory, hub, log, note_over};

#[test]
fn an_announcement_that_joins_is_forwarded_and_committed_once() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    let announcement = own.flush_bare(3);
    assert_eq!(brief(&announce(&mut engine, 1, &announcement)), ["Accept", "commit 0..3"]);
    for from in [1, 2, 2, 1] {
        assert_eq!(brief(&announce(&mut engine, from, &announcement)), ["Ignore"]);
    }
    assert_eq!(engine.mirror_size(&log(1)), TreeSize(3));
    assert_eq!(engine.mirror_head(&log(1)), Some(&own.head()));
    assert_eq!(brief(&announce(&mut engine, 2, &own.flush_bare(2))), ["Accept", "commit 3..5"]);
}

#[test]
fn one_variant_of_a_size_is_forwarded() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    let whole = own.flush(vec![crate::consortium::urgent(1)]);
    let mut shortened = whole.clone();
    shortened.inline.clear();
    assert_eq!(brief(&announce(&mut engine, 2, &shortened)), ["Accept", "commit 0..1"]);
    assert_eq!(brief(&announce(&mut engine, 1, &whole)), ["Ignore"]);
}

#[test]
fn an_older_announcement_is_used_but_not_forwarded() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    let first = own.flush_bare(2);
    let second = own.flush_bare(2);
    assert_eq!(brief(&announce(&mut engine, 1, &second)), ["Accept", "fetch 0..4 of 4 from 1"]);
    // The missing announcement is applied, followed by the queued one.
    assert_eq!(brief(&announce(&mut engine, 1, &first)), ["Ignore", "commit 0..2", "commit 2..4"]);
}

#[test]
fn a_gap_is_fetched_and_what_was_kept_joins() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(300);
    let at_300 = own.clone();
    assert_eq!(brief(&announce(&mut engine, 1, &own.flush_bare(1))), ["Accept", "fetch 0..301 of 301 from 1"]);
    assert_eq!(brief(&announce(&mut engine, 1, &own.flush_bare(2))), ["Accept"]);
    assert_eq!(engine.lag(), 303);
    let mut at_301 = at_300;
    at_301.flush(own.entries[300..301].to_vec());
    assert_eq!(brief(&package(&mut engine, 1, &at_301, 0)), ["commit 0..256"]);
    assert_eq!(brief(&package(&mut engine, 1, &at_301, 256)), ["commit 256..301"]);
    // The target has grown meanwhile.
    let ended = engine.step(NOW, SyncEngineInput::FetchEnded { from: hub(1), log: log(1) });
    assert_eq!(brief(&ended), ["fetch 301..303 of 303 from 1"]);
    assert_eq!(brief(&package(&mut engine, 1, &own, 301)), ["commit 301..303"]);
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::FetchEnded { from: hub(1), log: log(1) })), [""; 0]);
    assert_eq!((engine.lag(), engine.mirror_head(&log(1))), (0, Some(&own.head())));
}

#[test]
fn kept_announcements_are_bounded() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    let missing = own.flush_bare(1);
    let kept: Vec<Announcement> = (0..=ANNOUNCEMENTS_QUEUED_MAX).map(|_| own.flush_bare(1)).collect();
    for announcement in &kept {
        announce(&mut engine, 1, announcement);
    }
    // The oldest queued announcement was evicted, which leaves a gap before the others.
    assert_eq!(brief(&announce(&mut engine, 1, &missing)), ["Ignore", "commit 0..1"]);
    assert_eq!(brief(&announce(&mut engine, 1, &kept[0]))[..2], ["Ignore", "commit 1..2"]);
}

#[test]
fn lies_are_rejected_and_unknowns_ignored() {
    let mut own = OwnLog::new(1);
    let good = own.flush_bare(2);
    let check = |change: fn(&mut Announcement), expected: &[&str]| {
        let mut changed = good.clone();
        change(&mut changed);
        assert_eq!(brief(&announce(&mut engine(), 2, &changed)), expected);
    };
    check(|a| a.entries.swap(0, 1), &["Reject", "Announcement by 2"]);
    check(|a| a.note.clear(), &["Reject", "Announcement by 2"]);
    check(|a| a.log = log(0xee), &["Ignore"]);
    // Announcements of the hub's own log or a removed hub's log are ignored.
    check(|a| a.log = log(0), &["Ignore"]);
    check(|a| a.log = log(REMOVED), &["Ignore"]);
    check(|a| a.note = note_over(1, 2, &Frontier::new(), UnixSeconds(KEYS_FROM.0 - 1)), &["Ignore"]);
    assert_eq!(brief(&announce_at(&mut engine(), NOW, 2, vec![0x80])), ["Reject", "Announcement by 2"]);
}

#[test]
fn only_heads_that_are_news_cost_a_note() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    announce(&mut engine, 1, &own.flush_bare(3));
    let head = |of, size, root| LogHead { log: log(of), size: TreeSize(size), root };
    let check = |engine: &mut Hub, head: LogHead, expected: &[&str]| {
        assert_eq!(brief(&engine.step(NOW, SyncEngineInput::Heads { from: hub(2), heads: vec![head] })), expected);
    };
    check(&mut engine, head(1, 3, own.frontier.root()), &[]);
    check(&mut engine, head(1, 4, own.frontier.root()), &["ask 2 for notes [None]"]);
    check(&mut engine, head(1, 2, own.frontier.root()), &["ask 2 for notes [Some(2)]"]);
    check(&mut engine, head(2, 1, own.frontier.root()), &["ask 2 for notes [None]"]);
    check(&mut engine, head(0xee, 1, own.frontier.root()), &[]);
    let many = vec![head(2, 1, own.frontier.root()); NOTES_PER_REQUEST_MAX + 1];
    assert_eq!(engine.step(NOW, SyncEngineInput::Heads { from: hub(2), heads: many }).len(), 2);
}

#[test]
fn a_larger_head_starts_a_fetch_from_whoever_has_it() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(10);
    assert_eq!(brief(&tell_note(&mut engine, 2, 1, own.note())), ["fetch 0..10 of 10 from 2"]);
    // One fetch per log.
    assert_eq!(brief(&tell_note(&mut engine, 1, 1, own.note())), [""; 0]);
}

#[test]
fn one_request_asks_for_a_bounded_range() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(9_000);
    assert_eq!(brief(&tell_note(&mut engine, 1, 1, own.note())), ["fetch 0..8192 of 9000 from 1"]);
}

#[test]
fn heads_that_lie_end_the_answer() {
    let mut own = OwnLog::new(1);
    own.flush_bare(2);
    let signature_broken = {
        let note = own.note();
        let at = note.len() - 30;
        let other = if note.as_bytes()[at] == b'A' { "B" } else { "A" };
        let mut note = note;
        note.replace_range(at..=at, other);
        note
    };
    for lie in [String::new(), signature_broken, OwnLog::new(2).note()] {
        let mut engine = engine();
        let notes = vec![(log(1), lie), (log(1), own.note())];
        let outputs = engine.step(NOW, SyncEngineInput::Notes { from: hub(2), notes });
        assert_eq!(brief(&outputs), ["Head by 2"]);
    }
}

#[test]
fn heads_that_this_roster_does_not_know_are_skipped() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(2);
    let early = note_over(2, 1, &Frontier::new(), UnixSeconds(KEYS_FROM.0 - 1));
    let notes = vec![(log(0xee), String::new()), (log(2), early), (log(1), own.note())];
    let outputs = engine.step(NOW, SyncEngineInput::Notes { from: hub(2), notes });
    assert_eq!(brief(&outputs), ["fetch 0..2 of 2 from 2"]);
}

#[test]
fn a_peers_head_of_the_own_log_goes_to_the_gate() {
    let mut engine = engine();
    let mut own = OwnLog::new(0);
    own.flush_bare(2);
    assert_eq!(brief(&tell_note(&mut engine, 1, 0, own.note())), ["own head 2"]);
    assert_eq!(engine.mirror_size(&log(0)), TreeSize(0));
}

#[test]
fn a_package_that_nobody_asked_for_is_not_looked_at() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(2);
    assert_eq!(brief(&package(&mut engine, 2, &own, 0)), ["Unsolicited by 2"]);
    tell_note(&mut engine, 1, 1, own.note());
    assert_eq!(brief(&package(&mut engine, 2, &own, 0)), ["Unsolicited by 2"]);
    assert_eq!(brief(&package(&mut engine, 1, &own, 0)), ["commit 0..2"]);
}

#[test]
fn a_package_that_does_not_verify_sends_the_fetch_elsewhere() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(4);
    tell_note(&mut engine, 1, 1, own.note());
    tell_note(&mut engine, 2, 1, own.note());
    let mut forged = own.package(0);
    forged.entries[1] = crate::consortium::bare(99);
    let outputs = engine.step(NOW, SyncEngineInput::Package { from: hub(1), log: log(1), bytes: forged.to_bytes() });
    assert_eq!(brief(&outputs), ["Package by 1", "fetch 0..4 of 4 from 2"]);
    // Late packages of the first peer are surplus now.
    assert_eq!(brief(&package(&mut engine, 1, &own, 0)), ["Unsolicited by 1"]);
    assert_eq!(brief(&package(&mut engine, 2, &own, 0)), ["commit 0..4"]);
}

#[test]
fn a_stalled_fetch_goes_to_another_peer() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(4);
    tell_note(&mut engine, 1, 1, own.note());
    tell_note(&mut engine, 2, 1, own.note());
    let tick = |engine: &mut Hub, seconds| brief(&engine.step(UnixSeconds(NOW.0 + seconds), SyncEngineInput::Tick));
    assert_eq!(tick(&mut engine, FETCH_STALL_S - 1), [""; 0]);
    assert_eq!(tick(&mut engine, FETCH_STALL_S), ["fetch 0..4 of 4 from 2"]);
    // All peers have timed out. A peer is tried again when it reports a head.
    assert_eq!(tick(&mut engine, 2 * FETCH_STALL_S - 1), [""; 0]);
    assert_eq!(tick(&mut engine, 2 * FETCH_STALL_S)[..2], ["ask 1", "ask 2"]);
    assert_eq!(brief(&tell_note(&mut engine, 1, 1, own.note())), ["fetch 0..4 of 4 from 1"]);
}

#[test]
fn a_fetch_that_ends_empty_or_with_the_session_goes_to_another_peer() {
    for gone in [SyncEngineInput::FetchEnded { from: hub(1), log: log(1) }, SyncEngineInput::PeerDown(hub(1))] {
        let mut engine = engine();
        let mut own = OwnLog::new(1);
        own.flush_bare(4);
        tell_note(&mut engine, 1, 1, own.note());
        tell_note(&mut engine, 2, 1, own.note());
        assert_eq!(brief(&engine.step(NOW, gone)), ["fetch 0..4 of 4 from 2"]);
    }
}

#[test]
fn heads_are_asked_again_after_the_interval() {
    let mut engine = engine();
    assert_eq!(brief(&engine.step(UnixSeconds(NOW.0 + HEADS_COMPARE_S - 1), SyncEngineInput::Tick)), [""; 0]);
    assert_eq!(brief(&engine.step(UnixSeconds(NOW.0 + HEADS_COMPARE_S), SyncEngineInput::Tick)), ["ask 1", "ask 2"]);
    assert_eq!(brief(&engine.step(UnixSeconds(NOW.0 + HEADS_COMPARE_S), SyncEngineInput::Tick)), [""; 0]);
}

#[test]
fn an_origin_over_its_budget_is_ignored_and_not_used() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    for _ in 0..CHECKPOINT_BURST {
        assert_eq!(brief(&announce(&mut engine, 1, &own.flush_bare(1)))[0], "Accept");
    }
    let size = engine.mirror_size(&log(1));
    assert_eq!(brief(&announce(&mut engine, 1, &own.flush_bare(1))), ["Ignore"]);
    assert_eq!(engine.mirror_size(&log(1)), size);
    // Another origin has a budget of its own, and time refills the first one's.
    assert_eq!(brief(&announce(&mut engine, 1, &OwnLog::new(2).flush_bare(1)))[0], "Accept");
    let later = UnixSeconds(NOW.0 + 1);
    assert_eq!(brief(&announce_at(&mut engine, later, 1, own.flush_bare(1).to_bytes()))[0], "Accept");
}

#[test]
fn junk_spends_the_budget_of_the_neighbour_and_not_of_the_origin() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    let lie = Announcement { note: String::new(), ..own.clone().flush_bare(1) };
    for _ in 0..NEIGHBOUR_BURST {
        assert_eq!(brief(&announce(&mut engine, 2, &lie)), ["Reject", "Announcement by 2"]);
    }
    assert_eq!(brief(&announce(&mut engine, 2, &lie)), ["Ignore"]);
    let later = UnixSeconds(NOW.0 + 1);
    for _ in 0..CHECKPOINTS_PER_S {
        assert_eq!(brief(&announce_at(&mut engine, later, 2, lie.to_bytes()))[0], "Reject");
    }
    assert_eq!(brief(&announce_at(&mut engine, later, 2, lie.to_bytes())), ["Ignore"]);
    // The origin's announcements are still accepted from other neighbours.
    assert_eq!(brief(&announce(&mut engine, 1, &own.flush_bare(1))), ["Accept", "commit 0..1"]);
}

#[test]
fn a_part_under_a_smaller_head_is_fetched_when_nobody_has_all() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    own.flush_bare(4);
    let part = own.clone();
    tell_note(&mut engine, 1, 1, {
        own.flush_bare(4);
        own.note()
    });
    assert_eq!(brief(&tell_note(&mut engine, 2, 1, part.note())), [""; 0]);
    assert_eq!(brief(&engine.step(NOW, SyncEngineInput::PeerDown(hub(1)))), ["fetch 0..4 of 4 from 2"]);
    assert_eq!(brief(&package(&mut engine, 2, &part, 0)), ["commit 0..4"]);
    assert_eq!((engine.lag(), engine.mirror_head(&log(1))), (4, Some(&part.head())));
}

#[test]
fn a_new_directory_counts_at_once() {
    let mut engine = engine();
    let announcement = OwnLog::new(1).flush_bare(1);
    let empty = cresset_protocol::sync::directory::LogDirectory::from_roster(crate::consortium::CONSORTIUM, &{
        let mut body = crate::consortium::roster();
        body.hubs.clear();
        body
    });
    engine.step(NOW, SyncEngineInput::Directory(Arc::new(empty)));
    assert_eq!(brief(&announce(&mut engine, 1, &announcement)), ["Ignore"]);
    engine.step(NOW, SyncEngineInput::Directory(Arc::new(directory())));
    assert_eq!(brief(&announce(&mut engine, 1, &announcement)), ["Accept", "commit 0..1"]);
}

#[test]
fn a_restarted_engine_goes_on_from_the_store() {
    let mut own = OwnLog::new(1);
    own.flush_bare(3);
    let stored = MirrorState { frontier: own.frontier.clone(), head: Some(own.head()) };
    let stored = BTreeMap::from([(log(1), stored)]);
    let mut engine = Hub::new(stored);
    engine.disk.0.insert(log(1), own.tree.clone());
    engine.step(NOW, SyncEngineInput::PeerUp(hub(1)));
    assert_eq!(brief(&announce(&mut engine, 1, &own.flush_bare(1))), ["Accept", "commit 3..4"]);
}

#[test]
fn an_overlapping_announcement_brings_only_what_is_new() {
    let mut engine = engine();
    let mut own = OwnLog::new(1);
    let before = own.clone();
    announce(&mut engine, 1, &own.flush_bare(2));
    own.flush_bare(2);
    let mut all = before;
    let whole = all.flush(own.entries.clone());
    let outputs = announce(&mut engine, 1, &whole);
    assert_eq!(brief(&outputs), ["Accept", "commit 2..4"]);
    let Some(SyncEngineOutput::Commit(commit)) = outputs.last() else { panic!("{outputs:?}") };
    assert_eq!((commit.first, commit.entries.len()), (LeafIndex(2), 2));
}

#[test]
fn leaves_and_headers_of_a_later_version_are_mirrored_and_forwarded() {
    use cresset_protocol::envelope::header_digest_of_wire;
    use cresset_protocol::log::entry::Entry;
    use cresset_protocol::log::leaf::{LeafFlags, LeafKind};
    use cresset_protocol::log::record::{Blinding, Opening};

    use crate::consortium::{CONSORTIUM, urgent};

    let mut new_kind = urgent(1);
    let mut new_flag = urgent(1);
    let mut new_header = urgent(1);
    new_kind.leaf.kind = LeafKind::Unknown { code: 19, flags: 0x0003 };
    new_flag.leaf.kind = LeafKind::Unknown { code: 16, flags: 0x0007 };
    let wire = vec![0xa1, 0x02, 0x18, 0x63];
    new_header.leaf.binding.0 = header_digest_of_wire(&wire, &CONSORTIUM, &log(1)).unwrap().0;
    new_header.header = Some(wire);
    let mut public = Entry::bare(urgent(1).leaf);
    (public.leaf.kind, public.leaf.flags) = (LeafKind::Unknown { code: 10, flags: 0x4000 }, LeafFlags::default());
    let opening = Opening { r: Blinding::new([3; 32]), share: vec![0xa0], inner_mac: [4; 32] };
    public.leaf.commitment = opening.commitment(&CONSORTIUM, &log(1), public.leaf.kind, public.leaf.flags);
    public.opening = Some(opening);

    let mut by_gossip = engine();
    let mut by_fetch = engine();
    let mut own = OwnLog::new(1);
    let announcement = own.flush(vec![new_kind, new_flag, public]);
    assert_eq!(brief(&announce(&mut by_gossip, 2, &announcement)), ["Accept", "commit 0..3"]);
    // Its inline envelope cannot be checked: the leaf is taken and nobody is blamed, but the bytes are not passed on.
    assert_eq!(brief(&announce(&mut by_gossip, 2, &own.flush(vec![new_header]))), ["Ignore", "commit 3..4"]);
    assert_eq!(brief(&announce(&mut by_gossip, 2, &own.flush_bare(1))), ["Accept", "commit 4..5"]);
    let note = own.flush_bare(1);
    assert_eq!(brief(&announce(&mut by_fetch, 1, &note)), ["Accept", "fetch 0..6 of 6 from 1"]);
    assert_eq!(brief(&package(&mut by_fetch, 1, &own, 0)), ["commit 0..6"]);
}

#[test]
fn a_peer_that_connects_after_the_clock_was_set_back_is_asked_once_per_interval() {
    let mut engine = engine();
    let earlier = NOW.0 - 3_600;
    engine.step(UnixSeconds(earlier), SyncEngineInput::PeerUp(hub(1)));
    let mut is_asked_after = |seconds: u64| {
        let outputs = engine.step(UnixSeconds(earlier + seconds), SyncEngineInput::Tick);
        outputs.iter().any(|output| matches!(output, SyncEngineOutput::AskHeads(asked) if *asked == hub(1)))
    };
    assert!(!is_asked_after(1));
    assert!(is_asked_after(HEADS_COMPARE_S));
}
