//! An auditor's rule about what may leave a hub, and whether one exit breaks it.

use std::collections::BTreeSet;
use std::str::FromStr;

use cresset_federation::{BRIDGE_ROLE, PartnerLinkKind};
use cresset_policy::input::Sector;
use cresset_policy::sharing::{Destination, Limit, NOTICES, group_alias};
use cresset_protocol::ids::HubId;
use cresset_protocol::object::marking::Tlp;

use crate::exits::{Exit, ExitContent, Recipient};
use crate::formatting::{format_list, sanitise_for_terminal};

cresset_protocol::states! {
    /// The answer about a rule. The worst one about any exit counts.
    #[derive(PartialOrd, Ord)]
    pub enum RuleAnswer {
        Holds = "HOLDS",
        Unknown = "UNKNOWN",
        Broken = "BROKEN",
    }
}

impl RuleAnswer {
    /// The exit code of `cresset-audit check`.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Holds => 0,
            Self::Unknown => 12,
            Self::Broken => 14,
        }
    }

    const fn broken_if(is_breach: bool) -> Self {
        if is_breach { Self::Broken } else { Self::Holds }
    }
}

/// A rule such as `from=AT tlp=amber only-to=LU,DE`, or a limit of a hub's `sharing.toml`.
#[derive(Clone, Debug, Default)]
pub struct SharingRule {
    /// The hubs that it is about. Empty for all.
    pub from: Vec<String>,
    /// The hubs that an auditor's `only-to` leaves open. It opens no other exit.
    pub(crate) open_hubs: Vec<String>,
    /// The id of an auditor's rule is its text.
    pub(crate) limit: Limit,
    /// A hub's limits bind only its own objects, and not what it carries into its own isolated network.
    is_hubs_limit: bool,
}

impl FromStr for SharingRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rule = Self::default();
        rule.limit.id = text.to_owned();

        let mut keys = BTreeSet::new();
        for word in text.split_whitespace() {
            let (key, value) = word.split_once('=').unzip();
            if !keys.insert(key.unwrap_or(word)) {
                return Err(format!("`{word}` repeats a key: separate its values with commas"));
            }

            let values = || value.into_iter().flat_map(|list| list.split_terminator(',')).map(str::to_owned);
            match (key, value) {
                (Some("only-to"), _) => {
                    rule.open_hubs = values().collect();
                    rule.limit.only_to = Some(Vec::new());
                }
                (Some(_), Some("")) => return Err(format!("`{word}` has no value: add one, or leave the key out")),
                (Some("from"), _) => rule.from = values().collect(),
                (Some("tlp"), Some(label)) => rule.limit.at_least = Some(parse_tlp(label)?),
                (Some("sector"), _) => rule.limit.sector = values().map(parse_sector).collect::<Result<_, _>>()?,
                _ if word == "second-person" => rule.limit.second_person = true,
                _ => return Err(format!("unknown word `{word}`: use from=, tlp=, sector=, only-to= or second-person")),
            }
        }

        if rule.limit.only_to.is_none() && !rule.limit.second_person {
            return Err("the rule forbids nothing: add only-to=HUBS or second-person".to_owned());
        }
        Ok(rule)
    }
}

pub(crate) fn parse_tlp(text: &str) -> Result<Tlp, &'static str> {
    Tlp::from_user_input(text).ok_or("expected clear, green, amber, amber+strict or red")
}

fn parse_sector(name: String) -> Result<Sector, String> {
    Sector::from_name(&name)
        .ok_or_else(|| format!("unknown sector `{name}`: use a name of sharing.toml, such as energy"))
}

impl SharingRule {
    /// The rule that a limit of this hub's `sharing.toml` states.
    pub fn from_limit(hub: &str, limit: Limit) -> Self {
        Self { from: vec![hub.to_owned()], open_hubs: Vec::new(), limit, is_hubs_limit: true }
    }

    /// Says what breaks the rule, such as `TLP:AMBER or stricter for a recipient other than LU and DE`.
    pub(crate) fn describe_breach(&self) -> String {
        let Limit { at_least, sector, source, only_to, second_person, .. } = &self.limit;
        let mut words = match at_least {
            Some(Tlp::Red) => Tlp::Red.to_string(),
            Some(least) => format!("{least} or stricter"),
            None => "content".to_owned(),
        };
        if !sector.is_empty() {
            words += &format!(" about {}", Vec::from_iter(sector.iter().map(|sector| sector.name())).join(" or "));
        }
        if !source.is_empty() {
            words += &format!(" from {}", source.join(" or "));
        }

        let mut breaches = Vec::new();
        if let Some(exits) = only_to {
            let open = format_list(exits.iter().map(Destination::to_string).chain(self.open_hubs.iter().cloned()));
            let others = if open.is_empty() { String::new() } else { format!(" other than {open}") };
            breaches.push(format!("for a recipient{others}"));
        }
        if *second_person {
            breaches.push("without a second person's approval".to_owned());
        }
        sanitise_for_terminal(&format!("{words} {}", breaches.join(", or ")))
    }

