//! The stored form of an extract: all its rows, or a patch against the extract of an earlier version.
//!
//! A patch names the earlier rows only by position, so the key of each version encrypts only that version's content.

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::diff::{Step, diff};
use cresset_protocol::{codec, domain};
use cresset_provenance::catalog::{ExtractBytes, ExtractId};
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Decoder, Encode};

use super::rows::{EncodedRows, split_frames};
use crate::catalog::CatalogSummary;

/// A reader follows at most this many patches, each with one read.
const PATCHES_MAX: usize = 64;
/// Shorter rows are not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 256;
/// Shorter rows are not worth a patch.
pub(super) const PATCHED_BYTES_MIN: usize = 4 << 10;
/// Longer rows, about those of a million indicators, are not stored. Readers open such an object.
pub(super) const ROW_BYTES_MAX: usize = 64 << 20;

/// Equal for objects that get the same decisions from every reader without assets. See [`super::scan`].
pub(super) type DecisionGroup = (u64, u64);

#[derive(Encode, Decode)]
pub(super) struct ExtractHeader {
    #[n(0)]
    pub(super) revision: u16,
    #[n(1)]
    pub(super) uuid: ObjectUuid,
    #[n(2)]
    pub(super) version: ObjectVersion,
    /// The [`classes_digest`] of the classes that the rows refer to.
    #[n(3)]
    pub(super) classes: u64,
    #[n(4)]
    pub(super) group: Option<DecisionGroup>,
}

#[derive(Encode, Decode)]
struct RowPatch {
    #[n(0)]
    base: ExtractId,
    /// Numbers of rows: copied from a position in the base or, without a position, the next new ones.
    #[n(1)]
    steps: Vec<(Option<usize>, usize)>,
}

/// One row of the store.
pub(super) struct ExtractLayer {
    pub(super) header: ExtractHeader,
    patch: Option<RowPatch>,
    rows: EncodedRows,
    stored_bytes: usize,
}

/// An extract with its patches applied.
pub(super) struct LoadedExtract {
    pub(super) header: ExtractHeader,
    pub(super) rows: EncodedRows,
    /// The extracts of earlier versions that it needs.
    pub(super) bases: Vec<ExtractId>,
    patch_bytes: usize,
}

