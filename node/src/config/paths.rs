//! Relative paths in the configuration.

use std::path::{Path, PathBuf};

use cresset_token::{KeyStoreConfig, PinSource};

use super::Config;
use super::error::ConfigError;

impl Config {
    /// Makes relative paths relative to `directory`, which holds the configuration file.
    ///
    /// Earlier releases used the working directory. If more of the files exist there, this fails, so that an upgrade
    /// cannot start the hub on empty directories.
    pub(super) fn resolve_paths(&mut self, directory: &Path, working_directory: &Path) -> Result<(), ConfigError> {
        // Look for the roster directory, because a `data_dir` such as "." would exist under either base.
        let roster = self.hub.data_dir.join("roster");
        let mut paths = collect_paths_mut(self);
        paths.retain(|path| path.is_relative());

        let expected: Vec<&PathBuf> = paths.iter().map(|path| &**path).chain([&roster]).collect();
        let count_existing = |base: &Path| expected.iter().filter(|path| base.join(path).exists()).count();
        if count_existing(working_directory) > count_existing(directory) {
            return Err(ConfigError::PathsInWorkingDirectory { directory: working_directory.to_owned() });
        }

        for path in paths {
            *path = directory.join(&*path);
        }
        self.hub.configured_paths = collect_paths_mut(self).into_iter().map(|path| path.clone()).collect();

        for keys in std::iter::once(&mut self.hub.keys).chain(&mut self.hub.former_keys) {
            resolve_profile_path(keys, directory);
        }
        Ok(())
    }
}

/// Resolves a token's profile against `base` if it is an existing file. Without a slash, it is a name.
fn resolve_profile_path(keys: &mut KeyStoreConfig, base: &Path) {
    let KeyStoreConfig::Pkcs11(token) = keys else { return };
    let Some(profile) = &mut token.profile else { return };

    let file = base.join(&*profile);
    if profile.contains('/') && file.exists() {
        *profile = file.to_string_lossy().into_owned();
    }
}

/// Adds the paths in a key store's configuration to `paths`.
fn collect_key_store_paths<'c>(keys: &'c mut KeyStoreConfig, paths: &mut Vec<&'c mut PathBuf>) {
    match keys {
        KeyStoreConfig::File(files) => paths.push(&mut files.directory),
        KeyStoreConfig::Pkcs11(token) => {
            paths.extend(&mut token.software_keys);
            if let PinSource::File(pin) = &mut token.pin {
                paths.push(&mut pin.path);
            }
        }
    }
}

/// Returns mutable references to the paths of files and directories in all sections of the configuration, so that
/// the caller can resolve the relative ones in a single loop. A new setting that holds a path must be added here.
fn collect_paths_mut(config: &mut Config) -> Vec<&mut PathBuf> {
    let hub = &mut config.hub;
    let national = &mut config.national;
    let mut paths = vec![&mut hub.data_dir, &mut config.api.socket];

    // The current and the former key store.
    for keys in std::iter::once(&mut hub.keys).chain(&mut hub.former_keys) {
        collect_key_store_paths(keys, &mut paths);
    }

    // Settings that may be absent. Those that are set are added at the end.
    let mut optional = vec![&mut hub.log.fence_dir, &mut hub.publish.warninglists, &mut hub.policy.networks_file];
    optional.extend([&mut national.certificate, &mut national.key, &mut national.client_ca, &mut national.taxonomies]);
    optional.push(&mut national.languages);
    optional.push(&mut hub.network.proxy_credentials_file);
    optional.extend(config.console.paths_mut());
    optional.push(&mut config.attachments.directory);
    let databases = hub.storage.database.iter_mut().chain(&mut hub.storage.key_database);
    optional.extend(databases.flat_map(|database| [&mut database.password_file, &mut database.ca_file]));
    optional.extend(national.oidc.iter_mut().flat_map(|oidc| [&mut oidc.keys, &mut oidc.ca]));

    // Connections to external systems, and exports. Each kind of section may be absent, and most may be repeated.
    paths.extend(config.misp.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.feed.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.taxii.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.csaf.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.list.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.reference.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.exploited.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.siem.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.lake.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.transfer_out.iter_mut().flat_map(|section| section.paths_mut()));
    paths.extend(config.transfer_in.iter_mut().map(|section| &mut section.directory));
    paths.extend(config.notify.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.timestamps.iter_mut().flat_map(|section| section.paths()));
    paths.extend(config.audit_export.iter_mut().map(|section| &mut section.directory));

    paths.extend(optional.into_iter().flatten());
    paths
}
