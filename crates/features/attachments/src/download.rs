//! Reading content as plaintext.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Bytes;
use cresset_hub::error::ServiceError;
use cresset_interop::attachment::{ContentKey, Manifest};
use futures::StreamExt;
use futures::stream::BoxStream;

use crate::context::{AttachmentContext, layout_for_size};
use crate::directory::{FileEntry, FileStage};
use crate::file::{self, CHUNK_BYTES, ChunkCipher, ChunkPosition, ContentFile, is_corruption_error};

/// Chunks buffered per download.
const READ_AHEAD: usize = 3;

/// The locally stored content of an attachment, opened for one reader.
pub struct OpenedAttachment {
    /// The manifest, as far as the reader may see it.
    pub manifest: Manifest,
    context: Arc<AttachmentContext>,
    kind: FileStage,
    file: ContentFile,
    cipher: ChunkCipher,
}

impl OpenedAttachment {
    pub(crate) fn open(
        context: Arc<AttachmentContext>,
        item: &FileEntry,
        manifest: Manifest,
        key: &ContentKey,
    ) -> Result<Self, ServiceError> {
        let directory = context.directory.clone();
        let layout = layout_for_size(manifest.size)?;
        let file = match directory.open(item) {
            Ok(file) if file.layout == layout => file,
            Err(error) if !is_corruption_error(&error) => return Err(directory.convert_io_error(error)),
            _ => return Err(report_damage_and_delete_copy(&context, &manifest, item.stage, "its header")),
        };

        let cipher = ChunkCipher::new(key, manifest.id, layout).map_err(ServiceError::internal)?;
        directory.mark_recently_used(&item.id);
        Ok(Self { manifest, context, kind: item.stage, file, cipher })
    }

    /// Streams the plaintext of `range`, clamped to the content's size. Each piece is authenticated before it is yielded.
    ///
    /// The stream fails at a damaged chunk, and as soon as the attachment is withdrawn. Stop reading at the first error.
    pub fn stream_plaintext(self, range: Range<u64>) -> BoxStream<'static, Result<Bytes, ServiceError>> {
        let start = range.start;
        let end = range.end.min(self.manifest.size);
        let content = Arc::new(self);
        let numbers = if start < end { start / CHUNK_BYTES..end.div_ceil(CHUNK_BYTES) } else { 0..0 };

        let read = move |number: u64| {
            let content = content.clone();
            let reading = cresset_tasks::spawn_blocking(move || {
                let chunk = content.read_and_decrypt_chunk(number as u32)?;
                let first = number * CHUNK_BYTES;
                Ok(chunk.slice(start.saturating_sub(first) as usize..(end - first).min(chunk.len() as u64) as usize))
            });
            async move { reading.await.unwrap_or_else(|error| Err(ServiceError::internal(error))) }
        };
        futures::stream::iter(numbers).map(read).buffered(READ_AHEAD).boxed()
    }

    fn read_and_decrypt_chunk(&self, number: u32) -> Result<Bytes, ServiceError> {
        if self.context.manifests.find_live_record(&self.manifest.id)?.is_none() {
            return Err(ServiceError::not_found_with_message("the attachment was withdrawn"));
        }

        let mut chunk = match self.file.read_chunk(number) {
            Err(error) if !is_corruption_error(&error) => return Err(self.context.directory.convert_io_error(error)),
            chunk => chunk.unwrap_or_default(),
        };
        let content = self
            .cipher
            .open(ChunkPosition::Chunk(number), &mut chunk)
            .ok_or_else(|| self.handle_decryption_failure(number))?;
        Ok(Bytes::from(chunk).slice(content))
    }

    /// Builds the error for a chunk that fails to decrypt, distinguishing bad encryption at the origin from local
    /// disk damage. A damaged copy is deleted, unless it is under legal hold.
    fn handle_decryption_failure(&self, number: u32) -> ServiceError {
        let stored = self.file.read_digests().and_then(|digests| Ok((digests, self.file.read_chunk(number)?)));
        let is_as_published = stored.is_ok_and(|(digests, chunk)| {
            file::compute_root_digest(&digests) == self.manifest.root && file::matches_digest(&digests, number, &chunk)
        });
        if !is_as_published {
            return report_damage_and_delete_copy(&self.context, &self.manifest, self.kind, &format!("chunk {number}"));
        }
        ServiceError::integrity_error(format!(
            "chunk {number} of the attachment was not encrypted with the key in its manifest"
        ))
        .with_hint("ask its origin to withdraw it and to add the file again")
    }
}

/// Builds the error for a damaged file. A copy is also deleted, so that it can be fetched again, unless it is under legal hold.
fn report_damage_and_delete_copy(
    context: &AttachmentContext,
    manifest: &Manifest,
    kind: FileStage,
    part: &str,
) -> ServiceError {
    let may_delete = kind == FileStage::Copy && context.is_under_legal_hold(&manifest.id) == Ok(false);
    let hint = if may_delete && context.directory.remove(&manifest.id).is_ok() {
        "the damaged copy was deleted; fetch it again"
    } else {
        "check the disk; backups keep this hub's own attachments in attachments/"
    };
    ServiceError::integrity_error(format!("the file of attachment {} is damaged in {part}", manifest.id.hyphenated()))
        .with_hint(hint)
}
