//! Work that waits for a person. Each feature supplies its items as a [`WorkSource`]; the inbox, the count in the console's menu
//! and notifications only read these.

use std::collections::BTreeSet;
use std::time::Duration;

use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_interop::alert::{Severity, tlp_label};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

/// How long something that only needs reading stays in the inbox if nobody reads it.
pub const UNREAD_AGE_MAX_S: u64 = 30 * SECONDS_PER_DAY;
/// Stands in for a TLP:RED title, which cannot be shown without logging the read.
pub const CLOSED_TITLE: &str = "Opens on request";

cresset_protocol::states! {
    /// What a work item asks for.
    WorkKind {
        /// Another hub's alert, to acknowledge; or its update, to read.
        Alert = "alert",
        /// This hub's alert that other hubs have not acknowledged in time.
        Escalation = "escalation",
        /// Another hub's request for information.
        Request = "request",
        /// Another hub's answer or false-positive report.
        Reply = "reply",
        /// A joint case that another hub has opened or added to.
        Case = "case",
        /// An object that waits for an answer or an approval.
        Review = "review",
        /// A document that an account has submitted.
        Contribution = "contribution",
        /// A saved release plan.
        Plan = "plan",
        /// A release that goes out by itself, and can still be undone.
        Hold = "hold",
        /// Another hub's withdrawal, after which a person decides whether the copy is destroyed.
        Withdrawal = "withdrawal",
        /// Another hub's private matching query, to approve.
        Query = "query",
        /// A hub that is not connected.
        AbsentHub = "absent-hub",
        /// A connector or notification channel that keeps failing.
        Connection = "connection",
    }
}

cresset_protocol::states! {
    /// How far a work item has come.
    WorkState {
        /// Somebody has to act.
        Waiting = "waiting",
        /// The reader has not seen its newest part.
        Unread = "unread",
        /// It needs no more than its owner's attention, like an acknowledged alert.
        InHand = "in-hand",
        /// It is over, like an alert after its all-clear.
        Closed = "closed",
    }
}

/// One piece of work, as one reader may see it. It never has TLP:RED content. Times are POSIX seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkItem {
    /// One of the source's [prefixes](WorkSource::prefixes), a hyphen and a key. It is stored and logged, so it has no content.
    pub id: String,
    /// What it asks for.
    pub kind: WorkKind,
    /// How far it has come.
    pub state: WorkState,
    /// Why it waits, such as `second-person:energy`, if one decision can settle all that wait for this cause. The id of such an
    /// item ends in a number, which grows with each arrival.
    #[serde(default)]
    pub causes: Vec<String>,
    /// Its title, or a placeholder. Untrusted text.
    pub title: String,
    /// Where it comes from and why it waits, in one line.
    pub summary: String,
    /// Further lines, such as whom to call.
    pub details: Vec<String>,
    /// The strictest label of what the reader would see on its page.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// The severity of an alert, unless that is TLP:RED.
    pub severity: Option<Severity>,
    /// Whether it is part of an exercise.
    pub exercise: bool,
    /// When it began to wait.
    pub since: u64,
    /// Its deadline.
    pub due: Option<u64>,
    /// The page of the console that handles it.
    pub path: String,
    /// The command that handles it.
    pub command: String,
    /// For an unread item: grows when there is more to read.
    #[serde(skip)]
    pub revision: u64,
    /// The object under which a read of its TLP:RED notes is logged.
    #[serde(skip)]
    pub object: Option<ObjectUuid>,
    /// The object that a request is about.
    #[serde(skip)]
    pub about: Option<ObjectUuid>,
}

impl WorkItem {
    /// A waiting item without texts, for the source to complete.
    pub fn new(kind: WorkKind, id: String, tlp: Tlp, since: u64) -> Self {
        Self {
            id,
            kind,
            state: WorkState::Waiting,
            causes: Vec::new(),
            title: String::new(),
            summary: String::new(),
            details: Vec::new(),
            tlp,
            severity: None,
            exercise: false,
            since,
            due: None,
            path: String::new(),
            command: String::new(),
            revision: 0,
            object: None,
            about: None,
        }
    }

    /// The number at the end of its id, or 0.
    pub fn number(&self) -> u64 {
        self.id.rsplit_once('-').and_then(|(_, number)| number.parse().ok()).unwrap_or_default()
    }

    /// Whether it counts as work that is not done.
    pub fn is_open(&self) -> bool {
        matches!(self.state, WorkState::Waiting | WorkState::Unread)
    }

    /// The deadline, as long as somebody can still miss it.
    pub fn pending_deadline(&self) -> Option<u64> {
        self.due.filter(|_| self.state == WorkState::Waiting)
    }
}

/// A feature's part of the work queue. Every method blocks, and none reads TLP:RED: an item that the reader is cleared for is
/// listed under a placeholder.
pub trait WorkSource: Send + Sync {
    /// What the ids of its items begin with.
    fn prefixes(&self) -> &'static [&'static str];

    /// The waiting and unread items that the reader may see. The queue knows which of the latter a person has read.
    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError>;

    /// One item, also if it no longer waits; `None` if it is gone or hidden.
    fn find_work(&self, reader: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        Ok(self.list_work(reader)?.into_iter().find(|item| item.id == id))
    }

    /// A number that changes when any reader's items do. Counts are kept until then, so it must cost much less than a list.
    fn version(&self) -> Result<u64, ServiceError>;

    /// The ids of the only items that may have changed since that [version](Self::version), if the source knows. A count then
    /// finds these items, and needs no list.
    fn find_ids_changed_since(&self, _version: u64) -> Result<Option<BTreeSet<String>>, ServiceError> {
        Ok(None)
    }

    /// How long a [version](Self::version) may be reused, if finding it reads the store.
    fn version_lifetime(&self) -> Duration {
        Duration::ZERO
    }

    /// Adds what this feature knows about an item of any source, before it is shown.
    fn annotate(&self, _reader: &Reader<'_>, _item: &mut WorkItem) -> Result<(), ServiceError> {
        Ok(())
    }
}

/// A [version](WorkSource::version) that changes with `state`.
pub fn derive_version(state: impl std::hash::Hash) -> u64 {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    BuildHasherDefault::<DefaultHasher>::default().hash_one(state)
}
