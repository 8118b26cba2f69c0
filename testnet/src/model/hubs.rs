//! The running hubs of one sequence, and the clients of their accounts.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::clock::TestClock;
use super::copies::{PullingServer, Siem};
use super::step::{Member, to_word};
use crate::accounts::DUTY_OFFICER;
use crate::answers::Status;
use crate::control::ControlConnection;
use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::misp::client::Client;
use crate::network::{Network, describe_failure};
use crate::officers::Officers;

/// The name of the sharing group.
pub(super) const GROUP: &str = "energy";
/// Only a hang reaches this.
const COUNT_DEADLINE: Duration = Duration::from_secs(600);
/// How long a hub may take to start or to connect, on its own clock.
const STATUS_DEADLINE_S: i64 = 600;
const STATUS_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Account {
    /// A person of the hub's organisation who is cleared for TLP:RED.
    Person,
    /// A system of the hub's organisation.
    System,
    NeedToKnow,
    Constituent,
    Auditor,
}

/// The UUIDs that the hubs gave an object, its joint case and its alert.
#[derive(Clone, Debug, Default)]
pub(super) struct Uuids {
    pub(super) object: Option<String>,
    pub(super) case: Option<String>,
    pub(super) alert: Option<String>,
}

pub(super) type Clients = BTreeMap<(Member, Account), Client>;

pub(super) struct Hubs<'a> {
    pub(super) network: Network<'a>,
    pub(super) officers: Officers<'a>,
    pub(super) clock: &'a TestClock,
    pub(super) runtime: Runtime,
    /// The hub that is in the sharing group beside AT.
    pub(super) group_member: Member,
    pub(super) siem: Siem,
    /// None while the consortium is founded.
    pub(super) misp_server: Option<PullingServer>,
    clients: Clients,
}

impl<'a> Hubs<'a> {
    pub(super) fn new(
        network: Network<'a>,
        officers: Officers<'a>,
        clock: &'a TestClock,
        clients: Clients,
    ) -> Result<Self> {
        Ok(Self {
            network,
            officers,
            clock,
            runtime: Runtime::new()?,
            group_member: Member::Lu,
            siem: Siem::default(),
            misp_server: None,
            clients,
        })
    }

    pub(super) fn into_clients(self) -> Clients {
        self.clients
    }

    /// Gives LU, which must not run yet, a SIEM to feed and a MISP server that pulls with the account `puller`.
    pub(super) fn connect_copies(&mut self, puller: Client) -> Result<()> {
        let site = self.hub(Member::Lu).site;
        self.misp_server = Some(PullingServer::start(site, puller)?);
        self.siem.connect(&self.runtime, site, &to_word(&Account::System))
    }

    /// Starts stopped hubs together, and waits until each answers.
    pub(super) fn start(&mut self, members: &[Member]) -> Result<()> {
        for &member in members {
            self.network.spawn_hub_daemon(member as usize)?;
        }
        members.iter().try_for_each(|member| self.wait_for_status(*member, "start", |_| true))
    }

    /// Waits until every running hub is connected to every other and may sign.
    pub(super) fn wait_until_connected(&self) -> Result<()> {
        let running = self.network.running_hubs();
        let is_ready =
            |status: &Status| status.peers >= running.len() - 1 && status.gate == "open" && status.signed_size > 0;
        running
            .iter()
            .try_for_each(|n| self.wait_for_status(Member::value_variants()[*n], "connect and sign", is_ready))
    }

    /// Pauses on the hubs' clock, which would race ahead during a real pause.
    fn wait_for_status(&self, member: Member, what: &str, is_reached: impl Fn(&Status) -> bool) -> Result<()> {
        let deadline = self.clock.shifted.now()? + STATUS_DEADLINE_S;
        loop {
            let status = self.get_from_control_socket(member, "/v1/status");
            let status = status.and_then(|status| Ok(serde_json::from_value::<Status>(status)?));
            if status.as_ref().is_ok_and(&is_reached) {
                return Ok(());
            }

            let is_in_time = self.clock.shifted.now()? < deadline;
            ensure!(is_in_time, describe_failure(self.hub(member).site, &format!("does not {what}: {status:?}")));
            self.clock.wait_until_idle(STATUS_PAUSE)?;
        }
    }

