//! What policy hides leaves no trace.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_red_object_in_a_green_envelope_reaches_nobody() {
    let bench = Bench::start().await;
    let mut red = indicator(2, RED);
    red["name"] = "red-canary".into();
    bench.add(&[indicator(1, GREEN), red, indicator(3, AMBER), indicator(4, GREEN)]).await;
    let cleared = bench.hub.account(AccountKind::Person, &[TestPermission::NeedToKnow, TestPermission::Cleared]);
    for (key, sees) in [(&bench.reader, ids([1, 4])), (&bench.writer, ids([1, 3, 4])), (&cleared, ids([1, 3, 4]))] {
        assert_eq!(bench.indicators(key, "").await, sees);
        for target in ["objects/?match[version]=all", "manifest/", &format!("objects/?match[id]={}", id(2))] {
            let text = bench.get(key, target).await.to_string();
            assert!(!text.contains("canary") && !text.contains(&id(2)), "{target}: {text}");
        }
    }
    let ceiling =
        bench.hub.get(&bench.writer, "/taxii2/cti/collections/tlp-green/objects/?match[type]=indicator").await;
    assert_eq!(column(&ceiling.json()["objects"], "id"), ids([1, 4]));
    assert_eq!(bench.hub.files_containing("red-canary"), Vec::<std::path::PathBuf>::new());

    // Another hub has the TLP:GREEN objects, and its own organisation sees no more.
    let peer = bench.hub.peer("EE").await;
    let router = cresset_gateway::build_api_router(&peer, None, &[Arc::new(TaxiiGateway::new(&peer, &[]))]);
    let server = cresset_gateway::outbound::fixture::TestServer::start(router);
    let remote = cresset_gateway::outbound::OutboundClient::new(&server.url(), &server.egress()).unwrap();
    let request = remote.build_request(axum::http::Method::GET, "taxii2/cti/collections/all/objects/");
    let page = remote.send(request.bearer_auth(&cleared), 1 << 20).await.unwrap().body;
    let mut found = column(&serde_json::from_slice::<Value>(&page).unwrap()["objects"], "id");
    found.retain(|id| id.starts_with("indicator"));
    assert_eq!(found, ids([1, 4]));
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_objects_answer_like_absent_ones() {
    let bench = Bench::start().await;
    let key = &bench.hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::Contributes]);
    bench.publish(1, &[indicator(1, GREEN), indicator(2, AMBER), indicator(3, GREEN)]).await;
    let before = bench.get(key, "manifest/?match[type]=indicator&limit=2").await;
    let times: Vec<jiff::Timestamp> =
        column(&before["objects"], "date_added").iter().map(|time| time.parse().unwrap()).collect();
    assert_eq!(times[1].as_microsecond() - times[0].as_microsecond(), 1, "a gap would show the hidden object");

    // Neither a hidden document nor a newer version of a hidden object changes a response.
    bench.publish(2, &[version(2, 2, AMBER), indicator(4, AMBER)]).await;
    assert_eq!(bench.get(key, "manifest/?match[type]=indicator&limit=2").await, before);
    assert_eq!(before["more"], false);
    for target in ["/", "/versions/"] {
        let get = async |number| bench.hub.get(key, &format!("{ALL}/objects/{}{target}", id(number))).await;
        let (hidden, absent) = tokio::join!(get(4), get(5));
        assert_eq!((hidden.status.as_u16(), hidden.body), (404, absent.body));
    }
    let hidden = format!("{}/", id(4));
    let absent = format!("{}/", id(5));
    let (hidden, absent) = tokio::join!(bench.delete(key, &hidden), bench.delete(key, &absent));
    assert_eq!((hidden.status.as_u16(), hidden.body), (404, absent.body));
    for number in [4, 5] {
        assert_eq!(bench.add_as(key, &[indicator(number, AMBER)]).await["pending_count"], 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_polls_gets_what_an_embargo_held_back() {
    let bench = Bench::start().await;
    let ends = jiff::Timestamp::from_second(bench.hub.context.hub.now().0.cast_signed() + 3_600).unwrap();
    let event = json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Embargoed", "timestamp": "1790000000", "published": true,
        "Tag": [{ "name": "tlp:green" }, { "name": format!("cresset:not-before=\"{ends}\"") }],
    }});
    bench
        .hub
        .context
        .publisher
        .publish_from_gateway(event.to_string().into_bytes().into(), Default::default())
        .await
        .unwrap();
    bench.add(&green([1])).await;
    assert!(!bench.get(&bench.reader, "objects/").await.to_string().contains("Embargoed"));
    let since = format!("objects/?added_after={}", bench.latest(&bench.reader).await);
    bench.hub.hub.pass(3_600);
    assert!(bench.get(&bench.reader, &since).await.to_string().contains("Embargoed"));
}
