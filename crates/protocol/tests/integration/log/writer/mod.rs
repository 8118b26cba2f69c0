//! Tests for each rule and failure mode of the writer.

mod crashes;

use std::sync::Arc;

use cresset_protocol::ids::{HubId, LeafIndex, TreeSize, UnixSeconds};
use cresset_protocol::limits::FLUSH_BYTES_MAX;
use cresset_protocol::log::checkpoint::{Checkpoint, Origin, SignedCheckpoint};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::merkle::{Frontier, leaf_hash};
use cresset_protocol::log::writer::{
    AppendOutcome, AppendTicket, BootId, Durability, FenceValue, GateOpenReason, Head, Lane, LogWriterInput,
    LogWriterOutput, PeerHeadReport, UnsignedHead, Writer, WriterConfig, WriterResumeState, WriterStep, WriterTime,
    WriterTiming,
};
use cresset_protocol::signing::{
    LogKeys, LogSignatures, MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey,
    P384Signature, SignatureVerifier,
};

/// Signatures are repeated bytes of a hash of key and message.
struct HashVerifier;

fn tag(key: &[u8], message: &[u8]) -> u8 {
    leaf_hash(&[key, message].concat()).0[0]
}

impl SignatureVerifier for HashVerifier {
    fn verify_p384(&self, key: &P384PublicKey, message: &[u8], signature: &P384Signature) -> bool {
        let tag = tag(key.as_bytes(), message);
        signature.as_bytes().iter().all(|byte| *byte == tag)
    }
    fn verify_ml_dsa_65(&self, key: &MlDsa65PublicKey, message: &[u8], signature: &MlDsa65Signature) -> bool {
        let tag = tag(key.as_bytes(), message);
        signature.as_bytes().iter().all(|byte| *byte == tag)
    }
    fn verify_ml_dsa_87(&self, _: &MlDsa87PublicKey, _: &[u8], _: &MlDsa87Signature) -> bool {
        false
    }
}

fn keys() -> LogKeys {
    LogKeys { p384: P384PublicKey::from([1; 97]), ml_dsa_65: MlDsa65PublicKey::from([2; 1952]) }
}

fn sign(checkpoint: Checkpoint, timestamp: UnixSeconds) -> SignedCheckpoint {
    let message = checkpoint.bytes_to_sign(timestamp);
    let signatures = LogSignatures {
        p384: P384Signature::from([tag(keys().p384.as_bytes(), message.as_bytes()); 96]),
        ml_dsa_65: MlDsa65Signature::from([tag(keys().ml_dsa_65.as_bytes(), message.as_bytes()); 3309]),
    };
    SignedCheckpoint { checkpoint, timestamp, signatures }
}

fn at(millis: u64) -> WriterTime {
    WriterTime { wall: UnixSeconds(1_800_000_000 + millis / 1_000), millis }
}

fn config(active_hubs: usize, boot: u8) -> WriterConfig {
    WriterConfig {
        origin: Origin::new("at.example", 1).unwrap(),
        keys: vec![LogKeyPeriod::from_the_start(keys())],
        boot: BootId([boot; 16]),
        active_hubs,
        pace: WriterTiming::default(),
        verifier: Arc::new(HashVerifier),
    }
}

fn empty() -> WriterResumeState {
    WriterResumeState { frontier: Frontier::new(), signed: None, signed_at: None, pending: None, fence: None }
}

fn frontier(size: u64) -> Frontier {
    let mut frontier = Frontier::new();
    (0..size).for_each(|index| frontier.append(leaf_hash(&index.to_be_bytes())));
    frontier
}

fn head(size: u64) -> Head {
    Head { size: TreeSize(size), root: frontier(size).root() }
}

fn fence(head: Head) -> FenceValue {
    FenceValue { generation: 1, head, boot: BootId([9; 16]) }
}

fn append(ticket: u64, lane: Lane, leaves: u64) -> LogWriterInput {
    let leaves = (0..leaves).map(|n| leaf_hash(&[ticket, n].map(u64::to_be_bytes).concat())).collect();
    LogWriterInput::Append {
        ticket: AppendTicket(ticket),
        lane,
        leaves,
        announced_bytes: 100,
        durability: Durability::Volatile,
    }
}

