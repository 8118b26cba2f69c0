//! A page of the events that an account may export, in the order in which the hub stored their objects.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::str::FromStr;

use cresset_gateway::{GatewayContext, HttpError};
use cresset_hub::access::{AuthorisedView, CarriedMarkings, ObjectHandle, OutputTarget, Reader};
use cresset_hub::detection::{DetectionDecision, ExclusionReason, IndicatorAssessor};
use cresset_interop::indicator::Indicator;
use cresset_interop::intelmq::{INTELMQ_MEDIA_TYPE, export_identified};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::ObjectKind;
use cresset_provenance::catalog::Cursor;

/// The channel for which policy filters IntelMQ events.
pub(crate) const OUTPUT: OutputTarget = OutputTarget::for_machine(ExportSurface::Intelmq, CarriedMarkings::Exercise);
/// A page ends once it reaches this size.
const PAGE_BYTES_MAX: usize = 24 << 20;
const PAGE_OBJECTS_MAX: usize = 5_000;

/// The number of changes that are read at a time, backwards from the start of `last`.
const LOOK_BACK_CHANGES: usize = 32;

/// A position in the event stream. Clients see its string form as the cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventStreamPosition {
    /// The reader's cursor after the last fully sent object.
    after: Option<String>,
    /// The partly sent object version, and how many of its events were sent or skipped.
    within: Option<(String, usize)>,
}

const START: &str = "start";

impl fmt::Display for EventStreamPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.after.as_deref().unwrap_or(START))?;
        self.within.as_ref().map_or(Ok(()), |(version, sent)| write!(f, "~{version}~{sent}"))
    }
}

impl FromStr for EventStreamPosition {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (after, within) = match text.split('~').collect::<Vec<_>>()[..] {
            [after] => (after, None),
            [after, version, sent] => (after, Some((version.to_owned(), sent.parse().map_err(drop)?))),
            _ => return Err(()),
        };
        Ok(Self { after: (after != START).then(|| after.to_owned()), within })
    }
}

/// An object's first indicator that is not yet valid, or waits for an operator: (valid from, indicator UUID, object UUID).
pub(crate) type DeferredIndicator = (u64, [u8; 16], [u8; 16]);

fn to_deferred_indicator(indicator: &Indicator, object: [u8; 16]) -> DeferredIndicator {
    (indicator.first_seen.unwrap_or(0), indicator.uuid.0, object)
}

fn is_deferred(decision: &DetectionDecision) -> bool {
    matches!(decision.exclusion, Some(ExclusionReason::NotYetValid(_) | ExclusionReason::Waiting))
}

#[derive(Debug, Default)]
pub(crate) struct IntelMqPage {
    pub(crate) text: String,
    pub(crate) events: usize,
    /// Indicators that IntelMQ cannot express, or that are not fit for detection.
    pub(crate) skipped: usize,
    pub(crate) next: EventStreamPosition,
    pub(crate) has_more: bool,
    pub(crate) deferred: BTreeSet<DeferredIndicator>,
}

pub(crate) struct IntelMqPager<'a> {
    pub(crate) context: &'a GatewayContext,
    pub(crate) reader: &'a Reader<'a>,
    pub(crate) detector: IndicatorAssessor<'a>,
    /// Excludes anything stored or last seen before this time.
    pub(crate) since: u64,
    /// The current time. Must not be later than the detector's.
    pub(crate) now: u64,
}

