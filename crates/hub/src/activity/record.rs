//! What the activity record holds, and who is behind the request that the running code works for.
//!
//! These encodings are stored and sealed, so never reuse a number.

use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use cresset_crypto::{RandomnessError, random_bytes};
use cresset_protocol::domain;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::object::marking::Tlp;
use data_encoding::HEXLOWER;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Stands for a Unix user who cannot be identified, as in `chown`.
pub const UNKNOWN_USER: u32 = u32::MAX;

const DIGEST_BYTES: usize = 16;

/// With more records of reads than this, a request is recorded whatever its response.
const DEFERRED_MAX: usize = 16;

/// Something that one actor did, once or repeatedly.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ActivityRecord {
    /// When it first happened.
    #[n(0)]
    pub first: UnixSeconds,
    /// When it last happened.
    #[n(1)]
    pub last: UnixSeconds,
    /// How often it happened.
    #[n(2)]
    pub times: u64,
    /// Who did it.
    #[n(3)]
    pub actor: Actor,
    /// What happened.
    #[n(4)]
    pub activity: Activity,
}

/// Who acts, with which credential and from where.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Actor {
    /// The account or Unix user.
    #[n(0)]
    pub subject: Subject,
    /// What an account presented; `None` for a connector.
    #[n(1)]
    pub credential: Option<Credential>,
    /// The client's address.
    #[n(2)]
    pub address: Option<IpAddr>,
}

