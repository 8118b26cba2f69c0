//! `cresset hub config`: checks the configuration, and lists the feeds that it can name.

use std::path::Path;

use clap::Subcommand;
use cresset_api::output::format_byte_size;
use cresset_api::{ExitCode, Output, Table};
use cresset_gateway::outbound::{EgressSettings, OutboundClient, read_secret, redact_url};
use cresset_hub::config::BackendKind;
use cresset_interop::KnownFeeds;
use cresset_network::Routing;
use cresset_policy::detectors::Detectors;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_token::KeyStoreConfig;
use serde::Serialize;

use crate::cli::error::NodeCommandResult;
use crate::cli::run::preflight;
use crate::config::{Config, ConfigError, DEFAULT_PATH};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate the configuration and print the effective settings.
    Check,
    /// List the known feeds, with their addresses and terms of use.
    Feeds,
}

#[derive(Debug, Serialize)]
struct ConfigCheckReport {
    config: String,
    settings: Vec<(&'static str, String)>,
    /// Problems that do not fail the check, such as unusable connectors or data that a failover would lose.
    warnings: Vec<String>,
}

/// Runs `cresset hub config check`, with which an operator tests the configuration at `path` before starting the hub.
/// Returns the first error found. Otherwise prints the effective settings, including defaults, and warns of those
/// that are valid but risky or unusable.
pub(crate) fn validate_and_print_config(path: &Path, output: Output) -> NodeCommandResult {
    // Load the file and the files that it names. Any error here fails the check.
    let config = Config::load(path)?;
    let detectors = config.load_detectors()?;
    cresset_notify::check_key_and_certificate_files(&config.notify).map_err(ConfigError::from)?;
    config.validate_siem_configs()?;
    let routing = config.hub.network.build_routing().map_err(ConfigError::from)?;

    // Collect the settings to print, validating the storage and data lake sections on the way.
    let mut settings = list_settings(&config, &detectors, &routing);
    let databases = crate::storage::check_and_describe_databases(&config.hub)?;
    let backend = if databases.is_empty() { "embedded" } else { "postgres" };
    settings.push(("storage.backend", backend.to_owned()));
    settings.extend(["storage.database", "storage.key_database"].into_iter().zip(databases));

    cresset_lake::check_config(&config.lake).map_err(ConfigError::from)?;

    settings.extend(config.lake.iter().map(|lake| ("lake", format!("{}: {}", lake.name, lake.location()))));
    settings.extend(config.siem.iter().map(|siem| ("siem", format!("{}: {}", siem.name, siem.describe_destination()))));
    if let Some(matching) = &config.matching {
        settings.push(("matching", format!("answers up to {} values a day for each hub", matching.per_day)));
    }
    settings.extend(config.timestamps.iter().map(|authority| ("timestamps", redact_url(&authority.url))));

    // Collect the warnings. The two `list_and_check` calls also add their sections to `settings`.
    let mut warnings = list_subject_claim_warnings(&config);
    warnings.extend(build_assistant_audience_warning(&config));
    warnings.extend(list_and_check_sources(&config, &mut settings));
    warnings.extend(list_and_check_transfers(&config, &mut settings)?);
    warnings.extend(build_local_attachments_warning(
        config.hub.storage.backend,
        &config.attachments_dir(),
        &config.hub.data_dir,
    ));

    // Check what a start needs on this machine. This comes last, so that a file that is not installed yet
    // hides no invalid setting.
    preflight::validate_startup_files(&config)?;

    let report = ConfigCheckReport { config: path.display().to_string(), settings, warnings };
    output.print(&report, format_report);
    Ok(ExitCode::Ok)
}

fn format_report(report: &ConfigCheckReport) -> String {
    let mut table = Table::new(2);
    for (key, value) in &report.settings {
        table.add_row([*key, value.as_str()]);
    }
    for warning in &report.warnings {
        table.add_row(["warning", warning]);
    }
    format!("{} is valid. Effective settings:\n{}", report.config, table.render())
}

/// Warns if a hub on PostgreSQL keeps attachments in its local data directory, which a standby on another machine cannot read.
fn build_local_attachments_warning(backend: BackendKind, attachments: &Path, data_dir: &Path) -> Option<String> {
    (backend == BackendKind::Postgres && attachments.starts_with(data_dir)).then(|| {
        format!(
            "attachments are in {}, so a standby on another machine would lack their content; set `[attachments] directory` to a \
             directory that all hub machines share",
            attachments.display()
        )
    })
}

/// Lists the settings that every hub has, as `(key, value)` in the order in which `cresset hub config check` prints
/// them. The values are the effective ones, with defaults filled in and absent ones spelt out as "none" or
/// "nowhere". `detectors` and `routing` were loaded from the same configuration.
fn list_settings(config: &Config, detectors: &Detectors, routing: &Routing) -> Vec<(&'static str, String)> {
    let listen: Vec<String> = config.hub.network.listen.iter().map(ToString::to_string).collect();
    let listen = if listen.is_empty() { "nowhere: outgoing connections only".to_owned() } else { listen.join(", ") };

    vec![
        ("data_dir", config.hub.data_dir.display().to_string()),
        ("keys", describe_key_store(&config.hub.keys)),
        ("former_keys", config.hub.former_keys.as_ref().map_or("none".to_owned(), describe_key_store)),
        // Connections to other hubs.
        ("network.listen", listen),
        ("network.networks", config.hub.network.networks.join(", ")),
        ("network.proxy", routing.proxy.as_ref().map_or("none".to_owned(), ToString::to_string)),
        ("network.use_carriers", routing.use_carriers.to_string()),
        ("network.carrier_mib_per_s", (routing.carrier_bytes_per_s.get() >> 20).to_string()),
        // Local administration, and the hub's signed log.
        ("api.socket", config.api.socket.display().to_string()),
        ("metrics.listen", config.metrics.listen.to_string()),
        ("log.sign_wait_s", config.hub.log.sign_wait_s.to_string()),
        ("log.gate_wait_s", config.hub.log.gate_wait_s.to_string()),
        ("log.fence_dir", config.hub.fence_dir().display().to_string()),
        // Services for the country's own tools and people.
        ("national.listen", config.national.listen.map_or_else(|| "nowhere".to_owned(), |address| address.to_string())),
        ("console.listen", config.console.listen.map_or_else(|| "nowhere".to_owned(), |address| address.to_string())),
        ("national.default_pap", join_or_none(&config.national.default_pap.format_entries())),
        ("notify", join_or_none(config.notify.iter().map(|channel| &channel.name))),
        // Disk use.
        ("storage.escrow", config.hub.storage.escrow.to_string()),
        ("storage.relay_retention_days", config.hub.storage.relay_retention_days.to_string()),
        ("storage.relay_bytes", format_byte_size(config.hub.storage.relay_bytes)),
        ("attachments.directory", config.attachments_dir().display().to_string()),
        ("attachments.bytes_max", format_byte_size(config.attachments.bytes_max)),
        // What the hub needs to know to recognise sensitive content.
        ("policy.internal_networks", join_or_none(&config.hub.policy.internal_networks)),
        ("policy.internal_domains", join_or_none(&config.hub.policy.internal_domains)),
        ("policy.networks_file", format!("{} networks known", detectors.networks.len())),
        ("policy.telemetry_sources", join_or_none(&config.hub.policy.telemetry_sources)),
        ("policy.notification_sources", join_or_none(&config.hub.policy.notification_sources)),
    ]
}

/// Warns of identity providers whose users may be able to choose the claim that selects their account.
fn list_subject_claim_warnings(config: &Config) -> Vec<String> {
    /// The provider assigns these. `oid` is Entra ID's, whose `sub` differs for each application.
    const ASSIGNED_CLAIMS: [&str; 2] = ["sub", "oid"];

    let api = config.national.oidc.iter().map(|oidc| ("national", &oidc.claim));
    let console = config.console.oidc.iter().map(|oidc| ("console", &oidc.claim));
    let warning = |(section, claim): (&str, &String)| {
        format!(
            "[{section}.oidc] selects accounts by `{claim}`. A user who can change it at the provider can take over an \
             account, and a token without `email_verified` is accepted. Prefer claim = \"sub\", or \"oid\" for Entra ID"
        )
    };
    api.chain(console).filter(|(_, claim)| !ASSIGNED_CLAIMS.contains(&claim.as_str())).map(warning).collect()
}

/// Warns if an assistant that signs in at the identity provider would get a token for the whole API.
fn build_assistant_audience_warning(config: &Config) -> Option<String> {
    if !config.national.mcp {
        return None;
    }

    let oidc = config.national.oidc.as_ref()?;
    let warning = "[national.oidc] has no `assistant_audience`, so an assistant that signs in as an analyst can use its token \
                   outside /mcp, with all rights of that analyst. See docs/guides/assistants.md";
    oidc.assistant_audience.is_none().then(|| warning.to_owned())
}

/// Checks the external servers from which the hub fetches threat data, for `cresset hub config check`. Adds each one to
/// the printed `settings`, and returns a warning for each that is unusable, for example because its key file cannot
/// be read. Only the local setup is checked: nothing is sent.
fn list_and_check_sources(config: &Config, settings: &mut Vec<(&'static str, String)>) -> Vec<String> {
    let mut report = SourceReport { settings, warnings: Vec::new() };

    // Each kind has its own configuration type. `egress` holds the settings for the outgoing connection.
    for server in &config.misp {
        report.add_and_check_server(
            "misp",
            &server.name,
            &server.url,
            server.egress(),
            Some(server.key_file.as_path()),
        );
    }
    for feed in &config.feed {
        report.add_and_check_server("feed", &feed.name, &feed.url, feed.egress(), feed.key_file.as_deref());
    }
    for source in &config.taxii {
        report.add_and_check_server("taxii", &source.name, &source.url, source.egress(), source.key_file.as_deref());
    }

    // Advisories (CSAF) and lists are plain downloads. Their URL's query could hold a secret, and is not shown.
    for source in &config.csaf {
        let url = strip_query_and_fragment(source.url.as_str());
        report.add_and_check_server("csaf", &source.name, url, source.egress(), source.key_file.as_deref());
    }
    for source in &config.list {
        if source.pap.is_none() {
            report.warnings.push(format!(
                "[[list]] `{}` has no `pap`: unless the list states one, hubs do not block its values by default; add `pap = \"green\"`",
                source.name
            ));
        }
        report.add_and_check_server(
            "list",
            &source.name,
            strip_query_and_fragment(&source.url),
            source.egress(),
            source.key_file.as_deref(),
        );
    }

    // Reference data, such as lists of exploited vulnerabilities.
    report.add_and_check_catalogues(config);
    report.warnings
}

/// Collects a setting for each source, and a warning for each that the hub cannot use.
struct SourceReport<'a> {
    settings: &'a mut Vec<(&'static str, String)>,
    warnings: Vec<String>,
}

