//! Three hubs whose logs are copied by hand. AT holds values, and EE asks.

mod offers;
mod queries;
mod rejections;
mod vectors;

use std::ops::Deref;
use std::sync::Arc;

use cresset_alerts::{AlertAuthor, AlertService};
use cresset_gateway::GatewayContext;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::access::DefaultPap;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::fixture::replicate;
use cresset_interop::Formats;
use cresset_interop::matching::MatchBody;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::membership::chain::RosterFile;
use cresset_tasks::block_in_place;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::background::Inbox;
use crate::service::new_id;
use crate::*;

struct Hub {
    matching: Arc<MatchingService>,
    inbox: Mutex<Inbox>,
}

/// LU lacks the `matching` role unless a test assigns it, and never makes an offer.
struct Net {
    at: Hub,
    ee: Hub,
    lu: Hub,
    peers: [HubServices; 2],
    gateway: TestGateway,
}

impl Net {
    async fn start(config: MatchingConfig) -> Self {
        let gateway = TestGateway::start().await;
        let ee = gateway.hub.start_peer("EE", Formats::default()).await;
        let peers = [ee, gateway.hub.start_peer("LU", Formats::default()).await];
        let accounts = || gateway.context.accounts.clone();
        let peer = |services| Hub::new(&GatewayContext::new(services, accounts(), DefaultPap::default()), None);
        let at = Hub::new(&gateway.context, Some(config));
        let ee = peer(&peers[0]);
        let lu = peer(&peers[1]);
        let net = Self { at, ee, lu, peers, gateway };
        net.give_role(&["AT", "EE"]);
        net
    }

    /// Starts with the default configuration and an offer of `values`.
    async fn holding(values: &[&str]) -> Self {
        let net = Self::start(MatchingConfig::default()).await;
        net.hold(values).await;
        net
    }

    async fn restart_holder(self) -> Self {
        let Self { at, ee, lu, peers, gateway } = self;
        let config = at.config.clone();
        drop(at);
        let gateway = gateway.restart().await;
        Self { at: Hub::new(&gateway.context, config), ee, lu, peers, gateway }
    }

    fn services(&self) -> [&HubServices; 3] {
        [&self.gateway.hub.services, &self.peers[0], &self.peers[1]]
    }

    fn give_role(&self, countries: &[&str]) {
        let roster = self.at.hub.membership().roster.clone();
        let mut body = roster.body().clone();
        body.version.0 += 1;
        body.predecessors = vec![roster.digest()];
        for hub in body.hubs.iter_mut().filter(|hub| countries.contains(&hub.country.as_str())) {
            hub.roles.insert(ROLE.to_owned());
        }
        let file = RosterFile::from_bytes(&self.gateway.hub.signed_roster(&body)).unwrap();
        for hub in self.services() {
            assert!(hub.log.membership.verify_and_apply_rosters(&file.rosters, hub.log.now()).unwrap());
        }
    }

    /// Publishes an event at AT without recipients.
    async fn publish(&self, attributes: Vec<Value>, matchable: bool) -> ObjectUuid {
        let id = new_id();
        let event = json!({ "Event": {
            "uuid": id.hyphenated(), "timestamp": "1790000000", "info": "Seen here", "distribution": "0",
            "Tag": [{ "name": "tlp:amber+strict" }], "Attribute": attributes,
        }});
        let query = PublishQuery { matchable, ..PublishQuery::default() };
        self.gateway.publish_with(event.to_string(), query).await.unwrap();
        id
    }

    /// Makes values matchable at AT, and offers them.
    async fn hold(&self, values: &[&str]) -> ObjectUuid {
        let id = self.publish(values.iter().map(|value| attribute("other", value, &[])).collect(), true).await;
        self.at.replace_key_and_offer().await.unwrap();
        id
    }

    /// Gives each hub what the others have published.
    fn sync(&self) {
        for from in self.services() {
            for to in self.services().into_iter().filter(|to| to.log.me != from.log.me) {
                block_in_place(|| replicate(from, to));
            }
        }
    }

    /// Delivers pending queries and their replies.
    fn settle(&self) {
        for _ in 0..2 {
            self.sync();
            [&self.at, &self.ee, &self.lu].into_iter().for_each(Hub::work);
        }
    }

    /// EE sends a query.
    async fn send(&self, values: &[&str]) -> ObjectUuid {
        let values = values.iter().map(|value| (*value).to_owned()).collect();
        self.ee
            .submit_query("anna".into(), MatchQueryForm { values, reason: "case 4711".into(), to: Vec::new() })
            .await
            .unwrap()
    }

    /// Delivers all messages and returns the query's result at EE.
    async fn result(&self, id: ObjectUuid) -> QueryView {
        self.settle();
        self.ee.wait_for_results(id, 0).await.unwrap()
    }

    async fn ask(&self, values: &[&str]) -> QueryView {
        self.result(self.send(values).await).await
    }
}

impl Hub {
    fn new(context: &GatewayContext, config: Option<MatchingConfig>) -> Self {
        let matching = MatchingService::new(context, Arc::new(AlertService::new(context)), config);
        Self { matching: Arc::new(matching), inbox: Mutex::default() }
    }

    /// Processes messages as the background task would.
    fn work(&self) {
        block_in_place(|| self.purge_expired_and_process_inbox(&mut self.inbox.lock(), true)).unwrap();
    }

    /// Sends an arbitrary message, bypassing the service's checks.
    fn send_to(&self, other: &Self, id: ObjectUuid, body: MatchBody) {
        block_in_place(|| self.publish_planned_object(self.plan_message_release(id, body, [other.hub.id()].into())?))
            .unwrap();
    }

    fn listed(&self) -> MatchingOverview {
        block_in_place(|| self.build_overview(&self.reader(AlertAuthor::operator().principal()), 100)).unwrap()
    }
}

impl Deref for Hub {
    type Target = Arc<MatchingService>;

    fn deref(&self) -> &Arc<MatchingService> {
        &self.matching
    }
}

fn attribute(type_name: &str, value: &str, tags: &[&str]) -> Value {
    let tags = Vec::from_iter(tags.iter().map(|name| json!({ "name": name })));
    json!({ "uuid": new_id().hyphenated(), "type": type_name, "value": value, "Tag": tags })
}

fn matched(view: &QueryView) -> Vec<&str> {
    view.values.iter().filter(|value| value.verdict == Verdict::Match).map(|value| value.value.as_str()).collect()
}

/// The verdict on the query, and the state of its first hub with the cause of a refusal.
fn summary(view: &QueryView) -> (Verdict, HolderState, Option<&str>) {
    (view.verdict, view.hubs[0].state, view.hubs[0].cause.as_deref())
}
