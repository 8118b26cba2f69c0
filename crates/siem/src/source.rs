//! Compares what an account may use for detection with what its target has.

use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_hub::access::{AuthorisedView, Grant, ObjectHandle, Reader};
use cresset_interop::Formats;
use cresset_interop::blocklist::{is_false_positive, listed_tlp};
use cresset_interop::indicator::indicators;
use cresset_interop::warninglist::WarningLists;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use crate::ledger::Entry;
use crate::record::{Content, Record};

/// Selects indicators as the block lists do.
pub(crate) struct Source<'a> {
    /// `None` without a usable account: then nothing is visible.
    pub(crate) reader: Option<&'a Reader<'a>>,
    pub(crate) hub: &'a HubInfo,
    pub(crate) formats: &'a Formats,
    pub(crate) warnings: &'a WarningLists,
    /// See [`warnings_digest`].
    pub(crate) warnings_digest: u64,
    /// The strictest label that is sent.
    pub(crate) tlp: Tlp,
    /// Identifies the contents of the target.
    pub(crate) target: &'a str,
}

/// Changes when a warning list does.
pub(crate) fn warnings_digest(warnings: &WarningLists) -> u64 {
    let lists: String = warnings.iter().map(|list| format!("{} {} {}\n", list.name, list.version, list.len)).collect();
    digest(&[lists.as_bytes()])
}

impl Source<'_> {
    /// The entry that an object should have, and the records that bring the target from `before` to that.
    pub(crate) fn compare(
        &self,
        object: ObjectUuid,
        before: &Entry,
    ) -> Result<(Option<Entry>, Vec<Record>), StoreError> {
        let withdrawals = |from: u64| (from..before.slots).map(move |slot| Record { object, slot, content: None });
        let hidden = || Ok((None, withdrawals(0).collect()));
        let Some(reader) = self.reader else { return hidden() };
        let Some(handle) = reader.current(&object)? else { return hidden() };
        let Some(grant) = reader.visibility(&handle)?.grant() else { return hidden() };

        let (now, version) = (self.hub.now().0, self.version(&handle, &grant));
        let inputs =
            Some(digest(&[version.as_bytes(), &self.warnings_digest.to_be_bytes(), self.tlp.label().as_bytes()]));
        if before.inputs == inputs && before.expires.is_none_or(|end| now < end) {
            return Ok((Some(*before), Vec::new()));
        }
        let Some(authorised) = reader.open(&handle)? else { return hidden() };
        let (contents, positions) = self.select(&authorised, now);
        let selection = Some(digest(&[version.as_bytes(), &positions]));
        // For example, a warning list changed that says nothing about this object.
        if before.selection == selection {
            return Ok((Some(Entry { inputs, ..*before }), Vec::new()));
        }
        let (slots, expires) = (contents.len() as u64, contents.iter().filter_map(|content| content.valid_until).min());
        let records =
            contents.into_iter().zip(0..).map(|(content, slot)| Record { object, slot, content: Some(content) });
        let after = Entry { slots, indicators: slots, rejected: 0, inputs, selection, expires };
        Ok((Some(after), records.chain(withdrawals(slots)).collect()))
    }

    /// The values to send, and the positions of their indicators in the view.
    fn select(&self, authorised: &AuthorisedView, now: u64) -> (Vec<Content>, Vec<u8>) {
        let view = authorised.view();
        let origin = Some(&authorised.handle().origin).filter(|_| !authorised.grant().is_anonymous());
        let provider: Option<Arc<str>> = origin.and_then(|hub| self.hub.name_of(hub)).map(Arc::from);
        let (mut contents, mut positions) = (Vec::new(), Vec::new());
        for (indicator, position) in indicators(self.formats.schema(&view.share().media_type), view).zip(0_u64..) {
            let tlp = listed_tlp(&indicator);
            let is_wanted = indicator.to_detect
                && tlp <= self.tlp
                && !indicator.marking.exercise
                && indicator.valid_until.is_none_or(|end| now < end)
                && !is_false_positive(&indicator, self.warnings);
            if is_wanted {
                contents.extend(Content::of(&indicator, tlp, provider.as_ref()));
                positions.extend(position.to_be_bytes());
            }
        }
        (contents, positions)
    }

    /// Names what the account sees of a version, for this target.
    fn version(&self, handle: &ObjectHandle, grant: &Grant) -> String {
        let object = &handle.object;
        format!("{} {} {} {} {}\n", self.target, object.version.0, object.log, object.index.0, grant.digest())
    }
}

fn digest(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(NATIVE.digest(parts).first_chunk().copied().unwrap_or_default())
}
