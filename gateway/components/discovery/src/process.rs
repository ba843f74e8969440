//! Discovers the processes on the local host.
//!
//! With `join`, each process also gets the labels of the target in the same container.
//!
//! ```alloy
//! discovery.process "all" {
//!     refresh_interval = "30s"
//! }
//! ```

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::LazyLock,
    time::Duration,
};

use engine::{discovery::Target, graph::ComponentError};
use regex::Regex;
use support::ArgumentError;

use super::source::{PollingDiscovery, TargetSource, TargetsArgument};

/// The procfs mount point.
const PROCESSES: &str = "/proc";

/// The user database.
const USERS: &str = "/etc/passwd";

/// The label that joins processes with containers.
const CONTAINER: &str = "__container_id__";

/// Matches the container ID in a cgroup path.
static CONTAINER_ID: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^.*/(?:.*-)?([0-9a-f]{64})(?:\.|\s*$)").expect("the regular expression is valid")
});

/// Arguments of `discovery.process`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Targets whose labels are added to the processes in the same container. They are also
    /// exported themselves.
    #[attr(default)]
    join: Vec<Target>,
    /// How often to refresh the targets.
    #[attr(default = "60s")]
    refresh_interval: Duration,
    /// Selects the labels to add to each process.
    #[block(default)]
    discover_config: DiscoverConfig,
}

/// Selects the labels to add to each process.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DiscoverConfig {
    /// Whether to add the working directory.
    #[attr(default = true)]
    cwd: bool,
    /// Whether to add the path of the executable.
    #[attr(default = true)]
    exe: bool,
    /// Whether to add the command line.
    #[attr(default = true)]
    commandline: bool,
    /// Whether to add the user name.
    #[attr(default = true)]
    username: bool,
    /// Whether to add the user ID.
    #[attr(default = true)]
    uid: bool,
    /// Whether to add the container ID.
    #[attr(default = true)]
    container_id: bool,
    /// Whether to add the cgroup paths.
    #[attr(default = false)]
    cgroup_path: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ))
        } else {
            Ok(())
        }
    }
}

/// Lists the local processes.
#[derive(Debug)]
pub struct ProcessDiscovery(Arguments);

/// The `discovery.process` component.
pub type Component = PollingDiscovery<ProcessDiscovery>;

impl TargetSource for ProcessDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_process_failures";
    const INPUT_TARGETS: Option<TargetsArgument<Arguments>> = Some(|arguments| &mut arguments.join);

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        Ok(Self(arguments))
    }

    fn refresh_interval(&self) -> Duration {
        self.0.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let wanted = self.0.discover_config.clone();
        // Reading thousands of small files would block the runtime.
        let look = move || wanted.find(Path::new(PROCESSES));
        let found = engine::task::run_blocking(look).await;
        let found = found.map_err(|error| error.to_string())?;
        let found = found.map_err(|error| format!("cannot read {PROCESSES}: {error}"))?;
        Ok(join_by_container(found, &self.0.join))
    }
}

impl DiscoverConfig {
    fn find(&self, directory: &Path) -> io::Result<Vec<Target>> {
        let users = if self.username {
            parse_users(&fs::read_to_string(USERS).unwrap_or_default())
        } else {
            BTreeMap::new()
        };
        let mut found = Vec::new();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_process = name.bytes().all(|byte| byte.is_ascii_digit());
            // Skip processes that have exited or that Corten may not inspect.
            if is_process && let Ok(target) = self.target(&path, &name, &users) {
                found.push(target);
            }
        }
        Ok(found)
    }

    fn target(&self, path: &Path, pid: &str, users: &BTreeMap<u32, String>) -> io::Result<Target> {
        let mut labels = vec![("__process_pid__", pid.to_owned())];
        let link = |name: &str| -> io::Result<String> {
            let found: PathBuf = fs::read_link(path.join(name))?;
            Ok(found.to_string_lossy().into_owned())
        };

        if self.exe {
            labels.push(("__meta_process_exe", link("exe")?));
        }
        if self.cwd {
            labels.push(("__meta_process_cwd", link("cwd")?));
        }
        if self.commandline {
            let words = fs::read(path.join("cmdline"))?;
            let words = String::from_utf8_lossy(&words).replace('\0', " ");
            labels.push(("__meta_process_commandline", words.trim_end().to_owned()));
        }

        let uid = fs::metadata(path)?.uid();
        if self.uid {
            labels.push(("__meta_process_uid", uid.to_string()));
        }
        if let Some(name) = users.get(&uid) {
            labels.push(("__meta_process_username", name.clone()));
        }

        if self.container_id || self.cgroup_path {
            let groups = fs::read_to_string(path.join("cgroup"))?;
            let container = groups
                .lines()
                .find_map(|line| Some(CONTAINER_ID.captures(line)?[1].to_owned()));
            labels.extend(
                container
                    .filter(|_| self.container_id)
                    .map(|id| (CONTAINER, id)),
            );
            if self.cgroup_path {
                let paths = groups.lines().filter_map(|line| line.splitn(3, ':').nth(2));
                let paths: Vec<_> = paths.collect();
                labels.push(("__meta_process_cgroup_path", paths.join("|")));
            }
        }

        Ok(Target::new(
            labels.into_iter().filter(|(_, value)| !value.is_empty()),
        ))
    }
}