impl IntelMqPager<'_> {
    /// Whether to omit an event. Events that are not indicators, such as victim reports, block nothing and are always included.
    fn should_omit(&self, decision: &DetectionDecision) -> bool {
        match decision.exclusion {
            Some(ExclusionReason::NotForDetection) => false,
            Some(_) => true,
            None => decision.assessment.recent < self.since,
        }
    }

    /// Up to `limit` events after a position. `None` if the position is invalid.
    pub(crate) fn read_page(&self, from: &EventStreamPosition, limit: usize) -> Result<Option<IntelMqPage>, HttpError> {
        let from = self.skip_old_objects(from)?.unwrap_or_else(|| from.clone());
        let Some(objects) = self.reader.list_stored_after(from.after.as_deref())? else { return Ok(None) };
        let mut page = IntelMqPage { next: from.clone(), ..IntelMqPage::default() };
        let mut opened = 0;
        for object in objects {
            let (cursor, listed) = object?;
            if self.reader.find_served_since(&listed.handle).0 >= self.since {
                opened += 1;
                page.has_more = opened > PAGE_OBJECTS_MAX || page.is_full(limit);
                if page.has_more || !self.add_object_events(&listed.handle, limit, &mut page)? {
                    page.has_more = true;
                    break;
                }
            }
            page.next = EventStreamPosition { after: Some(cursor), within: None };
        }
        Ok(Some(page))
    }

    /// The position after the last visible object that is too old, if that is beyond `from`. The client may get it as its
    /// cursor, so it must not be that of a hidden object.
    fn skip_old_objects(&self, from: &EventStreamPosition) -> Result<Option<EventStreamPosition>, HttpError> {
        let access = &self.context.access;
        let position = from.after.as_deref().map_or(Ok(Some(Cursor::START)), |text| access.decode_cursor(text))?;
        let Some(position) = position.filter(|_| self.since > 0) else { return Ok(None) };

        let start = access.cursor_at(UnixSeconds(access.find_search_start(UnixSeconds(self.since))))?;
        for changes in access.changes_after(start, LOOK_BACK_CHANGES).newest_first() {
            for (cursor, handle) in changes?.into_stored_versions() {
                if cursor <= position {
                    return Ok(None);
                }
                let current = self.reader.current_handle(&handle.object.uuid)?;
                if let Some(current) = current.filter(|current| current.object == handle.object)
                    && self.reader.resolve_visibility(&current)?.grant().is_some()
                {
                    return Ok(Some(EventStreamPosition { after: Some(access.encode_cursor(cursor)?), within: None }));
                }
            }
        }
        Ok(None)
    }

    /// Adds the events of an object that were not sent yet; `false` if some are left.
    fn add_object_events(
        &self,
        handle: &ObjectHandle,
        limit: usize,
        page: &mut IntelMqPage,
    ) -> Result<bool, HttpError> {
        let Some(authorised) = self.reader.open(handle)? else { return Ok(true) };

        // Resume within the object only if the cursor points into this very version.
        let version = format!("{}.{}", handle.object.uuid.hyphenated(), handle.object.version.0);
        let sent_before = match page.next.within.take() {
            Some((cursor_version, sent)) if cursor_version == version => sent,
            _ => 0,
        };

        let omitted = self.omit_or_defer_indicators(&authorised, handle, page)?;
        let resume_at = self.fill_page(&authorised, &omitted, sent_before, limit, page);
        page.next.within = resume_at.map(|sent| (version, sent));
        Ok(resume_at.is_none())
    }

    /// Returns the indicators of an object to omit. Defers the first that may be sent later.
    fn omit_or_defer_indicators(
        &self,
        authorised: &AuthorisedView,
        handle: &ObjectHandle,
        page: &mut IntelMqPage,
    ) -> Result<HashSet<ObjectUuid>, HttpError> {
        // A notification is PAP:RED, and looks like a list of attackers. It is for its victims, and blocks nothing.
        let is_batch = authorised.view().share().media_type == INTELMQ_MEDIA_TYPE;
        if is_batch && authorised.grant().kind() == ObjectKind::VictimNotification {
            return Ok(HashSet::new());
        }

        let decisions = self.detector.assess_view(authorised)?;
        let deferred = decisions.iter().filter(|(_, decision)| is_deferred(decision));
        let first = deferred.map(|(indicator, _)| to_deferred_indicator(indicator, handle.object.uuid.0)).min();
        page.deferred.extend(first);

        let omitted = decisions.into_iter().filter(|(_, decision)| self.should_omit(decision));
        Ok(omitted.map(|(indicator, _)| indicator.uuid).collect())
    }

    /// Converts one stored object to IntelMQ events, and adds them to `page` until it is full. A large object can
    /// span pages, so the first `sent_before` events, which earlier pages had, are passed over. Indicators in
    /// `omitted`, such as those not yet valid, are only counted as skipped. If events are left over, returns the
    /// number after which the next page must resume.
    fn fill_page(
        &self,
        authorised: &AuthorisedView,
        omitted: &HashSet<ObjectUuid>,
        sent_before: usize,
        limit: usize,
        page: &mut IntelMqPage,
    ) -> Option<usize> {
        // `total` counts all of the object's events; `sent` stops counting when the page is full.
        let mut total = 0;
        let mut sent = sent_before;
        let unconvertible = self.export_events(authorised, |indicator, event| {
            // Count omitted events too, so that positions stay the same if `omitted` changes between requests.
            total += 1;
            if total <= sent_before || page.is_full(limit) {
                return;
            }

            sent = total;
            if indicator.is_some_and(|uuid| omitted.contains(&uuid)) {
                page.skipped += 1;
            } else {
                page.push(&event);
            }
        });

        // Count the indicators that IntelMQ cannot express only once, on the object's first page.
        if sent_before == 0 {
            page.skipped += unconvertible;
        }

        if sent < total { Some(sent) } else { None }
    }

    /// Returns up to `limit` deferred events that are now valid in their object's current version, and the remaining deferrals.
    pub(crate) fn read_due_events(
        &self,
        deferred: &BTreeSet<DeferredIndicator>,
        limit: usize,
    ) -> Result<IntelMqPage, HttpError> {
        let mut page = IntelMqPage::default();
        for &first in deferred {
            if !self.is_due(first) || page.is_full(limit) {
                page.deferred.insert(first);
            } else {
                self.add_due_events(first, limit, &mut page)?;
            }
        }

        page.has_more = page.deferred.iter().any(|first| self.is_due(*first));
        Ok(page)
    }

    fn is_due(&self, (valid_from, _, object): DeferredIndicator) -> bool {
        valid_from <= self.now && !self.detector.growth().is_waiting(&ObjectUuid(object))
    }

    /// Adds the events of one object's indicators that have become valid, beginning with the indicator `first`.
    fn add_due_events(&self, first: DeferredIndicator, limit: usize, page: &mut IntelMqPage) -> Result<(), HttpError> {
        let (_, _, object) = first;
        let Some(authorised) = self.reader.get(&ObjectUuid(object))? else { return Ok(()) };

        let mut unsent = BTreeSet::new();
        for (indicator, decision) in self.detector.assess_view(&authorised)? {
            let is_wanted = indicator.to_detect && (is_deferred(&decision) || !self.should_omit(&decision));
            let position = to_deferred_indicator(&indicator, object);
            if is_wanted && position >= first {
                unsent.insert(position);
            }
        }

        // Take the deferred indicators that became valid first.
        let due: HashSet<ObjectUuid> = unsent
            .iter()
            .take_while(|(valid_from, ..)| *valid_from <= self.now)
            .take(limit - page.events)
            .map(|(_, indicator, _)| ObjectUuid(*indicator))
            .collect();

        // A later page continues with the first indicator that is not sent now.
        if let Some(next) = unsent.into_iter().nth(due.len()) {
            page.deferred.insert(next);
        }

        self.export_events(&authorised, |indicator, event| {
            if indicator.is_some_and(|uuid| due.contains(&uuid)) {
                page.push(&event);
            }
        });
        Ok(())
    }

    /// Emits an object's events, and returns the number of indicators that cannot be converted.
    fn export_events(&self, authorised: &AuthorisedView, emit: impl FnMut(Option<ObjectUuid>, String)) -> usize {
        let handle = authorised.handle();
        let hub =
            if authorised.grant().is_anonymous() { None } else { self.context.hub.hub_display_name(&handle.origin) };
        let exported = export_identified(self.context.access.formats(), authorised.view(), hub.as_deref(), emit);
        // One object must not stop the stream.
        exported.unwrap_or_else(|error| {
            let object = handle.object.uuid.hyphenated();
            tracing::warn!(%object, %error, "an object cannot be served as IntelMQ events");
            0
        })
    }
}

impl IntelMqPage {
    fn push(&mut self, event: &str) {
        self.text.extend([event, "\n"]);
        self.events += 1;
    }

    fn is_full(&self, limit: usize) -> bool {
        self.events >= limit || self.text.len() >= PAGE_BYTES_MAX
    }
}
