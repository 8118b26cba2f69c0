//! Private matching: Austria asks, Luxembourg and Estonia hold values, and France lacks the role.

mod indicators;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use self::indicators::Indicator;
use crate::consortium::{self, Consortium, DEADLINE};
use crate::eventually::poll_until_some;
use crate::hub::{Hub, NOT_FOUND};
use crate::leaks::find_files_containing_needles;
use crate::matching::{self, Query};
use crate::process::Programs;
use crate::story::StepReporter;
use crate::{audit, withdrawal};

const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const ESTONIA: usize = 2;
const FRANCE: usize = 3;
/// Each holder with its stride through the indicator list, so that some values are at both and some at neither.
const HOLDERS: [(usize, usize); 2] = [(LUXEMBOURG, 2), (ESTONIA, 3)];
const REASON: &str = "case Nightjar";
const WAIT: &str = "--wait=90s";
/// Estonia holds the first in an object of its own, and nobody the second.
const HELD: &str = "quiet-relay.example.org";
const UNHELD: &str = "unheard-of.example.org";

struct MatchingScenario<'a> {
    story: &'a StepReporter,
    /// For the lists of values, which must not lie in a hub's directory.
    directory: &'a Path,
    hubs: Consortium<'a>,
    indicators: Vec<Indicator>,
}

pub(crate) fn run_private_matching_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = consortium::create_topology(directory, "hubs", &["AT", "LU", "EE", "FR"])?;
    let story = StepReporter::new();
    println!("Private matching: Austria asks, Luxembourg and Estonia hold values, and France lacks the role.");
    let hubs = story.run_step("Create a consortium", || Consortium::create_and_start("hubs", &programs, &topology))?;

    let mut scenario =
        MatchingScenario { story: &story, directory, hubs, indicators: indicators::load_or_generate_indicators()? };
    let object = story.run_step("Two hubs consent, and offer values", || scenario.set_up_and_check_offers())?;
    let query = story.run_step("The results equal a plain intersection", || scenario.query_all_and_check_matches())?;
    story.run_step("The holders learn none of the queried values", || scenario.check_holders_learn_nothing(&query))?;
    story.run_step("Austria reveals a value", || scenario.test_revealing_one_value(&object))?;
    story.run_step("A withdrawn value stops matching", || scenario.test_withdrawn_value_stops_matching(&object))?;
    story.run_step("Estonia is away, and then approves each query", || scenario.test_delayed_answers())?;
    story.run_step("A quota outlasts a crash", || scenario.test_quota_survives_crash())?;
    story.run_step("The auditor sees who asked whom, and no value", || {
        scenario.test_audit_hides_queried_values(&query)
    })?;
    scenario.hubs.network.stop_all()
}

