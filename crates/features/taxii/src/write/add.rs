//! Adds the objects of an envelope as one document.
//!
//! An object is rejected alone if it would change another owner's, or is on the suppression list (content barred from
//! republishing).

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccessAction, Reader};
use cresset_hub::catalog::ownership::Owner;
use cresset_hub::error::ErrorKind;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::Format;
use cresset_interop::stix::StixFormat;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::delete::StixIdAndVersion;
use super::envelope::{Envelope, EnvelopeValidation, ObjectStatusDetail, PostedObject};
use super::{BundleReleaseMode, DocumentOwnerRecord, DraftBundle, IntakeSteps, Result, StixVersionHash, TaxiiWriter};
use crate::read::{OUTPUT, ServedStixObject, StixDocumentView, StixReadSession, to_search_term};
use crate::time::UnixMicros;

/// Maximum documents searched, newest first, for an identical copy of an object.
const COMPARED_MAX: usize = 4;
/// Maximum copies of one version compared per document.
const COPIES_MAX: usize = 16;

/// The result of adding an envelope.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AddObjectsResult {
    /// When the request arrived.
    pub(super) requested: String,
    /// The hyphenated UUID of the document with the new objects.
    pub(super) document: Option<String>,
    pub(crate) added: Vec<ObjectStatusDetail>,
    /// Objects that the account could read already.
    pub(crate) known: Vec<ObjectStatusDetail>,
    pub(crate) failures: Vec<ObjectStatusDetail>,
    /// A warning: why no other hub receives the new objects, or why an earlier version is still served.
    pub(super) note: Option<String>,
}

/// How a posted object compares with the objects that the account can already read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PostedStatus {
    New,
    Changed,
    Known,
}

impl TaxiiWriter {
    /// Takes in an envelope, TAXII's list of STIX objects. Publishes the new ones, or submits them for an
    /// operator's review if the account may not publish. `terms` name their source, and may label and address
    /// them. A bad object does not fail the call: the result lists each as added, already known or failed. On
    /// error, nothing is stored.
    pub(crate) fn publish_or_submit_envelope(
        &self,
        account: &Account,
        envelope: &Envelope<'_>,
        terms: &PublishQuery,
    ) -> Result<AddObjectsResult> {
        let parameters = self.publisher.resolve_parameters(terms)?;
        let stated = parse_intake_options(terms.label.as_deref(), None)?.label;
        let label = stated.or(self.publisher.find_standing_label(&parameters));

        // Read with the account's rights. The reader counts as cancelled once `request` is dropped.
        let request = Arc::new(());
        let reader = self.library.access.reader(account.principal(), OUTPUT, Arc::downgrade(&request));
        let requested = UnixMicros::now().to_string();

        // Each check moves the objects that it refuses to `failures`, and the others go on.
        let (objects, failures) = envelope.partition_valid_objects(&requested);
        let mut validation = EnvelopeValidation { objects, failures, label, parameters };

        // Flag the ids that are not in the index. Most ids are new, and need no lookup of copies or owners.
        let terms = Vec::from_iter(validation.objects.iter().map(|object| to_search_term(&object.detail.id)));
        for (object, documents) in
            validation.objects.iter_mut().zip(self.library.access.find_candidates_per_term(&terms)?)
        {
            object.may_be_stored = documents.is_none_or(|documents| !documents.is_empty());
        }

        self.refuse_withdrawn_or_erased_objects(&reader, &mut validation)?;

        // An object that would replace somebody else's hidden one is not refused, but sends the envelope to review.
        let needs_review = self.refuse_other_owners_objects(account, &reader, &mut validation)?;

        // For a review, treat the account as one that may not publish.
        let account = &Account { publishes: account.publishes && !needs_review, ..account.clone() };

        let receipt = self.store_or_refuse_objects(account, &reader, &mut validation)?;
        Ok(AddObjectsResult { requested, failures: validation.failures, ..receipt })
    }

