//! A file with the assets of one organisation.

use super::product::ProductNotation;
use super::{Asset, AssetKind, Assets, network};
use crate::file_intake::list::{Row, read_rows};
use crate::formats::intake::{IntakeError, Position};
use crate::values::spreadsheet::{list_cell, list_items};

/// Maximum size of an asset file.
pub const ASSET_FILE_BYTES_MAX: usize = 4 << 20;

/// Reads a list or table of assets. In a table, only the columns `networks`, `domains` and `products` are read.
///
/// # Errors
/// Fails at the first invalid entry, reporting its line and column.
pub fn read_file(file: Vec<u8>) -> Result<Assets, IntakeError> {
    let table = read_rows(file, ASSET_FILE_BYTES_MAX, |heading| AssetKind::of_heading(heading).is_some())?;
    let columns: Option<Vec<Option<AssetKind>>> =
        table.header.map(|header| header.cells.iter().map(|heading| AssetKind::of_heading(heading)).collect());

    let mut assets = Vec::new();
    for Row { line, cells } in &table.rows {
        let entries: Vec<(Option<AssetKind>, String)> = match &columns {
            Some(kinds) => kinds.iter().copied().zip(cells.iter().cloned()).collect(),
            None => cells.iter().flat_map(|cell| list_items(strip_comment(cell))).map(guess_asset_kind).collect(),
        };

        for (column, (kind, text)) in (1..).zip(entries) {
            let Some(kind) = kind else { continue };
            let position = Some(Position { line: *line, column });
            let invalid = |cause| IntakeError { cause, position, hint: "correct or remove the entry" };
            assets.extend(Asset::read_list(kind, &text).map_err(|error| invalid(error.to_string()))?);
        }
    }
    Ok(assets.into_iter().collect())
}

fn strip_comment(line: &str) -> &str {
    // A package URL can have a `#` inside.
    let is_remark =
        |at: &usize| line.get(..*at).is_some_and(|before| before.is_empty() || before.ends_with([' ', '\t']));
    line.match_indices('#').map(|(at, _)| at).find(is_remark).and_then(|at| line.get(..at)).unwrap_or(line)
}

/// Guesses the asset kind from the first word, so that a mistyped network or domain is an error and not a product name.
fn guess_asset_kind(text: &str) -> (Option<AssetKind>, String) {
    let text = text.trim_matches('"');
    let first = text.split_whitespace().next().unwrap_or_default();
    let kind = match ProductNotation::detect(text) {
        ProductNotation::Name if network::looks_like_network(first) || network::looks_like_network(text) => {
            AssetKind::Network
        }
        ProductNotation::Name if first.trim_end_matches('.').contains('.') => AssetKind::Domain,
        _ => AssetKind::Product,
    };
    (Some(kind), list_cell(&[text.to_owned()]))
}
