//! Paginated lists of the objects behind a count in the report.

use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::{Class, class_name};
use cresset_interop::alert::tlp_label;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

use crate::activity::object_stats::ObjectStats;
use crate::activity::{ActivitySnapshot, HubCountries};
use crate::selection::ActivitySelection;

/// Objects on a page.
pub const PAGE_SIZE: usize = 50;

/// A page of selected objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportObjectPage {
    /// The number of objects on all pages.
    pub total: usize,
    /// The number of detection indicators on all pages.
    pub indicators: u64,
    /// The page number, starting at 1.
    pub page: usize,
    /// The number of pages, at least 1.
    pub pages: usize,
    /// Newest first.
    pub objects: Vec<ListedObject>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedObject {
    /// The hyphenated UUID.
    pub uuid: String,
    /// `None` if the title is missing or withheld, or if the object was withdrawn for a reason other than an error.
    pub title: Option<String>,
    /// The strictest TLP label of the visible units.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// The country of the sharing hub, or `None` if it is anonymous.
    pub country: Option<String>,
    /// The origin if imported from another consortium, such as `FI in north`. `country` is then the importing hub's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The name of its format.
    pub format: String,
    /// When it arrived, or was withdrawn, in POSIX seconds.
    pub time: u64,
    /// The author's date, or else the time of arrival.
    pub reported: u64,
    /// The number of detection indicators.
    pub indicators: u32,
    /// The category of the reason for withdrawal, if the object was withdrawn.
    pub withdrawal: Option<String>,
}

impl ReportObjectPage {
    /// Builds one page. Pages start at 1, and pages beyond the last are empty. Blocking.
    pub fn load(
        context: &GatewayContext,
        reader: &Reader<'_>,
        snapshot: &ActivitySnapshot,
        selection: &ActivitySelection,
        page: usize,
    ) -> Result<Self, ServiceError> {
        let countries = HubCountries::from_roster(&context.hub);
        let page = page.max(1);
        let mut listing = Self { total: 0, indicators: 0, page, pages: 1, objects: Vec::new() };

        for (stats, indicators) in selection.find_matching_objects(snapshot, &countries, context.hub.now().0) {
            if listing.total / PAGE_SIZE + 1 == page {
                let country = countries.get(stats.source.hub).map(str::to_owned);
                let object = ListedObject::load(context, reader, stats)?;
                listing.objects.extend(object.map(|object| ListedObject { country, indicators, ..object }));
            }
            listing.total += 1;
            listing.indicators += u64::from(indicators);
        }

        Ok(Self { pages: listing.total.div_ceil(PAGE_SIZE).max(1), ..listing })
    }
}

impl ListedObject {
    /// `None` if it was hidden, withdrawn or destroyed since it was counted.
    fn load(context: &GatewayContext, reader: &Reader<'_>, stats: &ObjectStats) -> Result<Option<Self>, ServiceError> {
        let newest = reader.list_version_handles(&stats.uuid)?.pop();
        let Some(handle) = newest.filter(|version| version.is_withdrawn == stats.withdrawn.is_some()) else {
            return Ok(None);
        };
        let Some(grant) = reader.decide_grant_uncached(&handle)? else { return Ok(None) };

        let class = if handle.is_withdrawn { context.withdrawals.latest_withdrawal_class(&stats.uuid)? } else { None };
        let has_title = !handle.is_withdrawn || class == Some(Class::Error);
        let title =
            reader.describe_and_log_red_read(&handle, &grant)?.title.filter(|title| has_title && !title.is_empty());
        Ok(Some(Self {
            uuid: stats.uuid.hyphenated(),
            title: title.map(str::to_owned),
            tlp: grant.strictest_tlp(),
            country: None,
            imported_from: if stats.source.hub.is_some() {
                reader.describe_import_origin(&handle, &grant)?
            } else {
                None
            },
            format: stats.format.to_owned(),
            time: stats.withdrawn.unwrap_or(stats.time).0,
            reported: stats.reported.0,
            indicators: 0,
            withdrawal: class.map(|class| class_name(class).to_owned()),
        }))
    }
}
