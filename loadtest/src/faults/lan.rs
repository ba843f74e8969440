//! A test network of namespaces on a bridge, in which individual paths can be cut.
//!
//! A path is cut by directing its traffic to a nonexistent MAC address, which silently drops
//! packets in one direction. This needs only ip(8) and tc(8), and no firewall.

use std::{
    net::Ipv4Addr,
    process,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

use super::shell::run_program;
use crate::{Error, process::ProcessCommand};

/// A MAC address that no interface has.
const UNUSED_MAC: &str = "02:00:00:00:00:01";

/// The traffic shaping for a slow link.
const SLOW: [&str; 7] = ["tbf", "rate", "4mbit", "burst", "32kb", "latency", "200ms"];

/// The host number of this machine in each network.
const HERE: u8 = 254;

/// The number of networks created, which makes their names unique.
static MADE: AtomicU8 = AtomicU8::new(0);

/// A network with hosts numbered from 1. Dropping it deletes it.
pub(super) struct VirtualNetwork {
    name: String,
    subnet: [u8; 2],
    hosts: u8,
}

impl VirtualNetwork {
    /// Checks that this host can create such a network. The error names the missing requirement.
    pub(super) async fn probe() -> Result<(), Error> {
        let lan = Self::make(1).await?;
        lan.slow_down(1).await
    }

    /// Creates a network with this many hosts.
    pub(super) async fn make(hosts: u8) -> Result<Self, Error> {
        let number = MADE.fetch_add(1, Relaxed);
        let id = process::id();
        let lan = Self {
            name: format!("lt{id}{}", char::from(b'a' + number % 26)),
            subnet: [200 + number % 50, id as u8],
            hosts,
        };

        let bridge = &lan.name;
        run_ip(&format!("link add {bridge} type bridge")).await?;
        run_ip(&format!("addr add {}/24 dev {bridge}", lan.here())).await?;
        run_ip(&format!("link set {bridge} up")).await?;

        for host in 1..=hosts {
            let space = lan.space(host);
            let cable = lan.cable(host);
            run_ip(&format!("netns add {space}")).await?;
            run_ip(&format!(
                "link add {cable} type veth peer name eth0 netns {space}"
            ))
            .await?;
            run_ip(&format!("link set {cable} master {bridge} up")).await?;
            run_ip(&format!(
                "-n {space} addr add {}/24 dev eth0",
                lan.address(host)
            ))
            .await?;
            run_ip(&format!("-n {space} link set eth0 up")).await?;
            run_ip(&format!("-n {space} link set lo up")).await?;
        }
        Ok(lan)
    }

    /// A host's address.
    pub(super) fn address(&self, host: u8) -> Ipv4Addr {
        let [second, third] = self.subnet;
        Ipv4Addr::new(10, second, third, host)
    }

    /// The address at which the hosts reach this machine.
    pub(super) fn here(&self) -> Ipv4Addr {
        self.address(HERE)
    }

    /// Wraps a command to run on a host.
    pub(super) fn on(&self, host: u8, command: ProcessCommand) -> ProcessCommand {
        let mut arguments = vec!["netns".into(), "exec".into(), self.space(host).into()];
        arguments.push(command.program.into());
        arguments.extend(command.arguments);
        ProcessCommand {
            program: "ip".into(),
            arguments,
            ..command
        }
    }

    /// Drops all packets from the hosts in `from` to the hosts in `to`.
    pub(super) async fn cut(&self, from: &[u8], to: &[u8]) -> Result<(), Error> {
        for from in from {
            for to in to {
                let space = self.space(*from);
                let to = self.address(*to);
                run_ip(&format!(
                    "-n {space} neigh replace {to} lladdr {UNUSED_MAC} dev eth0 nud permanent"
                ))
                .await?;
            }
        }
        Ok(())
    }

    /// Restores all paths.
    pub(super) async fn heal(&self) -> Result<(), Error> {
        for host in 1..=self.hosts {
            let space = self.space(host);
            run_ip(&format!("-n {space} neigh flush dev eth0 nud permanent")).await?;
        }
        Ok(())
    }

    /// Limits a host's bandwidth in both directions.
    pub(super) async fn slow_down(&self, host: u8) -> Result<(), Error> {
        let space = self.space(host);
        let cable = self.cable(host);
        let slow = |before: &[&str], device| {
            let queue = ["qdisc", "replace", "dev", device, "root"];
            let words = [before, &queue[..], &SLOW[..]].concat();
            words.into_iter().map(str::to_owned).collect::<Vec<_>>()
        };
        run_program("tc", slow(&[], &cable)).await?;
        run_program("tc", slow(&["-n", &space], "eth0"))
            .await
            .map(drop)
    }

    /// Removes that limit.
    pub(super) async fn speed_up(&self, host: u8) -> Result<(), Error> {
        let space = self.space(host);
        let cable = self.cable(host);
        run_program("tc", ["qdisc", "del", "dev", &cable, "root"]).await?;
        let within = ["-n", &space, "qdisc", "del", "dev", "eth0", "root"];
        run_program("tc", within).await.map(drop)
    }

    fn space(&self, host: u8) -> String {
        format!("{}-{host}", self.name)
    }

    /// The bridge end of a host's veth pair. Interface names have at most 15 characters.
    fn cable(&self, host: u8) -> String {
        format!("{}{host}", self.name)
    }
}

impl Drop for VirtualNetwork {
    fn drop(&mut self) {
        let delete = |arguments: &[&str]| {
            // Ignore errors, because setup may have failed partway.
            drop(process::Command::new("ip").args(arguments).output());
        };
        for host in 1..=self.hosts {
            delete(&["netns", "del", &self.space(host)]);
        }
        delete(&["link", "del", &self.name]);
    }
}

async fn run_ip(arguments: &str) -> Result<(), Error> {
    run_program("ip", arguments.split(' ')).await.map(drop)
}
