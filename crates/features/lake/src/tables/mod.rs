//! The tables: their columns, the rows that an object has in them, and their encoding as Parquet.
//!
//! `deploy/lake/trino.sql` repeats the columns, and a test compares the two.
//!
//! Files are encoded in memory. No content is written to the hub's own disk.

mod rows;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use parquet::basic::Compression;
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, Int64Type};
use parquet::errors::Result;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use parquet::schema::parser::parse_message_type;

use self::ColumnKind::{Flag, Integer, Text, Time, Word};

pub(crate) use self::rows::{LeafProvenance, ObjectRowBuilder, VersionProvenance};

cresset_hub::states! {
    /// A table, whose name is also that of its directory.
    #[derive(PartialOrd, Ord)]
    pub(crate) enum Table {
        Objects = "objects",
        Observables = "observables",
        Sightings = "sightings",
        IntelmqEvents = "intelmq_events",
        Alerts = "alerts",
        Provenance = "provenance",
        Topics = "topics",
    }
}

/// The type of a column. Every column may be null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ColumnKind {
    Text,
    /// Text that repeats often and is dictionary-encoded.
    Word,
    Integer,
    /// UTC, without a zone: engines differ in how they show zones.
    Time,
    Flag,
}

type Column = (&'static str, ColumnKind);

/// The only column with statistics, which let engines skip files. Statistics on other columns would leak values into file metadata.
const SHARED_AT: &str = "shared_at";

/// The leading columns of every table.
const COMMON: [Column; 10] = [
    ("object_uuid", Word),
    ("object_version", Integer),
    ("hub", Word),
    ("country", Word),
    ("log", Word),
    ("leaf", Integer),
    (SHARED_AT, Time),
    ("tlp", Word),
    ("pap", Word),
    ("marking", Word),
];

impl Table {
    pub(crate) const ALL: [Self; 7] = [
        Self::Objects,
        Self::Observables,
        Self::Sightings,
        Self::IntelmqEvents,
        Self::Alerts,
        Self::Provenance,
        Self::Topics,
    ];

    /// Returns the name and type of each column of an exported Parquet table: those common to all tables, then this
    /// table's own. `Word` is text that repeats often and is stored in a dictionary; `Text` is any other text.
    fn columns(self) -> impl Iterator<Item = Column> {
        let own: &[Column] = match self {
            Self::Objects => &[("format", Word), ("title", Text), ("creator", Word), ("tags", Word)],
            Self::Observables => &[
                ("attribute_uuid", Text),
                ("type", Word),
                ("value", Text),
                ("observable", Text),
                ("kind", Word),
                ("to_detect", Flag),
                ("first_seen", Time),
                ("last_seen", Time),
                ("modified", Time),
                ("valid_until", Time),
            ],
            Self::Sightings => &[
                ("sighting_uuid", Text),
                ("attribute_uuid", Word),
                ("kind", Word),
                ("seen_at", Time),
                ("reporter", Word),
            ],
            Self::IntelmqEvents => &[
                ("time_source", Time),
                ("feed", Word),
                ("classification", Word),
                ("malware", Word),
                ("source_ip", Text),
                ("source_fqdn", Text),
                ("source_url", Text),
                ("source_country", Word),
                ("source_asn", Integer),
                ("event", Text),
            ],
            Self::Alerts => &[
                ("kind", Word),
                ("severity", Word),
                ("title", Text),
                ("cleared", Flag),
                ("exercise", Flag),
                ("aware_at", Time),
                ("document", Text),
            ],
            Self::Provenance => &[("is_current", Flag), ("stored_at", Time), ("leaf_hash", Text)],
            Self::Topics => &[("kind", Word), ("topic", Word), ("name", Word)],
        };

        COMMON.iter().chain(own).copied()
    }
}

/// A row group is flushed when it reaches this many rows, or this many bytes of text.
const GROUP_ROWS: usize = 16_384;
const GROUP_BYTES: usize = 4 << 20;
/// The end of the year 9999. Engines fail on later times, which are stored as null.
const SECONDS_MAX: u64 = 253_402_300_799;

#[derive(Clone, Copy)]
enum Cell<'a> {
    Text(Option<&'a str>),
    Integer(Option<u64>),
    /// POSIX seconds.
    Time(Option<u64>),
    Flag(bool),
}

/// The files of one part, shared by several threads. A table without rows has no file.
#[derive(Default)]
pub(crate) struct PartFiles(Mutex<BTreeMap<Table, (Writer, u64)>>);

/// Rows that one thread has not yet added to the files.
pub(crate) struct RowBatch<'f> {
    files: &'f PartFiles,
    groups: BTreeMap<Table, RowGroupBuffer>,
}

type Writer = SerializedFileWriter<Vec<u8>>;

struct RowGroupBuffer {
    columns: Vec<ColumnValues>,
    rows: usize,
    text: Vec<u8>,
}

/// The values of one column. Only the vector that matches `kind` is used.
struct ColumnValues {
    kind: ColumnKind,
    /// Parquet's definition levels: 0 for null.
    levels: Vec<i16>,
    texts: Vec<Range<usize>>,
    numbers: Vec<i64>,
    flags: Vec<bool>,
}

/// Encodes a file without rows. Query engines reject a table that has no files.
pub(crate) fn encode_empty_file(table: Table) -> Result<Vec<u8>> {
    create_writer(table)?.into_inner()
}

