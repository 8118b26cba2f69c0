//! Collects what one reader has read, for the activity record.

use std::collections::HashSet;
use std::sync::Arc;

use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;

use super::principal::Principal;
use super::service::AccessService;
use crate::activity::{Activity, ActivityLog, ActivityRecord, Actor, ObjectRead, Requester, Subject};
use crate::catalog::{Catalog, Cursor};

const OBJECTS_PER_RECORD: usize = 1_000;
/// Lines of a list beyond this number are recorded as one bulk read.
const NAMED_LINES_MAX: u64 = 200;

/// How much of an object a reader gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadExtent {
    /// Its content, or something made from it.
    Content,
    /// Its line in a list, from its summary or an extract.
    Line,
}

/// Shared by a reader and its copies. Hands its reads to the activity record when the last of them is dropped.
pub(super) struct ReadRecorder {
    activity: Arc<ActivityLog>,
    catalog: Arc<Catalog>,
    requester: Option<Arc<Requester>>,
    principal: Principal,
    tally: Mutex<ReadTally>,
}

#[derive(Default)]
struct ReadTally {
    objects: HashSet<ObjectRead>,
    named_lines: u64,
    unnamed_entries: u64,
}

impl ReadRecorder {
    pub(super) fn new(access: &AccessService, principal: Principal) -> Self {
        // An operator who reads as an account is still the operator. But what a service reads with its own rights during
        // an account's request does not go to that account.
        let requester = Requester::current().filter(|requester| match requester.actor.subject {
            Subject::Account(account) => account == principal.account,
            Subject::User(_) => true,
        });

        let activity = access.log.activity.clone();
        Self { activity, catalog: access.catalog.clone(), requester, principal, tally: Mutex::default() }
    }

    pub(super) fn actor(&self) -> Actor {
        match &self.requester {
            Some(requester) => requester.actor,
            None => Subject::Account(self.principal.account).into(),
        }
    }

    /// Adds an object, if it is TLP:AMBER or stricter.
    pub(super) fn add_object(&self, object: ObjectRead, extent: ReadExtent) {
        if object.tlp < Tlp::Amber {
            return;
        }

        let mut tally = self.tally.lock();
        if extent == ReadExtent::Line && object.tlp < Tlp::Red {
            if tally.named_lines == NAMED_LINES_MAX {
                tally.unnamed_entries += 1;
                return;
            }
            tally.named_lines += 1;
        }

        tally.objects.insert(object);
        if tally.objects.len() >= OBJECTS_PER_RECORD {
            self.submit(Activity::Reads(tally.objects.drain().collect()));
        }
    }

    pub(super) fn add_unnamed_entries(&self, count: u64) {
        self.tally.lock().unnamed_entries += count;
    }

    fn submit(&self, activity: Activity) {
        let record = ActivityRecord::new(self.activity.now(), self.actor(), activity);
        let due = match &self.requester {
            Some(requester) => requester.defer_or_return(record),
            None => Some(record),
        };

        if let Some(record) = due {
            self.activity.enqueue(record);
        }
    }

    fn describe_bulk_read(&self, count: u64) -> Activity {
        let route = self.requester.as_ref().map_or("connector", |requester| requester.route.as_str()).to_owned();
        // Without the position, the time of the record still says what was stored.
        let feed_end = self.catalog.feed_head().map_or(0, |head| head.changes_since(Cursor::START));
        Activity::BulkRead { route, rights: describe_rights(&self.principal), feed_end, count }
    }
}

impl Drop for ReadRecorder {
    fn drop(&mut self) {
        let tally = std::mem::take(self.tally.get_mut());
        if !tally.objects.is_empty() {
            self.submit(Activity::Reads(tally.objects.into_iter().collect()));
        }
        if tally.unnamed_entries > 0 {
            self.submit(self.describe_bulk_read(tally.named_lines + tally.unnamed_entries));
        }
    }
}

/// Names all that policy knows about a principal.
fn describe_rights(principal: &Principal) -> String {
    let client = &principal.client;
    let flags = [
        (client.cleared, "cleared"),
        (client.need_to_know, "need to know"),
        (client.public_body, "public body"),
        (principal.assets.is_some(), "own assets"),
    ];

    let mut rights = vec![format!("{:?}", client.kind).to_lowercase()];
    rights.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_owned()));
    rights.extend(client.sector.map(|sector| format!("sector {}", sector.name())));
    rights.extend(client.groups.iter().map(|group| format!("group {group}")));
    rights.join(", ")
}
