//! Decides what a withdrawn or restricted input means for each object derived from it, and withdraws or hides that
//! object (`protocol-spec/13-withdrawal.md`, 13.7).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;

use cresset_interop::annotation::is_annotation;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::class::is_stronger_class;
use super::{Class, LocalWithdrawalRequest, WithdrawalCase, Withdrawals};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::ownership::load_own_versions;
use crate::error::ServiceError;
use crate::publish::derived::dependents::{self, Dependent};
use crate::publish::derived::{ALL_VERSIONS, RaisedParts, find_missing_restriction, load_container_class};
use crate::tables::Table;

/// These reasons do not name the input, because their readers may not be allowed to know about it.
const INPUT_WITHDRAWN: &str = "an input was withdrawn";
const INPUT_RESTRICTED: &str = "an input has a stricter marking now";
const INPUT_UNSHARED: &str = "an input is no longer shared with this hub";

impl Withdrawals {
    pub(super) fn propagate_to_direct_dependents(
        &self,
        input: &ObjectUuid,
        among: &RangeInclusive<ObjectVersion>,
    ) -> Result<(), ServiceError> {
        self.propagate_input_changes(dependents::find_direct_dependents(&self.publisher, input)?, among)
    }

    /// Takes back derived objects (`dependents`), such as reports, when the input that they were made from is
    /// withdrawn, no longer shared, or restricted by one of `input_versions`. Our own are withdrawn; those of other
    /// hubs can only be hidden here.
    pub(super) fn propagate_input_changes(
        &self,
        dependents: impl IntoIterator<Item = Dependent>,
        input_versions: &RangeInclusive<ObjectVersion>,
    ) -> Result<(), ServiceError> {
        let now = self.log.now();

        // Many objects may share an input, whose versions are then compared only once.
        let mut raised_by_input = BTreeMap::new();
        for dependent in dependents {
            // A withdrawn input takes the derived object with it. The class is the kind of reason.
            if let Some(class) = self.find_input_withdrawal_class(&dependent)? {
                self.withdraw_or_hide_dependent(&dependent, class, INPUT_WITHDRAWN)?;
                continue;
            }

            // A stricter input leads at most to a withdrawal for source protection. Skip the comparison if even
            // that would change nothing.
            if !self.would_withdrawal_apply(&dependent.record, Class::SourceProtection)? {
                continue;
            }

            // Find the parts of the input that have become stricter (raised), and act if they affect this object.
            let raised = match raised_by_input.entry(dependent.source) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(self.find_more_strictly_marked_parts(&dependent.source, input_versions, now)?)
                }
            };

