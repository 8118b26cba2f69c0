//! Proof files (C2SP tlog-proof): an inclusion proof with a signed checkpoint, verifiable offline by third-party tools.
//!
//! The `extra` line contains the leaf, which a verifier needs to compute the leaf hash.

use thiserror::Error;

use crate::diagnostic::ensure;
use crate::ids::{LeafIndex, NodeHash};
use crate::limits::{NOTE_BYTES_MAX, PROOF_HASHES_MAX, TREE_SIZE_MAX};
use crate::log::checkpoint::{Checkpoint, NoteError, SignedCheckpoint, decode_base64};
use crate::log::leaf::{Leaf, LeafError};
use crate::log::merkle::{MerkleError, verify_inclusion};

const FIRST_LINE: &str = "c2sp.org/tlog-proof@v1";
/// Maximum size of a proof file: the note, 45 bytes per hash, the leaf and the index.
pub const PROOF_FILE_BYTES_MAX: usize = NOTE_BYTES_MAX + 45 * PROOF_HASHES_MAX + 256;

/// A leaf with its inclusion proof and the note of the checkpoint that it leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProofFile {
    pub leaf: Leaf,
    pub index: LeafIndex,
    /// Inclusion proof, the leaf's sibling first.
    pub path: Vec<NodeHash>,
    /// The signed note, as the log wrote it.
    pub note: String,
}

impl ProofFile {
    pub fn to_text(&self) -> String {
        let base64 = |bytes: &[u8]| data_encoding::BASE64.encode(bytes);
        let path: String = self.path.iter().map(|hash| base64(&hash.0) + "\n").collect();
        format!("{FIRST_LINE}\nextra {}\nindex {}\n{path}\n{}", base64(&self.leaf.to_bytes()), self.index, self.note)
    }

    /// Reads a file back. Nothing is verified yet.
    pub fn parse(text: &str) -> Result<Self, ProofFileError> {
        ensure(text.len() <= PROOF_FILE_BYTES_MAX, ProofFileError::TooLarge(text.len()))?;
        let (head, note) = text.split_once("\n\n").ok_or(ProofFileError::Line(FIRST_LINE))?;
        let mut lines = head.split('\n');
        ensure(lines.next() == Some(FIRST_LINE), ProofFileError::Line(FIRST_LINE))?;

        let leaf_bytes = lines.next().and_then(|line| decode_base64(line.strip_prefix("extra ")?));
        let leaf = Leaf::from_bytes(&leaf_bytes.ok_or(ProofFileError::Line("extra"))?)?;
        let index = lines.next().and_then(parse_index_line).ok_or(ProofFileError::Line("index"))?;
        let path = lines.map(parse_hash_line).collect::<Option<_>>().ok_or(ProofFileError::Line("hash"))?;

        Ok(Self { leaf, index, path, note: note.to_owned() })
    }

    /// Verifies the inclusion proof and returns the note's checkpoint. The caller must verify the note's signatures.
    ///
    /// # Errors
    /// A malformed note, or a path that does not lead to its root.
    pub fn verify(&self) -> Result<Checkpoint, ProofFileError> {
        let (checkpoint, _) = SignedCheckpoint::claims(&self.note)?;
        verify_inclusion(&self.leaf.hash(), self.index, checkpoint.size, &self.path, &checkpoint.root)?;
        Ok(checkpoint)
    }
}

/// Parses `index <number>`, where the number has no sign and no leading zeros.
fn parse_index_line(line: &str) -> Option<LeafIndex> {
    let digits = line.strip_prefix("index ")?;
    let index: u64 = digits.parse().ok()?;
    if index.to_string() != digits || index >= TREE_SIZE_MAX {
        return None;
    }
    Some(LeafIndex(index))
}

fn parse_hash_line(line: &str) -> Option<NodeHash> {
    NodeHash::try_from(decode_base64(line)?.as_slice()).ok()
}

