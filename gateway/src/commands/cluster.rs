//! The `corten cluster` command, and the `--cluster.*` flags of `corten run`.

use std::{
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs},
    process::ExitCode,
};

use ring::Key;
use serde_json::Value;

use super::{
    CommandError,
    admin::{AdminClient, block_on, escape_control},
    fail,
    handoff::decommission,
    write_out,
};
use crate::{
    cli::{ClusterCommand, ClusterCommandOptions, ClusterOptions, StatusOptions},
    cluster::{ClusterKeys, ForgetSummary, JoinAddresses, MinimumSize, NodeOptions, OrderTimeout},
    net::ListenAddress,
    telemetry::build_info::join_version,
};

/// Runs a subcommand of `corten cluster`.
pub fn cluster(options: &ClusterCommandOptions) -> ExitCode {
    match &options.command {
        ClusterCommand::Key => print_text(&format!("{}\n", Key::generate().to_text())),
        ClusterCommand::Status(options) => print_status(options),
        ClusterCommand::Forget(node) => {
            forget_missing(node).map_or_else(fail, |()| ExitCode::SUCCESS)
        }
        ClusterCommand::Decommission(options) => {
            decommission(options).map_or_else(fail, |()| ExitCode::SUCCESS)
        }
    }
}

fn forget_missing(node: &crate::cli::NodeOptions) -> Result<(), CommandError> {
    let response = block_on(AdminClient::new(node)?.post("/api/v0/cluster/forget"))?;
    let summary: ForgetSummary = serde_json::from_value(response)
        .map_err(|error| format!("the node's response is invalid: {error}"))?;
    let list = |names: &[String]| match names {
        [] => "none".to_owned(),
        names => escape_control(&names.join(", ")),
    };

    write_out(&format!("members removed: {}\n", list(&summary.forgotten)))?;
    if summary.unconfirmed.is_empty() {
        return Ok(());
    }
    let names = list(&summary.unconfirmed);
    Err(format!("these members did not confirm the removal: {names}; run the command again").into())
}

fn print_text(text: &str) -> ExitCode {
    write_out(text).map_or_else(fail, |()| ExitCode::SUCCESS)
}

fn print_status(options: &StatusOptions) -> ExitCode {
    let response = match block_on(async {
        AdminClient::new(&options.node)?
            .get("/api/v0/cluster")
            .await
    }) {
        Ok(response) => response,
        Err(reason) => return fail(reason),
    };
    let (table, is_healthy) = format_members(&response);
    let text = if options.json {
        format!("{response:#}\n")
    } else {
        table
    };
    if is_healthy {
        print_text(&text)
    } else {
        print_text(&text);
        ExitCode::FAILURE
    }
}

/// Returns the status text, and whether the cluster is healthy.
fn format_members(cluster_status: &Value) -> (String, bool) {
    let mut text = String::new();
    let mut line = |cells: [&str; 8]| {
        let [
            name,
            state,
            addr,
            version,
            work,
            queued,
            configuration,
            zone,
        ] = cells;
        let row = format!(
            "{name:24} {state:12} {addr:24} {version:18} {work:>12} {queued:>16} \
             {configuration:13} {zone}"
        );
        let _ = writeln!(text, "{}", row.trim_end());
    };
    let zones = &cluster_status["zones"];
    line([
        "NAME",
        "STATE",
        "ADDRESS",
        "VERSION",
        "BYTES/S",
        "QUEUED BYTES",
        "CONFIGURATION",
        if zones.is_null() { "" } else { "ZONE" },
    ]);

    let string = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for peer in cluster_status["peers"].as_array().into_iter().flatten() {
        let mark = if peer["isSelf"] == true { " *" } else { "" };
        let hash = string(&peer["configuration"]);
        // The API uses Alloy's terms; the log and the manual use these.
        let state = match peer["state"].as_str().unwrap_or_default() {
            "viewer" if cluster_status["withdrawn"][string(&peer["name"])].is_string() => {
                "withdrawn"
            }
            "viewer" => "joining",
            "participant" => "active",
            "terminating" => "leaving",
            other => other,
        };
        line([
            &format!("{}{mark}", string(&peer["name"])),
            state,
            &string(&peer["addr"]),
            &join_version(&string(&peer["version"]), &string(&peer["commit"])),
            &peer["workRate"].to_string(),
            &peer["pendingBytes"].to_string(),
            hash.get(..12).unwrap_or(&hash),
            &escape_control(&string(&peer["zone"])),
        ]);
    }
    if let Some(summary) = zones["summary"].as_str() {
        let _ = writeln!(text, "{}", escape_control(summary));
    }

    for route in cluster_status["routing"].as_array().into_iter().flatten() {
        let (component, signal) = (string(&route["component"]), string(&route["signal"]));
        let line = match route["reason"].as_str() {
            None => format!("{component} routes {signal}"),
            Some(reason) => format!("{component} does not route {signal}: {reason}"),
        };
        let _ = writeln!(text, "{}", escape_control(&line));
    }

    for (list, prefix) in [("problems", ""), ("warnings", "warning: ")] {
        for problem in cluster_status[list].as_array().into_iter().flatten() {
            let _ = writeln!(
                text,
                "{prefix}{}",
                escape_control(&string(&problem["message"]))
            );
        }
    }
    (text, cluster_status["problems"][0].is_null())
}

