//! Opens the objects that a report cites, filters them for its audience, and accumulates the report's marking.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use cresset_analysis::exploited::{Vulnerability, VulnerabilityCatalogue};
use cresset_analysis::reference::{ReferenceCatalogue, ReferenceStore};
use cresset_constituents::ConcernService;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::catalog::extract_short_title;
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::{DerivationInput, DerivationInputs};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::observable::CveId;
use cresset_interop::topic::Topic;
use cresset_messages::Locale;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Pap, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use parking_lot::Mutex;

use crate::activity::extract::{ActivityTermKey, TermKeyKind};
use crate::activity::{ActivitySnapshot, HubCountries};
use crate::audience::{ReportAudience, ReportMarking};
use crate::draft::{Draft, EntryState};
use crate::model::{CitedObject, LabelOrigin, LabelledPart};
use crate::selection::{ActivitySelection, tlp_name};

/// The objects that are named for each part that raises the label.
pub(crate) const LABEL_EXAMPLES_MAX: usize = 3;
/// The newest objects from which examples are chosen, and the most values and topics of a small one.
const EXAMPLE_CANDIDATES: usize = 32;
const SMALL_TERMS_MAX: usize = 1_000;

/// Opens objects for a report. Reports must not access object content in any other way.
pub(crate) struct ReportObjectReader<'a> {
    pub(crate) context: &'a GatewayContext,
    pub(crate) reader: Reader<'a>,
    pub(crate) snapshot: &'a ActivitySnapshot,
    pub(crate) countries: &'a HubCountries,
    pub(crate) aliases: &'a Aliases,
    pub(crate) draft: &'a Draft,
    pub(crate) exploited: &'a VulnerabilityCatalogue,
    /// Whether the report says how many constituents are concerned.
    pub(crate) counts_constituents: bool,
    /// `None` if it does not, or if no constituent has assets.
    pub(crate) concerns: Option<&'a ConcernService>,
    pub(crate) audience: ReportAudience,
    pub(crate) locale: &'a Locale,
    pub(crate) now: u64,
}

pub(crate) struct AudienceFilteredObject<'a> {
    pub(crate) view: VerifiedView,
    pub(crate) schema: &'a dyn Schema,
    /// Show it only through [`ReportInputTracker::record_citation`].
    pub(crate) citation: CitedObject,
    pub(crate) input: Option<DerivationInput>,
    pub(crate) received: u64,
}

/// What a report uses something for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReportPart {
    /// The assessment in the request.
    Assessment,
    Draft,
    Warnings,
    Pinned,
    Commented,
    Period,
    Older,
    Earlier,
    Withdrawals,
    /// What the numbers of constituents rest on.
    Concerned,
}

/// The combined labels, conditions and inputs of everything that a report has used so far.
pub(crate) struct ReportInputTracker {
    pub(crate) pap: Pap,
    pub(crate) inputs: DerivationInputs,
    parts: BTreeMap<(Tlp, ReportPart), LabelledPart>,
    conditions: BTreeSet<(String, String)>,
    destroy_by: Option<UnixSeconds>,
    now: u64,
}

