//! The Public Suffix List. This crate is internal to `cresset-interop`.
//!
//! The list is a large generated function. In a crate of its own, it is not optimised for tests, and not compiled again when a
//! format changes.

/// Use this instead of `psl::List`, which is generic code that would be compiled again, whole, for every caller.
pub struct PublicSuffixes;

impl psl::Psl for PublicSuffixes {
    fn find<'a, T: Iterator<Item = &'a [u8]>>(&self, mut labels: T) -> psl::Info {
        find_public_suffix(&mut labels)
    }
}

#[inline(never)]
fn find_public_suffix(labels: &mut dyn Iterator<Item = &[u8]>) -> psl::Info {
    psl::Psl::find(&psl::List, labels)
}
