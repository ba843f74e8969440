//! Collects statistics of wireless devices and their stations.

use std::io;

use super::{
    CollectError, UnixCollector,
    netlink::{
        GenericFamily, Messages, decode_string, encode_attribute, find_attribute, find_unsigned,
    },
};
use crate::{files::count, page::ExpositionWriter};

const CMD_GET_INTERFACE: u8 = 5;
const CMD_GET_STATION: u8 = 17;
const CMD_GET_SCAN: u8 = 32;
const ATTR_IFINDEX: u16 = 3;
const ATTR_IFNAME: u16 = 4;
const ATTR_MAC: u16 = 6;
const ATTR_STA_INFO: u16 = 21;
const ATTR_WIPHY_FREQ: u16 = 38;
const ATTR_BSS: u16 = 47;
const BSS_BSSID: u16 = 1;
const BSS_INFORMATION_ELEMENTS: u16 = 6;
const BSS_STATUS: u16 = 9;
const STA_INFO_SIGNAL: u16 = 7;
const STA_INFO_TX_BITRATE: u16 = 8;
const STA_INFO_RX_BITRATE: u16 = 14;
const RATE_INFO_BITRATE: u16 = 1;
const RATE_INFO_BITRATE32: u16 = 5;

/// A station's metric names, their attributes (widest first), and their divisors.
const NUMBERS: [(&str, &[u16], f64); 9] = [
    ("connected_seconds_total", &[16], 1.0),
    ("inactive_seconds", &[1], 1000.0),
    ("receive_bytes_total", &[23, 2], 1.0),
    ("transmit_bytes_total", &[24, 3], 1.0),
    ("received_packets_total", &[9], 1.0),
    ("transmitted_packets_total", &[10], 1.0),
    ("transmit_retries_total", &[11], 1.0),
    ("transmit_failed_total", &[12], 1.0),
    ("beacon_loss_total", &[18], 1.0),
];

pub(super) fn collect_wifi(
    _: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    GenericFamily::open("nl80211")
        .and_then(|family| {
            write_metrics(page, |command, attributes| family.dump(command, attributes))
        })
        .map_err(|error| CollectError::at("nl80211", &error))
}

fn write_metrics(
    page: &mut ExpositionWriter,
    dump: impl Fn(u8, &[u8]) -> io::Result<Messages>,
) -> io::Result<()> {
    for interface in dump(CMD_GET_INTERFACE, &[])? {
        // A peer-to-peer discovery interface has no network device.
        let (Some(name), Some(index)) = (
            find_attribute(&interface, ATTR_IFNAME),
            find_attribute(&interface, ATTR_IFINDEX),
        ) else {
            continue;
        };
        let name = decode_string(name);
        let index = encode_attribute(ATTR_IFINDEX, index);

        let device = ("device", &*name);
        let megahertz = count(find_unsigned(&interface, ATTR_WIPHY_FREQ).unwrap_or_default());
        let help = "Operating frequency of the device in hertz.";
        page.gauge(
            "node_wifi_interface_frequency_hertz",
            help,
            &[device],
            megahertz * 1e6,
        );

        let networks = dump(CMD_GET_SCAN, &index)?;
        networks
            .iter()
            .find_map(|network| write_network(page, device, network));

        let stations = match dump(CMD_GET_STATION, &index) {
            // Not every driver lists stations.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::Unsupported | io::ErrorKind::NotFound
                ) =>
            {
                continue;
            }
            stations => stations?,
        };
        for station in stations {
            write_station(page, device, &station);
        }
    }
    Ok(())
}

/// Exposes a network if the device has joined it. Other scan results have no status.
fn write_network(page: &mut ExpositionWriter, device: (&str, &str), message: &[u8]) -> Option<()> {
    let network = find_attribute(message, ATTR_BSS)?;
    let mode = match find_unsigned(network, BSS_STATUS)? {
        0 | 1 => "client",
        2 => "ad-hoc",
        _ => "unknown",
    };
    let ssid = find_attribute(network, BSS_INFORMATION_ELEMENTS).and_then(find_ssid);
    let labels = [
        device,
        ("bssid", &mac_address(find_attribute(network, BSS_BSSID)?)),
        ("ssid", &String::from_utf8_lossy(ssid.unwrap_or_default())),
        ("mode", mode),
    ];
    page.info(
        "node_wifi_station_info",
        "The network that the device has joined.",
        &labels,
    );
    Some(())
}