impl<'a> ReportObjectReader<'a> {
    /// Opens the current version, or returns `None` if the audience may not see it. Access is rechecked, as counts may be stale.
    pub(crate) fn open(&self, uuid: &ObjectUuid) -> Result<Option<AudienceFilteredObject<'a>>, ServiceError> {
        self.reader.get(uuid)?.map_or(Ok(None), |authorised| self.filter_for_audience(authorised))
    }

    pub(crate) fn for_audience(&self, audience: ReportAudience) -> Self {
        Self { audience, reader: self.reader.clone(), ..*self }
    }

    /// A dropped object is still counted, but never named.
    pub(crate) fn is_dropped(&self, uuid: &ObjectUuid) -> bool {
        !self.draft.choices.is_empty() && self.draft.entry_state(&uuid.hyphenated()) == EntryState::Dropped
    }

    /// Opens up to `limit` of the selected objects that are not dropped, newest first.
    pub(crate) fn open_newest_selected_objects(
        &self,
        objects: &ActivitySelection,
        limit: usize,
    ) -> Result<Vec<AudienceFilteredObject<'a>>, ServiceError> {
        let newest = objects
            .find_matching_objects(self.snapshot, self.countries, self.now)
            .filter(|(stats, _)| !self.is_dropped(&stats.uuid))
            .take(limit);
        newest.filter_map(|(stats, _)| self.open(&stats.uuid).transpose()).collect()
    }

    /// Opens up to `limit` recent objects of a selection as examples. Small ones come first, because each is opened whole.
    pub(crate) fn open_examples(
        &self,
        objects: &ActivitySelection,
        limit: usize,
    ) -> Result<Vec<AudienceFilteredObject<'a>>, ServiceError> {
        let facts = objects.find_matching_objects(self.snapshot, self.countries, self.now).map(|(stats, _)| stats);
        let mut newest = Vec::from_iter(facts.filter(|stats| !self.is_dropped(&stats.uuid)).take(EXAMPLE_CANDIDATES));
        newest.sort_by_cached_key(|stats| {
            stats.visible_keys(Some(self.audience), self.now).nth(SMALL_TERMS_MAX).is_some()
        });
        newest.iter().take(limit).filter_map(|stats| self.open(&stats.uuid).transpose()).collect()
    }

    /// The catalogues' entry for the vulnerability with a key, if it is known to be exploited.
    pub(crate) fn find_exploited(&self, key: ActivityTermKey) -> Option<&'a Vulnerability> {
        let id = (key.kind() == TermKeyKind::Vulnerability).then(|| key.to_cve_id())?;
        self.exploited.lookup(&CveId::read(&id)?).vulnerability()
    }

    /// The constituent organisations that have registered the product of an exploited vulnerability.
    pub(crate) fn find_organisations_affected_by_cve(&self, cve: &str) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
        let accounts = self.concerns.map(|concerns| concerns.find_accounts_for_vulnerability(cve)).transpose()?;
        Ok(accounts.iter().flatten().map(|account| account.organisation.uuid).collect())
    }

    /// Opens enough of a withdrawn object to cite its title.
    pub(crate) fn open_withdrawn_object_heading(
        &self,
        uuid: &ObjectUuid,
    ) -> Result<Option<AudienceFilteredObject<'a>>, ServiceError> {
        let Some(handle) = self.reader.list_version_handles(uuid)?.pop() else { return Ok(None) };
        self.reader.open_heading_unlogged(&handle)?.map_or(Ok(None), |authorised| self.filter_for_audience(authorised))
    }

    /// Narrows an object that the report's author may see to the units (separately labelled parts) that its readers
    /// may see. For example, a TLP:GREEN report must not quote a TLP:AMBER indicator. Returns the remainder with
    /// its citation, or `None` if the report may not use the object at all.
    fn filter_for_audience(
        &self,
        authorised: AuthorisedView,
    ) -> Result<Option<AudienceFilteredObject<'a>>, ServiceError> {
        let may_use = |marking: &Marking| self.audience.may_use(&ReportMarking::from_marking(marking), self.now);
        let handle = authorised.handle().clone();
        let grant = authorised.grant().clone();
        let view = authorised.into_view();

        // The container is the unit with the title. Its marking (handling rules) applies to the object as a whole.
        let container = view.units().of_kind(UnitKind::Container).next().map(|unit| unit.marking.clone());
        let Some(container) = container.filter(may_use) else { return Ok(None) };

        // A report for other hubs uses only objects whose origin is known, and that every hub has received.
        let is_anonymous = grant.is_anonymous() || container.strip_attribution;
        let origin = if is_anonymous { None } else { Some(handle.origin) };
        if self.audience.is_shared && (is_anonymous || self.reader.was_released_to_all(&handle, &grant)? != Some(true))
        {
            return Ok(None);
        }

        // Drop the units whose own marking is too strict for the audience.
        let is_whole = view.units().markings().all(may_use);
        let view = if is_whole { view } else { view.only(|_, unit, _| may_use(&unit.marking)) };
        // Take the title from the narrowed view, so that it cannot come from a withheld unit.
        let schema = self.context.access.formats().schema(&view.share().media_type);
        let title = escape_untrusted(&extract_short_title(schema, view.units()));
        let citation = CitedObject {
            uuid: handle.object.uuid.hyphenated(),
            title: if title.trim().is_empty() { self.locale.text("report-untitled") } else { title },
            country: self.countries.get(origin).map(str::to_owned),
        };
        let input = if handle.is_withdrawn { None } else { Some(handle.as_input()) };
        Ok(Some(AudienceFilteredObject { view, schema, citation, input, received: handle.stored.0 }))
    }
}

