//! The overview: open warnings, then infections, then advisories, then exploited vulnerabilities.

use cresset_analysis::exploited::Day;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_messages::Locale;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde::Deserialize;

use super::card::{Card, sanitise_line};
use super::template::OwnPage;
use crate::candidates::Candidates;
use crate::exploited::{ExploitedConcern, ExploitedEntry};
use crate::feed::ConcernSelection;
use crate::item::ConcernItem;
use crate::news::NEWS_DAYS;
use crate::reason::AssetMatchReason;
use crate::service::ConcernService;

const ITEMS_PER_SECTION: usize = 20;

/// A section that has further pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PageSection {
    /// Objects that name one of the organisation's hosts, by arrival.
    Infections,
    /// Objects that name only its products, by their own date.
    Advisories,
}

impl ConcernService {
    /// Builds the first page or, with a `cursor`, a further page of `only` that section or of both.
    pub(crate) fn build_overview(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        only: Option<PageSection>,
        cursor: Option<String>,
    ) -> Result<OwnPage, ServiceError> {
        let mut page = OwnPage::new(self, account);
        page.assets = account.assets.iter().flat_map(|assets| assets.entries()).map(ToString::to_string).collect();
        page.is_start = only.is_none() && cursor.is_none();

        if page.is_start {
            let warnings = self.list_warnings(reader, account)?;
            let cards = warnings.iter().map(|warning| Card::from_warning(warning, &page.locale)).collect();
            page.add_section("page-warnings", cards, None);
            self.add_exploited(&mut page, account)?;
        }

        let candidates = self.find_candidates(reader, account, 0, u64::MAX)?;
        let selection = ConcernSelection { since: 0, cursor, limit: ITEMS_PER_SECTION };
        for section in [PageSection::Infections, PageSection::Advisories] {
            if only.is_none_or(|only| only == section) {
                self.add_objects(&mut page, reader, account, section, &candidates, &selection)?;
            }
        }

        if page.assets.is_empty() {
            page.remark = Some(page.locale.text("page-no-assets"));
        } else if page.sections.is_empty() && page.exploited.is_empty() && page.older_exploited.is_empty() {
            page.remark = Some(page.locale.text("page-nothing"));
        }
        Ok(page)
    }

    fn add_objects(
        &self,
        page: &mut OwnPage,
        reader: &Reader<'_>,
        account: &Account,
        section: PageSection,
        candidates: &Candidates,
        selection: &ConcernSelection,
    ) -> Result<(), ServiceError> {
        let ordered = order_candidates(reader, section, candidates)?;
        let is_in_section = |item: &ConcernItem| {
            item.reasons.iter().any(AssetMatchReason::is_about_host) == (section == PageSection::Infections)
        };
        let found = self.match_newest_candidates(reader, account, &ordered, selection, is_in_section)?;

        let mut cards = Vec::new();
        for ConcernItem { object, reasons, .. } in &found.items {
            let Ok(id) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
            let Some(handle) = reader.current_handle(&id)? else { continue };
            cards.push(Card::from_object(object, reasons, find_reported_time(reader, &handle)?, &page.locale));
        }

        let (heading, name) = match section {
            PageSection::Infections => ("page-infections", "infections"),
            PageSection::Advisories => ("page-advisories", "advisories"),
        };
        page.add_section(heading, cards, found.more.then(|| format!("section={name}&cursor={}", found.cursor)));
        Ok(())
    }

    fn add_exploited(&self, page: &mut OwnPage, account: &Account) -> Result<(), StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(()) };
        let products = self.load_exploited_products()?;
        let today = Day::from_unix_seconds(self.hub.now());
        let is_recent = |entry: &ExploitedEntry| today.days_since(entry.added) <= NEWS_DAYS;
        let recent = products.list_exploited_entries_for_assets(assets, is_recent);
        let older = products.list_exploited_entries_for_assets(assets, |entry| !is_recent(entry));

        let count: usize = older.iter().map(|concern| concern.reason.vulnerabilities.len()).sum();
        let heading =
            page.locale.message("page-older-exploited").with_number("days", NEWS_DAYS).with_count(count).to_string();
        page.older_exploited_heading = heading;
        page.exploited = describe_exploited(&recent, &page.locale);
        page.older_exploited = describe_exploited(&older, &page.locale);
        Ok(())
    }
}

/// Keeps the candidates whose format can belong to the section, under the time by which it is sorted.
fn order_candidates(reader: &Reader<'_>, section: PageSection, all: &Candidates) -> Result<Candidates, StoreError> {
    let mut ordered = Candidates::new();
    for (&(stored, id), handle) in all.iter().take_while(|_| !reader.is_cancelled()) {
        let time = match (section, handle.media_type()) {
            (PageSection::Infections, Some(CSAF_MEDIA_TYPE)) | (PageSection::Advisories, Some(INTELMQ_MEDIA_TYPE)) => {
                continue;
            }
            (PageSection::Infections, _) => stored,
            (PageSection::Advisories, _) => find_reported_time(reader, handle)?.unwrap_or(stored),
        };
        ordered.insert((time, id), handle.clone());
    }
    Ok(ordered)
}

/// The author's date, if the object has one that the reader may see.
pub(super) fn find_reported_time(reader: &Reader<'_>, handle: &ObjectHandle) -> Result<Option<u64>, StoreError> {
    let Some(grant) = reader.resolve_visibility(handle)?.grant() else { return Ok(None) };
    let times = reader.load_times(handle, &grant)?;
    Ok((!times.is_undated).then_some(times.reported))
}

fn describe_exploited(concerns: &[ExploitedConcern], locale: &Locale) -> Vec<String> {
    let describe = |ExploitedConcern { reason, .. }: &ExploitedConcern| {
        let text = locale.label(&reason.value, reason.join_vulnerability_ids());
        sanitise_line(&locale.message("reason-registered").with("text", text).with("asset", &reason.asset).to_string())
    };
    concerns.iter().map(describe).collect()
}