/// Returns the SSID, which is information element 0.
fn find_ssid(mut elements: &[u8]) -> Option<&[u8]> {
    loop {
        let ([id, length], rest) = elements.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(usize::from(*length))?;
        if *id == 0 {
            return Some(value);
        }
        elements = rest;
    }
}

fn write_station(page: &mut ExpositionWriter, device: (&str, &str), message: &[u8]) -> Option<()> {
    let address = mac_address(find_attribute(message, ATTR_MAC)?);
    let info = find_attribute(message, ATTR_STA_INFO)?;
    let mut write_metrics = |part: &str, value: f64| {
        let labels = [device, ("mac_address", &address)];
        page.by_name(
            &format!("node_wifi_station_{part}"),
            "A statistic of the wireless station.",
            &labels,
            value,
        );
    };
    let first = |attributes: &[u8], kinds: &[u16]| {
        count(
            kinds
                .iter()
                .find_map(|kind| find_unsigned(attributes, *kind))
                .unwrap_or_default(),
        )
    };

    for (part, kinds, units) in NUMBERS {
        write_metrics(part, first(info, kinds) / units);
    }
    for (part, kind) in [
        ("receive_bits_per_second", STA_INFO_RX_BITRATE),
        ("transmit_bits_per_second", STA_INFO_TX_BITRATE),
    ] {
        let rate = find_attribute(info, kind).unwrap_or_default();
        write_metrics(
            part,
            first(rate, &[RATE_INFO_BITRATE32, RATE_INFO_BITRATE]) * 1e5,
        );
    }

    let signal = find_attribute(info, STA_INFO_SIGNAL).and_then(<[u8]>::first);
    write_metrics(
        "signal_dbm",
        signal.map_or(0.0, |signal| signal.cast_signed().into()),
    );
    Some(())
}

fn mac_address(bytes: &[u8]) -> String {
    let parts: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    parts.join(":")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, render_page};

    const PEER: [u8; 6] = [2, 0, 0, 0, 0xab, 1];

    fn encode_number(kind: u16, value: u32) -> Vec<u8> {
        encode_attribute(kind, &value.to_ne_bytes())
    }

    fn mock_kernel(command: u8, attributes: &[u8]) -> Messages {
        if command == 5 {
            return vec![
                encode_number(1, 0),
                [
                    encode_number(3, 7),
                    encode_attribute(4, b"wl0\0"),
                    encode_number(38, 5180),
                ]
                .concat(),
            ];
        }

        assert_eq!(attributes, encode_number(3, 7));
        if command == 32 {
            let other = [
                encode_attribute(1, &[9; 6]),
                encode_attribute(6, b"\0\x01x"),
            ]
            .concat();
            let joined = [
                encode_attribute(1, &PEER),
                encode_attribute(6, b"\x03\x01\x24\0\x04home"),
                encode_number(9, 1),
            ]
            .concat();
            return vec![encode_attribute(47, &other), encode_attribute(47, &joined)];
        }

        let info = [
            encode_number(1, 250),
            encode_number(2, 1),
            encode_attribute(23, &6_000_000_000_u64.to_ne_bytes()),
            encode_number(3, 77),
            encode_attribute(7, &[(-61_i8).cast_unsigned()]),
            encode_attribute(8, &encode_number(5, 8667)),
            encode_attribute(14, &encode_attribute(1, &540_u16.to_ne_bytes())),
        ];
        vec![
            [
                encode_attribute(6, &PEER),
                encode_attribute(21, &info.concat()),
            ]
            .concat(),
        ]
    }

    #[test]
    fn exposes_network_and_access_point() {
        let text = render_page(|page| {
            write_metrics(page, |command, attributes| {
                Ok(mock_kernel(command, attributes))
            })
            .unwrap()
        });
        let text = text.replace(r#"{device="wl0",mac_address="02:00:00:00:ab:01"}"#, "");
        assert_lines(
            &text,
            &[
                r#"node_wifi_interface_frequency_hertz{device="wl0"} 5180000000"#,
                r#"node_wifi_station_info{device="wl0",bssid="02:00:00:00:ab:01",ssid="home",mode="client"} 1"#,
                "node_wifi_station_inactive_seconds 0.25",
                "node_wifi_station_receive_bytes_total 6000000000",
                "node_wifi_station_transmit_bytes_total 77",
                "node_wifi_station_signal_dbm -61",
                "node_wifi_station_transmit_bits_per_second 866700000",
                "node_wifi_station_receive_bits_per_second 54000000",
            ],
        );
    }
}