impl SourceReport<'_> {
    fn add_and_check_server(
        &mut self,
        kind: &'static str,
        name: &str,
        url: &str,
        egress: EgressSettings,
        key_file: Option<&Path>,
    ) {
        let safe_url = redact_url(url);
        self.settings.push((kind, format!("{name}: {safe_url}")));

        if let Err(error) = OutboundClient::new(url, &egress) {
            let problem = error.problem().one_line().replace(url, &safe_url);
            self.warnings.push(format!("[[{kind}]] `{name}` cannot be used: {problem}"));
        }
        if let Some(file) = key_file
            && let Err(error) = read_secret(file)
        {
            self.warnings.push(format!("[[{kind}]] `{name}` cannot be used: {error}"));
        }
    }

    /// Adds the lists of exploited vulnerabilities and the reference data: first those with a URL, then the files.
    fn add_and_check_catalogues(&mut self, config: &Config) {
        let exploited =
            config.exploited.iter().map(|list| ("exploited", &list.name, &list.url, &list.file, list.egress()));
        let reference =
            config.reference.iter().map(|list| ("reference", &list.name, &list.url, &list.file, list.egress()));

        let mut files = Vec::new();
        for (kind, name, url, file, egress) in exploited.chain(reference) {
            if let Some(url) = url {
                self.add_and_check_server(kind, name, strip_query_and_fragment(url), egress, None);
            }
            if let Some(file) = file {
                files.push((kind, name, file));
            }
        }

        for (kind, name, file) in files {
            self.settings.push((kind, format!("{name}: {}", file.display())));
            if !file.is_file() {
                self.warnings
                    .push(format!("[[{kind}]] `{name}` cannot be used: there is no file `{}`", file.display()));
            }
        }
    }
}

