//! Erases or corrects a value. A version is signed as a whole, so it is destroyed as a whole; its owner can publish the rest again.

use cresset_interop::fields::text;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::public::EraseCause;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_provenance::objects::ObjectRecord;

use super::{EraseRequest, ErasedObject, Erasure, Needle, Rest, Subjects};
use crate::error::{ErrorKind, ServiceError};
use crate::publish::revise::{self, Edit, Revised};
use crate::withdrawal::{Class, Destruction, Order};

/// Stands in a text where the value was.
const ERASED: &str = "[erased]";
/// Longest replacement.
const REPLACEMENT_BYTES_MAX: usize = 2_048;

impl Rest {
    pub(super) fn check(&self, needle: &Needle) -> Result<(), ServiceError> {
        match self {
            Self::Replace(with) if with.trim().is_empty() || with.len() > REPLACEMENT_BYTES_MAX => {
                Err(ServiceError::usage(format!("the correct value must have 1 to {REPLACEMENT_BYTES_MAX} bytes")))
            }
            Self::Replace(with) if needle.is_in(with) => {
                Err(ServiceError::usage("the correct value contains the wrong one").hint("give more of the wrong text"))
            }
            _ => Ok(()),
        }
    }
}

impl Subjects {
    /// Erases the value from the objects and items of a request, for the Unix user `by`. It can be repeated after an error.
    pub fn erase(&self, request: &EraseRequest, by: u32) -> Result<Erasure, ServiceError> {
        let needle = Needle::new(&request.value)?;
        request.rest.check(&needle)?;
        if needle.is_in(&request.reason) {
            return Err(ServiceError::usage("the reason is recorded for good, and must not contain the value")
                .hint("give the number of the request instead"));
        }
        let parse = |uuid: &String| ObjectUuid::parse_hyphenated(uuid).map_err(|_| ServiceError::usage("invalid UUID"));
        let objects = request.objects.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let mut erasure = Erasure::default();
        if !request.items.is_empty() {
            self.search_items(&needle, &mut |item| {
                if !request.items.contains(&item) {
                    return Ok(false);
                }
                let object = item.object.as_ref().map(parse).transpose()?;
                let is_held = object.map_or(Ok(None), |uuid| self.withdrawals.legal_hold(&uuid))?.is_some();
                if is_held { &mut erasure.held_items } else { &mut erasure.items }.push(item);
                Ok(!is_held)
            })?;
            self.publisher.store.purge_deleted_rows()?;
        }
        for uuid in objects {
            erasure.objects.push(self.erase_object(&uuid, &needle, request, by)?);
        }
        Ok(erasure)
    }

    fn erase_object(
        &self,
        uuid: &ObjectUuid,
        needle: &Needle,
        request: &EraseRequest,
        by: u32,
    ) -> Result<ErasedObject, ServiceError> {
        let publisher = &*self.publisher;
        let mut erased = ErasedObject { uuid: uuid.hyphenated(), ..ErasedObject::default() };
        let hits = self.hits(uuid, needle, &mut 0)?;
        let is_served = self.is_served(uuid, &hits)?;
        let (own, mut doomed): (Vec<ObjectRecord>, Vec<_>) =
            hits.into_iter().map(|hit| hit.record).partition(|record| record.origin == publisher.me);
        if let Some(newest) = own.iter().map(|record| record.object.version).max() {
            // First, so that the rest is never lost, and no MISP server deletes the event for good in between.
            let revised = if is_served { self.revise(uuid, needle, &request.rest) } else { Ok(None) };
            match revised.and_then(|revised| revised.map(|rest| rest.publish(publisher, Some(by))).transpose()) {
                Ok(published) => erased.republished = published,
                Err(error) if error.kind == ErrorKind::Invalid => erased.obstacle = Some(error.message),
                Err(error) => return Err(error),
            }
            if erased.obstacle.is_some() && matches!(request.rest, Rest::Replace(_)) {
                // Nobody asked for it to be lost.
                return Ok(erased);
            }
            let (reason, by) = (request.reason.clone(), format!("user {by}"));
            self.withdrawals.withdraw_up_to(&Order { uuid: *uuid, class: Class::PersonalData, reason, by }, newest)?;
            erased.withdrawn = true;
            let earlier = publisher.store.object_records(uuid)?.into_iter().filter(|record| {
                record.origin == publisher.me && record.object.version <= newest && record.data_key.is_some()
            });
            doomed.extend(earlier);
        }
        if matches!(request.rest, Rest::Replace(_)) {
            // Only its owner corrects an object.
            doomed.retain(|record| record.origin == publisher.me);
        }
        let received = doomed.iter().filter(|record| record.origin != publisher.me).map(|record| record.object);
        let received: Vec<_> = received.collect();
        if !received.is_empty() {
            self.ledger.add(&received).map_err(|error| ServiceError::internal(error.to_string()))?;
        }
        // This also closes the review case of a held version.
        doomed.iter().try_for_each(|record| self.withdrawals.hide(record))?;
        for (record, outcome) in doomed.iter().zip(self.withdrawals.destroy(&doomed, EraseCause::DataSubject)?) {
            match outcome {
                Destruction::Destroyed => drop(erased.destroyed.insert(record.object.version.0)),
                Destruction::Held(ground) => erased.legal_hold = Some(ground),
            }
        }
        Ok(erased)
    }

    /// The next version of an own object; `None` if none is asked for.
    pub(super) fn revise(
        &self,
        uuid: &ObjectUuid,
        needle: &Needle,
        rest: &Rest,
    ) -> Result<Option<Revised>, ServiceError> {
        let replacement = match rest {
            Rest::Withdraw => return Ok(None),
            Rest::Republish => None,
            Rest::Replace(with) => Some(with.trim()),
        };
        let revised = revise::prepare(&self.publisher, uuid, |schema, unit| edit(schema, unit, needle, replacement))?;
        if needle.is_in_document(&revised.document) {
            return Err(ServiceError::usage("the value is in a part of it that cannot be changed here"));
        }
        Ok(Some(revised))
    }
}

/// Texts keep their other words. An indicator or a tag that is about the subject goes, and so does an attachment.
fn edit(schema: &dyn Schema, unit: &Unit, needle: &Needle, replacement: Option<&str>) -> Edit {
    if !needle.is_in_unit(unit) {
        return Edit::Keep;
    }
    let mut fields = Vec::new();
    // Generalised forms are derived again.
    for field in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
        let content = text(field).unwrap_or_default();
        let (is_in_text, is_value) = (needle.is_in(&content), schema.roles(unit, field).has(FieldRoles::VALUE));
        let cannot_change = needle.is_in_path(field) || needle.is_in_attachment(&content);
        if unit.kind != UnitKind::Container && (cannot_change || (is_in_text && is_value && replacement.is_none())) {
            return Edit::Remove;
        }
        if is_in_text {
            let changed = needle.replace(&content, replacement.unwrap_or(ERASED));
            fields.push(Attribute { path: field.path.clone(), value: serde_json::Value::from(changed).to_string() });
        } else if !cannot_change {
            fields.push(field.clone());
        }
    }
    Edit::Replace(fields)
}
