//! Exclusions and cases in the [journal](crate::state::journal). A restored hub may reach no peer, and their logs do not say what
//! people decided here.
//!
//! They are appended to pages, because each journaled row costs a file and two syncs. A count that is not journaled says how
//! many of them the database has seen, so a restore rolls it back.

use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::{Exclusion, WithdrawalCase};
use crate::tables::{RowChange, Table};

/// Each append writes its page again.
const PAGE_FACTS: usize = 256;

#[derive(Clone, Encode, Decode)]
pub(super) enum Fact {
    #[n(0)]
    Exclusion(#[n(0)] Exclusion),
    #[n(1)]
    Case(#[n(0)] WithdrawalCase),
}

/// The rows that append facts.
pub(super) fn build_appended_rows(store: &Store, facts: Vec<Fact>) -> Result<Vec<RowChange>, StoreError> {
    if facts.is_empty() {
        return Ok(Vec::new());
    }

    let (first, mut all) = load_open_page(store)?;
    all.extend(facts);

    let pages = all.chunks(PAGE_FACTS).zip(first..);
    let mut rows = Vec::from_iter(pages.map(|(page, number)| Table::FactPages.cbor_row(page_name(number), &page)));
    rows.push(Table::FactsApplied.cbor_row("", &(first * PAGE_FACTS + all.len())));
    Ok(rows)
}

/// The next facts that a restore has undone, with the row that marks them as applied. `None` if there are no more.
pub(super) fn load_undone_facts(store: &Store) -> Result<Option<(Vec<Fact>, RowChange)>, StoreError> {
    let (number, mut page) = load_open_page(store)?;
    let mut end = number * PAGE_FACTS + page.len();
    let undone = page.split_off(page.len().min(load_count(store)? % PAGE_FACTS));

    // A page that a damaged journal has lost must not hold up the later ones.
    if !Table::FactPages.open(store).read_range("", &page_name(number + 1), 1)?.is_empty() {
        end = (number + 1) * PAGE_FACTS;
    } else if undone.is_empty() {
        return Ok(None);
    }
    Ok(Some((undone, Table::FactsApplied.cbor_row("", &end))))
}

/// The page in which the applied facts end, with its number.
fn load_open_page(store: &Store) -> Result<(usize, Vec<Fact>), StoreError> {
    let number = load_count(store)? / PAGE_FACTS;
    Ok((number, Table::FactPages.open(store).get_cbor(page_name(number))?.unwrap_or_default()))
}

fn load_count(store: &Store) -> Result<usize, StoreError> {
    Ok(Table::FactsApplied.open(store).get_cbor("")?.unwrap_or(0))
}

fn page_name(number: usize) -> String {
    format!("{number:016x}")
}
