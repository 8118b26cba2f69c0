//! The frame of the page.

use askama::Template;
use cresset_gateway::accounts::Account;
use cresset_messages::Locale;
use cresset_protocol::object::marking::Tlp;

use super::card::Card;
use crate::service::ConcernService;

#[derive(Template)]
#[template(path = "page.html")]
pub(crate) struct OwnPage {
    pub(super) locale: Locale,
    title: String,
    hub: String,
    pub(super) assets: Vec<String>,
    /// Whether this is the first page of the overview, to which all others link.
    pub(super) is_start: bool,
    /// Whether it shows one entry in full.
    pub(super) is_entry: bool,
    /// Why there is little or nothing to show.
    pub(super) remark: Option<String>,
    pub(super) sections: Vec<Section>,
    /// The recently listed vulnerabilities of each product, and the others, which are folded.
    pub(super) exploited: Vec<String>,
    pub(super) older_exploited: Vec<String>,
    pub(super) older_exploited_heading: String,
}

pub(super) struct Section {
    pub(super) heading: String,
    pub(super) cards: Vec<Card>,
    /// The query string of its next page.
    pub(super) older: Option<String>,
}

impl OwnPage {
    /// A page without content.
    pub(super) fn new(concerns: &ConcernService, account: &Account) -> Self {
        let locale = concerns.locale_of(account);
        let title = locale.message("page-title").with("organisation", &account.organisation.name).to_string();
        Self {
            locale,
            title,
            hub: concerns.hub.name(),
            assets: Vec::new(),
            is_start: false,
            is_entry: false,
            remark: None,
            sections: Vec::new(),
            exploited: Vec::new(),
            older_exploited: Vec::new(),
            older_exploited_heading: String::new(),
        }
    }

    /// Adds a section under the message `heading`, unless it is empty.
    pub(super) fn add_section(&mut self, heading: &str, cards: Vec<Card>, older: Option<String>) {
        if !cards.is_empty() {
            self.sections.push(Section { heading: self.locale.text(heading), cards, older });
        }
    }

    /// At least TLP:GREEN, because the page names the organisation's assets, which are not public.
    fn strictest_label(&self) -> &'static str {
        self.sections.iter().flat_map(|section| &section.cards).map(|card| card.tlp).fold(Tlp::Green, Tlp::max).label()
    }
}
