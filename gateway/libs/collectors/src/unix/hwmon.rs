//! Collects hardware sensor readings such as temperatures, voltages and fan speeds. File names like
//! `temp1_input` encode the sensor type, number and property.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    path::Path,
};

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, parse_number},
    page::ExpositionWriter,
};

/// The sensor types that a file name can start with. Other files are ignored.
const KINDS: [&str; 14] = [
    "vrm",
    "beep_enable",
    "update_interval",
    "in",
    "cpu",
    "fan",
    "pwm",
    "temp",
    "curr",
    "power",
    "energy",
    "humidity",
    "intrusion",
    "freq",
];

/// The files of a sensor, by property.
type Sensor = BTreeMap<String, String>;

pub(super) fn collect_hwmon(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let chips: Vec<(String, String, SysfsDirectory)> = unix
        .options
        .paths
        .sys("class/hwmon")?
        .into_iter()
        .filter_map(|chip| Some((chip_id(&chip)?, chip.text("name").unwrap_or_default(), chip)))
        .collect();

    let mut chip_ids = HashMap::new();
    let mut names = HashMap::new();
    for (chip_id, name, _) in &chips {
        *chip_ids.entry(chip_id.clone()).or_insert(0) += 1;
        *names.entry((chip_id.clone(), name.clone())).or_insert(0) += 1;
    }

    for (chip_id, name, directory) in chips {
        let mut chip = chip_id.clone();
        // Several chips on one device are distinguished by name.
        if chip_ids[&chip_id] > 1 {
            let called = sanitize_name(&name);
            let suffix = if called.is_empty() || names[&(chip_id, name)] > 1 {
                sanitize_name(&directory.name)
            } else {
                called
            };
            chip = format!("{chip}_{suffix}");
        }
        if unix.options.chips.matches(&chip) {
            write_chip(page, &chip, &directory);
        }
    }
    Ok(())
}

/// Identifies a chip by its device path, falling back to its own name.
fn chip_id(chip: &SysfsDirectory) -> Option<String> {
    if let Ok(device) = fs::canonicalize(chip.path.join("device")) {
        let part = |path: Option<&Path>| {
            let name = path.and_then(Path::file_name).unwrap_or_default();
            sanitize_name(&name.to_string_lossy())
        };
        match (part(device.parent()), part(Some(&device))) {
            (_, name) if name.is_empty() => {}
            (bus, name) if bus.is_empty() => return Some(name),
            (bus, name) => return Some(format!("{bus}_{name}")),
        }
    }
    let real = fs::canonicalize(&chip.path).ok().map(SysfsDirectory::new);
    let names = [chip.text("name"), real.map(|directory| directory.name)];
    let mut names = names.into_iter().flatten().map(|name| sanitize_name(&name));
    names.find(|name| !name.is_empty())
}

/// Sanitizes `name` for use in a metric name.
fn sanitize_name(name: &str) -> String {
    let characters = name
        .chars()
        .map(|character| match character.to_ascii_lowercase() {
            character @ ('a'..='z' | '0'..='9' | ':' | '_') => character,
            _ => '_',
        });
    characters.collect::<String>().trim_matches('_').to_owned()
}

fn write_chip(page: &mut ExpositionWriter, chip: &str, directory: &SysfsDirectory) {
    let mut sensors = BTreeMap::new();
    read_sensors(&directory.path, &mut sensors);
    read_sensors(&directory.path.join("device"), &mut sensors);
    let name = sanitize_name(&directory.text("name").unwrap_or_default());
    if !name.is_empty() {
        let labels = [("chip", chip), ("chip_name", &*name)];
        page.info(
            "node_hwmon_chip_names",
            "The name that the chip reports.",
            &labels,
        );
    }
    for ((kind, id), sensor) in &sensors {
        write_sensor(page, chip, kind, &format!("{kind}{id}"), sensor);
    }
}

