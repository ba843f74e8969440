//! Collects the state of runit services from the status files of `runsv`.

use std::fs;

use super::{CollectError, UnixCollector};
use crate::{
    files::{count, list_subdirectories},
    page::ExpositionWriter,
};

/// The Unix epoch as a TAI64 label.
const TAI64_EPOCH: u64 = (1 << 62) + 10;

/// Offsets of the desired state and the current state (0 down, 1 up, 2 finishing) in a status file.
const WANTED: usize = 17;
const STATE: usize = 19;

pub(super) fn collect_runit(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let directory = &unix.options.runit_directory;
    for service in list_subdirectories(directory)
        .map_err(|error| CollectError::at(directory.display(), &error))?
    {
        // A service that `runsv` has not seen yet has no status.
        let status = fs::read(service.path.join("supervise/status")).unwrap_or_default();
        let (Some(changed), Some(state)) = (status.first_chunk(), status.get(STATE)) else {
            continue;
        };
        let changed = u64::from_be_bytes(*changed).saturating_sub(TAI64_EPOCH);
        let is_wanted = status[WANTED] == b'u';
        let is_normally_up = !service.path.join("down").exists();

        let labels = [("service", &*service.name), ("supervisor", "runit")];
        for (part, help, value) in [
            (
                "state",
                "State of the service: 0 down, 1 up, 2 finishing.",
                f64::from(*state),
            ),
            (
                "desired_state",
                "Whether the service is requested to be up.",
                f64::from(is_wanted),
            ),
            (
                "normal_state",
                "Whether the service starts automatically.",
                f64::from(is_normally_up),
            ),
            (
                "state_last_change_timestamp_seconds",
                "Unix time at which the service last changed its state.",
                count(changed),
            ),
        ] {
            page.gauge(&format!("node_service_{part}"), help, &labels, value);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::{
        UnixOptions,
        testing::{assert_lines, collect_with, create_tree},
    };

    #[test]
    fn reads_status_and_skips_truncated_files() {
        let root = create_tree(&[
            ("web/supervise/status", ""),
            ("web/down", ""),
            ("new/supervise/status", "@"),
        ]);
        let mut status = [0; 20];
        status[..8].copy_from_slice(&0x4000_0000_6000_000a_u64.to_be_bytes());
        status[16..].copy_from_slice(&[0, b'u', 0, 2]);
        fs::write(root.path().join("web/supervise/status"), status).unwrap();
        let options = UnixOptions {
            runit_directory: root.path().to_owned(),
            ..UnixOptions::default()
        };
        let text = collect_with(collect_runit, options);
        assert_lines(
            &text,
            &[
                r#"node_service_state{service="web",supervisor="runit"} 2"#,
                r#"node_service_desired_state{service="web",supervisor="runit"} 1"#,
                r#"node_service_normal_state{service="web",supervisor="runit"} 0"#,
                r#"node_service_state_last_change_timestamp_seconds{service="web",supervisor="runit"} 1610612736"#,
            ],
        );
        assert!(!text.contains("\"new\""), "{text}");
    }
}
