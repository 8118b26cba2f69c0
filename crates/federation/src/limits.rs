//! Size and count limits for transfers (chapter 18 of the specification).

use cresset_protocol::limits::OBJECT_BYTES_MAX;

/// Maximum number of partners in a roster.
pub const PARTNERS_MAX: usize = 64;
/// Maximum size of the encoded partner list.
pub const PARTNERS_BYTES_MAX: usize = 64 << 10;
/// Maximum number of items in a Transfer record.
pub const RECORD_ITEMS_MAX: usize = 100;
/// Maximum size of an encoded origin proof. The rest of a share's 16 KiB is for the marking.
pub const ORIGIN_PROOF_BYTES_MAX: usize = 14 << 10;
/// Maximum size of the origin's PUBLISH share inside a proof. Large enough for a share that itself contains a proof.
pub const ORIGIN_SHARE_BYTES_MAX: usize = 7 << 10;
/// Maximum size of a receiver's public key file.
pub const KEY_FILE_BYTES_MAX: usize = 4 << 10;

/// Size at which a file accepts no more objects.
pub const FILE_BYTES_CLOSED: u64 = 64 << 20;
/// Maximum size of a file's padded plaintext: the largest object plus room for metadata.
pub const FILE_BYTES_MAX: u64 = OBJECT_BYTES_MAX + (64 << 20);
/// Maximum number of objects and new withdrawals in a file.
pub const FILE_ITEMS_MAX: usize = 10_000;
/// Maximum number of Transfer records in a file.
pub const FILE_RECORDS_MAX: usize = 256;
/// Maximum number of earlier withdrawals that a file repeats.
pub const FILE_REPEATS_MAX: usize = 1 << 18;
/// Maximum number of blind withdrawals (which identify objects only by digest) in a file.
pub const FILE_BLIND_WITHDRAWALS_MAX: usize = 1 << 17;
/// Maximum number of suspension statements in a file.
pub const FILE_SUSPENSIONS_MAX: usize = 64;
/// Maximum number of logs with a checkpoint in a file.
pub const FILE_LOGS_MAX: usize = 256;
/// Maximum number of consistency proofs per log in a file.
pub const LOG_EARLIER_MAX: usize = 8;
/// Maximum size of a file's encoded manifest.
pub const MANIFEST_BYTES_MAX: usize = 16 << 20;
/// Maximum size of a file's encoded checkpoints and records.
pub const PROOFS_BYTES_MAX: usize = 8 << 20;
/// Maximum size of the metadata before a view: its share and its origin's leaf.
pub const OBJECT_FRONT_BYTES_MAX: usize = 32 << 10;
/// How long files repeat a withdrawal, in seconds (30 days).
pub const REPEAT_SECONDS: u64 = 30 * 86_400;
