//! Collects the size and usage of swap areas.

use super::{CollectError, UnixCollector};
use crate::{files::parse_number, page::ExpositionWriter};

pub(super) fn collect_swap(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let text = unix
        .options
        .paths
        .proc("swaps")
        .map_err(CollectError::failed)?;
    for line in text.lines().skip(1) {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [device, kind, size, used, priority] = fields[..] else {
            continue;
        };
        let labels = [("device", device), ("swap_type", kind)];
        for (name, help, value, factor) in [
            (
                "node_swap_size_bytes",
                "Size of the swap area in bytes.",
                size,
                1024.0,
            ),
            (
                "node_swap_used_bytes",
                "Used space of the swap area in bytes.",
                used,
                1024.0,
            ),
            (
                "node_swap_priority",
                "Priority of the swap area. Higher priorities are used first.",
                priority,
                1.0,
            ),
        ] {
            if let Some(value) = parse_number(value) {
                page.gauge(name, help, &labels, value * factor);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn sizes_are_in_bytes() {
        let file = "Filename\tType\tSize\tUsed\tPriority\n/swap.img  file\t\t2048\t\t3\t\t-2\n";
        assert_lines(
            &collect_from_files(collect_swap, &[("proc/swaps", file)]),
            &[
                r#"node_swap_size_bytes{device="/swap.img",swap_type="file"} 2097152"#,
                r#"node_swap_used_bytes{device="/swap.img",swap_type="file"} 3072"#,
                r#"node_swap_priority{device="/swap.img",swap_type="file"} -2"#,
            ],
        );
    }
}