    /// Judges one exit. `open_hubs` are the ids of [`Self::open_hubs`].
    pub(crate) fn judge_exit(&self, exit: &Exit<'_>, open_hubs: &[HubId]) -> RuleAnswer {
        let is_air_gap = matches!(exit.to, Recipient::Partner(export) if export.link == PartnerLinkKind::AirGap);
        if self.is_hubs_limit && (is_air_gap || exit.owner != exit.from) {
            return RuleAnswer::Holds;
        }

        // Without its RELEASE, only a rule that is about everything can be shown to be broken.
        let recipient = self.judge_recipient(exit, open_hubs);
        let Some(content) = &exit.content else {
            let Limit { at_least, sector, source, second_person, .. } = &self.limit;
            let is_about_everything = at_least.is_none() && sector.is_empty() && source.is_empty();
            let recipient = if is_about_everything { recipient } else { recipient.min(RuleAnswer::Unknown) };
            return if *second_person { recipient.max(RuleAnswer::Unknown) } else { recipient };
        };

        let approval = RuleAnswer::broken_if(self.limit.second_person && !content.release.has_second_person());
        self.judge_content(content).min(recipient.max(approval))
    }

    /// `Broken` if the rule is certainly about this content, and `Holds` if it is certainly not.
    fn judge_content(&self, content: &ExitContent<'_>) -> RuleAnswer {
        let inputs = &content.release.inputs;
        let least = self.limit.at_least.unwrap_or(Tlp::Clear);
        let is_in_sector = self.limit.sector.is_empty() || self.limit.sector.iter().any(|s| inputs.sectors.contains(s));
        let is_from_source = match &inputs.source {
            // A "superseded" notice has no content, and only takes an object back.
            Some(source) if source == NOTICES => Some(false),
            _ if self.limit.source.is_empty() => Some(true),
            source => source.as_ref().map(|source| self.limit.source.contains(source)),
        };

        let is_in_other_sector = !is_in_sector && !inputs.may_lack_sectors;
        if content.labels.strictest() < Some(least) || is_in_other_sector || is_from_source == Some(false) {
            RuleAnswer::Holds
        } else if content.tlp < least || !is_in_sector || is_from_source.is_none() {
            RuleAnswer::Unknown
        } else {
            RuleAnswer::Broken
        }
    }

    /// `Broken` if the rule closes this way out.
    fn judge_recipient(&self, exit: &Exit<'_>, open_hubs: &[HubId]) -> RuleAnswer {
        let limit = &self.limit;
        let Some(destinations) = &limit.only_to else { return RuleAnswer::Holds };
        let hub = match exit.to {
            Recipient::Hub(hub) if open_hubs.contains(&hub) => return RuleAnswer::Holds,
            Recipient::Hub(hub) => hub,
            Recipient::Partner(_) => return RuleAnswer::broken_if(!limit.allows(&Destination::Bridges)),
            Recipient::Channel(_) => {
                let is_open = limit.allows(&Destination::Notify) && limit.allows(&Destination::Constituents);
                return RuleAnswer::broken_if(!is_open);
            }
        };

        let recipients = exit.content.map_or(&[][..], |content| &content.release.recipients);
        let Some(recipient) = recipients.iter().find(|recipient| recipient.hub == hub) else {
            return RuleAnswer::Broken;
        };
        if recipient.roles.contains(BRIDGE_ROLE) {
            return RuleAnswer::broken_if(!limit.allows(&Destination::Bridges));
        }

        let judge_destination = |destination: &Destination| match destination {
            Destination::Country(country) => RuleAnswer::broken_if(*country != recipient.country),
            Destination::Group(name) => {
                // A decision table shows a group's members only if a limit of its time named the group.
                let group = group_alias(name);
                let is_recorded = recipients.iter().any(|other| other.groups.contains(&group));
                if is_recorded {
                    RuleAnswer::broken_if(!recipient.groups.contains(&group))
                } else {
                    RuleAnswer::Unknown
                }
            }
            _ => RuleAnswer::Broken,
        };
        destinations.iter().map(judge_destination).min().unwrap_or(RuleAnswer::Broken)
    }
}
