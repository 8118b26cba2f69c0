//! Selects which sites that other hubs have declared benign stay out of block lists: those of active hubs, unless refused here.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::benign::RefusedSites;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use super::BenignValueService;
use super::declaration::{self, SiteDeclaration, SiteDeclarations};
use super::entry::{BenignEntry, BenignEntryKind, BenignEntryOptions, parse_value};
use crate::error::ServiceError;
use crate::membership::MembershipSnapshot;

/// The sites that one hub has declared, and their status at this hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HubSites {
    pub country: String,
    /// The hub's domain.
    pub hub: String,
    /// Whether its declaration applies.
    pub status: DeclarationStatus,
    /// The UUID of its declaration, if it has one.
    pub object: Option<String>,
    /// When the declaration was stored here, in POSIX seconds.
    pub stored: Option<u64>,
    /// The declared sites that this hub keeps out of block lists.
    pub guarded: Vec<String>,
    /// The valid declared sites that this hub does not protect.
    pub not_guarded: Vec<String>,
    /// How many of its values break a rule or a limit.
    pub invalid: usize,
    /// What this hub's operators have refused.
    pub refusals: Vec<SiteRefusal>,
}

/// Whether a hub's declaration applies here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeclarationStatus {
    /// It applies, except for sites that are refused by name.
    Accepted,
    /// An operator has refused all sites of the hub.
    Refused,
    /// The hub is suspended, blocked or no longer a member.
    HubInactive,
}

impl DeclarationStatus {
    /// A human-readable name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Refused => "refused",
            Self::HubInactive => "hub not active",
        }
    }
}

/// An operator's decision not to protect declared sites. It also applies to later declarations.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SiteRefusal {
    /// `None` for all sites of the hub.
    pub site: Option<String>,
    /// The operator.
    pub by: String,
    /// When, in POSIX seconds.
    pub at: u64,
    /// The operator's reason.
    pub reason: String,
}

/// Reads a domain, address or network. A domain may be given as the URL of its home page.
pub(crate) fn parse_site(text: &str) -> Result<Observable, ServiceError> {
    let bare = text.split_once("://").map_or(text, |(_, rest)| rest);
    match parse_value(bare.trim().trim_end_matches('/'))? {
        site @ (Observable::Domain(_) | Observable::Address(_) | Observable::Network(_)) => Ok(site),
        _ => Err(ServiceError::usage_error(format!("`{}` is not a domain, address or network", text.escape_debug()))),
    }
}

impl BenignValueService {
    /// The hubs that have a declaration or a refusal, by country.
    pub fn list_declared_sites(&self) -> Vec<HubSites> {
        let declarations = self.declarations.read().clone();
        let stored = self.stored.read().clone();
        self.compute_declared_site_statuses(&self.log.membership.snapshot(), &declarations, &stored.entries)
    }

    /// Refuses some sites of a hub, or all if `sites` is empty. It blocks.
    pub fn refuse_sites(
        &self,
        hub: &HubId,
        sites: &[String],
        options: &BenignEntryOptions,
    ) -> Result<(), ServiceError> {
        let entry = |key| options.build_entry(BenignEntryKind::Refused, key, self.log.now().0);
        let entries =
            build_refusal_keys(hub, sites)?.into_iter().map(entry).collect::<Result<Vec<BenignEntry>, _>>()?;
        self.update_and_save_entries(None, |stored| stored.upsert_entries(&entries))
    }

    /// Removes what [`Self::refuse_sites`] added for the same arguments. It blocks.
    pub fn remove_site_refusals(&self, hub: &HubId, sites: &[String]) -> Result<(), ServiceError> {
        let mut keys = build_refusal_keys(hub, sites)?;
        self.update_and_save_entries(None, |stored| {
            stored.entries.retain(|entry| entry.kind != BenignEntryKind::Refused || !keys.remove(&entry.value));
            let Some(missing) = keys.first() else { return Ok(()) };
            let what = missing.split_once(' ').map_or("the whole hub", |(_, site)| site);
            Err(ServiceError::not_found_with_message(format!("no operator has refused {what}"))
                .with_hint("`cresset blocklist sites list` shows the refusals; name the sites as it does"))
        })
    }

