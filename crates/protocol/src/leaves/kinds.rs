//! Record kinds and their rules: the meaning of the leaf's binding X, how the opening is delivered, and who may erase it.

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};

use crate::leaves::leaf::LeafKind;

/// The kind of a log record. Codes below 32 equal the leaf kind; all other records use PRIVATE leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum RecordKind {
    /// The first leaf of a log, written twice.
    Genesis = 1,
    /// A key was rotated in accordance with the roster.
    KeyEpoch = 2,
    /// A policy bundle came into force.
    Policy = 3,
    /// A roster version was accepted.
    Roster = 4,
    /// The sizes and roots of other hubs' logs, as this hub has verified them.
    Heads = 5,
    /// A log forked.
    Evidence = 6,
    /// The log ends.
    Close = 7,
    /// The log continues another.
    Continues = 8,
    /// The hub destroyed one of its own payloads or commitment openings.
    Erase = 9,
    /// Publishes a view of an object. Uses a PRIVATE leaf if the view is delivered directly to named hubs.
    Publish = 16,
    /// Distributes a shared encryption key to the hubs of an audience.
    KeyGrant = 17,
    /// The owner withdraws a view. Uses a PRIVATE leaf if the publication did.
    Withdraw = 18,
    /// The hub's statements about other hubs' objects during one time slot.
    Slot = 33,
    /// A decision to release: inputs and outcome per hub.
    Release = 34,
    /// An object was made from others.
    Derive = 35,
    Sighting = 36,
    /// An analyst's note.
    Note = 37,
    /// An alert was sent, acknowledged, passed on or cleared.
    AlertAck = 38,
    /// Head of the unreplicated log of reads and refusals.
    AccessHead = 39,
    /// Names and contacts of the hub, for its members only.
    Contacts = 40,
    /// Objects or withdrawals were written to a file for a hub of another consortium.
    Transfer = 41,
    /// A hub was served the content of an attachment.
    Fetch = 42,
}

/// The meaning of a leaf's binding field, X.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindingMeaning {
    /// Digest of the log's manifest, that is the log id.
    LogId,
    /// 32 zero bytes, because the public opening contains all information.
    Zero,
    /// Root over the heads of all other logs.
    HeadsRoot,
    /// Digest of the header of the envelope.
    HeaderDigest,
    /// Leaf hash of the target.
    TargetLeaf,
    /// 32 random bytes.
    Random,
}

/// How a record's commitment opening, which reveals the record, reaches other hubs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpeningCarrier {
    /// In the entry, to every member.
    Entry,
    /// Encrypted in the leaf's envelope, so that only its audience can read it.
    Envelope,
    /// Not sent to peers. Only the hub, its auditor and the next slot's encrypted backup have it.
    Backup,
}

/// Who may destroy a record's commitment opening or payload, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErasureRule {
    /// Never: the log cannot be replayed without it.
    Never,
    /// The origin at any time; every holder after a WITHDRAW, at the end of retention, or for a named legal cause.
    OnCause,
    /// The hub, once the retention date of the record has passed.
    AfterRetention,
}

/// The rules for one combination of record kind and leaf kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KindRule {
    pub kind: RecordKind,
    /// The kind of leaf that commits to the record.
    pub leaf: LeafKind,
    /// The meaning of the leaf's binding field.
    pub binding: BindingMeaning,
    /// How the commitment opening is delivered.
    pub opening: OpeningCarrier,
    /// Who may erase it.
    pub erasable: ErasureRule,
}

const fn public_rule(kind: RecordKind, leaf: LeafKind, binding: BindingMeaning) -> KindRule {
    KindRule { kind, leaf, binding, opening: OpeningCarrier::Entry, erasable: ErasureRule::Never }
}

const fn private_rule(kind: RecordKind, binding: BindingMeaning, erasable: ErasureRule) -> KindRule {
    KindRule { kind, leaf: LeafKind::Private, binding, opening: OpeningCarrier::Backup, erasable }
}

const fn enveloped_rule(kind: RecordKind, leaf: LeafKind, erasable: ErasureRule) -> KindRule {
    KindRule { kind, leaf, binding: BindingMeaning::HeaderDigest, opening: OpeningCarrier::Envelope, erasable }
}

