//! Says whether the block lists have a value, with the checks that build them: policy, PAP, validity and the growth limit.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Principal, Reader, SearchTerm};
use cresset_hub::detection::{ExclusionReason, ValueAssessment};
use cresset_hub::error::ServiceError;
use cresset_interop::blocklist;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_provenance::StoreError;

use super::holders::Holder;
use super::response::Blocking;

/// The indicators of an object that a list may have.
enum ServedIndicators {
    All,
    Only(HashSet<ObjectUuid>),
}

/// Decides only on indicators that the person who asks can see, so its answers reveal no others.
pub(super) struct BlockingCheck<'a> {
    context: &'a GatewayContext,
    lists: Reader<'a>,
    /// The terms of all values that will be asked about, so that each object is opened once.
    terms: Vec<SearchTerm>,
    /// By object, and whether PAP is ignored.
    served: HashMap<(ObjectUuid, bool), ServedIndicators>,
    _request: Arc<()>,
}

impl<'a> BlockingCheck<'a> {
    pub(super) fn new(context: &'a GatewayContext, asker: &Principal, terms: Vec<SearchTerm>) -> Self {
        let principal = if asker.client.kind.is_own() {
            internal_principal("block lists", Client::ORGANISATION)
        } else {
            asker.clone()
        };
        let output = OutputTarget::for_machine(ExportSurface::BlockList, CarriedMarkings::None);
        let request = Arc::new(());
        let lists = context.access.reader(principal, output, Arc::downgrade(&request)).for_internal_use();
        Self { context, lists, terms, served: HashMap::new(), _request: request }
    }

    /// Decides on a value that is not benign. `holders` are the newest first, and the first reason counts.
    pub(super) fn decide(
        &mut self,
        holders: &[Holder],
        assessment: Option<&ValueAssessment>,
    ) -> Result<Blocking, ServiceError> {
        let exclusion = assessment.map_or(Some(ExclusionReason::NotForDetection), |found| found.exclusion_reason(0));
        if let Some(exclusion) = exclusion {
            return Ok(Blocking { blocked: false, reason: Some(exclusion.to_string()) });
        }

        let now = self.context.hub.now().0;
        let mut first_reason = None;
        for holder in holders.iter().filter(|holder| holder.reports.iter().any(|report| report.is_valid_at(now))) {
            let Some(indicator) = &holder.indicator else { continue };
            match self.find_obstacle(&holder.object.visible.handle, indicator)? {
                Some(reason) => first_reason = first_reason.or(Some(reason)),
                None => return Ok(Blocking { blocked: true, reason: None }),
            }
        }
        Ok(Blocking { blocked: false, reason: first_reason.or_else(|| Some("no report of it is valid".to_owned())) })
    }

    fn find_obstacle(&mut self, handle: &ObjectHandle, indicator: &Indicator) -> Result<Option<String>, ServiceError> {
        let Some(entry) = blocklist::values(indicator).pop() else {
            return Ok(Some("block lists do not have values of its type".to_owned()));
        };

        if !self.is_served(handle, indicator, false)? {
            let is_only_pap = self.is_served(handle, indicator, true)?;
            return Ok(Some(explain_withholding(is_only_pap, indicator.marking.tlp, indicator.marking.pap)));
        }
        self.context.growth_limit.explain_exclusion(&handle.object.uuid, &entry.text)
    }

    fn is_served(
        &mut self,
        handle: &ObjectHandle,
        indicator: &Indicator,
        ignores_pap: bool,
    ) -> Result<bool, StoreError> {
        let key = (handle.object.uuid, ignores_pap);
        if !self.served.contains_key(&key) {
            let reader = if ignores_pap { self.lists.ignoring_pap() } else { self.lists.clone() };
            let served = self.load_served(&reader, handle)?;
            self.served.insert(key, served);
        }

        Ok(match self.served.get(&key) {
            Some(ServedIndicators::All) => true,
            Some(ServedIndicators::Only(served)) => served.contains(&indicator.uuid),
            None => false,
        })
    }

    fn load_served(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<ServedIndicators, StoreError> {
        if reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.shows_all_unchanged()) {
            return Ok(ServedIndicators::All);
        }

        let Some(object) = reader.open_matching(handle, &self.terms)? else {
            return Ok(ServedIndicators::Only(HashSet::new()));
        };
        let schema = self.context.access.formats().schema(&object.view().share().media_type);
        Ok(ServedIndicators::Only(indicators(schema, object.view()).map(|indicator| indicator.uuid).collect()))
    }
}

/// Says why block lists do not get an indicator with these labels. `is_only_pap` means that policy alone would allow it.
pub fn explain_withholding(is_only_pap: bool, tlp: Tlp, pap: Pap) -> String {
    if !is_only_pap {
        format!("policy withholds it ({tlp}) from this account's lists")
    } else if pap == Pap::Amber {
        "its PAP is AMBER, as stated or by default; [national.default_pap] sets another default".to_owned()
    } else {
        format!("{pap} does not allow blocking")
    }
}
