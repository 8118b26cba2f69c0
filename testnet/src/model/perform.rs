//! Carries out the model's operations at the hubs.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::documents;
use super::hubs::{Account, GROUP, Hubs, Uuids, read_text_at_pointer};
use super::marker::Marker;
use super::reference::{Operation, Version};
use super::rules::User;
use super::step::{Channel, Format, Member, Object, to_word};
use crate::browser::Browser;

const REASON: &str = "exercise";
/// Longer than any disturbance.
const HOLD_S: u32 = 86_400;
/// A period of the situation report that covers any sequence.
pub(super) const REPORT_DAYS: u32 = 30;

/// The people who work on one object.
pub(super) struct Performer<'a> {
    pub(super) hubs: &'a Hubs<'a>,
    /// Signed in to the origin's console.
    pub(super) browser: Option<&'a Browser>,
    pub(super) object: Object,
    pub(super) uuids: Uuids,
    /// Whether they publish with `--hold`.
    pub(super) holds: bool,
}

impl Performer<'_> {
    /// Carries out one operation of the model at the real hubs, and remembers the UUIDs that they assign.
    pub(super) fn perform_operation(&mut self, operation: &Operation) -> Result<()> {
        match operation {
            Operation::Publish(version) => self.uuids.object = Some(self.publish(version)?),

            // The hub may refuse a stale file. The later comparison shows whether it changed anything.
            Operation::PublishStale(version) => drop(self.send_file(version)),
            Operation::CorrectLostVersion(version) => self.correct_lost_version(version)?,
            Operation::Correct(version) => self.correct_in_console(version)?,
            Operation::Share(values) => self.publish_values_at_other_hub(values)?,
            Operation::Note(text) => self.add_note(text)?,
            Operation::Comment(text) => self.add_report_comment(text)?,
            Operation::CaseEntry { text, new_case } => self.add_case_entry(text, new_case.as_ref())?,
            Operation::FalsePositive(marker) => self.report_false_positive(*marker)?,
            Operation::Sighting(marker) => {
                let sighting = json!({ "uuid": documents::derive_attribute_uuid(*marker), "type": "0" });
                self.post_to_api(self.object.partner, "sightings/add", sighting)?;
            }
            Operation::Inquiry { request, answer } => self.ask_and_answer(request, answer)?,
            Operation::Alert(title) => self.send_alert(*title)?,
            Operation::AllClear => {
                let alert = self.uuids.alert.as_ref().context("no alert was sent")?;
                self.hubs.post_to_control_socket(Member::At, &format!("/v1/alerts/{alert}/clear"), json!({}))?;
            }
            Operation::Advisory { title, embargo_until } => {
                self.hubs.publish(Member::At, "", documents::render_advisory(*title, *embargo_until)?)?;
            }
            Operation::ConfirmDestruction => {
                let request = json!({ "object": self.uuid()?, "reason": REASON });
                self.hubs.post_to_control_socket(Member::Lu, "/v1/withdrawals/confirm", request)?;
            }
            Operation::Withdraw { class } => self.withdraw(class)?,
            Operation::Erase(member, marker) => {
                self.hubs.run_command(*member, &format!("subject erase {} --republish --yes", marker.to_domain()))?;
            }
        }
        Ok(())
    }

    /// Publishes a correction. If the origin cannot compare it with the withdrawn version, allows it as the error advises.
    fn correct_lost_version(&self, version: &Version) -> Result<()> {
        let Err(refusal) = self.publish(version) else { return Ok(()) };
        if !format!("{refusal:#}").contains("a restore has lost the copy") {
            return Err(refusal);
        }

        self.hubs.run_command(Member::At, &format!("object withdrawals allow {} --reason {REASON}", self.uuid()?))?;
        self.publish(version).map(drop)
    }

    /// Has another hub publish `values` in a list of its own.
    fn publish_values_at_other_hub(&self, values: &BTreeSet<Marker>) -> Result<()> {
        let options = format!("feed=shared-{}&label=green&pap=green", self.object.number);
        let list = String::from_iter(values.iter().map(|marker| marker.to_domain() + "\n"));
        self.hubs.publish(self.object.other_recipient(), &options, list).map(drop)
    }

    /// Writes a note about the object at the partner.
    fn add_note(&self, text: &str) -> Result<()> {
        let note = json!({ "about": self.uuid()?, "text": text });
        self.hubs.post_to_control_socket(self.object.partner, "/v1/notes", note).map(drop)
    }

    fn ask_and_answer(&self, request: &str, answer: &str) -> Result<()> {
        let request = json!({ "kind": "request", "about": self.uuid()?, "text": request });
        let sent = self.hubs.post_to_control_socket(self.object.partner, "/v1/messages", request)?;
        let id = read_text_at_pointer(&sent, "/id")?;

        self.hubs.get_from_control_socket(Member::At, &format!("/v1/objects/{id}?wait_s=120"))?;
        let answer = json!({ "kind": "answer", "about": id, "text": answer, "all_holders": true });
        self.hubs.post_to_control_socket(Member::At, "/v1/messages", answer).map(drop)
    }

    fn send_alert(&mut self, title: Marker) -> Result<()> {
        let alert = json!({ "title": format!("Wiper {title}"), "severity": "medium", "label": "green" });
        let sent = self.hubs.post_to_control_socket(Member::At, "/v1/alerts", alert)?;
        self.uuids.alert = Some(read_text_at_pointer(&sent, "/id")?);
        Ok(())
    }

    /// Pins the object to the partner's draft report, with a comment.
    fn add_report_comment(&self, text: &str) -> Result<()> {
        let entry = json!({ "id": self.uuid()?, "state": "pinned", "comment": text });
        let change = json!({ "change": { "report": { "days": REPORT_DAYS }, "entry": entry } });
        self.hubs.post_retrying_while_busy(self.object.partner, "/v1/report/draft", &change).map(drop)
    }

    /// Adds the object to the partner's case, which is opened first if `new_case` gives its name and first entry.
    fn add_case_entry(&mut self, text: &str, new_case: Option<&(Marker, String)>) -> Result<()> {
        if let Some((name, first_entry)) = new_case {
            self.open_case(*name, first_entry)?;
        }
        let entry = json!({ "about": self.uuids.case, "object": self.uuid()?, "text": text });
        self.hubs.post_to_control_socket(self.object.partner, "/v1/notes", entry).map(drop)
    }

    fn uuid(&self) -> Result<String> {
        self.uuids.object.clone().context("the object was never published")
    }

    fn post_to_api(&self, member: Member, target: &str, body: impl ToString) -> Result<Value> {
        let client = self.hubs.create_fresh_client(member, Account::System)?;
        let request = client.post(target, body.to_string());
        Ok(serde_json::from_slice(&self.hubs.runtime.block_on(request)?)?)
    }

    /// Publishes a version that is meant to go out, and returns the object's UUID.
    fn publish(&self, version: &Version) -> Result<String> {
        let response = self.send_file(version)?;
        self.approve_if_successor_waits(&response)?;

        let pointer = match (self.object.channel, self.object.format) {
            (Channel::Api, Format::List) => "/uuid",
            (Channel::Api, _) => "/Event/uuid",
            _ => "/objects/0/uuid",
        };
        read_text_at_pointer(&response, pointer)
    }

    /// Sends a version to the origin, through the HTTPS API or as `cresset publish` does. Returns the response.
    fn send_file(&self, version: &Version) -> Result<Value> {
        let document = documents::render(self.object, version)?;
        let list_labels = format!("label={}&pap=green", to_word(&version.label));
        if self.object.channel == Channel::Api {
            self.publish_through_api(document, &list_labels)
        } else {
            self.publish_through_socket(version, document, &list_labels)
        }
    }

    /// Submits a list or a MISP event over HTTPS, and returns the response.
    fn publish_through_api(&self, document: String, list_labels: &str) -> Result<Value> {
        let Object { number, format, .. } = self.object;
        if format == Format::List {
            let target = format!("feeds/lists/feed-{number}?{list_labels}");
            return self.post_to_api(Member::At, &target, document);
        }

        let target = match &self.uuids.object {
            Some(uuid) => format!("events/edit/{uuid}"),
            None => "events/add".to_owned(),
        };
        self.post_to_api(Member::At, &target, document)
    }

    /// Publishes a document through the control socket, and returns the response.
    fn publish_through_socket(&self, version: &Version, document: String, list_labels: &str) -> Result<Value> {
        let Object { number, format, .. } = self.object;
        let mut options = if version.inherited_ceiling.is_some() { Vec::new() } else { state_terms(version)? };
        if format == Format::List {
            options.push(format!("feed=feed-{number}&{list_labels}"));
        }
        if self.holds {
            options.push(format!("hold_s={HOLD_S}"));
        }
        self.hubs.publish(Member::At, &options.join("&"), document)
    }

    /// The successor of a version that a person has withdrawn may wait for another person.
    fn approve_if_successor_waits(&self, published: &Value) -> Result<()> {
        let object = &published["objects"][0];
        if ![json!(["withdrawn"]), json!(["withdrawn", "signing"])].contains(&object["causes"]) {
            return Ok(());
        }
        User::Colleague.order(self.hubs, &["inbox", "approve", &format!("review-{}", object["waiting"])])
    }

    /// Submits a form of the console. Returns the path and the text of the page that follows.
    fn submit_form(&self, path: &str, fields: &[(&str, &str)]) -> Result<(String, String)> {
        self.hubs.runtime.block_on(self.browser.context("nobody is signed in")?.submit_form(path, fields))
    }

    /// Makes a version in the web console: opens the editor, changes the label or removes values, and releases the
    /// plan.
    fn correct_in_console(&self, version: &Version) -> Result<()> {
        let uuid = self.uuid()?;
        let (_, editor) = self.submit_form("/write", &[("correct", &uuid)])?;

        let title = documents::format_title(self.object);
        let label = to_word(&version.label);
        let tags = documents::build_handling_tags(version)?.join("\n");
        let removed = Vec::from_iter(version.dropped.keys().copied().map(documents::derive_attribute_uuid));
        let mut fields = vec![
            ("action", "plan"),
            ("correct", uuid.as_str()),
            ("version", find_input_value(&editor, "version")?),
            ("title", &title),
            ("label", &label),
            ("tags", &tags),
        ];
        for row in &removed {
            fields.extend([("row", row.as_str()), ("remove", row)]);
        }
        let (plan_path, _) = self.submit_form("/write", &fields)?;
        self.confirm_publication_in_console(&plan_path)
    }

    /// Opens a plan in the console, and releases it.
    fn confirm_publication_in_console(&self, plan_path: &str) -> Result<()> {
        let (_, plan) = self.submit_form(plan_path, &[("open", "yes")])?;
        ensure!(plan.contains(r#"name="action" value="release""#), "the plan has no Release button");
        self.submit_form(plan_path, &[("action", "release")])?;
        Ok(())
    }

    fn open_case(&mut self, name: Marker, first_entry: &str) -> Result<()> {
        let partner = self.object.partner;
        let description = format!("Who runs {} now?", name.to_domain());
        let case =
            json!({ "title": "Joint work", "description": description, "label": "green", "to": [to_word(&partner)] });
        let uuid =
            read_text_at_pointer(&self.hubs.post_to_control_socket(Member::At, "/v1/cases", case)?, "/objects/0/uuid")?;

        self.hubs.get_from_control_socket(partner, &format!("/v1/objects/{uuid}?wait_s=120"))?;
        self.hubs.post_to_control_socket(partner, "/v1/notes", json!({ "about": uuid, "text": first_entry }))?;
        self.uuids.case = Some(uuid);
        Ok(())
    }

    /// Reports the origin's attribute where its UUID is known, and else the value.
    fn report_false_positive(&self, marker: Marker) -> Result<()> {
        let sighting = match self.object.format {
            Format::Misp | Format::MispObjects => {
                json!({ "uuid": documents::derive_attribute_uuid(marker), "type": "1" })
            }
            Format::Stix | Format::List => json!({ "value": marker.to_domain(), "type": "1" }),
        };
        self.post_to_api(self.object.partner, "sightings/add", sighting).map(drop)
    }

    fn withdraw(&self, class: &str) -> Result<()> {
        let uuid = self.uuid()?;
        let request = |key: &str| json!({ key: uuid, "class": class, "reason": REASON });
        match self.object.channel {
            Channel::Api if self.object.format == Format::Misp => {
                self.post_to_api(Member::At, "withdrawals", request("uuid")).map(drop)
            }
            Channel::Api | Channel::Command => {
                self.hubs.post_to_control_socket(Member::At, "/v1/withdraw", request("object")).map(drop)
            }
            Channel::Console => {
                self.submit_form("/withdrawals", &[("object", &uuid), ("class", class), ("reason", REASON)]).map(drop)
            }
        }
    }
}

/// The options `--to`, `--group`, `--only` and `--destroy-by`. They lift what the version does not have.
fn state_terms(version: &Version) -> Result<Vec<String>> {
    let mut recipients = if version.is_for_group { Vec::new() } else { version.to.iter().map(to_word).collect() };
    if !version.only {
        recipients.push("all".to_owned());
    }

    let mut options = vec![format!("to={}&only={}", recipients.join(","), version.only)];
    if version.is_for_group {
        options.push(format!("group={GROUP}"));
    }
    if let Some(limit) = version.destroy_by {
        options.push(format!("destroy_by={}", documents::format_rfc_3339(limit)?));
    } else {
        options.push("destroy_by=none".to_owned());
    }
    Ok(options)
}

fn find_input_value<'p>(page: &'p str, name: &str) -> Result<&'p str> {
    let (_, rest) =
        page.split_once(&format!(r#"name="{name}" value=""#)).with_context(|| format!("no field `{name}`"))?;
    Ok(rest.split('"').next().unwrap_or_default())
}
