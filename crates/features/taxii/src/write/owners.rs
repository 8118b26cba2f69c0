//! Keeps an envelope from changing the STIX objects of others.

use std::collections::BTreeSet;

use cresset_gateway::accounts::Account;
use cresset_hub::access::Reader;
use cresset_hub::catalog::ownership::Owner;
use cresset_hub::error::ErrorKind;
use cresset_protocol::ids::ObjectUuid;

use super::add::{is_invalid_input_error, is_marking_or_extension_definition};
use super::envelope::{EnvelopeValidation, PostedObject};
use super::{Result, TaxiiWriter};
use crate::read::{ServedStixObject, StixDocumentView, StixReadSession};

const FOREIGN: &str = "this id belongs to somebody else, and only its owner may change it; send an object with a new id, or a note or an opinion";
const DEPENDENT: &str = "it takes its marking from an object that was refused; send it again with that marking";
/// Maximum rounds of rejecting objects whose marking depended on a rejected object. After that, all objects are rejected.
const ROUNDS_MAX: usize = 4;

impl TaxiiWriter {
    /// Keeps an account from overwriting other organisations' STIX objects: moves the posted objects whose ids
    /// belong to somebody else to the failures in `validation`. If the account cannot see the other owner's object,
    /// a rejection would reveal it, so the posted one stays. Returns `true` if it would replace the hidden one, in
    /// which case an operator must decide.
    pub(super) fn refuse_other_owners_objects<'e>(
        &self,
        account: &Account,
        reader: &Reader<'_>,
        validation: &mut EnvelopeValidation<'e>,
    ) -> Result<bool> {
        // Find the stored objects of other owners that the envelope would replace. Identical copies replace
        // nothing.
        let stored = Vec::from_iter(validation.objects.iter().filter(|object| object.may_be_stored).cloned());
        let unknown = self.select_unknown_objects(reader, &stored, validation.label.is_some())?;
        let replaced =
            self.publisher.find_replaced_stix(unknown, Some(Owner::Organisation(account.organisation.uuid)))?;

        let mut session = StixReadSession::new(&self.library, reader)?;
        let mut foreign_ids = BTreeSet::new();
        let mut replaces_hidden = false;
        for conflict in replaced {
            // No real conflict: the object is this organisation's, but a restore from backup lost that record,
            // which is now repaired.
            if self.try_restore_ownership(account, &conflict.object, conflict.owner)? {
                continue;
            }

            // Reject openly if that reveals nothing: the account can see the other object, or it is the hub's own
            // poller, whose results only operators see.
            if account.is_connector() || session.can_see_id_from_owner(&conflict.id, conflict.owner)? {
                foreign_ids.insert(conflict.id);
            } else {
                replaces_hidden |= conflict.is_superseded;
            }
        }

        // Reject those objects, and any that would be shared more widely without them.
        let cause =
            |object: &PostedObject<'e>| foreign_ids.contains(&object.detail.id.to_ascii_lowercase()).then_some(FOREIGN);
        self.refuse_with_dependents(validation, cause)?;
        Ok(replaces_hidden)
    }

    /// Gives a document back to the account's organisation if a restore has lost that record. Returns whether it did.
    fn try_restore_ownership(&self, account: &Account, document: &ObjectUuid, owner: Owner) -> Result<bool> {
        let is_own = owner == Owner::Operator && self.publisher.was_minted_for(document, &account.organisation.uuid);
        if is_own {
            self.publisher.assign_to_organisation(document, &account.organisation.uuid)?;
        }
        Ok(is_own)
    }

    /// Rejects the objects that have a `cause`, and any objects that would be shared more widely without them.
    pub(super) fn refuse_with_dependents<'e, 'c>(
        &self,
        admission: &mut EnvelopeValidation<'e>,
        cause: impl Fn(&PostedObject<'e>) -> Option<&'c str>,
    ) -> Result<()> {
        let refused = admission.objects.iter().filter_map(&cause).count();
        let is_partly_refused = refused > 0 && refused < admission.objects.len();
        if !is_partly_refused {
            admission.refuse_matching(cause);
            return Ok(());
        }

        let before = self.compute_markings_refusing_unparsable(admission);
        admission.refuse_matching(cause);
        match before.and_then(|before| self.refuse_objects_with_weakened_marking(&before, admission)) {
            Err(error) if error.kind == ErrorKind::Invalid => admission.refuse_matching(|_| Some(&error.message)),
            result => result?,
        }
        Ok(())
    }

    /// Computes the objects' markings. If invalid objects prevent that, refuses them and tries once more.
    fn compute_markings_refusing_unparsable(&self, admission: &mut EnvelopeValidation<'_>) -> Result<StixDocumentView> {
        let markings = self.compute_markings(admission);
        if !is_invalid_input_error(&markings) {
            return markings;
        }

        self.refuse_unparsable_objects(admission);
        self.compute_markings(admission)
    }

    /// Rejects the objects whose marking is weaker than in `before`, such as a relationship that inherited a rejected victim's TLP.
    fn refuse_objects_with_weakened_marking(
        &self,
        before: &StixDocumentView,
        admission: &mut EnvelopeValidation<'_>,
    ) -> Result<()> {
        for _ in 0..ROUNDS_MAX {
            if admission.objects.is_empty() {
                return Ok(());
            }

            let after = self.compute_markings(admission)?;
            let weaker = after.objects.iter().filter(|object| has_weaker_marking(object, before));
            let weaker: BTreeSet<&str> = weaker.map(|object| &*object.id).collect();

            let count = admission.objects.len();
            admission.refuse_matching(|object| weaker.contains(object.detail.id.as_str()).then_some(DEPENDENT));
            if admission.objects.len() == count {
                return Ok(());
            }
        }

        admission.refuse_matching(|_| Some(DEPENDENT));
        Ok(())
    }

    fn compute_markings(&self, admission: &EnvelopeValidation<'_>) -> Result<StixDocumentView> {
        let texts: Vec<&str> = admission.objects.iter().map(|object| object.json).collect();
        self.preview_markings(&self.build_trial_draft(&texts, admission.label)?, &[])
    }
}

/// Returns whether an object is marked less strictly than the same version in `before`.
fn has_weaker_marking(object: &ServedStixObject, before: &StixDocumentView) -> bool {
    let mut earlier = before.find_versions(&object.id).filter(|(_, earlier)| earlier.version == object.version);
    !is_marking_or_extension_definition(&object.id)
        && earlier.any(|(_, copy)| !object.marking.at_least_as_strict_as(&copy.marking))
}