    /// Stores the objects that have passed validation so far, and refuses those that then prove to be invalid.
    fn store_or_refuse_objects(
        &self,
        account: &Account,
        reader: &Reader<'_>,
        validation: &mut EnvelopeValidation<'_>,
    ) -> Result<AddObjectsResult> {
        let first_attempt = self.publish_or_submit_new_objects(account, reader, validation);
        if !is_invalid_input_error(&first_attempt) {
            return first_attempt;
        }

        // Drop the objects at fault, and try once more.
        self.refuse_unparsable_objects(validation);
        match self.publish_or_submit_new_objects(account, reader, validation) {
            // The rest is still invalid as a whole, so every object fails with that reason.
            Err(error) if error.kind == ErrorKind::Invalid => {
                validation.refuse_matching(|_| Some(&error.message));
                Ok(AddObjectsResult::default())
            }
            outcome => outcome,
        }
    }

    /// Parses each object separately, because only the format's parser finds some errors and it stops at the first.
    fn refuse_unparsable_objects(&self, admission: &mut EnvelopeValidation<'_>) {
        let label = admission.label;
        admission.refuse_matching(|object| {
            let parsed = self.build_trial_draft(&[object.json], label).and_then(|draft| self.parse_draft(&draft));
            parsed.err().filter(|error| error.kind == ErrorKind::Invalid).map(|fault| fault.message)
        });
    }

    /// Rejects objects that were erased or withdrawn, unless the account can still read them elsewhere.
    fn refuse_withdrawn_or_erased_objects(
        &self,
        reader: &Reader<'_>,
        admission: &mut EnvelopeValidation<'_>,
    ) -> Result<()> {
        let mut screening = self.publisher.suppressions().create_screener_unless_list_empty()?;
        let destroyed = self.load_legacy_fingerprints()?;
        let mut causes = HashMap::new();
        let mut suspects = Vec::new();
        // Never suppress definition objects, because every producer uses the same ones.
        for object in admission.objects.iter().filter(|object| !is_marking_or_extension_definition(&object.detail.id)) {
            let cause = if !destroyed.is_empty() && destroyed.contains(&hash_stix_version(object.json)) {
                DESTROYED.to_owned()
            } else if let Some(screening) = &mut screening
                // An invalid object fails later, with its own message.
                && let Ok(part) = StixFormat.parse(object.json.as_bytes())
                && let Some(cause) = screening.find_part_suppression_cause(&part)?
            {
                cause.format_with_remedy()
            } else {
                continue;
            };
            causes.insert(object.json, cause);
            suspects.push(object.clone());
        }
        drop(screening);
        if suspects.is_empty() {
            return Ok(());
        }

        let unknown: BTreeSet<&str> = self.select_unknown_objects(reader, &suspects, true)?.into_iter().collect();
        causes.retain(|json, _| unknown.contains(json));
        self.refuse_with_dependents(admission, |object| causes.get(object.json).map(String::as_str))
    }

