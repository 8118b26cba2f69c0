//! Groups objects into independent sources, so that a report counts once however many hubs carry it.
//!
//! An object that copies another belongs to that one's source. Any other belongs to its creator, or to its hub if it names none.
//! Copies never join two creators: a hub that relays a report is still a source of its own reports.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::{self, Display, Formatter};
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, LazyLock, OnceLock};

use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use super::grant::ReadGrant;
use super::handle::{Memo, ObjectHandle};
use super::list::VisibleObject;
use super::reach::ObjectTimes;
use super::reader::Reader;
use super::service::AccessService;
use crate::catalog::Catalog;

impl Reader<'_> {
    /// Groups visible objects into sources. They are opened only if they have several creators, and that read is not logged.
    pub fn group_by_source(&self, objects: &[VisibleObject]) -> Result<SourceGroups, StoreError> {
        self.access.group_by_source(objects)
    }

    /// A grouper for objects that this reader has returned.
    pub fn source_grouper(&self) -> SourceGrouper {
        SourceGrouper::new(self.access)
    }
}

impl AccessService {
    /// Groups current versions into sources without any policy, for the operator. Unreadable ones are left out.
    pub fn group_records_by_source(&self, records: Vec<ObjectRecord>) -> Result<SourceGroups, StoreError> {
        let mut objects = Vec::new();
        for handle in records.into_iter().map(ObjectHandle::from) {
            objects.extend(
                self.load_profile(&handle)?
                    .map(|profile| VisibleObject { handle, grant: ReadGrant::allow_all(profile) }),
            );
        }
        self.group_by_source(&objects)
    }

    fn group_by_source(&self, objects: &[VisibleObject]) -> Result<SourceGroups, StoreError> {
        let unopened =
            |visible: &VisibleObject| Arc::new(ObjectSource::new(&visible.handle, &visible.grant, None::<u8>));
        let mut sources = Vec::from_iter(objects.iter().map(unopened));
        if ObjectSource::have_several_creators(sources.iter().map(|source| &**source)) {
            for (object, source) in objects.iter().zip(&mut sources) {
                if let Some(opened) = self.load_source_with_values(object)? {
                    *source = opened;
                }
            }
        }
        Ok(SourceGrouper::new(self).group_by_source(&Vec::from_iter(sources.iter().map(|source| &**source))))
    }

    fn load_source_with_values(&self, object: &VisibleObject) -> Result<Option<Arc<ObjectSource>>, StoreError> {
        let VisibleObject { handle, grant } = object;
        if let Some(known) = grant.find_memo() {
            return Ok(Some(known));
        }

        let Some(whole) = self.open_unredacted(handle)? else { return Ok(None) };
        let schema = self.schema_of(&whole);
        let Some(view) = grant.redact(whole, schema) else { return Ok(None) };
        let source = Arc::new(ObjectSource::from_indicators(handle, grant, indicators(schema, &view)));

        // A small object that was read in a batch is not in the cache, and is cheap to read again.
        if self.cache.get(handle).is_some_and(|cached| Arc::ptr_eq(&cached, &grant.profile)) {
            grant.add_memo(source.clone());
            self.cache.insert(&grant.profile);
        }
        Ok(Some(source))
    }
}

/// Fewer values can be in another object by coincidence.
const COPY_VALUES_MIN: usize = 5;
/// One in this many values of a copy may be missing from the other object.
const COPY_TOLERANCE: usize = 5;
/// The name of the organisation in a new MISP server, which many never change.
const DEFAULT_NAME: &str = "orgname";

/// Secret, so that nobody can make two values or creators collide.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The creator, date and values that a reader sees of an object.
#[derive(Debug)]
pub struct ObjectSource {
    object: ObjectRef,
    /// `None` if policy withholds the origin.
    hub: Option<HubId>,
    /// Hashes of the creator's id and name. One stands for both if the other is missing, and the hub's if both are.
    creator: [u64; 2],
    /// The day on which it was reported, and its arrival. Of two objects with the same content, the earlier is the original.
    precedence: (u64, u64),
    /// Sorted hashes.
    values: Box<[u32]>,
    /// The objects that it is derived from. Read when first needed.
    inputs: OnceLock<Box<[ObjectUuid]>>,
}

impl Memo for ObjectSource {
    fn heap_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.values)
    }
}

