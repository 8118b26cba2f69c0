//! Clients that keep their own copy by polling, as `docs/guides/clients.md` describes. The copy must equal a full read.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use super::compare::{Fault, FaultKind};
use super::hubs::{Account, Hubs, array_items, read_text_at_pointer};
use super::marker::Marker;
use super::step::{Member, to_word};
use crate::misp::client::Client;

/// Less than a large object has, so that polls take several pages.
const PAGE_SIZE: usize = 200;
/// The length of `2027-01-01T00:00:00.000`.
const MILLISECOND_CHARS: usize = 23;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    MispAttributes,
    MispEvents,
    Taxii,
}

/// What a client holds of one protocol, and how far it has read.
struct LocalCopy {
    protocol: Protocol,
    cursor: Option<String>,
    /// By the id of a MISP event and attribute, or by a STIX id and an empty text.
    elements: BTreeMap<(String, String), Value>,
}

/// A constituent that polls one hub by MISP's API and by TAXII.
pub(super) struct PollingClient {
    pub(super) member: Member,
    /// An account with the same rights, whose full read the model checks. A full read of its own could repair the copy.
    twin: Account,
    client: Client,
    copies: [LocalCopy; 2],
}

impl PollingClient {
    /// At the origin, it reads TLP:GREEN. Elsewhere it also reads TLP:AMBER.
    pub(super) fn add_account(hubs: &Hubs<'_>, member: Member) -> Result<Client> {
        let rights = if member == Member::At { "--kind constituent" } else { "--kind constituent --need-to-know" };
        let options = format!("{rights} --stix-version 2.1");
        Client::create_account_in_organisation(&hubs.hub(member), "SOC", "poller", &options)
    }

    /// At the origin, it reads whole events, and elsewhere single attributes.
    pub(super) fn new(member: Member, client: Client) -> Self {
        let (twin, misp) = match member {
            Member::At => (Account::Constituent, Protocol::MispEvents),
            _ => (Account::NeedToKnow, Protocol::MispAttributes),
        };
        Self { member, twin, client, copies: [misp, Protocol::Taxii].map(LocalCopy::new) }
    }

    pub(super) fn poll(&mut self, hubs: &Hubs<'_>) -> Result<()> {
        let client = self.client.clone_with_new_connections()?;
        for copy in &mut self.copies {
            copy.update(hubs, &client).with_context(|| format!("{:?} at {}", copy.protocol, to_word(&self.member)))?;
        }
        Ok(())
    }

    /// Compares the copies with what the hub serves now. A difference that belongs to no object is an error.
    pub(super) fn find_differences(&self, hubs: &Hubs<'_>) -> Result<Vec<Fault>> {
        let twin = hubs.create_fresh_client(self.member, self.twin)?;

        let mut faults = Vec::new();
        for copy in &self.copies {
            let mut current = LocalCopy::new(copy.protocol);
            current.update(hubs, &twin)?;

            let place = format!("the polled copy of {:?} at {}", copy.protocol, to_word(&self.member));
            let mut unattributed = None;
            for id in BTreeSet::from_iter(copy.elements.keys().chain(current.elements.keys())) {
                let (kind, detail) = match (copy.elements.get(id), current.elements.get(id)) {
                    (Some(held), None) => (FaultKind::Leak, format!("{place} keeps {held}")),
                    (None, Some(served)) => (FaultKind::Loss, format!("{place} lacks {served}")),
                    (Some(held), Some(served)) if held != served => {
                        (FaultKind::Loss, format!("{place} has {held} instead of {served}"))
                    }
                    _ => continue,
                };
                match Marker::find_all(&detail).first() {
                    Some(marker) => faults.push(Fault { object: marker.object, kind, detail }),
                    None => unattributed = Some(detail),
                }
            }
            if let Some(detail) = unattributed {
                ensure!(!faults.is_empty(), detail);
            }
        }
        Ok(faults)
    }
}

impl LocalCopy {
    fn new(protocol: Protocol) -> Self {
        Self { protocol, cursor: None, elements: BTreeMap::new() }
    }

    fn update(&mut self, hubs: &Hubs<'_>, client: &Client) -> Result<()> {
        match self.protocol {
            Protocol::MispAttributes => self.poll_misp(hubs, client, "attributes/restSearch", "/response/Attribute"),
            Protocol::MispEvents => self.poll_misp(hubs, client, "events/restSearch", "/response"),
            Protocol::Taxii => self.poll_taxii(hubs, client),
        }
    }