/// A writer of a consortium of one hub, whose gate is open.
fn open_writer() -> Writer {
    let (writer, out) = Writer::start(config(1, 0), empty(), at(0));
    assert!(matches!(out.as_slice(), [LogWriterOutput::GateOpened(GateOpenReason::OnlyHub)]));
    writer
}

/// Carries out what a healthy executor would, until nothing is left; returns all commands.
fn run(writer: &mut Writer, now: WriterTime, out: Vec<LogWriterOutput>) -> Vec<LogWriterOutput> {
    let mut todo = std::collections::VecDeque::from(out);
    let mut all = Vec::new();
    while let Some(output) = todo.pop_front() {
        let input = match &output {
            LogWriterOutput::Queue(ticket) => Some(LogWriterInput::Queued(*ticket)),
            LogWriterOutput::Persist(flush) => Some(LogWriterInput::Persisted(flush.head)),
            LogWriterOutput::Fence { new, .. } => Some(LogWriterInput::Fenced(new.head)),
            LogWriterOutput::Sign { checkpoint, timestamp } => {
                Some(LogWriterInput::Signed(sign(checkpoint.clone(), *timestamp)))
            }
            LogWriterOutput::PersistNote(note) => {
                Some(LogWriterInput::NotePersisted(Head { size: note.checkpoint.size, root: note.checkpoint.root }))
            }
            _ => None,
        };
        all.push(output);
        todo.extend(input.map(|input| writer.step(now, input)).unwrap_or_default());
    }
    all
}

fn names(out: &[LogWriterOutput]) -> Vec<&'static str> {
    out.iter()
        .map(|output| match output {
            LogWriterOutput::Queue(_) => "queue",
            LogWriterOutput::Persist(_) => "persist",
            LogWriterOutput::Fence { .. } => "fence",
            LogWriterOutput::Sign { .. } => "sign",
            LogWriterOutput::PersistNote(_) => "note",
            LogWriterOutput::Answer { .. } => "answer",
            LogWriterOutput::Announce { .. } => "announce",
            LogWriterOutput::AskPeers => "ask",
            LogWriterOutput::GateOpened(_) => "open",
            LogWriterOutput::Restored { .. } => "restored",
            LogWriterOutput::Diverged { .. } => "diverged",
            LogWriterOutput::Unaccounted { .. } => "unaccounted",
            LogWriterOutput::Halted => "halted",
        })
        .collect()
}

fn answers(out: &[LogWriterOutput]) -> Vec<(u64, AppendOutcome)> {
    let answer = |output: &LogWriterOutput| match output {
        LogWriterOutput::Answer { ticket, answer } => Some((ticket.0, *answer)),
        _ => None,
    };
    out.iter().filter_map(answer).collect()
}

#[test]
fn a_flush_runs_in_the_one_safe_order() {
    let mut writer = open_writer();
    let out = writer.step(at(0), append(1, Lane::Urgent, 2));
    let all = run(&mut writer, at(0), out);
    assert_eq!(names(&all), ["persist", "fence", "sign", "note", "answer", "announce"]);
    assert_eq!(answers(&all), [(1, AppendOutcome::Signed { first: LeafIndex(0), size: TreeSize(2) })]);
    assert_eq!(writer.outstanding(), 0);
}

#[test]
fn the_next_flush_is_not_persisted_before_the_note_of_the_last() {
    let mut writer = open_writer();
    let persist = writer.step(at(0), append(1, Lane::Urgent, 1));
    assert_eq!(names(&persist), ["persist"]);
    assert!(writer.step(at(0), append(2, Lane::Urgent, 1)).is_empty());
    let all = run(&mut writer, at(0), persist);
    assert_eq!(
        names(&all),
        [
            "persist", "fence", "sign", "note", "answer", "announce", "persist", "fence", "sign", "note", "answer",
            "announce"
        ]
    );
}

#[test]
fn normal_leaves_wait_for_the_interval_or_a_full_flush() {
    let mut writer = open_writer();
    assert!(writer.step(at(0), append(1, Lane::Normal, 1)).is_empty());
    assert_eq!(writer.next_wakeup(), Some(1_000));
    assert!(writer.step(at(999), LogWriterInput::Tick).is_empty());
    assert_eq!(names(&writer.step(at(1_000), LogWriterInput::Tick)), ["persist"]);

    let mut writer = open_writer();
    assert!(writer.step(at(0), append(1, Lane::Normal, 2_047)).is_empty());
    let out = writer.step(at(0), append(2, Lane::Normal, 1));
    assert!(matches!(out.as_slice(), [LogWriterOutput::Persist(flush)] if flush.head.size == TreeSize(2_048)));
}

