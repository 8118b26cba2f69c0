//! The Public Suffix List.

/// Use this instead of `psl::List`, which is generic code that would be compiled again, whole, for every caller.
pub(crate) struct PublicSuffixes;

impl psl::Psl for PublicSuffixes {
    fn find<'a, T: Iterator<Item = &'a [u8]>>(&self, mut labels: T) -> psl::Info {
        find(&mut labels)
    }
}

#[inline(never)]
fn find(labels: &mut dyn Iterator<Item = &[u8]>) -> psl::Info {
    psl::Psl::find(&psl::List, labels)
}
