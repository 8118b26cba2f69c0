//! Writes a view in chunks. The first pass over its bytes surveys the units, and the second one stores those that are new.
//!
//! Units are grouped into *elements*, such as an attribute with its tags. An element lies in one chunk, and is shared only as a
//! whole.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::mem;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::patch::{Step, diff};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::ReadError;
use cresset_protocol::object::view::parts::{ViewProof, split};
use zeroize::Zeroizing;

use super::reader::{BaseUnits, ChunkedView, StoredUnit};
use super::segment::{
    FRONT_BYTES_MAX, Location, Manifest, Segment, TemplateBuilder, UnitRecord, hash_type_and_field_names, parse_front,
};
use crate::db::{Batch, ChunkUsage, ChunkedId, Db, PIECE_BYTES, PiecesRef};
use crate::erasure::PieceCipher;
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key};

/// A view with fewer units is stored as one value.
pub(crate) const UNITS_MIN: usize = 256;
/// So is a view with a larger element, because a chunk is one row.
const ELEMENT_BYTES_MAX: usize = 16 << 20;
/// The chunks of this many new units take several MiB, which are freed before their index terms are written.
const FLUSHED_UNITS_MIN: usize = 1 << 16;

/// What the first pass learns about a view.
pub(crate) struct ViewSurvey {
    front: Vec<u8>,
    len: u64,
    proof: Zeroizing<Vec<u8>>,
    is_full: bool,
    units: Vec<UnitSummary>,
    elements: Vec<Element>,
    templates: TemplateBuilder,
}

impl ViewSurvey {
    /// The first of two passes that store a large document in chunks, so that its versions can share unchanged
    /// ones.
    ///
    /// This pass writes nothing. It summarises each unit (record), and groups the units into elements, which are
    /// never split between chunks. `stored` yields the encoded document, and `decoded` holds the same units.
    /// Returns `None` if the document cannot be stored in chunks.
    pub(crate) fn summarise_and_group_units(mut stored: impl Read, decoded: &Units) -> Result<Option<Self>> {
        // The publication metadata (the front) comes first. Its length is unknown, so read the most that it can be,
        // and put the excess back in front of the payload.
        let mut front = Vec::new();
        stored.by_ref().take(FRONT_BYTES_MAX as u64).read_to_end(&mut front).map_err(StoreError::of_stream)?;
        let Some((_, start, payload_bytes)) = parse_front(&front) else { return Ok(None) };
        let payload = io::Cursor::new(front.split_off(start)).chain(stored);

        // Walk the encoded and the decoded units in step. Units of the same shape contribute to a template of what
        // they have in common. `split` returns what remains of the payload: its Merkle proof.
        let mut units = Vec::with_capacity(decoded.len());
        let mut grouper = ElementGrouper::default();
        let mut templates = TemplateBuilder::default();
        let mut decoded = decoded.iter();
        let proof = split(payload, |bytes| {
            let unit = decoded.next().ok_or_else(|| io::Error::other(inconsistent_view_units_error()))?;
            grouper.add(units.len(), &unit);
            units.push(summarise_and_update_template(bytes, hash_type_and_field_names(&unit), &mut templates));
            Ok(())
        });
        let Some(proof) = ignore_view_parse_error(proof)? else { return Ok(None) };

        // An element has to fit in one chunk, which is one database row.
        let elements = grouper.elements;
        if elements.iter().any(|element| element_size_in_bytes(element, &units) > ELEMENT_BYTES_MAX) {
            return Ok(None);
        }

        // Keep what the second pass needs. A copy is "full" if nothing was redacted from it.
        let len = start as u64 + payload_bytes;
        let is_full = proof.is_full();
        Ok(Some(Self { front, len, proof: Zeroizing::new(proof.to_bytes()), is_full, units, elements, templates }))
    }

    /// Plans which units are shared with `base`, an earlier version, which is read unless its units are `known`.
    pub(crate) fn plan_sharing(&self, base: &ChunkedView, known: Option<&BaseUnits>) -> Result<Plan> {
        match known {
            Some(known) if known.are_of(base) => Plan::from_base(base, known, &self.units, &self.elements),
            _ => Plan::from_base(base, &BaseUnits::read(base)?, &self.units, &self.elements),
        }
    }

