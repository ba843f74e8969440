//! Reads Kubernetes events and forwards them as log entries.
//!
//! The last ingested resource version is stored in the same WAL commit as the entries. After a
//! restart, reading resumes there, or with the events that the API server still has.
//!
//! ```alloy
//! loki.source.kubernetes_events "default" {
//!     namespaces = ["shop"]
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod line;
mod watch;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use engine::{
    cluster::LoadMeter,
    graph::{self, ComponentContext, ComponentError, Health, StatePublisher},
};
use kube::Client;
use kubernetes::ServerArguments;
use line::LineFormat;
use parking_lot::{Mutex, MutexGuard};
use support::{ArgumentError, scrape::status::format_time, sharding::ClusteringBlock};
use syntax::{Object, Value};
use tokio_util::sync::CancellationToken;
use watch::NamespaceEventWatch;

use super::{
    positions::TargetPosition,
    positions_file,
    readers::{ReaderFactory, ReaderManager, ReaderState},
    source_output::SourceOutput,
};
use crate::LogsReceiver;

/// Maximum number of namespaces per component. Each needs a connection.
const NAMESPACES_MAX: usize = 1_000;

/// Arguments of `loki.source.kubernetes_events`. Entries get the labels `job`, `instance` (the
/// component ID) and `namespace` (that of the involved object).
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Value of the `job` label.
    #[attr(default = "loki.source.kubernetes_events")]
    job_name: String,
    /// Format of the lines: `logfmt` or `json`.
    #[attr(default = LineFormat::Logfmt)]
    log_format: LineFormat,
    /// Namespaces to watch. If empty, all namespaces are watched.
    #[attr(default)]
    namespaces: Vec<String>,
    /// Configures the connection to the API server.
    #[block(default)]
    client: ServerArguments,
    /// Distributes namespaces among the nodes of a Corten cluster. If `namespaces` is empty, one
    /// node reads all events.
    #[block]
    clustering: Option<ClusteringBlock>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.job_name.is_empty() {
            return Err(ArgumentError::new("job_name", "must not be empty"));
        }
        if self.namespaces.len() > NAMESPACES_MAX {
            let why = format!(
                "has more than {NAMESPACES_MAX} entries; leave it empty to watch all namespaces"
            );
            return Err(ArgumentError::new("namespaces", why));
        }
        if self.namespaces.iter().any(String::is_empty) {
            Err(ArgumentError::new("namespaces", "contains an empty name"))
        } else {
            Ok(())
        }
    }
}

/// The `loki.source.kubernetes_events` component.
pub struct Component {
    arguments: Arguments,
    times: LastEventTimes,
    ctx: ComponentContext,
}

/// Unix time in nanoseconds of the last event in each namespace that this node watches.
type LastEventTimes = Arc<Mutex<BTreeMap<String, u64>>>;

/// State shared by all namespace watchers.
struct EventSource {
    arguments: Arguments,
    client: Client,
    output: SourceOutput,
    wal: wal::Wal,
    /// Value of the `instance` label.
    instance: Arc<str>,
    times: LastEventTimes,
    /// Current errors by namespace.
    states: StatePublisher,
    /// Positions imported from Alloy, as Unix microseconds by namespace.
    left: HashMap<String, String>,
}

impl EventSource {
    fn times(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.times.lock()
    }
}

impl ReaderFactory<2> for EventSource {
    const NAMES: [&'static str; 2] = ["time", "version"];

    /// A namespace name. Empty means all namespaces.
    type Target = String;
    type Reader = NamespaceEventWatch;

    fn reader(
        self: &Arc<Self>,
        namespace: &String,
        position: TargetPosition<2>,
        _: Option<watch::ReusableState>,
        load: LoadMeter,
        _: graph::ReadPass,
    ) -> NamespaceEventWatch {
        NamespaceEventWatch::new(self.clone(), namespace.clone(), position, load)
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Validate the credential files now. They are read again on start.
        arguments.client.access()?;
        Ok(Self {
            arguments,
            times: LastEventTimes::default(),
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let times = self.times.lock();
        let shown = times.iter().map(|(namespace, time)| {
            let time = (*time > 0).then(|| UNIX_EPOCH + Duration::from_nanos(*time));
            let mut shown = Object::default();
            shown.insert("namespace", Value::from(&**namespace));
            shown.insert("last_event_timestamp", Value::from(format_time(time)));
            ("event_controller", shown)
        });
        shown.collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.ctx.report(Health::healthy("watching events"));
        let arguments = &self.arguments;
        let events = EventSource {
            client: arguments.client.access()?.connect(Arc::new(())).await?,
            output: SourceOutput::new(&self.ctx, &arguments.forward_to),
            wal: self.ctx.services().wal().clone(),
            instance: self.ctx.id().clone(),
            times: self.times.clone(),
            states: self.ctx.states().publisher(),
            left: positions_file::cursors_of_alloy(&self.ctx).await?,
            arguments: arguments.clone(),
        };
        let state = self.ctx.reload_state::<EventReaderState>().0.clone();
        let clustering = arguments.clustering.as_ref();
        let readers = ReaderManager::new(&self.ctx, Arc::new(events), state, clustering);
        let mut readers = readers.await?;
        let mut namespaces = arguments.namespaces.clone();
        if namespaces.is_empty() {
            namespaces.push(String::new());
        }
        let targets = namespaces.into_iter().map(|name| (name.clone(), name));
        let version = support::targets::ListVersion::of_instance(&self.ctx);
        readers.set(targets.collect(), false, version).await;
        readers.run(&stop).await
    }
}

/// State that is kept across reloads.
#[derive(Default)]
struct EventReaderState(Arc<ReaderState<EventSource, 2>>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_invalid_argument() {
        for (text, words) in [
            ("job_name = \"\"", "job_name"),
            ("log_format = \"text\"", "log_format"),
            ("namespaces = [\"\"]", "namespaces"),
        ] {
            let text = format!("forward_to = []\n{text}");
            let error = support::testing::decode::<Arguments>(&text).map(drop);
            let error = error.unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
