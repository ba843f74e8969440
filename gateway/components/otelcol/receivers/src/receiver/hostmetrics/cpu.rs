//! The `cpu`, `load` and `system` scrapers.

use std::{
    array,
    collections::{HashMap, HashSet},
};

use super::{
    ReadSubsystem,
    procfs::{Columns, HostFiles, ReadError, TICKS_PER_SECOND, cpu_rows},
};
use crate::polling::scrape::{Scrape, ScrapedResource};

/// The columns of `/proc/stat`. Guest time is part of `user` and `nice`.
const STATES: [&str; 8] = [
    "user",
    "nice",
    "system",
    "idle",
    "wait",
    "interrupt",
    "softirq",
    "steal",
];

/// Settings of the `load` scraper.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct LoadBlock {
    /// Divides the load by the number of logical CPUs.
    #[attr(default = false)]
    cpu_average: bool,
}

pub(super) fn time_reader() -> ReadSubsystem {
    let mut previous: HashMap<String, [f64; 8]> = HashMap::new();
    Box::new(move |files, scrape| {
        let stat = files.read("stat")?;
        let resource = scrape.resource(&[]);
        resource.record("system.cpu.logical.count", cpu_rows(&stat).count(), &[]);

        for row in cpu_rows(&stat) {
            let ticks: [f64; 8] = array::from_fn(|index| row.float(index + 1));
            let before = previous
                .insert(row.text(0).to_owned(), ticks)
                .unwrap_or(ticks);
            // The kernel's I/O wait time can decrease.
            let increases: [f64; 8] =
                array::from_fn(|index| (ticks[index] - before[index]).max(0.0));
            let elapsed: f64 = increases.iter().sum();
            for (index, state) in STATES.into_iter().enumerate() {
                let attributes = [("cpu", row.text(0)), ("state", state)];
                resource.record(
                    "system.cpu.time",
                    ticks[index] / TICKS_PER_SECOND,
                    &attributes,
                );
                resource.record(
                    "system.cpu.utilization",
                    increases[index] / elapsed,
                    &attributes,
                );
            }
        }

        if resource.is_enabled("system.cpu.frequency")
            || resource.is_enabled("system.cpu.physical.count")
        {
            record_hardware(&files.read("cpuinfo")?, resource);
        }
        Ok(())
    })
}

fn record_hardware(cpuinfo: &str, resource: &mut ScrapedResource) {
    let mut cores = HashSet::new();
    for section in cpuinfo.split("\n\n") {
        let pairs = section.lines().filter_map(|line| line.split_once(':'));
        let fields: HashMap<_, _> = pairs
            .map(|(key, value)| (key.trim(), value.trim()))
            .collect();
        let Some(processor) = fields.get("processor") else {
            continue;
        };
        cores.insert((
            fields.get("physical id").copied(),
            *fields.get("core id").unwrap_or(processor),
        ));
        if let Some(megahertz) = fields
            .get("cpu MHz")
            .and_then(|text| text.parse::<f64>().ok())
        {
            resource.record(
                "system.cpu.frequency",
                megahertz * 1e6,
                &[("cpu", format!("cpu{processor}").as_str())],
            );
        }
    }
    resource.record("system.cpu.physical.count", cores.len(), &[]);
}

pub(super) fn load_reader(block: LoadBlock) -> ReadSubsystem {
    Box::new(move |files, scrape| {
        let divisor = if block.cpu_average {
            files.cpu_count()?
        } else {
            1
        };
        let text = files.read("loadavg")?;
        let row = Columns::new(&text);
        scrape.resource(&[]).record_group("loadavg", &[], |key| {
            row.scaled_field(key, |load| load / divisor as f64)
        });
        Ok(())
    })
}

pub(super) fn read_uptime(files: &HostFiles, scrape: &mut Scrape) -> Result<(), ReadError> {
    scrape
        .resource(&[])
        .record("system.uptime", files.uptime()?, &[]);
    Ok(())
}
