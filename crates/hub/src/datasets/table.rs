//! Declares each dataset's name, key prefix, personal data, and restore and standby behaviour. Keys are stored, so never change
//! one.

use super::declaration::DatasetDeclaration;
use super::declaration::PersonalDataHandling::{Absent, ErasedByFeature, NotSearched, RowsDeleted, RowsReported};
use super::declaration::RestoreBehaviour::{Rebuilt, Replayed, RolledBack};
use super::declaration::StandbyAvailability::{Local, Shared};

macro_rules! datasets {
    ($($variant:ident = $name:literal at $key:literal: $personal_data:expr, $restore:expr, $standby:expr;)*) => {
        /// One kind of data that a feature keeps.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Dataset { $(#[doc = concat!("Holds ", $name, ".")] $variant),* }

        impl Dataset {
            /// Every dataset.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Where it is, and how the hub treats it.
            pub const fn declaration(self) -> DatasetDeclaration {
                match self {
                    $(Self::$variant => DatasetDeclaration {
                        name: $name, key: $key, personal_data: $personal_data, restore: $restore, standby: $standby,
                    }),*
                }
            }
        }
    };
}

datasets! {
    Accounts = "accounts" at "":
        NotSearched("see `cresset account list`"), Replayed, Shared;
    Activity = "the activity record" at "":
        NotSearched("it has the addresses of clients; see `cresset account activity`"),
        RolledBack("what was recorded after the backup remains only in a SIEM that it was streamed to"),
        Shared;
    ActivityStreams = "positions of streams of the activity record" at "activity-streams/":
        Absent("holds only numbers and the configured servers"), Rebuilt, Shared;
    AlertDeliveries = "deliveries of early warnings" at "alerts/delivery/":
        Absent("holds only UUIDs, channels and times"), Rebuilt, Shared;
    AlertSenders = "senders of alerts" at "alerts/sender/":
        Absent("holds only UUIDs and account ids"), Rebuilt, Shared;
    AttachmentBackups = "backup directories of attachments" at "attachments/backups/":
        Absent("holds only paths of directories"), Replayed, Shared;
    AttachmentContent = "the content of attachments" at "":
        NotSearched("withdraw an attachment to destroy it"),
        RolledBack("if the attachment directory was lost, add the files uploaded since the backup again"),
        Local("its directory must be shared between the machines");
    AttachmentOrphans = "attachments without a manifest" at "attachments/orphans/":
        Absent("holds only UUIDs and times"), Rebuilt, Shared;
    AttachmentUploads = "uploads of attachments" at "attachment-uploads":
        NotSearched("each is deleted a day after its last part"), Rebuilt, Shared;
    BenignEntries = "benign values" at "benign/entries":
        ErasedByFeature, Replayed, Shared;
    BenignLists = "imported warning lists" at "benign/list/":
        NotSearched("search their files, and import a corrected one"), Replayed, Shared;
    BlockListDecisions = "decisions on block lists" at "blocklist/":
        Absent("holds only hubs, UUIDs, times and limits"), Replayed, Shared;
    ClientCopies = "what polling clients were served" at "endings/":
        Absent("holds only ids, types, labels and times; an id that its producer derived from a value outlives an erasure for a while"),
        RolledBack("a client that polled after the backup may miss endings, and should replace its copy by a full read"),
        Shared;
    ConsoleDrafts = "drafts and pasted lists in the console" at "console-drafts/":
        ErasedByFeature, Rebuilt, Shared;
    ConsoleLinks = "the key of the console's links" at "console-links/":
        Absent("holds only a key"), Rebuilt, Shared;
    ConsolePlans = "plans in the console" at "":
        ErasedByFeature, Rebuilt, Local("they are in memory, and must be made again after a failover");
    ConsoleSessions = "console sessions" at "console/":
        Absent("holds only digests, account ids and times"), Rebuilt, Shared;
    ConsoleVisits = "visits to the console" at "console-visits/":
        Absent("holds only account ids and times"), Rebuilt, Shared;
    CsafKey = "the CSAF provider's key" at "csaf/provider/":
        Absent("holds only a key"), Replayed, Shared;
    CsafSources = "polling positions of CSAF sources" at "csaf/source/":
        Absent("holds only identifiers, URLs and revisions of advisories"), Rebuilt, Shared;
    Exploited = "lists of exploited vulnerabilities" at "exploited/":
        RowsReported("import a corrected list"), RolledBack("repeat imports made since the backup"), Shared;
    IntelMqConsumers = "positions of IntelMQ collectors" at "intelmq/consumer/":
        Absent("holds only account ids, names of bots and positions"), Rebuilt, Shared;
    IntelMqSpool = "unreleased IntelMQ events" at "intelmq":
        ErasedByFeature, RolledBack("resend the events received since the backup"), Shared;
    LakeAccounts = "accounts for data lake exports" at "lake-account/":
        RowsReported("the value is the name of the account that a data lake is exported for"), Rebuilt, Shared;
    LakePositions = "progress of data lake exports" at "lake/":
        Absent("positions"), Rebuilt, Shared;
    MatchingAccounts = "accounts for private matching" at "matching/account/":
        RowsReported("the value is the name of an account in `[matching]`"), Rebuilt, Shared;
    MatchingRecords = "records of private matching" at "matching/":
        RowsReported("the records name who made or decided a query, and are kept until they expire"),
        RolledBack("queries that this hub made after the backup are lost"),
        Shared;
    MatchingSecrets = "values asked in private matching" at "matching":
        ErasedByFeature, Rebuilt, Shared;
    MispArrivals = "arrival times of MISP events" at "misp-arrivals/":
        Absent("holds only UUIDs, account ids, digests and times"), Rebuilt, Shared;
    MispConnectors = "the state of MISP connectors" at "misp/":
        ErasedByFeature, Rebuilt, Shared;
    MispContributions = "MISP drafts" at "":
        ErasedByFeature, RolledBack("resend the drafts received since the backup"), Shared;
    MispIds = "numeric MISP ids" at "":
        Absent("holds only UUIDs and numbers"), Rebuilt, Shared;
    MispLocalTags = "local MISP tags" at "":
        ErasedByFeature, RolledBack("repeat the tag changes made since the backup"), Shared;
    MispOutlines = "elements given to MISP servers" at "outlines/":
        Absent("holds only UUIDs, account ids and times"), Rebuilt, Shared;
    MispPulls = "pulls of MISP servers" at "pulled/":
        Absent("holds only UUIDs, account ids and versions"),
        RolledBack("`cresset subject find` omits servers that pulled an event after the backup"),
        Shared;
    MispTimestamps = "timestamps served to MISP clients" at "served/":
        Absent("holds only UUIDs, account ids, digests and times"), Rebuilt, Shared;
    Notifications = "notifications" at "notify/":
        RowsReported("the value is the recipient of a queued message, and is deleted after delivery"),
        RolledBack("notifications sent after the backup may be sent a second time"),
        Shared;
    Proposals = "the officers' open proposals" at "proposals/":
        RowsReported("the value is in a signed request, decision or roster proposal that every hub carries"), Rebuilt, Shared;
    Reference = "catalogues of actors, malware and techniques, and operators' aliases" at "reference/":
        RowsReported("import a corrected catalogue, or use `cresset reference alias reset`"),
        RolledBack("repeat the imports and the changes of aliases made since the backup"),
        Shared;
    ReportDraft = "the draft of the situation report" at "report-draft/":
        ErasedByFeature, RolledBack("repeat the changes made since the backup"), Shared;
    SavedSearches = "saved searches" at "saved-searches/":
        ErasedByFeature, RolledBack("people must repeat the changes that they made since the backup"), Shared;
    SiemLedgers = "the state of SIEM streams" at "siem/":
        Absent("holds only UUIDs, counts, positions and the configured account"), Rebuilt, Shared;
    Submissions = "contributions that wait for an operator" at "submissions":
        ErasedByFeature, RolledBack("resend the contributions received since the backup"), Shared;
    Subscriptions = "subscriptions changed in the console" at "subscriptions/":
        ErasedByFeature, Replayed, Shared;
    TaxiiContents = "fingerprints of TAXII documents" at "taxii/contents/":
        Absent("holds only UUIDs and digests"), Rebuilt, Shared;
    TaxiiOwners = "owners of TAXII documents" at "taxii/owner/":
        Absent("holds only UUIDs and account ids"), Rebuilt, Shared;
    TaxiiSources = "the state of TAXII sources" at "taxii/source/":
        RowsReported("a stored rejection message quotes the value until newer rejections replace it"), Rebuilt, Shared;
    TaxiiStatuses = "TAXII status resources" at "taxii/status/":
        RowsDeleted, Rebuilt, Shared;
    TaxiiTimeline = "the order of TAXII objects" at "taxii/timeline/":
        Absent("holds only UUIDs and times"), Rebuilt, Shared;
    TransferExports = "ledgers of outgoing transfers" at "transfer/out/":
        Absent("holds only UUIDs, file numbers, positions and the configured account"), Replayed, Shared;
    TransferImports = "the state of incoming transfers" at "transfer-in/":
        RowsReported("the value is in a partner's roster, or in the recorded reason for skipping an object"),
        RolledBack("ask partners to resend what `cresset transfer status` lacks"),
        Shared;
    TransferKey = "the transfer key" at "transfer-key/":
        Absent("a key"), Replayed, Shared;
    TransferMembers = "suspensions of partners' hubs" at "transfer-members/":
        RowsReported("the value is in a suspension that a partner's officer has signed"), Replayed, Shared;
    WorkNotes = "owners and notes in the inbox" at "work/":
        ErasedByFeature, RolledBack("repeat the changes made since the backup"), Shared;
    WriterAddresses = "the writer's addresses" at "writer/":
        Absent("holds only addresses and credentials of listeners"), Rebuilt, Shared;
}
