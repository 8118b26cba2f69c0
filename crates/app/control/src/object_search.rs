//! Searching by words and filters, and looking up lists, as an account does over HTTPS.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_analysis::export::output;
use cresset_analysis::lookup::{LIST_BYTES_MAX, LookupRequest, LookupTable, look_up};
use cresset_analysis::search::{SearchPage, SearchRequest, search};
use cresset_api::reading::AsAccount;
use cresset_gateway::GatewayContext;

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::reading::read_as_account;

pub async fn objects(State(context): State<GatewayContext>, body: Body) -> Answer<SearchPage> {
    let AsAccount { account, request } = read_json::<AsAccount<SearchRequest>>(body, REQUEST_BYTES_MAX).await?;
    let page = read_as_account(&context, account.as_deref(), output(request.export), move |context, reader| {
        Ok(search(context, reader, &request)?)
    });
    Ok(Json(page.await?))
}

pub async fn values(State(context): State<GatewayContext>, body: Body) -> Answer<LookupTable> {
    // JSON writes a line break or a backslash in two bytes.
    let AsAccount { account, request } = read_json::<AsAccount<LookupRequest>>(body, 2 * LIST_BYTES_MAX).await?;
    let table = read_as_account(&context, account.as_deref(), output(request.export), move |context, reader| {
        Ok(look_up(context, reader, &request)?)
    });
    Ok(Json(table.await?))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cresset_gateway::accounts::Accounts;
    use cresset_hub::access::DefaultPap;
    use cresset_hub::publish::request::PublishQuery;
    use serde_json::json;

    use super::*;
    use crate::fixture::TestNode;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_operator_sees_what_the_own_organisation_does_but_no_red() {
        let hub = TestNode::start(|_| ()).await;
        let accounts = Arc::new(Accounts::open(&hub.config.data_dir.join("national")).unwrap());
        let context = GatewayContext::new(&hub.services, accounts, DefaultPap::default());
        for (number, label) in [(1, "tlp:amber"), (2, "tlp:red")] {
            let event = json!({ "Event": {
                "uuid": format!("0b1c2d3e-0000-4000-8000-00000000000{number}"), "timestamp": "1", "info": "Heron",
                "Tag": [{ "name": label }], "Attribute": [{ "type": "domain", "value": format!("host{number}.example") }],
            }});
            let query = PublishQuery { to: Some("LU".into()), hold_s: Some(0), ..PublishQuery::default() };
            context.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.unwrap();
        }
        let body = |request: serde_json::Value| Body::from(request.to_string());
        let page = objects(State(context.clone()), body(json!({ "request": { "text": "heron" } }))).await.unwrap().0;
        assert_eq!(Vec::from_iter(page.hits.iter().map(|hit| hit.object.tlp.label())), ["TLP:AMBER"]);
        let list = body(json!({ "request": { "text": "host1.example\nhost2.example" } }));
        let table = values(State(context.clone()), list).await.unwrap().0;
        assert_eq!(Vec::from_iter(table.values.iter().map(|row| row.objects)), [1, 0]);
        assert!(objects(State(context), body(json!({ "account": "nobody", "request": {} }))).await.is_err());
    }
}
