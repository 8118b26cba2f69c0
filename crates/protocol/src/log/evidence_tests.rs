use super::*;
use crate::log::checkpoint::tests::{DigestVerifier, keys, sign};
use crate::log::merkle::{MemoryTree, leaf_hash, prove_explicit_consistency};

fn origin() -> Origin {
    Origin::parse("hub.at.example/prov/1").unwrap()
}

/// A history that agrees with every other up to `agree` leaves.
fn tree(name: &str, agree: u64, size: u64) -> MemoryTree {
    (0..size).map(|i| leaf_hash(format!("{} {i}", if i < agree { "same" } else { name }).as_bytes())).collect()
}

fn note(tree: &MemoryTree, time: u64) -> String {
    let checkpoint = Checkpoint { origin: origin(), size: tree.size(), root: tree.root() };
    sign(checkpoint, time, &keys(1)).to_note(&keys(1))
}

/// Evidence from a hub that has only the newer history.
fn by_transcript(older: &MemoryTree, newer: &MemoryTree) -> EvidenceShare {
    let transcript = match older.size() == newer.size() {
        true => Vec::new(),
        false => prove_explicit_consistency(newer, older.size(), newer.size()).unwrap(),
    };
    let older = note(older, 100);
    let newer = note(newer, 200);
    EvidenceShare { kind: KindTag, suite: Suite::Hybrid2026, log: LogId([1; 32]), older, newer, transcript, fork: None }
}

/// Evidence from a hub that has both histories.
fn by_fork_point(older: &MemoryTree, newer: &MemoryTree, at: u64) -> EvidenceShare {
    let path = |tree: &MemoryTree| LeafPath::of(tree, LeafIndex(at), tree.size()).unwrap();
    let fork = ForkPoint { index: LeafIndex(at), older: path(older), newer: path(newer) };
    EvidenceShare { transcript: Vec::new(), fork: Some(fork), ..by_transcript(older, newer) }
}

fn verify(share: &EvidenceShare) -> Result<ProvenFork, EvidenceError> {
    share.verify(&origin(), &keys(1), &DigestVerifier)
}

const FORKS: [(u64, u64, u64); 6] = [(5, 8, 8), (5, 8, 13), (0, 1, 2), (7, 8, 1000), (6, 7, 8), (700, 1000, 1024)];

#[test]
fn two_histories_are_a_fork_at_any_sizes() {
    for (agree, old, new) in FORKS {
        let older = tree("a", agree, old);
        let newer = tree("b", agree, new);
        let fork = verify(&by_transcript(&older, &newer)).unwrap();
        assert_eq!((fork.older.checkpoint.size, fork.newer.checkpoint.size), (TreeSize(old), TreeSize(new)));
        assert_eq!(fork.common, None);
    }
}

#[test]
fn a_fork_point_shows_how_much_both_histories_share() {
    for (agree, old, new) in FORKS {
        let older = tree("a", agree, old);
        let newer = tree("b", agree, new);
        let share = by_fork_point(&older, &newer, agree);
        let common = verify(&share).unwrap().common.unwrap();
        assert_eq!(common, *tree("a", agree, agree).frontier(), "{agree} of {old} and {new}");
        assert!(crate::codec::encode(&share).len() < 12_000);
    }
}

#[test]
fn one_history_is_no_fork() {
    for (old, new) in [(8, 8), (8, 13), (1, 1000)] {
        let older = tree("a", 0, old);
        let newer = tree("a", 0, new);
        assert_eq!(verify(&by_transcript(&older, &newer)), Err(EvidenceError::Consistent), "{old} {new}");
        assert_eq!(verify(&by_fork_point(&older, &newer, 0)), Err(EvidenceError::Consistent), "{old} {new}");
    }
}

#[test]
fn every_wrong_transcript_is_refused_by_name() {
    let old = tree("a", 5, 8);
    let new = tree("b", 5, 13);
    let check = |change: &dyn Fn(&mut EvidenceShare), expected: EvidenceError| {
        let mut share = by_transcript(&old, &new);
        change(&mut share);
        assert_eq!(verify(&share), Err(expected));
    };
    check(&|e| e.transcript[0].0[0] ^= 1, MerkleError::Root.into());
    check(&|e| e.transcript.clear(), MerkleError::ProofLength.into());
    check(&|e| e.transcript = vec![NodeHash([0; 32]); 129], MerkleError::ProofLength.into());
    check(&|e| std::mem::swap(&mut e.older, &mut e.newer), MerkleError::SizeOrder { from: 13, to: 8 }.into());
    check(&|e| e.older = e.older.replacen('8', "9", 1), NoteError::Signature.into());
    let mut equal = by_transcript(&tree("a", 5, 8), &tree("b", 5, 8));
    equal.transcript.push(NodeHash([0; 32]));
    assert_eq!(verify(&equal), Err(MerkleError::ProofLength.into()));
    let share = by_transcript(&old, &new);
    assert!(matches!(
        share.verify(&origin(), &keys(2), &DigestVerifier),
        Err(EvidenceError::Note(NoteError::MissingLine))
    ));
}

#[test]
fn every_wrong_fork_point_is_refused_by_name() {
    let old = tree("a", 5, 8);
    let new = tree("b", 5, 13);
    let check = |change: &dyn Fn(&mut EvidenceShare, &mut ForkPoint), expected: EvidenceError| {
        let mut share = by_fork_point(&old, &new, 5);
        let mut fork = share.fork.take().unwrap();
        change(&mut share, &mut fork);
        assert_eq!(verify(&EvidenceShare { fork: Some(fork), ..share }), Err(expected));
    };
    check(&|_, fork| fork.older.leaf.0[0] ^= 1, MerkleError::Root.into());
    check(&|_, fork| fork.newer.proof[0].0[0] ^= 1, MerkleError::Root.into());
    check(&|_, fork| _ = fork.newer.proof.pop(), MerkleError::ProofLength.into());
    check(&|_, fork| fork.index = LeafIndex(4), MerkleError::Root.into());
    check(&|_, fork| fork.index = LeafIndex(8), MerkleError::IndexOutside { index: 8, start: 0, end: 8 }.into());
    check(&|_, fork| std::mem::swap(&mut fork.older, &mut fork.newer), MerkleError::ProofLength.into());
    check(&|share, _| share.transcript.push(NodeHash([0; 32])), MerkleError::ProofLength.into());
    check(
        &|share, fork| {
            std::mem::swap(&mut share.older, &mut share.newer);
            std::mem::swap(&mut fork.older, &mut fork.newer);
        },
        MerkleError::SizeOrder { from: 13, to: 8 }.into(),
    );
    // Only the exact fork point is accepted: an earlier one would freeze leaves that both histories share.
    assert_eq!(verify(&by_fork_point(&old, &new, 4)), Err(EvidenceError::Consistent));
    assert_eq!(verify(&by_fork_point(&old, &new, 6)), Err(EvidenceError::PartEarlier));
}