    /// Stores a document in chunks, except the units that `plan` shares. `stored` yields the document's bytes.
    ///
    /// The rows reach the disk before any later synced commit, and are deleted if the returned reference is dropped
    /// before it is committed.
    pub(crate) fn store_in_chunks(
        &self,
        db: &Arc<Db>,
        uuid: ObjectUuid,
        mut plan: Plan,
        cipher: PieceCipher,
        stored: impl Read,
    ) -> Result<PiecesRef> {
        let new_units = plan.place_new_elements(&self.units, &self.elements)?;

        // The manifest is this version's table of contents, from which a reader puts the document together again.
        let mut manifest = Manifest {
            front: self.front.clone(),
            proof_bytes: self.proof.len(),
            is_full: self.is_full,
            ..plan.manifest
        };

        // Before writing, register which chunks we use, so that erasing the base cannot delete the shared ones.
        let usage = list_chunk_usage(&manifest);
        let reference = PiecesRef::for_chunks(db, uuid, self.len)?;
        let id = ChunkedId { uuid, id: reference.id };
        if !db.try_register_chunk_usage(id, &usage, plan.base)? {
            // The base was deleted meanwhile, so start again without it.
            return self.store_in_chunks(db, uuid, Plan::default(), cipher, stored);
        }

        // Write the new content, and then the document's Merkle proof and the manifest.
        let mut batch = db.new_batch();
        self.write_units(&mut batch, id, &mut manifest, &new_units, stored)?;
        self.write_proof_and_manifest(&mut batch, id, &manifest, cipher)?;
        batch.commit_unsynced()?;

        // After a large write, flush the database's write buffer, because indexing the document needs memory next.
        if new_units.iter().flatten().count() >= FLUSHED_UNITS_MIN {
            db.flush_memtable(Cf::Chunk)?;
        }
        Ok(reference)
    }

    /// Encrypts the proof in pieces, and then the manifest, into the rows that belong to this version alone.
    fn write_proof_and_manifest(
        &self,
        batch: &mut Batch<'_>,
        id: ChunkedId,
        manifest: &Manifest,
        cipher: PieceCipher,
    ) -> Result<()> {
        // Piece 0 would have the manifest's nonce.
        let last_piece = manifest.proof_piece_count();
        for (number, piece) in (1..).zip(self.proof.chunks(PIECE_BYTES)) {
            put_and_commit_if_full(
                batch,
                id.unshared_row_key(number),
                &cipher.compress_and_encrypt_piece(number, number == last_piece, piece)?,
            )?;
        }

        batch.put(
            Cf::Chunk,
            id.unshared_row_key(0),
            cipher.encrypt_as_single_piece(&Zeroizing::new(codec::encode(manifest)))?,
        );
        Ok(())
    }

    /// The second pass of storing a large document in chunks: reads it again from `stored`, and writes the units
    /// (records) that it does not share with an earlier version.
    ///
    /// `new_units` has one entry for each unit: where to put it, or `None` if it is shared. `manifest` is this
    /// version's table of contents.
    fn write_units(
        &self,
        batch: &mut Batch<'_>,
        id: ChunkedId,
        manifest: &mut Manifest,
        new_units: &[Option<NewUnit>],
        mut stored: impl Read,
    ) -> Result<()> {
        // Skip the publication metadata, which is stored in the manifest.
        io::copy(&mut stored.by_ref().take(self.front.len() as u64), &mut io::sink()).map_err(StoreError::of_stream)?;

        // The writer holds units back until their chunk is complete. It saves space with templates, which hold what
        // units of the same shape have in common.
        let mut writer = UnitWriter {
            id,
            manifest,
            templates: &self.templates,
            template_by_shape: HashMap::new(),
            incomplete_chunks: HashMap::new(),
        };

        // `split` calls back with the bytes of each unit, in the same order as in the first pass.
        let mut summaries = self.units.iter().enumerate();
        let outcome = split(stored, |bytes| {
            let (position, summary) =
                summaries.next().ok_or_else(|| io::Error::other(inconsistent_view_units_error()))?;
            match new_units.get(position) {
                Some(Some(unit)) => {
                    writer.add_unit_and_flush_chunk(batch, *unit, summary.shape, bytes).map_err(io::Error::other)
                }
                // A shared unit is already stored.
                _ => Ok(()),
            }
        });

        outcome.map(drop).map_err(convert_view_reread_error)
    }
}

/// Returns `None` for a payload that does not parse. One with extensions of a later release could not be put
/// together again.
fn ignore_view_parse_error(outcome: Result<ViewProof, ReadError>) -> Result<Option<ViewProof>> {
    match outcome {
        Ok(proof) => Ok(Some(proof)),
        Err(ReadError::View(_)) => Ok(None),
        Err(ReadError::Source(error)) => Err(StoreError::of_stream(error)),
    }
}

