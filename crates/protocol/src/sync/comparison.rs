//! Range-based reconciliation of two hubs' log heads (`protocol-spec/09-sync.md`, "Heads").
//!
//! The requester sends one digest over all its heads. If the responder's differs, it returns its heads or, if there are many, a
//! digest per sub-range of log ids. The requester then queries the sub-ranges that differ.

use minicbor::{Decode, Encode};

use crate::ids::{LogId, NodeHash, TreeSize};
use crate::log::heads::{HeadsTable, LogHead};

/// Maximum number of heads in one response. A larger range is split.
pub const HEADS_PER_ANSWER_MAX: usize = 64;
/// Maximum number of sub-ranges in one response.
pub const STRETCHES_PER_ANSWER: usize = 16;
/// Maximum number of queries in one comparison. The rest waits for the next comparison.
pub const QUESTIONS_PER_COMPARISON_MAX: usize = 128;
/// Maximum number of signed checkpoints in one request.
pub const NOTES_PER_REQUEST_MAX: usize = 16;

/// A range of log ids, with a digest of a hub's heads in that range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct HeadRangeDigest {
    /// The exclusive lower bound, if any.
    #[n(0)]
    pub after: Option<LogId>,
    /// The inclusive upper bound.
    #[n(1)]
    pub through: LogId,
    /// Root over the heads, as in [`HeadsTable::root`].
    #[n(2)]
    pub digest: NodeHash,
}

/// The response to a query about a range of log heads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum HeadsComparison {
    /// The digests match.
    #[n(0)]
    Same,
    /// All of the responder's heads in the range, sorted by log id.
    #[n(1)]
    Heads(#[n(0)] Vec<LogHead>),
    /// There are too many heads: the sub-ranges in ascending order, each with the responder's digest.
    #[n(2)]
    Parts(#[n(0)] Vec<HeadRangeDigest>),
}

/// A request for one signed checkpoint of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct WantedNote {
    #[n(0)]
    pub log: LogId,
    /// The size; the newest if absent.
    #[n(1)]
    pub size: Option<TreeSize>,
}

/// The result of processing a comparison response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComparisonFollowUp {
    /// The responder's heads that differ from the local ones.
    pub news: Vec<LogHead>,
    /// The sub-ranges to query next.
    pub questions: Vec<HeadRangeDigest>,
}

impl HeadRangeDigest {
    /// The initial query, which covers all log ids.
    pub fn whole(table: &HeadsTable) -> Self {
        Self::from_range(table, None, LogId([0xff; LogId::LEN]))
    }

    fn from_range(table: &HeadsTable, after: Option<LogId>, through: LogId) -> Self {
        Self { after, through, digest: table.root_between(after, through) }
    }
}

impl HeadsComparison {
    /// Builds the response to a query from the local heads.
    pub fn answer(table: &HeadsTable, query: &HeadRangeDigest) -> Self {
        let same = table.root_between(query.after, query.through) == query.digest;
        if same { Self::Same } else { Self::tell(table, query) }
    }

    /// Builds the response for a range that is known to differ.
    pub fn tell(table: &HeadsTable, query: &HeadRangeDigest) -> Self {
        let heads: Vec<LogHead> = table.between(query.after, query.through).collect();
        if heads.len() <= HEADS_PER_ANSWER_MAX {
            return Self::Heads(heads);
        }

        let mut after = query.after;
        let mut parts = Vec::with_capacity(STRETCHES_PER_ANSWER);
        let mut chunks = heads.chunks(heads.len().div_ceil(STRETCHES_PER_ANSWER)).peekable();
        while let Some(last) = chunks.next().and_then(|chunk| chunk.last()) {
            // Extend the last part to the end of the range, where the requester may have logs that this hub lacks.
            let through = if chunks.peek().is_some() { last.log } else { query.through };
            parts.push(HeadRangeDigest::from_range(table, after, through));
            after = Some(through);
        }
        Self::Parts(parts)
    }

    /// Whether this is a valid response to `query`: sorted, within the range, and without gaps.
    pub fn answers(&self, query: &HeadRangeDigest) -> bool {
        match self {
            Self::Same => true,
            Self::Heads(heads) => {
                let is_inside = |log: LogId| query.after.is_none_or(|after| after < log) && log <= query.through;
                heads.iter().all(|head| is_inside(head.log)) && heads.is_sorted_by(|a, b| a.log < b.log)
            }
            Self::Parts(parts) => {
                let mut after = query.after;
                for part in parts {
                    let is_empty = after.is_some_and(|after| after >= part.through);
                    if part.after != after || is_empty {
                        return false;
                    }
                    after = Some(part.through);
                }
                parts.last().is_some_and(|last| last.through == query.through)
            }
        }
    }