/// The rules of all record kinds, sorted by code. PUBLISH and WITHDRAW have a second entry for direct delivery to named hubs.
pub const KIND_RULES: &[KindRule] = &{
    use BindingMeaning as X;
    use ErasureRule::{AfterRetention, Never, OnCause};
    use RecordKind as R;
    [
        public_rule(R::Genesis, LeafKind::Genesis, X::LogId),
        public_rule(R::KeyEpoch, LeafKind::KeyEpoch, X::Zero),
        public_rule(R::Policy, LeafKind::Policy, X::Zero),
        public_rule(R::Roster, LeafKind::Roster, X::Zero),
        public_rule(R::Heads, LeafKind::Heads, X::HeadsRoot),
        public_rule(R::Evidence, LeafKind::Evidence, X::Zero),
        public_rule(R::Close, LeafKind::Close, X::Zero),
        public_rule(R::Continues, LeafKind::Continues, X::Zero),
        public_rule(R::Erase, LeafKind::Erase, X::TargetLeaf),
        enveloped_rule(R::Publish, LeafKind::Publish, OnCause),
        enveloped_rule(R::Publish, LeafKind::Private, OnCause),
        enveloped_rule(R::KeyGrant, LeafKind::KeyGrant, AfterRetention),
        KindRule { leaf: LeafKind::Withdraw, ..private_rule(R::Withdraw, X::TargetLeaf, Never) },
        // The binding is `private::withdrawal_binding`, which looks random to everyone but the object's recipients.
        private_rule(R::Withdraw, X::Random, Never),
        private_rule(R::Slot, X::HeaderDigest, OnCause),
        private_rule(R::Release, X::Random, AfterRetention),
        private_rule(R::Derive, X::Random, AfterRetention),
        private_rule(R::Sighting, X::Random, AfterRetention),
        private_rule(R::Note, X::Random, AfterRetention),
        private_rule(R::AlertAck, X::Random, AfterRetention),
        private_rule(R::AccessHead, X::Random, AfterRetention),
        enveloped_rule(R::Contacts, LeafKind::Private, OnCause),
        private_rule(R::Transfer, X::Random, AfterRetention),
        private_rule(R::Fetch, X::Random, AfterRetention),
    ]
};

impl RecordKind {
    /// The numeric code of this kind in an encoded record.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Parses the wire code.
    pub fn from_code(code: u8) -> Option<Self> {
        KIND_RULES.iter().copied().map(|rule| rule.kind).find(|kind| kind.code() == code)
    }

    /// The rule for this record in a leaf of the given kind, or `None` if the combination is not allowed.
    pub fn rule(self, leaf: LeafKind) -> Option<KindRule> {
        KIND_RULES.iter().copied().find(|rule| rule.kind == self && rule.leaf == leaf)
    }

    /// Reads the record kind from an encoded record (map key 0). A PRIVATE leaf itself does not reveal the kind.
    pub fn of_share(share: &[u8]) -> Option<Self> {
        let mut decoder = Decoder::new(share);
        decoder.map().ok().flatten()?;
        let first_key = decoder.u8().ok()?;
        if first_key != 0 {
            return None;
        }
        Self::from_code(decoder.u8().ok()?)
    }
}

/// The type tag at key 0 of a record. Decoding fails unless the tag equals `CODE`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KindTag<const CODE: u8>;

impl<C, const CODE: u8> Encode<C> for KindTag<CODE> {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, _: &mut C) -> Result<(), encode::Error<W::Error>> {
        e.u8(CODE)?.ok()
    }
}

impl<'b, C, const CODE: u8> Decode<'b, C> for KindTag<CODE> {
    fn decode(d: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        if d.u8()? == CODE { Ok(Self) } else { Err(decode::Error::message("unexpected record kind").at(at)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_agrees_with_the_leaf_kinds() {
        for leaf in LeafKind::ALL {
            let rules: Vec<KindRule> = KIND_RULES.iter().copied().filter(|rule| rule.leaf == leaf).collect();
            assert!(!rules.is_empty(), "{leaf}");
            for rule in rules {
                assert_eq!(rule.opening == OpeningCarrier::Entry, leaf.opening_is_public(), "{leaf}");
                assert!(!leaf.has_header() || rule.binding == BindingMeaning::HeaderDigest, "{leaf}");
                assert!(leaf == LeafKind::Private || rule.kind.code() == leaf.code(), "{leaf}");
            }
        }
    }

    #[test]
    fn codes_lead_back() {
        for &rule in KIND_RULES {
            assert_eq!(RecordKind::from_code(rule.kind.code()), Some(rule.kind));
            assert_eq!(rule.kind.rule(rule.leaf), Some(rule));
        }
        assert_eq!((RecordKind::from_code(32), RecordKind::Heads.rule(LeafKind::Private)), (None, None));
        assert_eq!(RecordKind::of_share(&[0xa1, 0x00, 0x18, 0x22]), Some(RecordKind::Release));
        assert_eq!(RecordKind::of_share(&[0xa1, 0x01, 0x18, 0x22]), None);
    }
}
