//! The writer's environment: executor, database, fence, token and two peers (`protocol-spec/08-storage.md`, 8.2 to 8.5).

use std::collections::VecDeque;

use stateright::{Model, Property};

use super::runs::{Command, Event, Log, Promise, Runs, Start, Step};
use super::state::{Backup, Defect, FenceAtRestore, INITIAL_FENCE, Process, Role, Setting, State};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    Start,
    Append,
    /// Only these peers answer.
    AskPeers(&'static [u8]),
    Timeout,
    Execute(Role, Command, Completion),
    /// A peer fetches the log up to the stored note.
    Replicate(usize),
    Crash,
    TakeBackup,
    Restore,
    Failover,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Completion {
    Succeeds,
    Fails,
    /// The command has its effect, but the writer is told that it failed.
    FailsAfterEffect,
}

pub(super) struct WriterModel {
    pub(super) setting: Setting,
    properties: Vec<Property<Self>>,
    runs: Runs,
}

impl WriterModel {
    pub(super) fn new(setting: Setting, properties: &[Property<Self>]) -> Self {
        Self { setting, properties: properties.to_vec(), runs: Runs::default() }
    }

    fn has(&self, defect: Defect) -> bool {
        self.setting.defects.contains(&defect)
    }

    fn start(&self, state: &mut State) {
        state.boots += 1;
        let database = &state.database;
        let start = Start { stored: database.stored, signed: database.signed, fence: state.fence, boot: state.boots };
        let Step { run, commands, is_gate_open, has_timer } = self.runs.start(start);

        let commands = VecDeque::from(commands);
        state.current = Some(Process { run, commands, signing: None, is_gate_open, has_timer, has_asked_peers: false });
        for leaf in state.database.queue.clone() {
            self.send(state, Role::Current, Event::AppendFromQueue(leaf));
        }
    }

    /// Gives an event to a writer.
    fn send(&self, state: &mut State, role: Role, event: Event) {
        let process = state.process_mut(role);
        let step = self.runs.step(process.run, event);
        process.run = step.run;
        process.commands.extend(step.commands);
        process.is_gate_open = step.is_gate_open;
        process.has_timer = step.has_timer;

        run_commands_without_storage(state, role);
    }

    fn ask_peers(&self, state: &mut State, peers: &[u8]) {
        state.process_mut(Role::Current).has_asked_peers = true;
        for peer in peers.iter().copied() {
            let log = state.peers[usize::from(peer)];
            let signed = state.database.signed;
            let is_contradiction = log.leaves().len() < signed.leaves().len() && !signed.starts_with(&log);
            let event =
                if is_contradiction { Event::PeerContradicts { peer, log } } else { Event::PeerHas { peer, log } };
            self.send(state, Role::Current, event);
        }
        self.send(state, Role::Current, Event::PeersAsked);
    }

    fn execute(&self, state: &mut State, role: Role, command: Command, completion: Completion) {
        let process = state.process_mut(role);
        match command {
            Command::Sign(_) => process.signing = None,
            Command::Recover(log) => return recover(state, log),
            _ => drop(process.commands.pop_front()),
        }

        // The epoch keeps a replaced writer out of the database, which also holds the fence. It can still use the token.
        let is_locked_out =
            role == Role::Replaced && !matches!(command, Command::Sign(_)) && !self.has(Defect::NoEpoch);
        let mut event = Event::Failed(command);
        if !is_locked_out && completion != Completion::Fails {
            event = self.apply(state, command);
        }
        if completion != Completion::Succeeds {
            state.budget.failures -= 1;
            event = Event::Failed(command);
        }
        self.send(state, role, event);
    }

    /// Carries out a command, and returns its result.
    fn apply(&self, state: &mut State, command: Command) -> Event {
        let database = &mut state.database;
        match command {
            Command::Queue(leaf) => drop(database.queue.insert(leaf)),
            Command::Persist(log) => {
                database.stored = log;
                database.queue.retain(|leaf| !log.leaves().contains(leaf));
            }
            Command::Fence { old, new } => {
                // An earlier attempt may have written the new value.
                if state.fence != old && state.fence != Some(new) && !self.has(Defect::NoFenceComparison) {
                    return Event::FenceConflict;
                }
                state.fence = Some(new);
            }
            Command::Sign(log) => drop(state.signatures.insert(log)),
            Command::PersistNote(log) => database.signed = log,
            _ => panic!("{command:?} needs neither storage nor token"),
        }
        Event::Done(command)
    }

    /// Ends the current process, and drops what was not synced.
    fn cut_power(&self, state: &mut State) {
        state.current = None;
        if self.has(Defect::UnsyncedQueue) {
            state.database.queue.clear();
        }
        if self.has(Defect::UnsyncedFlush) {
            state.database.stored = state.database.signed;
        }
        if self.has(Defect::UnsyncedFence) {
            state.fence = Some(INITIAL_FENCE);
        }
    }

    fn restore(&self, state: &mut State) {
        self.cut_power(state);
        let backup = state.backup.take().unwrap();
        state.database = backup.database;
        if self.setting.fence_at_restore != FenceAtRestore::Kept {
            state.fence = backup.fence;
        }

        // An unsigned leaf exists only in the database, so nothing can keep it if the backup lacks it.
        for (leaf, promise) in Vec::from_iter(state.iter_promises()) {
            if !matches!(promise, Promise::Signed { .. }) && !state.database.keeps(leaf, promise) {
                state.promises[usize::from(leaf)] = None;
            }
        }
    }

    /// The executor carries out all commands before it takes the next event.
    fn add_process_actions(&self, state: &State, role: Role, process: &Process, actions: &mut Vec<Action>) {
        let command = process.commands.front().copied().or(process.signing.map(Command::Sign));
        if let Some(command) = command {
            actions.push(Action::Execute(role, command, Completion::Succeeds));
            if state.budget.failures > 0 && !matches!(command, Command::Recover(_)) {
                actions.push(Action::Execute(role, command, Completion::Fails));
                actions.push(Action::Execute(role, command, Completion::FailsAfterEffect));
            }
        }
        if role == Role::Replaced || !process.commands.is_empty() {
            return;
        }

        if state.budget.appends > 0 {
            actions.push(Action::Append);
        }
        if state.budget.timeouts > 0 && process.has_timer {
            actions.push(Action::Timeout);
        }
        if !process.is_gate_open && !process.has_asked_peers {
            actions.extend([&[0][..], &[1], &[0, 1]].map(Action::AskPeers));
        }
    }

    fn add_fault_actions(state: &State, actions: &mut Vec<Action>) {
        let budget = state.budget;
        if budget.restores > 0 {
            actions.push(if state.backup.is_some() { Action::Restore } else { Action::TakeBackup });
        }
        if budget.crashes > 0 && state.current.is_some() {
            actions.push(Action::Crash);
        }
        if budget.failovers > 0 && state.current.is_some() {
            actions.push(Action::Failover);
        }
    }
}

/// Answers callers and hands heads to the token at once. A later answer would only promise less before a crash.
fn run_commands_without_storage(state: &mut State, role: Role) {
    while let Some(command) = state.process_mut(role).commands.front().copied() {
        match command {
            Command::Sign(log) => {
                let earlier = state.process_mut(role).signing.replace(log);
                assert_eq!(earlier, None, "the writer signs two heads at a time");
            }
            Command::Acknowledge(leaf, promise) => state.promises[usize::from(leaf)] = Some(promise),

            // An announcement tells everybody that these leaves are signed.
            Command::Announce(log) => {
                for (index, leaf) in (0..).zip(log.leaves()).skip(Log::INITIAL.leaves().len()) {
                    state.promises[usize::from(*leaf)] = Some(Promise::Signed { index });
                }
            }
            _ => return,
        }
        state.process_mut(role).commands.pop_front();
    }
}

/// Stops the writer, and fetches a peer's longer log. Fetched leaves verify only if they continue the signed ones.
fn recover(state: &mut State, log: Log) {
    state.current = None;
    if log.starts_with(&state.database.signed) {
        state.database.recover(log);
        state.has_recovered = true;
    } else {
        state.is_stopped = true;
    }
}

impl Model for WriterModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::new(self.setting.budget)]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        match &state.current {
            Some(process) => self.add_process_actions(state, Role::Current, process, actions),
            None if state.is_stopped => {}
            None => actions.push(Action::Start),
        }
        if let Some(process) = &state.replaced {
            self.add_process_actions(state, Role::Replaced, process, actions);
        }

        for (peer, log) in state.peers.iter().enumerate() {
            if state.database.signed != *log && state.database.signed.starts_with(log) {
                actions.push(Action::Replicate(peer));
            }
        }
        Self::add_fault_actions(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Start => self.start(&mut next),
            Action::Append => {
                next.budget.appends -= 1;
                let leaf = self.setting.budget.appends - next.budget.appends;
                self.send(&mut next, Role::Current, Event::Append(leaf));
            }
            Action::AskPeers(peers) => self.ask_peers(&mut next, peers),
            Action::Timeout => {
                next.budget.timeouts -= 1;
                self.send(&mut next, Role::Current, Event::Timeout);
            }
            Action::Execute(role, command, completion) => self.execute(&mut next, role, command, completion),
            Action::Replicate(peer) => {
                next.peers[peer] = next.database.signed;
                next.peers.sort();
            }
            Action::Crash => {
                next.budget.crashes -= 1;
                self.cut_power(&mut next);
            }
            Action::TakeBackup => {
                let fence = if self.setting.fence_at_restore == FenceAtRestore::Restored { next.fence } else { None };
                next.backup = Some(Backup { database: next.database.clone(), fence });
            }
            Action::Restore => {
                next.budget.restores -= 1;
                self.restore(&mut next);
            }
            Action::Failover => {
                next.budget.failovers -= 1;
                next.replaced = next.current.take();
            }
        }

        // A replaced writer gets no further events, so without work it can be forgotten. That merges states.
        next.replaced.take_if(|process| process.commands.is_empty() && process.signing.is_none());
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}
