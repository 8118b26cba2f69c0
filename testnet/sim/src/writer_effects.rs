//! What the log writer's commands do to a simulated hub: its disk, the archive, and the actions that it must perform.

use std::sync::Arc;

use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::leaf::{LEAF_BYTES, LeafKind};
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::writer::{
    AppendOutcome, BootId, FenceValue, Head, LogWriterInput, LogWriterOutput, UnsignedHead, WriterConfig,
    WriterResumeState, WriterStep, WriterTime, WriterTiming,
};

use super::archive::{BranchNo, ReleasedHead};
use super::crash::{CrashPoint, CrashableCommand};
use super::disk::{FlushedBatch, JournaledValue, OwnLog, QueuedLeaves};
use super::environment::SimEnvironment;
use super::event::{BootNumber, Event, Millis};
use super::founding::HubNo;
use super::heartbeat::HeartbeatLeaf;
use super::observation::HubObservation;
use super::plan::InjectedBug;
use super::random::SeededRandom;
use super::signature::KeyedHash;

/// The hub state that a writer may access.
pub(super) struct SimWriterContext<'a> {
    pub(super) hub: HubNo,
    pub(super) now: WriterTime,
    pub(super) own: &'a mut JournaledValue<OwnLog>,
    pub(super) fence: &'a mut JournaledValue<Option<FenceValue>>,
    /// Where the power fails next.
    pub(super) armed: &'a mut Option<CrashPoint>,
    pub(super) random: &'a mut SeededRandom,
    pub(super) environment: &'a SimEnvironment,
}

/// An action that a writer asks its hub to perform.
pub(super) enum SimWriterAction {
    At(Millis, Event),
    Announce(SignedFlush),
    /// A heartbeat leaf was answered.
    Beat {
        beat: HeartbeatLeaf,
        written: bool,
    },
    AskPeers,
    /// The log is to be pulled back from a peer.
    PullBack {
        from: HubNo,
        head: Head,
    },
    /// Power fails.
    Die(CrashPoint),
    Report(HubObservation),
}

pub(super) struct SignedFlush {
    pub(super) head: Arc<ReleasedHead>,
    pub(super) before: Frontier,
    pub(super) entries: Arc<[Arc<Entry>]>,
}

/// Drops queued HEADS leaves, as the node does: the heartbeat regenerates them.
pub(super) fn drop_queued_heads_leaves(own: &mut JournaledValue<OwnLog>) {
    let is_heads = |queued: &QueuedLeaves| queued.entries.iter().all(|entry| entry.leaf.kind == LeafKind::Heads);
    if own.latest_value().queue.values().any(is_heads) {
        own.apply_unsynced_change(|own| own.queue.retain(|_, queued| !is_heads(queued)));
        own.sync();
    }
}

/// Reads from the disk what a writer needs to continue the log.
pub(super) fn read_resume_state(context: &SimWriterContext<'_>) -> WriterResumeState {
    let own = context.own.latest_value();
    WriterResumeState {
        frontier: own.frontier.clone(),
        signed: own.signed,
        // Clocks here jump by an hour, while hubs are off for minutes.
        signed_at: None,
        pending: own.pending.clone().map(|pending| UnsignedHead { head: pending.head, before: pending.before }),
        fence: *context.fence.latest_value(),
    }
}

/// Configures the real writer with simulated keys and signatures.
pub(super) fn build_writer_config(boot: BootNumber, context: &SimWriterContext<'_>) -> WriterConfig {
    let mut boot_id = [0; 16];
    boot_id[..4].copy_from_slice(&boot.0.to_be_bytes());
    WriterConfig {
        origin: context.hub.origin(),
        keys: vec![LogKeyPeriod::from_the_start(context.environment.keys(context.hub).clone())],
        boot: BootId(boot_id),
        active_hubs: context.environment.hubs,
        pace: WriterTiming::default(),
        verifier: Arc::new(KeyedHash),
    }
}

/// Syncs log and fence. The `WriteOrder` bug skips this, so that a crash loses announced leaves.
pub(super) fn sync_disk(context: &mut SimWriterContext<'_>, command: CrashableCommand) {
    if context.environment.injected_bug != Some(InjectedBug::WriteOrder) || command == CrashableCommand::Fence {
        context.own.sync();
        context.fence.sync();
    }
}

/// Translates a command of the log writer into what the simulated hub must do: talk to its peers, or report to the
/// simulator's checks. Returns `None` for commands that are handled elsewhere, or if there is nothing to announce.
pub(super) fn to_hub_action(context: &SimWriterContext<'_>, output: LogWriterOutput) -> Option<SimWriterAction> {
    Some(match output {
        // Tell the peers about the batch of entries that was signed last.
        LogWriterOutput::Announce { before, .. } => {
            let (flushed, head) = context.own.latest_value().last.as_ref()?;
            SimWriterAction::Announce(SignedFlush { head: head.clone(), before, entries: flushed.entries.clone() })
        }

        // Ask how much of our log the peers hold. If one has more, as after a restore, fetch it back.
        LogWriterOutput::AskPeers => SimWriterAction::AskPeers,
        LogWriterOutput::Restored { hub, head } => SimWriterAction::PullBack { from: HubNo::from_hub_id(&hub), head },

        // These are only reported. In order: signing may begin, a peer contradicts our log, a state that we recorded
        // for signing cannot be found, and another process has taken over.
        LogWriterOutput::GateOpened(opening) => SimWriterAction::Report(HubObservation::GateOpened(opening)),
        LogWriterOutput::Diverged { hub, head } => {
            SimWriterAction::Report(HubObservation::Contradicted { peer: HubNo::from_hub_id(&hub), head })
        }
        LogWriterOutput::Unaccounted { head } => SimWriterAction::Report(HubObservation::Unaccounted(head)),
        LogWriterOutput::Halted => SimWriterAction::Report(HubObservation::Halted),

        // `execute_command` carries these out itself.
        LogWriterOutput::Queue(_)
        | LogWriterOutput::Persist(_)
        | LogWriterOutput::Fence { .. }
        | LogWriterOutput::PersistNote(_)
        | LogWriterOutput::Sign { .. }
        | LogWriterOutput::Answer { .. } => return None,
    })
}

