//! Which stored STIX objects a document would change, in whatever format they were published.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use cresset_interop::convert::to_stix;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::seniority::HOLDERS_MAX;
use super::{Owner, OwnershipResolver};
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
                None => self.scan_for_element(object.element)?,
            };
            replaced.extend(comparison.find_replaced_content(object, &holders, except)?);
        }
        Ok(replaced)
    }

    /// Finds the objects with an element id, for when the index cannot list them at once.
    fn scan_for_element(&self, element: ObjectUuid) -> Result<Vec<ObjectUuid>, StoreError> {
        let query = Query { terms: vec![vec![SearchTerm::Element(element)]], ..Query::default() };
        self.scan(&query).take(HOLDERS_MAX).map(|record| Ok(record?.object.uuid)).collect()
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
        let mut live = self.load_live_versions(holders)?;
        if live.iter().all(|(_, owner)| Some(*owner) == except) {
            return Ok(None);
        }

        // The id belongs to whoever published it first.
        live.sort_by_key(|(record, _)| (record.stored, record.origin != self.catalog.me, record.object.index));
        match self.find_earliest_holder(incoming, &live)? {
            Some((object, owner)) if Some(owner) != except => {
                self.find_conflict_with_owner_copies(incoming, &live, object, owner)
            }
            _ => Ok(None),
        }
    }

    /// The current version and the owner of each object that is not withdrawn.
    fn load_live_versions(&mut self, objects: &[ObjectUuid]) -> Result<Vec<(ObjectRecord, Owner)>, StoreError> {
        let mut live = Vec::new();
        for object in objects {
            let Some(history) = self.seniority.load_owned_versions(object)? else { continue };
            let current = history.versions.last().filter(|record| record.standing != ObjectStatus::Withdrawn);
            live.extend(current.map(|record| (record.clone(), history.owner)));
        }
        Ok(live)
    }

    /// Compares an incoming object with the newest copies from the owner of its id. `None` if one is identical.
    fn find_conflict_with_owner_copies(
        &mut self,
        incoming: &IncomingStixObject<'_>,
        live: &[(ObjectRecord, Owner)],
        object: ObjectUuid,
        owner: Owner,
    ) -> Result<Option<ReplacedContent>, StoreError> {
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