#[test]
fn a_caller_who_waits_gets_its_batch_flushed_behind_urgent_leaves() {
    let mut writer = open_writer();
    assert!(writer.flush_soon(at(0)).is_empty());
    writer.step(at(0), append(1, Lane::Normal, 1));
    let first = writer.flush_soon(at(0));
    assert_eq!(names(&first), ["persist"]);
    writer.step(at(0), append(2, Lane::Normal, 1));
    assert!(writer.flush_soon(at(0)).is_empty());
    writer.step(at(0), append(3, Lane::Urgent, 1));
    let signed: Vec<u64> = answers(&run(&mut writer, at(0), first)).iter().map(|(ticket, _)| *ticket).collect();
    assert_eq!(signed, [1, 3, 2]);
    // `flush_soon` does not affect later appends.
    assert!(writer.step(at(5), append(4, Lane::Normal, 1)).is_empty());
    assert_eq!(writer.next_wakeup(), Some(1_005));
}

#[test]
fn early_flushes_run_under_the_token_bucket() {
    let mut writer = open_writer();
    for ticket in 0..=20 {
        writer.step(at(0), append(ticket, Lane::Normal, 1));
        let out = writer.flush_soon(at(0));
        assert_eq!(out.is_empty(), ticket == 20);
        run(&mut writer, at(0), out);
    }
    assert_eq!(writer.next_wakeup(), Some(20));
}

#[test]
fn an_urgent_leaf_takes_what_waits_with_it_and_goes_first() {
    let mut writer = open_writer();
    writer.step(at(0), append(1, Lane::Normal, 3));
    let out = writer.step(at(0), append(2, Lane::Urgent, 1));
    assert!(
        matches!(out.as_slice(), [LogWriterOutput::Persist(flush)] if flush.tickets == [AppendTicket(2), AppendTicket(1)])
    );
}

#[test]
fn an_urgent_leaf_leaves_bulk_behind_but_not_twice_in_a_row() {
    let mut writer = open_writer();
    writer.step(at(0), append(1, Lane::Normal, 500));
    let first = writer.step(at(0), append(2, Lane::Urgent, 1));
    writer.step(at(0), append(3, Lane::Urgent, 1));
    assert_eq!(flushes(&run(&mut writer, at(0), first)), [vec![2], vec![3, 1]]);
}

/// The tickets of each flush.
fn flushes(out: &[LogWriterOutput]) -> Vec<Vec<u64>> {
    let flushes =
        out.iter().filter_map(|output| if let LogWriterOutput::Persist(flush) = output { Some(flush) } else { None });
    flushes.map(|flush| flush.tickets.iter().map(|ticket| ticket.0).collect()).collect()
}

#[test]
fn nothing_overtakes_an_urgent_leaf_for_which_a_flush_has_no_room() {
    let mut writer = open_writer();
    let first = writer.step(at(0), append(1, Lane::Urgent, 1));
    writer.step(at(0), append(2, Lane::Urgent, 2_000));
    writer.step(at(0), append(3, Lane::Urgent, 100));
    writer.step(at(0), append(4, Lane::Normal, 1));
    assert_eq!(flushes(&run(&mut writer, at(0), first)), [vec![1], vec![2], vec![3, 4]]);
}

#[test]
fn a_barrier_stands_between_what_was_before_and_what_comes() {
    let mut writer = open_writer();
    let first = writer.step(at(0), append(1, Lane::Urgent, 1));
    for (ticket, lane) in
        [(2, Lane::Normal), (3, Lane::Urgent), (4, Lane::Barrier), (5, Lane::Normal), (6, Lane::Urgent)]
    {
        writer.step(at(0), append(ticket, lane, 1));
    }
    assert_eq!(flushes(&run(&mut writer, at(0), first)).concat(), [1, 3, 2, 4, 6, 5]);
}

#[test]
fn urgent_flushes_run_under_a_token_bucket() {
    let mut writer = open_writer();
    for ticket in 0..20 {
        let out = writer.step(at(0), append(ticket, Lane::Urgent, 1));
        run(&mut writer, at(0), out);
    }
    assert!(writer.step(at(0), append(20, Lane::Urgent, 1)).is_empty());
    assert_eq!(writer.next_wakeup(), Some(20));
    assert!(writer.step(at(19), LogWriterInput::Tick).is_empty());
    assert_eq!(names(&writer.step(at(20), LogWriterInput::Tick)), ["persist"]);
}