    /// Stores the STIX objects that a client has posted, and that passed validation, as one new document. Clients
    /// often resend objects, so nothing is stored if the account can already read all of them. Returns which were
    /// added and which were known, with any warning for the client.
    fn publish_or_submit_new_objects(
        &self,
        account: &Account,
        reader: &Reader<'_>,
        admission: &EnvelopeValidation<'_>,
    ) -> Result<AddObjectsResult> {
        // Compare with what the hub has. `changed` holds the ids among `added` that have an earlier version.
        let objects = admission.objects.as_slice();
        let statuses = self.classify_new_changed_or_known(reader, objects, admission.label.is_some())?;
        let mut added = Vec::new();
        let mut known = Vec::new();
        let mut changed = BTreeSet::new();
        for (object, status) in objects.iter().zip(&statuses) {
            let list = if *status == PostedStatus::Known { &mut known } else { &mut added };
            list.push(object.detail.clone());
            if *status == PostedStatus::Changed {
                changed.insert(object.detail.id.as_str());
            }
        }

        if added.is_empty() {
            return Ok(AddObjectsResult { known, ..AddObjectsResult::default() });
        }

        // Bundle the new objects with those known ones from which they inherit sharing restrictions.
        let objects = select_new_with_context(objects, &statuses);

        // Applying a default label takes the full preparation. Otherwise the document only needs a version number.
        let intake =
            if admission.label.is_some() { IntakeSteps::Full(admission.label) } else { IntakeSteps::Numbering };
        let draft = self.build_draft(&account.organisation.uuid, &objects, intake, admission.parameters.clone())?;

        // Publish the document after the hub's usual delay (hold), or queue it for an operator if the account may
        // not publish.
        let owner = DocumentOwnerRecord { organisation: account.organisation.uuid, account: account.id };
        let release = if account.publishes { BundleReleaseMode::AfterHold } else { BundleReleaseMode::AfterReview };
        let unreleased_reason = self.publish_or_submit(account, owner, &draft, release)?;
        tracing::info!(account = %account.id, object = %draft.uuid.hyphenated(), objects = added.len(), "added STIX objects");

        // Withdraw the versions that it replaces, and tell the client of anything that did not go as asked.
        let warning = self.log_and_withdraw_superseded(account, reader, &draft, &changed, &added);
        let note = warning.or(unreleased_reason.map(|reason| format!("Published at this hub only: {reason}.")));

        let document = Some(draft.uuid.hyphenated());
        Ok(AddObjectsResult { document, added, known, note, ..AddObjectsResult::default() })
    }

    /// Logs the new document, and withdraws the versions that it restricts. It is stored already, so an error becomes a warning.
    fn log_and_withdraw_superseded(
        &self,
        author: &Account,
        reader: &Reader<'_>,
        draft: &DraftBundle,
        changed: &BTreeSet<&str>,
        added: &[ObjectStatusDetail],
    ) -> Option<String> {
        let record = |document: &ObjectUuid| match reader.current_handle(document)? {
            Some(_) => reader.write_access_log_entry(AccessAction::Published, document),
            None => Ok(()),
        };
        if let Err(error) = record(&draft.uuid) {
            tracing::error!(%error, "cannot write to the access log");
        }

        let added = added.iter().map(|detail| detail.id.as_str()).collect();
        let error = self.withdraw_superseded_stix_versions(author, reader, draft, changed, &added).err()?;
        tracing::warn!(account = %author.id, kind = ?error.kind, "an earlier version of a STIX object cannot be withdrawn");
        let cause = if error.kind == ErrorKind::Invalid { &error.message } else { "delete it" };
        Some(format!("An earlier version may still be served: {cause}."))
    }

