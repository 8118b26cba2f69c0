//! The index with which two versions of an object are compared. Each comparison has its own keys for "the same content".

/// The marking classes under which each piece of content occurs in one version. A class is a position in that version's list.
pub(crate) struct ClassIndex<K>(Vec<(K, u32)>);

impl<K: Copy + Ord> ClassIndex<K> {
    pub(crate) fn new(mut occurrences: Vec<(K, u32)>) -> Self {
        occurrences.sort_unstable();
        occurrences.dedup();
        Self(occurrences)
    }

    /// Each key with each of its classes, sorted.
    pub(crate) fn occurrences(&self) -> &[(K, u32)] {
        &self.0
    }

    /// Each key once, sorted.
    pub(crate) fn keys(&self) -> impl Iterator<Item = K> {
        self.0.chunk_by(|one, next| one.0 == next.0).filter_map(|equal| Some(equal.first()?.0))
    }

    /// The classes of some content, sorted; none if the version lacks it.
    pub(crate) fn find_classes(&self, key: K) -> impl Iterator<Item = u32> {
        let start = self.0.partition_point(|(other, _)| *other < key);
        self.0.iter().skip(start).take_while(move |(other, _)| *other == key).map(|(_, class)| *class)
    }
}