fn strip_query_and_fragment(url: &str) -> &str {
    url.split(['?', '#']).next().unwrap_or_default()
}

/// Adds the transfers to `settings`, each receiver with the fingerprint of its key, and says which directories are missing.
fn list_and_check_transfers(
    config: &Config,
    settings: &mut Vec<(&'static str, String)>,
) -> Result<Vec<String>, ConfigError> {
    cresset_transfer::export::check_config(&config.transfer_out)?;

    let mut warnings = Vec::new();
    let mut add = |section: &'static str, name: &str, directory: &Path, remark: &str| {
        let path = directory.display();
        settings.push((section, format!("{name}: {path}{remark}")));
        if !directory.is_dir() {
            warnings.push(format!("[[{section}]] `{name}` cannot be used: there is no directory `{path}`"));
        }
    };

    for out in &config.transfer_out {
        let key = out.read_key().map(|key| format!(", fingerprint {}", key.fingerprint())).unwrap_or_default();
        add("transfer_out", &out.name, &out.directory, &key);
    }
    for import in &config.transfer_in {
        add("transfer_in", &import.partner, &import.directory, "");
    }
    Ok(warnings)
}

fn describe_key_store(keys: &KeyStoreConfig) -> String {
    match keys {
        KeyStoreConfig::File(file) => format!("files in {}", file.directory.display()),
        KeyStoreConfig::Pkcs11(token) => format!("token with {} through {}", token.token, token.module.display()),
    }
}