    /// The JSON of the objects that the account cannot already read.
    fn select_unknown_objects<'e>(
        &self,
        reader: &Reader<'_>,
        objects: &[PostedObject<'e>],
        is_labelled: bool,
    ) -> Result<Vec<&'e str>, StoreError> {
        let novelty = objects.iter().zip(self.classify_new_changed_or_known(reader, objects, is_labelled)?);
        Ok(novelty.filter(|(_, novelty)| *novelty != PostedStatus::Known).map(|(object, _)| object.json).collect())
    }

    /// Returns for each posted object whether it is new, changes an object that the reader sees, or is identical to
    /// one.
    fn classify_new_changed_or_known(
        &self,
        reader: &Reader<'_>,
        objects: &[PostedObject<'_>],
        is_labelled: bool,
    ) -> Result<Vec<PostedStatus>, StoreError> {
        let mut session = StixReadSession::new(&self.library, reader)?;

        // Look up all ids at once. The result has no entries for the objects that the index has shown to be new.
        let stored = objects.iter().filter(|object| object.may_be_stored);
        let mut documents_by_object =
            session.find_documents_for_ids(stored.map(|object| object.detail.id.as_str()))?.into_iter();

        let mut statuses = Vec::with_capacity(objects.len());
        for object in objects {
            let holders =
                if object.may_be_stored { documents_by_object.next().unwrap_or_default() } else { Vec::new() };

            let mut status = PostedStatus::New;
            for holder in holders.iter().take(COMPARED_MAX) {
                let Some(document) = session.open_document(holder)? else { continue };
                if has_identical_copy(&document, object, is_labelled) {
                    status = PostedStatus::Known;
                    break;
                }
                if document.find_versions(&object.detail.id).next().is_some() {
                    status = PostedStatus::Changed;
                }
            }
            statuses.push(status);
        }
        Ok(statuses)
    }

    /// Fingerprints that release 0.2.0 recorded for documents since destroyed, which the suppression list cannot read.
    fn load_legacy_fingerprints(&self) -> Result<&HashSet<StixVersionHash>, StoreError> {
        if let Some(known) = self.destroyed.get() {
            return Ok(known);
        }

        let mut all = HashSet::new();
        for case in self.withdrawals.list_cases()?.into_iter().filter(|case| case.destroyed.is_some()) {
            let Some(object) = case.object else { continue };
            let row = self.contents.get(object.uuid.hyphenated())?;
            all.extend(row.unwrap_or_default().as_chunks().0.iter().copied::<StixVersionHash>());
        }
        Ok(self.destroyed.get_or_init(|| all))
    }

    /// Keeps an account from overwriting other organisations' STIX objects: moves the posted objects whose ids
    /// belong to somebody else to the failures in `validation`. If the account cannot see the other owner's object,
    /// a rejection would reveal it, so the posted one stays. Returns `true` if it would replace the hidden one, in
    /// which case an operator must decide.
    fn refuse_other_owners_objects<'e>(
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
            if conflict.owner == Owner::Operator
                && self.publisher.was_minted_for(&conflict.object, &account.organisation.uuid)
            {
                self.publisher.assign_to_organisation(&conflict.object, &account.organisation.uuid)?;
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

    /// Rejects the objects that have a `cause`, and any objects that would be shared more widely without them.
    fn refuse_with_dependents<'e, 'c>(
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

        // If invalid objects prevent computing the markings, refuse them and try once more.
        let mut before = self.compute_markings(admission);
        if is_invalid_input_error(&before) {
            self.refuse_unparsable_objects(admission);
            before = self.compute_markings(admission);
        }

        admission.refuse_matching(cause);
        match before.and_then(|before| self.refuse_objects_with_weakened_marking(&before, admission)) {
            Err(error) if error.kind == ErrorKind::Invalid => admission.refuse_matching(|_| Some(&error.message)),
            result => result?,
        }
        Ok(())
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

/// Returns whether a stored document already has exactly this object.
fn has_identical_copy(document: &StixDocumentView, object: &PostedObject<'_>, is_labelled: bool) -> bool {
    let ObjectStatusDetail { id, version, .. } = &object.detail;
    // An observable has no version, whatever it states.
    let copies = document.find_copies(id, version.parse().ok()).chain(document.find_copies(id, None));
    copies
        .take(COPIES_MAX)
        .any(|(_, copy)| is_same_object(object.json, &copy.json, is_labelled || copy.marking.tlp_is_default))
}

fn is_marking_or_extension_definition(id: &str) -> bool {
    id.contains("-definition--")
}

fn is_invalid_input_error<T>(result: &Result<T>) -> bool {
    result.as_ref().is_err_and(|error| error.kind == ErrorKind::Invalid)
}

/// Whether two JSON texts are the same object, ignoring a marking that the hub added to the stored one.
fn is_same_object(posted: &str, stored: &str, is_labelled: bool) -> bool {
    const MARKINGS: &str = "object_marking_refs";
    if posted == stored {
        return true;
    }

    let parse = |text| serde_json::from_str::<serde_json::Map<String, Value>>(text);
    let Ok(posted) = parse(posted) else { return false };
    let Ok(mut stored) = parse(stored) else { return false };
    if is_labelled && !posted.contains_key(MARKINGS) {
        stored.remove(MARKINGS);
    }
    posted == stored
}

/// The new objects, plus the known objects that restrict them and everything these refer to. A marking depends on definitions,
/// relationship endpoints, containers and victims.
fn select_new_with_context<'e>(objects: &[PostedObject<'e>], statuses: &[PostedStatus]) -> Vec<&'e str> {
    // Select the new objects. Index the known ones by their own id, and by the ids that they restrict.
    let mut known = HashMap::<&str, Vec<usize>>::new();
    let mut selected = BTreeSet::new();
    let mut restrictors = HashMap::<String, Vec<usize>>::new();
    for (position, (object, status)) in objects.iter().zip(statuses).enumerate() {
        if *status != PostedStatus::Known {
            selected.insert(position);
        } else {
            known.entry(&object.detail.id).or_default().push(position);
            for id in extract_restricted_ids(object.json) {
                restrictors.entry(id).or_default().push(position);
            }
        }
    }

    select_linked_objects(objects, &mut selected, |object| restrictors.remove(&object.detail.id).unwrap_or_default());
    select_linked_objects(objects, &mut selected, |object| {
        if known.is_empty() {
            return Vec::new();
        }
        // Write the JSON anew, because an escape sequence could hide an id from a search of the text.
        let json =
            serde_json::from_str::<Value>(object.json).map_or_else(|_| object.json.to_owned(), |json| json.to_string());
        json.split('"').filter_map(|text| known.remove(text)).flatten().collect()
    });
    selected.into_iter().filter_map(|position| Some(objects.get(position)?.json)).collect()
}

