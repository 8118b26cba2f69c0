//! Checks public records (rosters, keys, heads, evidence and log succession) against the roster chain and the other logs.

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{LogId, NodeHash, RosterDigest, RosterVersion, TreeSize};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::public::{PublicShare, ShareError};
use cresset_protocol::log::record::Opening;

use super::{IndexedLeaf, RecordChecker};
use crate::bundle::BundleReadError;
use crate::tiles::TreeBuilder;
use crate::verdict::Verdict;
use crate::words::chain;

impl RecordChecker<'_, '_> {
    pub(super) fn public(&mut self, at: &IndexedLeaf<'_>, opening: &Opening, tree: &TreeBuilder<'_>) {
        let share = match PublicShare::decode(at.leaf, &self.log, &opening.share) {
            Ok(share) => share,
            // The caller has already reported the unknown leaf kind.
            Err(_) if !at.leaf.kind.is_known() => return,
            Err(ShareError::Codec(kind, CodecError::UnknownContent)) => {
                return self.unknown(at, &format!("a field of its {kind} record"));
            }
            Err(error) => return self.invalid(at, chain(&error)),
        };
        match share {
            PublicShare::Genesis(share) if u64::from(share.copy) != at.index => {
                self.invalid(at, "the GENESIS copy number does not match its leaf index");
            }
            PublicShare::KeyEpoch(share) => {
                self.roster(at, share.roster_version, share.roster_digest);
                let lists = |rosters| crate::membership::lists_epoch(rosters, &self.log, &share, at.leaf.time);
                if self.cx.chain.as_ref().is_some_and(|rosters| !lists(rosters)) {
                    self.invalid(at, "KEY_EPOCH names a key that its roster does not list for this time");
                }
            }
            PublicShare::Policy(share) => {
                self.out.policies.take(at.index, at.leaf.time.0, share, &self.cx.policies);
            }
            PublicShare::Roster(share) => self.roster(at, share.version, share.digest),
            PublicShare::Heads(share) => {
                self.roster(at, share.roster_version, share.roster_digest);
                self.roster_order.note_heads();
                self.heads(at, &share.heads);
            }
            PublicShare::Evidence(share) => self.evidence(Some(at.index), &share),
            PublicShare::Close(share) => (self.closed_at, self.left) = (Some(at.index), share.destruction),
            PublicShare::Continues(share) => {
                self.roster(at, share.roster_version, share.roster_digest);
                let same = self.prologue.as_ref().is_some_and(|before| {
                    (before.log, before.size, before.root) == (share.log, share.size, share.root)
                        && before.origin == share.origin
                });
                if !same {
                    self.invalid(at, "CONTINUES record does not match the log's manifest");
                }
                self.predecessor(at, &share.log, share.size, share.root);
            }
            PublicShare::Erase(share) => self.erase(at, &share, tree),
            _ => {}
        }
    }

    fn heads(&mut self, at: &IndexedLeaf<'_>, heads: &[LogHead]) {
        for head in heads {
            if self.heads.get(&head.log).is_some_and(|known| known.size > head.size) {
                self.invalid(at, format!("HEADS reports a smaller size than before for log {}", head.log));
            }
            self.heads.advance(*head);
            self.compare_head(at, head);
        }
        if self.heads.root() != at.leaf.binding {
            self.invalid(at, "the HEADS record does not match its leaf");
        }
    }

    /// Compares the size and root hash that this hub recorded for another log with the bundles' copy of that log.
    fn compare_head(&mut self, at: &IndexedLeaf<'_>, head: &LogHead) {
        self.out.named.insert(head.log, head.size.0);
        let Some(root) = self.cx.trees.get(&head.log).and_then(|tree| tree.root_at(head.size)) else {
            self.out.counts.heads_not_compared += 1;
            return;
        };
        if root == head.root {
            self.out.counts.heads_compared += 1;
            self.unsigned.insert(head.log, head.size.0);
        } else {
            let what =
                format!("leaf {} of {} confirms another root of this log at size {}", at.index, self.by, head.size);
            self.gathered.findings.of_log(Verdict::Diverged, &head.log, what);
        }
    }

    fn roster(&mut self, at: &IndexedLeaf<'_>, version: RosterVersion, digest: RosterDigest) {
        let Some(rosters) = self.cx.chain.as_ref() else { return };
        self.roster_order.note(version, digest, at.index, at.leaf.time);
        if let Err((verdict, what)) = crate::membership::named(rosters, version, digest) {
            self.gathered.findings.of_leaf(verdict, &self.log, at.index, what);
        }
        // The newest roster determines which hubs must witness logs, so report its absence even if this log is out of scope.
        if version > rosters.current().version() {
            self.gathered.findings.weigh_in_any_scope(Verdict::Incomplete);
        }
    }

    /// Verifies fork evidence. Valid evidence marks the accused log as DIVERGED, whichever log contains it.
    fn evidence(&mut self, index: Option<u64>, share: &EvidenceShare) {
        let rosters = self.cx.chain.as_ref().ok_or_else(|| "no roster is available to verify it".to_owned());
        match rosters.and_then(|rosters| crate::membership::judge(rosters, share)) {
            Ok(fork) => {
                let a = fork.older.checkpoint.size;
                let b = fork.newer.checkpoint.size;
                let what = format!("evidence proves two histories, at sizes {a} and {b}");
                self.gathered.findings.of_log(Verdict::Diverged, &share.log, what);
            }
            Err(why) => {
                let what = format!("invalid fork evidence: {why}");
                match index {
                    Some(index) => self.gathered.findings.of_leaf(Verdict::Invalid, &self.log, index, what),
                    None => self.gathered.findings.of_log(Verdict::Invalid, &self.log, what),
                }
            }
        }
    }

    pub(super) fn check_evidence_files(&mut self) -> Result<(), BundleReadError> {
        let prefix = format!("logs/{}/evidence/", self.log);
        for path in self.bundle.below(&prefix) {
            let bytes = self.bundle.require(path)?;
            match codec::decode::<EvidenceShare>(&bytes, SHARE_BYTES_MAX) {
                Ok(share) => self.evidence(None, &share),
                Err(error) => {
                    let what = format!("`{path}` is not valid evidence: {}", chain(&error));
                    self.gathered.findings.of_log(Verdict::Invalid, &self.log, what);
                }
            }
        }
        Ok(())
    }

    fn predecessor(&mut self, at: &IndexedLeaf<'_>, log: &LogId, size: TreeSize, root: NodeHash) {
        let known = self.cx.trees.get(log).and_then(|tree| tree.root_at(size));
        if known.is_some_and(|known| known != root) {
            let what = format!(
                "the log that replaces this one records, in its leaf {}, a different root hash for this log at size {size}",
                at.index
            );
            self.gathered.findings.of_log(Verdict::Diverged, log, what);
        }
    }
}
