//! One entry in full, with the indicators that the account may read.

use cresset_gateway::accounts::Account;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::indicator::indicators;
use cresset_messages::Locale;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::text::defang;

use super::card::{Card, IndicatorTable, sanitise_line};
use super::overview::find_reported_time;
use super::template::OwnPage;
use crate::audience::MATCHED_MEDIA_TYPES;
use crate::service::ConcernService;
use crate::warnings::list_related_ids;

/// Maximum number of indicators shown per object.
const INDICATORS_MAX: usize = 1_000;

impl ConcernService {
    /// Builds the page of a warning with its related objects, or of one report or advisory. `None` if it is hidden or absent.
    pub(crate) fn build_entry_page(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        id: &ObjectUuid,
    ) -> Result<Option<OwnPage>, ServiceError> {
        let mut page = OwnPage::new(self, account);
        page.is_entry = true;

        let Some(entry) = self.alerts.find_entry(reader, id)? else {
            let Some(card) = self.open_object(reader, account, id, &page.locale)? else { return Ok(None) };
            page.add_section("page-entry", vec![card], None);
            return Ok(Some(page));
        };
        let Some(warning) = self.match_warning(reader, account, entry)? else { return Ok(None) };

        // A related object that the account may not read is left out without a trace.
        let mut related = Vec::new();
        for related_id in list_related_ids(&warning.alert) {
            related.extend(self.open_object(reader, account, &related_id, &page.locale)?);
        }
        let card = Card::from_warning(&warning, &page.locale);
        page.add_section("page-warning", vec![card], None);
        page.add_section("page-related", related, None);
        Ok(Some(page))
    }

    fn open_object(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        id: &ObjectUuid,
        locale: &Locale,
    ) -> Result<Option<Card>, ServiceError> {
        // Other formats, such as the messages between hubs, are not for constituents.
        let Some(handle) = reader.current_handle(id)? else { return Ok(None) };
        if !handle.media_type().is_some_and(|format| MATCHED_MEDIA_TYPES.contains(&format)) {
            return Ok(None);
        }

        // The label is read after the content, so that it also covers a part whose embargo ends in between.
        let Some(opened) = reader.open(&handle)? else { return Ok(None) };
        let reasons = self.match_object(reader, account, &handle)?.map(|item| item.reasons).unwrap_or_default();
        let Some(object) = self.read_object_metadata(reader, &handle)? else { return Ok(None) };
        let card = Card::from_object(&object, &reasons, find_reported_time(reader, &handle)?, locale);
        let badges = Vec::from_iter(opened.grant().shows_exercise().then(|| locale.text("exercise")));
        Ok(Some(Card { badges, indicators: Some(self.list_indicators(&opened, locale)), ..card }))
    }

    fn list_indicators(&self, opened: &AuthorisedView, locale: &Locale) -> IndicatorTable {
        let view = opened.view();
        let schema = self.access.formats().schema(&view.share().media_type);

        let mut table = IndicatorTable::default();
        for indicator in indicators(schema, view).filter(|indicator| !indicator.observables.is_empty()) {
            table.total += 1;
            if table.rows.len() < INDICATORS_MAX {
                let purpose = if indicator.to_detect { "page-indicator-detect" } else { "page-indicator-context" };
                let mut usage = format!("{}, {}", locale.text(purpose), indicator.marking.pap);
                if indicator.marking.exercise {
                    usage = format!("{}, {usage}", locale.text("exercise"));
                }
                table.rows.push((defang(&indicator.value), sanitise_line(&indicator.type_name), usage));
            }
        }
        table
    }
}
