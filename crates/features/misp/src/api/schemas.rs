//! The forms of what MISP's clients send and get. MISP writes most numbers as text; whatever else an event says is served as it is.
#![expect(dead_code, reason = "these types describe documents in `openapi` and are never made")]

use serde_json::Value;
use utoipa::ToSchema;

/// One term, a list of terms, or `{"OR": [..], "AND": [..], "NOT": [..]}`; `!` in front means not, `%` anything.
#[derive(ToSchema)]
pub(super) struct Terms(Value);

/// POSIX seconds, a day such as `2026-12-24`, or a span back from now such as `7d`; two of them are a range.
#[derive(ToSchema)]
pub(super) struct Moments(Value);

/// What to look for. `docs/reference/search.md` lists all parameters; any other is refused.
#[derive(ToSchema)]
pub(super) struct Filters {
    /// Value of an attribute.
    #[schema(required = false)]
    value: Terms,
    /// Type of an attribute.
    #[schema(required = false, rename = "type")]
    type_name: Terms,
    /// Category of an attribute.
    #[schema(required = false)]
    category: Terms,
    /// Name of an object.
    #[schema(required = false)]
    object_name: Terms,
    /// Name of an attribute in its object.
    #[schema(required = false)]
    object_relation: Terms,
    /// Whether an attribute is for detection.
    #[schema(required = false)]
    to_ids: Terms,
    /// Tags of an attribute or its event.
    #[schema(required = false)]
    tags: Terms,
    /// Tags of the event itself.
    #[schema(required = false)]
    event_tags: Terms,
    /// UUID of an event, an object or an attribute.
    #[schema(required = false)]
    uuid: Terms,
    /// Number or UUID of an event.
    #[schema(required = false)]
    eventid: Terms,
    /// Part of an event's title.
    #[schema(required = false)]
    eventinfo: Terms,
    /// Who created an event.
    #[schema(required = false)]
    org: Terms,
    /// Part of any text.
    #[schema(required = false)]
    searchall: Terms,
    /// When it was last changed.
    #[schema(required = false)]
    timestamp: Moments,
    /// When this server got it.
    #[schema(required = false)]
    publish_timestamp: Moments,
    /// First day of an event.
    #[schema(required = false)]
    from: Moments,
    /// Last day of an event.
    #[schema(required = false)]
    to: Moments,
    /// 1 or `only`: deleted elements only; `[0, 1]`: those, too.
    #[schema(required = false)]
    deleted: Value,
    /// Leave attributes and objects out.
    #[schema(required = false)]
    metadata: bool,
    /// Results on a page.
    #[schema(required = false)]
    limit: u32,
    /// Which page, from 1.
    #[schema(required = false)]
    page: u32,
    /// `json`, `csv`, `text`, `suricata` or `stix2`.
    #[schema(required = false, rename = "returnFormat")]
    return_format: String,
    /// In `restSearch`: give each attribute a `decay_score`.
    #[schema(required = false, rename = "includeDecayScore")]
    include_decay_score: bool,
    /// In `restSearch`: leave out attributes whose score is below the threshold.
    #[schema(required = false, rename = "excludeDecayed")]
    exclude_decayed: bool,
    /// In `restSearch`: that threshold, from 0 to 100; 30 by default.
    #[schema(required = false)]
    score: u8,
    /// In `restSearch`: `lifetime` in days, `decay_speed`, `threshold` and `default_base_score`.
    #[schema(required = false, rename = "modelOverrides")]
    model_overrides: Value,
}

/// How one event is shown.
#[derive(ToSchema)]
pub(super) struct Shown {
    /// 1, or `[0, 1]`: with deleted elements.
    #[schema(required = false)]
    deleted: Value,
    /// Leave attributes and objects out.
    #[schema(required = false)]
    metadata: bool,
    /// 0 leaves out the events that this hub relates to it, which are otherwise in `RelatedEvent`.
    #[schema(required = false, rename = "includeEventCorrelations")]
    include_event_correlations: bool,
}

/// One event in MISP's own form.
#[derive(ToSchema)]
pub(super) struct EventDocument {
    #[schema(rename = "Event")]
    event: Event,
}

