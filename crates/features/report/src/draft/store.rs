//! Stores the draft, and removes from it what was withdrawn or erased. All calls block.

use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, VersionStatus};
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::DerivationInput;
use cresset_hub::subject::{SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::UnixSeconds;
use parking_lot::Mutex;

use super::content::{Draft, EntryChoice};
use crate::activity::OUTPUT;

const ROW: &str = "draft";

pub(crate) struct DraftStore {
    context: GatewayContext,
    /// Held while the draft is changed. `true` if a removed comment may still be on the disk.
    writing: Mutex<bool>,
}

impl DraftStore {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), writing: Mutex::new(false) }
    }

    /// The draft, without what rests on objects that are gone.
    pub(crate) fn load(&self) -> Result<Draft, ServiceError> {
        let mut draft = self.read_stored()?;
        self.remove_choices_on_withdrawn_objects(&mut draft)?;
        Ok(draft)
    }

    /// Stores the result of `change`, unless it fails.
    pub(crate) fn update(
        &self,
        change: impl FnOnce(&mut Draft) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        let mut needs_purge = self.writing.lock();
        let stored = self.read_stored()?;
        let mut draft = stored.clone();
        *needs_purge |= self.remove_choices_on_withdrawn_objects(&mut draft)?;
        change(&mut draft)?;
        if draft != stored {
            self.context.storage.open(Table::ReportDraft).set_json(ROW, &draft)?;
        }
        Ok(())
    }

    /// Destroys the comments on objects that are gone, and stores the restrictions that the others have inherited.
    pub(crate) fn purge_withdrawn_and_inherit_markings(&self) -> Result<(), ServiceError> {
        self.update(|_| Ok(()))?;
        if std::mem::take(&mut *self.writing.lock()) {
            self.context.storage.expunge_deleted_and_replaced().inspect_err(|_| *self.writing.lock() = true)?;
        }
        self.update(|draft| self.inherit_markings(draft))
    }

    pub(crate) fn search_or_erase_lines(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let item = SubjectDataItem::new("draft of", "the situation report", None).with_rest_kept(true);
        if self.read_stored()?.erase_matching_lines(needle) && visit(item)? {
            self.update(|draft| {
                draft.erase_matching_lines(needle);
                Ok(())
            })?;
        }
        Ok(())
    }

    fn read_stored(&self) -> Result<Draft, ServiceError> {
        Ok(self.context.storage.open(Table::ReportDraft).get_json(ROW)?.unwrap_or_default())
    }

    fn create_reader(&self, alive: &Arc<()>) -> Reader<'_> {
        let principal = internal_principal("report", Client::new(ClientKind::Person));
        self.context.access.reader(principal, OUTPUT, Arc::downgrade(alive))
    }

    fn inherit_markings(&self, draft: &mut Draft) -> Result<(), ServiceError> {
        let alive = Arc::new(());
        let reader = self.create_reader(&alive);

        for choice in draft.choices.iter_mut().filter(|choice| !choice.comment.is_empty()) {
            let basis = &mut choice.basis;
            for object in &basis.objects.0 {
                let inherited = basis.inherited.entry(object.uuid.hyphenated()).or_default();
                reader.inherit_markings(object, basis.tlp, inherited)?;
            }
        }
        Ok(())
    }

    /// Removes a comment if any object that it is based on is withdrawn or erased, and a pin or drop if all are
    /// withdrawn. Returns whether a comment was removed.
    fn remove_choices_on_withdrawn_objects(&self, draft: &mut Draft) -> Result<bool, ServiceError> {
        let alive = Arc::new(());
        let reader = self.create_reader(&alive);
        let now = self.context.hub.confirmed_now();

        let mut has_lost_comment = false;
        for mut choice in std::mem::take(&mut draft.choices) {
            let had_objects = !choice.basis.objects.0.is_empty();
            has_lost_comment |= drop_withdrawn_sources_and_comment(&reader, &mut choice, now)?;

            let are_all_withdrawn = had_objects && choice.basis.objects.0.is_empty();
            if !choice.has_no_effect() && !are_all_withdrawn {
                draft.choices.push(choice);
            }
        }

        Ok(has_lost_comment)
    }
}

/// Removes withdrawn objects from what a choice is based on. Returns whether its comment had to go too.
fn drop_withdrawn_sources_and_comment(
    reader: &Reader<'_>,
    choice: &mut EntryChoice,
    now: UnixSeconds,
) -> Result<bool, ServiceError> {
    let mut has_lost_comment = false;
    let objects = std::mem::take(&mut choice.basis.objects.0);
    for object in &objects {
        let status = find_version_status(reader, object, now)?;
        if status != VersionStatus::Withdrawn {
            choice.basis.objects.0.insert(*object);
        }
        // A comment may quote what was erased.
        if matches!(status, VersionStatus::Withdrawn | VersionStatus::ErasedHere) {
            has_lost_comment |= !std::mem::take(&mut choice.comment).is_empty();
        }
    }
    if choice.comment.is_empty() {
        choice.basis.inherited.clear();
    }
    Ok(has_lost_comment)
}

/// What has become of the version that a choice rests on, whoever may see it. An object that is gone counts as withdrawn.
fn find_version_status(
    reader: &Reader<'_>,
    object: &DerivationInput,
    now: UnixSeconds,
) -> Result<VersionStatus, ServiceError> {
    // A quarantine destroys no comment.
    let versions = reader.ignoring_quarantine().list_version_handles(&object.uuid)?;
    let Some(newest) = versions.last() else { return Ok(VersionStatus::Withdrawn) };
    let exists = matches!(reader.load_version_status(newest)?, VersionStatus::Kept | VersionStatus::Superseded);
    if !exists || newest.has_expired_unit(now) {
        return Ok(VersionStatus::Withdrawn);
    }

    // A later version does not bring back one that was withdrawn.
    let read = versions.iter().find(|handle| Some(handle.object.version) == object.version);
    Ok(reader.load_version_status(read.unwrap_or(newest))?)
}
