//! Records which tables have erased rows and must be rewritten.

use super::layout::STATE;
use super::writes::PostgresBatch;

/// Rows of [`STATE`]: this prefix and a random number -> family.
pub(super) const DUE: &[u8] = b"scrub/";

/// Asks for a family to be rewritten after this batch.
pub(super) fn request_rewrite(writes: &mut PostgresBatch, family: &str) {
    // With a unique key, a running rewrite cannot mark a later request as done.
    let mut number = [0; 8];
    let _ = aws_lc_rs::rand::fill(&mut number);
    writes.put_or_delete(STATE, &[DUE, &number].concat(), Some(family.as_bytes()));
}