#[test]
fn too_much_is_refused_by_name() {
    let mut writer = open_writer();
    let all = writer.step(at(0), append(1, Lane::Normal, 2_049));
    assert_eq!(answers(&all), [(1, AppendOutcome::TooLarge)]);
    let oversized = LogWriterInput::Append {
        ticket: AppendTicket(2),
        lane: Lane::Normal,
        leaves: vec![leaf_hash(b"x")],
        announced_bytes: FLUSH_BYTES_MAX + 1,
        durability: Durability::Volatile,
    };
    assert_eq!(answers(&writer.step(at(0), oversized)), [(2, AppendOutcome::TooLarge)]);
    assert_eq!(answers(&writer.step(at(0), append(3, Lane::Normal, 0))), [(3, AppendOutcome::TooLarge)]);
    for ticket in 10..13 {
        assert!(answers(&writer.step(at(0), append(ticket, Lane::Normal, 2_048))).is_empty());
    }
    // Normal appends cannot use the capacity reserved for urgent ones.
    assert_eq!(answers(&writer.step(at(0), append(13, Lane::Normal, 1))), [(13, AppendOutcome::Busy)]);
    assert!(answers(&writer.step(at(0), append(14, Lane::Urgent, 2_048))).is_empty());
    assert_eq!(answers(&writer.step(at(0), append(20, Lane::Urgent, 1))), [(20, AppendOutcome::Busy)]);
}

#[test]
fn a_slow_token_yields_pending_with_an_index_and_the_rest_is_queued_durably() {
    let mut writer = open_writer();
    let out = writer.step(at(0), append(1, Lane::Urgent, 1));
    let LogWriterOutput::Persist(flush) = &out[0] else { panic!("{out:?}") };
    let fence = writer.step(at(0), LogWriterInput::Persisted(flush.head));
    let LogWriterOutput::Fence { new, .. } = &fence[0] else { panic!("{fence:?}") };
    assert_eq!(names(&writer.step(at(0), LogWriterInput::Fenced(new.head))), ["sign"]);
    writer.step(at(1), append(2, Lane::Urgent, 1));
    let late = writer.step(at(15_001), LogWriterInput::Tick);
    assert_eq!(answers(&late), [(1, AppendOutcome::Pending { first: LeafIndex(0) })]);
    assert_eq!(names(&late), ["answer", "queue"]);
    assert_eq!(
        answers(&writer.step(at(15_002), LogWriterInput::Queued(AppendTicket(2)))),
        [(2, AppendOutcome::Queued)]
    );
}

#[test]
fn a_failed_command_is_repeated_with_the_same_content() {
    let mut writer = open_writer();
    let out = writer.step(at(0), append(1, Lane::Urgent, 1));
    let LogWriterOutput::Persist(flush) = out[0].clone() else { panic!("{out:?}") };
    assert!(writer.step(at(0), LogWriterInput::Failed(WriterStep::Persist)).is_empty());
    assert!(writer.step(at(0), append(2, Lane::Urgent, 1)).is_empty());
    assert!(writer.step(at(499), LogWriterInput::Tick).is_empty());
    let again = writer.step(at(500), LogWriterInput::Tick);
    assert!(
        matches!(again.as_slice(), [LogWriterOutput::Persist(again)] if again.head == flush.head && again.tickets == flush.tickets)
    );
    // The append is not acknowledged while writes to disk fail.
    assert_eq!(answers(&writer.step(at(15_000), LogWriterInput::Tick)).first(), Some(&(1, AppendOutcome::Unavailable)));
}