    /// Compares the response with the local heads.
    pub fn follow_up(self, table: &HeadsTable) -> ComparisonFollowUp {
        match self {
            Self::Same => ComparisonFollowUp::default(),
            Self::Heads(mut heads) => {
                heads.truncate(HEADS_PER_ANSWER_MAX);
                heads.retain(|head| table.get(&head.log) != Some(*head));
                ComparisonFollowUp { news: heads, questions: Vec::new() }
            }
            Self::Parts(parts) => {
                let mut questions = Vec::new();
                for part in parts.iter().take(STRETCHES_PER_ANSWER) {
                    let local = HeadRangeDigest::from_range(table, part.after, part.through);
                    if local != *part {
                        questions.push(local);
                    }
                }
                ComparisonFollowUp { news: Vec::new(), questions }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::domain;

    /// Heads with uniformly distributed log ids.
    fn table(logs: u64, size: u64) -> HeadsTable {
        (0..logs).map(|n| head(n, size)).collect()
    }

    fn head(n: u64, size: u64) -> LogHead {
        let id = domain::LOG.digest(&[&n.to_be_bytes()]);
        LogHead { log: LogId(id), size: TreeSize(size), root: NodeHash([size as u8; 32]) }
    }

    /// Runs a full comparison. Returns the differing heads, the number of queries, and the bytes exchanged.
    fn compare(asker: &HeadsTable, asked: &HeadsTable) -> (Vec<LogHead>, usize, usize) {
        let mut news = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        let mut questions = vec![HeadRangeDigest::whole(asker)];
        while let Some(question) = questions.pop() {
            let answer = HeadsComparison::answer(asked, &question);
            assert!(answer.answers(&question));
            bytes += codec::encode(&question).len() + codec::encode(&answer).len();
            count += 1;
            let follow_up = answer.follow_up(asker);
            news.extend(follow_up.news);
            questions.extend(follow_up.questions);
        }
        news.sort();
        (news, count, bytes)
    }

    #[test]
    fn equal_state_costs_one_digest_whatever_its_size() {
        for logs in [0, 1, 64, 1_000, 8_192] {
            let (news, questions, bytes) = compare(&table(logs, 7), &table(logs, 7));
            assert_eq!((news.len(), questions), (0, 1), "{logs}");
            assert!(bytes < 80, "{logs}: {bytes}");
        }
    }

    #[test]
    fn one_difference_among_thousands_is_found_for_little() {
        let asker = table(8_192, 7);
        let mut asked = table(8_192, 7);
        asked.advance(head(4_711, 8));
        let (news, questions, bytes) = compare(&asker, &asked);
        assert_eq!(news, [head(4_711, 8)]);
        assert!(questions <= 4 && bytes < 8_000, "{questions} questions, {bytes} bytes");
    }

    #[test]
    fn whatever_differs_is_told() {
        for (logs, grown) in [(3, 1), (27, 27), (256, 40), (1_000, 1_000)] {
            let asker = table(logs, 7);
            let mut asked = table(logs, 7);
            (0..grown).for_each(|n| assert!(asked.advance(head(n, 9))));
            let mut expected: Vec<LogHead> = (0..grown).map(|n| head(n, 9)).collect();
            expected.sort();
            assert_eq!(compare(&asker, &asked).0, expected, "{grown} of {logs}");
        }
    }

    #[test]
    fn logs_that_one_side_lacks_hide_nothing() {
        let whole = table(500, 7);
        let (news, ..) = compare(&HeadsTable::new(), &whole);
        assert_eq!(news, whole.iter().collect::<Vec<_>>());
        // The responder has nothing new. It catches up through its own comparison.
        assert_eq!(compare(&whole, &table(100, 7)).0, []);
    }

    #[test]
    fn an_answer_to_another_question_is_none() {
        let small = table(3, 1);
        let large = table(1_000, 1);
        let whole = HeadRangeDigest::whole(&HeadsTable::new());
        let HeadsComparison::Heads(heads) = HeadsComparison::answer(&small, &whole) else { panic!() };
        let HeadsComparison::Parts(parts) = HeadsComparison::answer(&large, &whole) else { panic!() };
        let narrow = HeadRangeDigest { after: Some(heads[0].log), ..whole };
        assert!(!HeadsComparison::Heads(heads.clone()).answers(&narrow));
        assert!(HeadsComparison::Heads(heads[1..].to_vec()).answers(&narrow));
        assert!(!HeadsComparison::Heads(heads.iter().rev().copied().collect()).answers(&whole));
        assert!(!HeadsComparison::Heads(vec![heads[0]; 2]).answers(&whole));
        assert!(!HeadsComparison::Parts(parts.clone()).answers(&narrow));
        assert!(!HeadsComparison::Parts(parts[1..].to_vec()).answers(&whole));
        assert!(!HeadsComparison::Parts(parts[..3].to_vec()).answers(&whole));
        assert!(!HeadsComparison::Parts(Vec::new()).answers(&whole));
    }

    #[test]
    fn answers_beyond_their_limits_are_cut() {
        let heads = (0..1_000).map(|n| head(n, 1)).collect();
        assert_eq!(HeadsComparison::Heads(heads).follow_up(&HeadsTable::new()).news.len(), HEADS_PER_ANSWER_MAX);
        let part = HeadRangeDigest { after: None, through: LogId([1; 32]), digest: NodeHash([1; 32]) };
        let follow_up = HeadsComparison::Parts(vec![part; 1_000]).follow_up(&HeadsTable::new());
        assert_eq!(follow_up.questions.len(), STRETCHES_PER_ANSWER);
    }
}
