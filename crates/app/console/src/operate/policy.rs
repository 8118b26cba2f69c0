//! The policy page: active rules, their history, and a preview of what another hub would receive.

use askama::Template;
use axum::extract::State;
use cresset_gateway::HubInfo;
use cresset_ui::text::country;
use cresset_ui::{FormFields, Page, PageResult, Viewer, render_with_status};

use crate::navigation;
use crate::operations::{Operations, OperatorServices, PolicyInForce, TlpReleasePreview};

#[derive(Template)]
#[template(path = "operate/policy.html")]
struct PolicyPage {
    page: Page,
    form: FormFields,
    hubs: Vec<(String, String)>,
    previews: Vec<TlpReleasePreview>,
    policy: PolicyInForce,
}

/// Shows the rules in force, and previews what they would release to one other hub.
pub(super) async fn show_policy(State(operations): Operations, viewer: Viewer, mut form: FormFields) -> PageResult {
    let hub = &viewer.context().hub;
    let page = viewer.new_page(navigation::POLICY, "Policy");

    // The first hub is previewed until the viewer chooses one.
    let hubs = list_other_hubs(hub);
    let recipient = form.optional_text("recipient").or_else(|| hubs.first().map(|(domain, _)| domain.clone()));

    let OperatorServices { policies, .. } = operations;
    let read = move || {
        let policy = policies.load_active_policy()?;
        let previews = match recipient {
            Some(domain) => policies.preview_releases(&domain),
            None => Ok(Vec::new()),
        };
        Ok((policy, previews))
    };
    let (mut policy, previews) = viewer.run_blocking_for_page(read).await?;

    // List national rules first, because this hub's staff wrote them.
    policy.rules.sort_by_cached_key(|rule| (std::cmp::Reverse(rule.layer), rule.clause.is_none(), rule.clause.clone()));

    let previews = match previews {
        Ok(previews) => previews,
        // The page already shows the policy error that caused this failure.
        Err(_) if policy.fault.is_some() => Vec::new(),
        Err(error) => {
            form.add_service_error("recipient", error)?;
            Vec::new()
        }
    };
    render_with_status(form.status(), &PolicyPage { page, form, hubs, previews, policy })
}

/// Lists the other hubs as `(domain, label)`, sorted by label.
fn list_other_hubs(hub: &HubInfo) -> Vec<(String, String)> {
    let roster = hub.membership().roster.clone();
    let others = roster.hubs().iter().filter(|other| other.id != hub.id());
    let mut hubs: Vec<_> =
        others.map(|hub| (hub.domain.clone(), format!("{} ({})", country(hub.country), hub.domain))).collect();
    hubs.sort_by(|a, b| a.1.cmp(&b.1));
    hubs
}
