//! Collects link modes, driver information and statistics of network devices.
//!
//! Link modes are read over netlink. The rest is only available through an `ioctl` that has no safe
//! wrapper, so this runs the `ethtool` program.

use std::{collections::BTreeMap, io, sync::LazyLock};

use regex::Regex;

use super::{
    CollectError, NameFilter, UnixCollector, block_on,
    netlink::{
        GenericFamily, NLA_F_NESTED, decode_string, encode_attribute, find_attribute,
        find_unsigned, record_payload, split_records,
    },
    run_program,
};
use crate::{
    files::{count, parse_number},
    page::ExpositionWriter,
};

const MSG_LINKMODES_GET: u8 = 4;
const HEADER_DEV_NAME: u16 = 2;
const LINKMODES_HEADER: u16 = 1;
const LINKMODES_AUTONEG: u16 = 2;
const LINKMODES_OURS: u16 = 3;
const BITSET_BITS: u16 = 3;
const BITSET_BIT_NAME: u16 = 2;
const BITSET_BIT_VALUE: u16 = 3;

const PORTS: [&str; 6] = ["TP", "AUI", "MII", "FIBRE", "BNC", "Backplane"];

/// The link modes that denote capabilities, and their metric names.
const ABILITIES: [(&str, &str); 3] = [
    ("Autoneg", "autonegotiate"),
    ("Pause", "pause"),
    ("Asym_Pause", "asymmetricpause"),
];

/// Keys of `ethtool --driver`, and their labels.
const DRIVER: [(&str, &str); 5] = [
    ("bus-info", "bus_info"),
    ("driver", "driver"),
    ("expansion-rom-version", "expansion_rom_version"),
    ("firmware-version", "firmware_version"),
    ("version", "version"),
];

/// Statistics whose metric names get the suffix `_total`.
const TOTALS: [&str; 7] = [
    "rx_bytes",
    "rx_dropped",
    "rx_errors",
    "rx_packets",
    "tx_bytes",
    "tx_errors",
    "tx_packets",
];

/// Matches the characters that are collapsed to one underscore in a name.
static ILLEGAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("_*[^0-9A-Za-z_]+_*").expect("the pattern is valid"));

pub(super) fn collect_ethtool(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let options = &unix.options;
    let mut devices = options
        .paths
        .sys("class/net")
        .map_err(|error| CollectError::at("class/net", &error))?;
    devices.retain(|device| options.ethtool_devices.matches(&device.name));

    // Kernels before 5.6 lack this netlink family.
    let family = GenericFamily::open("ethtool");
    for device in &devices {
        // Many devices have no link modes.
        if let Ok(family) = &family
            && let Ok(modes) = link_modes(family, &device.name)
        {
            write_modes(page, &device.name, &modes);
        }
    }

    for device in &devices {
        if let Some(driver) = run_ethtool("--driver", &device.name)? {
            write_driver(page, &device.name, &driver);
        }
        if let Some(statistics) = run_ethtool("--statistics", &device.name)? {
            write_statistics(page, &device.name, &statistics, &options.ethtool_metrics);
        }
    }
    family
        .map(drop)
        .map_err(|error| CollectError::at("failed to query link modes over netlink", &error))
}

fn link_modes(family: &GenericFamily, device: &str) -> io::Result<Vec<u8>> {
    let name = encode_attribute(HEADER_DEV_NAME, format!("{device}\0").as_bytes());
    family.get(
        MSG_LINKMODES_GET,
        &encode_attribute(LINKMODES_HEADER | NLA_F_NESTED, &name),
    )
}

/// Runs `ethtool` and returns its output, or `None` if the driver does not support the option.
fn run_ethtool(option: &str, device: &str) -> Result<Option<String>, CollectError> {
    let output = block_on(run_program("ethtool", &[option, device]))?;
    Ok(output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned()))
}

fn write_modes(page: &mut ExpositionWriter, device: &str, message: &[u8]) {
    let device = ("device", device);
    // The kernel lists the supported modes and flags the advertised ones.
    let bits =
        find_attribute(message, LINKMODES_OURS).and_then(|ours| find_attribute(ours, BITSET_BITS));

    let mut supported = Vec::new();
    let mut advertised = Vec::new();
    for bit in split_records(bits.unwrap_or_default()).map(record_payload) {
        let mode = decode_string(find_attribute(bit, BITSET_BIT_NAME).unwrap_or_default());
        if find_attribute(bit, BITSET_BIT_VALUE).is_some() {
            advertised.push(mode.clone());
        }
        supported.push(mode);
    }

    for port in supported
        .iter()
        .filter(|mode| PORTS.contains(&mode.as_str()))
    {
        let help = "A port type that the device supports.";
        page.info(
            "node_network_supported_port_info",
            help,
            &[device, ("type", port)],
        );
    }
    for (category, modes) in [("supported", supported), ("advertised", advertised)] {
        for (mode, part) in ABILITIES {
            let has_it = f64::from(modes.iter().any(|own| own == mode));
            page.gauge(
                &format!("node_network_{part}_{category}"),
                "Whether the device supports or advertises this capability.",
                &[device],
                has_it,
            );
        }
        for mode in &modes {
            // Modes look like `1000baseT/Full`. Only `10000baseR_FEC` omits the duplex.
            let (mode, duplex) = mode.split_once('/').unwrap_or((mode, "Full"));
            if let Some(megabits) = mode
                .split_once("base")
                .and_then(|(speed, _)| parse_number(speed))
            {
                let labels = [
                    device,
                    ("duplex", &duplex.to_ascii_lowercase()),
                    ("mode", mode),
                ];
                let name = format!("node_network_{category}_speed_bytes");
                page.gauge(
                    &name,
                    "Speed of the link mode in bytes per second.",
                    &labels,
                    megabits * 1e6 / 8.0,
                );
            }
        }
    }

    let is_on = count(find_unsigned(message, LINKMODES_AUTONEG).unwrap_or_default());
    page.gauge(
        "node_network_autonegotiate",
        "Whether autonegotiation is enabled.",
        &[device],
        is_on,
    );
}

