//! Collects hardware data: DMI, memory errors, thermal zones, power and watchdogs.

use std::collections::HashMap;

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, parse_number},
    page::ExpositionWriter,
};

/// Files of `class/dmi/id`, and their labels.
const DMI: [(&str, &str); 20] = [
    ("bios_date", "bios_date"),
    ("bios_release", "bios_release"),
    ("bios_vendor", "bios_vendor"),
    ("bios_version", "bios_version"),
    ("board_asset_tag", "board_asset_tag"),
    ("board_name", "board_name"),
    ("board_serial", "board_serial"),
    ("board_vendor", "board_vendor"),
    ("board_version", "board_version"),
    ("chassis_asset_tag", "chassis_asset_tag"),
    ("chassis_serial", "chassis_serial"),
    ("chassis_vendor", "chassis_vendor"),
    ("chassis_version", "chassis_version"),
    ("product_family", "product_family"),
    ("product_name", "product_name"),
    ("product_serial", "product_serial"),
    ("product_sku", "product_sku"),
    ("product_uuid", "product_uuid"),
    ("product_version", "product_version"),
    ("sys_vendor", "system_vendor"),
];

pub(super) fn collect_dmi(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let directory = SysfsDirectory::new(unix.options.paths.sys.join("class/dmi/id"));
    // Only root can read the serial numbers.
    let found = DMI
        .iter()
        .filter_map(|(file, label)| Some((*label, directory.text(file)?)));
    let found: Vec<(&str, String)> = found.collect();
    if found.is_empty() {
        return Err(CollectError::NoData);
    }
    let labels: Vec<_> = found
        .iter()
        .map(|(label, value)| (*label, &**value))
        .collect();
    page.info(
        "node_dmi_info",
        "Hardware and firmware information from DMI.",
        &labels,
    );
    Ok(())
}

pub(super) fn collect_edac(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let controllers = unix
        .options
        .paths
        .sys("devices/system/edac/mc")
        .unwrap_or_default();
    for controller in controllers {
        let Some(index) = controller.strip_name_prefix("mc") else {
            continue;
        };
        let controller_label = ("controller", index);
        for (short, kind) in [("ce", "correctable"), ("ue", "uncorrectable")] {
            let help = "Number of memory errors.";
            if let Some(errors) = controller.number(&format!("{short}_count")) {
                let name = format!("node_edac_{kind}_errors_total");
                page.counter(&name, help, &[controller_label], errors);
            }
            let name = format!("node_edac_csrow_{kind}_errors_total");
            if let Some(errors) = controller.number(&format!("{short}_noinfo_count")) {
                page.counter(
                    &name,
                    help,
                    &[controller_label, ("csrow", "unknown")],
                    errors,
                );
            }

            for row in controller.subdirectories("") {
                let Some(csrow) = row.strip_name_prefix("csrow") else {
                    continue;
                };
                if let Some(errors) = row.number(&format!("{short}_count")) {
                    page.counter(&name, help, &[controller_label, ("csrow", csrow)], errors);
                }
                for channel in 0..16 {
                    let Some(errors) = row.number(&format!("ch{channel}_{short}_count")) else {
                        continue;
                    };
                    let label = row.text(&format!("ch{channel}_dimm_label"));
                    let label = label.map_or("unknown".to_owned(), |label| {
                        let label = label.replace('#', "").replace("csrow", "_csrow");
                        label.replace("channel", "_channel")
                    });
                    let channel = channel.to_string();
                    let labels = [
                        controller_label,
                        ("csrow", csrow),
                        ("channel", &*channel),
                        ("dimm_label", &*label),
                    ];
                    let name = format!("node_edac_channel_{kind}_errors_total");
                    page.counter(&name, help, &labels, errors);
                }
            }
        }
    }
    Ok(())
}

