//! An object, a value or a topic as a row of a list.

use std::fmt::Display;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Memo, ObjectHandle, ObjectTimes, ReadGrant, Reader, VisibleObject};
use cresset_hub::catalog::{creator_organisation_name, extract_short_title};
use cresset_hub::text::{UNDATED, format_day_range, format_origin_via_hub, format_utc_day, title_with_exercise_marker};
use cresset_interop::alert::{MESSAGE_MEDIA_TYPE, tlp_label};
use cresset_interop::fields::{is_converter_tag, labels};
use cresset_interop::short_name;
use cresset_protocol::ids::Country;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_provenance::StoreError;
use cresset_ui::text::format_source_country;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum number of tags in a row, and maximum length of a tag.
const TAGS_MAX: usize = 32;
const TAG_BYTES_MAX: usize = 256;
/// The title under which a message is listed, since it has none of its own.
pub const MESSAGE_TITLE: &str = "Message between hubs";

/// A summary of an object's current version, limited to what the reader may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectRow {
    /// Its UUID.
    pub uuid: String,
    /// The shortened title; empty if there is none or policy withholds it.
    pub title: String,
    /// Whether the object contains exercise data. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// Such as `misp`, `stix`, `csaf` or `alert`.
    pub format: String,
    /// The strictest label of the visible parts, such as `TLP:AMBER`.
    #[serde(with = "tlp_label")]
    #[schema(value_type = String)]
    pub tlp: Tlp,
    /// The publishing hub's country; `null` if policy withholds it.
    pub country: Option<String>,
    /// The origin if imported from another consortium, such as `FI in north`. `country` is then the importing hub's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The creating organisation; `null` if it is not stated or policy withholds it.
    pub organisation: Option<String>,
    /// When this hub stored this version, in POSIX seconds.
    pub stored_at: u64,
    /// The author's date, in POSIX seconds. Never later than `stored_at`.
    #[serde(default)]
    pub reported_at: u64,
    /// Whether `reported_at` is the arrival, because the date is missing, withheld or in the future.
    #[serde(default)]
    pub undated: bool,
    /// When the activity was seen; `null` if the object does not say or policy withholds it.
    pub observed: Option<ObservedPeriod>,
    /// The first tags on the object as a whole, sorted.
    pub tags: Vec<String>,
}

/// The first and the last time at which an activity was seen, in POSIX seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObservedPeriod {
    /// The earliest time that the object states.
    pub first: u64,
    /// The latest.
    pub last: u64,
}

/// The fields of a row that come from the object's content.
#[derive(Clone)]
struct ObjectRowHeading {
    title: String,
    organisation: String,
    tags: Vec<String>,
    times: ObjectTimes,
}

/// The country of the hub that published an object, unless policy withholds it.
pub fn find_visible_origin_country(
    context: &GatewayContext,
    handle: &ObjectHandle,
    grant: &ReadGrant,
) -> Option<Country> {
    if grant.is_anonymous() {
        return None;
    }
    let snapshot = context.hub.membership();
    snapshot.roster.hub(&handle.origin).map(|hub| hub.country)
}

impl ObjectRow {
    /// Builds the row for an opened object. Add [its origin](Self::load_import_origin) before showing it.
    pub fn from_view(context: &GatewayContext, opened: &AuthorisedView) -> Self {
        Self::new(context, opened.handle(), opened.grant(), ObjectRowHeading::from_view(context, opened))
    }

    /// Builds the row for an object that `reader` has listed, or returns `None` if it is unreadable. The object is opened only if
    /// part of it is withheld. Reading TLP:RED is logged.
    pub fn load_for_visible_object(
        context: &GatewayContext,
        reader: &Reader<'_>,
        listed: &VisibleObject,
    ) -> Result<Option<Self>, StoreError> {
        let VisibleObject { handle, grant } = listed;

        let heading = if grant.shows_all_unchanged() {
            // Nothing is withheld, so the stored summary can be shown.
            let summary = reader.describe_and_log_red_read(handle, grant)?;
            Some(ObjectRowHeading {
                title: summary.title.unwrap_or_default().to_owned(),
                organisation: summary.creator.map_or_default(|(name, _)| name.to_owned()),
                tags: select_row_tags(summary.tags.into_iter().map(str::to_owned).collect()),
                times: reader.load_times(handle, grant)?,
            })
        } else if grant.strictest_tlp() == Tlp::Red {
            // Bypass the cache, which would not log the read if only a tag is TLP:RED.
            reader.open(handle)?.map(|opened| ObjectRowHeading::from_view(context, &opened))
        } else {
            reader
                .derive_cached(handle, |opened| Some(ObjectRowHeading::from_view(context, &opened)))?
                .as_deref()
                .cloned()
        };

        Ok(heading.map(|heading| Self::new(context, handle, grant, heading)))
    }

