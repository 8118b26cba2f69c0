//! What a hub tells its auditors about its own operation, in an extension of a slot's audit part (`protocol-spec/02-log.md`, 2.11).
//!
//! The extension always has the same size, because the hubs that keep the slot's encrypted backup see its length. Events name no
//! person and have no free text, because nothing in a log can be erased.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use crate::codec;
use crate::ids::{HubId, TreeSize, UnixSeconds};
use crate::limits::SLOT_EVENTS_BYTES;
use crate::log::slot::SlotAudit;

/// The extension key of the events.
const EVENTS_KEY: u64 = 1000;

/// Something that happened at the hub itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(flat)]
pub enum HubEvent {
    /// A range of the activity record was sealed.
    #[n(0)]
    Activity {
        /// The number of the first record.
        #[n(0)]
        first: u64,
        /// The number after the last record.
        #[n(1)]
        end: u64,
        /// The salted digest of these records.
        #[cbor(n(2), with = "minicbor::bytes")]
        digest: [u8; 32],
        /// The administrative actions among them, with each kind at most once.
        #[n(3)]
        actions: Vec<ActionCount>,
    },
    /// A backup was restored.
    #[n(1)]
    Restore {
        /// When the backup was made.
        #[n(0)]
        backup: UnixSeconds,
    },
    /// The hub had lost the end of its log, and fetched it from other hubs.
    #[n(2)]
    LogRecovery {
        /// The size that it still had.
        #[n(0)]
        from: TreeSize,
        /// The size afterwards.
        #[n(1)]
        to: TreeSize,
    },
    /// The hub returned on a new token, with its recovery file.
    #[n(3)]
    TokenRecovery,
    /// The wall clock jumped.
    #[n(4)]
    ClockJump {
        /// What it should have shown.
        #[n(0)]
        from: UnixSeconds,
        /// What it showed.
        #[n(1)]
        to: UnixSeconds,
    },
    /// An operator restricted another hub, or ended that.
    #[n(5)]
    PeerOrder {
        /// The other hub.
        #[n(0)]
        hub: HubId,
        #[n(1)]
        order: PeerOrder,
    },
}

/// An operator's order about another hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum PeerOrder {
    #[n(0)]
    Block,
    /// The block was lifted.
    #[n(1)]
    Unblock,
    /// What it had sent was set aside.
    #[n(2)]
    Quarantine,
    #[n(3)]
    LiftQuarantine,
}

/// The kinds of actions that are counted for auditors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum ActionKind {
    /// An account, its rights or its keys changed.
    #[n(0)]
    AccountChange,
    /// TLP:RED was read.
    #[n(1)]
    RedRead,
    /// A backup was made.
    #[n(2)]
    Backup,
    /// Backups were verified.
    #[n(3)]
    BackupCheck,
    /// Data was exported.
    #[n(4)]
    Export,
    /// The hub started.
    #[n(5)]
    Start,
    /// An operator changed anything else.
    #[n(6)]
    OtherChange,
}

/// How often one kind of action occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct ActionCount {
    #[n(0)]
    pub kind: ActionKind,
    /// How often.
    #[n(1)]
    pub count: u64,
}

impl ActionCount {
    /// Creates a count.
    pub const fn new(kind: ActionKind, count: u64) -> Self {
        Self { kind, count }
    }
}

/// An event with its time. A crash or a restore can log it twice, so equal ones count once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct DatedEvent {
    /// When it happened, by the hub's clock.
    #[n(0)]
    pub at: UnixSeconds,
    /// What happened.
    #[n(1)]
    pub event: HubEvent,
}

impl DatedEvent {
    pub const fn new(at: UnixSeconds, event: HubEvent) -> Self {
        Self { at, event }
    }

    /// Decodes an event. `None` if it is malformed, or of a later release.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes, SLOT_EVENTS_BYTES).ok()
    }
}

/// The encoded events of one slot leaf, each after its length in one byte.
#[derive(Clone, Debug, Default)]
pub struct EventBlock(Vec<u8>);

impl EventBlock {
    /// Adds an encoded [`DatedEvent`], and returns whether there was room for it.
    #[must_use]
    pub fn try_push(&mut self, encoded: &[u8]) -> bool {
        let Ok(length) = u8::try_from(encoded.len()) else { return false };
        if self.0.len() + 1 + encoded.len() > SLOT_EVENTS_BYTES {
            return false;
        }

        self.0.push(length);
        self.0.extend_from_slice(encoded);
        true
    }

    /// Encodes a slot's audit part with these events.
    pub fn into_audit_part(mut self, audit: &SlotAudit) -> Vec<u8> {
        self.0.resize(SLOT_EVENTS_BYTES, 0);

        // The first byte of a small map counts its entries.
        let mut encoded = audit.to_bytes();
        if let Some(head) = encoded.first_mut() {
            *head += 1;
        }
        encoded.extend(codec::encode(&EVENTS_KEY));
        encoded.extend(codec::encode(&ByteVec::from(self.0)));
        encoded
    }
}

/// Whether a slot's audit part has the extension, even without an event. Releases up to 0.4.0 do not write it.
pub fn has_event_block(audit: &[u8]) -> bool {
    find_extension(audit).is_some()
}

/// Reads the events in a slot's audit part. `None` stands for one that is malformed, or of a later release.
pub fn read_events(audit: &[u8]) -> Vec<Option<DatedEvent>> {
    let Some(extension) = find_extension(audit) else { return Vec::new() };
    let mut rest = match minicbor::Decoder::new(extension).bytes() {
        Ok(block) if block.len() == SLOT_EVENTS_BYTES => block,
        _ => return vec![None],
    };

    let mut events = Vec::new();
    while let Some((&length, after)) = rest.split_first()
        && length > 0
    {
        let (encoded, after) = after.split_at_checked(usize::from(length)).unwrap_or_default();
        events.push(DatedEvent::from_bytes(encoded));
        rest = after;
    }
    events
}

fn find_extension(audit: &[u8]) -> Option<&[u8]> {
    codec::map_entries(audit).ok()?.remove(&EVENTS_KEY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::record::Blinding;

    fn empty_slot() -> SlotAudit {
        SlotAudit { seed: Blinding::new([3; 32]), statements: Vec::new() }
    }

    #[test]
    fn events_change_neither_the_size_nor_the_statements_of_an_audit_part() {
        let event = DatedEvent::new(UnixSeconds(7), HubEvent::TokenRecovery);
        assert_eq!(codec::encode(&event), [0x82, 7, 0x81, 3]);
        let mut block = EventBlock::default();
        while block.try_push(&codec::encode(&event)) {}

        let full = block.into_audit_part(&empty_slot());
        let idle = EventBlock::default().into_audit_part(&empty_slot());
        assert_eq!(full.len(), idle.len());
        assert_eq!(SlotAudit::decode(&full), Ok(empty_slot()));
        assert_eq!(read_events(&full), vec![Some(event); SLOT_EVENTS_BYTES / 5]);
        assert!(has_event_block(&idle) && read_events(&idle).is_empty());
        assert!(!has_event_block(&empty_slot().to_bytes()));
    }

    #[test]
    fn an_event_of_a_later_release_does_not_hide_the_next() {
        let known = DatedEvent::new(UnixSeconds(7), HubEvent::Restore { backup: UnixSeconds(5) });
        let mut block = EventBlock::default();
        assert!(block.try_push(&[0x82, 7, 0x81, 23]) && block.try_push(&codec::encode(&known)));
        assert_eq!(read_events(&block.into_audit_part(&empty_slot())), [None, Some(known)]);
    }
}
