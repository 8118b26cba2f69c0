//! OpenAPI schemas of MISP requests and responses. MISP encodes most numbers as strings. Unlisted event fields are served as is.
#![expect(dead_code, reason = "these types only describe OpenAPI schemas and are never constructed")]

use serde_json::Value;
use utoipa::ToSchema;

/// One term, a list of terms, or `{"OR": [..], "AND": [..], "NOT": [..]}`. A leading `!` negates, and `%` is a wildcard.
#[derive(ToSchema)]
#[schema(as = Terms)]
struct TermFilterParam(Value);

/// POSIX seconds, a date such as `2026-12-24`, or an age such as `7d`. A list of two values is a range.
#[derive(ToSchema)]
#[schema(as = Moments)]
struct TimeFilterParam(Value);

/// Search filters. `docs/reference/search.md` lists all parameters; unknown ones are rejected.
#[derive(ToSchema)]
#[schema(as = Filters)]
pub(super) struct RestSearchFilters {
    /// Value of an attribute.
    value: Option<TermFilterParam>,
    /// Type of an attribute.
    #[schema(rename = "type")]
    type_name: Option<TermFilterParam>,
    /// Category of an attribute.
    category: Option<TermFilterParam>,
    /// Name of an object.
    object_name: Option<TermFilterParam>,
    /// Name of an attribute in its object.
    object_relation: Option<TermFilterParam>,
    /// Whether an attribute is for detection.
    to_ids: Option<TermFilterParam>,
    /// Tags of an attribute or its event.
    tags: Option<TermFilterParam>,
    /// Tags of the event itself.
    event_tags: Option<TermFilterParam>,
    /// UUID of an event, an object or an attribute.
    uuid: Option<TermFilterParam>,
    /// Number or UUID of an event.
    eventid: Option<TermFilterParam>,
    /// Part of an event's title.
    eventinfo: Option<TermFilterParam>,
    /// Who created an event.
    org: Option<TermFilterParam>,
    /// Part of any text.
    searchall: Option<TermFilterParam>,
    /// Time of the last change.
    timestamp: Option<TimeFilterParam>,
    /// When this server received the event.
    publish_timestamp: Option<TimeFilterParam>,
    /// Earliest event date.
    from: Option<TimeFilterParam>,
    /// Latest event date.
    to: Option<TimeFilterParam>,
    /// 1 or `only` returns only deleted elements; `[0, 1]` returns both live and deleted ones.
    deleted: Option<Value>,
    /// Leave attributes and objects out.
    metadata: Option<bool>,
    /// Results per page.
    limit: Option<u32>,
    /// Page number, starting at 1.
    page: Option<u32>,
    /// `json`, `csv`, `text`, `suricata`, `bro`, `cache` or `stix2`.
    #[schema(rename = "returnFormat")]
    return_format: Option<String>,
    /// In `restSearch`: give each attribute a `decay_score`.
    #[schema(rename = "includeDecayScore")]
    include_decay_score: Option<bool>,
    /// In `restSearch`: leave out attributes whose score is below the threshold.
    #[schema(rename = "excludeDecayed")]
    exclude_decayed: Option<bool>,
    /// In `restSearch`: the threshold for `excludeDecayed`, from 0 to 100; 30 by default.
    score: Option<u8>,
    /// In `restSearch`: the lowest score. Without it, `text` leaves out stale values; 0 keeps them.
    min_score: Option<u8>,
    /// In `restSearch`: `lifetime` in days, `decay_speed`, `threshold` and `default_base_score`.
    #[schema(rename = "modelOverrides")]
    model_overrides: Option<Value>,
}

/// Options for viewing one event.
#[derive(ToSchema)]
#[schema(as = Shown)]
pub(super) struct EventViewOptions {
    /// 1 or `[0, 1]` includes deleted elements.
    deleted: Option<Value>,
    /// Leave attributes and objects out.
    metadata: Option<bool>,
    /// 0 omits the correlated events in `RelatedEvent`.
    #[schema(rename = "includeEventCorrelations")]
    include_event_correlations: Option<bool>,
}

/// One event in MISP's own form.
#[derive(ToSchema)]
pub(super) struct EventDocument {
    #[schema(rename = "Event")]
    event: Event,
}