/// Why a proof file is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProofFileError {
    #[error("proof file of {0} bytes is over the limit")]
    TooLarge(usize),
    #[error("the line `{0}` is missing or malformed")]
    Line(&'static str),
    #[error("the extra data is not a leaf")]
    Leaf(#[from] LeafError),
    #[error("no checkpoint follows the proof")]
    Note(#[from] NoteError),
    /// The inclusion proof is invalid.
    #[error("the leaf is not in the checkpointed tree")]
    Merkle(#[from] MerkleError),
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::ids::{Binding, Commitment, TreeSize, UnixSeconds};
    use crate::log::checkpoint::Origin;
    use crate::log::checkpoint::tests::{keys, sign};
    use crate::log::leaf::{LeafFlags, LeafKind};
    use crate::log::merkle::{MemoryTree, prove_inclusion, root_of};

    fn leaf(n: u64) -> Leaf {
        let flags = LeafFlags::default();
        let commitment = Commitment([n as u8; 32]);
        Leaf { kind: LeafKind::Private, flags, time: UnixSeconds(n), commitment, binding: Binding([4; 32]) }
    }

    fn file(index: u64, size: u64) -> ProofFile {
        let tree: MemoryTree = (0..size).map(|n| leaf(n).hash()).collect();
        let path = prove_inclusion(&tree, LeafIndex(index), TreeSize(size)).unwrap();
        let origin = Origin::parse("hub.at.example/prov/1").unwrap();
        let root = root_of(&tree, TreeSize(size)).unwrap();
        let note = sign(Checkpoint { origin, size: TreeSize(size), root }, 7, &keys(1)).to_note(&keys(1));
        ProofFile { leaf: leaf(index), index: LeafIndex(index), path, note }
    }

    /// An independent verifier, written from C2SP tlog-proof, tlog-checkpoint and RFC 6962 section 2.1.1 without using this crate.
    fn stranger_accepts(text: &str) -> bool {
        fn hash(prefix: u8, parts: &[&[u8]]) -> Vec<u8> {
            parts
                .iter()
                .fold(Sha256::new_with_prefix([prefix]), |hash, part| hash.chain_update(part))
                .finalize()
                .to_vec()
        }
        fn root(leaf: &[u8], index: u64, size: u64, path: &[Vec<u8>]) -> Option<Vec<u8>> {
            let Some((last, rest)) = path.split_last() else { return (size == 1).then(|| leaf.to_vec()) };
            let split = (0..63).map(|bit| 1u64 << bit).take_while(|power| *power < size).last()?;
            Some(if index < split {
                hash(1, &[&root(leaf, index, split, rest)?, last])
            } else {
                hash(1, &[last, &root(leaf, index - split, size - split, rest)?])
            })
        }
        let base64 = |text: &str| data_encoding::BASE64.decode(text.as_bytes()).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let blank = lines.iter().position(|line| line.is_empty()).unwrap();
        assert_eq!(lines[0], "c2sp.org/tlog-proof@v1");
        let entry = base64(lines[1].strip_prefix("extra ").unwrap());
        let index = lines[2].strip_prefix("index ").unwrap().parse().unwrap();
        let path: Vec<Vec<u8>> = lines[3..blank].iter().map(|line| base64(line)).collect();
        let size = lines[blank + 2].parse().unwrap();
        root(&hash(0, &[&entry]), index, size, &path) == Some(base64(lines[blank + 3]))
    }

    #[test]
    fn a_proof_file_convinces_a_stranger() {
        for (index, size) in [(0, 1), (0, 2), (1, 2), (4, 5), (255, 700), (699, 700), (512, 700)] {
            let text = file(index, size).to_text();
            assert!(stranger_accepts(&text), "{index} of {size}\n{text}");
            let read = ProofFile::parse(&text).unwrap();
            assert_eq!((read.verify().unwrap().size, &read), (TreeSize(size), &file(index, size)));
        }
    }

    #[test]
    fn every_fault_has_its_name() {
        let text = file(3, 9).to_text();
        let check = |from: &str, to: &str, expected: ProofFileError| {
            assert_eq!(ProofFile::parse(&text.replacen(from, to, 1)), Err(expected), "{from}");
        };
        check("@v1", "@v2", ProofFileError::Line(FIRST_LINE));
        check("extra ", "extra  ", ProofFileError::Line("extra"));
        check("index 3", "index 03", ProofFileError::Line("index"));
        check("index 3\n", "index 3\nAAAA\n", ProofFileError::Line("hash"));
        check("extra Q1JM", "extra Q1JN", ProofFileError::Leaf(LeafError::Magic));
        assert_eq!(ProofFile::parse(&" ".repeat(1 << 20)), Err(ProofFileError::TooLarge(1 << 20)));
        let moved = ProofFile { index: LeafIndex(4), ..file(3, 9) };
        assert_eq!(moved.verify(), Err(ProofFileError::Merkle(MerkleError::Root)));
        let unsigned = ProofFile { note: "text".into(), ..file(3, 9) };
        assert!(matches!(unsigned.verify(), Err(ProofFileError::Note(_))));
    }
}