fn join_or_none<'a>(list: impl IntoIterator<Item = &'a String>) -> String {
    let list: Vec<&str> = list.into_iter().map(String::as_str).collect();
    if list.is_empty() { "none".to_owned() } else { list.join(", ") }
}

#[derive(Serialize)]
struct KnownFeedList<'f> {
    feeds: Vec<ListedFeed<'f>>,
}

#[derive(Serialize)]
struct ListedFeed<'f> {
    name: &'f str,
    description: Option<&'f str>,
    url: Option<String>,
    every: Option<&'f str>,
    terms: Option<&'f str>,
}

/// Prints the built-in feeds and those in the configuration. It also works before `cresset hub init`.
pub(crate) fn list_known_feeds(path: &Path, output: Output) -> NodeCommandResult {
    let is_unconfigured = path == Path::new(DEFAULT_PATH) && matches!(path.try_exists(), Ok(false));
    // The file is not validated, because the error for a misspelt feed recommends this command.
    let entries = if is_unconfigured { Vec::new() } else { Config::read(path)?.0.known_feed };
    let known = KnownFeeds::with_entries(&entries).map_err(ConfigError::Source)?;

    let feeds = known.entries().iter().map(|feed| ListedFeed {
        name: &feed.name,
        description: feed.description.as_deref(),
        url: feed.url.as_deref().map(redact_url),
        every: feed.every.as_deref(),
        terms: feed.terms.as_deref(),
    });
    output.print(&KnownFeedList { feeds: feeds.collect() }, render_feeds);
    Ok(ExitCode::Ok)
}

fn render_feeds(list: &KnownFeedList<'_>) -> String {
    let mut table = Table::new(0);
    for feed in &list.feeds {
        let source = match &feed.url {
            Some(url) => format!("{url}, every {}", feed.every.unwrap_or("1h")),
            None => "no address; its files are recognised".to_owned(),
        };
        table.add_row([feed.name, feed.description.unwrap_or_default()]);
        table.add_row(["", &source]);
        table.add_row(["", &format!("terms: {}", feed.terms.unwrap_or("not recorded; ask the provider"))]);
    }
    table.render()
        + "\nCheck that a feed's terms let you pass it on. Then add a [[list]] section with its name and a label.\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_shown_without_password_and_query() {
        let mut settings = Vec::new();
        let mut report = SourceReport { settings: &mut settings, warnings: Vec::new() };
        report.add_and_check_server(
            "feed",
            "a",
            "https://user:s3cr3t@feed.example/a?key=s3cr3t",
            EgressSettings::default(),
            None,
        );

        assert!(!report.warnings.concat().contains("s3cr3t"));
        assert_eq!(settings, [("feed", "a: https://...@feed.example/a?...".to_owned())]);
    }

    #[test]
    fn a_hub_on_postgresql_is_told_to_share_its_attachments() {
        let warning =
            |backend, directory| build_local_attachments_warning(backend, Path::new(directory), Path::new("/data"));
        assert!(warning(BackendKind::Postgres, "/data/attachments").unwrap().contains("[attachments] directory"));
        assert_eq!(warning(BackendKind::Postgres, "/shared"), None);
        assert_eq!(warning(BackendKind::Embedded, "/data/attachments"), None);
    }
}
