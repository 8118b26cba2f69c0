//! The tables in which the hub and its features keep everything but objects and logs.
//!
//! Rows are reached only through a [`Table`], and each of those has a [`Declaration`]. The journal, `cresset subject`,
//! `cresset hub restore` and a standby act on the declarations, so that none of them has to remember a table.

mod list;
mod rows;

use std::sync::LazyLock;

pub use list::{Declaration, Location, PersonalData, Restore, Table};
pub use rows::{RowChange, TableRows, commit, commit_unsynced, leaf_name};

// Collected once, because every write is compared with them.
pub(crate) static JOURNALED_PREFIXES: LazyLock<Vec<&str>> = LazyLock::new(|| collect_prefixes(Restore::Journaled));
pub(crate) static CLIENT_PREFIXES: LazyLock<Vec<&str>> = LazyLock::new(|| collect_prefixes(Restore::InClientRecord));

fn collect_prefixes(restore: Restore) -> Vec<&'static str> {
    let tables = Table::ALL.iter().filter(|table| table.declaration().restore == restore);
    tables.filter_map(|table| table.row_prefix()).collect()
}

/// What an operator has to check after a restore, one line for each table.
pub fn restore_notes() -> Vec<String> {
    collect_notes(|table| if let Restore::RolledBack(note) = table.restore { Some(note) } else { None })
}

/// What a standby does not find in the database, one line for each table.
pub fn standby_notes() -> Vec<String> {
    collect_notes(|table| if let Location::Local(note) = table.location { Some(note) } else { None })
}

fn collect_notes(select: impl Fn(&Declaration) -> Option<&'static str>) -> Vec<String> {
    let declarations = Table::ALL.iter().map(|table| table.declaration());
    declarations.filter_map(|declaration| Some(format!("{}: {}", declaration.name, select(declaration)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::Table::*;
    use super::*;

    #[test]
    fn only_these_tables_lie_within_another() {
        let mut nested = Vec::new();
        for &inner in Table::ALL {
            for &outer in Table::ALL.iter().filter(|outer| **outer != inner) {
                let (Some(prefix), Some(around)) = (inner.row_prefix(), outer.row_prefix()) else { continue };
                if prefix == around || around.ends_with('/') && prefix.starts_with(around) {
                    nested.push((inner, outer));
                }
            }
        }
        let expected = [
            (MatchingReceived, MatchingRecords),
            (MatchingUsage, MatchingRecords),
            (MispAttributeTimes, MispArrivals),
            (MissedUpdatesUnsent, MissedUpdates),
            (SuppressionsOfValues, Suppressions),
        ];
        assert_eq!(nested, expected);
    }

    /// Tables may be added, so this names those that existing journals have entries of.
    #[test]
    fn restrictions_stay_journaled() {
        for prefix in [
            "attachments/backups/",
            "benign/entries",
            "benign/entries-refused",
            "benign/list/",
            "benign/revision",
            "blocklist/",
            "hold/last-cancelled",
            "policy/national/",
            "private/csaf/provider/",
            "private/false-positives/",
            "private/legal-hold/",
            "private/matching/received/",
            "private/matching/usage/",
            "private/own-log/openings/",
            "private/subscriptions/",
            "private/transfer-key/",
            "private/withdrawal/order/",
            "retention/pruned/",
            "superseded/decided/",
            "superseded/delivered/",
            "suppression/entry/value/",
            "transfer-members/",
        ] {
            assert!(JOURNALED_PREFIXES.contains(&prefix), "{prefix}");
        }
    }

    #[test]
    fn the_journal_covers_no_table_by_accident() {
        for table in Table::ALL.iter().filter(|table| table.declaration().restore != Restore::Journaled) {
            let Some(prefix) = table.row_prefix() else { continue };
            assert!(!JOURNALED_PREFIXES.iter().any(|journaled| prefix.starts_with(journaled)), "{table:?}");
        }
    }
}
