//! The file of modules, in the form that the original reads.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::Deserialize;
use serde_saphyr::options;

use super::{
    dns::DnsSettings,
    grpc::GrpcSettings,
    http::HttpSettings,
    icmp::IcmpSettings,
    settings::{checked, duration, filled},
    tcp::{TcpSettings, UnixSettings},
};

/// Ways to probe, by name.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Modules {
    #[serde(deserialize_with = "filled")]
    modules: BTreeMap<String, Module>,
}

/// A way to probe.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Module {
    pub(super) prober: String,
    /// How long a probe may take; the scraper's patience counts where it is zero.
    #[serde(deserialize_with = "duration")]
    pub(super) timeout: Duration,
    #[serde(deserialize_with = "checked")]
    pub(super) http: HttpSettings,
    #[serde(deserialize_with = "checked")]
    pub(super) tcp: TcpSettings,
    #[serde(deserialize_with = "checked")]
    pub(super) icmp: IcmpSettings,
    #[serde(deserialize_with = "checked")]
    pub(super) dns: DnsSettings,
    #[serde(deserialize_with = "checked")]
    pub(super) grpc: GrpcSettings,
    #[serde(deserialize_with = "checked")]
    pub(super) unix: UnixSettings,
}

impl Modules {
    /// Reads a file of modules.
    ///
    /// # Errors
    /// What is wrong with it, and in which line.
    pub fn read(text: &str) -> Result<Self, Wrong> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let options = options! { with_snippet: false, null_as_string: true };
        serde_saphyr::from_str_with_options(text, options).map_err(|error| explain(&error))
    }

    /// The modules' names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.modules.keys().map(|name| &**name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Module> {
        self.modules.get(name)
    }
}

/// Why a text is no file of modules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wrong {
    /// Where, as far as that is known.
    pub line: Option<u64>,
    /// What is wrong, and where. It may show what stands there.
    pub why: String,
}

impl fmt::Display for Wrong {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.why)
    }
}

impl std::error::Error for Wrong {}

fn explain(error: &serde_saphyr::Error) -> Wrong {
    Wrong {
        line: error.location().map(|location| location.line()),
        why: error.without_snippet().to_string(),
    }
}
