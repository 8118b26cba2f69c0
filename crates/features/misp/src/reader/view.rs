//! An event as one caller sees it.

use std::borrow::Cow;
use std::sync::Arc;

use cresset_interop::RebuildError;
use cresset_interop::misp::served::{EventPortions, ServedEvent};
use cresset_misp_events::{Draft, IndexEntry};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::Value;

use crate::arrivals::AttributeTimes;

/// The visible part of an event, with the local tags of the caller's organisation. To save memory, a large event is read in
/// *portions*, each of which is an event with only some of the attributes and objects.
pub(crate) enum EventView {
    /// A single portion, already rebuilt.
    Small(Box<ServedEvent>),
    /// Portions that are rebuilt on each iteration.
    Large(Box<LargeEventView>),
}

pub(crate) struct LargeEventView {
    portions: Arc<EventPortions>,
    /// Replaces the `publish_timestamp` of portions that another request has planned.
    published: Option<UnixSeconds>,
    arrival: Option<(UnixSeconds, Arc<AttributeTimes>)>,
    local_tags: Vec<String>,
    status: Option<Value>,
    /// The organisation's own draft with the same UUID, which this event displaced, and the draft's status.
    displaced_draft: Option<(ServedEvent, Value)>,
    is_brief: bool,
}

impl EventView {
    pub(super) fn from_portions(portions: EventPortions) -> Result<Self, RebuildError> {
        let only = if portions.is_one() { portions.iter().next().transpose()? } else { None };
        Ok(only.map_or_else(|| Self::Large(Box::new(LargeEventView::new(Arc::new(portions)))), Self::from))
    }

    pub(super) fn from_shared_portions(portions: Arc<EventPortions>, published: UnixSeconds) -> Self {
        Self::Large(Box::new(LargeEventView { published: Some(published), ..LargeEventView::new(portions) }))
    }

    /// The portions of a large event, without what was added for this caller.
    pub(super) fn shared_portions(&self) -> Option<Arc<EventPortions>> {
        match self {
            Self::Small(_) => None,
            Self::Large(event) => Some(event.portions.clone()),
        }
    }

    pub(super) fn with_arrival_times(mut self, time: UnixSeconds, attributes: Arc<AttributeTimes>) -> Self {
        match &mut self {
            Self::Small(event) => attributes.apply(event, time),
            Self::Large(event) => event.arrival = Some((time, attributes)),
        }
        self
    }

