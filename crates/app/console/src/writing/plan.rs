//! Hands a written document to the release pages.

use axum::response::{IntoResponse, Redirect, Response};
use cresset_alerts::cases::PublishDraft;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_interop::ListLayout;

use crate::operations::{DocumentSource, OperatorServices, PendingKind, ReleaseOptions, SourceForm};

/// Makes the dry run, and leads to its plan. `layout` says how a pasted text was read.
pub(super) fn plan_draft_and_redirect(
    operations: &OperatorServices,
    reader: &Reader<'_>,
    PublishDraft { document, mut query }: PublishDraft,
    layout: Option<ListLayout>,
    form: SourceForm,
) -> Result<Response, ServiceError> {
    let names =
        |list: Option<String>| list.iter().flat_map(|list| list.split_terminator(',')).map(str::to_owned).collect();
    let options =
        ReleaseOptions { to: names(query.to.take()), groups: names(query.group.take()), ..Default::default() };
    let source = DocumentSource::Written { document, query: Box::new(query), layout, form };
    let id = operations.releases.create_and_store_plan(reader, source, options)?;
    Ok(Redirect::to(&PendingKind::Plan.path(id)).into_response())
}
