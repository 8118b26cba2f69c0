//! Lifts restrictions on stored STIX documents that no stored object justifies any more. Only an operator may start this, because
//! the restricting object may have been withdrawn for being secret.

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::MarkingChange;
use cresset_protocol::ids::ObjectUuid;

use crate::catalog::Query;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::intake::related::lookup::StixLookup;
use crate::publish::release::dispatch::{self, ReleaseRequest};
use crate::publish::release::forecast::{self, NextVersion};
use crate::publish::response::{AffectedObject, Reassessment};

impl Publisher {
    /// Lets an operator lift restrictions that STIX documents once inherited, and that nothing stored justifies any
    /// more. Recomputes the handling rules of `documents` (by default all of ours) from scratch, and republishes
    /// the less restricted ones to their recipients. A dry run only reports them. Blocks the thread.
    pub fn reassess_markings_and_republish(
        &self,
        user: u32,
        documents: Option<Vec<ObjectUuid>>,
        dry_run: bool,
    ) -> Result<Reassessment, ServiceError> {
        let documents = match documents {
            Some(documents) => documents,
            None => self.list_own_stix_documents()?,
        };

        // Without the locks, the background task would restrict each new version again, based on copies not yet reassessed.
        let _locks =
            if dry_run { None } else { Some(self.related.propagation_locks.lock(documents.iter().copied().collect())) };

        let mut result = Reassessment { dry_run, ..Reassessment::default() };
        for uuid in documents {
            result.examined += 1;
            match self.reassess_and_republish_document(user, &uuid, dry_run) {
                Ok(object) => result.affected.extend(object),

                // A failure that no retry would cure is reported, and does not stop the others.
                Err(error) if forecast::is_permanent(&error) => {
                    result.failed.insert(uuid.hyphenated(), error.message);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(result)
    }

    fn list_own_stix_documents(&self) -> Result<Vec<ObjectUuid>, ServiceError> {
        let query = Query { format: Some(STIX_MEDIA_TYPE.to_owned()), origins: vec![self.me], ..Query::default() };
        let mut documents = Vec::new();
        for record in self.catalog.scan(&query) {
            let uuid = record?.object.uuid;
            if !self.catalog.is_imported(&uuid)? {
                documents.push(uuid);
            }
        }
        Ok(documents)
    }

    /// Recomputes one STIX document's handling rules from scratch, and publishes it again if that lifts a
    /// restriction, for example one inherited from an object that has since been withdrawn. Returns a description
    /// of the effects, or `None` if nothing is lifted. A dry run only describes them.
    fn reassess_and_republish_document(
        &self,
        user: u32,
        uuid: &ObjectUuid,
        dry_run: bool,
    ) -> Result<Option<AffectedObject>, ServiceError> {
        let _marking_lock = self.related.marking_locks.lock([*uuid].into());

        // Prepare the next version. With `None` as its cause, the old restrictions are not carried over.
        let mut next = NextVersion::plan(&mut StixLookup::new(self)?, uuid, None)?.ok_or_else(|| {
            ServiceError::not_found_with_message("this hub has published no such STIX object, or has withdrawn it")
        })?;

        // Go on only if some part becomes less restricted, and never against a reviewer's decision.
        if !matches!(next.change, MarkingChange::Wider | MarkingChange::Mixed) {
            return Ok(None);
        }
        if next.is_kept {
            return Err(ServiceError::usage_error(
                "a reviewer has kept parts of it at this hub; publish its file again",
            ));
        }

        let object = next.describe_effects(self)?;
        if !dry_run {
            let request = ReleaseRequest::for_revision(next.native.into(), next.parameters, Some(user));
            dispatch::publish_as_service(self, &request)?;
        }
        Ok(Some(object))
    }
}
