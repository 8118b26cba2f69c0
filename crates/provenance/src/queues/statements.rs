//! Statements (receipts) that await the log's next time-slot leaf. Those of one batch share a row, keyed by the last number and a
//! zero byte. In schema 6, each row has one statement, keyed by its number alone.

use std::collections::BTreeSet;

use minicbor::bytes::ByteVec;

use crate::db::{Batch, Db, decode_row, reserve_numbers};
use crate::error::{Result, StoreError};
use crate::record::QueueNumber;
use crate::schema::{Cf, Key};

const STATEMENTS_PER_ROW: usize = 1_024;

type StatementRun = Vec<(u64, ByteVec)>;

/// Queues statements. Call it once for a batch, with the commit lock.
pub(crate) fn enqueue_statements(batch: &mut Batch<'_>, statements: Vec<Vec<u8>>) -> Result<()> {
    if statements.is_empty() {
        return Ok(());
    }
    let first = reserve_numbers(batch, "statement", statements.len() as u64)?;
    let numbered: StatementRun = (first..).zip(statements.into_iter().map(ByteVec::from)).collect();
    numbered.chunks(STATEMENTS_PER_ROW).for_each(|run| put_statement_run(batch, run));
    Ok(())
}

pub(crate) fn read_oldest(db: &Db, limit: usize) -> Result<Vec<(QueueNumber, Vec<u8>)>> {
    let mut rows = db.scan(Cf::Statement, &[], None);
    let mut out = Vec::new();
    while out.len() < limit
        && let Some((key, value)) = rows.next().transpose()?
    {
        let run = parse(&key, &value)?.into_iter().take(limit - out.len());
        out.extend(run.map(|(number, statement)| (QueueNumber(number), Vec::from(statement))));
    }
    Ok(out)
}

/// Removes statements. Call at most once per batch, with the commit lock held.
pub(crate) fn remove(batch: &mut Batch<'_>, numbers: &BTreeSet<u64>) -> Result<()> {
    let (Some(first), Some(last)) = (numbers.first(), numbers.last()) else { return Ok(()) };
    for row in batch.db().scan(Cf::Statement, &[], Some(Key::from_number(*first).as_ref())) {
        let (key, value) = row?;
        let mut run = parse(&key, &value)?;
        if run.first().is_some_and(|(number, _)| number > last) {
            break;
        }

        let before = run.len();
        run.retain(|(number, _)| !numbers.contains(number));
        if run.len() < before {
            batch.delete(Cf::Statement, &key);
            put_statement_run(batch, &run);
        }
    }
    Ok(())
}

fn put_statement_run(batch: &mut Batch<'_>, run: &[(u64, ByteVec)]) {
    if let Some((last, _)) = run.last() {
        batch.put_row(Cf::Statement, Key::from_number(*last).append_byte(0), &run);
    }
}

fn parse(key: &[u8], value: &[u8]) -> Result<StatementRun> {
    match key.split_first_chunk::<8>() {
        Some((number, [])) => Ok(vec![(u64::from_be_bytes(*number), value.to_vec().into())]),
        Some(_) => decode_row(Cf::Statement, value),
        None => Err(StoreError::Inconsistent { what: "statement" }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::open;
    use crate::withdrawal::WithdrawalBatch;

    #[test]
    fn statements_leave_their_rows_one_by_one() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut batch = store.db.new_batch();
        let of_schema_6 = reserve_numbers(&mut batch, "statement", 1).unwrap();
        batch.put(Cf::Statement, Key::from_number(of_schema_6), 0u64.to_be_bytes());
        batch.commit().unwrap();
        let before = store.counts().rows_written;
        for numbers in [1..1_500u64, 1_500..1_503] {
            let statements = numbers.map(|number| number.to_be_bytes().to_vec()).collect();
            store.update(WithdrawalBatch { statements, ..WithdrawalBatch::default() }).unwrap();
        }
        // Three runs, and the counter twice.
        assert_eq!(store.counts().rows_written - before, 5);
        let queued = |limit| {
            let queued = store.queues.statements(limit).unwrap();
            assert!(queued.iter().all(|(number, statement)| *statement == number.0.to_be_bytes()));
            queued.into_iter().map(|(number, _)| number.0).collect::<Vec<_>>()
        };
        assert_eq!((queued(3), queued(usize::MAX)), (vec![0, 1, 2], Vec::from_iter(0..1_503)));
        let taken: Vec<_> = (0..1_498).chain([1_502]).map(QueueNumber).collect();
        for _ in 0..2 {
            store.queues.remove_statements(&taken).unwrap();
            assert_eq!(queued(9), [1_498, 1_499, 1_500, 1_501]);
        }
    }
}