#[test]
fn a_signature_that_does_not_verify_or_names_another_head_is_never_stored() {
    let mut writer = open_writer();
    let out = writer.step(at(0), append(1, Lane::Urgent, 1));
    let LogWriterOutput::Persist(flush) = &out[0] else { panic!("{out:?}") };
    writer.step(at(0), LogWriterInput::Persisted(flush.head));
    let out = writer.step(at(0), LogWriterInput::Fenced(flush.head));
    let LogWriterOutput::Sign { checkpoint, timestamp } = &out[0] else { panic!("{out:?}") };
    let mut wrong_half = sign(checkpoint.clone(), *timestamp);
    wrong_half.signatures.p384 = P384Signature::from([0xaa; 96]);
    assert!(writer.step(at(0), LogWriterInput::Signed(wrong_half)).is_empty());
    let other = Checkpoint { size: TreeSize(7), ..checkpoint.clone() };
    assert!(writer.step(at(0), LogWriterInput::Signed(sign(other, *timestamp))).is_empty());
    assert_eq!(names(&writer.step(at(500), LogWriterInput::Tick)), ["sign"]);
    assert_eq!(names(&writer.step(at(500), LogWriterInput::Signed(sign(checkpoint.clone(), *timestamp)))), ["note"]);
}

#[test]
fn a_moved_fence_halts_for_good() {
    let mut writer = open_writer();
    let out = writer.step(at(0), append(1, Lane::Urgent, 1));
    let LogWriterOutput::Persist(flush) = &out[0] else { panic!("{out:?}") };
    writer.step(at(0), LogWriterInput::Persisted(flush.head));
    assert_eq!(names(&writer.step(at(0), LogWriterInput::Failed(WriterStep::FenceConflict))), ["halted"]);
    assert!(writer.step(at(0), LogWriterInput::Fenced(flush.head)).is_empty());
    assert!(writer.step(at(0), LogWriterInput::Override).is_empty());
    assert!(!writer.gate_is_open());
}

#[test]
fn a_convicted_log_signs_nothing_more() {
    let mut writer = open_writer();
    let out = writer.step(at(0), append(1, Lane::Urgent, 1));
    let LogWriterOutput::Persist(flush) = &out[0] else { panic!("{out:?}") };
    writer.step(at(0), LogWriterInput::Persisted(flush.head));
    let out = writer.step(at(0), LogWriterInput::Fenced(flush.head));
    let LogWriterOutput::Sign { checkpoint, timestamp } = &out[0] else { panic!("{out:?}") };
    assert_eq!(names(&writer.step(at(0), LogWriterInput::Convicted)), ["halted"]);
    assert!(writer.step(at(0), LogWriterInput::Signed(sign(checkpoint.clone(), *timestamp))).is_empty());
    // Later appends are queued for the next generation and not reported as signed.
    assert_eq!(names(&writer.step(at(0), append(2, Lane::Urgent, 1))), ["queue"]);
    assert!(writer.step(at(0), LogWriterInput::Override).is_empty());
}

#[test]
fn answers_to_commands_that_are_not_outstanding_are_ignored() {
    let mut writer = open_writer();
    for input in [
        LogWriterInput::Persisted(head(1)),
        LogWriterInput::Fenced(head(1)),
        LogWriterInput::NotePersisted(head(1)),
        LogWriterInput::Failed(WriterStep::Sign),
    ] {
        assert!(writer.step(at(0), input).is_empty());
    }
}

/// Starts a writer of a consortium of `hubs` whose disk has signed 4 leaves.
fn gated(hubs: usize, fence: Option<FenceValue>) -> Writer {
    gated_since(hubs, fence, at(0).wall)
}

/// Like `gated`, with the last checkpoint signed at `signed_at`.
fn gated_since(hubs: usize, fence: Option<FenceValue>, signed_at: UnixSeconds) -> Writer {
    let signed = Some(head(4));
    let signed_at = Some(signed_at);
    let resume = WriterResumeState { frontier: frontier(4), signed, signed_at, pending: None, fence };
    let (writer, out) = Writer::start(config(hubs, 0), resume, at(0));
    assert_eq!(names(&out), ["ask"]);
    writer
}

fn hub(number: u8) -> HubId {
    HubId([number; 16])
}

/// Feeds in the peer responses that pass the start-up check when the fence matches.
fn confirm(writer: &mut Writer, millis: u64) -> Vec<LogWriterOutput> {
    let out = writer.step(at(millis), LogWriterInput::PeerHead { hub: hub(1), view: PeerHeadReport::Head(head(4)) });
    assert!(out.is_empty(), "{out:?}");
    writer.step(at(millis), LogWriterInput::PeersAsked)
}

#[test]
fn a_good_fence_opens_once_every_peer_was_asked() {
    let mut writer = gated(5, Some(fence(head(4))));
    let out = confirm(&mut writer, 10);
    assert!(matches!(out.as_slice(), [LogWriterOutput::GateOpened(GateOpenReason::PeerConfirmed)]));
}

