//! Opens the objects that a report cites, filters them for its audience, and accumulates the report's marking.

use std::collections::BTreeSet;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_hub::catalog::title;
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::{DerivationInput, DerivationInputs};
use cresset_hub::text::{clean, time};
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Pap, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;

use crate::activity::HubCountries;
use crate::audience::{ReportAudience, ReportMarking};
use crate::model::CitedObject;

/// The placeholder for a missing or withheld title.
pub(crate) const UNTITLED: &str = "Title not shown";

/// Opens objects for a report. Reports must not access object content in any other way.
pub(crate) struct ReportObjectReader<'a> {
    pub(crate) context: &'a GatewayContext,
    pub(crate) reader: Reader<'a>,
    pub(crate) countries: &'a HubCountries,
    pub(crate) audience: ReportAudience,
    pub(crate) now: u64,
}

pub(crate) struct AudienceFilteredObject<'a> {
    pub(crate) view: VerifiedView,
    pub(crate) schema: &'a dyn Schema,
    named: CitedObject,
    input: Option<DerivationInput>,
}

/// The combined labels, conditions and inputs of everything that a report has used so far.
pub(crate) struct ReportInputTracker {
    pub(crate) tlp: Tlp,
    pub(crate) pap: Pap,
    pub(crate) inputs: DerivationInputs,
    conditions: BTreeSet<(String, String)>,
    destroy_by: Option<UnixSeconds>,
    now: u64,
}

impl<'a> ReportObjectReader<'a> {
    /// Opens the current version, or returns `None` if the audience may not see it. Access is rechecked, as counts may be stale.
    pub(crate) fn open(&self, uuid: &ObjectUuid) -> Result<Option<AudienceFilteredObject<'a>>, ServiceError> {
        self.reader.get(uuid)?.map_or(Ok(None), |authorised| self.admit(authorised))
    }

    pub(crate) fn open_withdrawn(&self, uuid: &ObjectUuid) -> Result<Option<AudienceFilteredObject<'a>>, ServiceError> {
        let Some(handle) = self.reader.versions(uuid)?.pop() else { return Ok(None) };
        self.reader.open_superseded(&handle)?.map_or(Ok(None), |authorised| self.admit(authorised))
    }

    fn admit(&self, authorised: AuthorisedView) -> Result<Option<AudienceFilteredObject<'a>>, ServiceError> {
        let admits = |marking: &Marking| self.audience.admits(&ReportMarking::of(marking), self.now);
        let handle = authorised.handle().clone();
        let grant = authorised.grant().clone();
        let view = authorised.into_view();
        let container = view.units().of_kind(UnitKind::Container).next().map(|unit| unit.marking.clone());
        let Some(container) = container.filter(admits) else { return Ok(None) };
        let origin = (!grant.is_anonymous() && !container.strip_attribution).then_some(handle.origin);
        if self.audience.is_shared && (origin.is_none() || self.reader.went_to_all(&handle, &grant)? != Some(true)) {
            return Ok(None);
        }
        let is_whole = view.units().markings().all(admits);
        let view = if is_whole { view } else { view.only(|_, unit, _| admits(&unit.marking)) };
        let schema = self.context.access.formats().schema(&view.share().media_type);
        let title = Some(clean(&title(schema, view.units()))).filter(|title| !title.trim().is_empty());
        let named = CitedObject {
            uuid: handle.object.uuid.hyphenated(),
            title: title.unwrap_or_else(|| UNTITLED.to_owned()),
            country: self.countries.get(origin).map(str::to_owned),
        };
        let input = (!handle.is_withdrawn).then(|| handle.as_input());
        Ok(Some(AudienceFilteredObject { view, schema, named, input }))
    }
}

impl ReportInputTracker {
    pub(crate) fn new(tlp: Tlp, now: u64) -> Self {
        Self { tlp, pap: Pap::Clear, inputs: Default::default(), conditions: BTreeSet::new(), destroy_by: None, now }
    }

    /// Raises the report's labels to at least `tlp` and `pap`.
    pub(crate) fn count(&mut self, tlp: Tlp, pap: Pap) {
        (self.tlp, self.pap) = (self.tlp.max(tlp), self.pap.max(pap));
    }

    /// Raises the report's labels to cover every opened unit of an object.
    pub(crate) fn count_all(&mut self, opened: &AudienceFilteredObject<'_>) {
        for marking in opened.view.units().markings() {
            self.count(ReportMarking::of(marking).tlp_at(self.now), marking.pap);
        }
    }

    /// Records that the report cites or quotes an object.
    pub(crate) fn name(&mut self, opened: &AudienceFilteredObject<'_>) -> CitedObject {
        self.count_all(opened);
        for marking in opened.view.units().markings().collect::<BTreeSet<_>>() {
            self.destroy_by = self.destroy_by.into_iter().chain(marking.destroy_by).min();
            // Skip the copyright notices that advisories have in place of a licence. They do not restrict citing.
            let licences = marking.licences.iter().filter(|licence| !licence.contains(char::is_whitespace));
            let purposes = marking.purposes.iter().filter(|purpose| *purpose != MATCHABLE_PURPOSE);
            let terms = (purposes.map(|term| ("purpose", term)))
                .chain(marking.lawful_bases.iter().map(|term| ("lawful-basis", term)))
                .chain(licences.map(|term| ("licence", term)));
            self.conditions.extend(terms.map(|(name, term)| (name.to_owned(), clean(term))));
        }
        self.inputs.0.extend(opened.input);
        opened.named.clone()
    }

    /// Returns each condition as a tag predicate and value.
    pub(crate) fn conditions(&self) -> BTreeSet<(String, String)> {
        let destroy_by = self.destroy_by.map(|limit| ("destroy-by".to_owned(), time(limit.0)));
        self.conditions.iter().cloned().chain(destroy_by).collect()
    }
}
