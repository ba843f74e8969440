//! The `memory` and `paging` scrapers.

use super::procfs::{Columns, HostFiles, ReadError};
use crate::polling::scrape::Scrape;

pub(super) fn read_memory(files: &HostFiles, scrape: &mut Scrape) -> Result<(), ReadError> {
    let memory = files.counters("meminfo")?;
    let resource = scrape.resource(&[]);
    resource.record_group("meminfo", &[], |key| memory.field(key));
    let total = memory.or_zero("MemTotal");
    let reclaimable = memory.or_zero("SReclaimable");
    for (state, bytes) in [
        ("used", total.saturating_sub(memory.or_zero("MemAvailable"))),
        ("free", memory.or_zero("MemFree")),
        ("buffered", memory.or_zero("Buffers")),
        (
            "cached",
            memory.or_zero("Cached").saturating_add(reclaimable),
        ),
        ("slab_reclaimable", reclaimable),
        ("slab_unreclaimable", memory.or_zero("SUnreclaim")),
    ] {
        resource.record("system.memory.usage", bytes, &[("state", state)]);
        resource.record(
            "system.memory.utilization",
            bytes as f64 / total as f64,
            &[("state", state)],
        );
    }
    Ok(())
}

pub(super) fn read_paging(files: &HostFiles, scrape: &mut Scrape) -> Result<(), ReadError> {
    let vmstat = files.counters("vmstat")?;
    let resource = scrape.resource(&[]);
    resource.record_group("vmstat", &[], |key| vmstat.field(key));
    let major = vmstat.or_zero("pgmajfault");
    resource.record("system.paging.faults", major, &[("type", "major")]);
    resource.record(
        "system.paging.faults",
        vmstat.or_zero("pgfault").saturating_sub(major),
        &[("type", "minor")],
    );
    // A kernel without swap support does not have the file.
    let swaps = files.read("swaps").unwrap_or_default();
    for row in swaps.lines().skip(1).map(Columns::new) {
        let size = row.float(2) * 1024.0;
        let used = row.float(3) * 1024.0;
        for (state, bytes) in [("used", used), ("free", size - used)] {
            let attributes = [("device", row.text(0)), ("state", state)];
            resource.record("system.paging.usage", bytes, &attributes);
            resource.record("system.paging.utilization", bytes / size, &attributes);
        }
    }
    Ok(())
}