impl MatchingScenario<'_> {
    fn send_query(&self, asker: usize, arguments: &[&str]) -> Result<Query> {
        matching::run_query(self.hubs.hub(asker), &[&["ask"], arguments].concat())
    }

    fn indicators_by_stride(&self, step: usize) -> impl Iterator<Item = &Indicator> {
        self.indicators.iter().step_by(step)
    }

    /// Sets up the test of private matching, in which a hub asks whether others know a value without revealing it.
    /// Luxembourg and Estonia publish values and offer them for such queries, and France must be unable to ask.
    /// Returns the UUID of Estonia's object with the value [`HELD`].
    fn set_up_and_check_offers(&mut self) -> Result<String> {
        // Give the role to the hubs before France in the list, and switch the feature on at the two holders.
        // Luxembourg sets a daily quota for Estonia.
        matching::assign_matching_role(&mut self.hubs, FRANCE)?;
        self.hubs.hub(LUXEMBOURG).site.append_config("[matching]\nper_day_for = { EE = 16 }")?;
        self.hubs.hub(ESTONIA).site.append_config("[matching]")?;
        let object =
            matching::publish_matchable(self.hubs.hub(ESTONIA), &self.directory.join("port.txt"), &[HELD.to_owned()])?;

        // Each holder has its own spelling, and their sets partly overlap.
        for (variant, (holder, stride)) in HOLDERS.into_iter().enumerate() {
            self.publish_and_offer_indicators(holder, stride, variant)?;
        }
        self.check_query_needs_role()?;
        Ok(object)
    }

    /// Has `holder` publish every `stride`th indicator in the spelling `variant`, and offer them for matching.
    fn publish_and_offer_indicators(&mut self, holder: usize, stride: usize, variant: usize) -> Result<()> {
        let hub = self.hubs.hub(holder);
        let values = Vec::from_iter(
            self.indicators_by_stride(stride).map(|indicator| indicator.format_spelling_variant(variant)),
        );
        matching::publish_matchable(hub, &self.directory.join(format!("seen-{}.txt", hub.site.country)), &values)?;

        // The restart loads the new configuration. Austria, which will ask, then fetches the offer.
        self.hubs.restart_hub(holder)?;
        let offered = matching::refresh_offer(&mut self.hubs.network, holder, AUSTRIA)?;

        let name = &hub.site.name;
        let count = values.len();
        self.story
            .print_text(&format!("{name} publishes {count} values, and offers {offered} with the hosts of URLs."));
        Ok(())
    }

    /// Checks that France, which lacks the role, cannot ask, and is told why.
    fn check_query_needs_role(&self) -> Result<()> {
        let refused = self.hubs.hub(FRANCE).command(&["match", "ask", HELD]).output()?;
        let stderr = String::from_utf8_lossy(&refused.stderr);
        ensure!(!refused.status.success() && stderr.contains("roster role"), "France can ask: {stderr}");
        Ok(())
    }

    /// Queries all indicators from Austria, and checks that each matches at exactly the hubs that hold it.
    fn query_all_and_check_matches(&self) -> Result<Query> {
        let file = self.directory.join("asked.txt");
        // Vary the spelling at a different period than the holders, to cover every combination.
        let spellings = Vec::from_iter(
            self.indicators.iter().enumerate().map(|(n, indicator)| indicator.format_spelling_variant(n / 6)),
        );
        std::fs::write(&file, spellings.join("\n"))?;

        let query = self.send_query(AUSTRIA, &["--file", &file.to_string_lossy(), "--reason", REASON, WAIT])?;
        let query = query.check_outcome("match", "EE match, LU match")?;
        ensure!(query.values.len() == spellings.len(), "{} values became {}", spellings.len(), query.values.len());

        for ((indicator, spelling), result) in self.indicators.iter().zip(&spellings).zip(&query.values) {
            let expected = self.find_holders(&indicator.plain);
            let found = BTreeSet::from_iter(result.hubs.iter().map(|hub| hub.country.as_str()));
            let verdict = if expected.is_empty() { "no-match" } else { "match" };
            ensure!(found == expected && result.verdict == verdict, "`{spelling}` is at {expected:?}: {result:?}");
        }

        self.print_match_counts(&query);
        Ok(query)
    }

    /// Prints how many of a query's values each hub holds.
    fn print_match_counts(&self, query: &Query) {
        let nowhere = query.values.iter().filter(|value| value.hubs.is_empty()).count();
        let counts =
            Vec::from_iter(query.hubs.iter().map(|answer| format!("{} at {}", answer.matches, answer.hub.country)));
        let count = query.values.len();
        let counts = counts.join(", ");
        self.story.print_text(&format!("Of {count} values in three spellings: {counts}, and {nowhere} at neither."));
    }

    /// Returns the countries that offer `value`, as an indicator or as the host of a URL.
    fn find_holders(&self, value: &str) -> BTreeSet<&str> {
        let mut countries = BTreeSet::new();
        for (holder, stride) in HOLDERS {
            if self
                .indicators_by_stride(stride)
                .any(|indicator| indicator.plain == value || indicator.host() == Some(value))
            {
                countries.insert(self.hubs.hub(holder).site.country.as_str());
            }
        }
        countries
    }

    /// Checks that no other hub can find a queried value or the query's reason, on its disk or in the query that it
    /// decrypts.
    fn check_holders_learn_nothing(&self, query: &Query) -> Result<()> {
        let needles = self.directory.join("needles.txt");
        let spellings = self
            .indicators
            .iter()
            .flat_map(|indicator| [0, 1, 2].map(|variant| indicator.format_spelling_variant(variant)));
        std::fs::write(&needles, Vec::from_iter(spellings.chain([REASON.to_owned()])).join("\n"))?;
        let unheld = self.check_searches_and_pick_unheld(query, &needles)?;

        let mut elements = BTreeSet::new();
        for hub in self.hubs.network.hubs().skip(1) {
            check_queried_values_not_stored(hub, &needles, unheld)?;
            elements.extend(self.check_and_extract_blinded_elements(hub, query, &needles)?);
        }

        ensure!(elements.len() == 1_024, "the query has {} different elements", elements.len());
        self.story.print_text(
            "No spelling of any value, and not the reason, is in a file or the service log of another hub. The query that the \
             holders decrypt has 1,024 blinded elements, and France did not get it.",
        );
        Ok(())
    }

    /// The positive control: both searches must find the values on the asker's side. Returns one that no hub holds.
    fn check_searches_and_pick_unheld<'q>(&self, query: &'q Query, needles: &Path) -> Result<&'q str> {
        let files = find_files_containing_needles(needles, &self.directory.join("asked.txt"))?;
        ensure!(!files.is_empty(), "the search finds nothing at all");

        let unheld = query.values.iter().find(|value| value.hubs.is_empty()).context("every value is held")?;
        let occurrences = count_occurrences(self.hubs.hub(AUSTRIA), &unheld.value)?;
        ensure!(occurrences > 0, "`subject find` misses the asker's own query");
        Ok(&unheld.value)
    }

    /// Checks that a hub cannot read any of `needles` in its copy of the query. Returns the copy's blinded elements.
    fn check_and_extract_blinded_elements(&self, hub: Hub<'_>, query: &Query, needles: &Path) -> Result<Vec<String>> {
        let name = &hub.site.name;
        let stored = hub.fetch_object(&query.id)?.map(|shown| shown.native);
        ensure!(stored.is_some() == (hub.site.country != "FR"), "{name} has the query: {}", stored.is_some());
        let Some(stored) = stored else { return Ok(Vec::new()) };

        let known = self.directory.join(format!("known-{}.txt", hub.site.country));
        std::fs::write(&known, stored.to_string() + &hub.run_text(&["match", "list"])?)?;
        ensure!(
            find_files_containing_needles(needles, &known)?.is_empty(),
            "{name} can read an asked value: {}",
            known.display()
        );
        Ok(stored["elements"].as_array().into_iter().flatten().map(Value::to_string).collect())
    }

    /// Reveals one of two queried values to Estonia, and checks that Estonia learns only that one, and Luxembourg
    /// does not.
    fn test_revealing_one_value(&mut self, object: &str) -> Result<()> {
        let query = self.send_query(AUSTRIA, &["QUIET-relay[.]example.org", UNHELD, WAIT])?;
        let query = query.check_outcome("match", "EE match, LU no-match")?;

        let austria = self.hubs.hub(AUSTRIA);
        let estonia = self.hubs.hub(ESTONIA);
        self.story.print_quoted(&austria.run_text(&["match", "show", &query.id])?);
        ensure!(!estonia.run_text(&["match", "list"])?.contains(HELD), "Estonia sees the value before it is revealed");

        austria.run_cli(&["match", "reveal", &query.id, HELD, "--to", "EE", "--text", "Since when?"], &[0])?;
        self.wait_for_revealed_value(object)?;
        self.story.print_quoted(&estonia.run_text(&["match", "list"])?);

        self.hubs.network.wait_until_synchronised()?;
        ensure!(count_occurrences(estonia, UNHELD)? == 0, "Estonia has the other value too");
        ensure!(count_occurrences(self.hubs.hub(LUXEMBOURG), HELD)? == 0, "Luxembourg has the revealed value");
        Ok(())
    }

    /// Waits until Estonia lists the value that Austria revealed, with the `object` that holds it.
    fn wait_for_revealed_value(&mut self, object: &str) -> Result<()> {
        self.hubs.network.wait_for(ESTONIA, "the revealed value", DEADLINE, |hub| {
            let list: Value = hub.run_json(&["match", "list"])?;
            let revealed = &list["revealed"][0];
            let holding = &revealed["holding"];
            let is_shown = holding["value"] == HELD && holding["objects"][0]["uuid"] == object;
            ensure!(is_shown && revealed["from"]["country"] == "AT", "its inbox has {revealed}");
            Ok(Some(()))
        })
    }

    fn test_withdrawn_value_stops_matching(&mut self, object: &str) -> Result<()> {
        withdrawal::withdraw(self.hubs.hub(ESTONIA), object, "error", "a false positive")?;
        matching::refresh_offer(&mut self.hubs.network, ESTONIA, AUSTRIA)?;
        self.send_query(AUSTRIA, &[HELD, WAIT])?.check_outcome("no-match", "EE no-match, LU no-match")?;
        self.story
            .print_text("After `cresset match refresh`, no hub has it, although Estonia keeps what Austria revealed.");
        Ok(())
    }

    /// Checks that a result stays unknown while Estonia is stopped, or while its operator has not decided on the
    /// query.
    fn test_delayed_answers(&mut self) -> Result<()> {
        // A value of Estonia alone.
        let value = self.indicators[3].plain.clone();
        self.test_answer_after_outage(&value)?;

        // From here on, Estonia's operator decides on each query.
        self.hubs.hub(ESTONIA).site.append_config("answer = \"ask\"")?;
        self.hubs.restart_hub(ESTONIA)?;
        matching::refresh_offer(&mut self.hubs.network, ESTONIA, AUSTRIA)?;

        self.query_with_operator_decision(&value, "approve")?.check_outcome("match", "EE match")?;
        self.query_with_operator_decision(&value, "reject")?.check_outcome("unknown", "EE refused declined")?;
        Ok(())
    }

    /// Queries `value` while Estonia is stopped, and checks that it answers when it returns.
    fn test_answer_after_outage(&mut self, value: &str) -> Result<()> {
        let austria = self.hubs.hub(AUSTRIA);
        self.hubs.network.stop_hub(ESTONIA)?;
        let query = self.send_query(AUSTRIA, &[value, "--wait=0"])?;
        poll_until_some("Luxembourg's answer", DEADLINE, || {
            matching::run_query(austria, &["show", &query.id])?
                .check_outcome("unknown", "EE waiting, LU no-match")
                .map(Some)
        })?;

        self.hubs.network.start_stopped_hub(ESTONIA)?;
        matching::run_query(austria, &["show", &query.id, WAIT])?.check_outcome("match", "EE match, LU no-match")?;
        self.story.print_text("While Estonia is stopped the result is unknown; it answers when it returns.");
        Ok(())
    }

    /// Queries Estonia for `value`, checks that the query waits for its operator's `decision`, and returns the result.
    fn query_with_operator_decision(&mut self, value: &str, decision: &str) -> Result<Query> {
        let austria = self.hubs.hub(AUSTRIA);
        let estonia = self.hubs.hub(ESTONIA);
        let query = self.send_query(AUSTRIA, &[value, "--to=EE", "--wait=0"])?;
        self.hubs.network.wait_for(ESTONIA, "the query", DEADLINE, |hub| {
            let first = hub.run_json::<Value>(&["match", "list"])?["received"][0].clone();
            Ok((first["id"] == query.id && first["state"] == "waiting").then_some(()))
        })?;
        matching::run_query(austria, &["show", &query.id])?.check_outcome("unknown", "EE waiting")?;

        self.story.print_quoted(&estonia.run_text(&["match", decision, &query.id])?);
        matching::run_query(austria, &["show", &query.id, WAIT])
    }

    fn test_quota_survives_crash(&mut self) -> Result<()> {
        wait_if_midnight_is_near()?;

        let value = self.indicators[0].plain.clone();
        let question = [value.as_str(), "--to=LU", WAIT];
        self.send_query(ESTONIA, &question)?.check_outcome("match", "LU match")?;
        self.send_query(ESTONIA, &question)?.check_outcome("unknown", "LU refused quota")?;

        self.hubs.network.kill_hub(LUXEMBOURG)?;
        self.hubs.network.start_stopped_hub(LUXEMBOURG)?;
        self.send_query(ESTONIA, &question)?.check_outcome("unknown", "LU refused quota")?;
        self.send_query(AUSTRIA, &question)?.check_outcome("match", "LU match")?;
        self.story.print_text(
            "Luxembourg answers Estonia once, and refuses before and after `kill -9`. It still answers Austria.",
        );
        Ok(())
    }

    /// Checks that the auditor sees who queried whom and how often, but no value and no reason.
    fn test_audit_hides_queried_values(&mut self, query: &Query) -> Result<()> {
        let bundles = self.hubs.export_hub_bundles("bundles")?;
        let verdict = self.hubs.check_bundles_pass_audit(&bundles, &[])?.verdict;

        let ask = |question: &[&str]| audit::run_query(self.hubs.programs, &bundles, &self.hubs.id, question);
        let listed = ask(&["matches", "--json"])?;
        check_audit_lists_matching_messages(&listed, query)?;

        let mut values = self.indicators.iter().map(|indicator| indicator.plain.as_str()).chain([HELD, UNHELD, REASON]);
        ensure!(!values.any(|value| listed.contains(value)), "the auditor sees a value");

        self.story.print_quoted(audit::strip_evidence(&ask(&["matches", "--daily"])?));
        self.story.print_text(&format!("The bundles are {verdict}."));
        Ok(())
    }
}

