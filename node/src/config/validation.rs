//! The checks of a configuration that parsing alone cannot make.

use std::collections::BTreeSet;
use std::path::Path;

use cresset_analysis::{exploited, reference};
use cresset_feeds::ListSourceConfig;

use super::Config;
use super::error::ConfigError;

impl Config {
    /// Checks what parsing alone cannot. `path` names the file in errors.
    pub(super) fn validate(&self, path: &Path) -> Result<(), ConfigError> {
        cresset_notify::validate(&self.notify)?;
        self.check_unique_names(path)?;
        exploited::check_sources(&self.exploited).map_err(ConfigError::Exploited)?;
        reference::check_sources(&self.reference).map_err(ConfigError::Reference)?;
        ListSourceConfig::check_all(&self.list).map_err(ConfigError::List)?;
        cresset_siem::validate_names_and_indexes(&self.siem)
            .map_err(|(name, source)| ConfigError::Siem { name, source })?;
        cresset_transfer::validate_import_configs(
            &self.transfer_in,
            self.transfer_out.iter().map(|out| &out.directory),
        )?;

        if let Some(former) = &self.hub.former_keys
            && former.overlaps(&self.hub.keys)
        {
            return Err(ConfigError::SameKeys { path: path.to_owned() });
        }
        Ok(())
    }

    /// Refuses two connectors of one kind with the same name. MISP servers and feeds count as one kind.
    fn check_unique_names(&self, path: &Path) -> Result<(), ConfigError> {
        if let Some(name) = self.find_duplicate_misp_connector() {
            return Err(ConfigError::SameName { path: path.to_owned(), name });
        }
        if let Some(name) = find_repeated_name(self.csaf.iter().map(|source| &source.name)) {
            return Err(ConfigError::SameName { path: path.to_owned(), name });
        }
        if let Some(name) = find_repeated_name(self.taxii.iter().map(|source| &source.name)) {
            return Err(ConfigError::SameTaxiiName { path: path.to_owned(), name });
        }
        Ok(())
    }

    /// Returns the name of the first MISP server or feed that has the name or the id of an earlier one.
    fn find_duplicate_misp_connector(&self) -> Option<String> {
        let servers = self.misp.iter().map(|server| (&server.name, &server.id));
        let feeds = self.feed.iter().map(|feed| (&feed.name, &feed.id));

        let mut names = BTreeSet::new();
        let mut ids = BTreeSet::new();
        for (name, id) in servers.chain(feeds) {
            // Connectors with the same id would share their sync state, and confuse each other's events.
            let id = id.as_ref().unwrap_or(name);
            if !names.insert(name) || !ids.insert(id) {
                return Some(name.clone());
            }
        }
        None
    }

    /// Checks that the console and the API identify users in the same way.
    pub(crate) fn check_same_oidc_provider(&self) -> Result<(), cresset_console::OpenError> {
        if let (Some(console), Some(api)) = (&self.console.oidc, &self.national.oidc)
            && (&console.issuer, &console.claim) != (&api.issuer, &api.claim)
        {
            return Err(cresset_console::OpenError::TwoProviders);
        }
        Ok(())
    }

    pub(crate) fn validate_siem_configs(&self) -> Result<(), ConfigError> {
        self.siem.iter().try_for_each(|siem| {
            cresset_siem::validate_config(siem).map_err(|source| ConfigError::Siem { name: siem.name.clone(), source })
        })
    }
}

/// Returns the first name that occurs a second time.
fn find_repeated_name<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<String> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name)).cloned()
}
