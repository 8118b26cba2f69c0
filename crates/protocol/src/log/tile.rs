//! Coordinates of C2SP tlog-tiles: 256 hashes of one height, stored and served as one file.

use thiserror::Error;

use crate::ids::TreeSize;
use crate::limits::TREE_SIZE_MAX;

/// Hashes in a full tile.
pub const TILE_WIDTH: u64 = 256;
/// Tree levels that one tile spans.
pub const TILE_HEIGHT: u8 = 8;
/// Highest tile level of a tree of [`TREE_SIZE_MAX`] leaves.
pub const TILE_LEVEL_MAX: u8 = 6;

/// Place of a tile: its hash `i` is the root of the perfect subtree number `index * 256 + i` of height `8 * level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TileId {
    /// Tile level, 0 for leaf hashes.
    pub level: u8,
    /// Index within the level.
    pub index: u64,
}

impl TileId {
    /// Number of hashes that the tile has in a tree of `size` leaves: 0 (absent) to 256 (full).
    pub fn width_in(self, size: TreeSize) -> u64 {
        let hashes = size.0.checked_shr(u32::from(self.level) * u32::from(TILE_HEIGHT)).unwrap_or(0);
        hashes.saturating_sub(self.index.saturating_mul(TILE_WIDTH)).min(TILE_WIDTH)
    }

    /// The path below a log's prefix: `tile/<L>/<N>`, and `.p/<W>` for a partial tile.
    pub fn path(self, width: u64) -> String {
        format!("tile/{}/{}", self.level, number_path(self.index, width))
    }

    /// Parses a path into the tile and its width.
    pub fn parse_path(path: &str) -> Result<(Self, u64), TilePathError> {
        let error = || TilePathError(path.chars().take(64).collect());
        let (level, number) = path.strip_prefix("tile/").and_then(|rest| rest.split_once('/')).ok_or_else(error)?;
        let level: u8 = level.parse().map_err(|_| error())?;
        let (index, width) = parse_number_path(number).ok_or_else(error)?;
        let tile = Self { level, index };
        if level > TILE_LEVEL_MAX || tile.path(width) != path { Err(error()) } else { Ok((tile, width)) }
    }
}

/// Formats a tile index as `<N>[.p/<W>]` (C2SP tlog-tiles): groups of three digits, all but the last prefixed with `x`.
pub fn number_path(index: u64, width: u64) -> String {
    let mut path = format!("{:03}", index % 1000);
    let mut rest = index / 1000;
    while rest > 0 {
        path = format!("x{:03}/{path}", rest % 1000);
        rest /= 1000;
    }
    if width < TILE_WIDTH {
        path.push_str(&format!(".p/{width}"));
    }
    path
}

/// Parses `<N>[.p/<W>]`.
pub fn parse_number_path(path: &str) -> Option<(u64, u64)> {
    let (number, width) = match path.split_once(".p/") {
        Some((number, width)) => (number, width.parse().ok().filter(|w| (1..TILE_WIDTH).contains(w))?),
        None => (path, TILE_WIDTH),
    };

    let mut index = 0u64;
    for element in number.split('/') {
        let digits = element.strip_prefix('x').unwrap_or(element);
        if digits.len() != 3 {
            return None;
        }
        let value: u64 = digits.parse().ok()?;
        index = index.checked_mul(1000)?.checked_add(value)?;
    }

    let is_canonical = index <= TREE_SIZE_MAX && number_path(index, width) == path;
    if is_canonical { Some((index, width)) } else { None }
}

/// Every tile of a tree with its width, lowest level first.
pub fn tiles_of(size: TreeSize) -> impl Iterator<Item = (TileId, u64)> {
    (0..=TILE_LEVEL_MAX).flat_map(move |level| {
        (0..).map(move |index| TileId { level, index }).map_while(move |tile| {
            let width = tile.width_in(size);
            (width > 0).then_some((tile, width))
        })
    })
}

/// An invalid tile path.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("`{0}` is not a tile path")]
pub struct TilePathError(String);

#[cfg(test)]
mod tests {
    use super::*;

    use std::collections::BTreeMap;

    #[test]
    fn paths_have_one_form() {
        let check = |path: &str, expected: Option<(u8, u64, u64)>| {
            let found = TileId::parse_path(path).ok().map(|(tile, width)| (tile.level, tile.index, width));
            assert_eq!(found, expected, "{path}");
        };
        check("tile/4/001", Some((4, 1, 256)));
        check("tile/4/001.p/5", Some((4, 1, 5)));
        check("tile/0/x001/x234/067", Some((0, 1_234_067, 256)));
        check("tile/5/x123/x456/078.p/2", Some((5, 123_456_078, 2)));
        for wrong in [
            "tile/7/000",
            "tile/0/1",
            "tile/0/x000/001",
            "tile/0/123/456",
            "tile/0/x001",
            "tile/00/001",
            "tile/0/001.p/0",
            "tile/0/001.p/256",
            "tile/0/001.p/05",
            "tile/-1/001",
            "tile/0/+01",
            "tile/0/001/",
            "tile/0/x999/x999/x999/x999/x999/x999/x999/999",
        ] {
            check(wrong, None);
        }
    }

    // The example of tlog-tiles.
    #[test]
    fn a_tree_of_70000_has_the_tiles_of_the_specification() {
        let tiles: BTreeMap<TileId, u64> = tiles_of(TreeSize(70_000)).collect();
        let partial: Vec<_> = tiles.iter().filter(|(_, w)| **w < 256).map(|(t, w)| (t.level, t.index, *w)).collect();
        assert_eq!(tiles.len(), 273 + 1 + 1 + 1 + 1);
        assert_eq!(partial, [(0, 273, 112), (1, 1, 17), (2, 0, 1)]);
    }
}