/// Whose activity a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Subject {
    /// An account or a connector.
    #[n(0)]
    Account(#[n(0)] AccountId),
    /// A Unix user.
    #[n(1)]
    User(#[n(0)] u32),
}

/// How an account proved itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Credential {
    /// An API key.
    #[n(0)]
    Key(#[n(0)] KeyId),
    /// A token of the identity provider.
    #[n(1)]
    Token,
    /// A client certificate.
    #[n(2)]
    Certificate,
    /// A session of the console.
    #[n(3)]
    Console,
}

/// Tells API keys apart: the beginning of a key's digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct KeyId(#[n(0)] pub u64);

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Activity {
    /// A credential was presented.
    #[n(0)]
    Use {
        /// Whether it was revoked or expired, or its account disabled.
        #[n(0)]
        is_refused: bool,
    },
    /// The day's first reads of objects that are TLP:AMBER or stricter.
    #[n(1)]
    Reads(#[n(0)] Vec<ObjectRead>),
    /// A block list or another long list was served, whose objects are not named.
    #[n(2)]
    BulkRead {
        /// The method and the route's pattern.
        #[n(0)]
        route: String,
        /// The reader's rights at that time.
        #[n(1)]
        rights: String,
        /// The list drew on the change feed from its start up to this position.
        #[n(2)]
        feed_end: u64,
        /// The number of entries in the longest response.
        #[n(3)]
        count: u64,
    },
    /// An entry of the auditors' access log.
    #[n(3)]
    Access {
        /// What was done.
        #[n(0)]
        action: AccessAction,
        #[n(1)]
        object: ObjectUuid,
    },
    /// An object was written or withdrawn.
    #[n(4)]
    Write {
        /// What was done.
        #[n(0)]
        action: WriteAction,
        #[n(1)]
        object: ObjectUuid,
    },
    /// An account called a route that can change something, such as one for sightings.
    #[n(5)]
    Request {
        /// The method and the route's pattern.
        #[n(0)]
        route: String,
    },
    /// An administrative action.
    #[n(6)]
    Order {
        /// What auditors count it as.
        #[n(0)]
        kind: ActionKind,
        /// The Unix user, or the user number of an account.
        #[n(1)]
        user: u32,
        /// The command and its target.
        #[n(2)]
        text: String,
        /// The operator's reason, if one was given.
        #[n(3)]
        reason: String,
    },
    /// Records of this period are missing, or may be.
    #[n(7)]
    Gap(#[n(0)] GapCause),
}

/// A version that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct ObjectRead {
    #[n(0)]
    pub uuid: ObjectUuid,
    #[n(1)]
    pub version: ObjectVersion,
    /// The hub that published it.
    #[n(2)]
    pub origin: HubId,
    /// The strictest label that the reader could see.
    #[n(3)]
    pub tlp: Tlp,
}

crate::states! {
    /// What was done to an object.
    #[derive(Encode, Decode)]
    #[cbor(index_only)]
    WriteAction {
        /// It was published, at once or after a hold.
        #[n(0)]
        Published = "published",
        /// It was saved as a draft, or for an operator's review.
        #[n(1)]
        Saved = "saved",
        /// It was withdrawn.
        #[n(2)]
        Withdrew = "withdrew",
        /// It was stored, and no other hub got it.
        #[n(3)]
        Stored = "stored",
    }
}

crate::states! {
    /// Why records are missing.
    #[derive(Encode, Decode)]
    #[cbor(index_only)]
    GapCause {
        /// They could not be written, and the buffer was full.
        #[n(0)]
        Overflow = "overflow",
        /// The hub ended without writing its buffer, or was restored from a backup.
        #[n(1)]
        Interruption = "interruption",
    }
}

impl ActivityRecord {
    /// Something that happened once.
    pub const fn new(at: UnixSeconds, actor: Actor, activity: Activity) -> Self {
        Self { first: at, last: at, times: 1, actor, activity }
    }

    /// Adds further occurrences of the same activity.
    pub fn merge(&mut self, other: &Self) {
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.times = self.times.saturating_add(other.times);

        if let Activity::BulkRead { feed_end, count, .. } = &mut self.activity
            && let Activity::BulkRead { feed_end: other_end, count: other_count, .. } = other.activity
        {
            *feed_end = other_end.max(*feed_end);
            *count = other_count.max(*count);
        }
    }

    /// The record as an entry of the access log, if it is one.
    pub(super) fn to_access_record(&self) -> Option<AccessRecord> {
        let Activity::Access { action, object } = self.activity else { return None };
        Some(AccessRecord {
            action: action.name().to_owned(),
            object: object.hyphenated(),
            account: self.actor.subject.to_string(),
            at: self.first.0,
        })
    }

    /// An order of the Unix user as whom this process runs.
    pub(super) fn from_process_action(at: UnixSeconds, kind: ActionKind, text: String) -> Self {
        let user = rustix::process::geteuid().as_raw();
        Self::new(at, Subject::User(user).into(), Activity::Order { kind, user, text, reason: String::new() })
    }

    /// A gap from `first` to `last`.
    pub(super) fn from_gap(first: UnixSeconds, last: UnixSeconds, cause: GapCause) -> Self {
        Self { last, ..Self::new(first, Subject::User(UNKNOWN_USER).into(), Activity::Gap(cause)) }
    }
}

impl From<Subject> for Actor {
    fn from(subject: Subject) -> Self {
        Self { subject, credential: None, address: None }
    }
}

impl Subject {
    /// The account, unless it is a Unix user.
    pub const fn account(self) -> Option<AccountId> {
        match self {
            Self::Account(id) => Some(id),
            Self::User(_) => None,
        }
    }

    /// Reads what [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        match text.strip_prefix("uid:") {
            Some(number) => number.parse().ok().map(Self::User),
            None => AccountId::parse(text).map(Self::Account),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Account(id) => write!(f, "{id}"),
            Self::User(uid) => write!(f, "uid:{uid}"),
        }
    }
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(KeyId(id)) => write!(f, "key {:08x}", id >> 32),
            Self::Token => f.write_str("token"),
            Self::Certificate => f.write_str("certificate"),
            Self::Console => f.write_str("console"),
        }
    }
}

/// The pseudonym of an account. Logs and the access log never name a caller in any other way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct AccountId(#[cbor(n(0), with = "minicbor::bytes")] [u8; 8]);

impl AccountId {
    /// A random pseudonym.
    pub fn generate() -> Result<Self, RandomnessError> {
        Ok(Self(random_bytes()?))
    }

    /// The pseudonym of a connector. It is derived from the name, so the access log stays readable across restarts.
    pub fn from_connector_name(name: &str) -> Self {
        let mut id = [0; 8];
        id.iter_mut().zip(domain::NATIVE.digest(&[b"link", name.as_bytes()])).for_each(|(to, from)| *to = from);
        Self(id)
    }

