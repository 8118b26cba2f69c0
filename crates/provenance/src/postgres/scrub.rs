//! Takes erased rows out of the server's files. Deleted bytes survive `VACUUM`, so their table is rewritten.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::connection::Fault;
use super::error::PostgresError;
use super::layout::{KEY_SLOTS, STATE};
use super::pages::Pages;
use super::servers::Purpose;
use super::tables::Tables;
use super::writer::Writer;
use super::writes::{Durability, Writes};
use crate::schema::Cf;

const PERIOD: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(600);
/// Rewriting blocks a table. Larger ones, except those of data keys, are left to autovacuum.
const TABLE_BYTES_MAX: i64 = 64 << 20;
/// Rows of [`STATE`]: this prefix and a random number -> family.
const DUE: &[u8] = b"scrub/";

/// A row that asks for a rewrite: its key and the family.
type Request = (Vec<u8>, Vec<u8>);

/// Asks for a family to be rewritten after this batch.
pub(super) fn request(writes: &mut Writes, family: &str) {
    // Distinct keys keep a running rewrite from taking a later request for its own.
    let mut number = [0; 8];
    let _ = aws_lc_rs::rand::fill(&mut number);
    writes.set(STATE, &[DUE, &number].concat(), Some(family.as_bytes()));
}

/// Scrubs in the background until the lease ends.
pub(super) fn start(writer: &Arc<Writer>) -> Result<(), Fault> {
    let (loss, writer) = (Arc::clone(&writer.loss), Arc::downgrade(writer));
    std::thread::Builder::new().name("postgres-scrub".into()).spawn(move || {
        // Requests wait for a period: a rewrite keeps the rows that a running statement can still see.
        let mut waiting = Vec::new();
        while loss.wait(PERIOD).is_none()
            && let Some(writer) = writer.upgrade()
        {
            match rewrite(&writer, &waiting).and_then(|()| requests(&writer)) {
                Ok(next) => waiting = next,
                Err(error) => tracing::warn!(%error, "erased rows are still in PostgreSQL's files; trying again"),
            }
        }
    })?;
    Ok(())
}

pub(super) fn requests(writer: &Arc<Writer>) -> Result<Vec<Request>, PostgresError> {
    Pages::forward(&Tables::Writer(Arc::clone(writer)), STATE, DUE, None).collect()
}

pub(super) fn rewrite(writer: &Writer, requests: &[Request]) -> Result<(), PostgresError> {
    if requests.is_empty() {
        return Ok(());
    }
    let requested: BTreeSet<&[u8]> = requests.iter().map(|(_, family)| family.as_slice()).collect();
    let known = Cf::ALL.iter().map(|cf| cf.name()).chain(KEY_SLOTS);
    let families: Vec<_> = known.filter(|family| requested.contains(family.as_bytes())).collect();
    writer.pool.connect(writer.pool.server(), Purpose::Write)?.run(TIMEOUT, move |session| {
        // Waiting for a lock, behind a dump for example, would block everybody else.
        session.client.batch_execute("SET lock_timeout = '2s'")?;
        for family in &families {
            let size = session.query_one(&format!("SELECT pg_table_size('rows_{family}')"), &[])?;
            if KEY_SLOTS.contains(family) || size.try_get::<_, i64>(0)? <= TABLE_BYTES_MAX {
                session.client.batch_execute(&format!("VACUUM FULL rows_{family}"))?;
            }
        }
        // The write-ahead log has the keys, too. Without the privileges, it keeps them until it is retired anyway.
        if families.iter().any(|family| KEY_SLOTS.contains(family)) {
            ["SELECT pg_switch_wal()", "CHECKPOINT"].iter().for_each(|sql| drop(session.client.batch_execute(sql)));
        }
        Ok(())
    })?;
    let mut done = Writes::default();
    requests.iter().for_each(|(key, _)| done.set(STATE, key, None));
    writer.commit(done, Durability::Deferred)
}
