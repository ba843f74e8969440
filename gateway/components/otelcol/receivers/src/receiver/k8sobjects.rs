//! Lists or watches Kubernetes objects of any kind, and forwards each as a log record.
//!
//! A watch stores its resource version in the same WAL commit as the records, and resumes there
//! after a restart. Each node has its own position. A node that takes over from another starts at
//! its own position or at the present, so changes around a takeover can be repeated or missed.
//!
//! ```alloy
//! otelcol.receiver.k8sobjects "default" {
//!     object {
//!         name  = "events"
//!         group = "events.k8s.io"
//!         mode  = "watch"
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod event;
mod reader;
mod records;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::graph::{self, ComponentContext, ComponentError, Fanout, Health};
use futures::{FutureExt, future::join_all};
use otelcol_shared::OutputBlock;
use protos::Signal;
use support::{ArgumentError, positions::PositionStore, source_output::SourceOutput};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use self::{
    reader::{ObjectReader, ReaderContext},
    records::RecordFormat,
};
use crate::polling::kubernetes::{self, ClusterAccess, collection::ChangeType};

/// Arguments of `otelcol.receiver.k8sobjects`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// Whether a watch without a stored position first reports the existing objects as added.
    #[attr(default = false)]
    include_initial_state: bool,
    /// The objects to read.
    #[block(name = "object", min = 1)]
    objects: Vec<ObjectBlock>,
    #[squash]
    access: ClusterAccess,
    /// Where to send the logs.
    #[block]
    output: OutputBlock,
}

/// Selects objects of one kind. It needs `list` on them, and `watch` to watch them.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
struct ObjectBlock {
    /// The plural name of the resource, such as `"pods"`.
    #[attr]
    name: String,
    /// The API group. Defaults to the first one that has the resource.
    #[attr(default)]
    group: String,
    /// How to read the objects.
    #[attr(default = ReadMode::Pull)]
    mode: ReadMode,
    /// Time between lists in `pull` mode.
    #[attr(default = "1h")]
    interval: Duration,
    /// Namespaces to read. If empty, all namespaces are read.
    #[attr(default)]
    namespaces: Vec<String>,
    /// A Kubernetes label selector.
    #[attr]
    label_selector: Option<String>,
    /// A Kubernetes field selector.
    #[attr]
    field_selector: Option<String>,
    /// Types of changes to skip in `watch` mode.
    #[attr(default)]
    exclude_watch_type: Vec<ChangeType>,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum ReadMode {
    /// Lists all objects periodically.
    Pull,
    /// Reports each change.
    Watch,
}

impl ObjectBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.interval.is_zero() {
            return Err(ArgumentError::new("interval", "must be greater than 0"));
        }
        if self.mode == ReadMode::Pull && !self.exclude_watch_type.is_empty() {
            return Err(ArgumentError::new(
                "exclude_watch_type",
                "requires mode = \"watch\"",
            ));
        }
        Ok(())
    }

    /// Identifies the stored position. It is never 0, which marks a free slot.
    fn position_key(&self, namespace: &str) -> u64 {
        let parts = [
            if self.mode == ReadMode::Watch {
                "watch"
            } else {
                "pull"
            },
            self.group.as_str(),
            self.name.as_str(),
            namespace,
            self.label_selector.as_deref().unwrap_or_default(),
            self.field_selector.as_deref().unwrap_or_default(),
        ];
        xxh3_64(parts.join("\n").as_bytes()) | 1
    }
}

pub(crate) struct Component {
    arguments: Arguments,
    outputs: Fanout,
    format: RecordFormat,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.access.client.access()?;
        let outputs = arguments
            .output
            .outputs(&ctx)
            .for_signal(Signal::Logs)
            .clone();
        Ok(Self {
            arguments,
            outputs,
            format: RecordFormat::Object,
            ctx,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let this = self.clone();
        let ownership = self.arguments.access.ownership();
        ownership
            .run(&self.ctx, &stop, move || this.clone().read_all().boxed())
            .await
    }
}

impl Component {
    /// Builds the watch of `otelcol.receiver.k8s_events`.
    pub(super) fn for_events(
        namespaces: Vec<String>,
        access: ClusterAccess,
        output: OutputBlock,
        ctx: ComponentContext,
    ) -> Result<Self, ComponentError> {
        let objects = vec![ObjectBlock {
            name: "events".to_owned(),
            group: String::new(),
            mode: ReadMode::Watch,
            interval: Duration::MAX,
            namespaces,
            label_selector: None,
            field_selector: None,
            exclude_watch_type: vec![ChangeType::Deleted],
        }];
        let arguments = Arguments {
            include_initial_state: false,
            objects,
            access,
            output,
        };
        let built: Self = graph::Component::build(arguments, ctx)?;
        Ok(Self {
            format: RecordFormat::Event,
            ..built
        })
    }

    /// Returns each block and namespace by position key. Blocks that select the same objects are
    /// merged, so that each object is reported once.
    fn selections(&self) -> BTreeMap<u64, (ObjectBlock, String)> {
        let mut selections = BTreeMap::new();
        for block in &self.arguments.objects {
            let all = block.namespaces.is_empty().then(String::new);
            for namespace in block.namespaces.iter().cloned().chain(all) {
                let (merged, _) = selections
                    .entry(block.position_key(&namespace))
                    .or_insert_with(|| (block.clone(), namespace));
                merged.interval = merged.interval.min(block.interval);
                merged
                    .exclude_watch_type
                    .retain(|kind| block.exclude_watch_type.contains(kind));
            }
        }
        selections
    }

    async fn read_all(self: Arc<Self>) -> Result<(), ComponentError> {
        self.ctx
            .report(Health::healthy("connecting to the API server"));
        let shared = Arc::new(ReaderContext {
            client: kubernetes::connect(&self.arguments.access.client).await?,
            output: SourceOutput::to(&self.ctx, self.outputs.clone()),
            includes_initial_state: self.arguments.include_initial_state,
            format: self.format,
            states: self.ctx.states().publisher(),
            ctx: self.ctx.clone(),
        });
        let positions =
            PositionStore::open(self.ctx.services(), self.ctx.id(), ["version"]).await?;
        let selections = self.selections();
        let mut readers = Vec::new();
        positions.retain(|key, _| selections.contains_key(&key));
        for (key, (block, namespace)) in selections {
            let reader = ObjectReader {
                shared: shared.clone(),
                key,
                block,
                namespace,
                position: positions.for_key(key)?,
            };
            readers.push(reader.run().boxed());
        }
        join_all(readers).await;
        Ok(())
    }
}