/// Database and fence came back from yesterday's backup. One peer was away since yesterday, one lost its disk.
#[test]
fn a_restored_directory_hears_all_peers_before_it_signs() {
    let mut writer = gated(5, Some(fence(head(4))));
    let answers =
        [(1, PeerHeadReport::Nothing), (2, PeerHeadReport::Head(head(4))), (3, PeerHeadReport::Head(head(9)))];
    let out: Vec<LogWriterOutput> = answers
        .into_iter()
        .flat_map(|(peer, view)| writer.step(at(0), LogWriterInput::PeerHead { hub: hub(peer), view }))
        .collect();
    assert_eq!(names(&out), ["restored"]);
    assert!(writer.step(at(0), LogWriterInput::PeersAsked).is_empty() && !writer.gate_is_open());
}

/// Nobody who is connected has seen the leaves since the backup.
#[test]
fn a_directory_of_yesterday_hears_a_majority_and_never_opens_alone() {
    let now = at(0).wall.0;
    let mut writer = gated_since(5, Some(fence(head(4))), UnixSeconds(now - 86_400));
    assert_eq!(writer.next_wakeup(), None);
    assert!(writer.step(at(1_000_000), LogWriterInput::Tick).is_empty());
    for peer in 1..=3 {
        assert!(writer.step(at(0), LogWriterInput::PeersAsked).is_empty(), "opened after {} answers", peer - 1);
        assert!(
            writer
                .step(at(0), LogWriterInput::PeerHead { hub: hub(peer), view: PeerHeadReport::Head(head(4)) })
                .is_empty()
        );
    }
    let out = writer.step(at(0), LogWriterInput::PeersAsked);
    assert!(matches!(out.as_slice(), [LogWriterOutput::GateOpened(GateOpenReason::PeerConfirmed)]));
    assert!(gated_since(5, Some(fence(head(4))), UnixSeconds(now - 1_800)).next_wakeup().is_some());
}

#[test]
fn a_peer_without_the_log_confirms_nothing_that_was_signed() {
    for fence in [Some(fence(head(4))), None] {
        let mut writer = gated(5, fence);
        for peer in 1..5 {
            writer.step(at(0), LogWriterInput::PeerHead { hub: hub(peer), view: PeerHeadReport::Nothing });
        }
        assert!(writer.step(at(0), LogWriterInput::PeersAsked).is_empty() && !writer.gate_is_open());
    }
}

#[test]
fn a_good_fence_opens_alone_after_gate_wait() {
    let mut writer = gated(5, Some(fence(head(4))));
    assert_eq!(writer.next_wakeup(), Some(20_000));
    assert!(writer.step(at(19_999), LogWriterInput::Tick).is_empty());
    let out = writer.step(at(20_000), LogWriterInput::Tick);
    assert!(matches!(out.as_slice(), [LogWriterOutput::GateOpened(GateOpenReason::NoPeerReachable)]));
}

#[test]
fn any_other_fence_needs_a_majority_and_never_opens_alone() {
    let check = |hubs: usize, fence: Option<FenceValue>, needed: u8| {
        let mut writer = gated(hubs, fence);
        assert_eq!(writer.next_wakeup(), None);
        assert!(writer.step(at(1_000_000), LogWriterInput::Tick).is_empty());
        for peer in 1..=needed {
            assert!(!writer.gate_is_open(), "{hubs} hubs opened after {} answers", peer - 1);
            // A second answer of one hub counts once.
            for _ in 0..2 {
                writer.step(at(0), LogWriterInput::PeerHead { hub: hub(peer), view: PeerHeadReport::Head(head(4)) });
            }
        }
        assert!(writer.gate_is_open(), "{hubs} hubs, {needed} answers");
    };
    let behind = Some(fence(head(3)));
    check(5, behind, 3);
    check(3, behind, 2);
    check(2, behind, 1);
    check(9, None, 5);
    let other_generation = Some(FenceValue { generation: 2, ..fence(head(4)) });
    check(5, other_generation, 3);
}

