//! Answers to requests for information. They are the only references that say something about the values in them: a request only
//! asks, and a false-positive report disputes.

use cresset_interop::alert::{MESSAGE_MEDIA_TYPE, Message, MessageKind};

use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::Reader;

impl Reader<'_> {
    /// Whether an object is an answer that counts in this reader's look-ups of values.
    pub fn is_searchable_answer(&self, authorised: &AuthorisedView) -> bool {
        self.may_be_searchable_answer(authorised.handle())
            && Message::from_view(authorised.view()).is_some_and(|message| message.kind == MessageKind::Answer)
    }

    /// Messages between hubs are for the hub's own organisation.
    pub(super) fn may_be_searchable_answer(&self, handle: &ObjectHandle) -> bool {
        handle.media_type() == Some(MESSAGE_MEDIA_TYPE) && self.principal().client.kind.is_own()
    }
}
