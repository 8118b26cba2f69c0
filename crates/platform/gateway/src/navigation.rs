//! The entries that features add to the console's navigation.

/// A heading of the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NavGroup {
    /// Reading and analysing what the hub has received.
    Watch,
    /// Exchanging data with other hubs.
    Share,
    /// Running this hub.
    Operate,
}

/// A link in the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NavEntry {
    /// The heading above the link.
    pub group: NavGroup,
    /// Links with a lower position come first in their group.
    pub position: u8,
    /// The text of the link.
    pub label: &'static str,
    /// The path that it opens.
    pub path: &'static str,
    /// The name of an icon in `assets/icons.txt` of `cresset-ui`.
    pub icon: &'static str,
}

impl NavEntry {
    /// Creates an entry.
    pub const fn new(
        group: NavGroup,
        position: u8,
        label: &'static str,
        path: &'static str,
        icon: &'static str,
    ) -> Self {
        Self { group, position, label, path, icon }
    }
}
