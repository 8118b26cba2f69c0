//! The parameters of a MISP request, up to the search criteria, which then filter an event.
//!
//! The parts of the input are the end of the URL and the body.
#![no_main]

extern crate self as cresset_gateway;

mod parts;
mod seeds;
mod stand_ins;

use std::sync::LazyLock;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use axum::routing::post;
use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_interop::misp::served::{EventPortions, Fields, Organisation, ServedEvent, ServerContext};
use cresset_misp_events::{CsvColumns, IndexEntry, RestSearchScope, SearchCriteria, SightingCriteria, TagCriteria};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use futures::FutureExt;
use libfuzzer_sys::fuzz_target;
use tower::Service;

/// Stands in for that of `cresset_gateway`.
mod body {
    use crate::stand_ins::HttpError;

    pub async fn read_body(body: axum::body::Body, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
        axum::body::to_bytes(body, bytes_max).await.map(Vec::from).map_err(|_| HttpError)
    }
}

#[allow(dead_code, reason = "the hub uses the rest")]
#[path = "../../../crates/features/misp/src/api"]
mod api {
    mod params;
    #[path = "search/url.rs"]
    mod url;

    mod error {
        pub use crate::stand_ins::HttpError as ApiError;

        pub type Result<T> = std::result::Result<T, ApiError>;
    }

    pub fn build_router() -> super::Router {
        let search = async |params: params::MispParams| -> error::Result<()> {
            let positions = url::positional_parameter_names(super::RestSearchScope::Attributes);
            super::check_criteria(&url::collect_parameters(params, positions)?)
        };
        super::Router::new()
            .route("/restSearch", super::post(search))
            .route("/restSearch/{*named}", super::post(search))
    }
}

const NOW: u64 = 1_796_000_000;
const EVENT: &str = r#"{"Event":{"uuid":"0b1c2d3e-0000-4000-8000-000000000001","timestamp":"1790000000","date":"2026-09-21",
"info":"Wave 12","Tag":[{"name":"tlp:green"}],"Attribute":[{"type":"ip-dst","value":"192.0.2.1","to_ids":true,"Tag":[{"name":"c2"}]},
{"type":"domain|ip","value":"ä.example|2001:db8::7","first_seen":"2026-09-01T00:00:00Z"}],
"Object":[{"name":"file","Attribute":[{"type":"md5","object_relation":"md5","value":"d41d8cd98f00b204e9800998ecf8427e"}]}]}}"#;
const SEEDS: [(&str, &str); 5] = [
    ("/json/192.0.2.1/null/tags:tlp;green/last:5d/limit:10/page:1.json", ""),
    ("?type[]=ip-dst&type[]=!md5&from=2026-01-01&to=2027-01-01&to_ids=1&eventId=7&ignore=1", "[]"),
    ("/value%3A%25example%25%2Fdeleted%3A1", r#"{"order":"Event.date desc","requested_attributes":["uuid","value"]}"#),
    (
        "",
        r#"{"request":{"value":{"OR":["192.0.2.0/24","%.example"],"NOT":["b"]},"tags":{"AND":["c2","tlp:%"]},"timestamp":["30d","1h"],
"published":[0,1],"searchall":"wave","object_name":"file","first_seen":"2026-09-01T00:00:00Z","org":"a&&!b"}}"#,
    ),
    (
        "",
        r#"{"eventinfo":"wave","threat_level_id":[1,2],"uuid":"0b1c2d3e-0000-4000-8000-000000000001","value1":"ä%","tag":"c2|!x"}"#,
    ),
];

static ROUTER: LazyLock<Router> = LazyLock::new(api::build_router);
static SERVED: LazyLock<ServedEvent> = LazyLock::new(|| {
    let object = MispFormat.parse(EVENT.as_bytes()).expect("an event");
    let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([0; 32])).expect("a view");
    let host = Organisation { uuid: ObjectUuid([7; 16]), name: "AT hub.at.example".to_owned() };
    let context = ServerContext { host: &host, creator: &host, published: UnixSeconds(NOW) };
    let portions = EventPortions::new(view, context).expect("an event");
    ServedEvent::joined(portions.iter()).expect("an event").expect("an event")
});
static ENTRY: LazyLock<IndexEntry> = LazyLock::new(|| IndexEntry::of([Ok::<_, ()>(&*SERVED)]).expect("an entry"));

fuzz_target!(init: seeds::write("misp_parameters", &build_seeds()), |data: &[u8]| {
    is_accepted(data);
});

fn build_seeds() -> Vec<Vec<u8>> {
    let seeds = SEEDS.map(|(url, body)| parts::join(&[url.as_bytes(), body.as_bytes()]));
    for (number, seed) in seeds.iter().enumerate() {
        assert!(is_accepted(seed), "seed {number} is valid");
    }
    seeds.into()
}

fn is_accepted(input: &[u8]) -> bool {
    let [url, body] = parts::split(input);
    let request = Request::post([b"/restSearch", url].concat()).body(Body::from(body.to_vec()));
    let Ok(request) = request else { return false };

    let Ok(response) = ROUTER.clone().call(request).now_or_never().expect("the body is in memory");
    response.status().is_success()
}

/// Reads the parameters as those of every kind of search. Fails if a search for attributes refuses them.
fn check_criteria(query: &Fields) -> Result<(), stand_ins::HttpError> {
    let _ = SightingCriteria::read(query, NOW);
    let _ = TagCriteria::read(query).map(|criteria| criteria.accept("tlp:green"));
    let _ = CsvColumns::read(query.get("requested_attributes"), true).map(|columns| columns.heading());
    let _ = SearchCriteria::read_index(query, NOW).map(apply);
    let _ = SearchCriteria::read(query, RestSearchScope::Events, NOW).map(apply);
    let _ = SearchCriteria::read(query, RestSearchScope::Objects, NOW).map(apply);
    SearchCriteria::read(query, RestSearchScope::Attributes, NOW).map(apply).map_err(|_| stand_ins::HttpError)
}

fn apply(criteria: SearchCriteria) {
    criteria.selection();
    criteria.attribute_features();
    criteria.page.holds(1);
    criteria.may_hold(&ENTRY);
    criteria.accept_event(&SERVED);
    if let Some(order) = &criteria.order {
        order.key(ENTRY.fields(), ENTRY.fields());
    }
}
