//! The policy page: active rules, their history, and a preview of what another hub would receive.

use askama::Template;
use axum::extract::State;
use cresset_gateway::HubInfo;
use cresset_hub::error::ServiceError;
use cresset_ui::text::look_up_country_name;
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

/// Shows the hub's sharing rules, and previews what they would release to the hub named in the form's `recipient`.
/// This lets an operator check the effect of the rules without publishing anything.
pub(super) async fn show_policy(State(operations): Operations, viewer: Viewer, mut form: FormFields) -> PageResult {
    let hub = &viewer.context().hub;
    let page = viewer.new_page(navigation::POLICY, "Policy");

    // The first hub is previewed until the viewer chooses one.
    let hubs = list_other_hubs(hub);
    let recipient = form.optional_text("recipient").or_else(|| hubs.first().map(|(domain, _)| domain.clone()));

    // Both calls block, so they run on another thread. The preview keeps its own result, so that the rules can be
    // shown even if it fails.
    let read = move || {
        let policy = operations.policies.load_active_policy()?;
        Ok((policy, preview_releases(&operations, recipient.as_deref())))
    };
    let (mut policy, previews) = viewer.run_blocking_for_page(read).await?;

    sort_rules(&mut policy);

    let previews = match previews {
        Ok(previews) => previews,
        // The page already shows the policy error that caused this failure.
        Err(_) if policy.fault.is_some() => Vec::new(),
        Err(error) => {
            // Report any other failure at the field in which the hub was chosen.
            form.add_service_error("recipient", error)?;
            Vec::new()
        }
    };
    render_with_status(form.status(), &PolicyPage { page, form, hubs, previews, policy })
}

/// Previews what the policy would release to the hub with the domain `recipient`, if there is one.
fn preview_releases(
    operations: &OperatorServices,
    recipient: Option<&str>,
) -> Result<Vec<TlpReleasePreview>, ServiceError> {
    match recipient {
        Some(domain) => operations.policies.preview_releases(domain),
        None => Ok(Vec::new()),
    }
}

/// Puts national rules first, because this hub's staff wrote them, and orders each layer by clause.
fn sort_rules(policy: &mut PolicyInForce) {
    policy.rules.sort_by_cached_key(|rule| (std::cmp::Reverse(rule.layer), rule.clause.is_none(), rule.clause.clone()));
}

/// Lists the other hubs as `(domain, label)`, sorted by label.
fn list_other_hubs(hub: &HubInfo) -> Vec<(String, String)> {
    let roster = hub.membership().roster.clone();
    let others = roster.hubs().iter().filter(|other| other.id != hub.id());
    let mut hubs: Vec<_> = others
        .map(|hub| (hub.domain.clone(), format!("{} ({})", look_up_country_name(hub.country), hub.domain)))
        .collect();
    hubs.sort_by(|a, b| a.1.cmp(&b.1));
    hubs
}
