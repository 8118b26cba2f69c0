//! Baseline for the transfer benchmark: mosquitto delivers the same messages to two subscribers over TLS with QoS 1 on loopback,
//! without signing, policy or storage.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use cresset_test_support::ports;
use rcgen::generate_simple_self_signed;

use crate::eventually::poll_until_some;
use crate::process::{Daemon, command_killed_with_parent, run_expecting_exit_codes};

const SUBSCRIBERS: usize = 2;
const DEADLINE: Duration = Duration::from_secs(120);
const TOPIC: &str = "events";

/// Measures how many messages per second the MQTT broker mosquitto delivers from one publisher to two subscribers.
/// It is the baseline for the hubs' delivery rate: the same messages over TLS, without signing, policy or storage.
/// Returns `None` if mosquitto is not installed.
pub(super) fn measure_broker_throughput(directory: &Path, messages: &[String]) -> Result<Option<f64>> {
    let [Some(broker), Some(publisher), Some(subscriber)] =
        ["mosquitto", "mosquitto_pub", "mosquitto_sub"].map(find_program)
    else {
        return Ok(None);
    };

    // Start the broker, which runs until this function returns.
    let port = ports::reserve_free_port()?;
    let [certificate, input, log] =
        ["pem", "txt", "log"].map(|extension| directory.join(format!("mosquitto.{extension}")));
    let config = write_broker_config(port, &certificate)?;
    std::fs::write(&input, messages.join("\n") + "\n")?;
    let _broker = Daemon::start(command_killed_with_parent(&broker).arg("-c").arg(&config), &log)?;
    let client = |program: &Path| build_client_command(program, port, &certificate);

    // Retry until the broker accepts a first message. `-r` retains it, so each subscriber gets it on subscribing.
    poll_until_some("mosquitto", DEADLINE, || {
        run_expecting_exit_codes(client(&publisher).args(["-r", "-m", "ready"]), &[0]).map(Some)
    })?;

    let (progress, reports) = channel();
    let mut subscribers = Vec::new();
    for _ in 0..SUBSCRIBERS {
        subscribers.push(spawn_subscriber(client(&subscriber), messages.len(), progress.clone())?);
    }

    // Each subscriber reports twice: once it is subscribed, and once it has all messages.
    wait_for_subscribers(&reports).context("the subscribers of mosquitto do not connect")?;

    // With `-l`, the publisher sends each line of its input as one message.
    let began = Instant::now();
    let _publisher = Daemon::start(client(&publisher).arg("-l").stdin(File::open(&input)?), &log)?;
    wait_for_subscribers(&reports).context("mosquitto does not deliver every message")?;
    Ok(Some(messages.len() as f64 / began.elapsed().as_secs_f64()))
}

fn wait_for_subscribers(reports: &Receiver<()>) -> Result<(), RecvTimeoutError> {
    (0..SUBSCRIBERS).try_for_each(|_| reports.recv_timeout(DEADLINE))
}

/// Writes a self-signed certificate, and beside it the broker's key and configuration. Returns the latter's path.
fn write_broker_config(port: u16, certificate: &Path) -> Result<PathBuf> {
    let key = certificate.with_extension("key");
    let certified = generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(certificate, certified.cert.pem())?;
    std::fs::write(&key, certified.signing_key.serialize_pem())?;

    // `user root` keeps a broker that root started from switching to a user who cannot read this directory.
    let settings = format!(
        "user root\nmax_queued_messages 0\nset_tcp_nodelay true\nlistener {port} 127.0.0.1\nallow_anonymous true\ncertfile {}\nkeyfile {}\n",
        certificate.display(),
        key.display()
    );
    let config = certificate.with_extension("conf");
    std::fs::write(&config, settings)?;
    Ok(config)
}

/// Builds the command of a publisher or subscriber that uses TLS and QoS 1.
fn build_client_command(program: &Path, port: u16, certificate: &Path) -> Command {
    let mut command = command_killed_with_parent(program);
    command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-t", TOPIC, "-q", "1", "--nodelay"]);
    command.arg("--cafile").arg(certificate);
    command
}

/// Reports when it is subscribed, and again after `count` further messages.
fn spawn_subscriber(mut command: Command, count: usize, progress: Sender<()>) -> Result<Daemon> {
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    let output = child.stdout.take().context("mosquitto_sub has no output")?;
    std::thread::spawn(move || {
        let mut lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
        for skipped in [0, count.saturating_sub(1)] {
            if lines.nth(skipped).is_none() || progress.send(()).is_err() {
                return;
            }
        }
    });
    Ok(child.into())
}

/// Debian installs the broker in `/usr/sbin`, which is not on every user's path.
fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    directories.map(|directory| directory.join(program)).find(|file| file.is_file())
}
