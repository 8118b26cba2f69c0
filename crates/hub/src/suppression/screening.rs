//! Checks objects against the suppression list, and says why one is refused and what its sender can do
//! (`protocol-spec/13-withdrawal.md`, 13.6).
//!
//! Each part of an object costs one lookup. Stored objects are opened only after a hit, to exempt content that is still served.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_interop::feed::FEED_TAG;
use cresset_interop::fingerprint;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::cti::{CtiObject, PathStep, UnitKind};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStatus;
use thiserror::Error;

use super::SuppressionService;
use super::entry::WithdrawnVersionDigests;
use super::list::{
    DigestMatch, ScreenedObject, SuppressionIndex, group_by_version, is_refused_part, record_hit_if_digest_listed,
};
use super::matcher::{KeyedDigest, SubjectValueMatcher};
use crate::catalog::Query;
use crate::catalog::ownership::load_own_versions;

/// Served objects that are opened to find one element or value.
const CANDIDATES_MAX: usize = 8;

/// How an object reaches the hub.
#[derive(Clone, Copy)]
pub(crate) struct ScreeningContext<'a> {
    /// An operator publishes it, and not a program.
    pub(crate) by_operator: bool,
    /// Whether its version comes from its source, and not from this hub.
    pub(crate) has_stated_version: &'a dyn Fn() -> Result<bool, StoreError>,
    /// Whether it may bring back the content of a withdrawn version.
    pub(crate) may_return: &'a dyn Fn(&ObjectUuid, ObjectVersion) -> Result<bool, StoreError>,
}

/// Screens the objects of one request, and caches the digests of served objects.
pub struct SuppressionScreener<'s> {
    service: &'s SuppressionService,
    opened: HashSet<ObjectUuid>,
    /// Withdrawn objects that the service log has named.
    logged: HashSet<ObjectUuid>,
    /// The digests of the opened objects, each with its least restrictive TLP.
    served: HashMap<KeyedDigest, Tlp>,
}

/// Withdrawn content in an object.
struct ReturnedContent {
    /// The position of the unit that has it. `None` if the object matches as a whole.
    unit: Option<usize>,
}

impl ReturnedContent {
    const WHOLE_OBJECT: Self = Self { unit: None };
}

impl SuppressionService {
    /// Starts a check; `None` if the list is empty.
    pub fn create_screener_unless_list_empty(&self) -> Result<Option<SuppressionScreener<'_>>, StoreError> {
        self.record_pending_withdrawals_and_corrections()?;
        let list = self.list.read();
        let screening = SuppressionScreener {
            service: self,
            opened: HashSet::new(),
            logged: HashSet::new(),
            served: HashMap::new(),
        };
        Ok((list.has_withdrawn_version_digests() || !list.values.is_empty()).then_some(screening))
    }
}

