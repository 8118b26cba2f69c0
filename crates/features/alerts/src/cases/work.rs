//! Joint cases that other hubs have opened or added to, as items of the work queue.

use std::sync::Arc;

use cresset_gateway::work::{
    CLOSED_TITLE, UNREAD_AGE_MAX_S, WorkItem, WorkKind, WorkSource, WorkState, derive_version,
};
use cresset_hub::access::{Query, Reader, VisibleObject};
use cresset_hub::error::ServiceError;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::object::marking::Tlp;

use super::notes::{
    find_visible_object, find_visible_publisher_name, list_added_objects, list_annotations, rebuild_visible_misp_event,
};
use crate::case_identity::{case_id_range, is_case};
use crate::service::{AlertService, parse_optional_uuid};

/// A revision is the second of the newest entry, and the number of entries in that second.
const ENTRIES_PER_SECOND_MAX: u64 = 1_000;

/// The joint cases with news from other hubs.
pub struct CaseWork(pub Arc<AlertService>);

impl WorkSource for CaseWork {
    fn prefixes(&self) -> &'static [&'static str] {
        &["case"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        let reader = reader.with_red();
        let query = Query { uuids: case_id_range(), ..Query::default() };

        let mut items = Vec::new();
        for case in reader.list(&query) {
            let case = case?;
            let news = self.list_news(&reader, &case)?;
            if !news.is_empty() {
                items.extend(self.build_item(&reader, &case, &news)?);
            }
        }
        Ok(items)
    }

    fn find_work(&self, reader: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        let reader = reader.with_red();
        let Some(uuid) = parse_optional_uuid(id.strip_prefix("case-")) else { return Ok(None) };
        let Some(case) = find_visible_object(&reader, &uuid)? else { return Ok(None) };
        self.build_item(&reader, &case, &self.list_news(&reader, &case)?)
    }

    fn version(&self) -> Result<u64, ServiceError> {
        let index = self.0.lock_and_refresh_index()?;
        Ok(derive_version((index.case_changes, index.quarantines)))
    }
}

impl CaseWork {
    /// What other hubs have recently stored of a case: the case itself, additions, and notes on its objects.
    fn list_news(&self, reader: &Reader<'_>, case: &VisibleObject) -> Result<Vec<VisibleObject>, ServiceError> {
        let mut entries = list_annotations(reader, &case.handle.object.uuid)?;
        for object in list_added_objects(reader, &case.handle.object.uuid, &entries)? {
            entries.extend(list_annotations(reader, &object)?);
        }
        entries.push(VisibleObject { handle: case.handle.clone(), grant: case.grant.clone() });

        let oldest = self.0.now().saturating_sub(UNREAD_AGE_MAX_S);
        entries.retain(|entry| !self.0.is_published_here(&entry.handle) && entry.handle.stored.0 >= oldest);
        Ok(entries)
    }

    /// `None` if the object only has the UUID of a case.
    fn build_item(
        &self,
        reader: &Reader<'_>,
        case: &VisibleObject,
        news: &[VisibleObject],
    ) -> Result<Option<WorkItem>, ServiceError> {
        let uuid = case.handle.object.uuid;
        if !is_case(&uuid) || case.handle.media_type() != Some(MISP_MEDIA_TYPE) {
            return Ok(None);
        }

        let opened = reader.without_red_or_authorship().open(&case.handle)?;
        let event = opened.and_then(|opened| rebuild_visible_misp_event(&opened)).unwrap_or_default();
        let entry = self.0.build_case_entry(case, &event, case.handle.stored.0);
        let title = match entry.title.as_str() {
            "" if entry.tlp == Tlp::Red => CLOSED_TITLE,
            "" => "Case with a withheld title",
            title => title,
        };

        let mut item = WorkItem {
            state: if entry.closed { WorkState::Closed } else { WorkState::InHand },
            title: title.to_owned(),
            summary: entry.from.country_name(),
            exercise: entry.exercise,
            path: format!("/cases/{}", entry.id),
            command: format!("cresset case show {}", entry.id),
            object: Some(uuid),
            ..WorkItem::new(WorkKind::Case, format!("case-{}", entry.id), entry.tlp, entry.updated)
        };
        self.describe_news(&mut item, news);
        Ok(Some(item))
    }

    /// Marks the item as unread, if there is news, and says who has written the newest.
    fn describe_news(&self, item: &mut WorkItem, news: &[VisibleObject]) {
        let is_addition = |entry: &VisibleObject| !is_case(&entry.handle.object.uuid);
        let Some(newest) = news.iter().max_by_key(|entry| (entry.handle.stored, is_addition(entry))) else { return };
        let simultaneous = Vec::from_iter(news.iter().filter(|entry| entry.handle.stored == newest.handle.stored));

        let hub = find_visible_publisher_name(&self.0.hub, &newest.handle, &newest.grant).country_name();
        let deed = if is_addition(newest) { "has added to this case" } else { "has opened or changed this case" };
        item.state = WorkState::Unread;
        item.summary = format!("{hub} {deed}");
        item.tlp = simultaneous.iter().map(|entry| entry.grant.strictest_tlp()).fold(item.tlp, Tlp::max);
        item.since = newest.handle.stored.0;
        item.revision = item.since * ENTRIES_PER_SECOND_MAX + (simultaneous.len() as u64).min(ENTRIES_PER_SECOND_MAX);
    }
}
