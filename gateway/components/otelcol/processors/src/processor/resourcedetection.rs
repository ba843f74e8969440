//! Adds attributes about the host, its operating system and its cloud environment to all resources.
//!
//! Detection runs once, when the component starts. Data that arrives in the meantime waits for up
//! to `timeout`. If a detector fails, the component becomes unhealthy, but the other detectors'
//! attributes are still added.
//!
//! ```alloy
//! otelcol.processor.resourcedetection "default" {
//!     detectors = ["env", "system"]
//!
//!     output {
//!         logs    = [otelcol.exporter.otlp.default.input]
//!         metrics = [otelcol.exporter.otlp.default.input]
//!         traces  = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, CommitEffects, Consumer, Refusal},
    graph::{
        ComponentContext, ComponentError, ComponentPort, Health, Processor, ProcessorComponent,
    },
};
use otelcol_detectors::{DetectedAttributes, DetectionSettings, DetectorBlocks, ResourceDetector};
use otelcol_shared::{
    ConsumerHandle, DebugMetrics, ProfilesOutputBlock, host_env::HostEnvironment,
};
use protos::{MemoryMeter, Resource, Signal, edit::edit_metered};
use support::ArgumentError;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use super::edited::{EditedRequest, rewrite};

/// The schema URL of the semantic conventions in use.
const SCHEMA: &str = "https://opentelemetry.io/schemas/1.40.0";

/// The field number of a resource's schema URL.
const SCHEMA_URL: u32 = 3;

/// Arguments of `otelcol.processor.resourcedetection`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Detectors to run. If several detect the same attribute, the first one wins.
    #[attr(default = ["env"])]
    detectors: Vec<ResourceDetector>,
    /// Whether an unreachable metadata service is an error. If `false`, the detector adds nothing.
    #[attr(default = false)]
    fail_on_missing_metadata: bool,
    /// Whether to overwrite existing resource attributes.
    #[attr(default = true)]
    r#override: bool,
    /// Timeout for the detectors, which run concurrently.
    #[attr(default = "5s")]
    timeout: Duration,
    #[squash]
    blocks: DetectorBlocks,
    /// Where to send the processed data.
    #[block]
    output: ProfilesOutputBlock,
    /// Configures the component's own metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.detectors.is_empty() {
            return Err(ArgumentError::new("detectors", "must not be empty"));
        }
        Ok(())
    }

    fn warnings(&self) -> Option<(&'static str, &'static str)> {
        let why = "contains openshift, which detects nothing because the OpenShift API is not \
             supported; set the attributes in OTEL_RESOURCE_ATTRIBUTES and use the env \
             detector";
        let is_requested = self.detectors.contains(&ResourceDetector::Openshift);
        is_requested.then_some(("detectors", why))
    }

    async fn detect(&self, host_env: &HostEnvironment) -> (DetectedAttributes, Vec<String>) {
        let settings = DetectionSettings {
            detectors: &self.detectors,
            blocks: &self.blocks,
            fail_on_missing_metadata: self.fail_on_missing_metadata,
            timeout: self.timeout,
        };
        settings.detect(host_env).await
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.processor.resourcedetection` component.
pub type Component = ProcessorComponent<ResourceDetection>;

/// Runs the detectors and holds their result.
pub struct ResourceDetection {
    arguments: Arguments,
    host_env: HostEnvironment,
    /// The detected attributes. `None` if the component stopped first.
    found: SetOnce<Option<DetectedAttributes>>,
}

impl Processor for ResourceDetection {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            host_env: HostEnvironment::new(arguments.timeout)?,
            arguments,
            found: SetOnce::new(),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let Some(found) = self.found.wait().await else {
            let message = "component stopped before resource detection completed";
            return Err(Refusal::unavailable("detecting", message));
        };
        let items = batch.items();
        rewrite(batch, ctx, |signal, body, meter| {
            let body = add_attributes(found, signal, body, self.arguments.r#override, meter)?;
            Some(EditedRequest { body, items })
        })
    }

    async fn run(
        &self,
        ctx: &ComponentContext,
        stop: CancellationToken,
    ) -> Result<(), ComponentError> {
        let looked = stop
            .run_until_cancelled(self.arguments.detect(&self.host_env))
            .await;
        let found = looked.map(|(found, failures)| {
            if !failures.is_empty() {
                let failures = failures.join("; ");
                tracing::warn!(component = &**ctx.id(), "detectors failed: {failures}");
                ctx.report(Health::unhealthy(failures));
            }
            found
        });
        // The cell is set only here, so this cannot fail.
        let _ = self.found.set(found);
        stop.cancelled().await;
        Ok(())
    }
}

/// Adds the attributes to each resource. Returns `None` if nothing changes.
fn add_attributes(
    detected: &DetectedAttributes,
    signal: Signal,
    body: &[u8],
    replaces: bool,
    meter: &mut dyn MemoryMeter,
) -> Option<Vec<u8>> {
    edit_metered(signal, body, meter, |resource| {
        resource.attributes(|list| {
            for (name, value) in &detected.attributes {
                let old = list.get(name);
                if old.is_none() || (replaces && old != Some(value)) {
                    list.set(name, value.lend());
                }
            }
        });
        if detected.is_conventional && Resource::new(resource.bytes()).schema_url().is_empty() {
            resource.set_text(SCHEMA_URL, SCHEMA);
        }
    })
}

#[cfg(test)]
mod tests;
