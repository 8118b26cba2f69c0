//! The routes of the control API: those of the hub, of the gateways and of the console.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::console::Link;
use cresset_api::error::ErrorCode;
use cresset_console::Console;
use cresset_control::http::{Answer, REQUEST_BYTES_MAX, Refusal, read_json, refuse};
use cresset_control::listing::{self, Listing};
use cresset_control::socket::Caller;
use cresset_control::subject::{self, SubjectRequests};
use cresset_control::{
    accounts, alerts, benign, blocklist, connectors, consent, contacts, contributions, convert, disk, explain,
    exploited, export, holds, impact, lake, leaving, legal_holds, list, log, notify, object_search, objects, orders,
    pivot, plans, policy, publish, recovery, renewal, report, review, roster, search, siem, sites, status, taxii,
    transfer, withdrawals,
};
use cresset_gateway::accounts::AccountAdmin;
use cresset_hub::error::ServiceError;

use crate::gateways::Gateways;
use crate::startup::Node;

/// Each `with_state` gives a service to the routes since the one before it.
pub(crate) fn router(node: &Node, gateways: &Gateways) -> Router {
    let Node { control, services, .. } = node;
    let context = &gateways.context;
    let block_lists = &gateways.feeds.block_lists;
    let data = gateways.data(node);
    Router::new()
        .route("/v1/brake", post(orders::brake))
        .route("/v1/orders", get(orders::orders))
        .with_state(control.orders.clone())
        .route("/v1/log", get(log::log))
        .route("/v1/evidence", get(log::evidence))
        .route("/v1/tiles", post(log::tiles))
        .route("/v1/proof", get(log::proof))
        .route("/v1/roster/consent", post(consent::consent))
        .route("/v1/gate", post(recovery::gate))
        .route("/v1/impact", get(impact::impact))
        .with_state(control.logs.clone())
        .route("/v1/objects/{uuid}", get(objects::object))
        .with_state(control.objects.clone())
        .route("/v1/objects/{uuid}/as/{format}", get(convert::object))
        .with_state(services.catalog.clone())
        .route("/v1/objects", get(list::objects))
        .with_state(control.list.clone())
        .route("/v1/export", post(export::export))
        .with_state(control.export.clone())
        .route("/v1/crl", post(renewal::revocation_list))
        .with_state(services.log.clone())
        .route("/v1/generation", post(recovery::generation))
        .route("/v1/renewal", post(renewal::renewal))
        .with_state(services.lifecycle.clone())
        .route("/v1/policy", get(policy::in_force).post(policy::adopt))
        .route("/v1/policy/history", get(policy::history))
        .route("/v1/policy/rollback", post(policy::roll_back))
        .with_state(control.policies.clone())
        .route("/v1/roster", post(roster::roster))
        .with_state(control.rosters.clone())
        .route("/v1/publish", post(publish::publish))
        .route("/v1/publish/confirm", post(publish::confirm))
        .route("/v1/publish/reassess", post(publish::reassess))
        .with_state(control.publishing.clone())
        .route("/v1/contacts", get(contacts::list).post(contacts::order))
        .route("/v1/contacts/copy", get(contacts::copy))
        .with_state(control.contacts.clone())
        .route("/v1/fsck", get(disk::state).post(disk::begin))
        .route("/v1/backup", post(disk::backup))
        .with_state(control.disk.clone())
        .route("/v1/holds", get(holds::holds))
        .route("/v1/holds/undo", post(holds::undo))
        .with_state(control.holds.clone())
        .route("/v1/withdrawals", get(withdrawals::list))
        .with_state((control.recalls.clone(), gateways.misp.clone()))
        .route("/v1/withdraw", post(withdrawals::withdraw))
        .route("/v1/withdrawals/confirm", post(withdrawals::confirm))
        .route("/v1/withdrawals/allow", post(withdrawals::allow))
        .route("/v1/legal-holds", get(legal_holds::list).post(legal_holds::order))
        .with_state(control.recalls.clone())
        .route("/v1/review", get(review::list).post(review::order))
        .route("/v1/review/{id}", get(review::show))
        .route("/v1/review/answer", post(review::answer))
        .route("/v1/held", get(review::held))
        .with_state(control.reviews.clone())
        .route("/v1/status", get(status::status))
        .route("/v1/peers", get(status::peers))
        .with_state(control.status.clone())
        .route("/v1/explain", get(explain::explain).post(explain::explain_document))
        .route("/v1/why-not", get(explain::why_not).post(explain::why_not_document))
        .with_state(control.explainer.clone())
        .route("/v1/contributions", get(contributions::list))
        .route("/v1/contributions/{id}", get(contributions::show))
        .route("/v1/contributions/publish", post(contributions::publish))
        .route("/v1/contributions/refuse", post(contributions::refuse))
        .with_state((control.submissions.clone(), context.accounts.clone()))
        .route("/v1/leaving", get(leaving::how_far).post(leaving::leave))
        .with_state(control.leave.clone())
        .route("/v1/plans", post(plans::look))
        .route("/v1/plans/approve", post(plans::approve))
        .with_state(control.plans.clone())
        .route("/v1/search", get(search::one).post(search::many))
        .with_state(control.search.clone())
        .route("/v1/search/explain", post(listing::explain))
        .with_state(Listing {
            search: control.search.clone(),
            context: context.clone(),
            block_lists: block_lists.clone(),
        })
        .route(cresset_api::search::OBJECTS_ROUTE, post(object_search::objects))
        .route(cresset_api::search::VALUES_ROUTE, post(object_search::values))
        .route(cresset_api::pivot::RELATED_ROUTE, post(pivot::related))
        .route(cresset_api::pivot::PROFILE_ROUTE, post(pivot::profile))
        .with_state(context.clone())
        .route(cresset_api::report::REPORT_ROUTE, post(report::report))
        .route(cresset_api::report::OBJECTS_ROUTE, post(report::objects))
        .with_state((context.clone(), gateways.reports.clone()))
        .route("/v1/benign", get(benign::list).post(benign::change))
        .route("/v1/benign/lists", post(benign::import))
        .with_state(control.benign.clone())
        .route("/v1/sites", get(sites::list).post(sites::change))
        .with_state(control.sites.clone())
        .route("/v1/subject/find", post(subject::find))
        .route("/v1/subject/erase", post(subject::erase))
        .route("/v1/subject/allow", post(subject::allow))
        .with_state(SubjectRequests::new(context, data, control.orders.clone()))
        .route("/v1/console/link", post(link))
        .with_state(gateways.console.clone())
        .route("/v1/accounts", get(accounts::list).post(accounts::order))
        .route("/v1/accounts/assets", get(accounts::assets).post(accounts::change_assets))
        .route("/v1/accounts/import", post(accounts::import))
        .route("/v1/accounts/export", get(accounts::export))
        .with_state(Arc::new(AccountAdmin::new(context.accounts.clone(), context.hub.clone())))
        .route("/v1/alerts", get(alerts::list).post(alerts::send))
        .route("/v1/alerts/{id}", get(alerts::show))
        .route("/v1/alerts/{id}/update", post(alerts::update))
        .route("/v1/alerts/{id}/clear", post(alerts::clear))
        .route("/v1/alerts/{id}/acknowledge", post(alerts::acknowledge))
        .route("/v1/alerts/{id}/early-warning", post(alerts::early_warning))
        .route("/v1/alerts/{id}/early-warning/draft", post(alerts::draft))
        .route("/v1/messages", get(alerts::messages).post(alerts::send_message))
        .route("/v1/messages/{id}", get(alerts::thread))
        .with_state(gateways.alerts.clone())
        .route(cresset_api::blocklist::ROUTE, get(blocklist::status).post(blocklist::order))
        .with_state((block_lists.clone(), control.orders.clone()))
        .route("/v1/exploited", get(exploited::list).post(exploited::import))
        .route("/v1/exploited/{cve}", get(exploited::show))
        .with_state((gateways.exploited.lists.clone(), control.orders.clone()))
        .route("/v1/siem", get(siem::list))
        .with_state(gateways.siem.clone())
        .route("/v1/lake", get(lake::list))
        .route("/v1/lake/export", post(lake::export))
        .with_state(gateways.lakes.clone())
        .route("/v1/transfers", get(transfer::status))
        .route("/v1/transfers/key", post(transfer::key))
        .route("/v1/transfers/resend", post(transfer::resend))
        .route("/v1/transfers/resume", post(transfer::resume))
        .route("/v1/transfers/{partner}/roster", post(transfer::import_roster))
        .with_state(gateways.transfers.clone())
        .route("/v1/taxii", get(taxii::list))
        .route("/v1/taxii/{name}/poll", post(taxii::poll))
        .with_state(gateways.taxii.clone())
        .route("/v1/misp", get(connectors::list))
        .route("/v1/misp/{name}", get(connectors::status))
        .route("/v1/misp/{name}/test", post(connectors::test))
        .route("/v1/misp/{name}/pull", post(connectors::pull))
        .route("/v1/misp/{name}/push", post(connectors::push))
        .route("/v1/misp/{name}/withdraw/{event}", post(connectors::withdraw))
        .with_state(gateways.misp.clone())
        .merge(cresset_control::matching::routes(gateways.matching.clone()))
        .merge(cresset_control::attachments::routes(
            node.attachments.clone(),
            context.access.clone(),
            control.plans.clone(),
        ))
        .merge(notify::routes(gateways.notify.clone()))
        .merge(cresset_control::concerns::routes(gateways.constituents.concerns.clone()))
        .fallback(|| async { Refusal::from(ServiceError::not_found("that route")) })
        .method_not_allowed_fallback(|| async {
            refuse(ErrorCode::Refused, 405, "that route does not take this method")
        })
}

async fn link(State(console): State<Option<Arc<Console>>>, caller: Caller, body: Body) -> Answer<Link> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    let user = caller.person()?;
    let console = console.ok_or_else(|| {
        ServiceError::usage("the console is off")
            .hint("set `listen = \"127.0.0.1:8444\"` in [console], and reload or restart the hub")
    })?;
    let link = tokio::task::block_in_place(|| console.link(&request))?;
    tracing::info!(user, account = link.account, "made a sign-in link for the console");
    Ok(Json(link))
}