impl ReportPart {
    fn message_id(self) -> &'static str {
        match self {
            Self::Assessment => "report-part-assessment",
            Self::Draft => "report-part-draft",
            Self::Warnings => "report-part-warnings",
            Self::Pinned => "report-part-pinned",
            Self::Commented => "report-part-commented",
            Self::Period => "report-part-period",
            Self::Older => "report-part-older",
            Self::Earlier => "report-part-earlier",
            Self::Withdrawals => "report-part-withdrawals",
            Self::Concerned => "report-part-concerned",
        }
    }
}

impl ReportInputTracker {
    pub(crate) fn new(now: u64) -> Self {
        Self {
            pap: Pap::Clear,
            inputs: DerivationInputs::default(),
            parts: BTreeMap::new(),
            conditions: BTreeSet::new(),
            destroy_by: None,
            now,
        }
    }

    /// The strictest label so far.
    pub(crate) fn tlp(&self) -> Tlp {
        self.parts.last_key_value().map_or(Tlp::Clear, |((tlp, _), _)| *tlp)
    }

    /// Raises the report's labels to at least `tlp` and `pap`.
    pub(crate) fn raise_labels(&mut self, part: ReportPart, tlp: Tlp, pap: Pap) -> &mut LabelledPart {
        self.pap = self.pap.max(pap);
        self.parts.entry((tlp, part)).or_default()
    }

    /// Raises the report's labels to cover every opened unit of an object.
    pub(crate) fn raise_labels_for_object(&mut self, part: ReportPart, opened: &AudienceFilteredObject<'_>) {
        let now = self.now;
        for marking in opened.view.units().markings() {
            let tlp = ReportMarking::from_marking(marking).tlp_at(now);
            self.raise_labels(part, tlp, marking.pap).is_limited |= tlp > marking.tlp;
        }
    }

    /// The parts with the strictest label, and the next wider label that occurs. `None` for TLP:CLEAR.
    pub(crate) fn explain_label(&self, audience: ReportAudience, locale: &Locale) -> Option<LabelOrigin> {
        let top = Some(self.tlp()).filter(|top| *top > Tlp::Clear)?;
        let wider = self.parts.keys().map(|(tlp, _)| *tlp).rfind(|tlp| *tlp < top).unwrap_or(Tlp::Clear);
        let parts = self.parts.iter().filter(|((tlp, _), _)| *tlp == top).map(|((_, kind), part)| LabelledPart {
            name: locale.text(kind.message_id()),
            examples: if audience.is_shared { Vec::new() } else { part.examples.clone() },
            ..part.clone()
        });
        let left_out_by = (!self.parts.contains_key(&(top, ReportPart::Assessment))).then(|| tlp_name(wider));
        Some(LabelOrigin { parts: parts.collect(), left_out_by })
    }

