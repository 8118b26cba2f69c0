//! Writing an event, a note or a case. Each form ends in the dry run that a file gets, and publishes nothing itself.

#[cfg(test)]
mod draft_tests;
mod drafts;
mod editor;
mod event;
mod notes;
mod paste;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use cresset_alerts::AlertService;

use crate::operations::OperatorServices;

pub(crate) fn routes(alerts: Arc<AlertService>, operations: &OperatorServices) -> Router {
    let editor = Router::new()
        .route("/write", get(editor::show_editor).post(editor::handle_editor_form))
        .with_state(operations.clone());
    Router::new()
        .route("/cases/new", get(notes::show_case_form).post(notes::handle_case_form))
        .route("/notes/new", get(notes::show_note_form).post(notes::handle_note_form))
        .with_state((alerts, operations.clone()))
        .merge(editor)
}
