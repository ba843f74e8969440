//! The systems that benchmarks can compare.

use std::{net::SocketAddr, path::Path, path::PathBuf, str::FromStr};

use crate::{Error, error::ErrorContext, process::ProcessCommand};

/// The kind of a system, which determines how it is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemKind {
    /// Corten.
    Corten,
    /// Grafana Alloy.
    Alloy,
    /// Prometheus in its agent mode.
    Prometheus,
    /// VictoriaMetrics' vmagent.
    Vmagent,
}

/// A system under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemUnderTest {
    /// The kind of system.
    pub kind: SystemKind,
    /// Its executable.
    pub program: PathBuf,
}

impl FromStr for SystemUnderTest {
    type Err = Error;

    /// Reads `corten=PATH`, `alloy=PATH`, `prometheus=PATH` or `vmagent=PATH`.
    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = || {
            Error::new(format!(
                "{text:?} is not corten=PATH, alloy=PATH, prometheus=PATH or vmagent=PATH"
            ))
        };
        let (kind, program) = text.split_once('=').ok_or_else(invalid)?;
        let kind = match kind {
            "corten" => SystemKind::Corten,
            "alloy" => SystemKind::Alloy,
            "prometheus" => SystemKind::Prometheus,
            "vmagent" => SystemKind::Vmagent,
            _ => return Err(invalid()),
        };
        Ok(Self {
            kind,
            program: program.into(),
        })
    }
}

impl SystemUnderTest {
    /// Its name in the table.
    pub fn name(&self) -> &'static str {
        match self.kind {
            SystemKind::Corten => "corten",
            SystemKind::Alloy => "alloy",
            SystemKind::Prometheus => "prometheus agent",
            SystemKind::Vmagent => "vmagent",
        }
    }

    /// Returns the command that starts the system with `configuration` and the extra arguments
    /// `more`. The configuration is in Alloy's language for Corten and Alloy, and in Prometheus's
    /// format for the others.
    pub(crate) fn command(
        &self,
        configuration: &str,
        more: &[String],
        admin: SocketAddr,
        directory: &Path,
    ) -> Result<ProcessCommand, Error> {
        let file = directory.join("configuration");
        std::fs::write(&file, configuration).context(|| format!("write {}", file.display()))?;
        let file = file.display();
        let storage = directory.join("storage");
        let storage = storage.display();

        let mut arguments = match self.kind {
            SystemKind::Corten | SystemKind::Alloy => vec![
                "run".to_owned(),
                file.to_string(),
                format!("--server.http.listen-addr={admin}"),
                format!("--storage.path={storage}"),
            ],
            SystemKind::Vmagent => vec![
                format!("-promscrape.config={file}"),
                format!("-httpListenAddr={admin}"),
                format!("-remoteWrite.tmpDataPath={storage}"),
            ],
            SystemKind::Prometheus => vec![
                // Prometheus 3 has a flag for agent mode, and Prometheus 2 a feature flag.
                if self.has_agent_flag() {
                    "--agent".to_owned()
                } else {
                    "--enable-feature=agent".to_owned()
                },
                format!("--config.file={file}"),
                format!("--web.listen-address={admin}"),
                format!("--storage.agent.path={storage}"),
            ],
        };
        if self.kind == SystemKind::Alloy {
            // Do not send usage statistics from a benchmark.
            arguments.push("--disable-reporting".to_owned());
        }
        arguments.extend_from_slice(more);

        Ok(ProcessCommand {
            program: self.program.clone(),
            arguments: arguments.into_iter().map(Into::into).collect(),
            environment: Vec::new(),
            log: directory.join("system.log"),
        })
    }

    /// Whether the program's help lists a flag.
    pub(crate) fn supports_flag(&self, flag: &str) -> bool {
        let help = std::process::Command::new(&self.program)
            .arg("-help")
            .output();
        help.is_ok_and(|output| {
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains(flag)
        })
    }

    fn has_agent_flag(&self) -> bool {
        let version = std::process::Command::new(&self.program)
            .arg("--version")
            .output();
        version.is_ok_and(|output| output.stdout.starts_with(b"prometheus, version 3"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_parses_from_kind_and_path() {
        let system: SystemUnderTest = "prometheus=/usr/bin/prometheus".parse().unwrap();
        assert_eq!(system.kind, SystemKind::Prometheus);
        assert_eq!(system.program, PathBuf::from("/usr/bin/prometheus"));
        for invalid in ["corten", "vector=x", ""] {
            assert!(invalid.parse::<SystemUnderTest>().is_err(), "{invalid}");
        }
    }
}
