use std::{fs, path::Path, sync::Arc};

use regex::Regex;

use super::*;

/// A start time far in the future, so that all usage of the process counts.
const YOUNG: u64 = 1 << 50;

/// A fake procfs.
struct FakeProcfs(tempfile::TempDir);

impl FakeProcfs {
    fn new() -> Self {
        let kernel = Self(tempfile::tempdir().unwrap());
        fs::write(kernel.0.path().join("stat"), "cpu 1\nbtime 1000\n").unwrap();
        kernel
    }

    /// Creates a process with `ticks` of user time and twice as much system time.
    fn run(
        &self,
        pid: u32,
        parent: u32,
        started: u64,
        command: &str,
        ticks: u64,
        threads: &[&str],
    ) {
        let directory = self.0.path().join(pid.to_string());
        let name = command
            .split(' ')
            .next()
            .unwrap()
            .rsplit('/')
            .next()
            .unwrap();
        let number = threads.len().max(1);

        write_process(&directory, parent, name, started, ticks, number);
        fs::write(directory.join("cmdline"), command.replace(' ', "\0") + "\0").unwrap();
        fs::write(directory.join("cgroup"), "0::/system.slice/web\n").unwrap();
        let limits = "Max open files            1000                 4096                 files\n";
        fs::write(directory.join("limits"), limits).unwrap();
        let sums = "0-1 ---p\nRss: 9 kB\nPss:     7 kB\nSwapPss:   3 kB\n";
        fs::write(directory.join("smaps_rollup"), sums).unwrap();
        fs::create_dir_all(directory.join("fd")).unwrap();

        for (thread, id) in threads.iter().zip(pid..) {
            let directory = directory.join("task").join(id.to_string());
            write_process(&directory, parent, thread, started, ticks, number);
        }
    }

    fn end(&self, pid: u32) {
        fs::remove_dir_all(self.0.path().join(pid.to_string())).unwrap();
    }

    fn processes(&self, options: ProcessOptions) -> ProcessCollector {
        ProcessCollector::new(ProcessOptions {
            proc: self.0.path().to_owned(),
            ..options
        })
    }
}

fn write_process(
    directory: &Path,
    parent: u32,
    name: &str,
    started: u64,
    ticks: u64,
    threads: usize,
) {
    fs::create_dir_all(directory).unwrap();
    let stat = format!(
        "1 ({name}) S {parent} 1 1 0 -1 0 5 0 6 0 {ticks} {} 0 0 20 0 {threads} 0 {started} 8192 2 0",
        2 * ticks
    );
    fs::write(directory.join("stat"), stat).unwrap();
    let status = "Name:\tx\nUid:\t4000000001\t4000000002\t0\t0\nVmSwap:\t     4 kB\n\
                  voluntary_ctxt_switches:\t10\nnonvoluntary_ctxt_switches:\t2\n";
    fs::write(directory.join("status"), status).unwrap();
    fs::write(
        directory.join("io"),
        "rchar: 1\nread_bytes: 30\nwrite_bytes: 40\n",
    )
    .unwrap();
    fs::write(directory.join("wchan"), "ep_poll").unwrap();
}

fn build_matcher(comm: &[&str], name: Name) -> ProcessMatcher {
    ProcessMatcher {
        comm: comm.iter().map(|&name| name.to_owned()).collect(),
        programs: Vec::new(),
        command_line: Vec::new(),
        name,
    }
}

fn by_comm() -> Name {
    Arc::new(|attributes, _| attributes.comm.clone())
}

fn scrape_page(processes: &ProcessCollector) -> String {
    let mut page = Exposition::new();
    processes.collect(&mut page).unwrap();
    page.finish()
}

#[track_caller]
fn assert_lines(text: &str, lines: &[&str]) {
    for line in lines {
        let line = format!("namedprocess_{line}");
        let is_present = text.lines().any(|found| found == line);
        assert!(is_present, "{line} is missing in {text}");
    }
}

