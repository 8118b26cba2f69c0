//! Removes a value that was reported as a false positive from detection at this hub, without waiting for its owner.

use cresset_hub::error::ServiceError;
use cresset_interop::indicator::indicators;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use crate::author::AlertAuthor;
use crate::service::AlertService;

const SOURCE: &str = "false-positive report";
const NO_UNIT: &str =
    "the object's values stay in block lists and streams: to remove one, report the unit (attribute) that contains it";
const RESTRICTED: &str = "the value stays in block lists and streams, because a sighting would reach more hubs than this report; \
                          `cresset benign add` removes it here without telling anybody";

/// The subject of a false-positive report, and the restrictions that its author set.
pub(crate) struct FalsePositiveTarget {
    pub(crate) object: ObjectUuid,
    pub(crate) unit: Option<ObjectUuid>,
    pub(crate) label: Option<Tlp>,
    pub(crate) names_recipients: bool,
}

impl AlertService {
    /// Stores a false-positive sighting of the reported indicator. Returns a warning if indicators stay in detection.
    pub(crate) fn add_false_positive(
        &self,
        by: &AlertAuthor,
        reported: &FalsePositiveTarget,
    ) -> Result<Option<&'static str>, ServiceError> {
        let Some(opened) = self.reader(by).get(&reported.object)? else { return Ok(None) };
        let schema = self.access.formats().schema(&opened.view().share().media_type);
        let mut named = indicators(schema, opened.view())
            .filter(|indicator| indicator.to_detect && reported.unit.is_none_or(|unit| unit == indicator.uuid));
        let Some(indicator) = named.next() else { return Ok(None) };
        if named.next().is_some() {
            return Ok(Some(NO_UNIT));
        }
        if reported.names_recipients || reported.label > Some(indicator.marking.tlp) {
            return Ok(Some(RESTRICTED));
        }
        let sighting = Sighting {
            uuid: ObjectUuid(uuid::Uuid::new_v4().into_bytes()),
            event: reported.object,
            attribute: indicator.uuid,
            seen: UnixSeconds(self.now()),
            kind: SightingKind::FalsePositive,
        };
        self.sightings.report(&by.principal(), vec![(sighting, SOURCE.to_owned())])?;
        Ok(None)
    }
}