/// Builds the cluster options from the flags. Returns `None` if clustering is disabled.
///
/// # Errors
///
/// If a flag is missing or invalid.
pub(super) fn node_options(
    flags: &ClusterOptions,
    admin: &ListenAddress,
) -> Result<Option<NodeOptions>, CommandError> {
    if !flags.enabled {
        return Ok(None);
    }
    if flags.rejoin_interval.is_zero() {
        return Err("--cluster.rejoin-interval must be longer than 0s".into());
    }

    let keys = match (&flags.key_file, flags.insecure) {
        (Some(path), _) => ClusterKeys::File(path.clone()),
        (None, true) => ClusterKeys::Public,
        (None, false) => {
            return Err(
                "--cluster.enabled requires a shared key: create one with `corten cluster key \
                 > FILE` and pass it to each node with --cluster.key-file=FILE, or use \
                 --cluster.insecure-gossip on a trusted network"
                    .into(),
            );
        }
    };

    let name = match &flags.node_name {
        Some(name) => name.clone(),
        None => hostname()?,
    };
    let listen = gossip_listen_address(flags, admin)?;
    let advertise = advertised_address(flags, listen)?;
    let peer = reachable_by(peer_listen_address(flags, listen)?, advertise);
    let listen = reachable_by(listen, advertise);
    if listen.is_ipv4() != advertise.is_ipv4() && !listen.ip().is_unspecified() {
        return Err(format!(
            "the gossip listen address {listen} and the advertised address {advertise} use \
             different IP versions; change --cluster.listen-addr (such as to [::]:{}) or \
             --cluster.advertise-address",
            listen.port()
        )
        .into());
    }

    let seeds = JoinAddresses::parse(flags.join.iter().map(String::as_str), listen.port());
    Ok(Some(NodeOptions {
        cluster: flags.name.clone(),
        name,
        zone: flags.zone.clone().filter(|zone| !zone.is_empty()),
        listen,
        advertise,
        peer_listen: ListenAddress::Tcp(peer.to_string()),
        peer_advertise: SocketAddr::new(advertise.ip(), peer.port()),
        seeds: seeds.map_err(|error| format!("--cluster.join-addresses: {error}"))?,
        join_peers_max: flags.join_peers_max,
        rejoin_interval: flags.rejoin_interval,
        wait: MinimumSize {
            size: flags.wait_size,
            timeout: flags.wait_timeout,
        },
        keys,
        balance_interval: flags.balance_interval,
        order_timeout: flags
            .order_timeout
            .map_or(OrderTimeout::DEFAULT, OrderTimeout::fixed),
    }))
}

/// Widens "all interfaces" to IPv6 if peers connect over IPv6. `[::]` accepts IPv4 as well.
fn reachable_by(listen: SocketAddr, advertise: SocketAddr) -> SocketAddr {
    if listen.ip().is_unspecified() && advertise.is_ipv6() {
        (Ipv6Addr::UNSPECIFIED, listen.port()).into()
    } else {
        listen
    }
}

fn hostname() -> Result<String, CommandError> {
    let name = hostname::get()
        .ok()
        .and_then(|name| name.into_string().ok());
    name.filter(|name| !name.is_empty())
        .ok_or_else(|| "cannot determine the host name; set --cluster.node-name".into())
}

fn gossip_listen_address(
    flags: &ClusterOptions,
    admin: &ListenAddress,
) -> Result<SocketAddr, CommandError> {
    const FLAG: &str = "--cluster.listen-addr";
    match (&flags.gossip_listen, admin) {
        (Some(text), _) => parse_socket_address(FLAG, text),
        (None, ListenAddress::Tcp(text)) => {
            let port = text.rsplit_once(':').map_or("0", |(_, port)| port);
            parse_socket_address(FLAG, &format!(":{port}"))
        }
        (None, _) => parse_socket_address(FLAG, ":0"),
    }
}

