//! The string values by which policies refer to enum variants.

use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Pap, Tlp};

use crate::input::{Anchoring, CarrierScope, ClientKind, ExportSurface, Lane, PersonalData, Sector};

/// An enumeration that policies compare with text.
pub(crate) trait PolicyEnum: Copy + 'static {
    /// Every word, in the order of the enumeration.
    const WORDS: &'static [&'static str];

    fn word(self) -> &'static str;

    fn from_word(word: &str) -> Option<Self>;
}

macro_rules! words {
    ($($kind:ident { $($variant:ident $word:literal)* })*) => {$(
        impl PolicyEnum for $kind {
            const WORDS: &'static [&'static str] = &[$($word),*];

            fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }

            fn from_word(word: &str) -> Option<Self> {
                match word {
                    $($word => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    )*};
}

words! {
    Tlp { Clear "CLEAR" Green "GREEN" Amber "AMBER" AmberStrict "AMBER+STRICT" Red "RED" }
    Pap { Clear "CLEAR" Green "GREEN" Amber "AMBER" Red "RED" }
    IdentifierRole { Attacker "attacker" Unknown "unknown" Bystander "bystander" Victim "victim" }
    HeldReason {
        UnknownRole "unknown-role" UnknownLabel "unknown-label" LookAlikeLabel "look-alike-label" Classified "classified"
    }
    HubStatus { Active "active" Suspended "suspended" Removed "removed" Left "left" }
    PqCustody { Token "token" Software "software" }
    CarrierScope { Nobody "nobody" Eea "eea" All "all" }
    ClientKind {
        Organisation "organisation" Person "person" Constituent "constituent" Anyone "anyone" Auditor "auditor"
    }
    Lane { Normal "normal" Urgent "urgent" }
    ObjectKind { Intelligence "intelligence" Telemetry "telemetry" VictimNotification "victim-notification" }
    Anchoring { Pending "pending" Signed "signed" Any "any" Majority "majority" Full "full" }
    ExportSurface {
        BlockList "block-list" IdsRules "ids-rules" Enrichment "enrichment" Csv "csv" Feed "feed"
        Misp "misp" Taxii "taxii" Csaf "csaf" Intelmq "intelmq"
        Assistant "assistant" Notify "notify" MispServers "misp-servers" Matching "matching" Bridges "bridges"
    }
    PersonalData {
        EmailAddress "email-address" IpAddress "ip-address" Telephone "telephone" Name "name" Account "account"
        Payment "payment" IdentityDocument "identity-document"
    }
    CoarserForm {
        Network "network" AutonomousSystem "as" Country "country" MailDomain "mail-domain" Hour "hour" Day "day"
        Pseudonym "pseudonym"
    }
}

impl PolicyEnum for Sector {
    const WORDS: &'static [&'static str] = Self::NAMES;

    fn word(self) -> &'static str {
        self.name()
    }

    fn from_word(word: &str) -> Option<Self> {
        Self::from_name(word)
    }
}
