//! The limits of chapter 18, by name.

use cresset_protocol::limits::OBJECT_BYTES_MAX;

/// Partners in a roster.
pub const PARTNERS_MAX: usize = 64;
/// Encoded list of partners.
pub const PARTNERS_BYTES_MAX: usize = 64 << 10;
/// Items of one Transfer record.
pub const RECORD_ITEMS_MAX: usize = 100;
/// Encoded origin proof. The rest of a share's 16 KiB is for the marking.
pub const ORIGIN_PROOF_BYTES_MAX: usize = 14 << 10;
/// Share of an origin's PUBLISH that still fits into a proof. One that holds a proof itself is below it.
pub const ORIGIN_SHARE_BYTES_MAX: usize = 7 << 10;
/// A receiver's public key file.
pub const KEY_FILE_BYTES_MAX: usize = 4 << 10;

/// Size at which a file takes no further object.
pub const FILE_BYTES_CLOSED: u64 = 64 << 20;
/// Padded plaintext of a file: the largest object, and room for all the rest.
pub const FILE_BYTES_MAX: u64 = OBJECT_BYTES_MAX + (64 << 20);
/// Objects and new withdrawals of one file.
pub const FILE_ITEMS_MAX: usize = 10_000;
/// Transfer records of one file.
pub const FILE_RECORDS_MAX: usize = 256;
/// Withdrawals of earlier files that one file repeats.
pub const FILE_REPEATS_MAX: usize = 1 << 18;
/// Blind withdrawals of one file.
pub const FILE_BLIND_WITHDRAWALS_MAX: usize = 1 << 17;
/// Officers' suspensions in one file.
pub const FILE_SUSPENSIONS_MAX: usize = 64;
/// Logs of which one file has a checkpoint.
pub const FILE_LOGS_MAX: usize = 256;
/// Consistency proofs of one log in one file.
pub const LOG_EARLIER_MAX: usize = 8;
/// Encoded manifest of a file.
pub const MANIFEST_BYTES_MAX: usize = 16 << 20;
/// Encoded checkpoints and records of a file.
pub const PROOFS_BYTES_MAX: usize = 8 << 20;
/// What precedes one view in a file: its share and its origin's leaf.
pub const OBJECT_FRONT_BYTES_MAX: usize = 32 << 10;
/// How long files repeat a withdrawal, in seconds (30 days).
pub const REPEAT_SECONDS: u64 = 30 * 86_400;