/// Adds the positions that `linked` returns for a selected object, directly or through others.
fn select_linked_objects(
    objects: &[PostedObject<'_>],
    selected: &mut BTreeSet<usize>,
    mut linked: impl FnMut(&PostedObject<'_>) -> Vec<usize>,
) {
    let mut to_visit = Vec::from_iter(selected.iter().copied());
    while let Some(object) = to_visit.pop().and_then(|position| objects.get(position)) {
        to_visit.extend(linked(object).into_iter().filter(|position| selected.insert(*position)));
    }
}

/// The ids that an object contains, or names as a victim.
fn extract_restricted_ids(json: &str) -> Vec<String> {
    #[derive(serde::Deserialize)]
    struct References {
        #[serde(default)]
        object_refs: Vec<String>,
        relationship_type: Option<String>,
        target_ref: Option<String>,
    }

    let Ok(object) = serde_json::from_str::<References>(json) else { return Vec::new() };
    let is_attack = matches!(object.relationship_type.as_deref(), Some("targets" | "compromises"));
    let mut ids = object.object_refs;
    if is_attack {
        ids.extend(object.target_ref);
    }
    ids
}

const DESTROYED: &str = "this version was withdrawn; send one with a later `modified` if it is to be shared again";

fn hash_stix_version(json: &str) -> StixVersionHash {
    let StixIdAndVersion { id, modified, .. } = serde_json::from_str(json).unwrap_or_default();
    Uuid::new_v5(&Uuid::NAMESPACE_URL, (id + &modified.unwrap_or_default()).as_bytes()).into_bytes()
}

const FOREIGN: &str = "this id belongs to somebody else, and only its owner may change it; send an object with a new id, or a note or an opinion";
const DEPENDENT: &str = "it takes its marking from an object that was refused; send it again with that marking";
/// Maximum rounds of rejecting objects whose marking depended on a rejected object. After that, all objects are rejected.
const ROUNDS_MAX: usize = 4;

/// Returns whether an object is marked less strictly than the same version in `before`.
fn has_weaker_marking(object: &ServedStixObject, before: &StixDocumentView) -> bool {
    let mut earlier = before.find_versions(&object.id).filter(|(_, earlier)| earlier.version == object.version);
    !is_marking_or_extension_definition(&object.id)
        && earlier.any(|(_, copy)| !object.marking.at_least_as_strict_as(&copy.marking))
}
