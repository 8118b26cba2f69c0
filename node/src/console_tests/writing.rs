//! From a form through its plan to the object, and back to the form.

use axum::http::StatusCode;
use cresset_gateway::fixture::TestPermission::{Cleared, Publishes};

use super::browser::{Bench, Browser};
use super::{event, uuid};

const MAIL: &str = "\nDear colleagues,\n\nIt talks to relay.harbour[.]example and stage.harbour[.]example daily.\n\
                    Tylko do wiadomości adresata.\n";

fn read_input(page: &str, name: &str) -> String {
    page.split_once(&format!(r#"name="{name}" value=""#)).unwrap().1.split('"').next().unwrap().to_owned()
}

async fn release(author: &Browser, plan: &str) -> String {
    author.submit(plan, &[("action", "release"), ("digest", &author.digest(plan).await), ("text_read", "yes")]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_is_edited_in_its_form_says_what_is_blocked_and_leads_to_the_event() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    assert_eq!(author.get("/write").await.status, StatusCode::OK);
    let address = author.navigate("/write").await.header("location").to_owned();
    let draft = read_input(&author.get(&address).await.text(), "draft");
    assert_eq!(author.submit("/write", &[("draft", &draft), ("text", MAIL), ("action", "find")]).await, address);

    let digest = read_input(&author.get(&address).await.text(), "digest");
    let picks = [("pick", "0"), ("pick_detect", "0"), ("pick", "1"), ("pick_detect", "1")];
    let base = [("draft", &*draft), ("text", MAIL), ("digest", &digest), ("label", "green"), ("action", "plan")];
    let form = |more: &[(&'static str, &'static str)]| [&base[..], &picks[..], more].concat();
    assert_eq!(author.submit("/write", &form(&[])).await, address);
    assert!(author.get(&address).await.text().contains("This field is required"));

    let first = author.submit("/write", &form(&[("title", "Tpyo")])).await;
    let page = author.get(&first).await.text();
    for expected in ["<bdi>Tpyo</bdi> goes to", "2 values will not be blocked", "line 5: <bdi>Tylko", &address] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
    assert!(!page.contains("Seen on"));
    assert!(author.get(&address).await.text().contains(r#"value="Tpyo""#));
    let colleague = bench.person(&[Publishes]).await;
    assert!(
        !colleague.get(&first).await.text().contains(&draft) && !colleague.get(&address).await.text().contains("Tpyo")
    );

    let second = author.submit("/write", &form(&[("title", "Typo"), ("blocking", "PAP:GREEN")])).await;
    assert_eq!(author.get(&first).await.status, StatusCode::NOT_FOUND);
    assert!(!author.get(&second).await.text().contains("will not be blocked"));

    let object = release(&author, &second).await;
    let page = author.get(&object).await.text();
    assert!(page.contains("<h1>Typo</h1>") && page.contains("<b>Released</b>") && page.contains("PAP:GREEN"), "{page}");
    assert!(!author.get(&address).await.text().contains("Typo"));
    let correction = author.follow("/write", &[("correct", &read_input(&page, "correct"))]).await;
    assert!(correction.contains(r#"value="PAP:GREEN" checked"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn selected_values_take_their_label_to_an_event_and_a_case() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    bench.publish(event(1, "amber", &[""]), 0).await;
    let values = ("values", "host1-0.example.org\n203.0.113.9");
    let editor = author.follow("/values/act", &[("action", "event"), values]).await;
    assert!(editor.contains("Pick from 2 values") && editor.contains("The text is marked tlp:amber"), "{editor}");

    let plan = author.submit("/cases/new", &[("title", "Heron"), ("label", "green"), ("to", "LU")]).await;
    let object = release(&author, &plan).await;
    let case = author.get(&object).await.header("location").to_owned();
    assert!(author.get(&case).await.text().contains("<b>Released</b>"), "{case}");

    let id = case.trim_start_matches("/cases/").split('?').next().unwrap();
    let form = author.follow("/values/act", &[("action", "case"), values]).await;
    assert!(form.contains(&format!(r#"<option value="{id}""#)) && form.contains(values.1), "{form}");
    let note = [("about", id), ("text", values.1), ("quoted_label", &read_input(&form, "quoted_label"))];
    let plan = author.submit("/notes/new", &note).await;
    let page = author.get(&release(&author, &plan).await).await.text();
    assert!(page.contains("<h1>Heron</h1>") && page.contains(values.1) && page.contains("TLP:AMBER"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_a_form_does_not_open_red() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes, Cleared]).await;
    bench.publish(event(1, "red", &[""]), 0).await;
    let editor = author.post("/write", &[("correct", &uuid(1))]).await.text();
    let address = format!("/write?draft={}", read_input(&editor, "draft"));
    let reads = bench.red_reads();

    let closed = author.get(&address).await.text();
    assert!(closed.contains("Open TLP:RED") && !closed.contains("Campaign") && bench.red_reads() == reads);
    assert!(author.post(&address, &[("open", "yes")]).await.text().contains("host1-0.example.org"));
    assert_eq!(bench.red_reads(), reads + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_expires_after_a_day() {
    let bench = Bench::start().await;
    let account = bench.person(&[]).await.account;
    let store = cresset_ui::DraftStore::new(&bench.context);
    let id =
        store.save(&account, &cresset_ui::FormFields::default().with_value("text", "anna@victim.example")).unwrap();
    bench.hub.pass(24 * 3_600);
    assert!(store.load(&account, &id).unwrap().is_none());

    store.delete_expired().unwrap();
    let needle = cresset_hub::subject::SubjectValueMatcher::new("anna@victim.example").unwrap();
    cresset_hub::subject::GatewayData::search_and_erase_selected(&store, &needle, &mut |_| {
        panic!("it is still stored")
    })
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_victim_and_a_value_for_few_countries_are_not_copied() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    let mut document: serde_json::Value = serde_json::from_str(&event(1, "amber", &["", "", ""])).unwrap();
    document["Event"]["Attribute"][1]["type"] = "target-machine".into();
    document["Event"]["Attribute"][2]["distribution"] = "0".into();
    bench.publish(document.to_string(), 0).await;

    let values = ("values", "host1-0.example.org\nhost1-1.example.org\nhost1-2.example.org");
    let editor = author.follow("/values/act", &[("action", "event"), values]).await;
    assert!(editor.contains("Left out 2 values") && editor.contains("host1-0"), "{editor}");
    assert!(!editor.contains("host1-1") && !editor.contains("host1-2"), "{editor}");
}

#[tokio::test(flavor = "multi_thread")]
async fn picks_follow_their_values_through_an_edit_of_the_text() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    let editor = author.follow("/write", &[("text", "a.example.org\nb.example.org"), ("action", "find")]).await;
    let (digest, shown) = (read_input(&editor, "digest"), read_input(&editor, "shown"));
    let form = |text| {
        let choices = [("pick", "1"), ("title", "Heron"), ("label", "green"), ("action", "plan")];
        [&[("text", text), ("digest", &*digest), ("shown", &*shown)], &choices[..]].concat()
    };

    let edited = author.follow("/write", &form("c.example.org\nb.example.org\na.example.org")).await;
    assert!(edited.contains("The text is new or has changed"), "{edited}");
    let is_picked = |value: &str| edited.contains(&format!(r#"aria-label="Pick {value}" checked"#));
    assert_eq!(["a.example.org", "b.example.org", "c.example.org"].map(is_picked), [false, true, true]);

    let harmless = author.follow("/write", &form("a.example.org\nb.example.org (legitimate)")).await;
    assert!(harmless.contains(r#"aria-label="Pick b.example.org">"#), "{harmless}");

    let plan = author.follow("/write", &form("a.example.org\r\nb.example.org")).await;
    assert!(plan.contains("<bdi>Heron</bdi> goes to"), "{plan}");
}

/// The hidden fields of a page that have one of these names.
fn read_hidden_fields(page: &str, names: &[&'static str]) -> Vec<(&'static str, String)> {
    let mut fields = Vec::new();
    for name in names {
        let start = format!(r#"type="hidden" name="{name}" value=""#);
        let values = page.split(&start).skip(1).map(|rest| rest.split('"').next().unwrap().replace("&#38;", "&"));
        fields.extend(values.map(|value| (*name, value)));
    }
    fields
}

async fn submit_editor(author: &Browser, page: &str, typed: &[(&str, &str)]) -> String {
    let hidden = read_hidden_fields(page, &["draft", "correct", "version", "opened", "has_options", "to", "hold"]);
    let hidden = hidden.iter().map(|(name, value)| (*name, value.as_str()));
    author.submit("/write", &Vec::from_iter(hidden.chain([("action", "plan")]).chain(typed.iter().copied()))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_options_of_a_plan_survive_edit_and_its_text_survives_undo() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    bench.publish(event(1, "amber", &[""]), 0).await;
    let editor = author.follow("/write", &[("correct", &uuid(1))]).await;
    let address = format!("/write?draft={}", read_input(&editor, "draft"));
    let typed = [("title", "Corrected"), ("label", "amber")];
    let first = submit_editor(&author, &editor, &typed).await;
    // Leaving LU out would end the version that the form corrects.
    let options = [("action", "plan"), ("to", "ee.hub.example"), ("to", "lu.hub.example"), ("hold", "300")];
    author.submit(&first, &options).await;

    let plan = submit_editor(&author, &author.get(&address).await.text(), &typed).await;
    let page = author.get(&plan).await.text();
    assert!(page.contains(r#"value="ee.hub.example" checked"#) && page.contains(r#"value="300" selected"#), "{page}");

    let digest = author.digest(&plan).await;
    let press = [("action", "release"), ("digest", &digest), ("once", "1")];
    let held = author.submit(&plan, &press).await;
    assert_eq!(author.submit(&plan, &press).await, held);
    assert!(!author.get(&address).await.text().contains("Corrected"));
    assert!(author.follow(&held, &[("action", "reject"), ("reason", "undone")]).await.contains(r#"value="Corrected""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_correction_takes_the_change_of_a_colleague() {
    let bench = Bench::start().await;
    let (author, colleague) = (bench.person(&[Publishes]).await, bench.person(&[Publishes]).await);
    bench.publish(event(1, "green", &[""]), 0).await;
    let mine = author.follow("/write", &[("correct", &uuid(1))]).await;
    let theirs = colleague.follow("/write", &[("correct", &uuid(1))]).await;
    let changed = [("title", "Campaign"), ("label", "green"), ("description", "From a colleague")];
    release(&colleague, &submit_editor(&colleague, &theirs, &changed).await).await;

    let refused = submit_editor(&author, &mine, &[("title", "Mine"), ("label", "green")]).await;
    let page = author.get(&refused).await.text();
    for expected in ["since you opened it: description", "From a colleague</textarea>", r#"value="Mine""#] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_case_names_only_the_hubs_of_its_plan() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    let case = [("title", "Heron"), ("label", "green"), ("to", "LU"), ("to", "EE")];
    let first = author.submit("/cases/new", &case).await;
    let plan = author.submit(&first, &[("action", "plan"), ("to", "ee.hub.example")]).await;

    let object = release(&author, &plan).await;
    let page = author.get(author.get(&object).await.header("location")).await.text();
    assert!(page.contains("<dt>Who can read it</dt><dd><b>Austria, Estonia</b>"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_with_every_hub_unticked_is_refused() {
    let bench = Bench::start().await;
    let author = bench.person(&[Publishes]).await;
    bench.publish(event(1, "amber", &[""]), 0).await;

    let editor = author.follow("/write", &[("correct", &uuid(1))]).await;
    let ticked = submit_editor(&author, &editor, &[("title", "Corrected"), ("label", "amber")]).await;
    let page = author.post(&ticked, &[("action", "plan"), ("hold", "0")]).await.text();
    assert!(page.contains("must keep at least one"), "{page}");
}
