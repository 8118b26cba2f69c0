//! The example configuration, and what a configuration is refused for.

use cresset_hub::config::QualityRequirements;

use super::*;

#[test]
fn the_example_that_init_writes_parses_to_the_defaults() {
    let config = Config::parse(EXAMPLE).unwrap();
    assert_eq!(config.hub.network.listen, HubNetworkConfig::default().listen);
    assert_eq!(config.api.socket, ControlApiConfig::default().socket);
    assert_eq!(config.metrics.listen, MetricsConfig::default().listen);
    assert_eq!((config.hub.log.sign_wait_s, config.hub.log.gate_wait_s), (15, 20));
    assert_eq!(config.hub.storage.relay_retention_days, StorageConfig::default().relay_retention_days);
    assert_eq!(config.hub.storage.relay_bytes, StorageConfig::default().relay_bytes);
}

#[test]
fn the_example_says_what_the_defaults_are() {
    let uncommented = [
        ("# relay_", "relay_"),
        ("# networks = [\"internet", "networks = [\"internet"),
        ("# hold", "hold"),
        ("# gate =", "gate ="),
        ("# needs =", "needs ="),
        ("# labels =", "labels ="),
        ("# due ", "due "),
        ("# units_max", "units_max"),
    ];
    let text = uncommented.iter().fold(EXAMPLE.to_owned(), |text, (from, to)| text.replace(from, to));
    let config = Config::parse(&text).unwrap();
    assert_eq!(config.hub.network.networks, HubNetworkConfig::default().networks);
    assert_eq!((config.hub.storage.relay_retention_days, config.hub.storage.relay_bytes), (7, 10 << 30));
    assert_eq!((config.hub.publish.hold, config.hub.review.due, config.hub.review.units_max), (0, 86_400, 1_100_000));
    assert_eq!((config.hub.publish.hold_listed, config.hub.publish.quality), (0, QualityRequirements::default()));
}

#[test]
fn the_example_names_servers_and_feeds_as_they_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cresset.toml");
    let (before, links) = EXAMPLE.split_once("# [[misp]]").unwrap();
    let lines = links.lines().filter_map(|line| line.strip_prefix("# "));
    let lines: Vec<&str> = lines.filter(|line| line.starts_with('[') || line.contains(" = ")).collect();
    let text = format!("{before}\n[[misp]]\n{}", lines.join("\n"));
    std::fs::write(&path, &text).unwrap();
    let config = Config::load(&path).unwrap();
    let server = &config.misp[0];
    let feed = &config.feed[0];
    assert_eq!((server.every, server.networks.0.len(), server.pull, feed.every), (300, 1, true, 3_600));
    assert_eq!((config.taxii[0].every, config.taxii[0].label.map(|tlp| tlp.label())), (900, Some("TLP:GREEN")));
    std::fs::write(&path, text.replace("open-feed", "national")).unwrap();
    assert!(matches!(Config::load(&path), Err(ConfigError::SameName { name, .. }) if name == "national"));
}

/// Uses the `[policy]` settings from the example configuration.
#[test]
fn detectors_know_what_the_configuration_names() {
    let folder = tempfile::tempdir().unwrap();
    let table = folder.path().join("networks.csv");
    let with = |policy: &str| Config::parse(&EXAMPLE.replace("[policy]", &format!("[policy]\n{policy}"))).unwrap();
    let config = with(&format!(
        "internal_networks = [\"193.0.2.0/24\"]\ninternal_domains = [\"ministry.example\"]\nnetworks_file = {table:?}\n\
         telemetry_sources = [\"sensor\"]\nnotification_sources = [\"desk\"]"
    ));
    assert!(matches!(config.load_detectors(), Err(ConfigError::Read { .. })));
    std::fs::write(&table, "192.0.2.0/24,AS64500,AT\n").unwrap();
    let detectors = config.load_detectors().unwrap();
    assert_eq!((detectors.networks.len(), detectors.sources.telemetry.len()), (1, 1));
    assert!(detectors.sources.notifications.contains("desk"));
    std::fs::write(&table, "192.0.2.0/24\n").unwrap();
    assert!(matches!(config.load_detectors(), Err(ConfigError::Networks { .. })));
    assert!(with("internal_networks = [\"intranet\"]").load_detectors().is_err());
}

