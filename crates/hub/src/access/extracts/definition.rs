//! What an extract is: how a feature declares it, its rows with their marking classes, and its stored form.
//!
//! That form has all rows, or is a patch against the extract of an earlier version. A patch names the earlier rows only
//! by position, so the key of each version encrypts only that version's content.

use std::collections::{BTreeSet, HashSet};
use std::marker::PhantomData;

use cresset_interop::Formats;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::patch::{Step, diff};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::{codec, domain};
use cresset_provenance::catalog::{ExtractBytes, ExtractId};
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::access::grant::ReadGrant;
use crate::catalog::CatalogSummary;

/// Raise this when all extracts become outdated: with a new layout, or when schemas, observables or sectors are read differently.
const COMMON_REVISION: u8 = 2;

/// A reader follows at most this many patches, each with one read.
const PATCHES_MAX: usize = 64;
/// Shorter rows are not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 256;
/// Shorter rows are not worth a patch.
pub(super) const PATCHED_BYTES_MIN: usize = 4 << 10;
/// Longer rows, about those of a million indicators, are not stored. Readers open such an object.
pub(super) const ROW_BYTES_MAX: usize = 64 << 20;

/// The extracts that a hub stores. The numbers are part of their keys, and [`ExtractId::of`] must accept them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtractKind {
    /// Values for block lists.
    BlockList = 0,
    /// What reports and the situation page count.
    Activity = 1,
    /// The entry in MISP's event index.
    MispIndex = 2,
    /// Hosts, for matching against constituents' assets.
    Hosts = 3,
}

/// Rows that a feature derives from every object.
pub trait Extract: 'static {
    /// Where the rows are stored.
    const KIND: ExtractKind;
    /// Raise this when the rows of an unchanged object would differ. Stored rows are then ignored and replaced.
    const REVISION: u8;
    /// Whether the rows describe the object as a whole, like its line in a list. The stored ones then serve only readers who see
    /// every unit unchanged. They must not quote values, because a read is logged only for a TLP:RED title, creator or tag.
    const USES_ALL_UNITS: bool = false;
    /// Whether the follower prepares the extract for [`Reader::scan_extracts`](crate::access::Reader::scan_extracts).
    const IS_SCANNED: bool = false;

    /// One row. A later version stores only the rows that differ, so a row should not depend on the version or its position.
    type Row: Encode<()> + for<'b> Decode<'b, ()>;

    /// Whether objects of a format can have rows.
    fn covers_media_type(_media_type: &str) -> bool {
        true
    }

    /// Writes the rows of a whole or redacted view. They must depend on nothing else, such as settings or the time.
    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, Self::Row>);
}

/// An [`Extract`] as a value, for the follower.
#[derive(Clone, Copy)]
pub struct Extractor {
    pub(super) kind: ExtractKind,
    pub(super) revision: u16,
    pub(super) is_scanned: bool,
    covers: fn(&str) -> bool,
    /// Takes the class of each unit, or `None` if all have the first class.
    pub(super) run: fn(&Formats, &VerifiedView, Option<&[usize]>) -> EncodedRows,
}

impl Extractor {
    /// The extractor for `E`.
    pub fn new<E: Extract>() -> Self {
        Self {
            kind: E::KIND,
            revision: u16::from_be_bytes([COMMON_REVISION, E::REVISION]),
            is_scanned: E::IS_SCANNED,
            covers: E::covers_media_type,
            run: extract_and_encode_rows::<E>,
        }
    }

    /// `None` if the version is erased, or of a format without rows.
    pub(super) fn extract_id_for_record(&self, record: &ObjectRecord) -> Option<ExtractId> {
        let id = ExtractId::of(self.kind as u8, record)?;
        if (self.covers)(&record.format) { Some(id) } else { None }
    }
}

pub(super) fn extract_and_encode_rows<E: Extract>(
    formats: &Formats,
    view: &VerifiedView,
    by_unit: Option<&[usize]>,
) -> EncodedRows {
    let mut rows = RowWriter::new(by_unit);
    E::extract(formats, view, &mut rows);
    rows.finish()
}

/// The rows of one version.
#[derive(Default)]
pub(super) struct EncodedRows {
    /// One frame for each row: the index of its class, then the row in a byte string, both in CBOR.
    pub(super) bytes: Vec<u8>,
    /// Pairs of classes: rows of the first also draw on units of the second.
    dependencies: BTreeSet<(usize, usize)>,
}

/// Collects the rows of an extract. Units are named by their index in the view.
pub struct RowWriter<'a, R> {
    by_unit: Option<&'a [usize]>,
    rows: EncodedRows,
    distinct: HashSet<(usize, Vec<u8>)>,
    row_type: PhantomData<R>,
}

impl<'a, R: Encode<()>> RowWriter<'a, R> {
    pub(super) fn new(by_unit: Option<&'a [usize]>) -> Self {
        Self { by_unit, rows: EncodedRows::default(), distinct: HashSet::new(), row_type: PhantomData }
    }

