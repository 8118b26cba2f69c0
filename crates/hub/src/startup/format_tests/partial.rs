//! A partial view shows exactly what the whole view shows of the same elements, for every kind of reader.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_interop::Formats;
use cresset_interop::assets::{Asset, AssetKind, Assets};
use cresset_interop::words::Phrase;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit};
use serde_json::{Value, json};

use super::access;
use crate::access::{AccountId, AuthorisedView, OutputTarget, Principal, SearchTerm};
use crate::catalog::{Query, TimelineQuery};
use crate::publish::request::PublishQuery;
use crate::startup::fixture::{TestHub, replicate};

const EVENT: u32 = 9_999;
const OBJECT: u32 = 5_000;

fn uuid(n: u32) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("{n:08x}-0d3c-4a3d-9f5e-1f0a2b3c4d5e")).unwrap()
}

/// Each is in its own /24. Within one, index terms differ in only two bytes, and a collision adds an element to a partial view.
fn address(n: u32) -> String {
    format!("203.{}.{}.9", n / 250 + 1, n % 250)
}

fn attribute(n: u32) -> Value {
    let mut attribute =
        json!({ "uuid": uuid(n).hyphenated(), "type": "ip-dst", "category": "Network activity", "value": address(n) });
    match n % 50 {
        1 => attribute["Tag"] = json!([{ "name": "tlp:red" }]),
        2 => attribute["Tag"] = json!([{ "name": "tlp:amber+strict" }]),
        3 => attribute["Tag"] = json!([{ "name": "tlp:amber" }, { "name": "misp-galaxy:sector=\"Health\"" }]),
        4 => (attribute["type"], attribute["category"]) = ("target-machine".into(), "Targeting data".into()),
        // The comment repeats a TLP:RED value, and so gets a stricter unit of its own.
        5 => attribute["comment"] = format!("Talks to {}", address(1)).into(),
        _ => {}
    }
    attribute
}

fn event(version: u32) -> Vec<u8> {
    let event = json!({ "Event": {
        "uuid": uuid(EVENT).hyphenated(), "info": "Mixed", "timestamp": version.to_string(), "Tag": [{ "name": "tlp:green" }],
        "Attribute": Vec::from_iter((0..400 + version).filter(|n| *n != 10 * version).map(attribute)),
        "Object": [{ "uuid": uuid(OBJECT).hyphenated(), "name": "ip-port", "Attribute": [attribute(600), attribute(601)] }],
    }});
    event.to_string().into_bytes()
}

/// The units of a view, or only those of the event itself and of one element.
fn units(shown: &AuthorisedView, element: Option<u32>) -> Vec<Unit> {
    let is_wanted = |unit: &Unit| {
        let step = unit.attributes[0].path.iter().find(|step| matches!(step, PathStep::Uuid(_)));
        step.zip(element).is_none_or(|(step, n)| *step == PathStep::Uuid(uuid(n).0))
    };
    shown.view().units().iter().map(|unit| unit.into_owned()).filter(is_wanted).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_view_equals_the_filtered_whole_view() {
    let hub = TestHub::start(|_| ()).await;
    let peer = hub.start_peer("EE", Formats::default()).await;
    for version in [1, 2] {
        hub.services.publisher.publish(Some(1_001), event(version), PublishQuery::default()).await.unwrap();
    }
    replicate(&hub.services, &peer);
    let assets = Arc::new(Assets::from_iter([Asset::read(AssetKind::Network, "203.1.0.0/16").unwrap()]));
    let readers = [
        (Client { cleared: true, ..Client::new(ClientKind::Person) }, None),
        (Client::ORGANISATION, None),
        (Client::new(ClientKind::Constituent), None),
        (Client::ORGANISATION, Some(assets)),
    ];
    let request = Arc::new(());
    let mut sizes = BTreeSet::new();
    for access in [access(&hub.services), access(&peer)] {
        for (client, assets) in readers.clone() {
            let has_assets = assets.is_some();
            let principal =
                Principal { account: AccountId::generate().unwrap(), organisation: uuid(0), client, assets };
            let reader = access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request)).with_red();
            let whole = reader.get(&uuid(EVENT)).unwrap().unwrap();
            sizes.insert(whole.view().units().values());
            // The second version adds 10 and 401, and drops 20.
            for n in [10, 20, 200, 201, 202, 203, 204, 205, 304, 401, 600] {
                let element = Some(if n == 600 { OBJECT } else { n });
                for term in [SearchTerm::Exact(address(n)), SearchTerm::Element(uuid(n))] {
                    let part = reader.open_matching(whole.handle(), &[term]).unwrap().unwrap();
                    assert!(part.is_partial() || has_assets);
                    assert_eq!(units(&part, None), units(&whole, element.filter(|_| part.is_partial())), "{n}");
                }
            }
        }
    }
    assert!(sizes.len() >= 4, "the readers must differ in what they see: {sizes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_beginning_does_not_tell_whether_anything_is_hidden() {
    let hub = TestHub::start(|_| ()).await;
    hub.services.publisher.publish(Some(1_001), event(1), PublishQuery::default()).await.unwrap();
    let access = access(&hub.services);
    let request = Arc::new(());
    let query = Query { terms: vec![vec![SearchTerm::Words(Phrase::of("mixed").unwrap())]], ..Query::default() };
    let timeline = TimelineQuery { query, accepts_beginning: true, ..TimelineQuery::default() };
    let mut sizes = BTreeSet::new();
    for is_cleared in [true, false] {
        let client = Client { cleared: is_cleared, ..Client::new(ClientKind::Person) };
        let principal =
            Principal { account: AccountId::generate().unwrap(), organisation: uuid(0), client, assets: None };
        let reader = access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request)).with_red();
        let whole = reader.get(&uuid(EVENT)).unwrap().unwrap();
        assert_eq!(whole.grant().shows_all_unchanged(), is_cleared);
        assert_eq!(reader.open_heading_unlogged(whole.handle()).unwrap().unwrap().is_partial(), is_cleared);
        let mut views = Vec::new();
        let collect = |_, shown: Option<AuthorisedView>| {
            views.extend(shown);
            Ok(ControlFlow::Continue(()))
        };
        reader.visit_timeline(&timeline, 1, collect).unwrap();
        assert!(views[0].is_partial());
        assert!(views[0].view().units().len() < whole.view().units().len());
        sizes.insert(views[0].view().units().len());
    }
    assert_eq!(sizes.len(), 1, "{sizes:?}");
}
