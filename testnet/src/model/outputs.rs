//! The outputs of a hub: what each promises (`docs/reference/outputs.md`), and how to read all of it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::hubs::{Account, Hubs, Uuids, array_items};
use super::marker::Marker;
use super::perform::REPORT_DAYS;
use super::reference::{Content, Label, Model, ObjectState, Reader, Visibility};
use super::step::{Format, Member, to_word};
use crate::accounts::DUTY_OFFICER;
use crate::misp::client::Client;

/// The limit of `cresset search`.
const VALUES_PER_SEARCH: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    /// `cresset search`, which shows the operator everything.
    Search,
    BlockList,
    Notes,
    Cases,
    ReportDraft,
    Lookup,
    Rpz,
    MispEvents,
    /// MISP's CSV export, by a client that filters out TLP:AMBER by its tag.
    MispGreenCsv,
    MispFeed,
    /// All versions in the collection of all objects.
    Taxii,
    Intelmq,
    Sightings,
    Messages,
    OpenAlerts,
    Advisories,
    /// What LU's stream has left in a SIEM.
    Siem,
    /// What a MISP server keeps of all its pulls from LU.
    MispServer,
}

impl Output {
    /// The cheap outputs, which are also compared in the middle of a sequence.
    pub(super) const QUICK: &[Self] = &[Self::Search, Self::BlockList, Self::OpenAlerts, Self::Advisories];
    /// The copies that other systems keep.
    pub(super) const COPIES: &[Self] = &[Self::Siem, Self::MispServer];

    /// Whether it says anything about such content. Reports and look-ups may also name an alert that is over.
    pub(super) fn is_compared_for(self, content: Content) -> bool {
        content != Content::Alert || self == Self::OpenAlerts
    }

    /// Whether it converts or renders every object for each request.
    pub(super) fn renders_all_objects_per_request(self) -> bool {
        matches!(
            self,
            Self::Lookup | Self::MispEvents | Self::MispGreenCsv | Self::MispFeed | Self::Taxii | Self::Intelmq
        )
    }

    pub(super) fn accounts(self) -> &'static [Account] {
        match self {
            Self::Search | Self::Messages | Self::OpenAlerts | Self::Advisories => &[Account::Person],
            Self::Sightings | Self::Siem | Self::MispServer => &[Account::System],
            Self::ReportDraft => &[Account::Person, Account::NeedToKnow, Account::Constituent],
            _ => Account::value_variants(),
        }
    }
}

/// One output of one hub, for one account.
#[derive(Clone, Copy, Debug)]
pub(super) struct View {
    pub(super) member: Member,
    pub(super) account: Account,
    pub(super) output: Output,
}

impl View {
    /// Whether it must show a marker that its reader must see. Nothing that is forbidden may show in any output.
    pub(super) fn must_show(self, model: &Model, state: &ObjectState, marker: Marker, content: Content) -> bool {
        use Output::*;
        match self.output {
            Search | BlockList | Lookup | Rpz | MispEvents | Taxii | Siem => content == Content::Value,
            MispServer => {
                content == Content::Value && matches!(state.object.format, Format::Misp | Format::MispObjects)
            }
            Sightings => self.member == Member::At && state.must_list_sighting(marker, &model.situation),
            Notes => content == Content::Note,
            Cases => content == Content::CaseEntry,
            ReportDraft => content == Content::Comment,
            Messages => content == Content::Message,
            OpenAlerts => content == Content::Alert,
            Advisories => content == Content::Advisory,
            MispGreenCsv | MispFeed | Intelmq => false,
        }
    }

