//! Two hubs that only dial, one of them through Squid, exchange TLP:RED and attachments through a carrier.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_test_support::ports;
use serde_json::{Value, json};

use super::diagnosis::wait_for_command_output;
use crate::attachment::{SparseTestFile, wait_for_manifest};
use crate::eventually::poll_until_some;
use crate::hub::NOT_FOUND;
use crate::network::Network;
use crate::process::{
    Daemon, DaemonLifetime, Programs, command_killed_with_parent, run_expecting_exit_codes as run_program,
};
use crate::skip::report_skip_or_fail;
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};
use crate::{fixture, founding};

const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const CARRIER: usize = 2;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(120);
const SQUID: &str = "/usr/sbin/squid";

/// End-to-end test of hubs behind strict firewalls. Austria and Luxembourg accept no connections, and Austria can
/// only dial out through the HTTP proxy Squid. Checks that they still exchange data through a carrier, a third hub
/// (Estonia) that passes their connection on.
pub(crate) fn run_firewall_scenario(directory: &Path) -> Result<()> {
    if !Path::new(SQUID).is_file() {
        return report_skip_or_fail("scenario firewalls", "Squid", "squid");
    }

    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    let consortium = founding::found_consortium(&story, &programs, &topology, None)?.consortium;

    // Squid tunnels only to the carrier and to the "desk", the service that issues certificates.
    let carrier = &topology.hubs[CARRIER];
    let proxy_port = ports::reserve_free_port()?;
    let desk_port = ports::reserve_free_port()?;
    let squid = start_squid(directory, proxy_port, carrier.port, desk_port)?;
    let desk = founding::start_issuing_service(&programs, &topology, &consortium, desk_port, DaemonLifetime::Story)?;
    let credentials = configure_firewalled_hubs(&topology, proxy_port, desk_port)?;
    let mut network = Network::start(&programs, &topology, DaemonLifetime::Story)?;

    story.run_step("Squid rejects Austria's password, then allows only Estonia and the issuing service", || {
        test_proxy_authentication_and_rules(&mut network, &credentials)
    })?;

    // TLP:RED needs a session between the two hubs themselves, so the alert must wait while there is no carrier.
    let alert =
        story.run_step("A TLP:RED alert for Luxembourg has no path", || send_alert_and_check_queued(&mut network))?;

    story.run_step("The officers make Estonia a carrier, and the alert arrives", || {
        // The role is granted in version 2 of the member list (roster).
        let roster = founding::issue_roster_with_role(&programs, &topology, &consortium, 2, (carrier, "carrier"))?;
        test_carrier_delivers_queued_alert(&mut network, &roster, &alert)
    })?;
    test_delivery_through_relay_hub(&story, &mut network, directory)?;

    network.stop_all()?;
    desk.stop()?;
    squid.stop()
}

/// Removes both hubs' listeners, and puts Austria behind the proxy. Returns the file with its password, still wrong.
fn configure_firewalled_hubs(topology: &Topology, proxy_port: u16, desk_port: u16) -> Result<PathBuf> {
    let austria = &topology.hubs[AUSTRIA];
    austria.append_config(&format!("[certificate]\ndesk = \"127.0.0.1:{desk_port}\""))?;

    let credentials = austria.directory.join("proxy.credentials");
    std::fs::write(&credentials, "hub:wrong\n")?;
    let proxy = format!("proxy = \"http://127.0.0.1:{proxy_port}\"\nproxy_credentials_file = \"proxy.credentials\"");
    replace_listener_with_settings(austria, &proxy)?;
    replace_listener_with_settings(&topology.hubs[LUXEMBOURG], "")?;
    Ok(credentials)
}

/// Imports the roster that appoints the carrier, and checks that the queued alert passes through it.
fn test_carrier_delivers_queued_alert(network: &mut Network<'_>, roster: &Path, alert: &str) -> Result<()> {
    network.hub(CARRIER).import_roster(roster)?;
    network.wait_until_connected()?;
    wait_for_command_output(network, AUSTRIA, "peer list", 0, "connected through EE")?;
    check_alert_reaches_only_recipient(network, alert)
}

/// Sends an event, an attachment and an alert through the carrier.
fn test_delivery_through_relay_hub(story: &StepReporter, network: &mut Network<'_>, directory: &Path) -> Result<()> {
    story.run_step("A TLP:RED event reaches Luxembourg alone", || {
        test_event_delivery_through_carrier(network, directory)
    })?;
    story.run_step("Luxembourg fetches an attachment from Austria", || {
        test_attachment_fetch_through_carrier(network, directory)
    })?;
    story.run_step("An alert that is sent while the carrier is down arrives after its restart", || {
        network.kill_hub(CARRIER)?;
        let alert = send_alert(network)?;
        network.start_stopped_hub(CARRIER)?;
        check_alert_reaches_only_recipient(network, &alert)
    })
}

/// Checks that Austria stays offline while the proxy rejects its password, and comes online once the file has the right one.
fn test_proxy_authentication_and_rules(network: &mut Network<'_>, credentials: &Path) -> Result<()> {
    let austria = network.hub(AUSTRIA).site;
    await_and_count_log_message(austria, "credentials rejected (407)")?;
    await_and_count_log_message(austria, "automatic renewal fails")?;
    ensure!(network.hub(AUSTRIA).fetch_status()?.peers == 0, "Austria went round its proxy");

    std::fs::write(credentials, "hub:secret\n")?;
    await_and_count_log_message(austria, "access denied (403)")?;
    await_and_count_log_message(austria, "the issuing service works again")?;
    network.wait_for(AUSTRIA, "Austria to open its log", DEADLINE, |hub| {
        Ok((hub.fetch_status()?.gate == "open").then_some(()))
    })
}

