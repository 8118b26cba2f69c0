//! Which stored STIX objects a document would change, in whatever format they were published.
//!
//! An id that several owners use belongs to the earliest one that still publishes it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::LazyLock;

use cresset_interop::convert::to_stix;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::Owner;
use crate::catalog::{Catalog, Query, SearchTerm};

/// Maximum number of the owner's documents searched for an identical copy, newest first.
const COMPARED_MAX: usize = 16;

/// A stored object or STIX object of which an incoming document has a different version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedContent {
    /// Its STIX id in lower case, or the hyphenated UUID of a whole object.
    pub id: String,
    /// The stored object that contains it.
    pub object: ObjectUuid,
    pub owner: Owner,
    /// `false` if the owner has a later version, which stays in force.
    pub is_superseded: bool,
    /// Whether it is an indicator, and the incoming version is later and ends some of what the owner's detects.
    pub(crate) is_ended: bool,
}

/// Whether a STIX id has an owner. Observables and marking definitions have no versions, and producers share their ids.
pub fn can_have_owner(id: &str, version: Option<Timestamp>) -> bool {
    version.is_some() && !id.starts_with("marking-definition--")
}

/// A process-local hash of a STIX object that ignores JSON formatting and markings, which change when an object is forwarded.
pub fn content_hash(json: &str) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let Ok(mut object) = serde_json::from_str::<Map<String, Value>>(json) else { return HASHER.hash_one(json) };
    object.remove("object_marking_refs");
    HASHER.hash_one(object)
}

/// A version of a STIX object that has an owner.
struct IncomingStixObject<'j> {
    id: String,
    element: ObjectUuid,
    time: Timestamp,
    json: &'j str,
}

impl<'j> IncomingStixObject<'j> {
    fn parse(json: &'j str) -> Option<Self> {
        #[derive(Deserialize)]
        struct StixVersionFields {
            id: String,
            modified: Option<String>,
            created: Option<String>,
        }
        let StixVersionFields { id, modified, created } = serde_json::from_str(json).ok()?;
        let id = id.to_ascii_lowercase();
        let time = modified.or(created)?.parse().ok()?;
        let element = ObjectUuid::parse_hyphenated(id.rsplit_once("--")?.1).ok()?;
        can_have_owner(&id, Some(time)).then_some(Self { id, element, time, json })
    }
}

/// What a version of an indicator detects, and until when. Other objects have no pattern.
#[derive(Default, Deserialize)]
#[serde(default)]
struct IndicatorValidity {
    pattern: Option<String>,
    revoked: bool,
    valid_until: Option<String>,
}

impl IndicatorValidity {
    fn parse(json: &str) -> Self {
        serde_json::from_str(json).unwrap_or_default()
    }

    fn end(&self) -> Timestamp {
        self.valid_until.as_ref().and_then(|time| time.parse().ok()).unwrap_or(Timestamp::MAX)
    }

    /// Whether `later` revokes this indicator, shortens its validity or replaces its pattern.
    fn is_ended_by(&self, later: &Self) -> bool {
        let is_in_force = self.pattern.is_some() && !self.revoked;
        is_in_force && (later.revoked || later.end() < self.end() || later.pattern != self.pattern)
    }
}

struct StoredStixVersion {
    time: Option<Timestamp>,
    hash: u64,
    validity: IndicatorValidity,
}

type StixVersionsById = HashMap<String, Vec<StoredStixVersion>>;

/// One comparison of a document with the store. It opens each stored object once.
struct StixComparison<'c> {
    catalog: &'c Catalog,
    seniority: OwnershipResolver<'c>,
    ids: HashSet<&'c str>,
    opened: BTreeMap<ObjectUuid, StixVersionsById>,
}

impl Catalog {
    /// The stored STIX objects, including hidden ones, of which `objects` contains a version that their owner has not published.
    /// Skips those owned by `except`.
    pub fn find_replaced_stix<'j>(
        &self,
        objects: impl IntoIterator<Item = &'j str>,
        except: Option<Owner>,
    ) -> Result<Vec<ReplacedContent>, StoreError> {
        let objects: Vec<IncomingStixObject<'_>> = objects.into_iter().filter_map(IncomingStixObject::parse).collect();
        let terms: Vec<SearchTerm> = objects.iter().map(|object| SearchTerm::Element(object.element)).collect();
        let ids = objects.iter().map(|object| object.id.as_str()).collect();
        let mut comparison =
            StixComparison { catalog: self, seniority: OwnershipResolver::new(self), ids, opened: BTreeMap::new() };

        let mut replaced = Vec::new();
        for (object, candidates) in objects.iter().zip(self.find_candidates_per_term(&terms)?) {
            let holders: Vec<ObjectUuid> = match candidates {
                Some(candidates) => candidates.into_iter().take(HOLDERS_MAX).collect(),
                None => {
                    let query = Query { terms: vec![vec![SearchTerm::Element(object.element)]], ..Query::default() };
                    self.scan(&query)
                        .take(HOLDERS_MAX)
                        .map(|record| record.map(|record| record.object.uuid))
                        .collect::<Result<_, _>>()?
                }
            };
            replaced.extend(comparison.find_replaced_content(object, &holders, except)?);
        }
        Ok(replaced)
    }
}