fn peer_listen_address(
    flags: &ClusterOptions,
    listen: SocketAddr,
) -> Result<SocketAddr, CommandError> {
    const FLAG: &str = "--cluster.peer-listen-addr";
    if let Some(text) = &flags.peer_listen {
        return parse_socket_address(FLAG, text);
    }
    let port = listen.port().checked_add(1);
    let port =
        port.ok_or_else(|| format!("{FLAG} is required because the gossip port is 65535"))?;
    Ok(SocketAddr::new(listen.ip(), port))
}

/// Parses a listen address, which needs a fixed port so that it can be advertised.
fn parse_socket_address(flag: &str, text: &str) -> Result<SocketAddr, CommandError> {
    let (host, port) = text.rsplit_once(':').unwrap_or((text, "0"));
    let invalid = |cause: &str| format!("{flag}: {cause}");
    let port: u16 = port
        .parse()
        .map_err(|_| invalid("the port is not a valid number"))?;
    if port == 0 {
        return Err(invalid("a fixed, non-zero port is required").into());
    }
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let ip = match host {
        "" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        host => host
            .parse()
            .map_err(|_| invalid("the host must be an IP address, not a name"))?,
    };
    Ok(SocketAddr::new(ip, port))
}

/// Resolves a host name or IP address with an optional port. Prefers the IP version of `listen`.
fn resolve_advertised(text: &str, listen: SocketAddr) -> Result<SocketAddr, CommandError> {
    let invalid =
        |cause: &str| format!("--cluster.advertise-address: cannot resolve {text:?}: {cause}");
    let host = text.trim_start_matches('[').trim_end_matches(']');
    let addresses = if host.parse::<IpAddr>().is_ok() || !text.contains(':') {
        (host, listen.port()).to_socket_addrs()
    } else {
        text.to_socket_addrs()
    };
    addresses
        .map_err(|error| invalid(&error.to_string()))?
        .min_by_key(|address| address.is_ipv6() != listen.is_ipv6())
        .ok_or_else(|| invalid("the name has no address").into())
}