    /// Records that the report cites or quotes an object.
    pub(crate) fn record_citation(&mut self, part: ReportPart, opened: &AudienceFilteredObject<'_>) -> CitedObject {
        self.raise_labels_for_object(part, opened);

        let labels =
            opened.view.units().markings().map(|marking| ReportMarking::from_marking(marking).tlp_at(self.now));
        let strictest = labels.max().unwrap_or(Tlp::Clear);
        let examples = &mut self.raise_labels(part, strictest, Pap::Clear).examples;
        if examples.len() < LABEL_EXAMPLES_MAX && examples.iter().all(|known| known.uuid != opened.citation.uuid) {
            examples.push(opened.citation.clone());
        }

        // The report inherits the earliest destroy-by time, and all conditions of use.
        for marking in opened.view.units().markings().collect::<BTreeSet<_>>() {
            self.inherit_handling_conditions(marking);
        }

        self.inputs.0.extend(opened.input);
        opened.citation.clone()
    }

    fn inherit_handling_conditions(&mut self, marking: &Marking) {
        self.destroy_by = self.destroy_by.into_iter().chain(marking.destroy_by).min();

        for purpose in marking.purposes.iter().filter(|purpose| *purpose != MATCHABLE_PURPOSE) {
            self.conditions.insert(("purpose".to_owned(), escape_untrusted(purpose)));
        }
        for basis in &marking.lawful_bases {
            self.conditions.insert(("lawful-basis".to_owned(), escape_untrusted(basis)));
        }
        // Skip the copyright notices that advisories have in place of a licence. They do not restrict citing.
        for licence in marking.licences.iter().filter(|licence| !licence.contains(char::is_whitespace)) {
            self.conditions.insert(("licence".to_owned(), escape_untrusted(licence)));
        }
    }

    /// Returns each condition as a tag predicate and value.
    pub(crate) fn list_handling_conditions(&self) -> BTreeSet<(String, String)> {
        let destroy_by = self.destroy_by.map(|limit| ("destroy-by".to_owned(), format_utc_time(limit.0)));
        self.conditions.iter().cloned().chain(destroy_by).collect()
    }
}

/// Counts hold only hashes of names, so all names in the reference data are hashed too.
#[derive(Default)]
pub(crate) struct Aliases(HashMap<ActivityTermKey, Arc<Topic>>);

/// The aliases of the reference data that was last in force.
#[derive(Default)]
pub(crate) struct AliasCache(Mutex<(Weak<ReferenceCatalogue>, Arc<Aliases>)>);

impl Aliases {
    /// The entity that a key names, if the reference data has exactly one.
    pub(crate) fn preferred_topic(&self, key: ActivityTermKey) -> Option<&Topic> {
        self.0.get(&key).map(Arc::as_ref)
    }

    /// The key that all names of one entity share.
    pub(crate) fn canonical_key(&self, key: ActivityTermKey) -> ActivityTermKey {
        self.preferred_topic(key).and_then(ActivityTermKey::from_topic).unwrap_or(key)
    }
}

impl AliasCache {
    /// Returns the aliases, and rebuilds them if the reference data has changed. Blocking.
    pub(crate) fn get_or_rebuild(&self, context: &GatewayContext) -> Result<Arc<Aliases>, ServiceError> {
        let catalogue = ReferenceStore::new(context).load_catalogue()?;
        let mut known = self.0.lock();
        if !known.0.ptr_eq(&Arc::downgrade(&catalogue)) {
            let mut aliases = HashMap::new();
            for entity in catalogue.entities().filter(|entity| ActivityTermKey::from_topic(&entity.topic).is_some()) {
                let preferred = Arc::new(entity.topic.clone());
                let spellings = catalogue.list_spellings(&entity.topic);
                aliases.extend(
                    spellings.iter().filter_map(ActivityTermKey::from_topic).map(|key| (key, preferred.clone())),
                );
            }
            *known = (Arc::downgrade(&catalogue), Arc::new(Aliases(aliases)));
        }
        Ok(known.1.clone())
    }
}