    /// Adds a row for the readers who see `unit`. It may draw on that unit and the top-level one; see [`Self::declare_dependencies`] for others.
    pub fn push(&mut self, unit: usize, row: &R) {
        self.append(self.class_of(unit), &codec::encode(row));
    }

    /// Like [`Self::push`], but skips a row that was already added this way for the same readers. Some repeats remain.
    pub fn push_distinct(&mut self, unit: usize, row: &R) {
        let frame = (self.class_of(unit), codec::encode(row));
        if !self.distinct.contains(&frame) {
            self.append(frame.0, &frame.1);
            self.distinct.insert(frame);
        }
    }

    /// Declares that the rows of `unit` also draw on other units.
    pub fn declare_dependencies(&mut self, unit: usize, on: impl IntoIterator<Item = usize>) {
        for other in on {
            let pair = (self.class_of(unit), self.class_of(other));
            if pair.0 != pair.1 {
                self.rows.dependencies.insert(pair);
            }
        }
    }

    fn finish(self) -> EncodedRows {
        self.rows
    }

    /// A unit that does not exist gets a class that no grant shows.
    fn class_of(&self, unit: usize) -> usize {
        self.by_unit.map_or(0, |classes| classes.get(unit).copied().unwrap_or(usize::MAX))
    }

    fn append(&mut self, class: usize, row: &[u8]) {
        let mut encoder = Encoder::new(&mut self.rows.bytes);
        encoder.u64(class as u64).and_then(|encoder| encoder.bytes(row)).expect("writing to a Vec cannot fail");
    }
}

impl EncodedRows {
    /// The rows that a grant shows. `None` if the redacted object might have other rows, so that it has to be opened.
    pub(super) fn decode_visible<R: for<'b> Decode<'b, ()>, C: Extend<R>>(
        &self,
        grant: &ReadGrant,
        with_capacity: impl Fn(usize) -> C,
    ) -> Option<C> {
        let is_shown = |class: usize| grant.verdict.get(class).is_some_and(Option::is_some);
        // Assets hide single units, which the classes do not tell apart.
        let is_exact = grant.victim_filter_digest().is_none()
            && grant.shows_class_unredacted(grant.profile.summary.container)
            && self.dependencies.iter().all(|(class, other)| !is_shown(*class) || grant.shows_class_unredacted(*other));
        if !is_exact {
            return None;
        }

        let is_wanted =
            |class| if is_shown(class) { grant.shows_class_unredacted(class).then_some(true) } else { Some(false) };
        self.decode::<R, C>(is_wanted, with_capacity)
    }

    /// All rows. Only for those that were made from a redacted view.
    pub(super) fn decode_all<R: for<'b> Decode<'b, ()>, C: Extend<R>>(
        &self,
        with_capacity: impl Fn(usize) -> C,
    ) -> Option<C> {
        self.decode::<R, C>(|_| Some(true), with_capacity)
    }

    fn decode<R: for<'b> Decode<'b, ()>, C: Extend<R>>(
        &self,
        is_wanted: impl Fn(usize) -> Option<bool>,
        with_capacity: impl Fn(usize) -> C,
    ) -> Option<C> {
        let mut wanted = Vec::new();
        let mut decoder = Decoder::new(&self.bytes);
        while decoder.position() < self.bytes.len() {
            let (class, row) = decode_class_and_row(&mut decoder)?;
            if is_wanted(class)? {
                wanted.push(row);
            }
        }

        // Decoded rows are large, and a growing collection would copy them into fresh pages several times.
        let mut rows = with_capacity(wanted.len());
        for row in wanted {
            rows.extend([minicbor::decode::<R>(row).ok()?]);
        }
        Some(rows)
    }
}

/// Splits [`EncodedRows::bytes`] into its frames.
fn split_frames(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut frames = Vec::new();
    let mut decoder = Decoder::new(bytes);
    while decoder.position() < bytes.len() {
        let start = decoder.position();
        decode_class_and_row(&mut decoder)?;
        frames.push(bytes.get(start..decoder.position())?);
    }
    Some(frames)
}

fn decode_class_and_row<'b>(decoder: &mut Decoder<'b>) -> Option<(usize, &'b [u8])> {
    Some((usize::try_from(decoder.u64().ok()?).ok()?, decoder.bytes().ok()?))
}

/// Equal for objects that get the same decisions from every reader without assets. See [`super::read`].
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
pub(crate) fn load_decryptable_layer_rows(store: &Store, extractor: Extractor) -> Vec<Vec<u8>> {
    let mut layers = Vec::new();
    let collect = |_, bytes: &[u8]| {
        layers.push(ExtractLayer::decode(bytes, extractor.revision).unwrap().rows.bytes);
        Ok(true)
    };
    store.catalog.scan_extracts(extractor.kind as u8, cresset_protocol::ids::UnixSeconds(0), collect).unwrap();
    layers
}