/// Waits for the next day if this one is about to end, because quotas begin anew at midnight.
fn wait_if_midnight_is_near() -> Result<()> {
    const MARGIN: Duration = Duration::from_secs(120);
    poll_until_some("the next day", 2 * MARGIN, || {
        let now = jiff::Timestamp::now().as_second().unsigned_abs();
        Ok((86_400 - now % 86_400 > MARGIN.as_secs()).then_some(()))
    })
}

/// Checks that the auditor's list has `query` for both holders, and the later queries, answers and refusals.
fn check_audit_lists_matching_messages(listed: &str, query: &Query) -> Result<()> {
    let queries = audit::extract_rows(listed, &["message", "asker", "holder", "size", "object"])?;
    for holder in ["LU", "EE"] {
        ensure!(queries.contains(&format!("query AT {holder} 1024 {}", query.id)), "unexpected output: {queries:?}");
    }

    let messages = audit::extract_rows(listed, &["message", "asker", "holder"])?;
    let count = |message: &str| messages.iter().filter(|listed| *listed == message).count();
    let counts = ["query EE LU", "answer EE LU", "refusal EE LU", "refusal AT EE"].map(count);
    ensure!(counts == [3, 1, 2, 1], "unexpected output: {messages:?}");
    Ok(())
}

/// Checks that a hub has none of `needles` in its files, and does not know the value `unheld`.
fn check_queried_values_not_stored(hub: Hub<'_>, needles: &Path, unheld: &str) -> Result<()> {
    let name = &hub.site.name;
    let files = find_files_containing_needles(needles, &hub.site.directory)?;
    ensure!(files.is_empty(), "{name} has an asked value in {files}");
    ensure!(count_occurrences(hub, unheld)? == 0, "`subject find` finds an asked value at {name}");
    Ok(())
}

/// Counts the objects and queue items in which `cresset subject find` finds a value.
fn count_occurrences(hub: Hub<'_>, value: &str) -> Result<usize> {
    let output = hub.run_cli(&["--json", "subject", "find", value], &[0, NOT_FOUND])?;
    let report: Value = serde_json::from_slice(&output.stdout)?;
    ["objects", "items"].iter().map(|list| report[list].as_array().map(Vec::len).context("no such list")).sum()
}
