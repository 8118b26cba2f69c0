//! An unreliable WAN: one network namespace per hub, around a router that adds delay, loss and partitions.
//!
//! The namespaces have no names and no link to the machine's network. Each lives as long as a child process, so none outlives this one.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::eventually::poll_until_some;
use crate::process::{Daemon, command_in_namespace, command_killed_with_parent, run_expecting_exit_codes};
use crate::topology::Namespace;

const DELAY_LINE: &str = include_str!("delay_line.py");
const START_DEADLINE: Duration = Duration::from_secs(30);

/// The router and the hosts. Dropping it removes them.
pub(super) struct Wan {
    router: Daemon,
    hosts: Vec<Daemon>,
    /// `None` where the kernel has netem.
    delay_line: Option<Daemon>,
    directory: PathBuf,
}

impl Wan {
    /// Creates the network. Each host gets a delay between 0.5 and 1.5 times `delay_ms`.
    pub(super) fn create(directory: &Path, hosts: usize, delay_ms: u16, loss_percent: u8) -> Result<Self> {
        ensure!(rustix::process::geteuid().is_root(), "network namespaces need root");

        let log = directory.join("network.log");
        let hosts = (0..hosts).map(|_| create_namespace(&log)).collect::<Result<_>>()?;
        let mut wan =
            Self { router: create_namespace(&log)?, hosts, delay_line: None, directory: directory.to_owned() };

        // Delayed packets come back through another device than the one that leads to their sender.
        let settings = "cd /proc/sys/net/ipv4 && echo 1 >ip_forward && echo 0 >conf/all/rp_filter && echo 0 >conf/default/rp_filter";
        wan.run_at_router("sh", &["-c", settings])?;
        wan.connect_hosts()?;

        wan.add_delays(delay_ms, &log)?;
        wan.add_drop_rules(loss_percent)?;
        Ok(wan)
    }

    /// Delays packets with netem, or in user space if the kernel lacks it.
    fn add_delays(&mut self, delay_ms: u16, log: &Path) -> Result<()> {
        let delay = |n: usize| f64::from(delay_ms) * (0.5 + (n as f64 + 0.5) / self.hosts.len() as f64);
        let delays: Vec<String> = (0..self.hosts.len()).map(|n| format!("{:.1}", delay(n))).collect();
        let netem = delays
            .iter()
            .enumerate()
            .map(|(n, ms)| format!("qdisc add dev hub{n} root netem delay {ms}ms limit 100000\n"));
        if self.run_batch(&self.router, "tc", &netem.collect::<String>()).is_err() {
            self.delay_line = Some(self.start_delay_line(&delays, log)?);
        }
        Ok(())
    }

    /// Drops packets between the set `apart` and the other hosts, and a random share of the rest.
    fn add_drop_rules(&self, loss_percent: u8) -> Result<()> {
        let rules = format!(
            "table ip faults {{\nset apart {{ type ipv4_addr; }}\nchain forward {{\ntype filter hook forward priority 0;\n\
             iifname \"delay\" accept\n\
             ip saddr @apart ip daddr != @apart counter drop\nip saddr != @apart ip daddr @apart counter drop\n\
             numgen random mod 100 < {loss_percent} counter drop\ncounter\n}}\n}}\n"
        );
        self.run_at_router("nft", &[&rules])?;
        Ok(())
    }

    pub(super) fn host_namespace(&self, n: usize) -> Namespace {
        Namespace { holder: self.hosts[n].pid(), address: address_in_host_subnet(n, 2) }
    }