    /// The pseudonym as it is stored.
    pub const fn as_bytes(&self) -> &[u8; 8] {
        &self.0
    }

    /// Reads what [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = HEXLOWER.decode(text.as_bytes()).ok()?;
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccountId({self})")
    }
}

crate::states! {
    /// What a principal did.
    #[derive(Encode, Decode)]
    #[cbor(index_only)]
    AccessAction {
        /// Read TLP:RED content.
        #[n(0)]
        Read = "read",
        /// Submitted an object that this hub published.
        #[n(1)]
        Published = "published",
        /// Requested all or part of an attachment's content.
        #[n(2)]
        Downloaded = "downloaded",
    }
}

/// An entry of the access log, which is the part of the activity record that auditors may read. Releases up to 0.4.0
/// stored it in this form.
#[derive(Debug, Serialize, Deserialize)]
pub struct AccessRecord {
    /// Name of an [`AccessAction`]; a string, because other versions may write others.
    #[serde(rename = "act")]
    pub action: String,
    /// Hyphenated UUID of the object.
    pub object: String,
    /// Pseudonym of the account, or `uid:` and a Unix user id.
    pub account: String,
    /// POSIX seconds.
    pub at: u64,
}

impl AccessRecord {
    /// The digest that identifies the object to auditors. UUIDs cannot be guessed, so an unkeyed digest reveals nothing.
    pub fn object_digest(&self) -> String {
        Self::digest_object(&self.object)
    }

    /// [`Self::object_digest`] for a hyphenated UUID.
    pub fn digest_object(uuid: &str) -> String {
        let digest = domain::AT_REST.digest(&[b"access log", uuid.as_bytes()]);
        HEXLOWER.encode(digest.get(..DIGEST_BYTES).unwrap_or_default())
    }
}

/// The author of one request, and what is recorded about that request so far.
pub struct Requester {
    /// Who sent it.
    pub actor: Actor,
    /// The method and the route's pattern. Never the path, which can hold a search term.
    pub route: String,
    pub(super) has_order: AtomicBool,
    pub(super) first_written: OnceLock<ObjectUuid>,
    /// Reads that wait until the response is known to have content; `None` if reads do not wait.
    deferred_reads: Mutex<Option<Vec<ActivityRecord>>>,
}

impl Requester {
    /// Describes a request.
    pub fn new(actor: Actor, route: String) -> Arc<Self> {
        Arc::new(Self {
            actor,
            route,
            has_order: AtomicBool::new(false),
            first_written: OnceLock::new(),
            deferred_reads: Mutex::new(None),
        })
    }

    /// The author of the current request; `None` in background work.
    pub fn current() -> Option<Arc<Self>> {
        cresset_tasks::current_context()
    }

    /// Runs the request's handler, so that what it does is attributed to this requester.
    pub async fn run<F: Future>(self: &Arc<Self>, handler: F) -> F::Output {
        cresset_tasks::with_context(self.clone(), handler).await
    }

    /// Whether the handler has recorded an order.
    pub fn has_order(&self) -> bool {
        self.has_order.load(Ordering::Relaxed)
    }

    /// The first object that the handler has written or withdrawn.
    pub fn first_written(&self) -> Option<ObjectUuid> {
        self.first_written.get().copied()
    }

    /// Keeps the records of reads back until [`Self::take_deferred_reads`].
    pub fn defer_reads(&self) {
        *self.deferred_reads.lock() = Some(Vec::new());
    }

    /// Returns the reads so far. Later ones, as of a streamed response, are recorded at once.
    pub fn take_deferred_reads(&self) -> Vec<ActivityRecord> {
        self.deferred_reads.lock().take().unwrap_or_default()
    }

    /// Keeps a record back, or returns it if it has to be recorded now.
    pub(crate) fn defer_or_return(&self, record: ActivityRecord) -> Option<ActivityRecord> {
        match self.deferred_reads.lock().as_mut() {
            Some(deferred) if deferred.len() < DEFERRED_MAX => {
                deferred.push(record);
                None
            }
            _ => Some(record),
        }
    }
}