            // Withdraw or hide the derived object if its input is stricter now, or no longer shared with this hub.
            if let Some(class) = self.withdrawal_class_for_restricted_input(&dependent, raised)? {
                // A hub that may be compromised can have derived objects hidden, but not destroyed.
                let origin = dependent.source.origin;
                let is_distrusted = origin != self.log.me && self.log.membership.snapshot().may_be_compromised(&origin);
                let class = if is_distrusted { Class::Error } else { class };
                self.withdraw_or_hide_dependent(&dependent, class, INPUT_RESTRICTED)?;
            } else if self.is_annotated_object_now_unshared(&dependent)? {
                self.withdraw_or_hide_dependent(&dependent, Class::Error, INPUT_UNSHARED)?;
            }
        }
        Ok(())
    }

    /// The parts of an input that one of `versions` marks more strictly.
    fn find_more_strictly_marked_parts(
        &self,
        input: &LineageSource,
        versions: &RangeInclusive<ObjectVersion>,
        now: UnixSeconds,
    ) -> Result<RaisedParts, StoreError> {
        // An input can arrive after its later versions.
        let versions = if *versions.start() == input.version { &ALL_VERSIONS } else { versions };
        RaisedParts::from_later_versions(self.publisher.catalog(), input, versions, now)
    }

    /// The class in which a later version of its input takes a dependent back. A mere assumption hides it, and destroys nothing.
    fn withdrawal_class_for_restricted_input(
        &self,
        dependent: &Dependent,
        raised: &RaisedParts,
    ) -> Result<Option<Class>, StoreError> {
        if self.lacks_restriction_of_input(dependent)? {
            return Ok(Some(Class::SourceProtection));
        }

        let catalog = self.publisher.catalog();
        let now = self.log.now();
        if !raised.is_violated_by(catalog, &dependent.record, now)? {
            return Ok(None);
        }

        let is_confirmed = raised.without_assumed_markings().is_violated_by(catalog, &dependent.record, now)?;
        let destroys = is_confirmed && !self.predates_upgrade(dependent)?;
        Ok(Some(if destroys { Class::SourceProtection } else { Class::Error }))
    }

    /// Whether a note is about another hub's object, of which this hub has since got the empty version that ends its access.
    fn is_annotated_object_now_unshared(
        &self,
        Dependent { record, source, .. }: &Dependent,
    ) -> Result<bool, StoreError> {
        if !is_annotation(&record.object.uuid) || source.origin == self.log.me {
            return Ok(false);
        }

        let versions = self.store.catalog.unfiltered_version_history(&source.uuid)?;
        let had_content = versions.iter().any(|copy| copy.object.version == source.version && copy.units > 1);
        Ok(had_content && versions.last().is_some_and(|newest| newest.units == 1))
    }

    /// Whether an earlier release stored a dependent and all versions of its input, so that no plan has shown this effect.
    fn predates_upgrade(&self, dependent: &Dependent) -> Result<bool, StoreError> {
        let upgraded: UnixSeconds =
            Table::CascadeRewound.open(&self.store).get_cbor("")?.unwrap_or_else(|| self.log.now());
        if dependent.record.stored >= upgraded {
            return Ok(false);
        }

        // Sending a version again stores another copy of it.
        let copies = self.store.catalog.object_records(&dependent.source.uuid)?;
        let newest_then = copies.iter().filter(|copy| copy.stored < upgraded).map(|copy| copy.object.version).max();
        Ok(copies.iter().all(|copy| Some(copy.object.version) <= newest_then))
    }

    fn find_input_withdrawal_class(
        &self,
        Dependent { record, source, .. }: &Dependent,
    ) -> Result<Option<Class>, StoreError> {
        let class = lineage::load_withdrawal_reason(&self.store, source)?;
        if class.is_none() || record.origin == self.log.me || source.origin != self.log.me {
            return Ok(class);
        }

        // A version that this hub keeps was withdrawn from some hubs only, and the author's may not be among them.
        let versions = load_own_versions(self.publisher.catalog(), &source.uuid)?;
        let is_kept =
            versions.iter().any(|own| own.object.version == source.version && own.standing == ObjectStatus::Own);
        Ok(if is_kept { None } else { class })
    }

    /// Whether the current version of a declared input has, as a whole, a restriction that the dependent lacks.
    fn lacks_restriction_of_input(&self, dependent: &Dependent) -> Result<bool, StoreError> {
        if !dependent.is_declared {
            return Ok(false);
        }

        let catalog = self.publisher.catalog();
        let current = self.store.catalog.unfiltered_current(&dependent.source.uuid)?.live();
        let Some(later) = current.filter(|copy| copy.object.version > dependent.source.version) else {
            return Ok(false);
        };
        let classes = load_container_class(catalog, &dependent.record)?.zip(load_container_class(catalog, &later)?);
        Ok(classes.is_some_and(|(derived, input)| find_missing_restriction(&derived, &input, self.log.now()).is_some()))
    }

    /// Whether taking a version back in this class has any effect.
    fn would_withdrawal_apply(&self, derived: &ObjectRecord, class: Class) -> Result<bool, StoreError> {
        if derived.origin != self.log.me {
            return Ok(derived.standing == ObjectStatus::Admitted);
        }

        let case = WithdrawalCase::get(&self.store, &derived.object.log, derived.object.index)?;
        Ok(case.is_none_or(|case| is_stronger_class(class, case.class.0)))
    }

    /// Withdraws an own version and those before it, or hides a received one.
    fn withdraw_or_hide_dependent(
        &self,
        dependent: &Dependent,
        class: Class,
        reason: &str,
    ) -> Result<(), ServiceError> {
        let Dependent { record, source, .. } = dependent;
        if !self.would_withdrawal_apply(record, class)? {
            return Ok(());
        }
        if record.origin != self.log.me {
            return Ok(self.hide_received_derived_object(record)?);
        }

        let object = record.object;
        let request = LocalWithdrawalRequest::new(object.uuid, class, reason, "an input");
        self.withdraw_up_to(&request, object.version)?;
        tracing::warn!(object = %object.uuid.hyphenated(), input = %source.uuid.hyphenated(), reason, "a derived object is withdrawn");
        Ok(())
    }

    /// Stops serving another hub's derived object. Only its owner's withdrawal destroys it.
    pub(super) fn hide_received_derived_object(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        if record.standing != ObjectStatus::Admitted {
            return Ok(());
        }

        self.hide_copy_without_withdrawal(record)?;
        tracing::info!(object = %record.object.uuid.hyphenated(), "another hub's derived object is no longer served");
        Ok(())
    }
}