    /// Reloads the declarations if one was added or removed. Blocks.
    pub(crate) fn reload_declarations(&self) -> Result<(), StoreError> {
        let _changing = self.change_lock.lock();
        let known = self.declarations.read().clone();
        if let Some(changed) = declaration::read_if_changed(&self.catalog, &self.log.membership.snapshot(), &known)? {
            *self.declarations.write() = Arc::new(changed);
        }
        Ok(())
    }

    pub(crate) fn own_declaration(&self) -> Option<Arc<SiteDeclaration>> {
        self.declarations.read().get(&self.log.me).cloned()
    }

    /// Computes the status of all declared sites. The guard and the operators' listing both use it, so they cannot differ.
    pub(super) fn compute_declared_site_statuses(
        &self,
        membership: &MembershipSnapshot,
        declarations: &SiteDeclarations,
        entries: &[BenignEntry],
    ) -> Vec<HubSites> {
        let mut hubs = Vec::new();
        for hub in membership.roster.hubs() {
            let declaration = declarations.get(&hub.id).map(Arc::as_ref);
            let refusals = collect_refusals(&hub.id, entries);
            if declaration.is_some() || !refusals.is_empty() {
                let is_active = hub.id == self.log.me || membership.may_receive(&hub.id);
                hubs.push(HubSites::new(hub, is_active, declaration, refusals));
            }
        }
        hubs.sort_by(|a, b| (&a.country, &a.hub).cmp(&(&b.country, &b.hub)));
        hubs
    }
}

impl HubSites {
    /// Works out what becomes of the sites that another hub has declared harmless and asked us never to block. They
    /// are sorted into `guarded`, which we keep out of block lists, and `not_guarded`. A site is guarded only while
    /// that hub is active, and unless one of our operators' `refusals` covers it.
    fn new(hub: &HubEntry, is_active: bool, declaration: Option<&SiteDeclaration>, refusals: Vec<SiteRefusal>) -> Self {
        // A refusal that names no site covers the whole hub.
        let status = if refusals.iter().any(|refusal| refusal.site.is_none()) {
            DeclarationStatus::Refused
        } else if is_active {
            DeclarationStatus::Accepted
        } else {
            DeclarationStatus::HubInactive
        };

        let sites = declaration.map(|declaration| declaration.sites.as_slice()).unwrap_or_default();

        // Split the declared sites into those that stay out of block lists, and the others.
        let refused =
            RefusedSites::new(refusals.iter().filter_map(|refusal| refusal.site.as_deref()).map(Observable::read));

        let mut guarded = Vec::new();
        let mut not_guarded = Vec::new();
        for site in sites {
            if status == DeclarationStatus::Accepted && !refused.overlaps(site) {
                guarded.push(site.to_string());
            } else {
                not_guarded.push(site.to_string());
            }
        }

        Self {
            country: hub.country.to_string(),
            hub: hub.domain.clone(),
            status,
            object: declaration.map(|declaration| declaration.record.object.uuid.hyphenated()),
            stored: declaration.map(|declaration| declaration.record.stored.0),
            guarded,
            not_guarded,
            invalid: declaration.map_or(0, |declaration| declaration.invalid),
            refusals,
        }
    }
}

/// The values of entries of the kind [`BenignEntryKind::Refused`].
fn build_refusal_keys(hub: &HubId, sites: &[String]) -> Result<BTreeSet<String>, ServiceError> {
    if sites.is_empty() {
        return Ok([format!("hub/{hub}")].into());
    }
    sites.iter().map(|site| Ok(format!("hub/{hub} {}", parse_site(site)?))).collect()
}

fn collect_refusals(hub: &HubId, entries: &[BenignEntry]) -> Vec<SiteRefusal> {
    let prefix = format!("hub/{hub}");
    let refusal = |entry: &BenignEntry| {
        let site = entry.value.strip_prefix(&prefix)?.strip_prefix(' ').map(str::to_owned);
        Some(SiteRefusal { site, by: entry.by.clone(), at: entry.added, reason: entry.reason.clone() })
    };
    entries.iter().filter(|entry| entry.kind == BenignEntryKind::Refused).filter_map(refusal).collect()
}
