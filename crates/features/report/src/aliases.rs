//! Maps the keys of an actor's, malware's or campaign's names to its preferred name.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use cresset_analysis::reference::{ReferenceCatalogue, ReferenceStore};
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_interop::topic::Topic;
use parking_lot::Mutex;

use crate::activity::term::ActivityTermKey;

/// Counts hold only hashes of names, so all names in the reference data are hashed too.
#[derive(Default)]
pub(crate) struct Aliases(HashMap<ActivityTermKey, Arc<Topic>>);

/// The aliases of the reference data that was last in force.
#[derive(Default)]
pub(crate) struct AliasCache(Mutex<(Weak<ReferenceCatalogue>, Arc<Aliases>)>);

impl Aliases {
    /// The entity that a key names, if the reference data has exactly one.
    pub(crate) fn preferred_topic(&self, key: ActivityTermKey) -> Option<&Topic> {
        self.0.get(&key).map(Arc::as_ref)
    }

    /// The key that all names of one entity share.
    pub(crate) fn canonical_key(&self, key: ActivityTermKey) -> ActivityTermKey {
        self.preferred_topic(key).and_then(ActivityTermKey::from_topic).unwrap_or(key)
    }
}

impl AliasCache {
    /// Returns the aliases, and rebuilds them if the reference data has changed. Blocking.
    pub(crate) fn get_or_rebuild(&self, context: &GatewayContext) -> Result<Arc<Aliases>, ServiceError> {
        let catalogue = ReferenceStore::new(context).load_catalogue()?;
        let mut known = self.0.lock();
        if !known.0.ptr_eq(&Arc::downgrade(&catalogue)) {
            let mut aliases = HashMap::new();
            for entity in catalogue.entities().filter(|entity| ActivityTermKey::from_topic(&entity.topic).is_some()) {
                let preferred = Arc::new(entity.topic.clone());
                let spellings = catalogue.list_spellings(&entity.topic);
                aliases.extend(
                    spellings.iter().filter_map(ActivityTermKey::from_topic).map(|key| (key, preferred.clone())),
                );
            }
            *known = (Arc::downgrade(&catalogue), Arc::new(Aliases(aliases)));
        }
        Ok(known.1.clone())
    }
}
