//! Local tags: what an organisation puts on events for its own work, such as `intelmq:done`. They stay on this hub, only that organisation
//! sees them, and the event does not change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_hub::state::data_dir::DataDirError;
use cresset_hub::state::folder::StateDirectory;
use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use parking_lot::{Mutex, RwLock};
use thiserror::Error;

const FILE: &str = "local-tags.cbor";
const TAGS_PER_EVENT_MAX: usize = 32;
/// Maximum tagged events per organisation.
const EVENTS_MAX: usize = 20_000;
const TAG_BYTES_MAX: usize = 255;
/// Maximum size of one organisation's tags. Kept small because each change rewrites the file.
const OWN_BYTES_MAX: usize = 1 << 20;
const FILE_BYTES_MAX: usize = 64 << 20;

pub(crate) type OrganisationTags = BTreeMap<ObjectUuid, BTreeSet<String>>;

/// A line of the file: organisation, event and tags.
type LocalTagRow = (ObjectUuid, ObjectUuid, BTreeSet<String>);

/// The local tags of all organisations, held in memory and stored in one file.
#[derive(Debug)]
pub(crate) struct LocalTags {
    folder: StateDirectory,
    tags: RwLock<BTreeMap<ObjectUuid, Arc<OrganisationTags>>>,
    /// Serialises changes, so that none is lost.
    write_lock: Mutex<()>,
}

impl LocalTags {
    /// Reads the file in a directory. A missing file means no tags.
    pub(crate) fn open(folder: impl Into<StateDirectory>) -> Result<Self, LocalTagsError> {
        let tags = Self { folder: folder.into(), tags: RwLock::default(), write_lock: Mutex::new(()) };
        tags.reload()?;
        Ok(tags)
    }

    /// Reads the file again, after another process has changed it.
    pub(crate) fn reload(&self) -> Result<(), LocalTagsError> {
        let rows: Vec<LocalTagRow> = match self.folder.read(FILE, FILE_BYTES_MAX) {
            Ok(bytes) => codec::decode(&bytes, FILE_BYTES_MAX)
                .map_err(|_| DataDirError::Damaged { path: self.folder.path(FILE), what: "local tags" })?,
            Err(DataDirError::Missing { .. }) => Vec::new(),
            Err(error) => return Err(error.into()),
        };

        let mut tags = BTreeMap::<ObjectUuid, Arc<OrganisationTags>>::new();
        for (organisation, event, own) in rows {
            Arc::make_mut(tags.entry(organisation).or_default()).insert(event, own);
        }
        *self.tags.write() = tags;
        Ok(())
    }

    pub(crate) fn for_organisation(&self, organisation: &ObjectUuid) -> Arc<OrganisationTags> {
        self.tags.read().get(organisation).cloned().unwrap_or_default()
    }

    /// Adds a tag to an event, unless it is there already.
    pub(crate) fn attach(&self, organisation: ObjectUuid, event: ObjectUuid, tag: &str) -> Result<(), LocalTagsError> {
        let tag = tag.trim();
        if tag.is_empty() || tag.len() > TAG_BYTES_MAX || tag.chars().any(char::is_control) {
            return Err(LocalTagsError::Tag);
        }
        self.update_and_save(organisation, |own| {
            let is_full = own.len() >= EVENTS_MAX && !own.contains_key(&event);
            let tags = own.entry(event).or_default();
            if is_full || (tags.len() >= TAGS_PER_EVENT_MAX && !tags.contains(tag)) {
                return Err(LocalTagsError::TooMany);
            }
            tags.insert(tag.to_owned());
            Ok(())
        })
    }

    /// Removes a tag from an event; returns whether it was there.
    pub(crate) fn remove(
        &self,
        organisation: ObjectUuid,
        event: ObjectUuid,
        tag: &str,
    ) -> Result<bool, LocalTagsError> {
        // `attach` stores the tag trimmed.
        let tag = tag.trim();
        if !self.for_organisation(&organisation).get(&event).is_some_and(|tags| tags.contains(tag)) {
            return Ok(false);
        }
        self.update_and_save(organisation, |own| {
            own.entry(event).or_default().remove(tag);
            own.retain(|_, tags| !tags.is_empty());
            Ok(true)
        })
    }

    pub(crate) fn list_all(&self) -> Vec<(ObjectUuid, ObjectUuid, String)> {
        let all = self.tags.read();
        let rows = all.iter().flat_map(|(organisation, own)| build_local_tag_rows(organisation, own));
        rows.flat_map(|(of, event, tags)| tags.into_iter().map(move |tag| (of, event, tag))).collect()
    }