pub(super) fn collect_thermal_zones(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for device in unix.options.paths.sys("class/thermal")? {
        let kind = device.text("type").unwrap_or_default();
        if let Some(zone) = device.strip_name_prefix("thermal_zone") {
            if let Some(temperature) = device.number("temp") {
                let labels = [("zone", zone), ("type", &*kind)];
                let help = "Temperature of the thermal zone in degrees Celsius.";
                page.gauge(
                    "node_thermal_zone_temp",
                    help,
                    &labels,
                    temperature / 1000.0,
                );
            }
        } else if let Some(name) = device.strip_name_prefix("cooling_device") {
            let labels = [("name", name), ("type", &*kind)];
            for (file, metric, help) in [
                (
                    "cur_state",
                    "node_cooling_device_cur_state",
                    "Current throttle state of the cooling device.",
                ),
                (
                    "max_state",
                    "node_cooling_device_max_state",
                    "Maximum throttle state of the cooling device.",
                ),
            ] {
                if let Some(state) = device.number(file) {
                    page.gauge(metric, help, &labels, state);
                }
            }
        }
    }
    Ok(())
}

pub(super) fn collect_rapl(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut used: HashMap<String, u32> = HashMap::new();
    for zone in unix.options.paths.sys("class/powercap")? {
        let Some(name) = zone.text("name") else {
            continue;
        };
        let numbered = name
            .split_once('-')
            .and_then(|(name, index)| Some((name, index.parse().ok()?)));
        // A name without a number is indexed by its occurrence.
        let (name, index) = match numbered {
            Some((name, index)) => (name.to_owned(), index),
            None => (name.clone(), used.get(&name).copied().unwrap_or_default()),
        };
        used.insert(name.clone(), index + 1);

        // Readable only by root, because it is a side channel.
        let Some(energy) = zone.number("energy_uj") else {
            return Err(CollectError::NoData);
        };
        let characters = name
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' });
        let metric = format!("node_rapl_{}_joules_total", characters.collect::<String>());
        let index = index.to_string();
        let path = zone.path.to_string_lossy();
        let labels = [("index", &*index), ("path", &*path)];

        page.counter(
            &metric,
            "Energy consumed by the RAPL zone in joules.",
            &labels,
            energy / 1e6,
        );
    }
    Ok(())
}

/// A power supply's files, their metric names, and their divisors.
const SUPPLY: [(&str, &str, f64); 49] = [
    ("authentic", "authentic", 1.0),
    ("calibrate", "calibrate", 1.0),
    ("capacity", "capacity", 1.0),
    ("capacity_alert_max", "capacity_alert_max", 1.0),
    ("capacity_alert_min", "capacity_alert_min", 1.0),
    ("cycle_count", "cyclecount", 1.0),
    ("online", "online", 1.0),
    ("present", "present", 1.0),
    ("time_to_empty_now", "time_to_empty_seconds", 1.0),
    ("time_to_full_now", "time_to_full_seconds", 1.0),
    ("current_boot", "current_boot", 1e6),
    ("current_max", "current_max", 1e6),
    ("current_now", "current_ampere", 1e6),
    ("energy_empty", "energy_empty", 1e6),
    ("energy_empty_design", "energy_empty_design", 1e6),
    ("energy_full", "energy_full", 1e6),
    ("energy_full_design", "energy_full_design", 1e6),
    ("energy_now", "energy_watthour", 1e6),
    ("voltage_boot", "voltage_boot", 1e6),
    ("voltage_max", "voltage_max", 1e6),
    ("voltage_max_design", "voltage_max_design", 1e6),
    ("voltage_min", "voltage_min", 1e6),
    ("voltage_min_design", "voltage_min_design", 1e6),
    ("voltage_now", "voltage_volt", 1e6),
    ("voltage_ocv", "voltage_ocv", 1e6),
    ("charge_control_limit", "charge_control_limit", 1e6),
    ("charge_control_limit_max", "charge_control_limit_max", 1e6),
    ("charge_counter", "charge_counter", 1e6),
    ("charge_empty", "charge_empty", 1e6),
    ("charge_empty_design", "charge_empty_design", 1e6),
    ("charge_full", "charge_full", 1e6),
    ("charge_full_design", "charge_full_design", 1e6),
    ("charge_now", "charge_ampere", 1e6),
    ("charge_term_current", "charge_term_current", 1e6),
    ("constant_charge_current", "constant_charge_current", 1e6),
    (
        "constant_charge_current_max",
        "constant_charge_current_max",
        1e6,
    ),
    ("constant_charge_voltage", "constant_charge_voltage", 1e6),
    (
        "constant_charge_voltage_max",
        "constant_charge_voltage_max",
        1e6,
    ),
    ("precharge_current", "precharge_current", 1e6),
    ("input_current_limit", "input_current_limit", 1e6),
    ("power_now", "power_watt", 1e6),
    ("temp", "temp_celsius", 10.0),
    ("temp_alert_max", "temp_alert_max_celsius", 10.0),
    ("temp_alert_min", "temp_alert_min_celsius", 10.0),
    ("temp_ambient", "temp_ambient_celsius", 10.0),
    ("temp_ambient_max", "temp_ambient_max_celsius", 10.0),
    ("temp_ambient_min", "temp_ambient_min_celsius", 10.0),
    ("temp_max", "temp_max_celsius", 10.0),
    ("temp_min", "temp_min_celsius", 10.0),
];

