//! Stores fork evidence and records it in the hub's own log.

use cresset_protocol::ids::{Binding, LogId, TreeSize};
use cresset_protocol::log::evidence::{EvidenceShare, LeafPath};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::public::PublicShare;

use super::{Hub, WriterInstance};
use crate::archive::BranchNo;
use crate::environment::SimEnvironment;
use crate::event::{PathRequest, SimMessage};
use crate::founding::HubNo;
use crate::heartbeat::build_public_entry;
use crate::observation::HubObservation;

impl Hub {
    /// The size at which this hub froze `log`, or `None` if it knows of no fork.
    pub(crate) fn frozen_log_size(&self, log: &LogId) -> Option<TreeSize> {
        self.node.as_ref().and_then(|node| node.engine.frozen_at(log))
    }

    /// Keeps new evidence.
    pub(super) fn store_evidence(&mut self, at: TreeSize, share: EvidenceShare) {
        self.record_observation(HubObservation::Convicted { log: HubNo::from_log_id(&share.log), at });
        self.disk.evidence.push(share);
    }

    /// Writes an EVIDENCE leaf, unless the log has it or it is on its way.
    pub(super) fn append_evidence_if_new(&mut self, environment: &SimEnvironment, share: EvidenceShare) {
        let share = PublicShare::Evidence(Box::new(share));
        if !self.has_evidence_leaf(environment, &share.to_bytes()) {
            let entry = build_public_entry(self.no, self.wall_clock(), &share, Binding([0; 32]), &mut self.random);
            self.run_writer_and_perform_actions(environment, WriterInstance::Node, |writer, context, actions| {
                writer.append(context, vec![entry], true, None, actions);
            });
        }
    }

    /// Answers a peer that looks for the leaf in which two histories part.
    pub(super) fn serve_fork_search_request(&mut self, environment: &SimEnvironment, to: HubNo, request: &PathRequest) {
        let shelf = self.stored_logs(environment);
        let path = shelf.find_log(&request.log.log_id()).and_then(|volume| {
            let root = environment.read_archive(request.log).root(volume.branch(), request.size.0);
            let same = root == Some(request.root);
            same.then(|| LeafPath::of(&volume, request.index, request.size).ok())?
        });
        self.send_possibly_tampered_message(
            environment,
            to,
            SimMessage::Path(Box::new((request.log, request.index, path))),
        );
    }

    fn has_evidence_leaf(&self, environment: &SimEnvironment, share: &[u8]) -> bool {
        let own = self.disk.own.latest_value();
        let archive = environment.read_archive(self.no);
        let waiting = own.pending.iter().map(|pending| &pending.entries);
        let waiting =
            waiting.chain(own.queue.values().map(|queued| &queued.entries)).flat_map(|entries| entries.iter());
        let mut all = archive.entries(BranchNo::default()).iter().chain(waiting);
        all.any(|entry| {
            entry.leaf.kind == LeafKind::Evidence
                && entry.opening.as_ref().is_some_and(|opening| opening.share == share)
        })
    }
}