pub(super) fn classes_digest(summary: &CatalogSummary) -> u64 {
    let digest = domain::AT_REST.digest(&[b"classes", &codec::encode(&summary.classes)]);
    digest.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

impl ExtractHeader {
    pub(super) fn matches_version(&self, object: &ObjectRef) -> bool {
        self.uuid == object.uuid && self.version == object.version
    }

    pub(super) fn encode_full_extract(&self, rows: &EncodedRows) -> ExtractBytes {
        self.encode_layer(rows, None, &rows.bytes)
    }

    /// Encodes rows as a patch. `None` once the patches would be too many, or add up to `whole_bytes`.
    pub(super) fn encode_patch(
        &self,
        rows: &EncodedRows,
        base_id: ExtractId,
        base: &LoadedExtract,
        whole_bytes: usize,
    ) -> Option<ExtractBytes> {
        if base.bases.len() >= PATCHES_MAX {
            return None;
        }

        let (row_patch, inserted) = diff_rows(rows, base_id, &base.rows)?;

        // A reader loads the whole chain of patches, so it is their total size that counts.
        let patch = self.encode_layer(rows, Some(row_patch), &inserted);
        (base.patch_bytes + patch.len() < whole_bytes).then_some(patch)
    }

    fn encode_layer(&self, rows: &EncodedRows, patch: Option<RowPatch>, body: &[u8]) -> ExtractBytes {
        let compressed = (body.len() >= COMPRESSED_BYTES_MIN).then(|| lz4_flex::block::compress_prepend_size(body));
        let front = codec::encode(&(self, &rows.dependencies, patch, compressed.is_some()));
        [front.as_slice(), compressed.as_deref().unwrap_or(body)].concat().into()
    }
}

/// Returns a patch that names by position the rows that `base` has too, and the bytes of all other rows.
fn diff_rows(rows: &EncodedRows, base_id: ExtractId, base: &EncodedRows) -> Option<(RowPatch, Vec<u8>)> {
    let new_frames = split_frames(&rows.bytes)?;
    let base_frames = split_frames(&base.bytes)?;

    let mut steps = Vec::new();
    let mut inserted = Vec::new();
    for step in diff(base_frames, new_frames.iter().copied()) {
        match step {
            Step::Copy(range) => steps.push((Some(range.start), range.len())),
            Step::Insert(range) => {
                steps.push((None, range.len()));
                for frame in new_frames.get(range)? {
                    inserted.extend_from_slice(frame);
                }
            }
        }
    }
    Some((RowPatch { base: base_id, steps }, inserted))
}

impl ExtractLayer {
    /// `None` if it is of another revision.
    pub(super) fn decode(bytes: &[u8], revision: u16) -> Option<Self> {
        let mut decoder = Decoder::new(bytes);
        let (header, dependencies, patch, is_compressed): (ExtractHeader, _, _, bool) = decoder.decode().ok()?;
        if header.revision != revision {
            return None;
        }

        let body = bytes.get(decoder.position()..)?;
        let body = if is_compressed { lz4_flex::block::decompress_size_prepended(body).ok()? } else { body.to_vec() };
        Some(Self { header, patch, rows: EncodedRows { bytes: body, dependencies }, stored_bytes: bytes.len() })
    }

    pub(super) fn rows_unless_patch(&self) -> Option<&EncodedRows> {
        self.patch.is_none().then_some(&self.rows)
    }
}

impl LoadedExtract {
    /// Reads an extract. `None` if it or one of its bases is missing, erased or of another revision.
    pub(super) fn read(store: &Store, id: ExtractId, revision: u16) -> Result<Option<Self>, StoreError> {
        Self::load_with_bases(store, store.catalog.extracts(&[id])?.pop().flatten(), revision)
    }

    /// Like [`Self::read`], if the extract's own row has been read already.
    pub(super) fn load_with_bases(
        store: &Store,
        own: Option<ExtractBytes>,
        revision: u16,
    ) -> Result<Option<Self>, StoreError> {
        let mut layers = Vec::new();
        let mut next = own;
        while layers.len() <= PATCHES_MAX {
            let Some(layer) = next.take().and_then(|bytes| ExtractLayer::decode(&bytes, revision)) else { break };
            let base = layer.patch.as_ref().map(|patch| patch.base);
            layers.push(layer);
            match base {
                Some(base) => next = store.catalog.extracts(&[base])?.pop().flatten(),
                None => return Ok(Self::from_layers(layers)),
            }
        }
        Ok(None)
    }

    /// `layers` has the newest first, and ends with a whole extract.
    fn from_layers(layers: Vec<ExtractLayer>) -> Option<Self> {
        let (whole, patches) = layers.split_last()?;
        let patched = if patches.is_empty() { None } else { Some(apply_patches(whole, patches)?) };
        let bases = patches.iter().filter_map(|layer| Some(layer.patch.as_ref()?.base)).collect();
        let patch_bytes = patches.iter().map(|layer| layer.stored_bytes).sum();
        let ExtractLayer { header, rows, .. } = layers.into_iter().next()?;
        let rows = EncodedRows { bytes: patched.unwrap_or(rows.bytes), dependencies: rows.dependencies };
        Some(Self { header, rows, bases, patch_bytes })
    }
}

fn apply_patches(whole: &ExtractLayer, patches: &[ExtractLayer]) -> Option<Vec<u8>> {
    let mut rows = split_frames(&whole.rows.bytes)?;
    for layer in patches.iter().rev() {
        let mut inserted = split_frames(&layer.rows.bytes)?.into_iter();
        let mut next = Vec::with_capacity(rows.len());
        for (start, count) in &layer.patch.as_ref()?.steps {
            match start {
                Some(start) => next.extend_from_slice(rows.get(*start..)?.get(..*count)?),
                None => next.extend(inserted.by_ref().take(*count)),
            }
        }
        rows = next;
    }
    Some(rows.concat())
}

/// The own rows of every extract of a kind that the store's keys can still decrypt.
#[cfg(test)]
pub(crate) fn load_decryptable_layer_rows(store: &Store, extractor: super::definition::Extractor) -> Vec<Vec<u8>> {
    let mut layers = Vec::new();
    let collect = |_, bytes: &[u8]| {
        layers.push(ExtractLayer::decode(bytes, extractor.revision).unwrap().rows.bytes);
        Ok(true)
    };
    store.catalog.scan_extracts(extractor.kind as u8, cresset_protocol::ids::UnixSeconds(0), collect).unwrap();
    layers
}