/// The first pass parsed the same bytes, so a parse error in the second means that they have changed.
fn convert_view_reread_error(error: ReadError) -> StoreError {
    match error {
        ReadError::View(_) => inconsistent_view_units_error(),
        ReadError::Source(error) => StoreError::of_stream(error),
    }
}

/// Describes an encoded unit, and offers it to the compression template of its shape.
fn summarise_and_update_template(bytes: &[u8], shape: u64, templates: &mut TemplateBuilder) -> UnitSummary {
    let can_use_template = templates.try_add_unit(shape, bytes);
    let shape = if can_use_template { Some(shape) } else { None };
    UnitSummary { digest: sha256(&[bytes]), len: bytes.len(), shape }
}

/// Lists the rows that a version needs: its manifest, the pieces of its proof, and the chunks of its units.
fn list_chunk_usage(manifest: &Manifest) -> ChunkUsage {
    let chunks = manifest.split_runs_by_chunk().iter().map(|(_, range)| range.chunk.0).collect();
    ChunkUsage::new(1 + manifest.proof_piece_count(), chunks)
}

/// Collects new units into their chunks.
struct UnitWriter<'a> {
    id: ChunkedId,
    manifest: &'a mut Manifest,
    templates: &'a TemplateBuilder,
    template_by_shape: HashMap<u64, Option<usize>>,
    /// Units arrive in the order of the view, so several chunks can be incomplete at a time.
    incomplete_chunks: HashMap<u64, BTreeMap<usize, UnitRecord>>,
}

impl UnitWriter<'_> {
    /// Compresses a unit into its chunk. Encrypts and writes the chunk once it is complete.
    fn add_unit_and_flush_chunk(
        &mut self,
        batch: &mut Batch<'_>,
        unit: NewUnit,
        shape: Option<u64>,
        bytes: &[u8],
    ) -> Result<()> {
        let NewUnit { location, element_units } = unit;
        let template = shape.and_then(|shape| self.intern_template(shape));
        let segment = self.manifest.segment(location)?;
        let (chunk, leaves) = segment.chunk_at(location.leaf);
        let records = self.incomplete_chunks.entry(chunk).or_default();
        records.insert(location.leaf, UnitRecord::new(bytes, element_units, template, &self.manifest.templates));

        if records.len() == leaves.len() {
            let records = mem::take(records).into_values().collect();
            put_and_commit_if_full(batch, self.id.chunk_key(chunk), &segment.encrypt_chunk(location.leaf, records)?)?;
        }
        Ok(())
    }

    /// Returns the number of a shape's template, which is added to the manifest on first use.
    fn intern_template(&mut self, shape: u64) -> Option<usize> {
        *self.template_by_shape.entry(shape).or_insert_with(|| {
            let template = self.templates.build_template(shape)?;
            Some(self.manifest.templates.intern(template))
        })
    }
}

fn put_and_commit_if_full(batch: &mut Batch<'_>, key: Key, row: &[u8]) -> Result<()> {
    batch.put(Cf::Chunk, key, row);
    batch.commit_if_full()
}

const fn inconsistent_view_units_error() -> StoreError {
    StoreError::Inconsistent { what: "units of a view" }
}

/// A chunk takes elements up to these limits. A larger element has a chunk of its own.
const CHUNK_UNITS_MAX: usize = 128;
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// A unit of the new version.
struct UnitSummary {
    digest: [u8; 32],
    len: usize,
    /// Its shape, if it may use the template of that shape.
    shape: Option<u64>,
}

/// A unit that has to be written.
#[derive(Clone, Copy)]
struct NewUnit {
    location: Location,
    /// As in `UnitRecord`.
    element_units: usize,
}

/// The default shares nothing.
#[derive(Default)]
pub(crate) struct Plan {
    pub(super) manifest: Manifest,
    base: Option<ChunkedId>,
    /// The locations of the shared units, by position in the view.
    locations: Vec<Option<Location>>,
}