/// The parts of an event that the caller may see.
#[derive(ToSchema)]
pub(super) struct Event {
    /// Numeric id on this server.
    id: String,
    /// Globally unique identifier.
    uuid: String,
    /// The event's title.
    info: Option<Value>,
    /// Whether the event is published.
    published: bool,
    /// The event's version, in POSIX seconds.
    #[schema(required = false)]
    timestamp: String,
    /// The MISP distribution level for onward sharing.
    #[schema(required = false)]
    distribution: String,
    /// The number of visible attributes, including those inside objects.
    #[schema(required = false)]
    attribute_count: String,
    /// The organisation that created the event.
    #[schema(required = false, rename = "Orgc")]
    creator: Organisation,
    /// Attributes that are not inside an object.
    #[schema(required = false, rename = "Attribute")]
    attributes: Vec<Attribute>,
    /// Its objects.
    #[schema(required = false, rename = "Object")]
    objects: Vec<Object>,
    /// The event's tags, including its effective handling labels.
    #[schema(required = false, rename = "Tag")]
    tags: Vec<Tag>,
}

/// An attribute of an event or an object.
#[derive(ToSchema)]
pub(super) struct Attribute {
    /// Numeric id on this server.
    id: String,
    /// Globally unique identifier.
    uuid: String,
    /// Numeric id of the attribute's event.
    event_id: String,
    /// For example `ip-dst`.
    #[schema(rename = "type")]
    type_name: Option<Value>,
    /// The attribute's value.
    value: Option<Value>,
    /// Its tags.
    #[schema(required = false, rename = "Tag")]
    tags: Vec<Tag>,
}

/// Attributes that belong together.
#[derive(ToSchema)]
#[schema(as = MispObject)]
pub(super) struct Object {
    /// Numeric id on this server.
    id: String,
    /// Globally unique identifier.
    uuid: String,
    /// Name of its template.
    name: Option<Value>,
    /// The object's attributes.
    #[schema(rename = "Attribute")]
    attributes: Vec<Attribute>,
}

/// A label.
#[derive(ToSchema)]
pub(super) struct Tag {
    /// For example `tlp:green`.
    name: Option<Value>,
}

/// An organisation.
#[derive(ToSchema)]
pub(super) struct Organisation {
    /// Numeric id on this server.
    id: String,
    /// Globally unique identifier.
    uuid: String,
    /// Its name.
    name: String,
}

/// One organisation of a list.
#[derive(ToSchema)]
#[schema(as = OrganisationLine)]
pub(super) struct OrganisationListItem {
    #[schema(rename = "Organisation")]
    organisation: Organisation,
}

/// One event of a list, with fewer fields if `minimal` was asked for.
#[derive(ToSchema)]
#[schema(as = EventLine)]
pub(super) struct EventListItem {
    /// Numeric id on this server.
    id: String,
    /// Globally unique identifier.
    uuid: String,
    /// The event's version, in POSIX seconds.
    timestamp: String,
    /// Whether the event is published.
    published: bool,
}

/// A list of results.
#[derive(ToSchema)]
#[schema(as = Found)]
pub(super) struct ResultListResponse {
    /// The results.
    response: Value,
}

/// Search results: either a `response` or a STIX bundle.
#[derive(ToSchema)]
#[schema(as = Searched)]
pub(super) struct RestSearchResponse {
    /// A list of events or objects, or `{"Attribute": [..]}`.
    response: Option<Value>,
    /// `bundle`.
    #[schema(required = false, rename = "type")]
    kind: String,
    /// The id of the STIX bundle.
    #[schema(required = false)]
    id: String,
    /// Objects of STIX 2.1.
    #[schema(required = false)]
    objects: Vec<Value>,
}

/// The tags used on anything that the caller may see.
#[derive(ToSchema)]
#[schema(as = Tags)]
pub(super) struct TagListResponse {
    #[schema(rename = "Tag")]
    tags: Vec<CountedTag>,
}

/// A tag, and how often the caller sees it.
#[derive(ToSchema)]
struct CountedTag {
    /// Numeric id on this server.
    id: String,
    /// For example `tlp:green`.
    name: String,
    /// The number of events with this tag.
    count: u64,
    /// The number of attributes with this tag.
    attribute_count: u64,
}

/// The server's version and the caller's permissions.
#[derive(ToSchema)]
#[schema(as = Version)]
pub(super) struct ServerVersionResponse {
    /// The MISP version that this API is compatible with.
    version: String,
    /// Whether servers may push here.
    #[schema(required = false)]
    perm_sync: bool,
}