    /// `None` for an account that may read no content.
    pub(super) fn to_model_reader(self) -> Option<Reader> {
        let ceiling = match (self.account, self.output) {
            (Account::Auditor, _) => return None,
            (Account::Constituent, _) | (_, Output::MispGreenCsv) => Label::Green,
            (Account::Person, Output::Search | Output::Lookup | Output::MispEvents) => Label::Red,
            _ => Label::Amber,
        };
        let sees_kept = match (self.account, self.output) {
            (Account::Person, Output::Search | Output::Lookup) => Visibility::Must,
            (Account::Person, output) if output != Output::MispFeed => Visibility::May,
            _ => Visibility::MustNot,
        };
        Some(Reader {
            sees_kept,
            member: self.member,
            ceiling,
            may_read_embargoed: self.account <= Account::System
                && !matches!(self.output, Output::MispFeed | Output::MispServer),
            finds_leftovers: matches!(
                self.output,
                Output::Search
                    | Output::Lookup
                    | Output::Taxii
                    | Output::MispFeed
                    | Output::MispServer
                    | Output::Sightings
            ),
            is_for_detection: matches!(self.output, Output::BlockList | Output::Rpz | Output::Intelmq | Output::Siem),
        })
    }

    /// Reads everything that one account gets from one of a hub's outputs, such as a block list or the MISP API,
    /// and returns the markers in it. A marker is a unique word that the test put into published content. Comparing
    /// them with the `model` of what should be visible reveals leaks and losses.
    pub(super) fn read_visible_marker_words(
        self,
        hubs: &Hubs<'_>,
        model: &Model,
        uuids: &BTreeMap<u32, Uuids>,
    ) -> Result<BTreeSet<Marker>> {
        let client = &hubs.create_fresh_client(self.member, self.account)?;
        let get = |target: &str| self.fetch_response_text(hubs, client, target, None);
        let post = |target: &str, body: Value| self.fetch_response_text(hubs, client, target, Some(body));
        let list = |target: &str| hubs.get_from_control_socket(self.member, target).map(|list| list.to_string());

        let text = match self.output {
            // A search cannot list everything, so ask for each value that the model knows.
            Output::Search | Output::Lookup => {
                self.find_known_values(hubs, client, list_markers(model, Content::Value))?
            }
            Output::BlockList => get("feeds/blocklist/text?type=domain&min_score=0")?,

            // The block list in its form for DNS resolvers.
            Output::Rpz => get("feeds/blocklist/rpz?min_score=0")?,
            Output::Notes => self.read_notes(hubs, client, model, uuids)?,
            Output::Cases => self.read_cases(hubs, client, uuids)?,
            Output::ReportDraft => self.read_report_draft(hubs)?,
            Output::MispEvents => post("events/restSearch", json!({ "returnFormat": "json" }))?,

            // A filtered export: `!` excludes the tag.
            Output::MispGreenCsv => post(
                "attributes/restSearch",
                json!({ "returnFormat": "csv", "type": "domain", "tags": ["!tlp:amber"] }),
            )?,
            Output::MispFeed => self.read_misp_feed(hubs, client)?,
            Output::Taxii => self.read_taxii(hubs, client)?,
            Output::Intelmq => get("intelmq/events?limit=10000&min_score=0")?,
            Output::Sightings => post("sightings/restSearch", json!({ "returnFormat": "json" }))?,
            Output::Messages => list("/v1/messages?limit=10000")?,
            Output::OpenAlerts => list("/v1/alerts?open=true&limit=10000")?,
            Output::Advisories => list("/v1/objects?format=csaf&limit=1000")?,
            Output::Siem => hubs.siem.read_records(),
            Output::MispServer => hubs.misp_server.as_ref().context("LU has never run")?.read_events(),
        };

        // Markers are unique words, so no format has to be parsed.
        Ok(Marker::find_all(&text))
    }

    fn read_report_draft(self, hubs: &Hubs<'_>) -> Result<String> {
        let account = if self.account == Account::Person { DUTY_OFFICER.to_owned() } else { to_word(&self.account) };
        let request = json!({ "report": { "days": REPORT_DAYS, "draft": true }, "account": account });
        Ok(hubs.post_retrying_while_busy(self.member, "/v1/report", &request)?.to_string())
    }

    fn read_notes(
        self,
        hubs: &Hubs<'_>,
        client: &Client,
        model: &Model,
        uuids: &BTreeMap<u32, Uuids>,
    ) -> Result<String> {
        let with_notes = BTreeSet::from_iter(list_markers(model, Content::Note).map(|marker| marker.object));
        let objects = with_notes.iter().filter_map(|number| uuids.get(number)?.object.as_ref());
        objects.map(|uuid| self.fetch_response_text(hubs, client, &format!("notes/{uuid}"), None)).collect()
    }

