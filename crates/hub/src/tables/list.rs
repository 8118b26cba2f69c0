//! Every table of the hub and of its features: where it is, what personal data it has, and what a restore does to it.
//!
//! Prefixes are stored, so never change one. Notes for operators are printed in the order of this list.

use cresset_provenance::catalog::EXTRACT_CURSORS;
use cresset_provenance::restored::OWN_LOG_LOST;

use self::Location::{Elsewhere, Feature, Hub, Local, Queue};
use self::PersonalData::{Absent, ErasedByFeature, NotSearched, OnlyIds, PartOf, RowsDeleted, RowsReported};
use self::Restore::{Expendable, InClientRecord, Journaled, Lost, Rebuilt, Redone, RolledBack};

/// Where a table is, and how the hub treats it.
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    /// What messages call it: the text after `as`, or else the variant's name.
    pub name: &'static str,
    pub location: Location,
    pub personal_data: PersonalData,
    pub restore: Restore,
}

/// Where a table is stored. Rows are encrypted if their prefix begins with `private/`, and then read as absent once the data
/// keys are lost. A prefix without a final slash is a single row, whose name is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// In rows under this prefix, which no feature can open.
    Hub(&'static str),
    /// In rows under this prefix.
    Feature(&'static str),
    /// In the queue of documents with this name.
    Queue(&'static str),
    /// In files or a column family of its own, which a standby has too.
    Elsewhere,
    /// On the writer's machine. A standby logs this advice.
    Local(&'static str),
}

/// How a table is searched for a data subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PersonalData {
    /// It holds only ids, digests, numbers, labels and times.
    OnlyIds,
    /// It has no personal data. The text says what it holds instead.
    Absent(&'static str),
    /// Its feature searches and erases it, as a `GatewayData`.
    ErasedByFeature,
    /// The hub searches its rows, and deletes those with the value.
    RowsDeleted,
    /// The hub searches its rows, and reports that the value stays, with this explanation.
    RowsReported(&'static str),
    /// It is not searched. Every search says so, with this advice.
    NotSearched(&'static str),

    /// The other table's declaration covers it.
    PartOf(Table),
}

/// What a restore does to the changes made after the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    /// The journal writes them back. Each change costs two more syncs, also in each backup directory, so this is for people's
    /// decisions and not for bulk data.
    Journaled,
    /// They say what clients were given, and the client record writes them back. So they can name versions that the hub lacks.
    InClientRecord,
    /// They are derived again from this source.
    Rebuilt(&'static str),
    /// They record progress. They are rolled back with the work, which is then done again.
    Redone,
    /// They are lost, and nobody needs to act.
    Expendable,
    /// They are lost, with this consequence, which is not printed.
    Lost(&'static str),
    /// They are lost. `cresset hub restore` prints this consequence.
    RolledBack(&'static str),
}

macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident $(as $name:literal)?: $location:expr, $personal_data:expr, $restore:expr;)*) => {
        /// One kind of stored data, other than objects and logs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Table { $($(#[$doc])* $table),* }

        impl Table {
            pub const ALL: &'static [Self] = &[$(Self::$table),*];

            pub const fn declaration(self) -> &'static Declaration {
                match self {
                    $(Self::$table => &const { Declaration {
                        name: [$($name,)? stringify!($table)][0],
                        location: $location, personal_data: $personal_data, restore: $restore,
                    } }),*
                }
            }
        }
    };
}

tables! {
    Accounts as "accounts": Elsewhere, NotSearched("see `cresset account list`"), Journaled;
    Activity as "the activity record":
        Hub("private/activity/record/"),
        NotSearched("it has the addresses of clients; see `cresset account activity`"),
        RolledBack("what was recorded after the backup remains only in a SIEM that it was streamed to");
    ActivityIndexes: Hub("activity/index/"), PartOf(Table::Activity), Redone;
    ActivityKeyOwners: Hub("private/activity/key/"), PartOf(Table::Activity), Expendable;
    /// A copy of each account's newest accepted use, and of its newest refused one.
    ActivityLastUses: Hub("private/activity/last-use/"), PartOf(Table::Activity), Expendable;
    ActivitySealedEnd: Hub("activity/sealed-end"), OnlyIds, Redone;
    /// The time of each seal, by the end of its range.
    ActivitySeals: Hub("activity/seal/"), OnlyIds, Redone;
    ActivityStreams: Feature("activity-streams/"), Absent("holds only numbers and the configured servers"), Redone;
    AlertDeliveries: Feature("private/alerts/delivery/"), OnlyIds, Expendable;
    AlertSenders: Feature("alerts/sender/"), OnlyIds, Expendable;
    AttachmentBackups: Feature("attachments/backups/"), Absent("holds only paths of directories"), Journaled;
    AttachmentContent as "the content of attachments":
        Local("its directory must be shared between the machines"),
        NotSearched("withdraw an attachment to destroy it"),
        RolledBack("if the attachment directory was lost, add the files uploaded since the backup again");
    AttachmentOrphans: Feature("attachments/orphans/"), OnlyIds, Rebuilt("the attachment directory");
    AttachmentUploads as "uploads of attachments":
        Queue("attachment-uploads"), NotSearched("each is deleted a day after its last part"), Expendable;
    BenignEntries as "benign values": Hub("benign/entries"), ErasedByFeature, Journaled;
    BenignLists as "imported warning lists":
        Hub("benign/list/"), NotSearched("search their files, and import a corrected one"), Journaled;
    BenignRefusals: Hub("benign/entries-refused"), PartOf(Table::BenignEntries), Journaled;
    /// The digest of entries and refusals. A gateway process reads it after every commit of the writer.
    BenignRevision: Hub("benign/revision"), OnlyIds, Journaled;
    BlockListDecisions: Feature("blocklist/"), OnlyIds, Journaled;
    ClientCopies as "what polling clients were served":
        Feature("private/endings/"),
        Absent("holds only ids, types, labels and times; an id that its producer derived from a value outlives an erasure for a while"),
        InClientRecord;
    ClientRecordPosition: Hub("client-record/position"), OnlyIds, Redone;
    ConsoleDrafts as "drafts and pasted lists in the console":
        Feature("private/console-drafts/"), ErasedByFeature, Expendable;
    ConsoleLinks: Feature("private/console-links/"), Absent("holds only a key"), Expendable;
    ConsolePlans as "plans in the console":
        Local("they are in memory, and must be made again after a failover"), ErasedByFeature, Expendable;
    ConsoleSessions: Feature("console/"), OnlyIds, Expendable;
    ConsoleVisits: Feature("console-visits/"), OnlyIds, Expendable;
    CsafKey: Feature("private/csaf/provider/"), Absent("holds only a key"), Journaled;
    CsafLocations: Feature("private/csaf/source/"), Absent("holds only URLs and times"), Rebuilt("the next poll");
    CsafSources:
        Feature("csaf/source/"),
        Absent("holds only identifiers, URLs and revisions of advisories"),
        Rebuilt("the next poll");
    Exploited as "lists of exploited vulnerabilities":
        Feature("exploited/"),
        RowsReported("import a corrected list"),
        RolledBack("repeat imports made since the backup");
    IntelMqConsumers:
        Feature("intelmq/consumer/"), Absent("holds only account ids, names of bots and positions"), Redone;
    IntelMqSpool as "unreleased IntelMQ events":
        Queue("intelmq"), ErasedByFeature, RolledBack("resend the events received since the backup");
    LakeAccounts as "accounts for data lake exports":
        Feature("lake-account/"),
        RowsReported("the value is the name of the account that a data lake is exported for"),
        Rebuilt("the configuration");
    LakePositions: Feature("lake/"), OnlyIds, Redone;
    MatchingAccounts as "accounts for private matching":
        Feature("matching/account/"),
        RowsReported("the value is the name of an account in `[matching]`"),
        Rebuilt("the configuration");
    MatchingRecords as "records of private matching":
        Feature("private/matching/"),
        RowsReported("the records name who made or decided a query, and are kept until they expire"),
        RolledBack("queries that this hub made after the backup are lost");
    MatchingReceived: Feature("private/matching/received/"), PartOf(Table::MatchingRecords), Journaled;
    MatchingUsage: Feature("private/matching/usage/"), PartOf(Table::MatchingRecords), Journaled;
    MatchingSecrets as "values asked in private matching": Queue("matching"), ErasedByFeature, Expendable;
    MispArrivals: Feature("private/misp-arrivals/"), OnlyIds, InClientRecord;
    MispAttributeTimes: Feature("private/misp-arrivals/attributes/"), PartOf(Table::MispArrivals), InClientRecord;
    MispConnectors as "the state of MISP connectors":
        Feature("misp/"), ErasedByFeature, Rebuilt("the next synchronisation");
    MispConnectorDetails: Feature("private/misp/"), PartOf(Table::MispConnectors), Expendable;
    MispContributions as "MISP drafts":
        Elsewhere, ErasedByFeature, RolledBack("resend the drafts received since the backup");
    MispIds: Elsewhere, OnlyIds, Rebuilt("the UUIDs");
    MispLocalTags as "local MISP tags":
        Elsewhere, ErasedByFeature, RolledBack("repeat the tag changes made since the backup");
    MispOutlines: Feature("outlines/"), OnlyIds, InClientRecord;
    MispPulls as "pulls of MISP servers": Feature("pulled/"), OnlyIds, InClientRecord;
    MispPushes: Feature("pushed/"), OnlyIds, InClientRecord;
    MispTimestamps: Feature("served/"), OnlyIds, InClientRecord;
    Notifications as "notifications":
        Feature("notify/"),
        RowsReported("the value is the recipient of a queued message, and is deleted after delivery"),
        RolledBack("notifications sent after the backup may be sent a second time");
    Proposals as "the officers' proposals that releases up to 0.5.0 carried":
        Feature("proposals/"), RowsDeleted, Expendable;
    Reference as "catalogues of actors, malware and techniques, and operators' aliases":
        Feature("reference/"),
        RowsReported("import a corrected catalogue, or use `cresset reference alias reset`"),
        RolledBack("repeat the imports and the changes of aliases made since the backup");
    ReportDraft as "the draft of the situation report":
        Feature("private/report-draft/"), ErasedByFeature, RolledBack("repeat the changes made since the backup");
    SavedSearches as "saved searches":
        Feature("private/saved-searches/"),
        ErasedByFeature,
        RolledBack("people must repeat the changes that they made since the backup");
    SiemLedgers:
        Feature("siem/"), Absent("holds only UUIDs, counts, positions and the configured account"), InClientRecord;
    Subscriptions as "subscriptions changed in the console":
        Feature("private/subscriptions/"), ErasedByFeature, Journaled;
    TaxiiContents: Feature("private/taxii/contents/"), OnlyIds, Expendable;
    TaxiiOwners: Feature("taxii/owner/"), OnlyIds, Expendable;
    TaxiiSources as "the state of TAXII sources":
        Feature("private/taxii/source/"),
        RowsReported("a stored rejection message quotes the value until newer rejections replace it"),
        Rebuilt("the next poll");
    TaxiiStatuses as "TAXII status resources": Feature("private/taxii/status/"), RowsDeleted, Expendable;
    TaxiiTimeline: Feature("taxii/timeline/"), OnlyIds, Rebuilt("the change feed");
    TransferExports:
        Feature("transfer/out/"),
        Absent("holds only UUIDs, file numbers, positions and the configured account"),
        Rebuilt("the log");
    TransferImports as "the state of incoming transfers":
        Feature("transfer-in/"),
        RowsReported("the value is in a partner's roster, or in the recorded reason for skipping an object"),
        RolledBack("ask partners to resend what `cresset transfer status` lacks");
    TransferKey: Feature("private/transfer-key/"), Absent("holds only a key"), Journaled;
    TransferMembers as "suspensions of partners' hubs":
        Feature("transfer-members/"),
        RowsReported("the value is in a suspension that a partner's officer has signed"),
        Journaled;
    WorkNotes as "owners and notes in the inbox":
        Feature("private/work/"), ErasedByFeature, RolledBack("repeat the changes made since the backup");
    WriterAddresses:
        Feature("private/writer/"),
        Absent("holds only addresses and credentials of listeners"),
        Rebuilt("the writer's next start");

    // The state of the hub and of its log.
    ConfirmedClock: Hub("clock/confirmed"), OnlyIds, Redone;
    ContactCards: Hub("contacts/sent"), OnlyIds, Redone;
    /// By digest. Their leaves do not carry them.
    DeliveredHeaders: Hub("outbox/delivered/"), OnlyIds, Expendable;
    EncryptionKeyPeriods: Hub("key-epoch/encryption/"), OnlyIds, Redone;
    ErasurePositions: Hub("own-log/erasures/"), OnlyIds, Redone;
    JournalRevisions: Hub("journal/"), Absent("holds only names of rows and files"), Rebuilt("the journal");
    /// Only on PostgreSQL, where it must survive a failover.
    LastBackup: Hub("last-backup"), OnlyIds, Expendable;
    LastSlot: Hub("pulse/last-slot"), OnlyIds, Redone;
    LeavingHoldsStated: Hub("leaving/stated"), OnlyIds, Redone;
    /// GENESIS records the first period.
    LogKeyPeriods: Hub("key-epoch/log/"), OnlyIds, Redone;
    LogLost: Hub(OWN_LOG_LOST), OnlyIds, Redone;
    /// Leaves of the own log whose envelopes have yet to be checked.
    LostEnvelopes: Hub("own-log/envelopes"), OnlyIds, Redone;
    /// The log only names them, and no other hub has them.
    NationalPolicies as "national policies":
        Hub("policy/national/"), RowsReported("auditors need every version to replay its decisions"), Journaled;
    OpeningBackups: Hub("own-log/backed-up/"), OnlyIds, Redone;
    /// Numbers are reused, because the journal keeps an entry for each deleted row.
    Openings:
        Hub("private/own-log/openings/"),
        Absent("holds only copies of the log's private records"),
        Journaled;
    /// It counts until the log has come back as far.
    PolicyAdopted: Hub("policy/adopted"), OnlyIds, Journaled;
    PolicyHistories: Hub("policy/history/"), OnlyIds, Rebuilt("the logs");
    QuarantineAnnounced: Hub("quarantine/announced"), OnlyIds, Redone;
    /// For each transition, the earliest storage time of the versions that it brought back.
    QuarantineReturns: Hub("quarantine/oldest/"), OnlyIds, Redone;
    /// The size that a log had when its unfinished recovery began.
    RecoveryStarts: Hub("own-log/recovery-start/"), OnlyIds, Redone;
    /// When all logs were first replicated past the start of a key's successor.
    ReplacedKeys: Hub("renewal/followed/"), OnlyIds, Redone;
    Secrets: Hub("private/file/"), Absent("holds only keys"), Rebuilt("their files, except on PostgreSQL");
    /// By ascending numbers.
    SlotEvents: Hub("slot-events/"), OnlyIds, Lost("an event that was not logged yet");
    Timestamps: Hub("timestamps/"), OnlyIds, Lost("checkpoints keep only their earlier and later stamps");

    // The catalog, and what is received.
    AdmissionPeriods: Hub("receive/period/"), OnlyIds, Journaled;
    Admissions: Hub("review-admitted/"), OnlyIds, Redone;
    AudienceExclusions: Hub("outside/"), OnlyIds, Rebuilt("the logs");
    AudienceMembers: Hub("lineage/members/"), OnlyIds, Rebuilt("the grants of keys");
    ExtractPositions: Hub(EXTRACT_CURSORS), OnlyIds, Redone;
    FollowerPositions: Hub("follower/"), OnlyIds, Redone;
    Imports: Hub("import/object/"), OnlyIds, Rebuilt("the proofs of origin in the log");
    /// Written once older documents are indexed too.
    LinkedSince: Hub("catalog/linked-since"), OnlyIds, Redone;
    LinkVariantsIndexed: Hub("catalog/link-variants"), OnlyIds, Redone;
    /// By hyphenated UUID: the organisation, and a version, which release 0.2.0 omitted.
    OwnershipClaims:
        Hub("submission-owner/"), OnlyIds, Lost("only the owners of released objects return, from the log");
    ReceivedHistory: Hub("history/received/"), OnlyIds, Redone;
    /// Withdrawn copies whose version the partner may send again.
    Reimportable: Hub("import/returnable/"), OnlyIds, Lost("a copy has the permission that it had at the backup");
    WaitingPatches: Hub("private/patches/"), OnlyIds, Rebuilt("the envelopes of other hubs");
    /// The UUID at which the pass continues. Raise the number whenever an unchanged object gets new terms or a new summary.
    WordIndexProgress: Hub("catalog/words-6"), OnlyIds, Redone;

    // Publishing and review.
    AssignedVersions: Hub("intake/version/"), OnlyIds, Rebuilt("the logs");
    /// Its replay shows that a restore undid a cancellation, so that the restored holds are stopped.
    CancelledHold: Hub("hold/last-cancelled"), OnlyIds, Journaled;
    HoldsMoved: Hub("hold/moved"), OnlyIds, Redone;
    SubmissionsMoved: Hub("submissions-moved"), OnlyIds, Redone;
    FalsePositives: Hub("private/false-positives/"), OnlyIds, Journaled;
    FeedColumns:
        Hub("intake/feed-columns/"),
        Absent("holds only the layout of lists"),
        Lost("the next edition is compared with earlier columns");
    /// Flags of the last edition's file. The row also marks the object as a feed.
    Feeds: Hub("intake/feed/"), OnlyIds, Rebuilt("the logs");
    /// They name the members of groups.
    HistoryJobs as "history for new members":
        Hub("private/history/job/"), RowsReported("the value names who approved it"), Redone;
    /// This hub sends these by itself.
    MissedUpdates: Hub("missed/"), OnlyIds, Rebuilt("the change feed");
    /// Only an operator may send these.
    MissedUpdatesUnsent: Hub("missed/unsent/"), OnlyIds, Rebuilt("the change feed");
    /// Written up to 0.5.0, and no longer read.
    OpenReviews: Hub("review-open/"), OnlyIds, Expendable;
    /// By hyphenated UUID: the terms of the last successor that a person has stopped.
    RejectedTerms: Hub("review-rejected-terms/"), OnlyIds, Journaled;
    ReviewAnswers: Hub("review-answers/"), OnlyIds, Lost("a later version is reviewed again");
    ReviewedMarkings: Hub("stix/marking/"), OnlyIds, Lost("the marking is reviewed again");
    ReviewedVersions: Hub("review-settled/"), OnlyIds, Lost("the version is reviewed again");
    SelfMarked: Hub("stix/self-marked/"), OnlyIds, Rebuilt("the document, when it is published again");
    UuidSecret: Hub("intake/secret"), Absent("holds only a key"), Rebuilt("the pseudonym key");

    // Derived objects.
    /// For each source, the versions that are derived from it.
    Dependents: Hub("lineage/dependents/"), OnlyIds, Rebuilt("the logs");
    DiscoveredDependents: Hub("lineage/discovered/"), OnlyIds, Rebuilt("the change feed");
    Sources: Hub("lineage/sources/"), OnlyIds, Rebuilt("the logs");
    /// The class of withdrawal to apply to what is derived from a fully or partly withdrawn version.
    WithdrawnSources: Hub("lineage/withdrawn/"), OnlyIds, Rebuilt("the logs");

    // Rebuilding after a restore.
    RebuildQueue: Hub("own-log/rebuild/"), OnlyIds, Redone;
    /// So that the work is repeated after a crash.
    RebuildsBegun: Hub("rebuilt/begun/"), OnlyIds, Redone;
    /// Later restrictions have yet to be applied to them. Sorted by object.
    RebuiltCopies: Hub("rebuilt/copy/"), OnlyIds, Redone;
    RebuiltInputs: Hub("rebuilt/input/"), OnlyIds, Redone;

    // What is served.
    Exclusions: Hub("serving/exclusions/"), OnlyIds, Rebuilt("the pages of facts");
    FactPages: Hub("serving/facts/"), OnlyIds, Journaled;
    /// A restore must roll it back.
    FactsApplied: Hub("serving/applied"), OnlyIds, Redone;

    // Superseded and expired versions.
    /// Views whose supersession, or own withdrawal, was read in the log.
    EndedViews: Hub("superseded/ended/"), OnlyIds, Rebuilt("the logs");
    /// Named by the time in 20 digits, a slash and the UUID.
    ExpirySchedule: Hub("retention/due/"), OnlyIds, Rebuilt("the change feed");
    PrunedEditionHolders: Hub("retention/holders/"), OnlyIds, Rebuilt("the logs");
    PrunedVersions: Hub("retention/pruned/"), OnlyIds, Journaled;
    ScopesDecided: Hub("superseded/decided/"), OnlyIds, Journaled;
    /// The scopes whose leaves are all in the log. A restore must roll these back.
    ScopesLogged: Hub("superseded/logged/"), OnlyIds, Redone;

    // Suppression and erasure.
    /// Own objects whose served version is less restricted than a rejected newer one.
    OutdatedObjects: Hub("suppression/outdated/"), OnlyIds, Lost("an object that was not withdrawn yet stays");
    /// Exists while a restored database may have values that were erased after its backup.
    RestoredValues: Hub("suppression/restored-values"), OnlyIds, Redone;
    StashedCopy: Hub("subject/rest"), Absent("is redacted, and has a data key of its own"), Redone;
    Suppressions: Hub("suppression/entry/"), OnlyIds, Rebuilt("its copy beside the fence");
    SuppressionsOfValues: Hub("suppression/entry/value/"), OnlyIds, Journaled;
    SuppressionsPending: Hub("suppression/pending/"), OnlyIds, Rebuilt("the logs");

    // Withdrawals.
    /// A restore must roll these back.
    AppliedRequests: Hub("withdrawal/applied/"), OnlyIds, Redone;
    /// Received copies that name a parent which this hub has not opened yet.
    AwaitingParents: Hub("withdrawal/cascade-early/"), OnlyIds, Rebuilt("the change feed");
    CascadePosition: Hub("withdrawal/cascade-feed"), OnlyIds, Redone;
    /// Withdrawn objects with unprocessed dependents. The name includes the class, so that a stronger one is not lost.
    CascadeQueue: Hub("withdrawal/cascade/"), OnlyIds, Rebuilt("the logs");
    /// Maps each possible withdrawal binding to its direct view and class.
    DirectBindings: Hub("withdrawal/binding/"), OnlyIds, Rebuilt("the change feed");
    DirectViewPosition: Hub("withdrawal/direct-feed"), OnlyIds, Redone;
    DirectViewsExpected: Hub("withdrawal/expected/"), OnlyIds, Redone;
    LegalHolds as "legal holds":
        Hub("private/legal-hold/"), RowsReported("place the hold again with another ground"), Journaled;
    /// The last logged ground of each copy under a legal hold.
    LoggedGrounds as "grounds for keeping withdrawn copies":
        Hub("private/withdrawal/kept/"), RowsReported("the owner of the object was told that ground"), Redone;
    /// Cases with data still to be destroyed.
    OpenCases: Hub("withdrawal/open/"), OnlyIds, Rebuilt("the pages of facts");
    PendingReceipts: Hub("withdrawal/pending/"), OnlyIds, Rebuilt("the logs");
    RecentWithdrawals: Hub("withdrawal/recent/"), OnlyIds, Rebuilt("the logs");
    StricterPosition: Hub("withdrawal/stricter-feed"), OnlyIds, Redone;
    UnconfirmedWithdrawals: Hub("withdrawal/unconfirmed/"), OnlyIds, Lost("which withdrawals waited for an operator");
    WithdrawalCases: Hub("withdrawal/case/"), OnlyIds, Rebuilt("the pages of facts");
    WithdrawalPositions: Hub("withdrawal/followed/"), OnlyIds, Redone;
    WithdrawalRecords as "withdrawals":
        Hub("private/withdrawal/recall/"), RowsReported("auditors rely on the reason"), Rebuilt("the logs");
    WithdrawalRequests as "orders to withdraw":
        Hub("private/withdrawal/order/"), RowsReported("auditors rely on the reason"), Journaled;

    // Written up to 0.5.0, and turned into exclusions once.
    DeliveredSuccessors: Hub("superseded/delivered/"), OnlyIds, Journaled;
    HiddenCopies: Hub("withdrawal/outdated/"), OnlyIds, Expendable;
    UnservedSuccessors: Hub("superseded/successor/"), OnlyIds, Expendable;

    // Markers of the one-time repairs.
    /// Its time tells what earlier releases stored.
    CascadeRewound: Hub("withdrawal/cascade-rewound"), OnlyIds, Redone;
    ExclusionsDerived: Hub("serving/derived"), OnlyIds, Redone;
    FalsePositivesBackfilled: Hub("sightings/values-backfilled"), OnlyIds, Redone;
    /// The size of each log when this hub first ran a release that sends missed versions.
    LogSizesAtUpgrade: Hub("resend/log-sizes"), OnlyIds, Redone;
    /// Releases up to 0.4.0 recovered without rebuilding, and left no sign of it.
    OwnLogsQueued: Hub("own-log/rebuild-backfilled"), OnlyIds, Redone;
    RefusalsRevisited: Hub("receive/refusals-revisited"), OnlyIds, Redone;
    SuppressionsBackfilled: Hub("suppression/backfilled"), OnlyIds, Redone;
}