const SUPPLY_INFO: [&str; 11] = [
    "capacity_level",
    "charge_type",
    "health",
    "manufacturer",
    "model_name",
    "serial_number",
    "status",
    "technology",
    "type",
    "usb_type",
    "scope",
];

pub(super) fn collect_power_supplies(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for supply in unix.options.paths.sys("class/power_supply")? {
        if !unix.options.power_supplies.matches(&supply.name) {
            continue;
        }
        let supply_label = ("power_supply", &*supply.name);
        for (file, name, unit) in SUPPLY {
            if let Some(value) = supply.number(file) {
                let name = format!("node_power_supply_{name}");
                page.gauge(
                    &name,
                    "A power supply attribute from sysfs.",
                    &[supply_label],
                    value / unit,
                );
            }
        }

        let texts = SUPPLY_INFO.map(|file| (file, supply.text(file).unwrap_or_default()));
        let present = texts.iter().filter(|(_, text)| !text.is_empty());
        let labels: Vec<_> = std::iter::once(supply_label)
            .chain(present.map(|(name, text)| (*name, &**text)))
            .collect();
        page.info(
            "node_power_supply_info",
            "Identifying information about the power supply.",
            &labels,
        );
    }
    Ok(())
}

const WATCHDOG: [(&str, &str); 7] = [
    ("bootstatus", "bootstatus"),
    ("fw_version", "fw_version"),
    ("nowayout", "nowayout"),
    ("timeleft", "timeleft_seconds"),
    ("timeout", "timeout_seconds"),
    ("pretimeout", "pretimeout_seconds"),
    ("access_cs0", "access_cs0"),
];

pub(super) fn collect_watchdogs(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    for watchdog in unix.options.paths.sys("class/watchdog")? {
        let name_label = ("name", &*watchdog.name);
        for (file, name) in WATCHDOG {
            if let Some(value) = watchdog.text(file).as_deref().and_then(parse_number) {
                let name = format!("node_watchdog_{name}");
                page.gauge(
                    &name,
                    "A watchdog attribute from sysfs.",
                    &[name_label],
                    value,
                );
            }
        }

        let files = [
            "options",
            "identity",
            "state",
            "status",
            "pretimeout_governor",
        ];
        let texts = files.map(|file| (file, watchdog.text(file).unwrap_or_default()));
        let labels: Vec<_> = std::iter::once(name_label)
            .chain(texts.iter().map(|(name, text)| (*name, &**text)))
            .collect();
        page.info(
            "node_watchdog_info",
            "Identity and state of the watchdog.",
            &labels,
        );
    }
    Ok(())
}
