//! The navigation entries of the console's own pages. Features add theirs in between.

use cresset_gateway::NavEntry;
use cresset_gateway::NavGroup::{Alerts, Cases, Hub, Inbox, Share, Situation};

pub(crate) const SITUATION: NavEntry = NavEntry::new(Situation, 10, "Situation", "/", "map");
pub(crate) const INBOX: NavEntry = NavEntry::new(Inbox, 10, "Inbox", "/inbox", "inbox");
pub(crate) const ALERTS: NavEntry = NavEntry::new(Alerts, 10, "Alerts", "/alerts", "siren");
pub(crate) const CASES: NavEntry = NavEntry::new(Cases, 10, "Cases", "/cases", "users");
pub(crate) const RELEASE: NavEntry = NavEntry::new(Share, 10, "Release", "/release", "send");
pub(crate) const WITHDRAWALS: NavEntry = NavEntry::new(Share, 20, "Withdrawals", "/withdrawals", "undo-2");
pub(crate) const CONSORTIUM: NavEntry = NavEntry::new(Share, 30, "Consortium", "/consortium", "network");
pub(crate) const SITES: NavEntry = NavEntry::new(Share, 40, "Declared sites", "/sites", "shield-check");
pub(crate) const HEALTH: NavEntry = NavEntry::new(Hub, 10, "Health", "/health", "activity");
pub(crate) const CONNECTIONS: NavEntry = NavEntry::new(Hub, 20, "Connections", "/connections", "plug");
pub(crate) const ACCOUNTS: NavEntry = NavEntry::new(Hub, 30, "Accounts", "/accounts", "users");
pub(crate) const POLICY: NavEntry = NavEntry::new(Hub, 50, "Policy", "/policy", "scale");
pub(crate) const LOG: NavEntry = NavEntry::new(Hub, 60, "Log", "/log", "scroll-text");

pub(crate) const ALL: &[NavEntry] = &[
    SITUATION,
    INBOX,
    ALERTS,
    CASES,
    RELEASE,
    WITHDRAWALS,
    CONSORTIUM,
    SITES,
    HEALTH,
    CONNECTIONS,
    ACCOUNTS,
    POLICY,
    LOG,
];