    /// Removes the tags of every organisation from these events.
    pub(crate) fn remove_tags_of_events(&self, events: &BTreeSet<ObjectUuid>) -> Result<(), LocalTagsError> {
        let all = self.tags.read().clone();
        for (organisation, _) in all.iter().filter(|(_, own)| events.iter().any(|event| own.contains_key(event))) {
            self.update_and_save(*organisation, |own| {
                own.retain(|event, _| !events.contains(event));
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Applies `change` to a copy of one organisation's tags, checks the size limits, and saves the result.
    fn update_and_save<T>(
        &self,
        organisation: ObjectUuid,
        change: impl FnOnce(&mut OrganisationTags) -> Result<T, LocalTagsError>,
    ) -> Result<T, LocalTagsError> {
        let _guard = self.write_lock.lock();
        let mut all_tags = self.tags.read().clone();
        let tags = Arc::make_mut(all_tags.entry(organisation).or_default());
        let outcome = change(tags)?;

        if tags.is_empty() {
            all_tags.remove(&organisation);
        } else if codec::encode(&build_local_tag_rows(&organisation, tags).collect::<Vec<LocalTagRow>>()).len()
            > OWN_BYTES_MAX
        {
            return Err(LocalTagsError::TooMany);
        }

        let bytes = codec::encode(
            &all_tags.iter().flat_map(|(owner, tags)| build_local_tag_rows(owner, tags)).collect::<Vec<LocalTagRow>>(),
        );
        // A larger file could not be read at the next start.
        if bytes.len() > FILE_BYTES_MAX {
            return Err(LocalTagsError::TooMany);
        }

        // Write the file first, so that no change takes effect without being durable.
        self.folder.write(FILE, &bytes)?;
        *self.tags.write() = all_tags;
        Ok(outcome)
    }
}

fn build_local_tag_rows<'t>(
    organisation: &'t ObjectUuid,
    own: &'t OrganisationTags,
) -> impl Iterator<Item = LocalTagRow> + 't {
    own.iter().map(|(event, tags)| (*organisation, *event, tags.clone()))
}

/// Why local tags cannot be read or changed.
#[derive(Debug, Error)]
pub enum LocalTagsError {
    /// The file cannot be read or written.
    #[error(transparent)]
    File(#[from] DataDirError),
    /// The tag is invalid.
    #[error("a tag must have 1 to {TAG_BYTES_MAX} bytes and no control characters")]
    Tag,
    /// A quota is exhausted.
    #[error(
        "too many local tags (at most {EVENTS_MAX} events per organisation, and {TAGS_PER_EVENT_MAX} tags per event): remove some"
    )]
    TooMany,
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERT: ObjectUuid = ObjectUuid([1; 16]);
    const SOC: ObjectUuid = ObjectUuid([2; 16]);
    const EVENT: ObjectUuid = ObjectUuid([3; 16]);

    #[test]
    fn each_organisation_has_its_own_tags_and_they_survive_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let tags = LocalTags::open(folder.path()).unwrap();
        tags.attach(CERT, EVENT, "intelmq:todo").unwrap();
        tags.attach(CERT, EVENT, "intelmq:done").unwrap();
        assert!(tags.for_organisation(&SOC).is_empty());
        assert!(!tags.remove(SOC, EVENT, "intelmq:todo").unwrap());
        assert!(tags.remove(CERT, EVENT, "intelmq:todo").unwrap());
        let reopened = LocalTags::open(folder.path()).unwrap();
        assert_eq!(reopened.for_organisation(&CERT)[&EVENT], BTreeSet::from(["intelmq:done".to_owned()]));
        assert!(reopened.remove(CERT, EVENT, "intelmq:done").unwrap());
        assert!(reopened.for_organisation(&CERT).is_empty());
    }

    #[test]
    fn a_tag_is_removed_by_the_text_that_attached_it() {
        let folder = tempfile::tempdir().unwrap();
        let tags = LocalTags::open(folder.path()).unwrap();
        tags.attach(CERT, EVENT, " todo ").unwrap();
        assert!(tags.remove(CERT, EVENT, " todo ").unwrap());
        assert!(tags.for_organisation(&CERT).is_empty());
    }

    #[test]
    fn tags_are_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let tags = LocalTags::open(folder.path()).unwrap();
        for tag in ["", " ", "a\nb", &"x".repeat(TAG_BYTES_MAX + 1)] {
            assert!(matches!(tags.attach(CERT, EVENT, tag), Err(LocalTagsError::Tag)), "{tag:?}");
        }
        for n in 0..TAGS_PER_EVENT_MAX {
            tags.attach(CERT, EVENT, &format!("work:{n}")).unwrap();
        }
        tags.attach(CERT, EVENT, "work:0").unwrap();
        assert!(matches!(tags.attach(CERT, EVENT, "work:more"), Err(LocalTagsError::TooMany)));
        // One organisation leaves room for the others.
        let long = "x".repeat(TAG_BYTES_MAX);
        let event = |n: usize| ObjectUuid([n.to_be_bytes(), [9; 8]].concat().try_into().unwrap());
        let many =
            |numbers: std::ops::Range<usize>| numbers.map(|n| (event(n), BTreeSet::from([long.clone()]))).collect();
        let add = |more: OrganisationTags| {
            tags.update_and_save(CERT, |own| {
                own.extend(more);
                Ok(())
            })
        };
        add(many(0..3_000)).unwrap();
        let more = add(many(3_000..6_000));
        assert!(matches!(more, Err(LocalTagsError::TooMany)));
        assert_eq!(tags.for_organisation(&CERT).len(), 3_001);
    }
}
