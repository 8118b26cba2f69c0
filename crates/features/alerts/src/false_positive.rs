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
                          `cresset blocklist benign add` removes it here without telling anybody";

/// The subject of a false-positive report, and the restrictions that its author set.
pub(crate) struct FalsePositiveTarget {
    pub(crate) object: ObjectUuid,
    pub(crate) unit: Option<ObjectUuid>,
    pub(crate) label: Option<Tlp>,
    pub(crate) names_recipients: bool,
}

impl AlertService {
    /// Acts at this hub on an analyst's report that an indicator, such as an address, is harmless. It stores a
    /// false-positive sighting, a record that takes the indicator out of this hub's block lists without waiting for
    /// the hub that published it. Returns a warning for the analyst if indicators stay in detection, and `None` if
    /// the sighting was stored or there was nothing to remove.
    pub(crate) fn record_false_positive_sighting(
        &self,
        author: &AlertAuthor,
        target: &FalsePositiveTarget,
    ) -> Result<Option<&'static str>, ServiceError> {
        // Find the indicators in use for detection, in the reported part (unit) or else in the whole object.
        let Some(opened) = self.reader(author).get(&target.object)? else { return Ok(None) };
        let schema = self.access.formats().schema(&opened.view().share().media_type);
        let mut matching = indicators(schema, opened.view())
            .filter(|indicator| indicator.to_detect && target.unit.is_none_or(|unit| unit == indicator.uuid));

        // A sighting is about one indicator, so the report must single one out.
        let Some(indicator) = matching.next() else { return Ok(None) };
        if matching.next().is_some() {
            return Ok(Some(NO_UNIT));
        }

        // Sightings are shared too. If the author named recipients or chose a stricter label than the indicator's,
        // a sighting could reach hubs that the report does not, so store none.
        if target.names_recipients || target.label > Some(indicator.marking.tlp) {
            return Ok(Some(RESTRICTED));
        }

        let sighting = Sighting {
            uuid: ObjectUuid(uuid::Uuid::new_v4().into_bytes()),
            event: target.object,
            attribute: indicator.uuid,
            seen: UnixSeconds(self.now()),
            kind: SightingKind::FalsePositive,
        };
        self.sightings.store_reported(&author.principal(), vec![(sighting, SOURCE.to_owned())])?;
        Ok(None)
    }
}
