//! Keeps the form in which a document was written in step with its plan, so that Edit and Undo lose nothing.

use cresset_hub::error::ServiceError;
use cresset_ui::{DraftStore, FormFields, Viewer};

use super::options_form::{parse_release_options, prefill_form};
use crate::operations::{ReleaseOptions, SourceForm};

/// The fields of a plan that go back to the form. The label is the form's own.
const OPTION_FIELDS: [&str; 4] = ["to", "group", "hold", "urgent"];

/// Copies the options that were chosen on a plan into its form.
pub(super) fn store_options(
    viewer: &Viewer,
    source: &SourceForm,
    options: &ReleaseOptions,
) -> Result<(), ServiceError> {
    let store = DraftStore::new(viewer.context());
    let Some(mut form) = store.load(&source.author, &source.draft)? else { return Ok(()) };

    let chosen = prefill_form(FormFields::default(), options);
    for name in OPTION_FIELDS {
        form.copy_field(&chosen, name);
    }
    form.set_value("has_options", "yes");
    store.save_as(&source.author, &source.draft, &form)?;
    Ok(())
}

/// The options that an earlier plan has left in a form, if any.
pub(crate) fn read_stored_options(form: &FormFields) -> Option<ReleaseOptions> {
    if !form.has("has_options", "yes") {
        return None;
    }

    let mut chosen = FormFields::default();
    for name in OPTION_FIELDS {
        chosen.copy_field(form, name);
    }
    Some(parse_release_options(&mut chosen))
}

/// Deletes the form of a release, so that Back cannot release the same again. While the release is on `hold`, the form is kept at
/// another address.
pub(super) fn close_form(viewer: &Viewer, source: &SourceForm, hold: Option<u64>) -> Result<(), ServiceError> {
    let store = DraftStore::new(viewer.context());
    if let Some(hold) = hold
        && let Some(mut form) = store.load(&source.author, &source.draft)?
    {
        form.set_value("held_as", hold.to_string());
        form.set_value("held_from", source.path);
        store.save(&source.author, &form)?;
    }
    Ok(store.delete(&source.author, &source.draft)?)
}

/// The address of the form in which the viewer wrote a release that is on hold.
pub(super) fn find_held_form(viewer: &Viewer, hold: &str) -> Option<String> {
    let (id, form) = DraftStore::new(viewer.context()).find(&viewer.account.id, "held_as", hold).ok()??;
    cresset_ui::parse_local_path(&format!("{}?draft={id}", form.text("held_from")))
}