#[test]
fn group_exposes_usage_of_its_processes() {
    let kernel = FakeProcfs::new();
    kernel.run(
        10,
        1,
        500,
        "/usr/bin/web (a) -x",
        100,
        &["web", "worker", "worker"],
    );
    let processes = kernel.processes(ProcessOptions {
        matchers: vec![build_matcher(&["web"], by_comm())],
        threads: true,
        shared_memory: true,
        ..ProcessOptions::default()
    });
    assert_lines(
        &scrape_page(&processes),
        &[
            // Usage from before the collector started does not count.
            r#"namegroup_cpu_seconds_total{groupname="web",mode="user"} 0"#,
            r#"namegroup_num_procs{groupname="web"} 1"#,
            r#"namegroup_num_threads{groupname="web"} 3"#,
            r#"namegroup_oldest_start_time_seconds{groupname="web"} 1005"#,
            r#"namegroup_memory_bytes{groupname="web",memtype="virtual"} 8192"#,
            r#"namegroup_memory_bytes{groupname="web",memtype="swapped"} 4096"#,
            r#"namegroup_memory_bytes{groupname="web",memtype="proportionalResident"} 7168"#,
            r#"namegroup_memory_bytes{groupname="web",memtype="proportionalSwapped"} 3072"#,
            r#"namegroup_states{groupname="web",state="Sleeping"} 4"#,
            r#"namegroup_states{groupname="web",state="Zombie"} 0"#,
            r#"namegroup_threads_wchan{groupname="web",wchan="ep_poll"} 4"#,
            r#"namegroup_thread_count{groupname="web",threadname="worker"} 2"#,
            "scrape_partial_errors 0",
        ],
    );

    kernel.run(
        10,
        1,
        500,
        "/usr/bin/web (a) -x",
        150,
        &["web", "worker", "worker", "new"],
    );
    assert_lines(
        &scrape_page(&processes),
        &[
            r#"namegroup_cpu_seconds_total{groupname="web",mode="user"} 0.5"#,
            r#"namegroup_cpu_seconds_total{groupname="web",mode="system"} 1"#,
            r#"namegroup_thread_cpu_seconds_total{groupname="web",threadname="worker",mode="user"} 1"#,
            // This thread started after the last scan.
            r#"namegroup_thread_cpu_seconds_total{groupname="web",threadname="new",mode="user"} 1.5"#,
            r#"namegroup_context_switches_total{groupname="web",ctxswitchtype="voluntary"} 10"#,
        ],
    );
}

