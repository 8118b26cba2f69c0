//! Names and types of the columns. `deploy/lake/trino.sql` repeats them, and a test compares the two.

use self::ColumnKind::{Flag, Integer, Text, Time, Word};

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
pub(super) enum ColumnKind {
    Text,
    /// Text that repeats often and is dictionary-encoded.
    Word,
    Integer,
    /// UTC, without a zone: engines differ in how they show zones.
    Time,
    Flag,
}

pub(super) type Column = (&'static str, ColumnKind);

/// The only column with statistics, which let engines skip files. Statistics on other columns would leak values into file metadata.
pub(super) const SHARED_AT: &str = "shared_at";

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
    pub(super) fn columns(self) -> impl Iterator<Item = Column> {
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
