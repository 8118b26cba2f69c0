//! A test harness: a sync engine with in-memory storage, and text summaries of its outputs.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::log::merkle::{MemoryTree, NodeSource};
use cresset_protocol::sync::announcement::Announcement;
use cresset_protocol::sync::engine::{
    MessageId, MirrorState, StoredLogTrees, SyncEngine, SyncEngineInput, SyncEngineOutput,
};

use crate::consortium::{KeyedHash, NOW, OwnLog, directory, hub, log};

/// An engine with the disk that its commits are executed on.
pub(crate) struct Hub {
    pub(crate) engine: SyncEngine,
    pub(crate) disk: Disk,
}

#[derive(Default)]
pub(crate) struct Disk(pub(crate) BTreeMap<LogId, MemoryTree>);

impl Hub {
    pub(crate) fn new(stored: BTreeMap<LogId, MirrorState>) -> Self {
        let engine = SyncEngine::new(hub(0), Arc::new(directory()), Arc::new(KeyedHash), stored);
        Self { engine, disk: Disk::default() }
    }

    pub(crate) fn step(&mut self, now: UnixSeconds, input: SyncEngineInput) -> Vec<SyncEngineOutput> {
        let outputs = self.engine.step(now, input, &self.disk);
        for output in &outputs {
            if let SyncEngineOutput::Commit(commit) = output {
                let tree = self.disk.0.entry(commit.log).or_default();
                commit.entries.iter().for_each(|entry| tree.append(entry.leaf().hash()));
                assert_eq!(*tree.frontier(), commit.frontier);
            }
        }
        outputs
    }
}

impl std::ops::Deref for Hub {
    type Target = SyncEngine;
    fn deref(&self) -> &SyncEngine {
        &self.engine
    }
}

impl std::ops::DerefMut for Hub {
    fn deref_mut(&mut self) -> &mut SyncEngine {
        &mut self.engine
    }
}

impl StoredLogTrees for Disk {
    fn tree(&self, log: &LogId) -> Option<Box<dyn NodeSource + '_>> {
        self.0.get(log).map(|tree| Box::new(tree) as Box<dyn NodeSource + '_>)
    }
}

/// Hub 0 with full sessions to hubs 1 and 2.
pub(crate) fn engine() -> Hub {
    let mut engine = Hub::new(BTreeMap::new());
    for n in [1, 2] {
        assert!(
            matches!(engine.step(NOW, SyncEngineInput::PeerUp(hub(n)))[..], [SyncEngineOutput::AskHeads(asked)] if asked == hub(n))
        );
    }
    engine
}

pub(crate) fn announce(engine: &mut Hub, from: u8, announcement: &Announcement) -> Vec<SyncEngineOutput> {
    announce_at(engine, NOW, from, announcement.to_bytes())
}

pub(crate) fn announce_at(engine: &mut Hub, now: UnixSeconds, from: u8, bytes: Vec<u8>) -> Vec<SyncEngineOutput> {
    engine.step(now, SyncEngineInput::Announcement { from: hub(from), id: MessageId([0; 32]), bytes })
}

pub(crate) fn tell_note(engine: &mut Hub, from: u8, of: u8, note: String) -> Vec<SyncEngineOutput> {
    engine.step(NOW, SyncEngineInput::Notes { from: hub(from), notes: vec![(log(of), note)] })
}

pub(crate) fn package(engine: &mut Hub, from: u8, own: &OwnLog, start: u64) -> Vec<SyncEngineOutput> {
    let bytes = own.package(start).to_bytes();
    engine.step(NOW, SyncEngineInput::Package { from: hub(from), log: log(own.number), bytes })
}

/// Summarises the outputs as short strings for assertions.
pub(crate) fn brief(outputs: &[SyncEngineOutput]) -> Vec<String> {
    let one = |output: &SyncEngineOutput| match output {
        SyncEngineOutput::Report { verdict, .. } => format!("{verdict:?}"),
        SyncEngineOutput::AskHeads(hub) => format!("ask {}", hub.0[0]),
        SyncEngineOutput::AskNotes { peer, wanted } => {
            let sizes: Vec<_> = wanted.iter().map(|one| one.size.map(|size| size.0)).collect();
            format!("ask {} for notes {sizes:?}", peer.0[0])
        }
        SyncEngineOutput::Fetch { peer, from, to, head, .. } => {
            format!("fetch {from}..{to} of {head} from {}", peer.0[0])
        }
        SyncEngineOutput::Commit(commit) => format!("commit {}..{}", commit.first, commit.frontier.size()),
        SyncEngineOutput::OwnHead { head, .. } => format!("own head {}", head.checkpoint.size),
        SyncEngineOutput::Misbehaviour { peer, what } => format!("{what:?} by {}", peer.0[0]),
        SyncEngineOutput::AskPath { peer, index, size, .. } => format!("ask {} for leaf {index} of {size}", peer.0[0]),
        SyncEngineOutput::Convicted { at, .. } => format!("convicted at {at}"),
        SyncEngineOutput::Testify(_) => "testify".to_owned(),
    };
    outputs.iter().map(one).collect()
}