/// An event, as far as the caller may see it.
#[derive(ToSchema)]
pub(super) struct Event {
    /// Number on this server.
    id: String,
    /// Its identity everywhere.
    uuid: String,
    /// Its title.
    #[schema(required = false)]
    info: Value,
    /// Whether it was released.
    published: bool,
    /// POSIX seconds of its version.
    #[schema(required = false)]
    timestamp: String,
    /// How far it may go from here.
    #[schema(required = false)]
    distribution: String,
    /// Attributes and objects that the caller may see, the ones in objects among them.
    #[schema(required = false)]
    attribute_count: String,
    /// Who created it.
    #[schema(required = false, rename = "Orgc")]
    creator: Organisation,
    /// Its own attributes.
    #[schema(required = false, rename = "Attribute")]
    attributes: Vec<Attribute>,
    /// Its objects.
    #[schema(required = false, rename = "Object")]
    objects: Vec<Object>,
    /// Its tags, and the labels that count.
    #[schema(required = false, rename = "Tag")]
    tags: Vec<Tag>,
}

/// An attribute of an event or an object.
#[derive(ToSchema)]
pub(super) struct Attribute {
    /// Number on this server.
    id: String,
    /// Its identity everywhere.
    uuid: String,
    /// Number of its event.
    event_id: String,
    /// For example `ip-dst`.
    #[schema(required = false, rename = "type")]
    type_name: Value,
    /// What it says.
    #[schema(required = false)]
    value: Value,
    /// Its tags.
    #[schema(required = false, rename = "Tag")]
    tags: Vec<Tag>,
}

/// Attributes that belong together.
#[derive(ToSchema)]
#[schema(as = MispObject)]
pub(super) struct Object {
    /// Number on this server.
    id: String,
    /// Its identity everywhere.
    uuid: String,
    /// Name of its template.
    #[schema(required = false)]
    name: Value,
    /// What is in it.
    #[schema(rename = "Attribute")]
    attributes: Vec<Attribute>,
}

/// A label.
#[derive(ToSchema)]
pub(super) struct Tag {
    /// For example `tlp:green`.
    #[schema(required = false)]
    name: Value,
}

/// An organisation.
#[derive(ToSchema)]
pub(super) struct Organisation {
    /// Number on this server.
    id: String,
    /// Its identity everywhere.
    uuid: String,
    /// Its name.
    name: String,
}

/// One organisation of a list.
#[derive(ToSchema)]
pub(super) struct OrganisationLine {
    #[schema(rename = "Organisation")]
    organisation: Organisation,
}

/// One event of a list, with fewer fields if `minimal` was asked for.
#[derive(ToSchema)]
pub(super) struct EventLine {
    /// Number on this server.
    id: String,
    /// Its identity everywhere.
    uuid: String,
    /// POSIX seconds of its version.
    timestamp: String,
    /// Always so.
    published: bool,
}

/// A list.
#[derive(ToSchema)]
pub(super) struct Found {
    /// Its members.
    response: Value,
}

/// What a search found: a `response`, or a STIX bundle.
#[derive(ToSchema)]
pub(super) struct Searched {
    /// A list of events or objects, or `{"Attribute": [..]}`.
    #[schema(required = false)]
    response: Value,
    /// `bundle`.
    #[schema(required = false, rename = "type")]
    kind: String,
    /// Of the bundle.
    #[schema(required = false)]
    id: String,
    /// Objects of STIX 2.1.
    #[schema(required = false)]
    objects: Vec<Value>,
}

/// Tags that stand on anything that the caller may see.
#[derive(ToSchema)]
pub(super) struct Tags {
    #[schema(rename = "Tag")]
    tags: Vec<CountedTag>,
}

/// A tag, and how often the caller sees it.
#[derive(ToSchema)]
pub(super) struct CountedTag {
    /// Number on this server.
    id: String,
    /// For example `tlp:green`.
    name: String,
    /// Events.
    count: u64,
    /// Attributes.
    attribute_count: u64,
}