fn advertised_address(
    flags: &ClusterOptions,
    listen: SocketAddr,
) -> Result<SocketAddr, CommandError> {
    if let Some(text) = &flags.advertise {
        return resolve_advertised(text, listen);
    }
    if !listen.ip().is_unspecified() {
        return Ok(listen);
    }

    let names = &flags.interfaces;
    let is_selected = |name: &str| names.iter().any(|other| other == name || other == "all");
    let interfaces = if_addrs::get_if_addrs()
        .map_err(|error| format!("cannot list the network interfaces: {error}"))?;
    let mut addresses: Vec<IpAddr> = interfaces
        .iter()
        .filter(|interface| is_selected(&interface.name) && !interface.is_loopback())
        .map(if_addrs::Interface::ip)
        .collect();
    // Prefer IPv4, as Alloy does.
    addresses.sort_by_key(IpAddr::is_ipv6);

    let ip = addresses.first().ok_or_else(|| {
        format!(
            "none of the network interfaces {} has a non-loopback address; set \
             --cluster.advertise-interfaces or --cluster.advertise-address",
            names.join(", ")
        )
    })?;
    Ok(SocketAddr::new(*ip, listen.port()))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use serde_json::json;

    use super::*;
    use crate::cli::{Cli, Command};

    fn parse_flags(flags: &[&str]) -> Result<Option<NodeOptions>, String> {
        let arguments = ["corten", "run"].iter().chain(flags).map(OsString::from);
        let cli = Cli::read(arguments).map_err(|error| error.to_string())?;
        let Command::Run(options) = cli.command else {
            panic!("not a run");
        };
        node_options(&options.cluster, &options.listen).map_err(|error| error.to_string())
    }

    const KEY: &str = "--cluster.key-file=k";

    #[test]
    fn clustering_is_opt_in_and_requires_a_key() {
        assert!(parse_flags(&[]).unwrap().is_none());
        assert!(parse_flags(&["--cluster.enabled=false"]).unwrap().is_none());
        let error = parse_flags(&["--cluster.enabled"]).unwrap_err();
        assert!(error.contains("--cluster.key-file"), "{error}");
        let open = [
            "--cluster.enabled",
            "--cluster.insecure-gossip",
            "--cluster.advertise-address=10.0.0.1",
        ];
        assert!(matches!(
            parse_flags(&open).unwrap().unwrap().keys,
            ClusterKeys::Public
        ));
    }

    #[test]
    fn gossip_port_defaults_to_the_admin_port() {
        let base = [
            "--cluster.enabled",
            KEY,
            "--cluster.advertise-address=10.0.0.1",
        ];
        let options = parse_flags(&base).unwrap().unwrap();
        assert_eq!(options.listen, "0.0.0.0:12345".parse().unwrap());
        assert_eq!(options.advertise, "10.0.0.1:12345".parse().unwrap());

        let own = [
            "--cluster.enabled=true",
            KEY,
            "--cluster.listen-addr=127.0.0.1:7946",
        ];
        let options = parse_flags(&own).unwrap().unwrap();
        assert_eq!(options.listen, options.advertise);

        for invalid in [
            "--cluster.listen-addr=localhost:1",
            "--cluster.listen-addr=127.0.0.1:0",
            "--cluster.advertise-address=a:b:c",
            "--cluster.join-addresses=k8s+x",
            "--cluster.rejoin-interval=0s",
        ] {
            let flags = [
                "--cluster.enabled",
                KEY,
                "--cluster.advertise-interfaces=all",
                invalid,
            ];
            let error = parse_flags(&flags).unwrap_err();
            let flag = invalid.split('=').next().unwrap();
            assert!(error.contains(flag), "{error}");
        }

        let nowhere = [
            "--cluster.enabled",
            KEY,
            "--cluster.advertise-interfaces=none0",
        ];
        assert!(parse_flags(&nowhere).unwrap_err().contains("none0"));
    }

    #[test]
    fn empty_zone_means_none() {
        let parse = |zone: &str| {
            let flag = format!("--cluster.zone={zone}");
            let flags = [
                "--cluster.enabled",
                KEY,
                "--cluster.listen-addr=127.0.0.1:1",
                &flag,
            ];
            parse_flags(&flags).map(|options| options.unwrap().zone)
        };
        assert_eq!(parse(""), Ok(None));
        assert_eq!(parse("eu-west-1a"), Ok(Some("eu-west-1a".to_owned())));
        for invalid in ["a\nb", "a ", &"a".repeat(254)] {
            assert!(parse(invalid).unwrap_err().contains("--cluster.zone"));
        }
    }

    #[test]
    fn advertised_address_can_be_a_host_name() {
        let listen = "0.0.0.0:7946".parse().unwrap();
        for (text, expected) in [
            ("localhost", "127.0.0.1:7946"),
            ("localhost:1", "127.0.0.1:1"),
        ] {
            assert_eq!(
                resolve_advertised(text, listen).unwrap().to_string(),
                expected
            );
        }
    }

    #[test]
    fn wildcard_addresses_follow_the_advertised_ip_version() {
        let options = |listen: &str, advertise: &str| {
            let listen = format!("--cluster.listen-addr={listen}");
            let advertise = format!("--cluster.advertise-address={advertise}");
            parse_flags(&["--cluster.enabled", KEY, &listen, &advertise])
        };
        for (listen, advertise, host) in [
            (":7946", "fd00::1", "[::]"),
            ("0.0.0.0:7946", "[fd00::1]:7946", "[::]"),
            ("[::]:7946", "10.0.0.1", "[::]"),
            (":7946", "10.0.0.1", "0.0.0.0"),
        ] {
            let options = options(listen, advertise).unwrap().unwrap();
            assert_eq!(options.listen.to_string(), format!("{host}:7946"));
            assert_eq!(
                options.peer_listen,
                ListenAddress::Tcp(format!("{host}:7947"))
            );
            assert_eq!(options.peer_advertise.ip(), options.advertise.ip());
        }
        let error = options("127.0.0.1:7946", "fd00::1").unwrap_err();
        assert!(error.contains("different IP versions"), "{error}");
    }

    #[test]
    fn status_lists_members_and_problems() {
        let peer = json!({
            "name": "a", "addr": "10.0.0.1:12345", "isSelf": true, "state": "participant",
            "version": "0.3.0", "configuration": "0123456789abcdef", "pendingBytes": 7,
            "workRate": 4096,
        });
        let mut cluster_status = json!({ "peers": [peer], "problems": [] });
        let (text, is_healthy) = format_members(&cluster_status);
        assert!(is_healthy, "{text}");
        assert!(
            text.contains("a *")
                && text.contains(" CONFIGURATION\n")
                && text.contains(" active ")
                && text.contains(" 7 0123456789ab\n"),
            "{text}"
        );
        cluster_status["problems"] = json!([{ "message": "unreachable members: b" }]);
        let (text, is_healthy) = format_members(&cluster_status);
        assert!(!is_healthy);
        assert!(text.ends_with("\nunreachable members: b\n"), "{text}");
    }
}
