//! The fields that a release form carries: to whom and how a document is released, and the form in which it was
//! written.
//!
//! The written form is kept in step with its plan, so that Edit and Undo lose nothing.

use cresset_gateway::HubInfo;
use cresset_hub::error::ServiceError;
use cresset_ui::{DraftStore, FormFields, Viewer};

use crate::operations::{ReleaseOptions, SourceForm};

const LABELS: [(&str, &str); 6] = [
    ("", "As the document says"),
    ("clear", "TLP:CLEAR"),
    ("green", "TLP:GREEN"),
    ("amber", "TLP:AMBER"),
    ("amber+strict", "TLP:AMBER+STRICT"),
    ("red", "TLP:RED"),
];
const HOLDS: [(&str, &str); 4] = [("", "This hub's default"), ("0", "None"), ("300", "5 minutes"), ("3600", "1 hour")];

/// The options of the release form. Templates that include `release/terms.html` keep them in a field named `choices`.
pub(super) struct ReleaseFormChoices {
    pub(super) hubs: Vec<(String, String)>,
    pub(super) groups: Vec<(String, String)>,
    pub(super) labels: &'static [(&'static str, &'static str)],
    pub(super) holds: &'static [(&'static str, &'static str)],
}

impl ReleaseFormChoices {
    pub(super) fn new(hub: &HubInfo) -> Self {
        let snapshot = hub.membership();
        let hubs = crate::alerts::forms::list_recipient_options(hub, snapshot.roster.active_hubs());
        let groups = snapshot.groups.values().map(|group| (group.id.to_string(), group.name.clone())).collect();
        Self { hubs, groups, labels: &LABELS, holds: &HOLDS }
    }
}

/// Parses the release options, and adds any field errors to the form.
pub(super) fn parse_release_options(form: &mut FormFields) -> ReleaseOptions {
    let known = |text: &str, options: &[(&str, &str)]| {
        let is_offered = options.iter().any(|(value, _)| *value == text);
        is_offered.then(|| text.to_owned()).ok_or("Choose an option from the list.")
    };
    ReleaseOptions {
        to: form.get_all("to"),
        groups: form.get_all("group"),
        label: form.parse_field("label", |text| known(text, &LABELS)),
        widens_distribution: form.has("widen", "yes"),
        is_urgent: form.has("urgent", "yes"),
        hold_s: form.parse_field("hold", |text| known(text, &HOLDS)).and_then(|seconds| seconds.parse().ok()),
    }
}

/// Prefills the form with `options`, unless the user has just submitted these fields.
pub(super) fn prefill_form(form: FormFields, options: &ReleaseOptions) -> FormFields {
    if form.has("action", "plan") {
        return form;
    }
    let flag = |name, is_set: bool| is_set.then(|| (name, "yes".to_owned()));
    let values = (options.to.iter().map(|hub| ("to", hub.clone())))
        .chain(options.groups.iter().map(|group| ("group", group.clone())))
        .chain(options.label.clone().map(|label| ("label", label)))
        .chain(options.hold_s.map(|seconds| ("hold", seconds.to_string())))
        .chain(flag("widen", options.widens_distribution))
        .chain(flag("urgent", options.is_urgent));
    values.fold(form, |form, (name, value)| form.with_value(name, value))
}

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