#[test]
fn a_hub_moves_to_another_token_only() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cresset.toml");
    let load = |former: &str| {
        std::fs::write(&path, format!("{EXAMPLE}\n[former_keys]\nkind = \"file\"\ndirectory = \"{former}\"\n"))
            .unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let keys = "[keys]\nkind = \"file\"\ndirectory = \"/keys\"\n";
        let (before, rest) = text.split_once("[keys]").unwrap();
        std::fs::write(&path, format!("{before}{keys}[network]{}", rest.split_once("[network]").unwrap().1)).unwrap();
        Config::load(&path)
    };
    assert!(load("/former").unwrap().hub.former_keys.is_some());
    assert!(matches!(load("/keys"), Err(ConfigError::SameKeys { .. })));
}

#[test]
fn an_identity_provider_is_named_as_the_example_says() {
    let (before, section) = EXAMPLE.split_once("# [national.oidc]").unwrap();
    let section = section.split("\n\n").next().unwrap().replace("\n# ", "\n");
    let config = Config::parse(&format!("{before}[national.oidc]{section}")).unwrap();
    let oidc = config.national.oidc.unwrap();
    assert_eq!((oidc.claim.as_str(), oidc.keys.is_some(), oidc.keys_url.is_some()), ("sub", false, true));
}

#[test]
fn private_matching_is_configured_as_the_example_says() {
    let (before, section) = EXAMPLE.split_once("# [matching]").unwrap();
    let section = section.split("\n\n").next().unwrap().replace("\n# ", "\n");
    let matching = Config::parse(&format!("{before}[matching]{section}")).unwrap().matching.unwrap();
    assert_eq!(
        cresset_matching::MatchingConfig { account: None, per_day_for: [].into(), ..matching },
        Default::default()
    );
    assert!(Config::parse(EXAMPLE).unwrap().matching.is_none());
}

#[test]
fn an_unknown_key_is_refused_by_name() {
    let error = Config::parse(&format!("{EXAMPLE}\n[storage2]\nx = 1\n")).unwrap_err();
    assert!(error.to_string().contains("storage2"), "{error}");
}

fn complete(section: &str) -> Result<ListSourceConfig, String> {
    let mut lists = [toml::from_str(section).unwrap()];
    apply_known_feeds(&[], &mut lists, &format!("[[list]]\n{section}"))?;
    ListSourceConfig::check_all(&lists)?;
    Ok(lists[0].clone())
}

#[test]
fn a_known_feed_needs_only_its_name_and_a_label() {
    for feed in KnownFeeds::with_entries(&[]).unwrap().entries() {
        match complete(&format!("name = '{}'\nlabel = 'green'", feed.name)) {
            Ok(list) => {
                assert_eq!(Ok(list.every), parse_seconds(feed.every.as_ref().unwrap()));
                assert_eq!((Some(list.url), list.pap.as_deref()), (feed.url.clone(), Some("green")));
            }
            Err(reason) => assert!(feed.url.is_none() && reason.contains("add `url`"), "{reason}"),
        }
    }
    assert!(complete("name = 'other'").unwrap_err().contains("cresset hub config feeds"));
}

#[test]
fn what_a_section_states_prevails() {
    let list = complete("name = 'openphish'\nlabel = 'green'\nevery = '1h'\npap = 'red'").unwrap();
    assert_eq!((list.every, list.pap.as_deref()), (3_600, Some("red")));
    assert_eq!(complete("name = 'openphish'\nlabel = 'amber'").unwrap().pap, None);

    let own = complete("name = 'openphish'\nlabel = 'green'\nurl = 'https://lists.example/a'").unwrap();
    assert_eq!((own.every, own.pap), (3_600, None));
}
