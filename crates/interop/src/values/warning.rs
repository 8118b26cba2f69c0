//! Warnings for the publisher of a parsed document.

use cresset_protocol::object::marking::Tlp;
use thiserror::Error;

use super::error::{ExtractionError, IntakeError};

/// Identifies a unit or a restriction hint by its content, in every version of its object that leaves it unchanged.
pub type Fingerprint = [u8; 16];

/// A problem that was resolved in the most restrictive way, and that the publisher should fix.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Warning {
    /// Two labels of one scheme on one element.
    #[error("several {scheme} labels on one {place}: the strictest applies")]
    SeveralLabels {
        /// `TLP` or `PAP`.
        scheme: &'static str,
        /// The labelled element.
        place: String,
    },
    /// A label that cannot be trusted; the unit is held for review.
    #[error("label `{label}` of {place} has a non-standard spelling: held for review as TLP:RED")]
    HeldLabel {
        /// The label, control characters escaped.
        label: String,
        /// The labelled element.
        place: String,
    },
    /// The hub's own tag for words that it does not understand.
    #[error("the words around this {place} may restrict sharing: held for review")]
    HeldText { place: String },
    /// A PAP label that does not exist.
    #[error("label `{label}` on this {place} is not a PAP label: read as PAP:RED")]
    UnknownPap {
        /// The label, control characters escaped.
        label: String,
        /// The labelled element.
        place: String,
    },
    /// A sharing group without a UUID, which only its source server can identify.
    #[error("sharing group of this {place} has no UUID: limited to this hub's organisation")]
    SharingGroupWithoutUuid {
        /// The affected element.
        place: String,
    },
    /// A distribution level that does not exist.
    #[error("unknown distribution of this {place}: limited to this hub's organisation")]
    UnknownDistribution {
        /// The affected element.
        place: String,
    },
    /// A MISP distribution level that is stricter than the TLP label.
    #[error("distribution of this {place} is stricter than its {label}: read as {floor}")]
    NarrowedByDistribution {
        /// The affected element.
        place: String,
        label: Tlp,
        /// The effective TLP.
        floor: Tlp,
    },
    /// A distribution that limits an element without any label.
    #[error("this {place} has no TLP label and is for its own community alone: read as TLP:AMBER+STRICT")]
    DistributionAlone {
        /// The affected element.
        place: String,
    },
    /// A sharing group beside a distribution that does not use it.
    #[error("this {place} names a sharing group that its distribution does not use: still limited to that group")]
    UnusedSharingGroup {
        /// The affected element.
        place: String,
    },
    /// A marking definition that the document refers to and does not hold.
    #[error("marking definition `{id}` is not in the document: what refers to it is held for review as TLP:RED")]
    MissingDefinition {
        /// Its id, control characters escaped.
        id: String,
    },
    /// A marking definition of an unsupported kind.
    #[error("marking definition `{id}` is of an unknown kind: what refers to it is held for review as TLP:RED")]
    UnknownDefinition {
        /// Its id, control characters escaped.
        id: String,
    },
    /// Stored STIX objects restrict the document. They are not named, because the publisher may not be allowed to see them.
    #[error("some of it is restricted by STIX objects that this hub has stored")]
    RestrictedByStored,
    /// A granular marking whose selector matches nothing.
    #[error("a granular marking of {place} points at nothing (`{selector}`): it counts for the whole object")]
    SelectorWithoutTarget {
        /// The selector, control characters escaped.
        selector: String,
        /// The object.
        place: String,
    },
    #[error("`{field}` of {place} is malformed: held for review as TLP:RED")]
    MalformedLabels {
        field: &'static str,
        /// The element with the field.
        place: String,
    },
    #[error("this {place} is malformed: held for review as TLP:RED")]
    NoElement {
        /// The kind of element expected.
        place: String,
    },
    /// A colour of TLP inside a tag that is not a TLP label.
    #[error("tag `{label}` of this {place} names a TLP colour: read as at least {floor}")]
    ColourInTag {
        /// The tag, control characters escaped.
        label: String,
        /// The tagged element.
        place: String,
        /// The TLP level named.
        floor: Tlp,
    },
    /// A field that is unknown, or has an unexpected shape.
    #[error("`{field}` in the {place} is not a field of a MISP event: it stays at this hub")]
    UnknownField {
        /// Its key, control characters escaped.
        field: String,
        /// The element with the field.
        place: &'static str,
    },
    /// More unknown fields than are listed.
    #[error("further unknown fields stay at this hub")]
    MoreUnknownFields,
    /// Elements that were merged in from other events.
    #[error(
        "elements of other events stay at this hub, because their marking is unknown; export each event by itself, not as an extended view"
    )]
    OfOtherEvent,
    /// Attributes outside their object, or proposals outside their attribute.
    #[error(
        "attributes listed outside their object (`object_id`) and proposals outside their attribute (`old_id`) stay at this hub, because their marking is unknown; export the event without flattening"
    )]
    Detached,
    /// A restriction hint outside the format's label fields.
    #[error(
        "{place} {sign}: {} is {}",
        if *is_whole { "the whole object" } else { "its element" },
        if *is_held { "held for review" } else { "restricted accordingly" }
    )]
    Sign {
        /// Its field and unit.
        place: String,
        /// A description of the restriction hint that does not quote it.
        sign: String,
        /// Whether it governs the whole object.
        is_whole: bool,
        /// Whether a person has to decide.
        is_held: bool,
    },
    /// Restriction hints that await review.
    #[error("{} sign(s) of restriction need review: run `cresset review answer` with `--label` or `--false-alarm`", .0.len())]
    OpenSigns(Vec<Fingerprint>),
    /// The number of restriction hints that a reviewer has answered.
    #[error("a reviewer has answered {0} sign(s) of restriction")]
    AnsweredSigns(usize),
    /// A field that was split off into a restricted unit.
    #[error("`{field}` {}", if *is_victim { "names a victim: it stays national" } else { "is not a field of this format: it stays at this hub" })]
    FieldStaysHome {
        /// Its key, control characters escaped.
        field: String,
        /// Whether the key names a victim; otherwise the format does not know it.
        is_victim: bool,
    },
    /// A unit that repeats a value of a more restricted one.
    #[error(
        "unit #{unit} ({type_name}) repeats a value of unit #{source_unit} ({restriction}) and is restricted with it"
    )]
    Repeats {
        /// Its position.
        unit: u32,
        type_name: String,
        /// The position of the unit that has the value.
        source_unit: u32,
        /// The restriction on the source unit.
        restriction: String,
    },
    /// The number of further units that repeat a restricted value.
    #[error("{0} further units repeat a restricted value and are restricted with it")]
    MoreRepeats(usize),
    /// The publisher's label was not applied, because the event has one.
    #[error("the event says {stated}, so it was not labelled {asked}; change its label at the source")]
    LabelNotApplied {
        /// The label that the publisher requested.
        asked: Tlp,
        /// The event's own label.
        stated: Tlp,
    },
    /// An invalid event in a file of several.
    #[error("the event in line {line} is not published: {cause}")]
    InvalidEvent {
        /// The line on which the event begins.
        line: usize,
        /// What is wrong, control characters escaped.
        cause: String,
    },
    /// An invalid STIX object beside valid ones.
    #[error("not published: {0}")]
    InvalidObject(String),
    /// The number of further invalid STIX objects.
    #[error("{0} further invalid objects are not published")]
    MoreInvalidObjects(usize),
    /// A list of the organisations or users who may see an object on the platform that it comes from.
    #[error("`{field}` limits {place} to some organisations or users: it stays within this hub's organisation")]
    LimitedAtSource {
        /// The property, control characters escaped.
        field: String,
        /// The object.
        place: String,
    },
    /// An unlabelled object that only restricted objects refer to.
    #[error(
        "{place} has no TLP of its own, and a {floor} object contains it or is its only referrer: restricted with that object"
    )]
    NamedByRestricted {
        /// The object.
        place: String,
        /// The TLP of the referring objects.
        floor: Tlp,
    },
    /// A YARA rule that a plain scanner cannot compile.
    #[error(
        "rule `{rule}` needs the external variable or module `{name}`: rule sets have it only with `define={name}` or `externals=true`"
    )]
    ExternalVariable {
        rule: String,
        /// A name that is neither a module nor an earlier rule of the file.
        name: String,
    },
    /// A rule that its tools would not load, in a file that has valid ones.
    #[error("rule `{rule}` stays at this hub: {fault}; {}", fault.hint)]
    InvalidRule {
        /// Its name or title, control characters escaped.
        rule: String,
        /// What is wrong, and where.
        fault: IntakeError,
    },
    /// The number of further invalid rules.
    #[error("{0} further invalid rules stay at this hub")]
    MoreInvalidRules(usize),
    /// A rule that would keep a rule set from loading in YARA, YARA-X or pySigma.
    #[error("rule `{rule}` is shared, but left out of rule sets with the rules that use it: {fault}; {}", fault.hint)]
    UnloadableRule {
        /// Its name or title, control characters escaped.
        rule: String,
        /// What the tool refuses, and where.
        fault: IntakeError,
    },
    /// The number of further rules left out of rule sets.
    #[error("{0} further rules are shared, but left out of rule sets")]
    MoreUnloadableRules(usize),
    /// A Sigma filter that would change what the rules of others detect.
    #[error("filter `{rule}` applies to rules of other files: it is shared, but left out of rule sets")]
    FilterOfOtherFiles {
        /// Its title, control characters escaped.
        rule: String,
    },
    /// A Sigma rule that only older tools can convert.
    #[error(
        "rule `{rule}` needs `|` in a condition, which pySigma cannot convert: it is shared, but left out of rule sets; write it as a correlation rule"
    )]
    SigmaAggregation {
        /// Its title, control characters escaped.
        rule: String,
    },
    /// A possible restriction in a file's name, or in a column or property of a file that is shared unchanged.
    #[error("the name, a column or property of the file may restrict it or name victims: held for review")]
    UnclearSignInFile,
    /// A file to be shared unchanged could not be scanned for labels.
    #[error("the file was not inspected for labels, because {reason}: {}", match is_accepted {
        true => "it is shared as its publisher labelled it",
        false => "it is held until you have read it yourself and pass `--not-inspected`",
    })]
    NotInspected {
        /// Why the file could not be read.
        reason: ExtractionError,
        /// Whether the publisher has accepted that.
        is_accepted: bool,
    },
    #[error("event has no usable `timestamp`: its version is set to 0")]
    NoVersion,
    /// An attachment, whose content is not inspected.
    #[error("the content was not inspected for personal data, and pictures and binary data not for labels")]
    ContentNotInspected,
}