impl Plan {
    /// Shares the elements that `base` has too, unless writing the version whole is cheaper by now.
    fn from_base(
        base: &ChunkedView,
        base_units: &BaseUnits,
        units: &[UnitSummary],
        elements: &[Element],
    ) -> Result<Self> {
        let BaseUnits { units: stored, digests, .. } = base_units;

        // An element is shared only if all of its units are unchanged.
        let equal = match_stored_units(units, stored, digests);
        let shared =
            Vec::from_iter(elements.iter().filter_map(|element| find_unchanged_element(element, &equal)).flatten());

        // Dropped units keep their space and lengthen every later manifest. Starting again once that has cost as much as a copy
        // keeps both disk use and bytes written within a constant factor of the change.
        let shared_bytes: usize = shared.iter().map(|(_, unit)| unit.stored_bytes).sum();
        let base_bytes: usize = stored.iter().map(|unit| unit.stored_bytes).sum();
        let overhead = base.manifest.overhead + base.manifest_bytes + base_bytes.saturating_sub(shared_bytes);
        if overhead >= shared_bytes {
            return Ok(Self::default());
        }

        Self::from_shared_units(base, shared, overhead)
    }

    /// Builds a plan that reuses the `shared` units of `base`, each at its position in the new version.
    fn from_shared_units(base: &ChunkedView, shared: Vec<(usize, &StoredUnit)>, overhead: usize) -> Result<Self> {
        // Take over only the compression templates and keys that the shared units need.
        let used = BTreeSet::from_iter(shared.iter().filter_map(|(_, unit)| unit.template));
        let templates = base.manifest.templates.copy_used_templates(|number| used.contains(&number));
        let manifest = Manifest { templates, overhead, ..Manifest::default() };
        let positions = shared.iter().map(|(position, _)| position + 1).max().unwrap_or(0);
        let mut plan = Self { manifest, base: Some(base.id), locations: vec![None; positions] };
        plan.inherit_segments(&base.manifest, shared)?;
        Ok(plan)
    }

    /// Takes over the segments of the shared units, with no other unit's key.
    fn inherit_segments(&mut self, base: &Manifest, mut shared: Vec<(usize, &StoredUnit)>) -> Result<()> {
        shared.sort_by_key(|(_, unit)| unit.location.segment);
        for units in shared.chunk_by(|(_, a), (_, b)| a.location.segment == b.location.segment) {
            let Some((_, first)) = units.first() else { continue };
            let segment = base.segment(first.location)?;
            let mut kept = vec![false; segment.unit_count()];
            for (position, unit) in units {
                if let Some(is_kept) = kept.get_mut(unit.location.leaf) {
                    *is_kept = true;
                }
                if let Some(location) = self.locations.get_mut(*position) {
                    *location = Some(Location { segment: self.manifest.segments.len(), ..unit.location });
                }
            }
            self.manifest.segments.push(segment.restrict_to_units(&kept));
        }
        Ok(())
    }

    /// Places the elements that are not shared with the base in a new segment. Returns, for each position in the
    /// view, the unit to write, or `None` if it is shared.
    fn place_new_elements(&mut self, units: &[UnitSummary], elements: &[Element]) -> Result<Vec<Option<NewUnit>>> {
        let is_new =
            |element: &&Element| element.positions.iter().all(|position| self.shared_location(*position).is_none());
        let (container, others): (Vec<&Element>, Vec<&Element>) =
            elements.iter().filter(is_new).partition(|element| element.is_container);

        // Every partial read needs the container, so its elements come first, in chunks of their own.
        let mut chunk_ends = Vec::new();
        append_chunk_boundaries(&container, units, &mut chunk_ends);
        let container_units = chunk_ends.last().copied().unwrap_or(0);
        append_chunk_boundaries(&others, units, &mut chunk_ends);

        let start = Location { segment: self.manifest.segments.len(), leaf: 0 };
        let new_units = assign_locations(&[container, others].concat(), start, units.len());
        self.manifest.segments.push(Segment::new(chunk_ends, container_units)?);
        self.record_unit_location_runs(&new_units);
        Ok(new_units)
    }

    fn shared_location(&self, position: usize) -> Option<Location> {
        *self.locations.get(position)?
    }

    /// Lists the locations of all units in the manifest, as runs of consecutive ones.
    fn record_unit_location_runs(&mut self, new_units: &[Option<NewUnit>]) {
        let mut locations = Vec::new();
        for (position, unit) in new_units.iter().enumerate() {
            match unit {
                Some(unit) => locations.push(unit.location),
                None => locations.extend(self.shared_location(position)),
            }
        }

        for run in locations.chunk_by(|a, b| a.offset_by(1) == *b) {
            self.manifest.runs.extend(run.first().map(|first| (first.segment, first.leaf, run.len())));
        }
    }
}

