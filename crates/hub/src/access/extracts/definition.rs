//! How a feature declares an extract.

use cresset_interop::Formats;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::catalog::ExtractId;
use cresset_provenance::objects::ObjectRecord;
use minicbor::{Decode, Encode};

use super::rows::{EncodedRows, RowWriter};

/// Raise this when all extracts become outdated: with a new layout, or when schemas, observables or sectors are read differently.
const COMMON_REVISION: u8 = 2;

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
