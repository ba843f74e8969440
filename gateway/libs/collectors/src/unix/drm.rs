//! Collects GPU statistics. Only the `amdgpu` driver exposes them in sysfs.

use super::{CollectError, UnixCollector};
use crate::{files::SysfsDirectory, page::ExpositionWriter};

/// A card's files and their metric names.
const NUMBERS: [(&str, &str); 7] = [
    ("gpu_busy_percent", "gpu_busy_percent"),
    ("mem_info_gtt_total", "memory_gtt_size_bytes"),
    ("mem_info_gtt_used", "memory_gtt_used_bytes"),
    ("mem_info_vis_vram_total", "memory_vis_vram_size_bytes"),
    ("mem_info_vis_vram_used", "memory_vis_vram_used_bytes"),
    ("mem_info_vram_total", "memory_vram_size_bytes"),
    ("mem_info_vram_used", "memory_vram_used_bytes"),
];

pub(super) fn collect_drm(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    // As in `node_exporter`, having no cards is not a failure.
    for card in unix.options.paths.sys("class/drm").unwrap_or_default() {
        // Skip connectors such as `card0-DP-1`.
        let is_card = card
            .strip_name_prefix("card")
            .is_some_and(|index| index.parse::<u32>().is_ok());
        let device = SysfsDirectory::new(card.path.join("device"));
        let get = |file| device.text(file).unwrap_or_default();
        if !is_card || !get("uevent").lines().any(|line| line == "DRIVER=amdgpu") {
            continue;
        }

        let name = ("card", &*card.name);
        let info = [
            name,
            ("memory_vendor", &get("mem_info_vram_vendor")),
            (
                "power_performance_level",
                &get("power_dpm_force_performance_level"),
            ),
            ("unique_id", &get("unique_id")),
            ("vendor", "amd"),
        ];
        page.info(
            "node_drm_card_info",
            "Identifying information about the GPU.",
            &info,
        );

        for (file, part) in NUMBERS {
            let value = device.number(file).unwrap_or_default();
            page.gauge(
                &format!("node_drm_{part}"),
                "A GPU usage statistic from sysfs.",
                &[name],
                value,
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn exposes_only_amdgpu_cards() {
        let text = collect_from_files(
            collect_drm,
            &[
                ("sys/class/drm/card0/device/uevent", "DRIVER=i915\n"),
                ("sys/class/drm/card12-DP-1/device/uevent", "DRIVER=amdgpu\n"),
                (
                    "sys/class/drm/card12/device/uevent",
                    "DRIVER=amdgpu\nPCI_CLASS=30000\n",
                ),
                ("sys/class/drm/card12/device/gpu_busy_percent", "37\n"),
                ("sys/class/drm/card12/device/mem_info_vram_total", "4096\n"),
                (
                    "sys/class/drm/card12/device/mem_info_vram_vendor",
                    "hynix\n",
                ),
            ],
        );

        assert_lines(
            &text,
            &[
                r#"node_drm_gpu_busy_percent{card="card12"} 37"#,
                r#"node_drm_memory_vram_size_bytes{card="card12"} 4096"#,
            ],
        );
        assert!(
            text.contains(r#"{card="card12",memory_vendor="hynix","#),
            "{text}"
        );
        assert_eq!(text.matches("card_info{").count(), 1, "{text}");
    }
}
