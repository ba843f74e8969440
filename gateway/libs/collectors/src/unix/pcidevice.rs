//! Collects the identity, link state and power state of PCI devices.

use std::fs;

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, parse_number},
    page::ExpositionWriter,
};

const ADDRESS: [&str; 4] = ["segment", "bus", "device", "function"];
const PARENT: [&str; 4] = [
    "parent_segment",
    "parent_bus",
    "parent_device",
    "parent_function",
];

/// The files that identify a device, and their labels.
const IDS: [(&str, &str); 6] = [
    ("class", "class_id"),
    ("vendor", "vendor_id"),
    ("device", "device_id"),
    ("subsystem_vendor", "subsystem_vendor_id"),
    ("subsystem_device", "subsystem_device_id"),
    ("revision", "revision"),
];

/// Numeric files: the file, the metric name, the scale factor, and the value if unknown.
const NUMBERS: [(&str, &str, f64, f64); 9] = [
    ("max_link_speed", "max_link_transfers_per_second", 1e9, -1.0),
    ("max_link_width", "max_link_width", 1.0, -1.0),
    (
        "current_link_speed",
        "current_link_transfers_per_second",
        1e9,
        -1.0,
    ),
    ("current_link_width", "current_link_width", 1.0, -1.0),
    ("d3cold_allowed", "d3cold_allowed", 1.0, 0.0),
    (
        "sriov_drivers_autoprobe",
        "sriov_drivers_autoprobe",
        1.0,
        0.0,
    ),
    ("sriov_numvfs", "sriov_numvfs", 1.0, 0.0),
    ("sriov_totalvfs", "sriov_totalvfs", 1.0, 0.0),
    ("sriov_vf_total_msix", "sriov_vf_total_msix", 1.0, 0.0),
];

const POWER_STATES: [&str; 7] = ["D0", "D1", "D2", "D3hot", "D3cold", "unknown", "error"];

pub(super) fn collect_pcidevice(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let devices = unix.options.paths.sys("bus/pci/devices");
    for device in devices.map_err(|error| CollectError::at("bus/pci/devices", &error))? {
        if let Some(address) = split_address(&device.name) {
            let labels: Vec<_> = ADDRESS.into_iter().zip(address).collect();
            write_info(page, &device, &labels);
            write_values(page, &device, &labels);
        }
    }
    Ok(())
}

/// Splits an address such as `0000:00:1f.3`. Returns `None` for a root such as `pci0000:00`.
fn split_address(name: &str) -> Option<[&str; 4]> {
    name.split([':', '.']).collect::<Vec<_>>().try_into().ok()
}

fn write_info(page: &mut ExpositionWriter, device: &SysfsDirectory, labels: &[(&str, &str)]) {
    let target = fs::read_link(&device.path).unwrap_or_default();
    let parent = target
        .parent()
        .and_then(|parent| split_address(parent.file_name()?.to_str()?));
    let ids = IDS.map(|(file, label)| (label, device.text(file).unwrap_or_default()));
    let mut info = labels.to_vec();
    info.extend(PARENT.into_iter().zip(parent.unwrap_or(["*"; 4])));
    info.extend(ids.iter().map(|(label, id)| (*label, &**id)));
    page.info(
        "node_pcidevice_info",
        "IDs and parent bridge of the PCI device.",
        &info,
    );
}

fn write_values(page: &mut ExpositionWriter, device: &SysfsDirectory, labels: &[(&str, &str)]) {
    for (file, part, factor, unknown) in NUMBERS {
        let text = device.text(file).unwrap_or_default();
        let value = text.split(' ').next().and_then(parse_number);
        let value = value.map_or(unknown, |value| value * factor);
        page.gauge(
            &format!("node_pcidevice_{part}"),
            "A PCI device attribute from sysfs.",
            labels,
            value,
        );
    }
    if let Some(node) = device.number("numa_node").filter(|node| *node >= 0.0) {
        page.gauge(
            "node_pcidevice_numa_node",
            "The NUMA node of a PCI device.",
            labels,
            node,
        );
    }
    if let Some(state) = device.text("power_state") {
        let help = "The power state of a PCI device.";
        page.state_set(
            "node_pcidevice_power_state",
            help,
            labels,
            &POWER_STATES,
            &state,
        );
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::unix::testing::{assert_lines, collect_with, create_tree, options_under};

    #[test]
    fn exposes_parent_bridge_and_link() {
        let root = create_tree(&[
            (
                "sys/devices/pci0000:00/0000:00:02.1/max_link_speed",
                "Unknown\n",
            ),
            ("sys/devices/pci0000:00/0000:00:02.1/numa_node", "-1\n"),
            (
                "sys/devices/pci0000:00/0000:00:02.1/0000:3b:00.0/class",
                "0x010802\n",
            ),
            (
                "sys/devices/pci0000:00/0000:00:02.1/0000:3b:00.0/max_link_speed",
                "2.5 GT/s PCIe\n",
            ),
            (
                "sys/devices/pci0000:00/0000:00:02.1/0000:3b:00.0/current_link_speed",
                "8 GT/s\n",
            ),
            (
                "sys/devices/pci0000:00/0000:00:02.1/0000:3b:00.0/power_state",
                "D3hot\n",
            ),
        ]);
        let links = root.path().join("sys/bus/pci/devices");
        fs::create_dir_all(&links).unwrap();
        let bridge = "../../../devices/pci0000:00/0000:00:02.1";
        symlink(bridge, links.join("0000:00:02.1")).unwrap();
        symlink(format!("{bridge}/0000:3b:00.0"), links.join("0000:3b:00.0")).unwrap();

        let text = collect_with(collect_pcidevice, options_under(root.path()));
        assert_lines(
            &text,
            &[
                r#"node_pcidevice_max_link_transfers_per_second{segment="0000",bus="00",device="02",function="1"} -1"#,
                r#"node_pcidevice_max_link_transfers_per_second{segment="0000",bus="3b",device="00",function="0"} 2500000000"#,
                r#"node_pcidevice_current_link_transfers_per_second{segment="0000",bus="3b",device="00",function="0"} 8000000000"#,
                r#"node_pcidevice_power_state{segment="0000",bus="3b",device="00",function="0",state="D3hot"} 1"#,
            ],
        );
        for part in [
            r#"function="1",parent_segment="*""#,
            r#"parent_device="02",parent_function="1",class_id="0x010802""#,
        ] {
            assert!(text.contains(part), "{part} is missing in {text}");
        }
        assert!(!text.contains("numa_node"), "{text}");
    }
}
