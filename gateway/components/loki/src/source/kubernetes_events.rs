//! Reads the events of a Kubernetes cluster: what happens to its objects.
//!
//! How far they were read is on disk with the lines themselves, as the version up to which the API server's
//! changes were taken. After a pause reading goes on there, or with what the server still has.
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
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, UNIX_EPOCH},
};

use common::{kubernetes::ServerArguments, scrape::status::moment, sharding::Clustering};
use engine::{
    cluster::LoadMeter,
    graph::{self, ComponentContext},
};
use kube::Client;
use line::Format;
use syntax::{Object, Value};
use tokio_util::sync::CancellationToken;
use watch::Watch;

use super::{
    outlet::Outlet,
    positions::Position,
    positions_file,
    problems::Problems,
    readers::{Kept, Readers, Source},
};
use crate::LogsReceiver;

/// Namespaces that one component may name: each is a connection.
const NAMESPACES_MAX: usize = 1_000;

/// Which events are read, and what lines become of them. These have the labels `namespace`, of the object
/// that an event is about, `job`, and the component's name as `instance`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the lines.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Value of the label `job`.
    #[attr(default = "loki.source.kubernetes_events")]
    job_name: String,
    /// How lines are written: `logfmt` or `json`.
    #[attr(default = Format::Logfmt)]
    log_format: Format,
    /// Whose events are read; those of all namespaces if none is named.
    #[attr(default)]
    namespaces: Vec<String>,
    /// How the API server is reached.
    #[block(default)]
    client: ServerArguments,
    /// Whether namespaces are shared out in the cluster of Corten's nodes. Where none is named one node reads
    /// all events.
    #[block]
    clustering: Option<Clustering>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.job_name.is_empty() {
            return Err(("job_name", "must not be empty".to_owned()));
        }
        if self.namespaces.len() > NAMESPACES_MAX {
            let why = format!("names more than {NAMESPACES_MAX}: name none to read all");
            return Err(("namespaces", why));
        }
        match self.namespaces.iter().any(String::is_empty) {
            true => Err(("namespaces", "has an empty name".to_owned())),
            false => Ok(()),
        }
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A reader of events.
pub struct Component {
    arguments: Arguments,
    times: Times,
    ctx: ComponentContext,
}

/// When the last event was, for each namespace that is read here; in nanoseconds since 1970.
type Times = Arc<Mutex<BTreeMap<String, u64>>>;

/// What the readers of all namespaces have in common.
struct Events {
    arguments: Arguments,
    client: Client,
    outlet: Outlet,
    wal: wal::Log,
    /// Value of the label `instance`.
    instance: Arc<str>,
    times: Times,
    /// What is wrong, by namespace.
    problems: Problems,
    /// Microseconds since 1970 at which Alloy read last, by namespace.
    left: HashMap<String, String>,
}

impl Events {
    fn times(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Source<2> for Events {
    const NAMES: [&'static str; 2] = ["time", "version"];

    /// The name of a namespace; empty for all of them.
    type Thing = String;
    type Reader = Watch;

    fn reader(
        self: &Arc<Self>,
        namespace: &String,
        position: Position<2>,
        _: Option<watch::Rest>,
        toll: LoadMeter,
    ) -> Watch {
        Watch::new(self.clone(), namespace.clone(), position, toll)
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Its files are read once more when it runs.
        arguments.client.access()?;
        Ok(Self {
            arguments,
            times: Times::default(),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        let shown = times.iter().map(|(namespace, time)| {
            let time = (*time > 0).then(|| UNIX_EPOCH + Duration::from_nanos(*time));
            let mut shown = Object::default();
            shown.insert("namespace", Value::from(&**namespace));
            shown.insert("last_event_timestamp", Value::from(moment(time)));
            ("event_controller", shown)
        });
        shown.collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let arguments = &self.arguments;
        let events = Events {
            client: arguments.client.access()?.connect(Arc::new(())).await?,
            outlet: Outlet::new(&self.ctx, &arguments.forward_to),
            wal: self.ctx.services().log().clone(),
            instance: self.ctx.id().clone(),
            times: self.times.clone(),
            problems: Problems::new(&self.ctx, "reads events"),
            left: positions_file::cursors_of_alloy(&self.ctx).await?,
            arguments: arguments.clone(),
        };
        let kept = self.ctx.reload_state::<KeptEvents>().0.clone();
        let clustering = arguments.clustering.as_ref();
        let readers = Readers::new(&self.ctx, Arc::new(events), kept, clustering);
        let mut readers = readers.await?;
        let mut namespaces = arguments.namespaces.clone();
        if namespaces.is_empty() {
            namespaces.push(String::new());
        }
        let things = namespaces.into_iter().map(|name| (name.clone(), name));
        readers.set(things.collect()).await;
        readers.run(&stop).await
    }
}

/// What instances of a component leave to the next.
#[derive(Default)]
struct KeptEvents(Arc<Kept<Events, 2>>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_done_is_refused_by_name() {
        for (text, words) in [
            ("job_name = \"\"", "job_name"),
            ("log_format = \"text\"", "log_format"),
            ("namespaces = [\"\"]", "namespaces"),
        ] {
            let text = format!("forward_to = []\n{text}");
            let error = common::testing::decode::<Arguments>(&text).map(drop);
            let error = error.unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
