//! The fields that say to whom and how a document is released.

use cresset_gateway::HubInfo;
use cresset_ui::FormFields;

use crate::operations::ReleaseOptions;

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