/// Gives the units of `elements` consecutive locations. The result is indexed by position in the view.
fn assign_locations(elements: &[&Element], mut location: Location, unit_count: usize) -> Vec<Option<NewUnit>> {
    let mut new_units = vec![None; unit_count];
    for element in elements {
        // Only the first unit of an element records the element's size. The others get 0.
        let mut element_units = element.positions.len();
        for position in &element.positions {
            if let Some(unit) = new_units.get_mut(*position) {
                *unit = Some(NewUnit { location, element_units: mem::take(&mut element_units) });
            }
            location = location.offset_by(1);
        }
    }
    new_units
}

/// Finds, for each unit of the new version, the equal unit of the base. `digests` are those of `stored`.
fn match_stored_units<'u>(
    units: &[UnitSummary],
    stored: &'u [StoredUnit],
    digests: &[[u8; 32]],
) -> Vec<Option<&'u StoredUnit>> {
    let mut equal = Vec::with_capacity(units.len());
    for step in diff(digests, units.iter().map(|unit| &unit.digest)) {
        match step {
            Step::Copy(positions) => equal.extend(positions.map(|position| stored.get(position))),
            Step::Insert(positions) => equal.extend(positions.map(|_| None)),
        }
    }
    equal
}

/// The position and stored copy of each unit of an element, if the base has exactly this element.
fn find_unchanged_element<'u>(
    element: &Element,
    equal: &[Option<&'u StoredUnit>],
) -> Option<Vec<(usize, &'u StoredUnit)>> {
    let units = element.positions.iter().map(|position| Some((*position, (*equal.get(*position)?)?)));
    let units: Vec<(usize, &StoredUnit)> = units.collect::<Option<_>>()?;
    let first = units.first()?.1;
    let is_in_order =
        units.iter().enumerate().all(|(number, (_, unit))| unit.location == first.location.offset_by(number));
    (is_in_order && first.element_units == units.len()).then_some(units)
}

/// Appends chunks for `elements` to `ends`.
fn append_chunk_boundaries(elements: &[&Element], units: &[UnitSummary], ends: &mut Vec<usize>) {
    let mut end = ends.last().copied().unwrap_or(0);
    let mut count = 0;
    let mut bytes = 0;
    for element in elements {
        let len = element_size_in_bytes(element, units);
        if count > 0 && (count + element.positions.len() > CHUNK_UNITS_MAX || bytes + len > CHUNK_BYTES_MAX) {
            ends.push(end);
            count = 0;
            bytes = 0;
        }
        end += element.positions.len();
        count += element.positions.len();
        bytes += len;
    }
    if count > 0 {
        ends.push(end);
    }
}

fn element_size_in_bytes(element: &Element, units: &[UnitSummary]) -> usize {
    element.positions.iter().filter_map(|position| units.get(*position)).map(|unit| unit.len).sum()
}

#[derive(Default)]
struct Element {
    /// The positions of its units in the view. In a redacted copy they need not be adjacent.
    positions: Vec<usize>,
    /// Whether it describes the whole object, and so is part of every partial read.
    is_container: bool,
}

/// Collects the elements of a view, in the order of their first units.
#[derive(Default)]
struct ElementGrouper {
    elements: Vec<Element>,
    /// By a keyed 128-bit hash of the path, which takes a fraction of the path's memory.
    by_path: HashMap<[u64; 2], usize>,
    hasher: RandomState,
}

impl ElementGrouper {
    fn add(&mut self, position: usize, unit: &Unit) {
        let path = element_path(unit);
        let next = self.elements.len();
        let number = match path {
            Some(path) => {
                let hash = [0_u8, 1].map(|half| self.hasher.hash_one((half, path)));
                *self.by_path.entry(hash).or_insert(next)
            }
            None => next,
        };

        if number == next {
            self.elements.push(Element::default());
        }
        if let Some(element) = self.elements.get_mut(number) {
            element.positions.push(position);
            element.is_container |= path.is_none() || unit.kind == UnitKind::Container;
        }
    }
}

/// The path of the outermost array member that holds the whole unit. Tags do not count. Units with the same path lie in one chunk.
pub fn element_path(unit: &Unit) -> Option<&[PathStep]> {
    let first = &unit.attributes.first()?.path;
    let end = first.iter().position(|step| matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)))?;
    first.get(..=end).filter(|path| unit.attributes.iter().all(|attribute| attribute.path.starts_with(path)))
}