#[test]
fn counters_survive_process_exit() {
    let kernel = FakeProcfs::new();
    kernel.run(10, 1, YOUNG, "job", 300, &[]);
    let options = ProcessOptions {
        matchers: vec![build_matcher(&["job"], by_comm())],
        ..ProcessOptions::default()
    };
    let keeping = kernel.processes(options.clone());
    let forgetting = kernel.processes(ProcessOptions {
        forget_empty: true,
        ..options
    });
    let used =
        |ticks| format!(r#"namegroup_cpu_seconds_total{{groupname="job",mode="user"}} {ticks}"#);

    for processes in [&keeping, &forgetting] {
        assert_lines(
            &scrape_page(processes),
            &[
                &used(3),
                r#"namegroup_read_bytes_total{groupname="job"} 30"#,
            ],
        );
    }

    kernel.end(10);
    let text = scrape_page(&keeping);
    assert_lines(
        &text,
        &[&used(3), r#"namegroup_num_procs{groupname="job"} 0"#],
    );
    assert!(!text.contains("oldest_start_time"), "{text}");
    assert!(!scrape_page(&forgetting).contains("job"));

    // The PID is reused by another process.
    kernel.run(10, 1, YOUNG + 1, "job", 100, &[]);
    assert_lines(&scrape_page(&keeping), &[&used(4)]);
    assert_lines(&scrape_page(&forgetting), &[&used(1)]);
}

#[test]
fn children_join_parent_group() {
    let kernel = FakeProcfs::new();
    for (pid, parent, command) in [
        (1, 0, "init"),
        (20, 1, "shop"),
        (30, 20, "sh"),
        (31, 30, "sleep"),
        (40, 1, "sh"),
    ] {
        kernel.run(pid, parent, 1, command, 0, &[]);
    }

    let processes = |children| {
        kernel.processes(ProcessOptions {
            matchers: vec![build_matcher(&["shop", "late"], by_comm())],
            children,
            ..ProcessOptions::default()
        })
    };
    assert_lines(
        &scrape_page(&processes(false)),
        &[r#"namegroup_num_procs{groupname="shop"} 1"#],
    );
    let processes = processes(true);
    assert_lines(
        &scrape_page(&processes),
        &[r#"namegroup_num_procs{groupname="shop"} 3"#],
    );

    // A new grandchild, and a shell that called exec.
    kernel.run(32, 31, 1, "sleep", 0, &[]);
    kernel.run(40, 1, 1, "late", 0, &[]);
    assert_lines(
        &scrape_page(&processes),
        &[
            r#"namegroup_num_procs{groupname="shop"} 4"#,
            r#"namegroup_num_procs{groupname="late"} 1"#,
        ],
    );
}

#[test]
fn matches_executables_and_command_lines() {
    let attributes = ProcessAttributes {
        comm: "java".to_owned(),
        arguments: ["/opt/jdk/bin/java", "-jar", "/srv/shop.jar"]
            .map(str::to_owned)
            .into(),
        ..ProcessAttributes::default()
    };
    let table: &[(&[&str], &[&str], Option<&str>)] = &[
        (&["java"], &[], Some("java:")),
        (&["/opt/jdk/bin/java"], &[], Some("java:")),
        (&["/usr/bin/java", "java"], &[], Some("java:")),
        (&["/usr/bin/java"], &[], None),
        (&["jav"], &[], None),
        (&[], &[r"-jar \S+/(?P<jar>\w+)\.jar"], Some("java:shop")),
        (&[], &[r"-jar", r"(?P<jar>^)"], Some("java:")),
        (&[], &[r"-jar", "-server"], None),
        (&["java"], &["-server"], None),
    ];
    for (programs, patterns, expected) in table {
        let matcher = ProcessMatcher {
            comm: Vec::new(),
            programs: programs.iter().map(|&name| name.to_owned()).collect(),
            command_line: patterns.iter().map(|it| Regex::new(it).unwrap()).collect(),
            name: Arc::new(|attributes, captured| {
                let jar = captured.get("jar").cloned().unwrap_or_default();
                format!("{}:{jar}", attributes.program_name())
            }),
        };
        assert_eq!(
            matcher.group(&attributes).as_deref(),
            *expected,
            "{programs:?} {patterns:?}"
        );
    }
}

#[test]
fn reads_attributes_for_name_templates() {
    let kernel = FakeProcfs::new();
    kernel.run(77, 1, 300, "/bin/a b", 0, &[]);
    let name: Name = Arc::new(|attributes, _| {
        let ProcessAttributes {
            comm,
            arguments,
            control_groups,
            user,
            pid,
            started,
        } = attributes;
        format!("{comm} {arguments:?} {control_groups:?} {user} {pid} {started}")
    });
    let processes = kernel.processes(ProcessOptions {
        matchers: vec![build_matcher(&["a"], name)],
        ..ProcessOptions::default()
    });
    let text = scrape_page(&processes);
    let expected = r#"a [\"/bin/a\", \"b\"] [\"/system.slice/web\"] 4000000002 77 1003"#;
    assert!(text.contains(expected), "{text}");
}

#[test]
fn unreadable_processes_are_counted() {
    let kernel = FakeProcfs::new();
    kernel.run(10, 1, 1, "web", 0, &[]);
    kernel.run(11, 1, 1, "db", 0, &[]);
    fs::remove_file(kernel.0.path().join("10/io")).unwrap();
    fs::write(kernel.0.path().join("11/stat"), "what?").unwrap();
    let processes = kernel.processes(ProcessOptions {
        matchers: vec![build_matcher(&["web", "db"], by_comm())],
        ..ProcessOptions::default()
    });
    assert_lines(
        &scrape_page(&processes),
        &[
            r#"namegroup_num_procs{groupname="web"} 1"#,
            "scrape_procread_errors 1",
            "scrape_partial_errors 1",
            "scrape_errors 0",
        ],
    );
    fs::remove_file(kernel.0.path().join("stat")).unwrap();
    let text = scrape_page(&processes);
    assert_lines(&text, &["scrape_errors 1"]);
    assert!(!text.contains("namegroup"), "{text}");
}