/// Parses user names by UID.
fn parse_users(text: &str) -> BTreeMap<u32, String> {
    let user = |line: &str| {
        let mut fields = line.split(':');
        let name = fields.next()?.to_owned();
        Some((fields.nth(1)?.parse().ok()?, name))
    };
    text.lines().filter_map(user).collect()
}

/// Returns a target's container ID.
fn container_id_of(target: &Target) -> Option<&str> {
    let own = target.get(CONTAINER).filter(|id| !id.is_empty());
    own.or_else(|| {
        let id = target.get("__meta_kubernetes_pod_container_id")?;
        let (engine, id) = id.split_once("://")?;
        matches!(engine, "docker" | "containerd" | "cri-o").then_some(id)
    })
    .or_else(|| target.get("__meta_docker_container_id"))
    .filter(|id| !id.is_empty())
}

/// Adds the labels of `others` to the processes in the same container, and appends `others`.
fn join_by_container(processes: Vec<Target>, others: &[Target]) -> Vec<Target> {
    let by_container: HashMap<&str, &Target> = others
        .iter()
        .filter_map(|other| Some((container_id_of(other)?, other)))
        .collect();
    let joined = |process: Target| {
        let other = container_id_of(&process).and_then(|id| by_container.get(id));
        match other {
            Some(other) => Target::new(process.iter().chain(other.iter())),
            None => process,
        }
    };
    let mut all: BTreeSet<Target> = processes.into_iter().map(joined).collect();
    all.extend(others.iter().cloned());
    all.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_is_labeled_and_joined_with_its_container() {
        let directory = tempfile::tempdir().unwrap();
        let id = "0123456789abcdef".repeat(4);
        for (pid, groups) in [
            ("7", format!("0::/a/docker-{id}.scope\n")),
            ("8", "1:cpu:/x\n0::/b\n".into()),
        ] {
            let path = directory.path().join(pid);
            fs::create_dir(&path).unwrap();
            std::os::unix::fs::symlink("/bin/app", path.join("exe")).unwrap();
            std::os::unix::fs::symlink("/", path.join("cwd")).unwrap();
            fs::write(path.join("cmdline"), "app\0--x\0").unwrap();
            fs::write(path.join("cgroup"), groups).unwrap();
        }
        // Kernel threads have no executable, and other files are not processes.
        fs::create_dir(directory.path().join("9")).unwrap();
        fs::write(directory.path().join("uptime"), "").unwrap();

        let config = DiscoverConfig {
            cwd: true,
            exe: true,
            commandline: true,
            username: false,
            uid: false,
            container_id: true,
            cgroup_path: true,
        };
        let found = config.find(directory.path()).unwrap();
        let pod = Target::new([
            (
                "__meta_kubernetes_pod_container_id",
                format!("containerd://{id}"),
            ),
            ("pod", "p".to_owned()),
        ]);
        let joined = join_by_container(found, std::slice::from_ref(&pod));

        let get = |pid: &str, name: &str| {
            let mut all = joined.iter();
            let found = all
                .find(|target| target.get("__process_pid__") == Some(pid))
                .unwrap();
            found.get(name).unwrap_or_default().to_owned()
        };
        assert_eq!(get("7", "__meta_process_exe"), "/bin/app");
        assert_eq!(get("7", "__meta_process_commandline"), "app --x");
        assert_eq!((get("7", CONTAINER), get("7", "pod")), (id, "p".to_owned()));
        assert_eq!(get("8", "__meta_process_cgroup_path"), "/x|/b");
        assert_eq!((get("8", CONTAINER), get("8", "pod")), Default::default());
        assert!(joined.contains(&pod) && joined.len() == 3);
    }

    #[test]
    fn parses_passwd() {
        let found = parse_users("root:x:0:0:root:/root:/bin/sh\nme:x:1000:1000::/:\nrubbish\n");
        assert_eq!(
            found,
            BTreeMap::from([(0, "root".to_owned()), (1000, "me".to_owned())])
        );
    }
}
