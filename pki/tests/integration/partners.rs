//! Partners in the roster: a bridge beside a national hub, and an isolated consortium of one hub.

use std::fs;

use cresset_protocol::codec;
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::roster::RosterBody;
use serde_json::Value;

use crate::support::{Consortium, now};

/// SHA-256 of `abc`.
const AGREEMENT: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

fn one_hub() -> Consortium {
    let consortium = Consortium::found();
    consortium.request("LU");
    consortium.next(&consortium.approve("LU"));
    fs::write(consortium.path("agreement.pdf"), "abc").unwrap();
    consortium
}

fn north(hub: &str, ceiling: &str) -> String {
    let id = "ab".repeat(32);
    format!(
        "--partner north={id} --partner-hub north={hub} --agreement north=agreement.pdf --ceiling north={ceiling} \
         --until north=2098-12-31"
    )
}

fn shown(consortium: &Consortium) -> Value {
    serde_json::from_str(&consortium.run_as(".", "--json roster show public/roster.cbor", "", 0).0).unwrap()
}

fn contains(text: &str, expected: &[&str]) {
    for part in expected {
        assert!(text.contains(part), "`{part}` is not in {text}");
    }
}

/// Signs the proposal, appends it to the chain, and returns the output that the first officer saw.
fn adopt(consortium: &Consortium) -> String {
    let seen = consortium.sign(1, 0);
    consortium.sign(2, 0);
    consortium.on_chain("roster assemble next.body --signature sig-1 --signature sig-2 -o public/roster.cbor", 0);
    seen
}

#[test]
fn an_isolated_hub_has_an_air_gap_and_officers_see_a_proposal_that_drops_it() {
    let consortium = one_hub();
    contains(&consortium.on_chain(&format!("roster next {} -o x", north("LU", "red")), 2), &["above TLP:AMBER+STRICT"]);
    let sender = "cd".repeat(16);
    consortium.next(&format!("{} --partner-sender north={sender}", north("LU", "amber+strict")));
    let text = consortium.run("roster show public/roster.cbor", 0);
    contains(&text, &["north: air gap at lu.hub.example", &sender, &format!("consortium id  {}", consortium.id())]);

    // What an earlier release proposes: it does not know the extension.
    consortium.on_chain("roster next --renew -o next.body", 0);
    let body: RosterBody = codec::decode(&fs::read(consortium.path("next.body")).unwrap(), ROSTER_BYTES_MAX).unwrap();
    fs::write(consortium.path("next.body"), codec::encode(&body)).unwrap();
    contains(&consortium.sign(1, 0), &["- partner north"]);
}

mod slow {
    use super::*;

    #[test]
    fn a_second_hub_of_a_country_becomes_a_bridge_and_its_partner_stays_until_it_is_removed() {
        let consortium = one_hub();
        consortium.write_request(&consortium.hub_named("bridge", "LU", now()), "bridge.request");
        let changes = format!(
            "roster next {} --roles bridge.hub.example=bridge --roles lu.hub.example=matching {} -o next.body \
         --roster public/roster.cbor --consortium public/consortium.id",
            consortium.approve("bridge"),
            north("bridge.hub.example", "green")
        );
        let arguments: Vec<&str> = changes.split_whitespace().chain(["--exception", "LU: bridge"]).collect();
        consortium.run_arguments(&arguments, 0);
        let terms = ["+ partner north", "link: bridge", AGREEMENT, "ceiling: TLP:GREEN", "until: 2098-12-31T23:59:59Z"];
        contains(&adopt(&consortium), &terms);
        let listed = shown(&consortium)["partners"].clone();
        assert_eq!(listed[0]["consortium"], "ab".repeat(32));

        consortium.next("--renew");
        assert_eq!(shown(&consortium)["partners"], listed);
        let refuse = |changes: &str, code: i32, reason: &str| {
            contains(&consortium.on_chain(&format!("roster next {changes} -o x"), code), &[reason]);
        };
        refuse("--ceiling north=green", 2, "nothing would change");
        refuse("--ceiling north=amber+strict", 2, "above TLP:AMBER, the highest for its bridge");
        refuse("--ceiling north=blue", 2, "`blue` is not a valid ceiling");
        refuse("--ceiling nroth=clear", 2, "the new partner `nroth` needs `--partner nroth=");
        refuse("--remove-partner south", 5, "no partner `south`");
        refuse(&format!("--partner north={}", consortium.id()), 2, "has the id of this consortium");

        refuse("--partner-hub north=lu.hub.example", 2, "`lu.hub.example` cannot serve the bridge");
        let moved = |more: &str| {
            let changes = format!("--partner-hub north=lu.hub.example --roles lu.hub.example=bridge {more}");
            consortium.on_chain(&format!("roster next {changes} -o moved.body"), 0);
            consortium.run("roster diff public/roster.cbor --body moved.body", 0)
        };
        contains(&moved("--renew"), &["! only bridge.hub.example can withdraw what it imported from `north`"]);
        contains(&moved("--roles bridge.hub.example="), &["! withdrawals stop for what bridge.hub.example imported"]);

        // Without its role the hub serves no link at all: it does not become the end of an air gap.
        consortium.on_chain("roster next --roles bridge.hub.example= --ceiling north=amber -o next.body", 0);
        contains(&adopt(&consortium), &["~ partner north", "TLP:GREEN -> TLP:AMBER", "cannot serve the bridge"]);
        let text = consortium.run("roster show public/roster.cbor", 0);
        contains(&text, &["north: bridge at bridge.hub.example, up to TLP:AMBER", "cannot serve the bridge"]);

        consortium
            .next("--partner-hub north=lu.hub.example --roles lu.hub.example=bridge --roles bridge.hub.example=bridge");
        let later = consortium.on_chain("roster next --roles bridge.hub.example= -o x", 0);
        contains(&later, &["! withdrawals stop for what bridge.hub.example imported"]);

        consortium.next("--remove-partner north");
        contains(
            &consortium.run("roster diff public/roster.cbor", 0),
            &["- partner north", "! withdrawals stop: `north`"],
        );
        assert_eq!(shown(&consortium)["partners"], Value::Array(Vec::new()));
    }
}