impl ObjectSource {
    /// Describes a visible object. Objects that are grouped together need `values` of the same type.
    pub fn new(handle: &ObjectHandle, grant: &ReadGrant, values: impl IntoIterator<Item = impl Hash>) -> Self {
        let times = ObjectTimes::new(grant.merge_unredacted_dates(), handle.stored.0);
        let [id, name] = visible_creator(grant).map(|text| text.map(|text| HASHER.hash_one(text)));
        let either = id.or(name).unwrap_or_else(|| HASHER.hash_one(handle.origin.as_bytes()));
        Self {
            object: handle.object,
            hub: (!grant.is_anonymous()).then_some(handle.origin),
            creator: [either, name.unwrap_or(either)],
            precedence: (times.reported / SECONDS_PER_DAY, times.received),
            values: sorted_hashes(values),
            inputs: OnceLock::new(),
        }
    }

    /// Describes a visible object by its indicators.
    pub fn from_indicators(
        handle: &ObjectHandle,
        grant: &ReadGrant,
        indicators: impl Iterator<Item = Indicator>,
    ) -> Self {
        let values = indicators.filter(|entry| entry.type_name != "link").flat_map(|indicator| indicator.observables);
        // Lists leave out file names and ports, and unrelated reports name the same vulnerabilities.
        let compared = values.filter_map(|value| match value {
            Observable::Service(host, _) => Some(Observable::from(host)),
            Observable::FileName(_) | Observable::Vulnerability(_) | Observable::Text(_) => None,
            other => Some(other),
        });
        Self::new(handle, grant, compared)
    }

    /// The hub that published the object; `None` if policy withholds it.
    pub fn hub(&self) -> Option<HubId> {
        self.hub
    }

    fn have_several_creators<'a>(sources: impl Iterator<Item = &'a Self>) -> bool {
        let mut creators = sources.filter(|source| source.hub.is_some()).map(|source| source.creator);
        creators.next().is_some_and(|first| creators.any(|other| other != first))
    }

    /// Whether the smaller of two objects has enough values, and nearly all of them are in the other.
    fn shares_most_values(&self, other: &Self) -> bool {
        let (few, many) = if self.values.len() <= other.values.len() { (self, other) } else { (other, self) };
        let mut missing = few.values.iter().filter(|value| many.values.binary_search(value).is_err());
        few.values.len() >= COPY_VALUES_MIN && missing.nth(few.values.len() / COPY_TOLERANCE).is_none()
    }
}

fn sorted_hashes(values: impl IntoIterator<Item = impl Hash>) -> Box<[u32]> {
    let mut hashes = Vec::from_iter(values.into_iter().map(|value| HASHER.hash_one(value) as u32));
    hashes.sort_unstable();
    hashes.dedup();
    hashes.into()
}

/// The id and the name of the creator in lower case, as far as the grant shows them.
fn visible_creator(grant: &ReadGrant) -> [Option<String>; 2] {
    let summary = &grant.profile.summary;
    let is_shown = match &summary.authorship {
        Some(authorship) => authorship.creator_classes.iter().all(|class| grant.shows_attribution(*class)),
        None => grant.shows_all_unchanged(),
    };
    if !is_shown {
        return [None, None];
    }

    [summary.source.as_deref(), Some(summary.source_name.as_str())].map(|text| {
        let text = text?.trim().to_lowercase();
        (!text.is_empty() && text != DEFAULT_NAME).then_some(text)
    })
}

/// An object is compared with this many of the earliest objects, and with as many of those just before it.
const COMPARED_MAX: usize = 32;
/// From this many sources on, further creators count without a comparison. A score is highest with three.
const CHECKED_SOURCES_MAX: usize = 16;
/// Comparing objects with fewer values is cheaper than looking the result up.
const CACHED_VALUES_MIN: usize = 32;
const CACHED_PAIRS_MAX: usize = 1 << 16;

/// The source of an object, and the hub that carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reporter {
    /// The number of its source among the objects that were grouped together.
    pub source: usize,
    /// The hub that published it.
    pub hub: HubId,
}

/// The sources of some objects. Displayed as `one source, held by two hubs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceGroups {
    /// For each object in the given order; `None` if it is anonymous. It then adds no source, because it could be anybody's.
    pub reporters: Vec<Option<Reporter>>,
}

/// Groups objects into sources. It remembers comparisons, so use one for all values of a list, and for one reader only.
pub struct SourceGrouper {
    catalog: Arc<Catalog>,
    same_values: HashMap<(ObjectRef, ObjectRef), bool>,
}

/// The sources found so far, numbered from zero.
#[derive(Default)]
struct KnownSources<'a> {
    by_creator: BTreeMap<u64, usize>,
    objects: Vec<(&'a ObjectSource, usize)>,
    count: usize,
}

impl SourceGrouper {
    /// Creates a grouper that has compared nothing yet.
    pub fn new(access: &AccessService) -> Self {
        Self { catalog: access.catalog.clone(), same_values: HashMap::new() }
    }

