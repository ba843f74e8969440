//! Network devices: what went through them, and how they are set.

use super::{Fault, Unix};
use crate::{
    files::{Folder, number},
    page::Page,
};

/// The fields of a line of `/proc/net/dev`, in their order. The kernel adds up there what netlink tells apart.
const FIELDS: [&str; 16] = [
    "receive_bytes",
    "receive_packets",
    "receive_errs",
    "receive_drop",
    "receive_fifo",
    "receive_frame",
    "receive_compressed",
    "receive_multicast",
    "transmit_bytes",
    "transmit_packets",
    "transmit_errs",
    "transmit_drop",
    "transmit_fifo",
    "transmit_colls",
    "transmit_carrier",
    "transmit_compressed",
];

pub(super) fn netdev(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    for line in unix.options.paths.proc("net/dev")?.lines() {
        let Some((device, values)) = line.rsplit_once(':') else {
            continue;
        };
        let device = device.trim();
        if !unix.options.netdev.takes(device) {
            continue;
        }
        let mut show = |field: &str, value: f64| {
            let name = format!("node_network_{field}_total");
            let help = "A count of a network device.";
            page.counter(&name, help, &[("device", device)], value);
        };
        for (field, value) in FIELDS.iter().zip(values.split_ascii_whitespace()) {
            show(field, number(value).unwrap_or_default());
        }
        let class = unix.options.paths.sys.join("class/net").join(device);
        if let Some(value) = Folder::new(class).number("statistics/rx_nohandler") {
            show("receive_nohandler", value);
        }
    }
    Ok(())
}

/// Files of a device, and what they are called.
const PROPERTIES: [(&str, &str); 16] = [
    ("addr_assign_type", "address_assign_type"),
    ("carrier", "carrier"),
    ("carrier_changes", "carrier_changes_total"),
    ("carrier_up_count", "carrier_up_changes_total"),
    ("carrier_down_count", "carrier_down_changes_total"),
    ("dev_id", "device_id"),
    ("dormant", "dormant"),
    ("flags", "flags"),
    ("ifindex", "iface_id"),
    ("iflink", "iface_link"),
    ("link_mode", "iface_link_mode"),
    ("mtu", "mtu_bytes"),
    ("name_assign_type", "name_assign_type"),
    ("netdev_group", "net_dev_group"),
    ("tx_queue_len", "transmit_queue_length"),
    ("type", "protocol_type"),
];

/// The bit of a device's flags that says that somebody has switched it on.
const IS_UP: u64 = 1;

pub(super) fn netclass(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    for device in unix.options.paths.sys("class/net")? {
        let name = &*device.name;
        if !unix.options.netclass.takes(name) {
            continue;
        }
        let labels = [("device", name)];
        let get = |file: &str| device.text(file).unwrap_or_default();
        let state = get("operstate");
        let is_up = f64::from(u8::from(state == "up"));
        page.gauge(
            "node_network_up",
            "Whether a network device can be used.",
            &labels,
            is_up,
        );
        let flags = get("flags");
        let flags = u64::from_str_radix(flags.trim_start_matches("0x"), 16).unwrap_or_default();
        let info = [
            ("device", name.to_owned()),
            ("address", get("address")),
            ("broadcast", get("broadcast")),
            ("duplex", get("duplex")),
            ("operstate", state),
            (
                "adminstate",
                if flags & IS_UP == 0 { "down" } else { "up" }.to_owned(),
            ),
            ("ifalias", get("ifalias")),
        ];
        let info = info.each_ref().map(|(name, value)| (*name, &**value));
        page.info("node_network_info", "What a network device is.", &info);
        for (file, property) in PROPERTIES {
            let Some(value) = device.number(file) else {
                continue;
            };
            let name = format!("node_network_{property}");
            let help = "A property of a network device.";
            match property.ends_with("_total") {
                true => page.counter(&name, help, &labels, value),
                false => page.gauge(&name, help, &labels, value),
            }
        }
        if let Some(speed) = device.number("speed")
            && (speed >= 0.0 || !unix.options.netclass_ignore_invalid_speed)
        {
            let help = "Bytes a second that a network device can send.";
            page.gauge("node_network_speed_bytes", help, &labels, speed * 1e6 / 8.0);
        }
    }
    Ok(())
}