    /// Adds the origin of an imported object. This is a separate step, so that rows used only for sorting need no verification.
    pub fn load_import_origin(
        self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
        grant: &ReadGrant,
    ) -> Result<Self, StoreError> {
        Ok(Self { imported_from: reader.describe_import_origin(handle, grant)?, ..self })
    }

    /// The day on which it was reported, with a remark if that is only its arrival.
    pub fn format_reported_day(&self) -> String {
        format_utc_day(self.reported_at) + if self.undated { UNDATED } else { "" }
    }

    /// The days on which the activity was seen.
    pub fn format_observed_days(&self) -> Option<String> {
        self.observed.map(|period| format_day_range(period.first, period.last))
    }

    /// The title or a placeholder, marked if it is an exercise.
    pub(crate) fn format_title(&self) -> String {
        title_with_exercise_marker(self.title_or_placeholder(), self.exercise)
    }

    pub(crate) fn title_or_placeholder(&self) -> &str {
        if self.title.is_empty() { "Untitled" } else { &self.title }
    }

    /// The country that published it, and its origin if it was imported.
    pub(crate) fn format_source(&self) -> String {
        format_origin_via_hub(self.imported_from.as_deref(), format_source_country(self.country.as_deref()))
    }

    fn new(context: &GatewayContext, handle: &ObjectHandle, grant: &ReadGrant, heading: ObjectRowHeading) -> Self {
        Self {
            uuid: handle.object.uuid.hyphenated(),
            title: if handle.media_type() == Some(MESSAGE_MEDIA_TYPE) {
                MESSAGE_TITLE.to_owned()
            } else {
                heading.title
            },
            exercise: grant.shows_exercise(),
            format: short_name(handle.media_type().unwrap_or_default()).to_owned(),
            tlp: grant.strictest_tlp(),
            country: find_visible_origin_country(context, handle, grant).map(|country| country.to_string()),
            imported_from: None,
            organisation: Some(heading.organisation).filter(|name| !name.is_empty()),
            stored_at: handle.stored.0,
            reported_at: heading.times.reported,
            undated: heading.times.is_undated,
            observed: heading.times.observed.map(|(first, last)| ObservedPeriod { first, last }),
            tags: heading.tags,
        }
    }
}

impl ObjectRowHeading {
    fn from_view(context: &GatewayContext, opened: &AuthorisedView) -> Self {
        let schema = find_schema(context, opened);
        let units = opened.view().units();
        let tags = select_row_tags(labels(schema, units, FieldRoles::OBJECT_LABEL));
        Self {
            title: extract_short_title(schema, units),
            organisation: creator_organisation_name(schema, units),
            tags,
            times: opened.times(schema),
        }
    }
}

impl Memo for ObjectRowHeading {
    fn heap_bytes(&self) -> usize {
        let tags: usize = self.tags.iter().map(|tag| size_of::<String>() + tag.len()).sum();
        self.title.len() + self.organisation.len() + tags
    }
}

fn select_row_tags(mut tags: Vec<String>) -> Vec<String> {
    tags.retain(|tag| tag.len() <= TAG_BYTES_MAX && !is_converter_tag(tag));
    tags.sort_unstable();
    tags.dedup();
    tags.truncate(TAGS_MAX);
    tags
}

/// The kind of a name that is only a plain tag.
pub(crate) const TAG_KIND: &str = "tag";

/// A value or topic, with the number of objects that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Mention {
    /// `actor`, `malware`, `campaign`, `technique`, `vulnerability` or `product`; for a value its type in words, such as `domain`.
    pub kind: String,
    /// A topic's name, or a value in canonical form.
    pub name: String,
    /// How many of the objects covered by the response contain it.
    pub objects: usize,
}

impl Mention {
    pub(crate) fn new(kind: &str, name: impl Display, objects: usize) -> Self {
        Self { kind: kind.to_owned(), name: name.to_string(), objects }
    }
}

/// The schema of the object's format.
pub fn find_schema<'c>(context: &'c GatewayContext, object: &AuthorisedView) -> &'c dyn Schema {
    context.access.formats().schema(&object.view().share().media_type)
}