impl StixComparison<'_> {
    /// Finds the stored content that an incoming STIX object would change. `holders` are the objects that may
    /// contain its id.
    ///
    /// `None` if the id is unused, belongs to `except`, or its owner has already published the same content.
    fn find_replaced_content(
        &mut self,
        incoming: &IncomingStixObject<'_>,
        holders: &[ObjectUuid],
        except: Option<Owner>,
    ) -> Result<Option<ReplacedContent>, StoreError> {
        // The current version and the owner of each object that is not withdrawn.
        let mut live = Vec::new();
        for object in holders {
            let Some(history) = self.seniority.load_owned_versions(object)? else { continue };
            let current = history.versions.last().filter(|record| record.standing != ObjectStatus::Withdrawn);
            live.extend(current.map(|record| (record.clone(), history.owner)));
        }

        if live.iter().all(|(_, owner)| Some(*owner) == except) {
            return Ok(None);
        }

        // The id belongs to whoever published it first.
        live.sort_by_key(|(record, _)| (record.stored, record.origin != self.catalog.me, record.object.index));
        let Some((object, owner)) = self.find_earliest_holder(incoming, &live)? else { return Ok(None) };
        if Some(owner) == except {
            return Ok(None);
        }

        // Compare the incoming object with the newest copies from that owner.
        let hash = content_hash(incoming.json);
        let validity = IndicatorValidity::parse(incoming.json);

        let mut newest = None;
        let mut is_ended = false;
        for (record, _) in live.iter().rev().filter(|(_, publisher)| publisher.may_change(owner)).take(COMPARED_MAX) {
            let Some(versions) = self.load_stix_versions(record)?.get(&incoming.id) else { continue };
            for stored in versions {
                if stored.hash == hash {
                    return Ok(None);
                }
                if stored.time > newest {
                    newest = stored.time;
                    is_ended = newest < Some(incoming.time) && stored.validity.is_ended_by(&validity);
                }
            }
        }

        let is_superseded = newest <= Some(incoming.time);
        Ok(Some(ReplacedContent { id: incoming.id.clone(), object, owner, is_superseded, is_ended }))
    }

    /// The earliest live object that contains the id, and its owner.
    fn find_earliest_holder(
        &mut self,
        new: &IncomingStixObject<'_>,
        live: &[(ObjectRecord, Owner)],
    ) -> Result<Option<(ObjectUuid, Owner)>, StoreError> {
        let objects: Vec<ObjectUuid> = live.iter().map(|(record, _)| record.object.uuid).collect();
        for (object, owner) in self.seniority.sort_owners_by_first_arrival(&new.element, &objects)? {
            if let Some((record, _)) = live.iter().find(|(record, _)| record.object.uuid == object)
                && self.load_stix_versions(record)?.contains_key(&new.id)
            {
                return Ok(Some((object, owner)));
            }
        }
        Ok(None)
    }

    fn load_stix_versions(&mut self, record: &ObjectRecord) -> Result<&StixVersionsById, StoreError> {
        let mut copies = StixVersionsById::new();
        if !self.opened.contains_key(&record.object.uuid) {
            let view = self.catalog.open_if_readable(&record.object)?;
            let converted = view.and_then(|view| to_stix(&self.catalog.formats, &view).ok()).unwrap_or_default();
            for object in converted.objects {
                let id = object.id.to_ascii_lowercase();
                if self.ids.contains(id.as_str()) {
                    let time = object.version.and_then(|version| version.parse().ok());
                    let hash = content_hash(&object.json);
                    let validity = IndicatorValidity::parse(&object.json);
                    copies.entry(id).or_default().push(StoredStixVersion { time, hash, validity });
                }
            }
        }
        Ok(self.opened.entry(record.object.uuid).or_insert(copies))
    }
}

/// Maximum number of objects examined per element. Only widely shared elements, such as a producer's identity, exceed it.
const HOLDERS_MAX: usize = 256;

