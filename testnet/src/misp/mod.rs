//! An in-memory mock of a MISP server, based on recorded MISP 2.5 traffic. It synchronises with its neighbours like a real one.
//!
//! It ignores markings, but models distribution, ownership and versions, which decide whether a ring of servers stops looping.

pub(crate) mod client;
mod neighbour;
mod routes;
mod server;
mod store;

use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use axum::extract::DefaultBodyLimit;
use axum_server::tls_rustls::RustlsConfig;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::fixture::uuid_of;
use crate::topology::HubSite;
pub(crate) use server::MockMispServer;
use server::{HUB, NEIGHBOUR};
use store::MockMispStore;

const BODY_BYTES_MAX: usize = 128 << 20;

/// Several servers that run until this is dropped.
pub(crate) struct MockMispServers {
    pub(crate) all: Vec<Arc<MockMispServer>>,
    runtime: Runtime,
}

impl MockMispServers {
    /// Starts one server for each name, with its files in a directory.
    pub(crate) fn start(directory: &Path, names: &[String]) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let all = names.iter().map(|name| MockMispServer::start(&runtime, directory, name)).collect::<Result<_>>()?;
        Ok(Self { all, runtime })
    }

    /// Lets every server synchronise both ways with the next one, and the last with the first.
    pub(crate) fn link_in_a_ring(&self) -> Result<()> {
        for (from, to) in self.all.iter().zip(self.all.iter().cycle().skip(1)) {
            self.runtime.spawn(neighbour::run_sync_loop(from.clone(), neighbour::MispSyncPeer::new(to)?));
        }
        Ok(())
    }

    /// Lets a server push its events to a hub, once.
    pub(crate) fn push_events_to_hub(&self, from: &MockMispServer, to: &client::Client) -> Result<()> {
        self.runtime.block_on(neighbour::push_wanted_events(from, &neighbour::MispSyncPeer::from_hub_client(to)))
    }

    /// Lets a server pull from a hub, once.
    pub(crate) fn pull_from_hub(&self, into: &MockMispServer, from: &client::Client) -> Result<()> {
        self.runtime.block_on(neighbour::pull_events_and_sightings(
            into,
            &neighbour::MispSyncPeer::from_hub_client(from),
            &mut String::new(),
        ))
    }
}

impl MockMispServer {
    /// Starts a mock server with TLS on a free loopback port. Writes its certificate and the hub's API key to
    /// `directory`.
    fn start(runtime: &Runtime, directory: &Path, name: &str) -> Result<Arc<Self>> {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let file = |end: &str| directory.join(format!("misp-{name}.{end}"));
        let certificate_file = file("pem");
        let key_file = file("key");
        std::fs::write(&certificate_file, cert.pem())?;
        let key_of = |caller: &str| uuid_of(&format!("{caller} at {name}")).replace('-', "");
        std::fs::write(&key_file, key_of(HUB))?;

        let tls = build_tls_config(cert.der().clone(), signing_key.serialize_der())?;
        let socket = TcpListener::bind("127.0.0.1:0")?;
        socket.set_nonblocking(true)?;
        let misp = Arc::new(Self {
            url: format!("https://{}", socket.local_addr()?),
            certificate_file,
            key_file,
            certificate: cert.der().clone(),
            keys: [HUB, NEIGHBOUR].map(|caller| (key_of(caller), caller)).into(),
            store: Mutex::new(MockMispStore::new(name)),
            calls: Mutex::default(),
        });
        misp.clone().spawn_listener(runtime, socket, tls)?;
        Ok(misp)
    }

    /// Serves the routes on `socket` in a task of `runtime`.
    fn spawn_listener(self: Arc<Self>, runtime: &Runtime, socket: TcpListener, tls: ServerConfig) -> Result<()> {
        // The listener registers with the runtime that it is made in.
        let _inside = runtime.enter();
        let server = axum_server::from_tcp_rustls(socket, RustlsConfig::from_config(tls.into()))?;
        let routes = routes::build_router(self).layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
        runtime.spawn(server.serve(routes.into_make_service()));
        Ok(())
    }

    /// Puts this server into a hub's configuration as `national`, to be called `every` so often.
    pub(crate) fn add_to_hub_config(&self, site: &HubSite, every: &str) -> Result<()> {
        let text = format!(
            "\n[[misp]]\nname = \"national\"\nurl = \"{}\"\nkey_file = {:?}\nca = {:?}\nnetworks = [\"127.0.0.0/8\"]\nevery = \"{every}\"\n",
            self.url, self.key_file, self.certificate_file
        );
        let mut file = std::fs::File::options().append(true).open(site.config_file())?;
        file.write_all(text.as_bytes()).context("cannot write the hub's configuration")
    }

    /// An analyst saves and publishes an event.
    pub(crate) fn publish(&self, event: Value) -> Result<()> {
        self.lock_store().save_own_event(event).context("invalid event")
    }

    /// An analyst deletes an event.
    pub(crate) fn delete(&self, uuid: &str) -> Result<()> {
        self.lock_store().delete_event(uuid).map(drop).context("no such event")
    }

    /// A sensor of the organisation sees an attribute of an event.
    pub(crate) fn add_sighting(&self, event: &str, sighting: Value) -> Result<()> {
        ensure!(self.lock_store().add_own_sighting(event, sighting), "no sighting was added to {event}");
        Ok(())
    }

    pub(crate) fn sightings(&self, event: &str) -> Vec<Value> {
        self.lock_store().sightings(event).cloned().collect()
    }

    pub(crate) fn event(&self, uuid: &str) -> Option<Value> {
        self.lock_store().get(uuid).cloned()
    }

    pub(crate) fn events(&self) -> Vec<Value> {
        self.lock_store().events().cloned().collect()
    }

    pub(crate) fn event_count(&self) -> usize {
        self.lock_store().events().count()
    }

    /// How often somebody called, by caller and call.
    pub(crate) fn call_counts(&self) -> BTreeMap<(&'static str, String), usize> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Configures a TLS server with one certificate and its DER-encoded key.
fn build_tls_config(certificate: CertificateDer<'static>, key: Vec<u8>) -> Result<ServerConfig> {
    let tls = ServerConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions()?;
    let key = PrivateKeyDer::try_from(key).map_err(anyhow::Error::msg)?;
    Ok(tls.with_no_client_auth().with_single_cert(vec![certificate], key)?)
}
