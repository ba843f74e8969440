//! Collects the CPU, memory, disk, file descriptor and thread usage of process groups. Compatible
//! with `process-exporter`.
//!
//! ```alloy
//! prometheus.exporter.process "default" {
//!     matcher {
//!         name = "{{.Comm}}"
//!         comm = ["nginx", "postgres"]
//!     }
//!
//!     matcher {
//!         name    = "{{.ExeBase}}:{{.Matches.jar}}"
//!         exe     = ["java"]
//!         cmdline = ["-jar \\S*?(?P<jar>[^/ ]+)\\.jar"]
//!     }
//! }
//!
//! prometheus.scrape "processes" {
//!     targets    = prometheus.exporter.process.default.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! A process belongs to the group of the first `matcher` that matches it. Reading the I/O of other
//! users' processes requires root or the `CAP_SYS_PTRACE` capability.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use collectors::processes::{
    Name, ProcessAttributes, ProcessCollector, ProcessMatcher, ProcessOptions,
};
use engine::{
    graph::{ComponentContext, ComponentError},
    relabel,
    telemetry::ScrapeQuery,
};
use gocompat::template::{Template, TemplateError, TemplateValue};
use jiff::{Timestamp, tz::TimeZone};
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, ArgumentWarning};

use super::MetricsSource;

/// Arguments of `prometheus.exporter.process`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Collects proportional memory usage from `smaps`. This makes the kernel walk all memory of
    /// each process.
    #[attr(default = true)]
    gather_smaps: bool,
    /// Mount point of the host's procfs.
    #[attr(default = "/proc")]
    procfs_path: String,
    /// Rechecks unmatched processes on every scrape. Otherwise they are rechecked only when their
    /// name changes.
    #[attr(default)]
    recheck_on_scrape: bool,
    /// Removes a group when its last process exits. Otherwise its counters stay exposed.
    #[attr(default)]
    remove_empty_groups: bool,
    /// Adds unmatched processes to the group of their parent.
    #[attr(default = true)]
    track_children: bool,
    /// Collects metrics per thread name.
    #[attr(default = true)]
    track_threads: bool,
    /// Selects processes and assigns them to groups.
    #[block(default)]
    matcher: Vec<MatcherBlock>,
}

/// Selects processes and assigns them to groups. A process must match every list that is set.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct MatcherBlock {
    /// Regular expressions that must all match the command line, with arguments joined by spaces.
    /// Named capture groups are available in `.Matches`.
    #[attr(default)]
    cmdline: Vec<String>,
    /// Process names, one of which must match. The kernel truncates names to 15 bytes.
    #[attr(default)]
    comm: Vec<String>,
    /// Executables, one of which must match. A value with a slash is compared with the full
    /// `argv[0]`, others with its base name.
    #[attr(default)]
    exe: Vec<String>,
    /// Template for the group name. It can use `.Comm`, `.ExeBase`, `.ExeFull`, `.Username`,
    /// `.Matches`, `.Cgroups`, `.PID` and `.StartTime`. The last two create one group per process.
    #[attr(default = "{{.ExeBase}}")]
    name: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.procfs_path.is_empty() {
            Err(ArgumentError::new("procfs_path", "must not be empty"))
        } else {
            Ok(())
        }
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let why = "is missing, so no process is tracked: add a matcher block with comm, exe or \
             cmdline";
        if self.matcher.is_empty() {
            vec![("matcher", why.to_owned())]
        } else {
            Vec::new()
        }
    }
}

impl MatcherBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        self.matcher().map(drop)
    }

    fn matcher(&self) -> Result<ProcessMatcher, ArgumentError> {
        if self.comm.is_empty() && self.exe.is_empty() && self.cmdline.is_empty() {
            let why = "does not select any process: also set comm, exe or cmdline";
            return Err(ArgumentError::new("name", why));
        }
        let patterns = self.cmdline.iter().map(|source| relabel::search(source));
        let patterns: Result<_, _> = patterns.collect();
        Ok(ProcessMatcher {
            comm: self.comm.clone(),
            programs: self.exe.clone(),
            command_line: patterns.map_err(|error| ArgumentError::new("cmdline", error))?,
            name: compile_name_template(&self.name)
                .map_err(|why| ArgumentError::new("name", why))?,
        })
    }
}