/// Compares and swaps the fence. Any value but `old` or `new` was written by a second process.
pub(super) fn compare_and_swap_fence(
    context: &mut SimWriterContext<'_>,
    old: Option<FenceValue>,
    new: FenceValue,
) -> LogWriterInput {
    let stored = *context.fence.latest_value();
    let is_expected = stored == old || stored == Some(new);
    if !is_expected && context.environment.injected_bug != Some(InjectedBug::Fence) {
        return LogWriterInput::Failed(WriterStep::FenceConflict);
    }

    context.fence.apply_unsynced_change(|fence| *fence = Some(new));
    LogWriterInput::Fenced(new.head)
}

/// Stores the signed head of the pending flush.
pub(super) fn store_signed_head(context: &mut SimWriterContext<'_>, signed: SignedCheckpoint) -> LogWriterInput {
    let head = Head { size: signed.checkpoint.size, root: signed.checkpoint.root };
    let note = signed.to_note(context.environment.keys(context.hub));
    context.own.apply_unsynced_change(|own| {
        own.last = own.pending.take().map(|flushed| (flushed, Arc::new(ReleasedHead { signed, note })));
        own.signed = Some(head);
    });
    LogWriterInput::NotePersisted(head)
}

/// Whether the writer has promised that the leaves will be in the log.
const fn is_acknowledged(answer: AppendOutcome) -> bool {
    matches!(answer, AppendOutcome::Signed { .. } | AppendOutcome::Pending { .. } | AppendOutcome::Queued)
}

/// Whether the heartbeat must take its leaf for written. A HEADS leaf that timed out may still be.
pub(super) fn counts_as_written(beat: &HeartbeatLeaf, answer: AppendOutcome) -> bool {
    let may_be_written = answer == AppendOutcome::Unavailable && matches!(beat, HeartbeatLeaf::Heads(_));
    is_acknowledged(answer) || may_be_written
}

/// Tells the invariant checks what a publisher was promised, and whether the promised index is wrong.
pub(super) fn report_acknowledgement_and_misplacement(
    context: &SimWriterContext<'_>,
    entries: &[Arc<Entry>],
    answer: AppendOutcome,
    actions: &mut Vec<SimWriterAction>,
) {
    if let AppendOutcome::Signed { first, .. } = answer
        && !are_entries_archived_at_index(context, first, entries)
    {
        actions.push(SimWriterAction::Report(HubObservation::Misplaced { first: first.0 }));
    }
    if is_acknowledged(answer) {
        let leaves = entries.iter().map(|entry| entry.leaf.hash()).collect();
        actions.push(SimWriterAction::Report(HubObservation::Promised { leaves, answer }));
    }
}

pub(super) fn archive_and_report_flush(
    context: &SimWriterContext<'_>,
    flushed: &FlushedBatch,
    head: &Arc<ReleasedHead>,
    actions: &mut Vec<SimWriterAction>,
) {
    let forks = context.environment.archive_and_detect_fork(
        context.hub,
        flushed.first_leaf_index(),
        &flushed.entries,
        head.as_ref().clone(),
    );
    let size = flushed.head.size.0;
    let leaves = flushed.entries.len();
    actions.push(SimWriterAction::Report(HubObservation::Released { size, leaves, forks }));
}

fn are_entries_archived_at_index(context: &SimWriterContext<'_>, first: LeafIndex, entries: &[Arc<Entry>]) -> bool {
    let archive = context.environment.read_archive(context.hub);
    let there = archive.entries(BranchNo::default()).get(first.0 as usize..).unwrap_or_default();
    entries.len() <= there.len() && there.iter().zip(entries).all(|(there, entry)| there.leaf == entry.leaf)
}

pub(super) const fn disk_command_to_writer_step(output: &LogWriterOutput) -> WriterStep {
    match output {
        LogWriterOutput::Queue(ticket) => WriterStep::Queue(*ticket),
        LogWriterOutput::Fence { .. } => WriterStep::Fence,
        LogWriterOutput::PersistNote(_) => WriterStep::PersistNote,
        _ => WriterStep::Persist,
    }
}

/// Size of an entry in an announcement, as the node counts it.
pub(super) fn estimate_announced_size(entry: &Entry) -> usize {
    const FRAMING: usize = 16;
    let opening = entry.opening.as_ref().map_or(0, |opening| opening.share.len() + 2 * 32 + FRAMING);
    LEAF_BYTES + FRAMING + opening
}
