//! The entries that features add to the console's navigation.

/// An entry of the menu. The set is fixed: a feature adds its page as a tab of one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NavGroup {
    /// What is happening.
    Situation,
    /// What waits for a person.
    Inbox,
    /// Finding and reading what the hub has.
    Search,
    /// Warnings and requests.
    Alerts,
    /// Joint cases.
    Cases,
    /// Exchanging data with other hubs.
    Share,
    /// The situation report.
    Report,
    /// Running this hub.
    Hub,
}

impl NavGroup {
    /// Each group with its label, in the order of the menu.
    pub const MENU: [(Self, &'static str); 8] = [
        (Self::Situation, "Situation"),
        (Self::Inbox, "Inbox"),
        (Self::Search, "Search"),
        (Self::Alerts, "Alerts"),
        (Self::Cases, "Cases"),
        (Self::Share, "Share"),
        (Self::Report, "Report"),
        (Self::Hub, "Hub"),
    ];
}

/// A page in the navigation. The menu leads to the first page of each group, and shows its icon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NavEntry {
    /// The menu entry of which it is a tab.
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
