//! Reasons why an object concerns an organisation: its matches with registered networks, domains and products.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum number of vulnerabilities named in a summary.
const NAMED_MAX: usize = 5;

/// One match between an object and an asset.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[schema(as = ConcernReason)]
pub struct AssetMatchReason {
    /// The registered network, domain or product.
    pub asset: String,
    /// The status that the object reports for the asset.
    pub status: AssetMatchStatus,
    /// The value or product, as the object names it.
    pub value: String,
    /// The kind of event or indicator, or why a match is uncertain.
    pub detail: String,
    /// When the event happened, as its source wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// Whether it is part of an exercise.
    pub exercise: bool,
    /// The vulnerabilities of the product.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vulnerabilities: Vec<Vulnerability>,
    /// The advisory's remediations for those vulnerabilities.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fixes: Vec<AdvisoryFix>,
}

/// The status that an object reports for an asset, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ConcernStatus)]
pub enum AssetMatchStatus {
    /// The asset is compromised, vulnerable or under attack.
    Victim,
    /// The asset is listed as an indicator, for example as the source of an attack.
    Listed,
    /// The product is affected.
    Affected,
    /// The vendor does not know yet whether the product is affected.
    UnderInvestigation,
    /// The product may be affected. A person must check.
    Uncertain,
}

/// A vulnerability in an advisory.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[schema(as = ConcernVulnerability)]
pub struct Vulnerability {
    /// Its CVE id, or else the vendor's id or title.
    pub id: String,
    /// Whether CISA or the EUVD lists it as exploited; `null` if the hub has no complete list, or if it has no CVE id.
    pub exploited: Option<bool>,
}

/// A remediation in an advisory.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[schema(as = ConcernFix)]
pub struct AdvisoryFix {
    /// As in CSAF, for example `vendor_fix` or `workaround`.
    pub category: String,
    /// What to do.
    pub details: String,
    /// Where to get the fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

impl AssetMatchStatus {
    /// The display name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Victim => "victim",
            Self::Listed => "listed",
            Self::Affected => "affected",
            Self::UnderInvestigation => "under investigation",
            Self::Uncertain => "uncertain",
        }
    }
}

impl Vulnerability {
    /// Whether it is known to be exploited.
    pub fn is_exploited(&self) -> bool {
        self.exploited == Some(true)
    }
}

impl AssetMatchReason {
    /// Whether any of its vulnerabilities is known to be exploited.
    pub fn is_exploited(&self) -> bool {
        self.vulnerabilities.iter().any(Vulnerability::is_exploited)
    }

    /// Lists the ids of all vulnerabilities.
    pub fn join_vulnerability_ids(&self) -> String {
        Vec::from_iter(self.vulnerabilities.iter().map(|vulnerability| vulnerability.id.as_str())).join(", ")
    }

    /// Lists the first few vulnerabilities, exploited ones first. Empty if there are none.
    pub fn summarise_vulnerabilities(&self) -> String {
        let mut all = Vec::from_iter(&self.vulnerabilities);
        all.sort_by_key(|entry| !entry.is_exploited());
        let name =
            |entry: &&Vulnerability| format!("{}{}", entry.id, if entry.is_exploited() { " (exploited)" } else { "" });
        let named = all.iter().take(NAMED_MAX).map(name).collect::<Vec<_>>().join(", ");
        match all.len().saturating_sub(NAMED_MAX) {
            0 => named,
            more => format!("{named} and {more} more"),
        }
    }
}

impl Display for AssetMatchReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let status = match self.status {
            AssetMatchStatus::Victim => "is reported as a victim",
            AssetMatchStatus::Listed => "is listed as an indicator",
            AssetMatchStatus::Affected => "is affected",
            AssetMatchStatus::UnderInvestigation => "is under investigation",
            AssetMatchStatus::Uncertain => "may be affected",
        };
        let exercise = if self.exercise { "EXERCISE: " } else { "" };
        write!(f, "{exercise}{} {status}", self.value)?;
        let vulnerabilities = self.summarise_vulnerabilities();
        let facts = [vulnerabilities.as_str(), self.detail.as_str(), self.time.as_deref().unwrap_or_default()];
        let facts: Vec<&str> = facts.into_iter().filter(|fact| !fact.is_empty()).collect();
        if !facts.is_empty() {
            write!(f, ": {}", facts.join("; "))?;
        }
        write!(f, " (registered: {})", self.asset)
    }
}

impl Display for AdvisoryFix {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.category.replace('_', " "), self.details)?;
        self.url.as_ref().map_or(Ok(()), |url| write!(f, " {url}"))
    }
}