/// A second process signed 9 leaves; nobody has heard of them yet.
#[test]
fn a_fence_beyond_the_disk_is_not_outvoted() {
    let check = |fenced: Head| {
        let mut writer = gated(5, Some(fence(fenced)));
        let answers =
            (1..=4).map(|peer| LogWriterInput::PeerHead { hub: hub(peer), view: PeerHeadReport::Head(head(4)) });
        let out: Vec<LogWriterOutput> = answers.flat_map(|answer| writer.step(at(0), answer)).collect();
        assert!(matches!(out.as_slice(), [LogWriterOutput::Unaccounted { head }] if *head == fenced), "{out:?}");
        assert!(writer.step(at(1_000_000), LogWriterInput::Tick).is_empty() && !writer.gate_is_open());
        let shown = LogWriterInput::PeerHead { hub: hub(1), view: PeerHeadReport::Head(head(9)) };
        assert_eq!(names(&writer.step(at(0), shown)), ["restored"]);
        assert_eq!(names(&writer.step(at(0), LogWriterInput::Override)), ["open"]);
    };
    check(head(9));
    check(Head { root: leaf_hash(b"other"), ..head(4) });
}

#[test]
fn a_peer_that_is_ahead_or_contradicts_keeps_the_gate_closed() {
    let other = Head { root: leaf_hash(b"other"), ..head(4) };
    let check = |view: PeerHeadReport, expected: &str| {
        let mut writer = gated(5, Some(fence(head(4))));
        let out = writer.step(at(0), LogWriterInput::PeerHead { hub: hub(1), view });
        assert_eq!(names(&out), [expected]);
        confirm(&mut writer, 0);
        writer.step(at(60_000), LogWriterInput::Tick);
        assert!(!writer.gate_is_open());
        let out = writer.step(at(60_000), LogWriterInput::Override);
        assert!(matches!(out.as_slice(), [LogWriterOutput::GateOpened(GateOpenReason::Override)]));
    };
    check(PeerHeadReport::Head(head(5)), "restored");
    check(PeerHeadReport::Head(other), "diverged");
    check(PeerHeadReport::Contradicts(head(2)), "diverged");
}

#[test]
fn a_peer_that_turns_out_to_be_ahead_later_stops_the_writer() {
    let mut writer = gated(5, Some(fence(head(4))));
    confirm(&mut writer, 0);
    assert!(writer.gate_is_open());
    let out = writer.step(at(0), LogWriterInput::PeerHead { hub: hub(2), view: PeerHeadReport::Head(head(5)) });
    assert_eq!(names(&out), ["restored"]);
    writer.step(at(0), append(1, Lane::Urgent, 1));
    assert!(!names(&writer.step(at(30_000), LogWriterInput::Tick)).contains(&"persist"));
}

#[test]
fn while_gated_appends_are_queued_durably_and_flushed_after() {
    let mut writer = gated(5, Some(fence(head(4))));
    let out = writer.step(at(0), append(1, Lane::Urgent, 1));
    let all = run(&mut writer, at(0), out);
    assert_eq!(names(&all), ["queue", "answer"]);
    assert_eq!(answers(&all), [(1, AppendOutcome::Queued)]);
    let out = confirm(&mut writer, 1);
    let all = run(&mut writer, at(1), out);
    assert_eq!(names(&all), ["open", "persist", "fence", "sign", "note", "announce"]);
}

#[test]
fn a_restart_signs_exactly_the_pending_head() {
    let check = |fence_value: FenceValue| {
        let pending = UnsignedHead { head: head(6), before: frontier(4) };
        let resume = WriterResumeState {
            frontier: frontier(6),
            signed: Some(head(4)),
            signed_at: None,
            pending: Some(pending),
            fence: Some(fence_value),
        };
        let (mut writer, _) = Writer::start(config(1, 0), resume.clone(), at(0));
        // A lone hub emits the commands at once. With peers, they wait for the start-up check.
        let (mut gated, out) = Writer::start(config(3, 0), resume, at(0));
        assert_eq!(names(&out), ["ask"]);
        gated.step(at(0), append(1, Lane::Urgent, 1));
        let out = confirm(&mut gated, 0);
        assert_eq!(names(&out), ["open", "fence"]);
        let all = run(&mut gated, at(0), out);
        let signed = all.iter().find_map(|output| match output {
            LogWriterOutput::Sign { checkpoint, .. } => Some(Head { size: checkpoint.size, root: checkpoint.root }),
            _ => None,
        });
        assert_eq!(signed, Some(head(6)));
        assert!(writer.step(at(0), LogWriterInput::Fenced(head(5))).is_empty());
    };
    check(fence(head(4)));
    check(fence(head(6)));
}