    /// Configures and starts an enrolled hub, and adds its accounts.
    pub(super) fn start_hub_with_accounts(&mut self, member: Member) -> Result<()> {
        let hub = self.hub(member);
        let config = std::fs::read_to_string(hub.site.config_file())?;
        // As `cresset doctor` advises, the fence is on another disk.
        let log_section = format!("[log]\nfence_dir = {:?}\n", hub.site.directory.join("fence"));
        std::fs::write(hub.site.config_file(), config.replace("[log]\n", &log_section))?;
        hub.site.add_console()?;
        self.start(&[member])?;
        self.add_accounts(member)
    }

    /// The other hubs that have joined.
    pub(super) fn list_peers(&self, member: Member) -> Vec<Member> {
        let has_joined = |peer: &Member| self.clients.contains_key(&(*peer, Account::Person));
        Member::value_variants().iter().copied().filter(|peer| *peer != member && has_joined(peer)).collect()
    }

    /// Adds one account of each kind to a running hub, and keeps its client.
    fn add_accounts(&mut self, member: Member) -> Result<()> {
        let hub = self.hub(member);
        for account in Account::value_variants() {
            let options = match account {
                Account::Person => "--kind person --cleared --publishes",
                Account::System => "--kind organisation --publishes",
                Account::NeedToKnow => "--kind constituent --need-to-know",
                Account::Constituent => "--kind constituent",
                Account::Auditor => "--kind auditor",
            };

            // The person and the system belong to the hub's organisation; every other account has its own.
            let name = if *account == Account::Person { DUTY_OFFICER.to_owned() } else { to_word(account) };
            let organisation = if *account <= Account::System { "National CERT" } else { &name };
            self.clients.insert(
                (member, *account),
                Client::create_account_in_organisation(&hub, organisation, &name, options)?,
            );
        }
        Ok(())
    }

    pub(super) fn hub(&self, member: Member) -> Hub<'a> {
        self.network.hub(member as usize)
    }

    /// Has no connection yet: the hub closes idle ones just when the clock skips, which is when the next request starts.
    pub(super) fn create_fresh_client(&self, member: Member, account: Account) -> Result<Client> {
        self.clients[&(member, account)].clone_with_new_connections()
    }

    /// Runs a command whose arguments have no spaces.
    pub(super) fn run_command(&self, member: Member, line: &str) -> Result<Value> {
        self.hub(member).run_json(&Vec::from_iter(line.split_whitespace()))
    }

    /// Sends what a command would, which costs less than starting it.
    pub(super) fn post_to_control_socket(&self, member: Member, target: &str, body: impl ToString) -> Result<Value> {
        let mut connection = self.runtime.block_on(ControlConnection::connect(self.hub(member).site))?;
        self.runtime.block_on(connection.post(target, body.to_string().into_bytes()))
    }

    /// Sends a request about the situation report. Like `cresset report`, it waits while the hub is still counting.
    pub(super) fn post_retrying_while_busy(&self, member: Member, target: &str, request: &Value) -> Result<Value> {
        poll_until_some("the report's count", COUNT_DEADLINE, || {
            match self.post_to_control_socket(member, target, request) {
                Err(error) if error.to_string().starts_with("busy:") => Err(error),
                response => Ok(Some(response)),
            }
        })?
    }

    /// Sends a file with these options of `cresset publish`.
    pub(super) fn publish(&self, member: Member, options: &str, file: String) -> Result<Value> {
        self.post_to_control_socket(member, &format!("/v1/publish?{options}"), file)
    }

    pub(super) fn get_from_control_socket(&self, member: Member, target: &str) -> Result<Value> {
        let mut connection = self.runtime.block_on(ControlConnection::connect(self.hub(member).site))?;
        self.runtime.block_on(connection.get(target))
    }
}

/// The text at a JSON pointer.
pub(super) fn read_text_at_pointer(answer: &Value, pointer: &str) -> Result<String> {
    let text = answer.pointer(pointer).and_then(Value::as_str);
    Ok(text.with_context(|| format!("no {pointer} in {answer}"))?.to_owned())
}

/// The items of a JSON array; none for any other value.
pub(super) fn array_items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Maps jobs on several threads, and keeps their order.
pub(super) fn map_concurrently<J: Sync, R: Send>(threads: usize, jobs: &[J], work: impl Fn(&J) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(BTreeMap::new());
    std::thread::scope(|scope| {
        for _ in 0..threads.min(jobs.len()) {
            scope.spawn(|| {
                loop {
                    let position = next.fetch_add(1, Ordering::Relaxed);
                    let Some(job) = jobs.get(position) else { return };
                    let result = work(job);
                    results.lock().expect("no thread panics with the lock").insert(position, result);
                }
            });
        }
    });
    results.into_inner().expect("no thread panics with the lock").into_values().collect()
}
