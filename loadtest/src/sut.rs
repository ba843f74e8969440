//! The command line of a system under test, and the addresses passed to it.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    str::FromStr,
};

use crate::{Error, ports, process::ProcessCommand};

/// The listen addresses of a test and the storage path of the system under test.
#[derive(Clone, Debug)]
pub struct SutAddresses {
    /// The system's OTLP/gRPC receiver.
    pub grpc: SocketAddr,
    /// The system's OTLP/HTTP receiver.
    pub http: SocketAddr,
    /// The system's admin server.
    pub admin: SocketAddr,
    /// The gRPC backend.
    pub backend_grpc: SocketAddr,
    /// The HTTP backend.
    pub backend_http: SocketAddr,
    /// The system's storage directory.
    pub storage: PathBuf,
}

impl SutAddresses {
    /// Allocates free loopback addresses. `storage` need not exist yet.
    pub fn new(storage: PathBuf) -> Result<Self, Error> {
        let ports = ports::free(5)?;
        Ok(Self {
            grpc: ports[0],
            http: ports[1],
            admin: ports[2],
            backend_grpc: ports[3],
            backend_http: ports[4],
            storage,
        })
    }

    /// Returns the addresses for another node, with its own listeners and storage and the same
    /// backends.
    pub fn another(&self, storage: &str) -> Result<Self, Error> {
        let ports = ports::free(3)?;
        Ok(Self {
            grpc: ports[0],
            http: ports[1],
            admin: ports[2],
            storage: self.directory().join(storage),
            ..self.clone()
        })
    }

    /// Returns the parent of the storage directory, which can hold other files.
    pub fn directory(&self) -> &Path {
        self.storage.parent().unwrap_or(&self.storage)
    }

    /// Returns the placeholder names and their values.
    fn names(&self) -> [(&'static str, String); 6] {
        [
            ("grpc", self.grpc.to_string()),
            ("http", self.http.to_string()),
            ("admin", self.admin.to_string()),
            ("backend_grpc", self.backend_grpc.to_string()),
            ("backend_http", self.backend_http.to_string()),
            ("storage", self.storage.display().to_string()),
        ]
    }
}

/// A command line with the placeholders `{grpc}`, `{http}`, `{admin}`, `{backend_grpc}`,
/// `{backend_http}` and `{storage}`. The values are also exported as `LOADTEST_GRPC` and so on, for
/// use in configuration files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandTemplate {
    words: Vec<String>,
}

impl FromStr for CommandTemplate {
    type Err = Error;

    /// Splits the command at whitespace. Quoting is not supported.
    fn from_str(text: &str) -> Result<Self, Error> {
        Self::new(text.split_whitespace().map(String::from).collect())
    }
}

impl CommandTemplate {
    /// A template of words, the first of which is the program.
    pub fn new(words: Vec<String>) -> Result<Self, Error> {
        if words.is_empty() {
            return Err(Error::new("the command of the system under test is empty"));
        }
        Ok(Self { words })
    }

    /// Returns the command with its placeholders substituted.
    pub fn fill(&self, wiring: &SutAddresses, log: &Path) -> ProcessCommand {
        let names = wiring.names();
        let mut words = self.words.iter().map(|word| {
            names.iter().fold(word.clone(), |word, (name, value)| {
                word.replace(&format!("{{{name}}}"), value)
            })
        });
        ProcessCommand {
            program: words.next().unwrap_or_default().into(),
            arguments: words.map(Into::into).collect(),
            environment: names
                .iter()
                .map(|(name, value)| {
                    (
                        format!("LOADTEST_{}", name.to_uppercase()),
                        value.clone().into(),
                    )
                })
                .collect(),
            log: log.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_substituted() {
        let wiring = SutAddresses::new("/data".into()).unwrap();
        let template: CommandTemplate = "relay --in={grpc} {storage}/x {other}".parse().unwrap();
        let command = template.fill(&wiring, Path::new("log"));
        assert_eq!(command.program, Path::new("relay"));
        let listen = format!("--in={}", wiring.grpc);
        assert_eq!(command.arguments, [&*listen, "/data/x", "{other}"]);
        let backend = command
            .environment
            .iter()
            .find(|(name, _)| name == "LOADTEST_BACKEND_HTTP");
        assert_eq!(backend.unwrap().1, *wiring.backend_http.to_string());
        assert!(" ".parse::<CommandTemplate>().is_err());
    }
}
