//! Decides which of the matching files are read, and with which operators.

use std::{collections::HashMap, path::Path, sync::Arc, time::Duration};

use engine::{
    batch::Labels,
    graph::{ComponentContext, ComponentError, StateKind, StateList, StatePublisher},
};
use otelcol_shared::statements;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use stanza::{
    Map, OperatorPipeline, SettingError,
    beats::{ContainerCondition, NodeMetadata, apply_hints, container_id},
};
use syntax::Object;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::Instant,
};

use super::{
    AutodiscoverBlock, FileInput, FileMetadataSource, FilebeatBlock, as_text, file::container_of,
    poller::MetadataPoller,
};
use crate::receiver::operators::json;

/// How long a new file waits for its container, which the kubelet reports after it has started.
const CONTAINER_WAIT: Duration = Duration::from_secs(10);

/// The inputs of the selected files, by path.
#[derive(Clone, Default)]
pub(crate) struct FileInputs(Arc<Mutex<HashMap<String, FileInput>>>);

impl FileInputs {
    pub(crate) fn lock(&self) -> MutexGuard<'_, HashMap<String, FileInput>> {
        self.0.lock()
    }
}

pub(crate) struct FileSelector {
    block: FilebeatBlock,
    component: Arc<str>,
    states: StateList,
    operators: Vec<Value>,
    condition: Option<ContainerCondition>,
    latest: watch::Receiver<Arc<NodeMetadata>>,
    wake: Arc<Notify>,
    files: HashMap<String, MatchedFile>,
    inputs: FileInputs,
    /// Aborted on drop.
    _poller: JoinSet<()>,
}

struct MatchedFile {
    found: Instant,
    is_excluded: bool,
    /// The hints that `labels` result from, or `None` if the file has not been selected.
    hints: Option<Map<String, Value>>,
    /// Set while the file is read. They change with the hints, which reopens the file at its offset.
    labels: Option<Labels>,
    /// Holds the state of a file with invalid hints.
    states: Option<StatePublisher>,
}

impl FileSelector {
    pub(in super::super) async fn start(
        block: &FilebeatBlock,
        operators: &[Object],
        ctx: &ComponentContext,
        first_run: u64,
        inputs: FileInputs,
    ) -> Result<Self, ComponentError> {
        let poller = MetadataPoller::new(block, ctx, first_run).await?;
        let (sender, latest) = watch::channel(Arc::new(poller.node.clone()));
        let wake = Arc::new(Notify::new());
        let mut task = JoinSet::new();
        task.spawn(poller.run(sender, wake.clone()));

        let operators = operators
            .iter()
            .map(|it| json(&syntax::Value::Object(it.clone())));
        Ok(Self {
            block: block.clone(),
            component: ctx.id().clone(),
            states: ctx.states().clone(),
            operators: operators.collect::<Result<_, String>>()?,
            condition: block
                .autodiscover
                .as_ref()
                .map(AutodiscoverBlock::compile)
                .transpose()?,
            latest,
            wake,
            files: HashMap::new(),
            inputs,
            _poller: task,
        })
    }

    /// Returns the files to read.
    pub(crate) fn select(&mut self, paths: Vec<String>) -> Vec<(String, Labels)> {
        let node = self.latest.borrow().clone();
        let mut previous = std::mem::take(&mut self.files);
        let mut selected = Vec::new();
        for path in paths {
            let mut file = previous.remove(&path).unwrap_or_else(|| MatchedFile {
                found: Instant::now(),
                is_excluded: !self.block.symlinks && Path::new(&path).is_symlink(),
                hints: None,
                labels: None,
                states: None,
            });
            if !file.is_excluded {
                self.update(&node, &path, &mut file);
            }
            selected.extend(file.labels.clone().map(|labels| (path.clone(), labels)));
            self.files.insert(path, file);
        }
        for path in previous.keys() {
            self.inputs.lock().remove(path);
        }
        selected
    }

    fn update(&self, node: &NodeMetadata, path: &str, file: &mut MatchedFile) {
        let autodiscover = self.block.autodiscover.as_ref();
        let container = container_of(node, autodiscover.map(|it| it.provider), path);
        let has_provider =
            autodiscover.is_some() || node.docker.is_some() || node.kubernetes.is_some();
        if container.is_none()
            && has_provider
            && file.found.elapsed() < CONTAINER_WAIT
            && container_id(path).is_some()
        {
            return self.wake.notify_one();
        }

        let no_hints = Map::new();
        let mut hints = &no_hints;
        if let (Some(autodiscover), Some(condition)) = (autodiscover, &self.condition) {
            // The file of a container that has stopped stays open until it is deleted.
            let Some(container) = container.filter(|it| it.is_active) else {
                return;
            };
            if autodiscover.hints {
                hints = &container.hints;
            }
            let is_enabled = match hints.get("enabled").map(as_text) {
                Some("1" | "t" | "T" | "true" | "True" | "TRUE") => true,
                Some("0" | "f" | "F" | "false" | "False" | "FALSE") => false,
                _ => autodiscover.default_enabled,
            };
            if !(is_enabled && condition.matches(&container.selectors)) {
                file.hints = None;
                file.labels = None;
                return;
            }
        }

        if file.hints.as_ref() != Some(hints) {
            file.hints = Some(hints.clone());
            let opened = self.add_input(path, hints).inspect_err(|error| {
                let component = &*self.component;
                tracing::error!(
                    component,
                    path,
                    "skipping a container with invalid hints: {error}"
                );
            });
            file.states = opened.as_ref().err().map(|error| {
                let states = self.states.publisher();
                states.set(
                    path,
                    StateKind::NoMatch,
                    format_args!("skipping {path}, whose container has invalid hints: {error}"),
                );
                states
            });
            file.labels = opened.ok();
        }
    }

    fn add_input(&self, path: &str, hints: &Map<String, Value>) -> Result<Labels, SettingError> {
        let mut labels = Labels::default();
        let mut pipeline = None;
        if hints.keys().any(|name| name != "enabled") {
            let mut operators = self.operators.clone();
            for hint in apply_hints(&mut operators, hints)? {
                let component = &*self.component;
                tracing::error!(
                    component,
                    path,
                    hint,
                    "ignoring an unsupported hint; add an autodiscover template for this container"
                );
            }
            let built = OperatorPipeline::new(&operators, statements::pattern);
            pipeline = Some(built.map_err(|error| error.source)?);
            labels.set("hints", Value::from(hints.clone()).to_string());
        }
        let metadata = FileMetadataSource::new(&self.block, path, self.latest.clone());
        self.inputs
            .lock()
            .insert(path.to_owned(), FileInput { pipeline, metadata });
        Ok(labels)
    }
}