    pub(super) fn delay_mechanism(&self) -> &'static str {
        if self.delay_line.is_some() { "a delay line in user space" } else { "netem" }
    }

    /// Cuts the given hosts off from the others. An empty list ends the partition.
    pub(super) fn set_partitioned_hosts(&self, apart: &[usize]) -> Result<()> {
        let add =
            apart.iter().map(|n| format!("; add element ip faults apart {{ {} }}", address_in_host_subnet(*n, 2)));
        self.run_at_router("nft", &[&format!("flush set ip faults apart{}", add.collect::<String>())]).map(drop)
    }

    /// Packets that partitions stopped, that were lost, and that passed.
    pub(super) fn read_packet_counters(&self) -> Result<[u64; 3]> {
        let rules = self.run_at_router("nft", &["list chain ip faults forward"])?;
        let counts = rules.split("counter packets ").skip(1).filter_map(|rest| rest.split(' ').next()?.parse().ok());
        let [out, back, lost, passed]: [u64; 4] =
            counts.collect::<Vec<_>>().try_into().ok().context("unexpected counters in the output of nft")?;
        Ok([out + back, lost, passed])
    }

    /// Round-trip time between the first and last host, or `None` during a partition.
    pub(super) fn measure_round_trip_ms(&self) -> Option<f64> {
        let mut ping = command_in_namespace(self.hosts.first()?.pid(), &command_killed_with_parent(Path::new("ping")));
        ping.args(["-nq", "-c", "3", "-i", "0.1", "-W", "1"])
            .arg(address_in_host_subnet(self.hosts.len() - 1, 2).to_string());
        let summary = String::from_utf8(run_expecting_exit_codes(&mut ping, &[0]).ok()?.stdout).ok()?;
        summary.rsplit_once(" = ")?.1.split('/').nth(1)?.parse().ok()
    }

    fn connect_hosts(&self) -> Result<()> {
        let pair = |(n, host): (usize, &Daemon)| {
            let pid = host.pid();
            let router = address_in_host_subnet(n, 1);
            format!(
                "link add hub{n} type veth peer name eth0 netns {pid}\naddress add {router}/24 dev hub{n}\nlink set hub{n} up\n"
            )
        };
        self.run_batch(&self.router, "ip", &self.hosts.iter().enumerate().map(pair).collect::<String>())?;
        self.hosts.iter().enumerate().try_for_each(|(n, host)| {
            // Without segmentation offload, loss hits single packets.
            let router = address_in_host_subnet(n, 1);
            let own = address_in_host_subnet(n, 2);
            let commands =
                format!("link set lo up\naddress add {own}/24 dev eth0\nlink set eth0 gso_max_segs 1 up\nroute add default via {router}\n");
            self.run_batch(host, "ip", &commands)
        })
    }

    /// One process for the whole network, which each packet passes once.
    fn start_delay_line(&self, delays: &[String], log: &Path) -> Result<Daemon> {
        let mut python = command_in_namespace(self.router.pid(), &command_killed_with_parent(Path::new("python3")));
        let line = Daemon::start(python.args(["-c", DELAY_LINE]).args(delays), log)?;
        poll_until_some("the delay line", START_DEADLINE, || {
            self.run_at_router("ip", &["link", "show", "delay"]).map(Some)
        })?;
        let routes = "link set delay txqueuelen 10000 up\nroute add default dev delay table 100\n\
                      rule add pref 10 iif delay lookup main\nrule add pref 20 lookup 100\n";
        self.run_batch(&self.router, "ip", routes)?;
        Ok(line)
    }

    fn run_batch(&self, holder: &Daemon, program: &str, commands: &str) -> Result<()> {
        let file = self.directory.join("network.batch");
        std::fs::write(&file, commands)?;
        run_expecting_exit_codes(
            command_in_namespace(holder.pid(), &command_killed_with_parent(Path::new(program))).arg("-batch").arg(file),
            &[0],
        )
        .map(drop)
    }

    fn run_at_router(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let output = run_expecting_exit_codes(
            command_in_namespace(self.router.pid(), &command_killed_with_parent(Path::new(program))).args(arguments),
            &[0],
        )?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// A process that holds a new namespace.
fn create_namespace(log: &Path) -> Result<Daemon> {
    let holder =
        Daemon::start(command_killed_with_parent(Path::new("unshare")).args(["--net", "sleep", "infinity"]), log)?;
    // Wait for `unshare` to take effect, or later commands would change the host's own network.
    let own = std::fs::read_link("/proc/self/ns/net")?;
    poll_until_some("a network namespace", START_DEADLINE, || {
        Ok((std::fs::read_link(format!("/proc/{}/ns/net", holder.pid()))? != own).then_some(()))
    })?;
    Ok(holder)
}

/// In the range for benchmarks (RFC 2544). Each host has a /24 of its own, as hubs limit connections by network.
fn address_in_host_subnet(host: usize, last: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, host as u8, last)
}
