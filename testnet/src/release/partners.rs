//! The servers that the connectors of a frozen hub call, on loopback.
//!
//! Stored positions belong to a URL, and ports change from run to run. So the connectors keep one URL, and reach it through a
//! proxy that answers every request itself: with a file of the archive, as a webhook, or as a search engine.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use cresset_test_support::timestamps::OpensslAuthority;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::misp::MockMispServers;
use crate::topology::HubSite;

/// The sections of the hub's configuration, in the archive. `@EGRESS@` stands for the keys that lead to the proxy.
pub(super) const CONNECTORS: &str = "inputs/connectors.toml";
/// The files that are served, in the archive.
const FILES: &str = "inputs/partners";
/// A webhook that is down during the freeze, so that the archive contains queued notifications.
const AWAY: &str = "/hooks/away";
/// When the TAXII collection got its objects.
const ADDED: &str = "2026-11-20T09:00:00.000000Z";

/// Stands for the directory of the archive's files in its TOML files.
pub(super) const ROOT_PLACEHOLDER: &str = "@ROOT@";

pub(super) struct MockConnectorServers {
    server: Arc<Server>,
    misp: MockMispServers,
}

struct Server {
    files: PathBuf,
    tls: Arc<ServerConfig>,
    /// Present only while the release is frozen.
    authority: Option<OpensslAuthority>,
    requests: Mutex<Vec<(String, Value)>>,
}

impl MockConnectorServers {
    /// Starts local stand-ins for the outside systems that a hub calls, such as feeds, webhooks and a MISP server.
    /// Adds them and a web console to the configuration of the hub `site`, which runs on an archived release's data
    /// in `root`. `authority` is an optional time-stamp service.
    pub(super) fn start_and_configure_hub(
        root: &Path,
        site: &HubSite,
        authority: Option<OpensslAuthority>,
    ) -> Result<Self> {
        let directory = root.with_extension("partners");
        std::fs::create_dir(&directory)?;

        let certificate = directory.join("certificate.pem");
        let tls = Arc::new(create_tls_identity(&certificate)?);
        let listener = TcpListener::bind("127.0.0.1:0")?;

        // The hub stores its progress by URL, but our port changes in each run. So the URLs stay fixed, and this
        // listener acts as a proxy that answers every request itself.
        site.append_config(&build_connector_config(root, listener.local_addr()?, &certificate, authority.as_ref())?)?;
        site.add_console()?;

        let misp = MockMispServers::start(&directory, &["national".to_owned()])?;
        misp.all[0].add_to_hub_config(site, "0")?;
        // The mock starts empty in every run, which must not withdraw the events fetched from it earlier.
        site.append_config("withdraw = false")?;

        // Serve the archive's files, and record the requests for the test to inspect.
        let server = Arc::new(Server { files: root.join(FILES), tls, authority, requests: Mutex::default() });
        server.clone().spawn_listener(listener);
        Ok(Self { server, misp })
    }

    /// The `requests` whose target begins with a text, each with its `target` and JSON `body`.
    /// Each document of a bulk request counts as one.
    pub(super) fn find_requests(&self, prefix: &str) -> Value {
        let seen = self.server.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let matching = seen.iter().filter(|(target, _)| target.starts_with(prefix));
        json!({ "requests": Vec::from_iter(matching.map(|(target, body)| json!({ "target": target, "body": body }))) })
    }

    /// Publishes the event in a file at the MISP server.
    pub(super) fn publish_at_misp(&self, file: &Path) -> Result<()> {
        self.misp.all[0].publish(serde_json::from_slice(&std::fs::read(file)?)?)
    }
}

/// Configures a TLS server with a new self-signed certificate, which is written to the file `certificate`.
fn create_tls_identity(certificate: &Path) -> Result<ServerConfig> {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(certificate, cert.pem())?;
    let key = PrivateKeyDer::try_from(signing_key.serialize_der()).map_err(anyhow::Error::msg)?;
    let tls = ServerConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions()?;
    Ok(tls.with_no_client_auth().with_single_cert(vec![cert.der().clone()], key)?)
}

/// Fills in the archive's connector settings, and adds time stamps if there is an authority.
fn build_connector_config(
    root: &Path,
    proxy: SocketAddr,
    certificate: &Path,
    authority: Option<&OpensslAuthority>,
) -> Result<String> {
    let egress = format!("proxy = \"http://{proxy}\"\nca = {certificate:?}\nnetworks = [\"127.0.0.1\"]");
    let mut sections = std::fs::read_to_string(root.join(CONNECTORS))?;
    if authority.is_some() {
        sections.push_str("\n[timestamps]\nurl = \"https://127.0.0.1/tsa\"\nevery = \"10s\"\n@EGRESS@\n");
    }
    Ok(sections.replace(ROOT_PLACEHOLDER, &root.to_string_lossy()).replace("@EGRESS@", &egress))
}

impl Server {
    /// Accepts connections in the background, and serves each in a thread of its own.
    fn spawn_listener(self: Arc<Self>, listener: TcpListener) {
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = self.clone();
                // The hub reports a connection that fails.
                std::thread::spawn(move || server.serve_proxied_request(stream));
            }
        });
    }

    fn serve_proxied_request(&self, mut stream: TcpStream) -> Result<()> {
        read_request(&mut BufReader::new(&stream))?;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        let mut tls = BufReader::new(StreamOwned::new(ServerConnection::new(self.tls.clone())?, stream));
        let (target, body) = read_request(&mut tls)?;
        let (status, answer) = self.record_and_answer_request(&target, &body);
        let head = format!(
            "HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {}\r\nX-TAXII-Date-Added-Last: {ADDED}\r\n\r\n",
            answer.len()
        );
        tls.get_mut().write_all(&[head.into_bytes(), answer].concat())?;
        tls.get_mut().conn.send_close_notify();
        Ok(tls.get_mut().flush()?)
    }

    fn record_and_answer_request(&self, target: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let path = target.split('?').next().unwrap_or_default();
        if path.ends_with("/_bulk") {
            return (200, self.handle_bulk_request(path, body));
        }
        self.record_request(target, body);
        match (path, &self.authority) {
            ("/tsa", Some(authority)) => (200, authority.respond(body)),
            (AWAY, Some(_)) => (503, Vec::new()),
            _ if path.starts_with("/hooks/") || path.ends_with("/_flush") || path.ends_with("/_forcemerge") => {
                (200, b"{}".to_vec())
            }
            _ => std::fs::read(self.files.join(path.trim_matches('/'))).map_or((404, Vec::new()), |file| (200, file)),
        }
    }

    /// Accepts every document of a bulk request, in which each follows a line with its action.
    fn handle_bulk_request(&self, path: &str, body: &[u8]) -> Vec<u8> {
        let mut items = Vec::new();
        for document in body.split(|byte| *byte == b'\n').skip(1).step_by(2) {
            self.record_request(path, document);
            items.push(json!({ "index": { "status": 201 } }));
        }
        json!({ "items": items }).to_string().into_bytes()
    }

    fn record_request(&self, target: &str, body: &[u8]) {
        let request = (target.to_owned(), serde_json::from_slice(body).unwrap_or_default());
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).push(request);
    }
}

/// The target and the body of an HTTP request.
fn read_request(stream: &mut impl BufRead) -> Result<(String, Vec<u8>)> {
    let head: Vec<String> = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let target = head.first().and_then(|line| line.split(' ').nth(1)).context("no request")?;
    let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = Vec::new();
    stream.take(length.unwrap_or(0)).read_to_end(&mut body)?;
    Ok((target.to_owned(), body))
}
