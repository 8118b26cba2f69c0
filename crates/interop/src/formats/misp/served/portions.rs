//! Serves events in portions, because a large event would exhaust memory as JSON values.

use std::sync::Arc;

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::view::VerifiedView;
use serde_json::Value;

use super::event::{Organisation, ServedEvent, ServerContext};
use super::fields::{Numbering, is_true};
use super::markings::EventLabels;
use crate::formats::format::RebuildError;
use crate::formats::misp::portions::{CONTENT, PortionPlan};
use crate::formats::misp::require_misp_media_type;
use crate::formats::misp::wrapper::path_without_wrapper;

/// Builds a served event one portion at a time.
///
/// Each portion has the event's own fields and labels, and a part of its elements, complete as in the whole event. A small event is one
/// portion. Attributes come first, then objects, then all else.
#[derive(Clone, Debug)]
pub struct EventPortions {
    view: VerifiedView,
    plan: PortionPlan,
    markings: Arc<EventLabels>,
    host: Organisation,
    creator: Organisation,
    published: UnixSeconds,
    numbering: Numbering,
}

impl EventPortions {
    /// Plans the portions for a view of an event.
    ///
    /// # Errors
    /// The view has another format, or cannot be written as readable JSON. Conflicting paths are detected only when their portion
    /// is built.
    pub fn new(view: VerifiedView, context: ServerContext<'_>) -> Result<Self, RebuildError> {
        require_misp_media_type(&view)?;
        let plan = PortionPlan::from_view(&view)?;
        Self::from_plan(view, plan, context)
    }

    pub fn from_plan(view: VerifiedView, plan: PortionPlan, context: ServerContext<'_>) -> Result<Self, RebuildError> {
        if plan.has_out_of_range_number {
            return Err(RebuildError::Number);
        }
        let markings = Arc::new(EventLabels::from_units(view.units(), &view.share().marking));
        let ServerContext { host, creator, published } = context;
        let numbering = Numbering::default();
        Ok(Self { view, plan, markings, host: host.clone(), creator: creator.clone(), published, numbering })
    }

    /// Uses the numeric ids of a server.
    #[must_use]
    pub fn with_numbering(self, numbering: Numbering) -> Self {
        Self { numbering, ..self }
    }

    pub fn uuid(&self) -> &ObjectUuid {
        &self.view.share().uuid
    }

    /// Whether the whole event is one portion.
    pub fn is_one(&self) -> bool {
        self.plan.portion_count() == 1
    }

    /// The number of portions.
    pub fn portion_count(&self) -> u32 {
        self.plan.portion_count()
    }

    /// An estimate of the memory that it takes.
    pub fn bytes(&self) -> usize {
        const UNIT_OVERHEAD_BYTES: usize = 96;
        let units = self.view.units();
        usize::try_from(units.octets()).unwrap_or(usize::MAX).saturating_add(units.len() * UNIT_OVERHEAD_BYTES)
    }

    /// Builds the portions lazily. `attribute_count` is a running total, so the last portion has the event's count.
    ///
    /// # Errors
    /// As [`crate::Format::rebuild`].
    pub fn iter(&self) -> impl Iterator<Item = Result<ServedEvent, RebuildError>> {
        let mut count = 0;
        (0..self.plan.portion_count()).map(move |number| {
            let mut event = self.build_portion(number)?;
            count += event.attributes().filter(|(_, attribute)| !is_true(attribute.get("deleted"))).count();
            event.fields.insert(COUNT.to_owned(), count.to_string().into());
            Ok(event)
        })
    }

    /// The event's own fields and labels, with its `attribute_count`. The elements of an ordinary event are counted, not rebuilt.
    ///
    /// # Errors
    /// As [`Self::iter`].
    pub fn metadata(&self) -> Result<ServedEvent, RebuildError> {
        // A portion number beyond the last selects no elements, which leaves only the event's own fields.
        let mut event = self.build_portion(self.plan.portion_count())?;
        match self.try_count_attributes_from_units() {
            Some(count) => drop(event.fields.insert(COUNT.to_owned(), count.to_string().into())),
            None => event = self.iter().try_fold(event, |_, portion| portion)?,
        }
        event.retain_metadata();
        Ok(event)
    }

    /// Whether every element is an attribute that is served without tags or other parts.
    pub fn has_only_bare_attributes(&self) -> bool {
        let event_tags = &self.markings.container().tags;
        let mut labels = self.markings.distinct.iter().chain([&self.markings.without_uuid]);
        let attributes = self.view.units().of_kind(UnitKind::Attribute);
        self.view.is_full()
            && labels.all(|labels| labels.tags == *event_tags)
            && attributes.take_while(|unit| is_flat_attribute(unit)).count() == self.plan.element_unit_count()
    }

    /// The number of attributes, unless something is withheld, deleted or misplaced.
    fn try_count_attributes_from_units(&self) -> Option<usize> {
        let is_deleted = |field: &Attribute| {
            matches!(field.path.last(), Some(PathStep::Key(key)) if key == "deleted") && field.value != "false"
        };
        if !self.view.is_full() {
            return None;
        }

        let mut count = 0;
        for unit in self.view.units().iter() {
            let is_attribute = unit.kind == UnitKind::Attribute;
            if unit.attributes.iter().any(is_deleted) || is_attribute != unit.attributes.iter().any(is_attribute_value)
            {
                return None;
            }
            count += usize::from(is_attribute);
        }
        Some(count)
    }

    /// Builds one portion, without a correct `attribute_count`. One beyond the last has no elements.
    ///
    /// # Errors
    /// As [`Self::iter`].
    pub fn build_portion(&self, number: u32) -> Result<ServedEvent, RebuildError> {
        let document = self.plan.build_document(&self.view, number)?.finish_or_empty();
        let context = ServerContext { host: &self.host, creator: &self.creator, published: self.published };
        ServedEvent::from_document(self.view.share(), &document, self.markings.clone(), context, self.numbering.clone())
    }
}

const COUNT: &str = "attribute_count";

/// Whether a field is the value of an attribute of the event, or of one of its objects.
fn is_attribute_value(field: &Attribute) -> bool {
    use PathStep::Key;
    match path_without_wrapper(field) {
        [Key(list), _, Key(key)] => key == "value" && list == "Attribute",
        [Key(outer), _, Key(list), _, Key(key)] => key == "value" && list == "Attribute" && outer == "Object",
        _ => false,
    }
}

/// Whether a unit is an attribute of the event itself, with a text as its value and no nested fields.
fn is_flat_attribute(unit: &Unit) -> bool {
    use PathStep::Key;
    let is_flat =
        |field: &Attribute| matches!(path_without_wrapper(field), [Key(list), _, Key(_)] if list == "Attribute");
    unit.attributes.iter().all(is_flat)
        && unit.attributes.iter().any(|field| is_attribute_value(field) && field.value.starts_with('"'))
}

impl ServedEvent {
    /// Joins portions into one event; `None` if there are none.
    pub fn joined<E>(portions: impl IntoIterator<Item = Result<Self, E>>) -> Result<Option<Self>, E> {
        let mut portions = portions.into_iter();
        let Some(mut whole) = portions.next().transpose()? else { return Ok(None) };
        for portion in portions {
            let Self { mut fields, .. } = portion?;
            for list in CONTENT {
                if let (Some(Value::Array(members)), Some(Value::Array(more))) =
                    (whole.fields.get_mut(list), fields.get_mut(list))
                {
                    members.append(more);
                }
            }
            whole.fields.extend(fields.remove_entry(COUNT));
        }
        Ok(Some(whole))
    }
}

#[cfg(test)]
mod tests;