/// Compiles a group name template. If the template fails for a process, the executable name is
/// used.
fn compile_name_template(template: &str) -> Result<Name, ComponentError> {
    let template = match template {
        "" => "{{.ExeBase}}",
        template => template,
    };
    let template = Template::new(template)?;
    Ok(Arc::new(
        move |about: &ProcessAttributes, captured: &BTreeMap<String, String>| {
            let name = template_fields(about, captured)
                .ok()
                .and_then(|fields| template.run_on(&fields).ok());
            name.unwrap_or_else(|| about.program_name().to_owned())
        },
    ))
}

fn template_fields(
    process: &ProcessAttributes,
    captured: &BTreeMap<String, String>,
) -> Result<TemplateValue, TemplateError> {
    let text = |text: &str| TemplateValue::Text(text.to_owned());
    let captured = captured.iter();
    let captured = captured.map(|(name, value)| (name.clone(), text(value)));
    let started = (process.started * 1000.0).round() as i64;
    let started = Timestamp::from_millisecond(started).unwrap_or_default();
    let fields = [
        (
            "Cgroups",
            TemplateValue::string_list(&process.control_groups),
        ),
        ("Comm", text(&process.comm)),
        ("ExeBase", text(process.program_name())),
        ("ExeFull", text(process.program())),
        ("Matches", TemplateValue::map(captured)?),
        ("PID", TemplateValue::Int(process.pid.into())),
        (
            "StartTime",
            TemplateValue::Time(Box::new(started.to_zoned(TimeZone::UTC))),
        ),
        ("Username", text(&process.user)),
    ];
    TemplateValue::map(fields.map(|(name, value)| (name.to_owned(), value)))
}

/// Collects metrics of the processes on this host.
#[derive(Debug)]
pub struct ProcessSource {
    processes: Arc<ProcessCollector>,
}

impl MetricsSource for ProcessSource {
    type Arguments = Arguments;

    const JOB: &'static str = "process";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let matchers = arguments.matcher.iter().map(MatcherBlock::matcher);
        let matchers: Result<_, _> = matchers.collect();
        let processes = ProcessCollector::new(ProcessOptions {
            proc: PathBuf::from(arguments.procfs_path),
            matchers: matchers?,
            children: arguments.track_children,
            threads: arguments.track_threads,
            shared_memory: arguments.gather_smaps,
            recheck: arguments.recheck_on_scrape,
            forget_empty: arguments.remove_empty_groups,
        });
        Ok(Self {
            processes: Arc::new(processes),
        })
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        let processes = self.processes.clone();
        // Reads from procfs can block.
        let look = tokio::task::spawn_blocking(move || {
            let mut page = Exposition::new();
            processes.collect(&mut page).map(|()| page)
        });
        *page = look
            .await
            .map_err(|error| format!("process collection task failed: {error}"))??;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn groups_are_named_by_templates() {
        let about = ProcessAttributes {
            comm: "java".to_owned(),
            arguments: vec!["/usr/bin/java".to_owned(), "-jar".to_owned()],
            control_groups: vec!["/a".to_owned(), "/b".to_owned()],
            user: "shop".to_owned(),
            pid: 7,
            started: 1_700_000_000.5,
        };
        let captured = BTreeMap::from([("jar".to_owned(), "cart".to_owned())]);
        for (template, expected) in [
            ("", "java"),
            (
                "{{.Comm}}-{{.ExeBase}}-{{.ExeFull}}",
                "java-java-/usr/bin/java",
            ),
            ("{{.Username}}/{{.Matches.jar}}", "shop/cart"),
            ("{{.PID}} {{index .Cgroups 1}}", "7 /b"),
            ("{{.Cgroups}}", "[/a /b]"),
            ("{{.StartTime}}", "2023-11-14 22:13:20.5 +0000 UTC"),
            (
                "{{with .Matches}}{{.jar}} of {{$.Username}}{{end}}",
                "cart of shop",
            ),
            ("{{index .Cgroups 9}}", "java"),
        ] {
            let namer = compile_name_template(template).unwrap();
            assert_eq!(namer(&about, &captured), expected, "{template}");
        }
    }

    #[test]
    fn rejects_invalid_matchers() {
        for (block, expected) in [
            ("matcher { }", "comm, exe or cmdline"),
            (
                r#"matcher { cmdline = ["("] }"#,
                "is not a regular expression",
            ),
            (
                "matcher {\n comm = [\"a\"]\n name = \"{{.Comm\"\n}",
                "name ",
            ),
        ] {
            let error = decode::<Arguments>(block).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
