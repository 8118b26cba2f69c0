//! The state that the attachment routes share.

use std::sync::Arc;

use cresset_gateway::accounts::Accounts;
use cresset_hub::access::AccessService;

use crate::service::AttachmentService;

/// The HTTPS routes for attachments.
pub struct AttachmentRoutes {
    pub(crate) attachments: Arc<AttachmentService>,
    pub(crate) access: Arc<AccessService>,
    pub(super) accounts: Arc<Accounts>,
}