    fn read_cases(self, hubs: &Hubs<'_>, client: &Client, uuids: &BTreeMap<u32, Uuids>) -> Result<String> {
        let list = self.fetch_response_text(hubs, client, "cases?limit=500", None)?;

        let mut cases = String::new();
        for uuid in uuids.values().filter_map(|uuids| uuids.case.as_ref()) {
            if list.contains(uuid) {
                cases += &self.fetch_response_text(hubs, client, &format!("cases/{uuid}"), None)?;
            }
        }
        Ok(cases + &list)
    }

    fn read_misp_feed(self, hubs: &Hubs<'_>, client: &Client) -> Result<String> {
        let manifest = self.fetch_response_text(hubs, client, "feed/manifest.json", None)?;
        let events: BTreeMap<String, Value> = serde_json::from_str(&manifest)?;
        events.keys().map(|uuid| self.fetch_response_text(hubs, client, &format!("feed/{uuid}.json"), None)).collect()
    }

    /// The values that the hub calls known.
    fn find_known_values(
        self,
        hubs: &Hubs<'_>,
        client: &Client,
        markers: impl Iterator<Item = Marker>,
    ) -> Result<String> {
        let mut known = String::new();
        for values in Vec::from_iter(markers.map(Marker::to_domain)).chunks(VALUES_PER_SEARCH) {
            let request = json!({ "values": values });
            let answer = match self.output {
                Output::Search => hubs.post_to_control_socket(self.member, "/v1/search", request)?,
                _ => serde_json::from_str(&self.fetch_response_text(hubs, client, "search/values", Some(request))?)?,
            };

            for result in array_items(&answer["values"]) {
                if result["objects"] != json!([]) && result["objects"] != json!(0) {
                    known += &result["value"].to_string();
                }
            }
        }
        Ok(known)
    }

    fn read_taxii(self, hubs: &Hubs<'_>, client: &Client) -> Result<String> {
        #[derive(serde::Deserialize)]
        struct Page {
            next: Option<String>,
        }

        let collections: Value =
            serde_json::from_str(&self.fetch_response_text(hubs, client, "taxii2/cti/collections/", None)?)?;
        let Some(id) = collections["collections"][0]["id"].as_str() else { return Ok(String::new()) };

        let first_page = format!("taxii2/cti/collections/{id}/objects/?match[version]=all");
        let mut target = first_page.clone();
        let mut pages = String::new();
        loop {
            let page = self.fetch_response_text(hubs, client, &target, None)?;
            pages += &page;
            let Some(next) = serde_json::from_str::<Page>(&page)?.next else { return Ok(pages) };
            target = format!("{first_page}&next={next}");
        }
    }

    /// What is hidden from the account reads as an empty JSON object.
    fn fetch_response_text(
        self,
        hubs: &Hubs<'_>,
        client: &Client,
        target: &str,
        body: Option<Value>,
    ) -> Result<String> {
        let request = match body {
            Some(body) => client.build_authenticated_request(Method::POST, target).body(body.to_string()),
            None => client.build_authenticated_request(Method::GET, target),
        };

        hubs.runtime.block_on(async {
            let response = request.send().await?;
            let status = response.status();
            let text = response.text().await?;

            let is_for_one_object = self.output == Output::Notes;
            let is_hidden = (status == StatusCode::NOT_FOUND && is_for_one_object)
                || (status == StatusCode::FORBIDDEN && self.account == Account::Auditor);
            ensure!(is_hidden || status.is_success(), "{self:?}: {target}: {status} {text}");
            Ok(if is_hidden { "{}".to_owned() } else { text })
        })
    }
}

fn list_markers(model: &Model, wanted: Content) -> impl Iterator<Item = Marker> {
    let markers = model.objects.values().flat_map(|state| state.markers());
    markers.filter(move |(_, content)| *content == wanted).map(|(marker, _)| marker)
}
