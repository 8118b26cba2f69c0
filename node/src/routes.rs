//! The routes of the control API: those of the hub, of the gateways and of the console.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::console::Link;
use cresset_api::error::ErrorCode;
use cresset_console::Console;
use cresset_control::http::{Answer, REQUEST_BYTES_MAX, Refusal, read_json, refuse};
use cresset_control::listing::{self, Listing};
use cresset_control::socket::Caller;
use cresset_control::{
    accounts, alerts, benign, blocklist, connectors, consent, contacts, contributions, convert, disk, explain, export,
    holds, impact, lake, leaving, legal_holds, list, log, notify, objects, orders, plans, policy, publish, recovery,
    renewal, review, roster, search, siem, status, subject, taxii, withdrawals,
};
use cresset_gateway::accounts::AccountAdmin;
use cresset_hub::error::ServiceError;

use crate::gateways::Gateways;
use crate::startup::Node;

pub(crate) fn router(node: &Node, gateways: &Gateways) -> Router {
    let control = &node.control;
    let accounts = gateways.context.accounts.clone();
    let admin = AccountAdmin::new(accounts.clone(), gateways.context.hub.clone());
    let mut data = gateways.data();
    data.push(node.pending.clone());
    Router::new()
        .merge(orders::routes(control.orders.clone()))
        .merge(log::routes(control.logs.clone()))
        .merge(objects::routes(control.objects.clone()))
        .merge(convert::routes(node.services.catalog.clone()))
        .merge(list::routes(control.list.clone()))
        .merge(export::routes(control.export.clone()))
        .merge(recovery::routes(control.recovery.clone()))
        .merge(policy::routes(control.policies.clone()))
        .merge(roster::routes(control.rosters.clone()))
        .merge(publish::routes(control.publishing.clone()))
        .merge(contacts::routes(control.contacts.clone()))
        .merge(disk::routes(control.disk.clone()))
        .merge(holds::routes(control.holds.clone()))
        .merge(withdrawals::routes(control.recalls.clone(), gateways.misp.clone()))
        .merge(legal_holds::routes(control.legal_holds.clone()))
        .merge(review::routes(control.reviews.clone()))
        .merge(status::routes(control.status.clone()))
        .merge(explain::routes(control.explainer.clone()))
        .merge(consent::routes(control.consents.clone()))
        .merge(contributions::routes(control.submissions.clone(), accounts))
        .merge(impact::routes(control.impact.clone()))
        .merge(leaving::routes(control.leave.clone()))
        .merge(plans::routes(control.plans.clone()))
        .merge(renewal::routes(control.renewal.clone()))
        .merge(search::routes(control.search.clone()))
        .merge(listing::routes(Listing {
            search: control.search.clone(),
            context: gateways.context.clone(),
            block_lists: gateways.feeds.block_lists.clone(),
        }))
        .merge(benign::routes(control.benign.clone()))
        .merge(subject::routes(subject::SubjectRequests::new(&gateways.context, data, control.orders.clone())))
        .merge(Router::new().route("/v1/console/link", post(link)).with_state(gateways.console.clone()))
        .merge(accounts::routes(Arc::new(admin)))
        .merge(alerts::routes(gateways.alerts.clone()))
        .merge(notify::routes(gateways.notify.clone()))
        .merge(blocklist::routes(gateways.feeds.block_lists.clone(), control.orders.clone()))
        .merge(siem::routes(gateways.siem.clone()))
        .merge(lake::routes(gateways.lakes.clone()))
        .merge(taxii::routes(gateways.taxii.clone()))
        .merge(connectors::routes(gateways.misp.clone()))
        .fallback(|| async { Refusal::from(ServiceError::not_found("that route")) })
        .method_not_allowed_fallback(|| async {
            refuse(ErrorCode::Refused, 405, "that route does not take this method")
        })
}

async fn link(State(console): State<Option<Arc<Console>>>, caller: Caller, body: Body) -> Answer<Link> {
    let (request, user) = (read_json(body, REQUEST_BYTES_MAX).await?, caller.person()?);
    let console = console.ok_or_else(|| {
        ServiceError::usage("the console is off")
            .hint("set `listen = \"127.0.0.1:8444\"` in [console], and reload or restart the hub")
    })?;
    let link = tokio::task::block_in_place(|| console.link(&request))?;
    tracing::info!(user, account = link.account, "made a sign-in link for the console");
    Ok(Json(link))
}