    /// Assigns each object to an independent source: that of its creator, or of an earlier object that it copies.
    ///
    /// The result does not depend on the order of the objects.
    pub fn group_by_source(&mut self, objects: &[&ObjectSource]) -> SourceGroups {
        if !ObjectSource::have_several_creators(objects.iter().copied()) {
            let reporters = objects.iter().map(|object| Some(Reporter { source: 0, hub: object.hub? }));
            return SourceGroups { reporters: reporters.collect() };
        }

        // Anonymous objects get no source. The others are taken earliest first, so that originals precede their copies.
        let mut named = Vec::from_iter(objects.iter().copied().enumerate().filter(|(_, object)| object.hub.is_some()));
        named.sort_unstable_by_key(|(_, object)| (object.precedence, object.object.uuid));

        let mut reporters = vec![None; objects.len()];
        let mut known = KnownSources::default();
        for (position, object) in named {
            let source = self.assign_source(object, &mut known);
            known.objects.push((object, source));
            if let (Some(reporter), Some(hub)) = (reporters.get_mut(position), object.hub) {
                *reporter = Some(Reporter { source, hub });
            }
        }
        SourceGroups { reporters }
    }

    /// The source of an object's creator, or else of the object that it copies, or else a new one.
    fn assign_source(&mut self, object: &ObjectSource, known: &mut KnownSources<'_>) -> usize {
        if let Some(source) = object.creator.iter().find_map(|key| known.by_creator.get(key)) {
            return *source;
        }
        if known.count < CHECKED_SOURCES_MAX
            && let Some(source) = self.find_source_of_original(object, &known.objects)
        {
            return source;
        }

        let source = known.count;
        known.by_creator.extend(object.creator.map(|key| (key, source)));
        known.count += 1;
        source
    }

    fn find_source_of_original(&mut self, object: &ObjectSource, earlier: &[(&ObjectSource, usize)]) -> Option<usize> {
        let (first, rest) = earlier.split_at(earlier.len().min(COMPARED_MAX));
        let mut compared = first.iter().chain(rest.iter().rev().take(COMPARED_MAX));
        let original = compared.find(|(other, _)| {
            self.shares_most_values(object, other)
                || self.is_derived_from(object, other)
                || self.is_derived_from(other, object)
        });
        original.map(|(_, source)| *source)
    }

    fn shares_most_values(&mut self, one: &ObjectSource, other: &ObjectSource) -> bool {
        if one.values.len().min(other.values.len()) < CACHED_VALUES_MIN {
            return one.shares_most_values(other);
        }
        if self.same_values.len() >= CACHED_PAIRS_MAX {
            self.same_values.clear();
        }
        *self.same_values.entry((one.object, other.object)).or_insert_with(|| one.shares_most_values(other))
    }

    fn is_derived_from(&self, object: &ObjectSource, from: &ObjectSource) -> bool {
        self.load_inputs(object).contains(&from.object.uuid)
    }

    fn load_inputs<'s>(&self, object: &'s ObjectSource) -> &'s [ObjectUuid] {
        if let Some(known) = object.inputs.get() {
            return known;
        }
        let Some(hub) = object.hub else { return &[] };
        match self.catalog.load_inputs(hub, &object.object) {
            Ok(inputs) => object.inputs.get_or_init(|| inputs.into_iter().map(|(uuid, _)| uuid).collect()).as_ref(),
            // A score that is too high by one source is better than a block list that fails.
            Err(error) => {
                tracing::warn!(%error, "cannot read the inputs of an object: it counts as not derived for now");
                &[]
            }
        }
    }
}

impl SourceGroups {
    /// The reporter of the object at a position.
    pub fn reporter(&self, position: usize) -> Option<Reporter> {
        self.reporters.get(position).copied().flatten()
    }

    /// The number of independent sources. Anonymous objects alone are one source.
    pub fn count_sources(&self) -> usize {
        let sources = BTreeSet::from_iter(self.reporters.iter().flatten().map(|reporter| reporter.source));
        sources.len().max(self.reporters.len().min(1))
    }

    /// The number of hubs that are known to hold the objects as their own.
    pub fn count_hubs(&self) -> usize {
        BTreeSet::from_iter(self.reporters.iter().flatten().map(|reporter| reporter.hub)).len()
    }

    /// Says how many sources and hubs there are, such as `one source, held by two hubs`.
    pub fn describe_counts(sources: usize, hubs: usize) -> String {
        let number = |count: usize| {
            ["no", "one", "two", "three"].get(count).map_or_else(|| count.to_string(), |word| (*word).to_owned())
        };
        let noun = if sources == 1 { "source" } else { "sources" };
        let held = if hubs > sources { format!(", held by {} hubs", number(hubs)) } else { String::new() };
        format!("{} {noun}{held}", number(sources))
    }
}

impl Display for SourceGroups {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&Self::describe_counts(self.count_sources(), self.count_hubs()))
    }
}