impl PartFiles {
    pub(crate) fn start_batch(&self) -> RowBatch<'_> {
        RowBatch { files: self, groups: BTreeMap::new() }
    }

    pub(crate) fn finish(self) -> Result<BTreeMap<Table, (Vec<u8>, u64)>> {
        let files = self.0.into_inner().into_iter();
        files.map(|(table, (writer, rows))| Ok((table, (writer.into_inner()?, rows)))).collect()
    }

    fn write_row_group(&self, table: Table, group: RowGroupBuffer) -> Result<()> {
        let mut files = self.0.lock();
        let (writer, rows) = match files.entry(table) {
            Entry::Occupied(file) => file.into_mut(),
            Entry::Vacant(place) => place.insert((create_writer(table)?, 0)),
        };

        let mut output = writer.next_row_group()?;
        let text = ByteArray::from(group.text);
        for values in &group.columns {
            if let Some(mut column) = output.next_column()? {
                values.write(&text, &mut column)?;
                column.close()?;
            }
        }

        *rows += group.rows as u64;
        output.close().map(drop)
    }
}

impl RowBatch<'_> {
    /// Adds a row, whose cells are in the order of the table's columns.
    fn push<'c>(&mut self, table: Table, cells: impl IntoIterator<Item = Cell<'c>>) -> Result<()> {
        let group = self.groups.entry(table).or_insert_with(|| RowGroupBuffer::new(table));
        for (values, cell) in group.columns.iter_mut().zip(cells) {
            values.push(cell, &mut group.text);
        }
        group.rows += 1;
        if group.rows < GROUP_ROWS && group.text.len() < GROUP_BYTES {
            return Ok(());
        }
        self.groups.remove(&table).map_or(Ok(()), |group| self.files.write_row_group(table, group))
    }

    pub(crate) fn finish(self) -> Result<()> {
        self.groups.into_iter().try_for_each(|(table, group)| self.files.write_row_group(table, group))
    }
}

impl RowGroupBuffer {
    fn new(table: Table) -> Self {
        let empty = |(_, kind)| ColumnValues { kind, levels: vec![], texts: vec![], numbers: vec![], flags: vec![] };
        Self { columns: table.columns().map(empty).collect(), rows: 0, text: Vec::new() }
    }
}

impl ColumnValues {
    fn push(&mut self, cell: Cell<'_>, all_text: &mut Vec<u8>) {
        let pushed = match cell {
            Cell::Text(text) => text.map(|text| self.push_text(text.as_bytes(), all_text)),
            Cell::Integer(number) => {
                number.and_then(|value| value.try_into().ok()).map(|value| self.numbers.push(value))
            }
            Cell::Time(seconds) => {
                seconds.filter(|value| *value <= SECONDS_MAX).map(|value| self.numbers.push(value as i64 * 1_000))
            }
            Cell::Flag(flag) => {
                self.flags.push(flag);
                Some(())
            }
        };
        self.levels.push(pushed.is_some().into());
    }

    /// Reuses the previous row's text if it is equal, as it is in most columns.
    fn push_text(&mut self, text: &[u8], all_text: &mut Vec<u8>) {
        let repeated = self.texts.last().cloned().filter(|last| all_text.get(last.clone()) == Some(text));
        self.texts.push(repeated.unwrap_or_else(|| {
            all_text.extend_from_slice(text);
            all_text.len() - text.len()..all_text.len()
        }));
    }

    fn write(&self, all_text: &ByteArray, column: &mut SerializedColumnWriter<'_>) -> Result<usize> {
        let levels = Some(self.levels.as_slice());
        match self.kind {
            Text | Word => {
                let texts: Vec<_> = self.texts.iter().map(|range| all_text.slice(range.start, range.len())).collect();
                column.typed::<ByteArrayType>().write_batch(&texts, levels, None)
            }
            Integer | Time => column.typed::<Int64Type>().write_batch(&self.numbers, levels, None),
            Flag => column.typed::<BoolType>().write_batch(&self.flags, levels, None),
        }
    }
}

fn create_writer(table: Table) -> Result<Writer> {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_column_statistics_enabled(SHARED_AT.into(), EnabledStatistics::Chunk);

    let mut fields = String::new();
    for (name, kind) in table.columns() {
        properties = properties.set_column_dictionary_enabled(name.into(), !matches!(kind, Text | Flag));
        fields += &match kind {
            Text | Word => format!("OPTIONAL BINARY {name} (STRING);"),
            Integer => format!("OPTIONAL INT64 {name};"),
            Time => format!("OPTIONAL INT64 {name} (TIMESTAMP(MILLIS,false));"),
            Flag => format!("OPTIONAL BOOLEAN {name};"),
        };
    }

    let schema = parse_message_type(&format!("message {} {{ {fields} }}", table.name()))?;
    SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties.build()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_definitions_have_every_column() {
        let shipped = include_str!("../../../../../deploy/lake/trino.sql");
        let shipped = shipped.split_whitespace().collect::<Vec<_>>().join(" ");
        for table in Table::ALL {
            let define = |(name, kind): Column| match kind {
                Text | Word => format!("{name} varchar"),
                Integer => format!("{name} bigint"),
                Time => format!("{name} timestamp"),
                Flag => format!("{name} boolean"),
            };
            let columns = table.columns().map(define).collect::<Vec<_>>().join(", ");
            let expected = format!("{} ( {columns} )", table.name());
            assert!(shipped.contains(&expected), "{expected}");
        }
    }
}