struct OwnedVersions {
    owner: Owner,
    /// Oldest first.
    versions: Vec<ObjectRecord>,
}

/// Resolves owners and caches the results, so use one instance per request. It discloses no content.
pub struct OwnershipResolver<'c> {
    catalog: &'c Catalog,
    histories: BTreeMap<ObjectUuid, Option<Rc<OwnedVersions>>>,
    elements: BTreeMap<(ObjectUuid, ObjectVersion), HashSet<ObjectUuid>>,
}

impl<'c> OwnershipResolver<'c> {
    /// Creates a resolver with an empty cache.
    pub fn new(catalog: &'c Catalog) -> Self {
        Self { catalog, histories: BTreeMap::new(), elements: BTreeMap::new() }
    }

    /// As [`Catalog::find_owner`].
    pub fn find_owner(&mut self, object: &ObjectUuid) -> Result<Option<Owner>, StoreError> {
        Ok(self.load_owned_versions(object)?.map(|history| history.owner))
    }

    /// Settles who came first when several owners publish the same `element`, such as one STIX id. Returns
    /// `objects` with their owners, sorted by when this hub first stored the element from that owner; ties keep
    /// their order. Withdrawn objects count too, because correcting a STIX object replaces its whole document.
    pub fn sort_owners_by_first_arrival(
        &mut self,
        element: &ObjectUuid,
        objects: &[ObjectUuid],
    ) -> Result<Vec<(ObjectUuid, Owner)>, StoreError> {
        // Look up the owners, leaving out objects that have none.
        let mut ranked = Vec::with_capacity(objects.len());
        for object in objects {
            ranked.extend(self.find_owner(object)?.map(|owner| (*object, owner)));
        }

        // Each owner's earliest time starts as "never". With only one owner there is nothing to decide.
        let mut earliest_by_owner: BTreeMap<_, _> =
            ranked.iter().map(|(_, owner)| (*owner, UnixSeconds(u64::MAX))).collect();
        if earliest_by_owner.len() < 2 {
            return Ok(ranked);
        }

        // An owner may have published the element earlier in another object, so look at all that have it.
        let mut candidates = self.catalog.find_candidates_per_term(&[SearchTerm::Element(*element)])?;
        let indexed = candidates.pop().flatten().unwrap_or_default();
        for object in BTreeSet::from_iter(indexed.into_iter().take(HOLDERS_MAX).chain(objects.iter().copied())) {
            let Some(history) = self.load_owned_versions(&object)? else { continue };
            let Some(earliest) = earliest_by_owner.get_mut(&history.owner) else { continue };

            // Finding the first version with the element opens objects. Skip it if even the oldest version is too late.
            let may_be_earlier = history.versions.first().is_some_and(|first| first.stored < *earliest);
            if may_be_earlier && let Some(stored) = self.find_first_stored_time(element, &history.versions)? {
                *earliest = stored.min(*earliest);
            }
        }

        ranked.sort_by_key(|(_, owner)| earliest_by_owner.get(owner).copied());
        Ok(ranked)
    }

    fn load_owned_versions(&mut self, object: &ObjectUuid) -> Result<Option<Rc<OwnedVersions>>, StoreError> {
        if let Some(known) = self.histories.get(object) {
            return Ok(known.clone());
        }
        let versions = self.catalog.store.catalog.unfiltered_version_history(object)?;
        let history =
            self.catalog.find_owner_of_versions(&versions)?.map(|owner| Rc::new(OwnedVersions { owner, versions }));
        self.histories.insert(*object, history.clone());
        Ok(history)
    }

    /// Bisects for the first version with the element, so that adding an element to an old object does not backdate the claim.
    fn find_first_stored_time(
        &mut self,
        element: &ObjectUuid,
        mut versions: &[ObjectRecord],
    ) -> Result<Option<UnixSeconds>, StoreError> {
        while let Some((earlier, later)) = versions.split_at_checked(versions.len() / 2)
            && let Some(middle) = earlier.last()
        {
            versions = if self.has_element(middle, element)? { earlier } else { later };
        }
        Ok(versions.first().map(|record| record.stored))
    }

    fn has_element(&mut self, record: &ObjectRecord, element: &ObjectUuid) -> Result<bool, StoreError> {
        let elements = match self.elements.entry((record.object.uuid, record.object.version)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let view = self.catalog.open_if_readable(&record.object)?;
                let elements = view.map(|view| view.units().iter().filter_map(|unit| unit.uuid).collect());
                unknown.insert(elements.unwrap_or_default())
            }
        };
        Ok(elements.contains(element))
    }
}
