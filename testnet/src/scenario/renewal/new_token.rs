//! Moves a hub to a new token. The old token stays attached until its last key is retired.

use super::*;
use crate::token;
use crate::topology::{create_directory_with_pin, keystore_toml};

const TOKEN_LABEL: &str = "second-token";
const LOG_KEYS: (&str, &str) = CHANGES[0];
const AUTHENTICATION: (&str, &str) = CHANGES[2];
/// What `cresset doctor` says at the end.
const NOT_NEEDED: &str = "nothing on it is needed";

impl RenewalScenario<'_> {
    /// Moves Austria's hub to a new token (the device that holds its private keys), and takes the old one away.
    /// Returns what the clients that published meanwhile saw.
    pub(super) fn move_to_another_token(
        &mut self,
        story: &StepReporter,
        network: &mut Network<'_>,
        runtime: &tokio::runtime::Runtime,
    ) -> Result<ClientObservations> {
        // Create an empty software token to stand in for the new device.
        let site = &self.topology.hubs[AUSTRIA];
        let new_token = self.topology.root.join(TOKEN_LABEL);
        create_directory_with_pin(&new_token)?;
        token::configure_and_initialise_token(self.programs, &new_token, TOKEN_LABEL)?;

        // Both tokens are attached: the old one as `[former_keys]`, the new one as `[keys]`.
        let old_config = std::fs::read_to_string(site.config_file())?;
        let keys = format!("\n[keys]\n{}", keystore_toml(&new_token, &self.programs.softtoken, TOKEN_LABEL));
        let both_tokens = old_config.replace("[keys]", "[former_keys]") + &keys;
        self.restart_with_config(network, &[&site.directory, &new_token], &both_tokens)?;

        // Keys are not copied: each is replaced by a new one on the new token. Clients publish before, during and
        // after that, and must see no interruption.
        let clients = Clients::start(runtime.handle(), site, "new-token", Box::new(|| 0));
        wait_for_more_acknowledged_publishes(&clients)?;
        self.rotate_until_old_token_is_free(network)?;
        wait_for_more_acknowledged_publishes(&clients)?;
        let observations =
            check_publishing_was_uninterrupted(story, clients.stop_and_collect_observations(runtime.handle())?)?;

        // The hub must now work with the new token alone.
        self.restart_with_config(network, &[&new_token], &replace_keys_section(&old_config, &keys)?)?;
        story.print_text("Without the old token the hub starts, connects and signs.");
        Ok(observations)
    }

    /// Rotates each key on the old token, and waits until `doctor` says that nothing on it is needed.
    fn rotate_until_old_token_is_free(&mut self, network: &mut Network<'_>) -> Result<()> {
        let in_use = count_in_log(&network.hub(AUSTRIA), IN_USE)?;
        for (kind, end_message) in [LOG_KEYS, AUTHENTICATION, ("tls", NEW_CERTIFICATE)] {
            self.rotate_keys(network, kind, end_message)?;
        }
        self.drop_old_tls_key(network, in_use + 1)?;

        network.wait_for(AUSTRIA, "the old token to be free", CHANGE_DEADLINE, |hub| {
            let doctor = hub.run_cli(&["doctor"], &[0, 1])?;
            Ok((doctor.status.success() && String::from_utf8_lossy(&doctor.stdout).contains(NOT_NEEDED)).then_some(()))
        })
    }

    fn restart_with_config(&self, network: &mut Network<'_>, tokens: &[&Path], config: &str) -> Result<()> {
        let site = &self.topology.hubs[AUSTRIA];
        network.stop_hub(AUSTRIA)?;
        std::fs::write(site.config_file(), config)?;
        token::write_configuration(&token::configuration_file(&site.directory), tokens)?;
        network.start_stopped_hub(AUSTRIA)?;
        network.wait_until_connected()
    }
}

/// Cuts the section `[keys]` out of a configuration, and appends `keys` instead.
fn replace_keys_section(config: &str, keys: &str) -> Result<String> {
    let (head, rest) = config.split_once("[keys]").context("a configuration without keys")?;
    let rest = rest.split_once("\n[").map_or("", |(_, rest)| rest);
    Ok(format!("{head}[{rest}{keys}"))
}
