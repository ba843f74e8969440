//! Collects the state of NVMe subsystems and their controllers.

use super::{CollectError, UnixCollector};
use crate::{
    files::{SysfsDirectory, count},
    page::ExpositionWriter,
};

const STATES: [&str; 7] = [
    "connecting",
    "dead",
    "deleting",
    "live",
    "new",
    "resetting",
    "unknown",
];

pub(super) fn collect_nvmesubsystem(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let subsystems = unix.options.paths.sys("class/nvme-subsystem");
    for subsystem in subsystems.map_err(|error| CollectError::at("class/nvme-subsystem", &error))? {
        write_metrics(page, &subsystem);
    }
    Ok(())
}

fn write_metrics(page: &mut ExpositionWriter, subsystem: &SysfsDirectory) {
    let name = ("subsystem", &*subsystem.name);
    let get = |file| subsystem.text(file).unwrap_or_default();
    let info = [
        name,
        ("nqn", &get("subsysnqn")),
        ("model", &get("model")),
        ("serial", &get("serial")),
        ("iopolicy", &get("iopolicy")),
    ];
    page.info(
        "node_nvmesubsystem_info",
        "Identifying information about the NVMe subsystem.",
        &info,
    );

    let is_index = |text: &str| text.parse::<u32>().is_ok();
    let mut paths = 0;
    let mut live = 0;
    for part in subsystem.subdirectories("") {
        // A controller is `nvme0`, and a namespace `nvme0n1`.
        let index = part.strip_name_prefix("nvme").unwrap_or_default();
        if is_index(index) {
            paths += 1;
            live += u64::from(write_controller(page, name, &part) == "live");
        } else if index
            .split_once('n')
            .is_some_and(|(a, b)| is_index(a) && is_index(b))
        {
            let help = "A namespace block device of the subsystem.";
            page.info(
                "node_nvmesubsystem_namespace_info",
                help,
                &[name, ("device", &part.name)],
            );
        }
    }

    page.gauge(
        "node_nvmesubsystem_paths",
        "Number of controllers of the subsystem.",
        &[name],
        count(paths),
    );
    page.gauge(
        "node_nvmesubsystem_paths_live",
        "Number of live controllers of the subsystem.",
        &[name],
        count(live),
    );
}

/// Returns the controller's state.
fn write_controller(
    page: &mut ExpositionWriter,
    subsystem: (&str, &str),
    controller: &SysfsDirectory,
) -> &'static str {
    let reported = controller.text("state").unwrap_or_default();
    let reported = reported.trim_end_matches(" (no IO)");
    let state = STATES
        .into_iter()
        .find(|state| *state == reported)
        .unwrap_or("unknown");
    let transport = controller.text("transport").unwrap_or_default();
    let labels = [
        subsystem,
        ("controller", &controller.name),
        ("transport", &transport),
    ];
    let help = "State of the controller.";
    page.state_set(
        "node_nvmesubsystem_path_state",
        help,
        &labels,
        &STATES,
        state,
    );
    state
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::testing::{assert_lines, collect_from_files};

    #[test]
    fn counts_controllers_but_not_namespaces() {
        let text = collect_from_files(
            collect_nvmesubsystem,
            &[
                ("sys/class/nvme-subsystem/nvme-subsys2/model", "Array   \n"),
                (
                    "sys/class/nvme-subsystem/nvme-subsys2/nvme2/state",
                    "live\n",
                ),
                (
                    "sys/class/nvme-subsystem/nvme-subsys2/nvme3/state",
                    "deleting (no IO)\n",
                ),
                (
                    "sys/class/nvme-subsystem/nvme-subsys2/nvme3/transport",
                    "tcp\n",
                ),
                ("sys/class/nvme-subsystem/nvme-subsys2/nvme2n1/size", "8\n"),
            ],
        );
        assert_lines(
            &text,
            &[
                r#"node_nvmesubsystem_paths{subsystem="nvme-subsys2"} 2"#,
                r#"node_nvmesubsystem_paths_live{subsystem="nvme-subsys2"} 1"#,
                r#"node_nvmesubsystem_namespace_info{subsystem="nvme-subsys2",device="nvme2n1"} 1"#,
                r#"node_nvmesubsystem_path_state{subsystem="nvme-subsys2",controller="nvme3",transport="tcp",state="deleting"} 1"#,
            ],
        );
        assert!(text.contains(r#"model="Array""#), "{text}");
    }
}
