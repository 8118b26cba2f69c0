//! Assigns objects to sources.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::objects::ObjectRef;

use super::object::ObjectSource;
use crate::access::service::AccessService;
use crate::catalog::Catalog;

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