/// Which server this is, and what the caller may do there.
#[derive(ToSchema)]
pub(super) struct Version {
    /// The version of MISP whose API this is.
    version: String,
    /// Whether servers may push here.
    #[schema(required = false)]
    perm_sync: bool,
}

/// Sent back as it came.
#[derive(ToSchema)]
pub(super) struct Echo {
    /// Any text.
    #[schema(required = false, rename = "testString")]
    text: Value,
}

/// What arrived.
#[derive(ToSchema)]
pub(super) struct Echoed {
    /// The body.
    body: Echo,
    /// The headers that matter.
    headers: Value,
}

/// The account that calls.
#[derive(ToSchema)]
pub(super) struct Account {
    /// Who it is.
    #[schema(rename = "User")]
    user: Value,
    /// What it may do.
    #[schema(rename = "Role")]
    role: Value,
    /// Its organisation.
    #[schema(rename = "Organisation")]
    organisation: Organisation,
}

/// One role.
#[derive(ToSchema)]
pub(super) struct RoleLine {
    #[schema(rename = "Role")]
    role: Value,
}

/// What galaxies to look for.
#[derive(ToSchema)]
pub(super) struct GalaxyText {
    /// Part of a name, type, description or UUID.
    #[schema(required = false)]
    value: String,
}

/// One galaxy: a vocabulary whose entries have texts of their own.
#[derive(ToSchema)]
pub(super) struct GalaxyLine {
    #[schema(rename = "Galaxy")]
    galaxy: Galaxy,
    /// Those that something visible belongs to.
    #[schema(required = false, rename = "GalaxyCluster")]
    clusters: Vec<Value>,
}

/// What a galaxy is.
#[derive(ToSchema)]
pub(super) struct Galaxy {
    /// Number on this server.
    id: String,
    /// Its identity everywhere.
    uuid: String,
    /// For example `Threat Actor`.
    #[schema(required = false)]
    name: Value,
}

/// What became of an event that was handed in.
#[derive(ToSchema)]
pub(super) struct Saved {
    /// The event, as the caller may see it now.
    #[schema(rename = "Event")]
    event: Event,
    /// Which countries' hubs get it, what is held back for which reason, and when it goes out.
    #[schema(required = false, rename = "Release")]
    release: Value,
}

/// What was done, as MISP says it.
#[derive(ToSchema)]
pub(super) struct Done {
    /// Always so.
    saved: bool,
    /// Always so.
    success: bool,
    /// What was done, in words.
    message: String,
}

/// Which custom clusters. Each field takes one value or a list.
#[derive(ToSchema)]
pub(super) struct ClusterFilters {
    /// UUIDs of clusters. `id`, `galaxy_id`, `galaxy_uuid`, `version`, `distribution`, `type`, `value`, `extends_uuid` and `tag_name` work alike.
    #[schema(required = false)]
    uuid: Vec<String>,
    /// UUIDs or numbers of events that use them.
    #[schema(required = false)]
    eventid: Vec<String>,
    /// Only `uuid` and `version` of each.
    #[schema(required = false)]
    minimal: bool,
}

/// Whose analyst data.
#[derive(ToSchema)]
pub(super) struct Creators {
    /// Names of organisations; `!` in front means not.
    #[schema(required = false)]
    orgc_name: Vec<String>,
}

/// A text with indicators in it.
#[derive(ToSchema)]
pub(super) struct FreeText {
    /// The text.
    value: String,
    /// `true` leaves out what is on a warning list, `"soft"` adds it without `to_ids`.
    #[schema(required = false, rename = "adhereToWarninglists")]
    adhere_to_warninglists: Value,
    /// Of the new attributes.
    #[schema(required = false)]
    distribution: String,
    /// List the indicators, and add nothing.
    #[schema(required = false, rename = "returnMetaAttributes")]
    return_meta_attributes: bool,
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

/// A tag, and what it stands on.
#[derive(ToSchema)]
pub(super) struct Tagging {
    /// UUID of an event, an attribute or an object.
    uuid: String,
    /// Name of the tag.
    tag: String,
    /// Whether it stays with the own organisation.
    #[schema(required = false)]
    local: bool,
}

/// What somebody saw. It names its attribute by `uuid` or `id`, or a `value` that attributes have.
#[derive(ToSchema)]
pub(super) struct NewSighting {
    /// Value of attributes.
    #[schema(required = false)]
    value: Value,
    /// Several values.
    #[schema(required = false)]
    values: Vec<String>,
    /// UUID of an attribute.
    #[schema(required = false)]
    uuid: Value,
    /// Number of an attribute.
    #[schema(required = false)]
    id: Value,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(required = false, rename = "type")]
    kind: Value,
    /// What saw it.
    #[schema(required = false)]
    source: Value,
    /// POSIX seconds; now if absent.
    #[schema(required = false)]
    timestamp: Value,
}

