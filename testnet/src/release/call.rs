//! The calls that a transcript can hold; `testnet/releases/README.md` lists them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::facts;
use super::transcript::Facts;
use super::workspace::Workspace;
use crate::process::{output, run as run_program};
use crate::topology::HubSite;

const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Carries out one call, and gives the facts of its answer.
pub(super) fn run(workspace: &mut Workspace, line: &str) -> Result<Facts> {
    let substitute = |line: String, (name, value): (&String, &String)| line.replace(&format!("{{{name}}}"), value);
    let line = workspace.frozen.variables.iter().fold(line.to_owned(), substitute);
    let (call, pinned) = line.split_once(" => ").unwrap_or((&line, ""));
    let words: Vec<&str> = call.split_whitespace().collect();
    let pinned: Vec<&str> = pinned.split_whitespace().collect();
    let nothing = |()| Facts::new();
    match words.as_slice() {
        ["start"] => workspace.start(false).map(nothing),
        ["start", "signing"] => workspace.start(true).map(nothing),
        ["stop"] => workspace.stop().map(nothing),
        ["remove", directory] => Ok(std::fs::remove_dir_all(workspace.root.join(directory)).map(nothing)?),
        ["help", program] => help(workspace, &[program]),
        ["openapi"] => {
            let printed = run_program(workspace.command("cresset").arg("openapi"), &[0])?;
            Ok(facts::of_openapi(&serde_json::from_slice(&printed.stdout)?))
        }
        ["metrics"] => {
            let response = exchange(connect(workspace.site.metrics_port)?, "GET /metrics", "", "")?;
            Ok(facts::of_metrics(&response.body))
        }
        ["route", path] => {
            // No route takes this method, so nothing is carried out, and the refusal lists those that it takes.
            let response = exchange(UnixStream::connect(workspace.site.socket())?, &format!("TRACE {path}"), "", "")?;
            let allowed = response.head.lines().find_map(|line| line.strip_prefix("allow: ")).unwrap_or_default();
            Ok(allowed.split_terminator(',').map(|method| format!("allows {method}")).collect())
        }
        ["control", method, path] => {
            let stream = UnixStream::connect(workspace.site.socket())?;
            Ok(exchange(stream, &format!("{method} {path}"), "", "")?.facts(&pinned))
        }
        ["https", key, method, path, body @ ..] => {
            let request = format!("{method} {path}");
            Ok(https(&workspace.site, workspace.frozen.time, key, &request, &body.join(" "))?.facts(&pinned))
        }
        [program @ ("cresset" | "cresset-pki" | "cresset-audit"), arguments @ ..] => {
            let mut command = workspace.command(program);
            command.args(arguments).arg("--json");
            if *program == "cresset" && !arguments.contains(&"--config") {
                command.arg("--config").arg(workspace.site.config());
            }
            let ended = output(&mut command)?;
            if !ended.status.success() {
                // Some calls are meant to fail; for the others this is the explanation.
                eprint!("{call}: {}\n{}", ended.status, String::from_utf8_lossy(&ended.stderr));
            }
            let mut facts = facts::of_json_text(&ended.stdout, &pinned);
            facts.insert(format!("exit {}", ended.status.code().unwrap_or(-1)));
            Ok(facts)
        }
        _ => bail!("unknown call"),
    }
}

/// The facts of a command's help and of all its subcommands.
fn help(workspace: &Workspace, command: &[&str]) -> Result<Facts> {
    let printed = run_program(workspace.command(command[0]).args(&command[1..]).arg("--help"), &[0])?;
    let text = String::from_utf8(printed.stdout)?;
    let mut facts = facts::of_help(&command.join(" "), &text);
    for subcommand in facts::subcommands(&text) {
        facts.extend(help(workspace, &[command, &[subcommand]].concat())?);
    }
    Ok(facts)
}

pub(super) struct Response {
    pub(super) status: u16,
    head: String,
    pub(super) body: String,
}

impl Response {
    fn facts(&self, pinned: &[&str]) -> Facts {
        let mut facts = facts::of_json_text(self.body.as_bytes(), pinned);
        facts.insert(format!("status {}", self.status));
        facts
    }
}

/// Calls a hub's HTTPS API with an account key, judging its certificate at the given POSIX time.
pub(super) fn https(site: &HubSite, time: i64, key: &str, request: &str, body: &str) -> Result<Response> {
    #[derive(Debug)]
    struct FixedTime(u64);
    impl TimeProvider for FixedTime {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(Duration::from_secs(self.0)))
        }
    }
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(site.data().join("national/certificate.pem"))?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ClientConfig::builder_with_details(provider, Arc::new(FixedTime(time.unsigned_abs())));
    let tls = tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    let connection = ClientConnection::new(Arc::new(tls), "127.0.0.1".try_into()?)?;
    let headers = format!("Authorization: {key}\r\nAccept: application/json\r\nContent-Type: application/json\r\n");
    exchange(StreamOwned::new(connection, connect(site.national_port)?), request, &headers, body)
}

fn connect(port: u16) -> Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    Ok(stream)
}

/// One request in HTTP/1.0, whose response is never chunked and ends with the connection.
fn exchange(mut stream: impl Read + Write, request: &str, headers: &str, body: &str) -> Result<Response> {
    let length = body.len();
    stream.write_all(
        format!("{request} HTTP/1.0\r\nHost: 127.0.0.1\r\n{headers}Content-Length: {length}\r\n\r\n{body}").as_bytes(),
    )?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").context("incomplete HTTP response")?;
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).context("invalid HTTP status line")?;
    Ok(Response { status, head: head.to_owned(), body: body.to_owned() })
}