/// The text of a connection test, which is echoed back.
#[derive(ToSchema)]
#[schema(as = Echo)]
pub(super) struct EchoRequest {
    /// Any text.
    #[schema(rename = "testString")]
    text: Option<Value>,
}

/// The request as the server received it.
#[derive(ToSchema)]
#[schema(as = Echoed)]
pub(super) struct EchoResponse {
    /// The body.
    body: EchoRequest,
    /// Selected request headers.
    headers: Value,
}

/// The caller's account.
#[derive(ToSchema)]
pub(super) struct Account {
    /// The user's details.
    #[schema(rename = "User")]
    user: Value,
    /// The account's permissions.
    #[schema(rename = "Role")]
    role: Value,
    /// Its organisation.
    #[schema(rename = "Organisation")]
    organisation: Organisation,
}

/// One role.
#[derive(ToSchema)]
#[schema(as = RoleLine)]
pub(super) struct RoleListItem {
    #[schema(rename = "Role")]
    role: Value,
}

/// A search for galaxies.
#[derive(ToSchema)]
#[schema(as = GalaxyText)]
pub(super) struct GalaxyFilter {
    /// Part of a name, type, description or UUID.
    value: Option<String>,
}

/// A galaxy with its clusters.
#[derive(ToSchema)]
#[schema(as = GalaxyLine)]
pub(super) struct GalaxyListItem {
    #[schema(rename = "Galaxy")]
    galaxy: Galaxy,
    /// The clusters used in visible events.
    #[schema(required = false, rename = "GalaxyCluster")]
    clusters: Vec<Value>,
}

/// A galaxy's metadata.
#[derive(ToSchema)]
struct Galaxy {
    /// Numeric id on this server.
    id: String,
    /// Globally unique identifier.
    uuid: String,
    /// For example `Threat Actor`.
    name: Option<Value>,
}

/// The result of adding or editing an event.
#[derive(ToSchema)]
#[schema(as = Saved)]
pub(super) struct SaveEventResponse {
    /// The event, as the caller may see it now.
    #[schema(rename = "Event")]
    event: Event,
    /// The countries whose hubs receive the event, what is withheld and why, and when it will be sent.
    #[schema(rename = "Release")]
    release: Option<Value>,
}

/// MISP's success response.
#[derive(ToSchema)]
#[schema(as = Done)]
pub(super) struct MispSuccessResponse {
    /// Always `true`.
    saved: bool,
    /// Always `true`.
    success: bool,
    /// A description of the result.
    message: String,
}

/// Filters for custom clusters. Each field accepts one value or a list.
#[derive(ToSchema)]
pub(super) struct ClusterFilters {
    /// UUIDs of clusters. `id`, `galaxy_id`, `galaxy_uuid`, `version`, `distribution`, `type`, `value`, `extends_uuid` and `tag_name` work alike.
    #[schema(required = false)]
    uuid: Vec<String>,
    /// UUIDs or numbers of events that use the clusters.
    #[schema(required = false)]
    eventid: Vec<String>,
    /// Return only each cluster's `uuid` and `version`.
    #[schema(required = false)]
    minimal: bool,
}

/// Filters analyst data by creator.
#[derive(ToSchema)]
#[schema(as = Creators)]
pub(super) struct CreatorFilter {
    /// Organisation names; a leading `!` excludes one.
    orgc_name: Option<Vec<String>>,
}

/// A text with indicators in it.
#[derive(ToSchema)]
#[schema(as = FreeText)]
pub(super) struct FreeTextImportRequest {
    /// The text.
    value: String,
    /// `true` leaves out what is on a warning list, `"soft"` adds it without `to_ids`.
    #[schema(rename = "adhereToWarninglists")]
    adhere_to_warninglists: Option<Value>,
    /// The distribution level of the new attributes.
    distribution: Option<String>,
    /// List the indicators, and add nothing.
    #[schema(rename = "returnMetaAttributes")]
    return_meta_attributes: Option<bool>,
}

/// A reference from an object.
#[derive(ToSchema)]
pub(super) struct NewReference {
    /// The object.
    object_uuid: String,
    /// The object or attribute that it refers to.
    referenced_uuid: String,
    /// How they are related.
    #[schema(required = false)]
    relationship_type: String,
}

/// A tag.
#[derive(ToSchema)]
pub(super) struct NewTag {
    /// Its name.
    name: String,
}

