//! The declarations. Keys are in the stores of earlier releases, and must not change.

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
    AlertDeliveries = "deliveries of early warnings" at "alerts/delivery/":
        Absent("UUIDs, channels and times"), Rebuilt, Shared;
    AlertSenders = "senders of alerts" at "alerts/sender/":
        Absent("UUIDs and account ids"), Rebuilt, Shared;
    AttachmentBackups = "backup directories of attachments" at "attachments/backups/":
        Absent("paths of directories"), Rebuilt, Shared;
    AttachmentContent = "the content of attachments" at "":
        NotSearched("withdraw an attachment to destroy it"),
        RolledBack("add later files again if their directory was lost"),
        Local("its directory must be shared between the machines");
    AttachmentOrphans = "attachments without a manifest" at "attachments/orphans/":
        Absent("UUIDs and times"), Rebuilt, Shared;
    AttachmentUploads = "uploads of attachments" at "attachment-uploads":
        NotSearched("each is deleted a day after its last part"), Rebuilt, Shared;
    BenignEntries = "benign values" at "benign/entries":
        ErasedByFeature, Replayed, Shared;
    BenignLists = "imported warning lists" at "benign/list/":
        NotSearched("search their files, and import a corrected one"), Replayed, Shared;
    BlockListDecisions = "decisions on block lists" at "blocklist/":
        Absent("hubs, UUIDs, times and limits"), Replayed, Shared;
    ConsoleLinks = "the key of the console's links" at "console-links/":
        Absent("a key"), Rebuilt, Shared;
    ConsolePlans = "plans in the console" at "":
        ErasedByFeature, Rebuilt, Local("they are in memory, and must be made again after a failover");
    ConsoleSessions = "console sessions" at "console/":
        Absent("digests, account ids and times"),
        RolledBack("one that was ended later is valid again until it expires"),
        Shared;
    ConsoleVisits = "visits to the console" at "console-visits/":
        Absent("account ids and times"), Rebuilt, Shared;
    CsafKey = "the CSAF provider's key" at "csaf/provider/":
        Absent("a key"), Rebuilt, Shared;
    CsafSources = "positions of CSAF sources" at "csaf/source/":
        Absent("identifiers and revisions of advisories"), Rebuilt, Shared;
    Exploited = "lists of exploited vulnerabilities" at "exploited/":
        RowsReported("import a corrected list"), RolledBack("import later files again"), Shared;
    IntelMqConsumers = "positions of IntelMQ collectors" at "intelmq/consumer/":
        Absent("account ids, names of bots and positions"), Rebuilt, Shared;
    IntelMqSpool = "unreleased IntelMQ events" at "intelmq":
        ErasedByFeature, RolledBack("later ones must be sent again"), Shared;
    LakeAccounts = "accounts of lakes" at "lake-account/":
        RowsReported("it is the name of the account that a lake is exported for"), Rebuilt, Shared;
    LakePositions = "positions of lakes" at "lake/":
        Absent("positions"), Rebuilt, Shared;
    MatchingAccounts = "accounts for private matching" at "matching/account/":
        RowsReported("it is the name of an account in `[matching]`"), Rebuilt, Shared;
    MatchingRecords = "records of private matching" at "matching/":
        RowsReported("they say who asked or decided, and expire"),
        RolledBack("this hub's later queries are forgotten"),
        Shared;
    MatchingSecrets = "values asked in private matching" at "matching":
        ErasedByFeature, Rebuilt, Shared;
    MispConnectors = "the state of MISP connectors" at "misp/":
        ErasedByFeature, Rebuilt, Shared;
    MispContributions = "MISP drafts" at "":
        ErasedByFeature, RolledBack("later ones must be sent again"), Shared;
    MispIds = "numeric MISP ids" at "":
        Absent("UUIDs and numbers"), Rebuilt, Shared;
    MispLocalTags = "local MISP tags" at "":
        ErasedByFeature, RolledBack("repeat later changes"), Shared;
    MispOutlines = "elements given to MISP servers" at "outlines/":
        Absent("UUIDs, account ids and times"), Rebuilt, Shared;
    MispPulls = "pulls of MISP servers" at "pulled/":
        Absent("UUIDs, account ids and versions"),
        RolledBack("`cresset subject find` does not name later recipients"),
        Shared;
    MispTimestamps = "timestamps served to MISP clients" at "served/":
        Absent("UUIDs, account ids, digests and times"), Rebuilt, Shared;
    Notifications = "notifications" at "notify/":
        RowsReported("it is the recipient of a queued message, and is deleted after delivery"),
        RolledBack("later ones may be sent again"),
        Shared;
    SiemLedgers = "the state of SIEM streams" at "siem/":
        Absent("UUIDs, counts, positions and the configured account"), Rebuilt, Shared;
    Submissions = "contributions that wait for an operator" at "submissions":
        ErasedByFeature, RolledBack("later ones must be sent again"), Shared;
    Subscriptions = "subscriptions changed in the console" at "subscriptions/":
        ErasedByFeature, Replayed, Shared;
    TaxiiContents = "fingerprints of TAXII documents" at "taxii/contents/":
        Absent("UUIDs and digests"), Rebuilt, Shared;
    TaxiiOwners = "owners of TAXII documents" at "taxii/owner/":
        Absent("UUIDs and account ids"), Rebuilt, Shared;
    TaxiiSources = "the state of TAXII sources" at "taxii/source/":
        RowsReported("a rejection quotes it until newer ones replace that"), Rebuilt, Shared;
    TaxiiStatuses = "TAXII status resources" at "taxii/status/":
        RowsDeleted, Rebuilt, Shared;
    TaxiiTimeline = "the order of TAXII objects" at "taxii/timeline/":
        Absent("UUIDs and times"), Rebuilt, Shared;
    TransferExports = "ledgers of outgoing transfers" at "transfer/out/":
        Absent("UUIDs, file numbers, positions and the configured account"), Replayed, Shared;
    TransferImports = "the state of incoming transfers" at "transfer-in/":
        RowsReported("it is in a partner's roster, or in the cause of a skipped object"),
        RolledBack("ask partners to resend what `cresset transfer status` lacks"),
        Shared;
    TransferKey = "the transfer key" at "transfer-key/":
        Absent("a key"), RolledBack("if it was made later, partners need the new one"), Shared;
    TransferMembers = "suspensions of partners' hubs" at "transfer-members/":
        RowsReported("it is in a statement that a partner's officer has signed"), Replayed, Shared;
    WriterAddresses = "the writer's addresses" at "writer/":
        Absent("addresses and credentials of listeners"), Rebuilt, Shared;
}