fn write_driver(page: &mut ExpositionWriter, device: &str, text: &str) {
    let fields: BTreeMap<&str, &str> = text
        .lines()
        .filter_map(|line| line.split_once(": "))
        .collect();
    let mut labels = vec![("device", device)];
    labels.extend(DRIVER.map(|(key, label)| (label, fields.get(key).copied().unwrap_or_default())));
    page.info(
        "node_ethtool_info",
        "Driver and firmware information of the device.",
        &labels,
    );
}

fn write_statistics(page: &mut ExpositionWriter, device: &str, text: &str, filter: &NameFilter) {
    // Names may contain colons, and leading spaces beyond `ethtool`'s indent of five.
    let lines = text
        .lines()
        .filter_map(|line| line.strip_prefix("     ")?.rsplit_once(": "));
    let mut metrics: BTreeMap<String, Option<f64>> = BTreeMap::new();
    for (statistic, value) in lines {
        let statistic = ILLEGAL.replace_all(statistic, "_");
        if filter.matches(&statistic) {
            // Drop statistics whose names collide, since the value would be ambiguous.
            metrics
                .entry(build_metric_name(&statistic))
                .and_modify(|value| *value = None)
                .or_insert(parse_number(value));
        }
    }
    for (name, value) in metrics {
        if let Some(value) = value {
            page.untyped(
                &name,
                "A statistic reported by the device's driver.",
                &[("device", device)],
                value,
            );
        }
    }
}

fn build_metric_name(statistic: &str) -> String {
    let mut name = String::from("node_ethtool");
    for word in statistic
        .to_ascii_lowercase()
        .trim_start_matches('_')
        .split('_')
    {
        name.push('_');
        name.push_str(match word {
            "rx" => "received",
            "tx" => "transmitted",
            word => word,
        });
    }
    if TOTALS.contains(&statistic) {
        name.push_str("_total");
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, render_page};

    #[test]
    fn exposes_supported_and_advertised_modes() {
        let bit = |name: &str, is_advertised: bool| {
            let mut bit = encode_attribute(2, format!("{name}\0").as_bytes());
            if is_advertised {
                bit.extend(encode_attribute(3, &[]));
            }
            encode_attribute(1, &bit)
        };
        let bits = [
            bit("10baseT/Half", false),
            bit("100000baseSR4/Full", true),
            bit("FIBRE", true),
            bit("Pause", false),
        ];
        let message = [
            encode_attribute(2, &[1]),
            encode_attribute(3, &encode_attribute(3, &bits.concat())),
        ]
        .concat();

        let text = render_page(|page| write_modes(page, "a", &message));
        assert_lines(
            &text,
            &[
                r#"node_network_supported_speed_bytes{device="a",duplex="half",mode="10baseT"} 1250000"#,
                r#"node_network_advertised_speed_bytes{device="a",duplex="full",mode="100000baseSR4"} 12500000000"#,
                r#"node_network_supported_port_info{device="a",type="FIBRE"} 1"#,
                r#"node_network_pause_supported{device="a"} 1"#,
                r#"node_network_pause_advertised{device="a"} 0"#,
                r#"node_network_autonegotiate{device="a"} 1"#,
            ],
        );
        assert_eq!(text.matches("advertised_speed_bytes{").count(), 1, "{text}");
    }

    #[test]
    fn sanitizes_statistic_names_and_drops_collisions() {
        let printed = "NIC statistics:\n     rx_bytes: 5\n     [0]: tx_ucast: 6\n       LRO pkts rx: 7\n     \
                       a.b: 1\n     a-b: 2\n     secret: 3\n     twice tx: 100\n     twice tx: 7\n";
        let filter = NameFilter {
            exclude: None,
            include: Regex::new("x|a_b").ok(),
        };
        let text = render_page(|page| {
            write_statistics(page, "a", printed, &filter);
            write_driver(
                page,
                "a",
                "driver: e1000\nversion: 7\nfirmware-version: \nbus-info: 0000:00:03.0\n",
            );
        });

        assert_lines(
            &text,
            &[
                r#"node_ethtool_received_bytes_total{device="a"} 5"#,
                r#"node_ethtool_0_transmitted_ucast{device="a"} 6"#,
                r#"node_ethtool_lro_pkts_received{device="a"} 7"#,
            ],
        );
        assert!(
            text.contains(r#"bus_info="0000:00:03.0",driver="e1000""#),
            "{text}"
        );
        for absent in ["a_b", "secret", "twice"] {
            assert!(!text.contains(absent), "{text}");
        }
    }
}