impl SuppressionScreener<'_> {
    /// Checks one part of a request, so that a gateway can reject it and accept the others. Publishing checks them again.
    pub fn find_part_suppression_cause(&mut self, part: &CtiObject) -> Result<Option<SuppressionCause>, StoreError> {
        let arrival =
            ScreeningContext { by_operator: false, has_stated_version: &|| Ok(true), may_return: &|_, _| Ok(false) };
        Ok(self.find_suppression_match(part, arrival)?.map(|suppressed| suppressed.cause))
    }

    /// The object with which a value or comment of a list was withdrawn as personal data. An edition leaves its row out.
    pub(crate) fn find_withdrawn_object_containing_text(
        &mut self,
        text: &str,
    ) -> Result<Option<ObjectUuid>, StoreError> {
        let service = self.service;
        let list = service.list.read();
        if list.personal.is_empty() {
            return Ok(None);
        }

        for fingerprint in fingerprint::in_cell(text) {
            let digest = service.key.digest_fingerprint(&fingerprint);
            let hit = DigestMatch { source: Some((0, fingerprint)), tlp: Tlp::Red };
            for withdrawn in
                list.positions_with_digest(digest).filter_map(|position| list.withdrawn_version_at(position))
            {
                if self.find_suppressed_part(withdrawn, &[(digest, &hit)], false)?.is_some() {
                    return Ok(Some(withdrawn.object));
                }
            }
        }
        Ok(None)
    }

    /// Checks whether an object brings back an erased value or withdrawn content, and says which unit does.
    pub(crate) fn find_suppression_match(
        &mut self,
        object: &CtiObject,
        arrival: ScreeningContext<'_>,
    ) -> Result<Option<SuppressionMatch>, StoreError> {
        let found = match self.find_unit_with_suppressed_value(object)? {
            Some(position) => Some((SuppressionCause::Erased, Some(position))),
            None => self.find_withdrawn_content(object, arrival)?,
        };
        let Some((mut cause, position)) = found else { return Ok(None) };
        if !arrival.by_operator {
            cause = self.log_and_conceal_other_uuid(cause, &object.uuid);
        }

        let unit = match position {
            Some(position) => object.units.get(position).map(|unit| (position, unit.type_name.clone())),
            None => None,
        };
        Ok(Some(SuppressionMatch { cause, unit }))
    }

    /// A program must not learn the UUID of another withdrawn object. Only the service log names it, once.
    fn log_and_conceal_other_uuid(&mut self, cause: SuppressionCause, own: &ObjectUuid) -> SuppressionCause {
        let SuppressionCause::Withdrawn { object: withdrawn, .. } = cause else { return cause };
        if withdrawn == *own {
            return cause;
        }

        if self.logged.insert(withdrawn) {
            tracing::warn!(withdrawn = %withdrawn.hyphenated(), "content of a withdrawn object was sent again");
        }
        SuppressionCause::WithdrawnUnnamed
    }

    /// Finds the first unit with an erased value. Values still in the served version are ignored: this version may remove another.
    fn find_unit_with_suppressed_value(&self, object: &CtiObject) -> Result<Option<usize>, StoreError> {
        let matcher = self.service.suppressed_values();
        if matcher.is_empty() {
            return Ok(None);
        }

        let found = object.units.iter().map(|unit| matcher.find_digests_in_unit(&unit)).enumerate();
        let mut found = found.filter(|(_, digests)| !digests.is_empty()).peekable();
        if found.peek().is_none() {
            return Ok(None);
        }

        let served = self.find_served_values(&matcher, &object.uuid)?;
        Ok(found.find(|(_, digests)| !digests.is_subset(&served)).map(|(position, _)| position))
    }

    /// The digests of the matcher's values that the current version of this hub's own object still has.
    fn find_served_values(
        &self,
        matcher: &SubjectValueMatcher,
        uuid: &ObjectUuid,
    ) -> Result<BTreeSet<KeyedDigest>, StoreError> {
        let catalog = &self.service.catalog;
        let mut served = BTreeSet::new();
        if let Some(record) = catalog.current_version(uuid)?.live().filter(|record| record.origin == catalog.me)
            && let Some(view) = catalog.open_if_readable(&record.object)?
        {
            for unit in view.units().iter() {
                served.extend(matcher.find_digests_in_unit(&unit));
            }
        }
        Ok(served)
    }

    /// Checks whether an object would bring back withdrawn content, as when a feed sends a deleted event again.
    /// Such content is known only by its digests. Returns the withdrawn version as the cause, with the position of
    /// the offending part, or with none if the object matches as a whole.
    fn find_withdrawn_content(
        &mut self,
        object: &CtiObject,
        arrival: ScreeningContext<'_>,
    ) -> Result<Option<(SuppressionCause, Option<usize>)>, StoreError> {
        let service = self.service;
        let list = service.list.read();
        let schema = service.catalog.formats.schema(&object.media_type);

        // Most objects share no digest with anything that was withdrawn.
        let hits = if list.has_withdrawn_version_digests() {
            self.find_listed_digests(&list, schema, object)
        } else {
            BTreeMap::new()
        };
        if hits.is_empty() {
            return Ok(None);
        }

        // A shared digest is not a proof yet. The verdict also depends on who numbered the version, whether it is a
        // feed's list (an edition), and whether a person publishes it.
        let has_source_version = (arrival.has_stated_version)()?;
        let is_edition = !has_source_version && has_feed_tag(object);
        let by_operator = arrival.by_operator;
        let screened =
            ScreenedObject { object, schema, by_operator, has_source_version, is_edition, details: OnceCell::new() };

        // Compare it with each withdrawn version that it shares a digest with, unless that one is allowed to return.
        for (position, hits) in group_by_version(&list, &hits).into_iter().rev() {
            let Some(withdrawn) = list.withdrawn_version_at(position) else { continue };
            if (arrival.may_return)(&withdrawn.object, withdrawn.version)? {
                continue;
            }

            if let Some(returned) = self.find_resubmitted_content(&screened, withdrawn, hits)? {
                let cause = SuppressionCause::Withdrawn { object: withdrawn.object, version: withdrawn.version };
                return Ok(Some((cause, returned.unit)));
            }
            if screened.needs_lost_content_of(withdrawn, &list) && !self.has_own_replacement(withdrawn)? {
                return Ok(Some((SuppressionCause::WithdrawnAndLost { object: withdrawn.object }, None)));
            }
        }
        Ok(None)
    }

    /// Whether this hub has published a later version than a withdrawn one, or has withdrawn only some of its copies.
    fn has_own_replacement(&self, withdrawn: &WithdrawnVersionDigests) -> Result<bool, StoreError> {
        let copies = load_own_versions(&self.service.catalog, &withdrawn.object)?;
        Ok(copies.iter().any(|copy| {
            copy.object.version > withdrawn.version
                || (copy.object.version == withdrawn.version && copy.standing == ObjectStatus::Own)
        }))
    }

    /// Decides whether a submitted object really brings back a withdrawn version, or merely overlaps with it.
    /// `hits` are the content digests that the two share. Returns what to refuse, the whole object or one part, or
    /// `None` if it may be published.
    fn find_resubmitted_content(
        &mut self,
        screened: &ScreenedObject<'_>,
        withdrawn: &WithdrawnVersionDigests,
        mut hits: Vec<(KeyedDigest, &DigestMatch)>,
    ) -> Result<Option<ReturnedContent>, StoreError> {
        // If it is the same object and its source numbers the versions, the number often settles it.
        let is_same_object = screened.is_own_withdrawn_object(withdrawn);
        if is_same_object && screened.has_source_version {
            // The source has sent the withdrawn version again, or an older one.
            if screened.object.version <= withdrawn.version {
                return Ok(Some(ReturnedContent::WHOLE_OBJECT));
            }
            // A newer version from the source overrides a withdrawal, unless that was for personal data.
            if !withdrawn.is_personal_data_withdrawal() {
                return Ok(None);
            }
        }

        // Feeds that follow the same source agree in their rows without being copies of each other.
        if screened.is_feed_unrelated_to_erasure(withdrawn) {
            hits.retain(|(_, hit)| !hit.is_observation());
        }

        // It is refused whole if it has all the withdrawn content and its details, unless all of that is still
        // being served anyway.
        if screened.may_be_copy_of(withdrawn, &hits) {
            let details = screened.details.get_or_init(|| self.digest_details(screened.schema, screened.object));
            if self.is_copy_restoring_withdrawn_content(withdrawn, &screened.object.uuid, details)? {
                return Ok(Some(ReturnedContent::WHOLE_OBJECT));
            }
        }

        // Otherwise a single part may be refused. A correction (the same object, or our operator replacing one of
        // ours) may reuse the identities of the withdrawn parts.
        let is_correction = is_same_object || (withdrawn.is_own && screened.by_operator);
        let Some(hit) = self.find_suppressed_part(withdrawn, &hits, is_correction)? else { return Ok(None) };
        Ok(Some(ReturnedContent { unit: hit.source.as_ref().map(|(position, _)| *position) }))
    }

    /// Whether an object that has all the content of a withdrawn version also has all its `details`, and some of this
    /// is no longer served.
    fn is_copy_restoring_withdrawn_content(
        &mut self,
        withdrawn: &WithdrawnVersionDigests,
        object: &ObjectUuid,
        details: &HashSet<KeyedDigest>,
    ) -> Result<bool, StoreError> {
        // Changing only the title counts as a correction for a new version of the same object, but not for another object.
        let is_same_object = withdrawn.is_own && withdrawn.object == *object;
        let title = if is_same_object { withdrawn.title } else { None };
        if !withdrawn.details.iter().chain(&title).all(|digest| details.contains(digest)) {
            return Ok(false);
        }

        self.cache_served_object(&withdrawn.object)?;
        self.cache_served_object(object)?;
        let mut digests = withdrawn.details.iter().chain(&title).chain(&withdrawn.content);
        Ok(digests.any(|digest| !self.served.contains_key(digest)))
    }

    /// The first, cheap step in keeping withdrawn content from being published again. Hashes an object and each of
    /// its parts (units), and returns the digests that are on the `list` of withdrawn content, each with where it
    /// was found and its TLP label.
    fn find_listed_digests(
        &self,
        list: &SuppressionIndex,
        schema: &dyn Schema,
        object: &CtiObject,
    ) -> BTreeMap<KeyedDigest, DigestMatch> {
        let key = &self.service.key;
        let mut hits = BTreeMap::new();

        // The object as a whole: its exact content, and its UUID.
        let mut whole = key.digest_exact_content(schema, &object.units);
        whole.push(key.digest_object_uuid(&object.uuid));
        for digest in whole {
            record_hit_if_digest_listed(list, &mut hits, digest, DigestMatch { source: None, tlp: object.marking.tlp });
        }

        // Then the identities, values and texts in each unit.
        for (position, unit) in object.units.iter().enumerate() {
            for fingerprint in fingerprint::in_unit(schema, &unit) {
                let digest = key.digest_fingerprint(&fingerprint);
                let hit = DigestMatch { source: Some((position, fingerprint)), tlp: unit.marking.tlp };
                record_hit_if_digest_listed(list, &mut hits, digest, hit);
            }
        }

        hits
    }

    fn digest_details(&self, schema: &dyn Schema, object: &CtiObject) -> HashSet<KeyedDigest> {
        let all = object.units.iter().flat_map(|unit| self.service.key.digest_unit_details(schema, &unit));
        all.map(|(digest, _)| digest).collect()
    }

    /// Finds a part of a withdrawn version that is no longer served anywhere. A correction may keep any part, since only its author
    /// knows which was wrong. The exception is a part that the owner's next version omitted after a personal-data withdrawal.
    fn find_suppressed_part<'h>(
        &mut self,
        withdrawn: &WithdrawnVersionDigests,
        hits: &[(KeyedDigest, &'h DigestMatch)],
        is_correction: bool,
    ) -> Result<Option<&'h DigestMatch>, StoreError> {
        for (digest, hit) in hits {
            let is_refused = is_refused_part(withdrawn, digest, hit, is_correction);

            // After a source-protection withdrawal, a copy served under a stricter label does not exempt the content.
            let tlp = if withdrawn.class.0 == WithdrawReason::SourceProtection { hit.tlp } else { Tlp::Red };
            if is_refused && !self.is_digest_still_served(&withdrawn.object, *digest, hit, tlp)? {
                return Ok(Some(hit));
            }
        }
        Ok(None)
    }

    /// Whether any served object, such as the withdrawn one's successor, has this digest under `tlp` or a less restrictive label.
    fn is_digest_still_served(
        &mut self,
        withdrawn: &ObjectUuid,
        digest: KeyedDigest,
        hit: &DigestMatch,
        tlp: Tlp,
    ) -> Result<bool, StoreError> {
        self.cache_served_object(withdrawn)?;
        if self.is_cached_as_served(digest, tlp) {
            return Ok(true);
        }

        // Other objects may have it too.
        let Some(term) = hit.to_search_term() else { return Ok(false) };
        let service = self.service;
        let query = Query { terms: vec![vec![term]], ..Query::default() };
        for record in service.catalog.scan(&query).take(CANDIDATES_MAX) {
            self.cache_served_object(&record?.object.uuid)?;
            if self.is_cached_as_served(digest, tlp) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_cached_as_served(&self, digest: KeyedDigest, tlp: Tlp) -> bool {
        self.served.get(&digest).is_some_and(|served| *served <= tlp)
    }

    /// Caches a digest with the least restrictive TLP under which it is served.
    fn cache_digest(&mut self, digest: KeyedDigest, tlp: Tlp) {
        let widest = self.served.entry(digest).or_insert(tlp);
        *widest = tlp.min(*widest);
    }

    /// Remembers the digests of all that the current version of an object still serves. Content that was in a
    /// withdrawn version, but is still served, need not be refused when it is submitted again. Each object is read
    /// at most once; one that is gone or unreadable adds nothing.
    fn cache_served_object(&mut self, uuid: &ObjectUuid) -> Result<(), StoreError> {
        let SuppressionService { catalog, key, .. } = self.service;
        if !self.opened.insert(*uuid) {
            return Ok(());
        }

        let Some(record) = catalog.current_version(uuid)?.live() else { return Ok(()) };
        let Some(view) = catalog.open_if_readable(&record.object)? else { return Ok(()) };
        let schema = catalog.formats.schema(&record.format);

        // The object as a whole: its exact content, and its UUID. With TLP:CLEAR, the widest label, these count as
        // served under any label.
        for digest in key.digest_exact_content(schema, view.units()) {
            self.cache_digest(digest, Tlp::Clear);
        }
        self.cache_digest(key.digest_object_uuid(uuid), Tlp::Clear);

        // Then the content of each unit, with the label under which it is served.
        for unit in view.units().iter() {
            for fingerprint in fingerprint::in_unit(schema, &unit) {
                self.cache_digest(key.digest_fingerprint(&fingerprint), unit.marking.tlp);
            }
            for (digest, _) in key.digest_unit_details(schema, &unit) {
                self.cache_digest(digest, unit.marking.tlp);
            }
        }
        Ok(())
    }
}

fn has_feed_tag(object: &CtiObject) -> bool {
    let tag = PathStep::Tag(FEED_TAG.into());
    object.units.of_kind(UnitKind::Tag).any(|unit| unit.attributes.iter().any(|field| field.path.contains(&tag)))
}

/// Why an object must not be published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuppressionMatch {
    /// The kind of suppressed content.
    pub cause: SuppressionCause,
    /// The position and type of the first matching unit, or `None` if the whole object matches.
    pub unit: Option<(usize, String)>,
}

