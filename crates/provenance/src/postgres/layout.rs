//! The tables: `rows`, with one partition `rows_FAMILY` per column family, and `writer`, which holds the epoch.

use super::connection::{PgSession, PgSessionError};
use crate::schema::Cf;

/// Version of the tables and of `apply`.
pub(super) const LAYOUT: i32 = 1;

/// Name -> content.
pub(super) const FILES: &str = "file";
/// Anti-rollback fences: file name -> content.
pub(crate) const FENCES: &str = "fence";
/// Rows about the database itself, which a migration does not copy.
pub(super) const STATE: &str = "state";
/// Data key id -> slot. Several tables, so that an erasure rewrites a small one.
pub(super) const KEY_SLOTS: [&str; 16] = [
    "key_0", "key_1", "key_2", "key_3", "key_4", "key_5", "key_6", "key_7", "key_8", "key_9", "key_a", "key_b",
    "key_c", "key_d", "key_e", "key_f",
];

/// Row of [`STATE`] that readers poll.
pub(super) const COUNTERS: &[u8] = b"counters";

/// `apply` writes one batch. Step `i` uses the keys and values after `ends[i - 1]`, up to `ends[i]`.
///
/// `FOR SHARE` makes a new writer's epoch wait for this transaction, or this transaction fail.
const TABLES: &str = "
    CREATE TABLE writer (layout int NOT NULL, epoch bigint NOT NULL);
    CREATE UNIQUE INDEX ON writer ((true));
    CREATE TABLE rows (cf text NOT NULL, key bytea NOT NULL, value bytea NOT NULL) PARTITION BY LIST (cf);
    ALTER TABLE rows ALTER value SET STORAGE EXTERNAL, ALTER key SET STATISTICS 0, ALTER value SET STATISTICS 0;
    CREATE FUNCTION apply(held bigint, durability text, steps text[], families text[], ends int[], keys bytea[], vals bytea[])
    RETURNS void LANGUAGE plpgsql AS $$
    DECLARE
        start int := 1;
    BEGIN
        PERFORM FROM writer WHERE epoch = held FOR SHARE;
        IF NOT FOUND THEN
            RAISE 'another writer has raised the epoch';
        END IF;
        PERFORM set_config('synchronous_commit', durability, true);
        FOR i IN 1 .. cardinality(steps) LOOP
            EXECUTE format(CASE steps[i]
                WHEN 'range' THEN 'DELETE FROM %I WHERE key >= $1[1] AND key < $2[1]'
                WHEN 'delete' THEN 'DELETE FROM %I WHERE key = ANY ($1)'
                WHEN 'put' THEN 'INSERT INTO %I AS stored SELECT $3, unnest($1), unnest($2)
                    ON CONFLICT (key) DO UPDATE SET value = excluded.value WHERE stored.value <> excluded.value'
            END, 'rows_' || families[i]) USING keys[start : ends[i]], vals[start : ends[i]], families[i];
            start := ends[i] + 1;
        END LOOP;
    END $$;";

/// Creates what is missing, in one transaction. Returns the layout that the tables have.
pub(super) fn create_missing_tables(session: &mut PgSession, schema: &str) -> Result<i32, PgSessionError> {
    let present = list_relations(session, schema)?;
    let is_missing = |table: &str| !present.iter().flatten().any(|name| name == table);

    let mut script = if present.is_empty() { format!("CREATE SCHEMA \"{schema}\";") } else { String::new() };
    if is_missing("writer") {
        script += &format!("{TABLES} INSERT INTO writer VALUES ({LAYOUT}, 0);");
    } else {
        // Leave the tables of a newer release unchanged.
        let found = session.query_one("SELECT layout FROM writer", &[])?.try_get(0)?;
        if found > LAYOUT {
            return Ok(found);
        }
    }

    script += &build_partition_script(&is_missing);
    session.client.batch_execute(&script)?;
    Ok(LAYOUT)
}

/// Lists the names in a schema. A missing schema yields no entry, and an empty one a single `None`.
fn list_relations(session: &mut PgSession, schema: &str) -> Result<Vec<Option<String>>, PgSessionError> {
    let sql =
        "SELECT relname::text FROM pg_namespace n LEFT JOIN pg_class ON relnamespace = n.oid WHERE nspname::text = $1";
    let rows = session.query(sql, &[&schema])?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Builds the SQL that creates the missing partitions of the table `rows`, one for each column family.
fn build_partition_script(is_missing: &dyn Fn(&str) -> bool) -> String {
    let mut script = String::new();
    let families = Cf::ALL.iter().map(|cf| cf.name()).chain([FILES, FENCES, STATE]).chain(KEY_SLOTS);
    for family in families.filter(|family| is_missing(&format!("rows_{family}"))) {
        // Statistics would keep samples of erased rows.
        script += &format!(
            "CREATE TABLE rows_{family} PARTITION OF rows (PRIMARY KEY (key)) FOR VALUES IN ('{family}');
             ALTER TABLE rows_{family} ALTER key SET STATISTICS 0, ALTER value SET STATISTICS 0;"
        );
    }
    script
}