    fn poll_misp(&mut self, hubs: &Hubs<'_>, client: &Client, route: &str, pointer: &str) -> Result<()> {
        let mut query = json!({
            "timestamp": self.cursor, "deleted": [0, 1], "order": "timestamp", "limit": PAGE_SIZE, "includeEventTags": 1,
        });

        for page in 1.. {
            query["page"] = page.into();
            let (body, _) =
                send(hubs, client.build_authenticated_request(Method::POST, route).body(query.to_string()))?;
            let results = body.pointer(pointer).and_then(Value::as_array).context("the response has no results")?;

            for result in results {
                let timestamp = self.apply_misp_result(result)?;
                self.cursor = Some((timestamp + 1).to_string());
            }
            if results.len() < PAGE_SIZE {
                break;
            }
        }
        Ok(())
    }

    /// Applies an event or an attribute, and returns its timestamp.
    fn apply_misp_result(&mut self, result: &Value) -> Result<u64> {
        let event = &result["Event"];
        let uuid = read_text_at_pointer(event, "/uuid")?;
        if self.protocol == Protocol::MispAttributes {
            self.apply_attribute(&uuid, result, &Value::Null)?;
            return Ok(read_text_at_pointer(result, "/timestamp")?.parse()?);
        }

        self.elements.retain(|(holder, _), _| *holder != uuid);
        for parent in array_items(&event["Object"]).chain([event]) {
            for attribute in array_items(&parent["Attribute"]) {
                self.apply_attribute(&uuid, attribute, &event["Tag"])?;
            }
        }
        Ok(read_text_at_pointer(event, "/timestamp")?.parse()?)
    }

    fn apply_attribute(&mut self, event: &str, attribute: &Value, event_tags: &Value) -> Result<()> {
        let id = (event.to_owned(), read_text_at_pointer(attribute, "/uuid")?);
        if attribute["deleted"] == true {
            self.elements.remove(&id);
            return Ok(());
        }

        let tags = array_items(&attribute["Tag"]).chain(array_items(event_tags));
        let tags = BTreeSet::from_iter(tags.filter_map(|tag| tag["name"].as_str()));
        let fields = ["type", "value", "to_ids", "comment"].map(|field| &attribute[field]);
        self.elements.insert(id, json!([fields, tags]));
        Ok(())
    }

    fn poll_taxii(&mut self, hubs: &Hubs<'_>, client: &Client) -> Result<()> {
        let since = self.cursor.as_ref().map(|cursor| format!("&added_after={cursor}")).unwrap_or_default();
        let first_page = format!("taxii2/cti/collections/all/objects/?limit={PAGE_SIZE}{since}");

        let mut target = first_page.clone();
        loop {
            let (body, last_added) = send(hubs, client.build_authenticated_request(Method::GET, &target))?;
            for object in array_items(&body["objects"]) {
                self.apply_stix_object(object.clone())?;
            }

            // OpenCTI keeps only the milliseconds.
            if let Some(time) = last_added {
                self.cursor = Some(format!("{}Z", time.get(..MILLISECOND_CHARS).context("a short date_added")?));
            }
            let Some(next) = body["next"].as_str() else { return Ok(()) };
            target = format!("{first_page}&next={next}");
        }
    }

    fn apply_stix_object(&mut self, mut object: Value) -> Result<()> {
        let id = (read_text_at_pointer(&object, "/id")?, String::new());
        if object["labels"] == json!(["ended"]) {
            ensure!(Marker::find_all(&object.to_string()).is_empty(), "an ending has content: {object}");
            self.elements.remove(&id);
            return Ok(());
        }

        // A converted object's `created` follows its `modified`.
        object["created"].take();

        // STIX cannot end an object without versions. What returns after an ending has a later version than in a full read.
        let has_versions = !object["modified"].take().is_null();
        if has_versions && object["type"] != "identity" && object["type"] != "extension-definition" {
            self.elements.insert(id, object);
        }
        Ok(())
    }
}

/// Returns the body, and TAXII's header with the time of the last object.
fn send(hubs: &Hubs<'_>, request: RequestBuilder) -> Result<(Value, Option<String>)> {
    hubs.runtime.block_on(async {
        let response = request.send().await?;
        let status = response.status();
        let last_added = response.headers().get("x-taxii-date-added-last");
        let last_added = last_added.and_then(|time| time.to_str().ok()).map(str::to_owned);

        let text = response.text().await?;
        ensure!(status.is_success(), "{status} {text}");
        Ok((serde_json::from_str(&text)?, last_added))
    })
}
