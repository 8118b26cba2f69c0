//! `cresset show`: its text, and objects by the first digits of their UUID.

use cresset_hub::error::ErrorKind;
use cresset_tasks::block_in_place;

use super::intake::{ALICE, EVENT, event, publish};
use crate::fixture::TestNode;
use crate::objects::commands::render_object;
use crate::withdrawals::types::WithdrawRequest;

const SIMILAR: &str = "3d9a7c10-52be-4f08-9c44-000000000001";

#[tokio::test(flavor = "multi_thread")]
async fn the_text_begins_with_the_title_and_has_values_instead_of_units() {
    let hub = TestNode::start(|_| ()).await;
    publish(&hub.control, event(1_700_000_000, "tlp:green", 3), "--hold 0").await;
    let object = hub.control.objects.wait_for_and_load_object(EVENT, Default::default()).await.unwrap();

    let text = render_object(&object, false);
    assert!(text.starts_with("title      Loader\n"), "{text}");
    for part in ["tags       tlp:green", "TLP:GREEN  domain  open.example.org", "TLP:RED    domain  closed.example.net"]
    {
        assert!(text.contains(part), "no `{part}` in\n{text}");
    }

    let verbose = render_object(&object, true);
    for detail in ["tag tag", "leaf  ", "\"Attribute\""] {
        assert!(verbose.contains(detail) && !text.contains(detail), "`{detail}` in\n{text}\n{verbose}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_must_name_one_object_among_those_that_are_served() {
    let hub = TestNode::start(|_| ()).await;
    let show = async |text: &str| {
        let found = hub.control.objects.wait_for_and_load_object(text, Default::default()).await;
        found.map(|object| object.summary.uuid).map_err(|error| (error.kind, error.to_string()))
    };
    let first = event(1_700_000_000, "tlp:green", 3);
    let second = String::from_utf8(first.clone()).unwrap().replace(EVENT, SIMILAR).into_bytes();

    publish(&hub.control, first, "--hold 0").await;
    for prefix in ["3d9a", "3D9A7", "3d9a7c10-", "3d9a7c10-52b"] {
        assert_eq!(show(prefix).await.unwrap(), EVENT);
    }
    for invalid in ["", "3d9", "3d9x", "3d9a7c1052be", "3d9\u{e4}", &format!("{EVENT}0")] {
        assert!(show(invalid).await.unwrap_err().1.contains("invalid UUID"), "{invalid}");
    }
    assert_eq!(show("3d9b").await.unwrap_err().0, ErrorKind::NotFound);

    publish(&hub.control, second, "--hold 0").await;
    assert!(show("3d9a").await.unwrap_err().1.contains("several objects"));

    let (class, reason) = ("error".into(), "wrong".into());
    let request = WithdrawRequest { object: EVENT.into(), class, reason, now: false, dry_run: false };
    block_in_place(|| hub.control.withdrawals.withdraw(ALICE, request)).unwrap();
    assert_eq!(show("3d9a").await.unwrap(), SIMILAR);
}