/// The kind of suppressed content in an object. No message quotes a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SuppressionCause {
    #[error("it has a value that was erased or corrected here for a data subject")]
    Erased,
    #[error("version {version} of object `{}` was withdrawn, and this has its content again", object.hyphenated())]
    Withdrawn {
        /// The withdrawn object.
        object: ObjectUuid,
        version: ObjectVersion,
    },
    /// Like `Withdrawn`, for an API client that must not learn the withdrawn object's UUID. The service log names it.
    #[error("an object was withdrawn, and this has its content again")]
    WithdrawnUnnamed,
    /// A new version of a withdrawn object, which cannot be compared with the withdrawn one.
    #[error(
        "object `{}` was withdrawn, and this may be the same content: a restore has lost the copy to compare it with",
        object.hyphenated()
    )]
    WithdrawnAndLost {
        /// The withdrawn object.
        object: ObjectUuid,
    },
}

impl SuppressionCause {
    /// What the sender can do.
    pub fn remedy(&self) -> String {
        let command = match self {
            Self::Erased => "subject allow VALUE".to_owned(),
            Self::Withdrawn { object, .. } | Self::WithdrawnAndLost { object } => {
                format!("object withdrawals allow {}", object.hyphenated())
            }
            Self::WithdrawnUnnamed => "object withdrawals allow UUID".to_owned(),
        };
        let first_step = match self {
            Self::WithdrawnAndLost { .. } => "if it is a correction,",
            _ => "correct it at its source, or",
        };
        format!("{first_step} let an operator run `cresset {command} --reason TEXT`")
    }

    /// The cause with its remedy, for a client that gets one line.
    pub fn format_with_remedy(&self) -> String {
        format!("{self}; {}", self.remedy())
    }
}
