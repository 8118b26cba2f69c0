//! What tells the source of one object, small enough to keep for every object of a block list.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{LazyLock, OnceLock};

use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::objects::ObjectRef;

use crate::access::cache::Memo;
use crate::access::grant::ReadGrant;
use crate::access::handle::ObjectHandle;
use crate::access::times::ObjectTimes;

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
    pub(super) object: ObjectRef,
    /// `None` if policy withholds the origin.
    pub(super) hub: Option<HubId>,
    /// Hashes of the creator's id and name. One stands for both if the other is missing, and the hub's if both are.
    pub(super) creator: [u64; 2],
    /// The day on which it was reported, and its arrival. Of two objects with the same content, the earlier is the original.
    pub(super) precedence: (u64, u64),
    /// Sorted hashes.
    pub(super) values: Box<[u32]>,
    /// The objects that it is derived from. Read when first needed.
    pub(super) inputs: OnceLock<Box<[ObjectUuid]>>,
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

    pub(super) fn have_several_creators<'a>(sources: impl Iterator<Item = &'a Self>) -> bool {
        let mut creators = sources.filter(|source| source.hub.is_some()).map(|source| source.creator);
        creators.next().is_some_and(|first| creators.any(|other| other != first))
    }

    /// Whether the smaller of two objects has enough values, and nearly all of them are in the other.
    pub(super) fn shares_most_values(&self, other: &Self) -> bool {
        let (few, many) = if self.values.len() <= other.values.len() { (self, other) } else { (other, self) };
        let mut missing = few.values.iter().filter(|value| many.values.binary_search(value).is_err());
        few.values.len() >= COPY_VALUES_MIN && missing.nth(few.values.len() / COPY_TOLERANCE).is_none()
    }
}

pub(super) fn sorted_hashes(values: impl IntoIterator<Item = impl Hash>) -> Box<[u32]> {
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