fn read_sensors(directory: &Path, sensors: &mut BTreeMap<(&'static str, u32), Sensor>) {
    let Ok(entries) = fs::read_dir(directory) else {
        return;
    };
    let directory = SysfsDirectory::new(directory.to_owned());
    for entry in entries.flatten() {
        let file = entry.file_name().to_string_lossy().into_owned();
        if let Some((kind, id, property)) = split_file_name(&file)
            && let Some(text) = directory.text(&file)
        {
            let sensor = sensors.entry((kind, id)).or_default();
            sensor.insert(property.to_owned(), text);
        }
    }
}

/// Splits `temp1_input` into type, number and property. The number defaults to 0.
fn split_file_name(file: &str) -> Option<(&'static str, u32, &str)> {
    let end = file
        .find(|character: char| character.is_ascii_digit())
        .unwrap_or(file.len());
    let (kind, rest) = file.split_at(end);
    let (kind, property) = match rest {
        // "intrusion" has no property, and "power_average" has no number.
        "" => {
            if KINDS.contains(&kind) {
                (kind, "")
            } else {
                kind.split_once('_')?
            }
        }
        _ => (kind, ""),
    };
    let kind = KINDS.iter().find(|known| **known == kind)?;
    if rest.is_empty() {
        return Some((kind, 0, property));
    }
    let digits = rest
        .find(|character: char| !character.is_ascii_digit())
        .unwrap_or(rest.len());
    let (id, rest) = rest.split_at(digits);
    let property = match rest {
        "" => "",
        rest => rest.strip_prefix('_')?,
    };
    Some((kind, id.parse().ok()?, property))
}

fn write_sensor(page: &mut ExpositionWriter, chip: &str, kind: &str, id: &str, sensor: &Sensor) {
    let labels = [("chip", chip), ("sensor", id)];
    let label = sensor.get("label");
    if let Some(label) = label {
        let labels = [labels[0], labels[1], ("label", &**label)];
        page.info(
            "node_hwmon_sensor_label",
            "The label of the sensor.",
            &labels,
        );
    }
    for (property, text) in sensor.iter().filter(|(property, _)| *property != "label") {
        let Some(value) = parse_number(text) else {
            continue;
        };
        let mut name = format!("node_hwmon_{kind}");
        match &**property {
            // Some chips have both `pwm1` and `pwm1_input`.
            "input" if sensor.contains_key("") => name.push_str("_input"),
            "" | "input" => {}
            property => {
                name.push('_');
                name.push_str(&sanitize_name(property));
            }
        }

        let help = "A hardware sensor reading.";
        let (suffix, unit) = match (kind, &**property) {
            ("beep_enable", _) => ("beep_enabled", 1.0),
            ("vrm", _) => ("voltage_regulator_version", 1.0),
            ("update_interval", _) => ("update_interval_seconds", 1e3),
            (_, "fault" | "alarm") => ("", 1.0),
            (_, "beep") => ("_enabled", 1.0),
            ("in" | "cpu", _) => ("_volts", 1e3),
            ("temp", property) if property != "type" => ("_celsius", 1e3),
            ("curr", _) => ("_amps", 1e3),
            ("energy", _) => ("_joule_total", 1e6),
            ("power", "accuracy") | ("humidity", _) => ("", 1e6),
            ("power", "average_interval" | "average_interval_min" | "average_interval_max") => {
                ("_seconds", 1e3)
            }
            ("power", _) => ("_watt", 1e6),
            ("fan", "input" | "min" | "max" | "target") => ("_rpm", 1.0),
            ("freq", "input") => ("_freq_mhz", 1e6),
            _ => ("", 1.0),
        };
        let value = value / unit;

        match (kind, &**property) {
            ("beep_enable" | "vrm" | "update_interval", _) => {
                page.gauge(&format!("node_hwmon_{suffix}"), help, &labels, value);
            }
            ("energy", _) => page.counter(&(name + suffix), help, &labels, value),
            // GPU clocks are identified by their labels.
            ("freq", "input") => {
                if let Some(label) = label {
                    let labels = [labels[0], ("sensor", &*sanitize_name(label))];
                    page.gauge(&(name + suffix), help, &labels, value);
                }
            }
            _ => page.gauge(&(name + suffix), help, &labels, value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sensor_file_names() {
        for (file, expected) in [
            ("temp1_input", Some(("temp", 1, "input"))),
            ("in0_min", Some(("in", 0, "min"))),
            (
                "pwm1_auto_point1_temp",
                Some(("pwm", 1, "auto_point1_temp")),
            ),
            ("pwm2", Some(("pwm", 2, ""))),
            ("update_interval", Some(("update_interval", 0, ""))),
            ("power_average", Some(("power", 0, "average"))),
            ("uevent", None),
            ("name", None),
        ] {
            assert_eq!(split_file_name(file), expected, "{file}");
        }
    }
}
