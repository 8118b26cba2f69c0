//! Reasons why an object concerns an organisation: its matches with registered networks, domains and products.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use cresset_messages::Locale;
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
        self.list_first_vulnerabilities(&Locale::default())
    }

    /// Whether it is about one of the organisation's hosts, as opposed to a product.
    pub(crate) fn is_about_host(&self) -> bool {
        self.status <= AssetMatchStatus::Listed
    }

    /// The match in one line. It contains untrusted text.
    pub fn describe(&self, locale: &Locale) -> String {
        let status = match self.status {
            AssetMatchStatus::Victim => "reason-victim",
            AssetMatchStatus::Listed => "reason-listed",
            AssetMatchStatus::Affected => "reason-affected",
            AssetMatchStatus::UnderInvestigation => "reason-under-investigation",
            AssetMatchStatus::Uncertain => "reason-uncertain",
        };
        let mut text = locale.message(status).with("value", &self.value).to_string();
        if self.exercise {
            text = locale.label(locale.text("exercise"), text);
        }

        let time = self.time.as_deref().map_or_default(|time| locale.format_stated_time(time));
        let mut facts = vec![self.list_first_vulnerabilities(locale), locale.translate("doubt-", &self.detail), time];
        facts.retain(|fact| !fact.is_empty());
        if !facts.is_empty() {
            text = locale.label(text, facts.join("; "));
        }
        locale.message("reason-registered").with("text", text).with("asset", &self.asset).to_string()
    }

    fn list_first_vulnerabilities(&self, locale: &Locale) -> String {
        let mut all = Vec::from_iter(&self.vulnerabilities);
        all.sort_by_key(|entry| !entry.is_exploited());
        let name = |entry: &&Vulnerability| match entry.is_exploited() {
            true => locale.message("reason-exploited").with("id", &entry.id).to_string(),
            false => entry.id.clone(),
        };
        let named = all.iter().take(NAMED_MAX).map(name).collect::<Vec<_>>().join(", ");
        match all.len().saturating_sub(NAMED_MAX) {
            0 => named,
            more => format!("{named} {}", locale.message("and-more").with_count(more)),
        }
    }
}

/// Says what to do about some matches, the most pressing step first.
pub(crate) fn list_actions<'r>(
    reasons: impl IntoIterator<Item = &'r AssetMatchReason>,
    locale: &Locale,
) -> Vec<String> {
    let statuses = BTreeSet::from_iter(reasons.into_iter().map(|reason| reason.status));
    let mut ids = Vec::from_iter(statuses.into_iter().map(|status| match status {
        AssetMatchStatus::Victim => "action-victim",
        AssetMatchStatus::Listed => "action-listed",
        AssetMatchStatus::Affected => "action-affected",
        AssetMatchStatus::UnderInvestigation | AssetMatchStatus::Uncertain => "action-uncertain",
    }));
    ids.dedup();
    ids.into_iter().map(|id| locale.text(id)).collect()
}

impl AdvisoryFix {
    /// The remediation in one text. It is untrusted.
    pub fn describe(&self, locale: &Locale) -> String {
        let text = locale.label(locale.term("fix", &self.category), &self.details);
        match &self.url {
            Some(url) => format!("{text} {url}"),
            None => text,
        }
    }
}

impl Display for AssetMatchReason {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&Locale::default()))
    }
}

impl Display for AdvisoryFix {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&Locale::default()))
    }
}