/// A sighting.
#[derive(ToSchema)]
pub(super) struct SightingLine {
    #[schema(rename = "Sighting")]
    sighting: Sighting,
}

/// That an attribute was seen.
#[derive(ToSchema)]
pub(super) struct Sighting {
    /// Number on this server.
    id: String,
    /// Its identity everywhere.
    uuid: String,
    /// Number of its attribute.
    attribute_id: String,
    /// Number of its event.
    event_id: String,
    /// Number of who reported it, or of this hub where that is nobody's business.
    org_id: String,
    /// POSIX seconds.
    date_sighting: String,
    /// What saw it, for the reporter's own organisation and this hub's.
    source: String,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(rename = "type")]
    kind: String,
}

/// A sighting that another server has.
#[derive(ToSchema)]
pub(super) struct PushedSighting {
    /// Its identity everywhere.
    uuid: String,
    /// What was seen.
    attribute_uuid: String,
    /// POSIX seconds.
    date_sighting: Value,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(required = false, rename = "type")]
    kind: Value,
    /// What saw it.
    #[schema(required = false)]
    source: Value,
}

/// What a list of sightings is about.
#[derive(ToSchema)]
pub(super) struct SightingSubject {
    /// `event` or `attribute`.
    #[schema(required = false)]
    context: String,
    /// Its number or UUID.
    id: Value,
    /// Number, UUID or name of who reported them.
    #[schema(required = false)]
    org_id: Terms,
}

/// What sightings to look for.
#[derive(ToSchema)]
pub(super) struct SightingFilters {
    /// Numbers or UUIDs of events or attributes, by the context.
    #[schema(required = false)]
    id: Value,
    /// The same.
    #[schema(required = false)]
    uuid: Value,
    /// 0: seen; 1: a false positive; 2: expired.
    #[schema(required = false, rename = "type")]
    kind: Terms,
    /// What saw it.
    #[schema(required = false)]
    source: Terms,
    /// Number, UUID or name of who reported it.
    #[schema(required = false)]
    org_id: Terms,
    /// Seen since then; 30 days if absent, 0 for all.
    #[schema(required = false)]
    last: Moments,
    /// Seen since then.
    #[schema(required = false)]
    from: Moments,
    /// Seen until then.
    #[schema(required = false)]
    to: Moments,
    /// With the attribute.
    #[schema(required = false, rename = "includeAttribute")]
    with_attribute: bool,
    /// With the event.
    #[schema(required = false, rename = "includeEvent")]
    with_event: bool,
}

/// The hub's warning lists.
#[derive(ToSchema)]
pub(super) struct WarningLists {
    #[schema(rename = "Warninglists")]
    lists: Vec<WarningListLine>,
}

/// One list of them.
#[derive(ToSchema)]
pub(super) struct WarningListLine {
    #[schema(rename = "Warninglist")]
    list: WarningList,
}

/// What a list is for.
#[derive(ToSchema)]
pub(super) struct WarningList {
    /// Number on this server.
    id: String,
    /// Its name.
    name: String,
    /// How entries are compared: `string`, `substring`, `hostname`, `cidr` or `regex`.
    #[schema(rename = "type")]
    kind: String,
}

/// A name of tags.
#[derive(ToSchema)]
pub(super) struct TagName {
    /// For example `tlp:%`.
    tagname: Terms,
}
