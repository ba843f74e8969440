//! Collects statistics of DRBD devices, in the format of DRBD 8.4 and earlier.

use super::{CollectError, UnixCollector};
use crate::{files::parse_number, page::ExpositionWriter};

/// The keys of `/proc/drbd`, their metrics, and their scale factors.
const NUMBERS: [(&str, &str, f64); 12] = [
    ("ns", "network_sent_bytes_total", 1024.0),
    // This is also in KiB, but `node_exporter` does not scale it and dashboards rely on that.
    ("nr", "network_received_bytes_total", 1.0),
    ("dw", "disk_written_bytes_total", 1024.0),
    ("dr", "disk_read_bytes_total", 1024.0),
    ("al", "activitylog_writes_total", 1.0),
    ("bm", "bitmap_writes_total", 1.0),
    ("lo", "local_pending", 1.0),
    ("pe", "remote_pending", 1.0),
    ("ua", "remote_unacknowledged", 1.0),
    ("ap", "application_pending", 1.0),
    ("ep", "epochs", 1.0),
    ("oos", "out_of_sync_bytes", 1024.0),
];

/// The keys that hold a state per node, their metrics, and the state exposed as 1.
const STATES: [(&str, &str, &str); 2] = [
    ("ro", "node_drbd_node_role_is_primary", "Primary"),
    ("ds", "node_drbd_disk_state_is_up_to_date", "UpToDate"),
];

pub(super) fn collect_drbd(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix
        .options
        .paths
        .proc("drbd")
        .map_err(CollectError::failed)?;
    let mut device = None;
    for (key, value) in text
        .split_ascii_whitespace()
        .filter_map(|word| word.split_once(':'))
    {
        if value.is_empty() && key.parse::<u32>().is_ok() {
            device = Some(format!("drbd{key}"));
        } else if let Some(device) = &device {
            write_metrics(page, ("device", device), key, value);
        }
    }
    Ok(())
}

fn write_metrics(page: &mut ExpositionWriter, device: (&str, &str), key: &str, value: &str) {
    if key == "cs" {
        let help = "Whether the device is connected to its peer.";
        page.gauge(
            "node_drbd_connected",
            help,
            &[device],
            f64::from(value == "Connected"),
        );
    } else if let Some((_, name, wanted)) = STATES.iter().find(|known| known.0 == key) {
        for (node, state) in ["local", "remote"].into_iter().zip(value.split('/')) {
            let help = "Whether the node is in this state.";
            page.gauge(
                name,
                help,
                &[device, ("node", node)],
                f64::from(state == *wanted),
            );
        }
    } else if let Some((_, part, factor)) = NUMBERS.iter().find(|known| known.0 == key)
        && let Some(value) = parse_number(value)
    {
        let name = format!("node_drbd_{part}");
        page.by_name(
            &name,
            "A DRBD device statistic from /proc/drbd.",
            &[device],
            value * factor,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn exposes_states_and_counters_per_device() {
        let file = "version: 8.4.11 (api:1/proto:86-101)\n \
                    0: cs:Connected ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----\n    \
                    ns:2 nr:3 dw:4 dr:5 al:6 bm:7 lo:0 pe:1 ua:0 ap:0 ep:1 wo:f oos:8\n \
                    4: cs:Unconfigured\n";
        assert_lines(
            &collect_from_files(collect_drbd, &[("proc/drbd", file)]),
            &[
                r#"node_drbd_connected{device="drbd0"} 1"#,
                r#"node_drbd_connected{device="drbd4"} 0"#,
                r#"node_drbd_node_role_is_primary{device="drbd0",node="local"} 1"#,
                r#"node_drbd_disk_state_is_up_to_date{device="drbd0",node="remote"} 0"#,
                r#"node_drbd_network_sent_bytes_total{device="drbd0"} 2048"#,
                r#"node_drbd_network_received_bytes_total{device="drbd0"} 3"#,
                r#"node_drbd_out_of_sync_bytes{device="drbd0"} 8192"#,
                "# TYPE node_drbd_bitmap_writes_total counter",
                "# TYPE node_drbd_epochs gauge",
            ],
        );
    }
}
