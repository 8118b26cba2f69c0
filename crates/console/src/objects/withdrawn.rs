//! What a withdrawn object was, so that people can confirm a withdrawal and unblock its indicators.

use std::collections::BTreeSet;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_interop::indicator::indicators;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::outline::shortened;
use super::row::CLOSED;
use super::units::{self, UNTITLED};

/// A rule is named by its start.
const VALUE_CHARS_MAX: usize = 2_000;

/// The newest version of an object, withdrawn or not.
pub(super) struct Named {
    pub(super) handle: ObjectHandle,
    pub(super) title: String,
    pub(super) tlp: Tlp,
}

impl Named {
    /// `None` if it is absent, hidden or destroyed. It reads no TLP:RED.
    pub(super) fn new(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let Some(handle) = reader.versions(id)?.pop() else { return Ok(None) };
        let Some(grant) = reader.superseded_grant(&handle)? else { return Ok(None) };
        let (tlp, quiet) = (grant.strictest_tlp(), reader.without_red());
        let open = if tlp == Tlp::Red { quiet.superseded_grant(&handle)? } else { Some(grant) };
        let title = match &open {
            Some(open) => quiet.describe(&handle, open)?.title.filter(|it| !it.is_empty()).unwrap_or(UNTITLED),
            None if handle.is_withdrawn => "TLP:RED object",
            None => CLOSED,
        };
        Ok(Some(Self { title: title.to_owned(), handle, tlp }))
    }

    /// The types and values that tools were told to detect, without TLP:RED.
    ///
    /// There are none if only earlier versions were withdrawn: those went further than the newest allows, and must not be shown again.
    pub(super) fn to_unblock(
        &self,
        context: &GatewayContext,
        reader: &Reader<'_>,
    ) -> Result<Vec<(String, String)>, StoreError> {
        let shown = if self.handle.is_withdrawn { reader.without_red().open_superseded(&self.handle)? } else { None };
        let Some(shown) = shown else { return Ok(Vec::new()) };
        let detected = indicators(units::schema(context, &shown), shown.view()).filter(|it| it.to_detect);
        let distinct = BTreeSet::from_iter(detected.map(|it| (it.type_name, shortened(&it.value, VALUE_CHARS_MAX))));
        Ok(distinct.into_iter().collect())
    }
}