    pub(super) fn with_local_tags<'t>(mut self, tags: impl Iterator<Item = &'t str>) -> Self {
        match &mut self {
            Self::Small(event) => event.add_local_tags(tags),
            Self::Large(event) => event.local_tags.extend(tags.map(str::to_owned)),
        }
        self
    }

    /// Reduces a large event to its top-level fields, which avoids rebuilding its elements.
    pub(crate) fn into_brief(self) -> Self {
        match self {
            Self::Large(event) => Self::Large(Box::new(LargeEventView { is_brief: true, ..*event })),
            small @ Self::Small(_) => small,
        }
    }

    /// The same event as a draft with this status.
    pub(crate) fn into_draft(self, status: Value) -> Self {
        match self {
            Self::Small(event) => event.into_draft(status).into(),
            Self::Large(event) => Self::Large(Box::new(LargeEventView { status: Some(status), ..*event })),
        }
    }

    /// Attaches the organisation's draft that this event displaced by using its UUID.
    pub(crate) fn with_displaced_draft(self, own: &Self, status: Value) -> Self {
        let are_small = matches!((&self, own), (Self::Small(_), Self::Small(_)));
        let Some(mut own) = own.readable_portions().next().map(Cow::into_owned) else { return self };
        if !are_small {
            // Keep the draft small, because it is attached to every portion.
            own.retain_metadata();
        }
        match self {
            Self::Small(event) => event.in_place_of(own, status).into(),
            Self::Large(event) => {
                Self::Large(Box::new(LargeEventView { displaced_draft: Some((own, status)), ..*event }))
            }
        }
    }

    pub(crate) fn uuid(&self) -> &ObjectUuid {
        match self {
            Self::Small(event) => event.uuid(),
            Self::Large(event) => event.portions.uuid(),
        }
    }

    /// Iterates over the event in portions (subsets of its elements); see [`EventPortions::iter`].
    pub(crate) fn portions(&self) -> impl Iterator<Item = Result<Cow<'_, ServedEvent>, RebuildError>> {
        let (small, large) = match self {
            Self::Small(event) => (Some(Ok(Cow::Borrowed(event.as_ref()))), None),
            Self::Large(event) => (None, Some(event.rebuild_portions())),
        };
        small.into_iter().chain(large.into_iter().flatten())
    }

    /// Like `portions`, but stops at the first portion that cannot be rebuilt.
    pub(crate) fn readable_portions(&self) -> impl Iterator<Item = Cow<'_, ServedEvent>> {
        self.portions().map_while(Result::ok)
    }

    pub(crate) fn portion_count(&self) -> u32 {
        self.shared_portions().map_or(1, |portions| portions.portion_count())
    }

    /// Builds one portion alone; see [`EventPortions::build_portion`].
    pub(crate) fn build_portion(&self, number: u32) -> Option<ServedEvent> {
        match self {
            _ if number >= self.portion_count() => None,
            Self::Small(event) => Some(event.as_ref().clone()),
            Self::Large(event) => event.complete_portion(event.portions.build_portion(number)).ok(),
        }
    }

    /// Joins all portions, which needs a lot of memory for a large event.
    pub(crate) fn join_portions(&self) -> Option<ServedEvent> {
        ServedEvent::joined(self.portions().map(|portion| portion.map(Cow::into_owned))).ok().flatten()
    }

    pub(crate) fn to_index_entry(&self) -> Option<IndexEntry> {
        IndexEntry::of(self.portions()).ok()
    }
}

impl From<ServedEvent> for EventView {
    fn from(event: ServedEvent) -> Self {
        Self::Small(Box::new(event))
    }
}

impl LargeEventView {
    fn new(portions: Arc<EventPortions>) -> Self {
        Self {
            portions,
            published: None,
            arrival: None,
            local_tags: Vec::new(),
            status: None,
            displaced_draft: None,
            is_brief: false,
        }
    }

    fn rebuild_portions(&self) -> impl Iterator<Item = Result<Cow<'_, ServedEvent>, RebuildError>> {
        let metadata = self.is_brief.then(|| self.portions.metadata());
        let all = (!self.is_brief).then(|| self.portions.iter());
        metadata
            .into_iter()
            .chain(all.into_iter().flatten())
            .map(|portion| self.complete_portion(portion).map(Cow::Owned))
    }

    fn complete_portion(&self, portion: Result<ServedEvent, RebuildError>) -> Result<ServedEvent, RebuildError> {
        let mut portion = portion.map_err(|error| log_rebuild_error(self.portions.uuid(), error))?;
        if let Some(published) = self.published {
            portion.fields_mut().insert("publish_timestamp".into(), published.to_string().into());
        }
        if let Some((time, attributes)) = &self.arrival {
            attributes.apply(&mut portion, *time);
        }

        portion.add_local_tags(self.local_tags.iter().map(String::as_str));
        if let Some((own, status)) = &self.displaced_draft {
            portion = portion.in_place_of(own.clone(), status.clone());
        }
        Ok(match &self.status {
            Some(status) => portion.into_draft(status.clone()),
            None => portion,
        })
    }
}

/// One event that cannot be rebuilt must not fail a whole list: it is logged and skipped.
pub(super) fn log_rebuild_error(event: &ObjectUuid, error: RebuildError) -> RebuildError {
    tracing::warn!(object = %event.hyphenated(), %error, "not serving an object that cannot be rendered as a MISP event");
    error
}
