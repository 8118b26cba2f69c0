//! One object, with its matches against one account's registered assets.

use cresset_analysis::exploited::VulnerabilityCatalogue;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_interop::observable::CveId;
use cresset_interop::short_name;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::reason::AssetMatchReason;
use crate::service::{ConcernService, ObjectViewCache, Reasons};

/// The metadata of an object, limited to what the reader may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ConcernObject)]
pub struct ObjectHead {
    /// Its UUID.
    pub uuid: String,
    /// Its version.
    pub version: u64,
    /// Its title; empty if the reader may not see one.
    pub title: String,
    /// Its format, for example `csaf`.
    pub format: String,
    /// The strictest label of the visible parts.
    pub tlp: String,
    /// Country and domain of the hub that published it, unless policy withholds them.
    pub from: Option<String>,
    /// When this hub stored it, in POSIX seconds.
    pub stored: u64,
}

/// An object that concerns an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Concern)]
pub struct ConcernItem {
    /// The object.
    pub object: ObjectHead,
    /// Why the object concerns the account. Never empty.
    pub reasons: Vec<AssetMatchReason>,
    /// For operators: whether the account itself may read all, some or none of `reasons`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readable: Option<ReasonVisibility>,
}

/// How many of an object's asset matches (reasons) policy lets the concerned account read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ConcernReadable)]
pub enum ReasonVisibility {
    /// The account may read every match.
    All,
    /// The account may read only some matches, or only some of their details.
    Part,
    /// The account may read no match, so it is not notified.
    Nothing,
}

impl ReasonVisibility {
    pub(crate) fn from_reasons(all: &Reasons, own: &Reasons) -> Self {
        match own.is_empty() {
            true => Self::Nothing,
            false if own == all => Self::All,
            false => Self::Part,
        }
    }

    /// The value for the `may_read` column.
    pub const fn as_csv_value(self) -> &'static str {
        match self {
            Self::All => "yes",
            Self::Part => "partly",
            Self::Nothing => "no",
        }
    }
}

impl ObjectHead {
    /// Parses the TLP label. An invalid label is treated as TLP:RED.
    pub fn parse_tlp_or_red(&self) -> Tlp {
        Tlp::ALL.into_iter().find(|tlp| tlp.label() == self.tlp).unwrap_or(Tlp::Red)
    }
}

impl ConcernService {
    /// Matches an object's current version against an account's assets. `reader` is the account's own or an operator's.
    pub fn match_object(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        handle: &ObjectHandle,
    ) -> Result<Option<ConcernItem>, StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(None) };
        let products = self.load_exploited_products()?;
        let mut views = ObjectViewCache::new(&self.access, &products, handle, true);
        let reasons = views.match_assets(reader.principal(), reader.output(), assets)?;
        if reasons.is_empty() {
            return Ok(None);
        }

        let Some(object) = self.read_object_metadata(reader, handle)? else { return Ok(None) };
        let readable = match reader.principal().account == account.id {
            true => None,
            false => Some(ReasonVisibility::from_reasons(&reasons, &views.find_matches_visible_to_account(account)?)),
        };
        let catalogue = self.exploited.load_catalogue()?;
        Ok(Some(ConcernItem { object, reasons: copy_with_exploited_flags(&reasons, &catalogue), readable }))
    }

    /// Returns the object's metadata, or `None` if it is hidden or entirely TLP:RED.
    pub(crate) fn read_object_metadata(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<Option<ObjectHead>, StoreError> {
        let Some(grant) = reader.resolve_visibility(handle)?.grant() else { return Ok(None) };
        Ok(Some(ObjectHead {
            uuid: handle.object.uuid.hyphenated(),
            version: handle.object.version.0,
            title: reader.describe_and_log_red_read(handle, &grant)?.title.unwrap_or_default().to_owned(),
            format: short_name(handle.media_type().unwrap_or_default()).to_owned(),
            tlp: grant.strictest_tlp().label().to_owned(),
            from: if grant.is_anonymous() { None } else { self.hub.hub_display_name(&handle.origin) },
            stored: handle.stored.0,
        }))
    }
}

/// Copies `reasons` and sets each vulnerability's `exploited` flag from the catalogue.
pub(crate) fn copy_with_exploited_flags(
    reasons: &Reasons,
    catalogue: &VulnerabilityCatalogue,
) -> Vec<AssetMatchReason> {
    let mut reasons: Vec<AssetMatchReason> = reasons.iter().map(|reason| AssetMatchReason::clone(reason)).collect();
    for vulnerability in reasons.iter_mut().flat_map(|reason| &mut reason.vulnerabilities) {
        let is_listed = CveId::read(&vulnerability.id).map(|cve| catalogue.lookup(&cve).vulnerability().is_some());
        vulnerability.exploited = is_listed.filter(|is_listed| *is_listed || catalogue.has_complete_list());
    }
    reasons
}
