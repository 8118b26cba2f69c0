//! Tests of access control on the forms.

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_alerts::AlertService;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_ui::fixture::Browser;

use crate::service::{MatchingService, ROLE};

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_an_operator_with_the_forms_token_asks_and_sees_the_results() {
        let hub = TestGateway::start().await;
        let roster = hub.context.hub.membership().roster.clone();
        let mut body = roster.body().clone();
        (body.version.0, body.predecessors) = (body.version.0 + 1, vec![roster.digest()]);
        body.hubs.iter_mut().for_each(|hub| hub.roles = [ROLE.to_owned()].into());
        hub.hub.adopt_roster(&hub.hub.signed_roster(&body)).unwrap();
        let matching = Arc::new(MatchingService::new(&hub.context, Arc::new(AlertService::new(&hub.context)), None));
        let mut operator = Browser::for_feature(&hub, matching.clone(), &[TestPermission::Publishes]);
        let analyst = Browser::for_feature(&hub, matching, &[]);

        let faulty = operator.post("/matching", &[("values", "evil.example\r\n198.51.100.0/24")]).await;
        assert_eq!(faulty.status, StatusCode::UNPROCESSABLE_ENTITY);
        assert!(faulty.text().contains("2 is a network") && faulty.text().contains("198.51.100.0/24"));
        let form = [("values", "evil[.]example"), ("reason", "case <4711>")];
        let sent = operator.post("/matching", &form).await;
        let path = sent.header("location");
        let results = operator.get(sent.header("location")).await.text();
        assert!(results.contains("evil[.]example") && results.contains("Waiting") && !results.contains("No match"));
        assert!(operator.get("/matching").await.text().contains("case &#60;4711&#62;"));

        assert!(!analyst.get("/matching").await.text().contains("case &#60;4711"));
        assert_eq!(analyst.get(path).await.status, StatusCode::FORBIDDEN);
        operator.token = analyst.token.clone();
        for target in ["/matching", path, &format!("{path}/decision")] {
            for browser in [&analyst, &operator] {
                assert_eq!(browser.post(target, &form).await.status, StatusCode::FORBIDDEN, "{target}");
            }
        }
    }
}