/// Sends an alert that cannot reach Luxembourg, checks that Austria says why, and returns the alert's id.
fn send_alert_and_check_queued(network: &mut Network<'_>) -> Result<String> {
    let alert = send_alert(network)?;
    network.hub(LUXEMBOURG).run_cli(&["alert", "show", &alert], &[NOT_FOUND])?;

    ensure!(
        await_and_count_log_message(network.hub(AUSTRIA).site, "access denied (403)")? == 1,
        "the log repeats a cause"
    );
    wait_for_command_output(network, AUSTRIA, "peer list", 0, "access denied (403)")?;
    wait_for_command_output(network, AUSTRIA, "status", 0, "1 object queued for LU, which is not connected")?;
    Ok(alert)
}

fn test_event_delivery_through_carrier(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let (uuid, mut event) = fixture::small("carried");
    event["Event"]["Tag"] = json!([{ "name": "tlp:red" }]);
    let file = directory.join("red.json");
    std::fs::write(&file, event.to_string())?;

    network.hub(AUSTRIA).publish(&file, &["--to", "LU"])?;
    network.wait_for(LUXEMBOURG, "the event", DEADLINE, |hub| hub.fetch_object(&uuid))?;
    ensure!(network.hub(CARRIER).fetch_object(&uuid)?.is_none(), "the carrier has the event");
    Ok(())
}

fn test_attachment_fetch_through_carrier(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let capture = SparseTestFile::create(directory.join("capture.bin"), 4)?;
    let id = capture.publish(network.hub(AUSTRIA), "LU")?;
    wait_for_manifest(network, LUXEMBOURG, &id)?;

    let copy = directory.join("copy.bin");
    run_program(network.hub(LUXEMBOURG).command(&["object", "attachment", "get", &id, "--out"]).arg(&copy), &[0])?;
    capture.verify_and_delete_copy(&copy)
}

/// Removes a hub's listener, and adds `settings` to its `[network]`.
fn replace_listener_with_settings(site: &HubSite, settings: &str) -> Result<()> {
    let config = std::fs::read_to_string(site.config_file())?;
    let listen = format!("listen = [\"{}:{}\"]", site.address(), site.port);
    ensure!(config.contains(&listen), "{} has no listener", site.name);
    Ok(std::fs::write(site.config_file(), config.replace(&listen, &format!("listen = []\n{settings}")))?)
}

/// Starts Squid on `port`. It asks for a password, and tunnels only to `hub_port` and `desk_port`.
///
/// Started by root, Squid changes to a user who cannot open the test's files. It therefore gets none, and `sed`
/// checks the password.
fn start_squid(directory: &Path, port: u16, hub_port: u16, desk_port: u16) -> Result<Daemon> {
    let config = directory.join("squid.conf");
    std::fs::write(&config, format_squid_config(port, hub_port, desk_port))?;

    let mut command = command_killed_with_parent(Path::new(SQUID));
    command.args(["-N", "-d", "1", "-n", &format!("cresset{port}"), "-f"]).arg(&config);
    let squid = Daemon::start(&mut command, &directory.join("squid.log"))?;

    poll_until_some("Squid to listen", DEADLINE, || Ok(TcpStream::connect(("127.0.0.1", port)).ok()))?;
    Ok(squid)
}

/// The configuration for [`start_squid`].
fn format_squid_config(port: u16, hub_port: u16, desk_port: u16) -> String {
    format!(
        "http_port 127.0.0.1:{port}
udp_incoming_address 127.0.0.1
visible_hostname proxy.invalid
pid_filename none
access_log none
cache_log /dev/null
pinger_enable off
max_filedescriptors 256
shutdown_lifetime 0 seconds
auth_param basic program /bin/sed -u -e s/^hub.secret$/OK/ -e t -e s/.*/ERR/
acl users proxy_auth REQUIRED
acl hub_address dst -n 127.0.0.1
acl hub_port port {hub_port} {desk_port}
http_access deny !users
http_access allow CONNECT hub_address hub_port
http_access deny all
"
    )
}

/// Waits until a hub's service log has `text`, and returns how often.
fn await_and_count_log_message(site: &HubSite, text: &str) -> Result<usize> {
    poll_until_some(&format!("`{text}` in the log of {}", site.name), DEADLINE, || {
        let count = std::fs::read_to_string(site.log_file())?.matches(text).count();
        Ok((count > 0).then_some(count))
    })
}

fn send_alert(network: &Network<'_>) -> Result<String> {
    let arguments = "alert send --title Intrusion --severity high --label red --to LU --aware-at 20m";
    let sent: Value = network.hub(AUSTRIA).run_json(&Vec::from_iter(arguments.split(' ')))?;
    sent["id"].as_str().map(str::to_owned).context("the alert has no id")
}

fn check_alert_reaches_only_recipient(network: &mut Network<'_>, alert: &str) -> Result<()> {
    let show = ["alert", "show", alert];
    network.wait_for(LUXEMBOURG, "the alert", DEADLINE, |hub| hub.run_cli(&show, &[0]).map(Some))?;
    network.hub(CARRIER).run_cli(&show, &[NOT_FOUND]).map(drop)
}