/// A tag and the element that it applies to.
#[derive(ToSchema)]
#[schema(as = Tagging)]
pub(super) struct TaggingBody {
    /// UUID of an event, an attribute or an object.
    uuid: String,
    /// Name of the tag.
    tag: String,
    /// Whether only the caller's organisation sees the tag.
    local: Option<bool>,
}

/// A new sighting. Identify its attribute by `uuid` or `id`, or give a `value` to match several attributes.
#[derive(ToSchema)]
pub(super) struct NewSighting {
    /// The attribute value that was seen.
    value: Option<Value>,
    /// Several values.
    #[schema(required = false)]
    values: Vec<String>,
    /// UUID of an attribute.
    uuid: Option<Value>,
    /// Number of an attribute.
    id: Option<Value>,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(rename = "type")]
    kind: Option<Value>,
    /// The source of the sighting, such as a sensor.
    source: Option<Value>,
    /// POSIX seconds; now if absent.
    timestamp: Option<Value>,
}

/// A sighting.
#[derive(ToSchema)]
#[schema(as = SightingLine)]
pub(super) struct SightingListItem {
    #[schema(rename = "Sighting")]
    sighting: Sighting,
}

/// A report that an attribute was seen.
#[derive(ToSchema)]
struct Sighting {
    /// Numeric id on this server.
    id: String,
    /// Globally unique identifier.
    uuid: String,
    /// Numeric id of the sighted attribute.
    attribute_id: String,
    /// Numeric id of the attribute's event.
    event_id: String,
    /// Numeric id of the reporting organisation, or of this hub if the reporter is not disclosed.
    org_id: String,
    /// POSIX seconds.
    date_sighting: String,
    /// The source of the sighting. Shown only to the reporter's organisation and the hub's.
    source: String,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(rename = "type")]
    kind: String,
}

/// A sighting pushed by a MISP server.
#[derive(ToSchema)]
pub(super) struct PushedSighting {
    /// Globally unique identifier.
    uuid: String,
    /// UUID of the sighted attribute.
    attribute_uuid: String,
    /// POSIX seconds.
    date_sighting: Value,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(rename = "type")]
    kind: Option<Value>,
    /// The source of the sighting, such as a sensor.
    source: Option<Value>,
}

/// The event or attribute whose sightings are listed.
#[derive(ToSchema)]
pub(super) struct SightingSubject {
    /// `event` or `attribute`.
    context: Option<String>,
    /// Numeric id or UUID of the event or attribute.
    id: Value,
    /// Numeric id, UUID or name of the reporting organisation.
    org_id: Option<TermFilterParam>,
}

/// Filters for sightings.
#[derive(ToSchema)]
pub(super) struct SightingFilters {
    /// Numeric ids or UUIDs of events or attributes, depending on the context.
    id: Option<Value>,
    /// Alias of `id`.
    uuid: Option<Value>,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(rename = "type")]
    kind: Option<TermFilterParam>,
    /// The source of the sighting, such as a sensor.
    source: Option<TermFilterParam>,
    /// Numeric id, UUID or name of the reporting organisation.
    org_id: Option<TermFilterParam>,
    /// Maximum age; 30 days by default, 0 for no limit.
    last: Option<TimeFilterParam>,
    /// Earliest sighting time.
    from: Option<TimeFilterParam>,
    /// Latest sighting time.
    to: Option<TimeFilterParam>,
    /// Include the sighted attribute.
    #[schema(rename = "includeAttribute")]
    with_attribute: Option<bool>,
    /// Include the event's metadata.
    #[schema(rename = "includeEvent")]
    with_event: Option<bool>,
}

/// The hub's warning lists.
#[derive(ToSchema)]
pub(super) struct WarningLists {
    #[schema(rename = "Warninglists")]
    lists: Vec<WarningListItem>,
}

/// One warning list.
#[derive(ToSchema)]
#[schema(as = WarningListLine)]
struct WarningListItem {
    #[schema(rename = "Warninglist")]
    list: WarningList,
}

/// A warning list's metadata.
#[derive(ToSchema)]
struct WarningList {
    /// Numeric id on this server.
    id: String,
    /// Its name.
    name: String,
    /// How entries are compared: `string`, `substring`, `hostname`, `cidr` or `regex`.
    #[schema(rename = "type")]
    kind: String,
}

/// A search for tags by name.
#[derive(ToSchema)]
pub(super) struct TagName {
    /// For example `tlp:%`.
    tagname: TermFilterParam,
}
