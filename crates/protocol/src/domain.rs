//! Domain separators: one label per use of a hash, MAC, KDF or signature, so that no byte string means two things.
//!
//! Every label reads `cresset/<name>/1\n` and none is a prefix of another. `protocol-spec/00-conventions.md` holds the
//! same table; a test compares the two.

use crate::hash::Hasher;

/// A domain separator: the prefix of every hashed or signed input with a given purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Domain(&'static str);

macro_rules! domains {
    ($($(#[$doc:meta])* $name:ident = $label:literal;)*) => {
        $($(#[$doc])* pub const $name: Domain = Domain(concat!("cresset/", $label, "/1\n"));)*
        /// The whole table, in the order of the specification.
        pub const ALL: &[Domain] = &[$($name),*];
    };
}

domains! {
    /// Consortium id: digest of the body of roster version 0.
    CONSORTIUM = "consortium";
    /// Digest of a roster body.
    ROSTER = "roster";
    /// Officer signatures over a roster digest.
    ROSTER_SIGNATURE = "roster-signature";
    /// Officer signatures over a suspension.
    SUSPENSION = "suspension";
    /// Digest of the suspensions that a hub knows.
    STANDING = "standing";
    /// The root key's signature over a rescue roster, used when too few officers remain for a quorum.
    RESCUE = "rescue";
    /// The old root key's signature over its successor.
    ROOT_HANDOVER = "root-handover";
    /// A new officer's signatures over the keys that it offers.
    OFFICER = "officer";
    /// Commitment to a group document.
    GROUP = "group";
    /// HPKE info for encrypting the key of a sharing group document to one recipient.
    GROUP_STANZA = "group-stanza";
    /// Digest of an enrolment request.
    ENROLMENT = "enrolment";
    /// Possession proofs over an enrolment request digest.
    POSSESSION = "possession";
    /// Digest of an associate's request to join.
    ASSOCIATE = "associate";
    /// Digest of an enrolled hub's request for new keys.
    RENEWAL = "renewal";
    /// Digest of a recovery request, which its new keys sign.
    RECOVERY_REQUEST = "recovery-request";
    /// Digest of the keys with which a hub recovers, which people compare by telephone.
    RECOVERY_KEYS = "recovery-keys";
    /// A key holder's signature that shows that an offline token still works.
    TOKEN_CHECK = "token-check";
    /// HPKE info for backing up a hub's encryption keys under its offline recovery key.
    RECOVERY = "recovery";
    /// An officer's approval of an enrolment request.
    APPROVAL = "approval";
    /// Digest of an invitation.
    INVITATION = "invitation";
    /// An officer's signatures over an invitation.
    INVITATION_SIGNATURE = "invitation-signature";
    /// The signatures that let an officer read at the issuing service.
    PASS = "pass";
    /// Signatures over a step of the founding ceremony.
    CEREMONY = "ceremony";
    /// Digest of a ceremony's transcript up to one of its rounds.
    TRANSCRIPT = "transcript";
    /// HPKE info of the hubs' contacts on their way to an associate.
    CONTACTS = "contacts";
    /// HPKE info of a welcome bundle.
    WELCOME = "welcome";
    /// Log id: digest of a log manifest.
    LOG = "log";
    /// Commitment C of a leaf.
    COMMITMENT = "commitment";
    /// Merkle root over the heads of all other logs, stored in the binding field of a HEADS leaf.
    HEADS = "heads";
    /// Merkle root over a hub's salted statements (such as receipts) of one time slot.
    SLOT = "slot";
    /// Digest of an envelope header, stored in the binding field of its log leaf.
    ENVELOPE = "envelope";
    /// Salt of an envelope.
    SALT = "salt";
    /// Object key from the audience key.
    OBJECT_KEY = "object";
    /// Envelope key and key commitment from the object key.
    ENVELOPE_KEY = "env";
    /// Root over the segments of an envelope.
    SEGMENTS = "segments";
    /// Audience id from the audience key.
    AUDIENCE = "audience";
    /// HPKE info of a grant stanza.
    GRANT = "grant";
    /// HPKE info of a stanza of a direct envelope.
    DIRECT = "direct";
    /// Attribute tree leaf.
    ATTRIBUTE = "attribute";
    /// Attribute salts from the version's seed.
    ATTRIBUTE_SALT = "attribute-salt";
    /// Seeds and padding hashes of the seed tree.
    SEED_TREE = "seed-tree";
    /// Digest of an object's original document (leaf 0 of its attribute tree).
    NATIVE = "native";
    /// Hello signature inside the transport upgrade.
    HELLO = "hello";
    /// Digest of a policy bundle.
    POLICY = "policy";
    /// Canonical decision input of a RELEASE.
    DECISION = "decision";
    /// Digest of a release as it was planned.
    PLAN = "plan";
    /// Blinded commitment that ties a release plan to the document being released.
    PLAN_CONTENT = "plan-content";
    /// Digest of a plan file.
    PLAN_FILE = "plan-file";
    /// Digest of one file of an audit bundle.
    BUNDLE = "bundle";
    /// The exporting hub's signatures over an audit bundle.
    BUNDLE_SIGNATURE = "bundle-signature";
    /// HPKE info of a hub's challenge to an auditor.
    AUDIT_CHALLENGE = "audit-challenge";
    /// HPKE info of the escrow of a hub's wrapped secrets, and the id of a secret in it.
    ESCROW = "escrow";
    /// A data key wrapped at rest.
    AT_REST = "at-rest";
    /// A private encryption key wrapped by a token key.
    KEY_WRAP = "key-wrap";
    /// MAC that pseudonymises an outgoing identifier.
    PSEUDONYM = "pseudonym";
    /// Hash that ranks hubs, to choose those that store the encrypted backups of a log's private records.
    KEEPER = "keeper";
    /// Binding field of the PRIVATE leaf that withdraws an object delivered directly to named hubs.
    WITHDRAW = "withdraw";
    /// Keys of a transfer file.
    TRANSFER = "transfer";
    /// Salted digest of an item of a Transfer record.
    TRANSFER_ITEM = "transfer-item";
    /// Input of the function that private matching evaluates.
    MATCH = "match";
    /// Associated data of a chunk of an attachment.
    ATTACHMENT = "attachment";
    /// Root over the chunks of an attachment.
    CHUNKS = "chunks";
    /// Known-answer self-test.
    SELF_TEST = "self-test";
}

impl Domain {
    /// The label's bytes, line feed included.
    pub const fn as_bytes(self) -> &'static [u8] {
        self.0.as_bytes()
    }

    /// The label as text.
    pub const fn as_str(self) -> &'static str {
        self.0
    }

    /// SHA-256(label || parts).
    pub fn digest(self, parts: &[&[u8]]) -> [u8; 32] {
        let mut hash = Hasher::new(&[self.as_bytes()]);
        parts.iter().for_each(|part| hash.update(part));
        hash.finish()
    }

    /// label || parts, for signing and key derivation.
    pub fn message(self, parts: &[&[u8]]) -> Vec<u8> {
        let mut out = self.as_bytes().to_vec();
        for part in parts {
            out.extend_from_slice(part);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_label_is_a_prefix_of_another() {
        for (i, a) in ALL.iter().enumerate() {
            assert!(a.as_str().starts_with("cresset/") && a.as_str().ends_with("/1\n"), "{a:?}");
            for (j, b) in ALL.iter().enumerate() {
                assert!(i == j || !b.as_str().starts_with(a.as_str()), "{a:?} is a prefix of {b:?}");
            }
        }
    }
}
