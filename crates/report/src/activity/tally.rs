//! The facts about every recent object that one kind of viewer sees, kept up to date from the change feed.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{Access, Checkpoint, Grant, ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::Publisher;
use cresset_hub::sightings::Sightings;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

use super::counts::{Counted, HISTORY_DAYS};
use super::fact::{DAY_S, Fact, Source};

/// Rows of the change feed that are read at a time.
const FEED_PAGE: usize = 1_024;
/// Versions of an object that are searched for the first visible one.
const VERSIONS_MAX: usize = 64;
/// Hashes of values that a tally keeps: 16 MB. Beyond that it keeps a sample, and the figures about values are estimates.
const VALUES_MAX: usize = 2 << 20;

/// What counting reads.
#[derive(Clone)]
pub(super) struct Sources {
    pub(super) access: Arc<Access>,
    hub: HubInfo,
    sightings: Arc<Sightings>,
    publisher: Arc<Publisher>,
}

#[derive(Default)]
pub(super) struct Tally {
    facts: BTreeMap<ObjectUuid, Fact>,
    /// Facts share these: a million objects have a few hundred sources.
    sources: HashSet<Arc<Source>>,
    /// One value in two to the power of this is kept.
    sampling: u32,
    values: usize,
    /// What the facts cover, and the day on which they were last summed.
    state: Option<(Checkpoint, u64)>,
}

impl Sources {
    pub(super) fn new(context: &GatewayContext) -> Self {
        let GatewayContext { access, hub, sightings, publisher, .. } = context.clone();
        Self { access, hub, sightings, publisher }
    }
}

impl Tally {
    /// Takes in what has changed, and returns a new count unless the last one still holds.
    pub(super) fn update(&mut self, reader: &Reader<'_>, sources: &Sources) -> Result<Option<Counted>, ServiceError> {
        // Taken, so that everything is read again after a failure.
        let (earlier, summed_on) = self.state.take().unzip();
        let (checkpoint, changed) = reader.changed_since(earlier.as_ref())?;
        let now = sources.hub.now();
        let today = now.0 / DAY_S;
        let since = UnixSeconds(today.saturating_sub(HISTORY_DAYS) * DAY_S);
        let mut is_changed = summed_on != Some(today) || changed.is_none();
        let changed = match changed {
            Some(changed) => changed,
            None => changed_since(&sources.access, since)?.into_iter().chain(self.facts.keys().copied()).collect(),
        };
        for uuid in changed {
            if reader.is_cancelled() {
                return Ok(None);
            }
            is_changed |= self.read(reader, sources, uuid, since)?;
        }
        self.state = Some((checkpoint.clone(), today));
        if !is_changed {
            return Ok(None);
        }
        self.facts.retain(|_, fact| fact.time >= since);
        self.values = self.facts.values().map(|fact| fact.values.len()).sum();
        self.sources.retain(|source| Arc::strong_count(source) > 1);
        Ok(Some(Counted::of(self.facts.values(), self.sampling, now, checkpoint)))
    }

    /// Reads one object again; returns whether it counts or counted.
    fn read(
        &mut self,
        reader: &Reader<'_>,
        sources: &Sources,
        uuid: ObjectUuid,
        since: UnixSeconds,
    ) -> Result<bool, ServiceError> {
        let known = self.facts.remove(&uuid);
        let counted = known.is_some();
        self.values -= known.as_ref().map_or(0, |fact| fact.values.len());
        let Some((handle, grant, time)) = visible(reader, &uuid)?.filter(|(.., time)| *time >= since) else {
            return Ok(counted);
        };
        let stamp = (handle.object.version, grant.digest());
        let mut fact = match known.filter(|fact| fact.stamp == stamp) {
            Some(unchanged) => unchanged,
            None => {
                let Some(view) = reader.open_superseded(&handle)? else { return Ok(counted) };
                let guard = sources.publisher.benign.guard();
                let (formats, lists) = (sources.access.formats(), guard.warning_lists());
                let Some(mut fact) = Fact::of(&view, time, formats, lists, self.sampling) else { return Ok(counted) };
                fact.source = self.sources.get(&fact.source).cloned().unwrap_or(fact.source);
                self.sources.insert(fact.source.clone());
                fact
            }
        };
        fact.is_withdrawn = handle.is_withdrawn;
        if !handle.is_withdrawn {
            fact.set_sightings(&sources.sightings.visible(reader, &handle)?, &handle.origin, &sources.hub.id());
        }
        self.values += fact.values.len();
        self.facts.insert(uuid, fact);
        while self.values > VALUES_MAX {
            self.sampling += 1;
            self.values = self.facts.values_mut().map(|fact| fact.sample(self.sampling)).sum();
        }
        Ok(true)
    }
}

/// The newest version of an object if the reader sees it, or did before it was withdrawn, and when it first saw any version.
fn visible(reader: &Reader<'_>, uuid: &ObjectUuid) -> Result<Option<(ObjectHandle, Grant, UnixSeconds)>, ServiceError> {
    let mut versions = reader.versions(uuid)?;
    let Some(newest) = versions.pop() else { return Ok(None) };
    let Some(grant) = reader.superseded_grant(&newest)? else { return Ok(None) };
    let mut time = newest.stored;
    for earlier in versions.iter().take(VERSIONS_MAX) {
        if reader.superseded_grant(earlier)?.is_some() {
            time = earlier.stored;
            break;
        }
    }
    Ok(Some((newest, grant, time)))
}

fn changed_since(access: &Access, time: UnixSeconds) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let (mut objects, mut cursor) = (BTreeSet::new(), access.cursor_at(time)?);
    loop {
        let page = access.changed_objects(&cursor, FEED_PAGE)?;
        objects.extend(page.objects);
        if !page.more {
            return Ok(objects);
        }
        cursor = page.cursor;
    }
}
