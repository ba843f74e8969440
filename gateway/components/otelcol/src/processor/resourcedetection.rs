//! Adds to the resource of everything that passes what is known of the machine: its name, its system, its
//! place in a cloud.
//!
//! The machine is looked at once, when the component starts. What arrives meanwhile waits, as long as
//! `timeout` at most. A detector that fails makes the component unhealthy; what the others found is added
//! all the same.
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

mod around;
mod aws;
mod blocks;
mod clouds;
mod found;
mod gcp;
mod kubernetes;
mod local;
mod look;
mod system;
mod toggles;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{Batch, Consumer, Effects, Refusal},
    graph::{ComponentContext, Health, Port, Processing, Processor},
};
use protos::{Resource, Signal, edit::edit};
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use self::{around::Around, blocks::Blocks, found::Found};
use super::{
    super::{ConsumerHandle, DebugMetrics, Output},
    edited::{Edited, rewrite},
};

/// The conventions by which attributes are named.
const SCHEMA: &str = "https://opentelemetry.io/schemas/1.40.0";

/// The field of a resource's entries that names them.
const SCHEMA_URL: u32 = 3;

/// Who is asked, and what is done with the answers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Who is asked. Where two know the same attribute, the first is believed.
    #[attr(default = ["env"])]
    detectors: Vec<Detector>,
    /// Whether it is a failure if a detector has nobody to ask, because the machine is not in its cloud.
    /// Otherwise it has found nothing.
    #[attr(default = false)]
    fail_on_missing_metadata: bool,
    /// Whether attributes that a resource already has are replaced.
    #[attr(default = true)]
    r#override: bool,
    /// How long the detectors may take, all at the same time.
    #[attr(default = "5s")]
    timeout: Duration,
    #[squash]
    blocks: Blocks,
    /// Where everything goes.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Who knows something of the machine.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detector {
    /// Akamai's metadata service.
    Akamai,
    /// Azure's metadata service, in a cluster.
    Aks,
    /// Alibaba Cloud's metadata service.
    AlibabaEcs,
    /// Azure's metadata service.
    Azure,
    /// A Consul agent.
    Consul,
    /// DigitalOcean's metadata service.
    Digitalocean,
    /// A Docker engine.
    Docker,
    /// A file of Dynatrace's agent.
    Dynatrace,
    /// The instance metadata service of EC2.
    Ec2,
    /// The task metadata endpoint of ECS.
    Ecs,
    /// The cluster, if it is one of EKS.
    Eks,
    /// A file on machines of Elastic Beanstalk.
    Elasticbeanstalk,
    /// `OTEL_RESOURCE_ATTRIBUTES`.
    Env,
    /// Google's metadata server.
    Gcp,
    /// Heroku's environment variables.
    Heroku,
    /// Hetzner's metadata service.
    Hetzner,
    /// What kubeadm left in a cluster.
    Kubeadm,
    /// The node, as its cluster knows it.
    KubernetesNode,
    /// Lambda's environment variables.
    Lambda,
    /// OpenStack's metadata service.
    Nova,
    /// Finds nothing: Corten does not speak with the API of OpenShift.
    Openshift,
    /// Oracle Cloud's metadata service.
    Oraclecloud,
    /// Scaleway's metadata service.
    Scaleway,
    /// The operating system.
    System,
    /// Tencent Cloud's metadata service.
    TencentCvm,
    /// UpCloud's metadata service.
    Upcloud,
    /// Vultr's metadata service.
    Vultr,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.detectors.is_empty() {
            return Err(("detectors", "must have one at least".to_owned()));
        }
        Ok(())
    }

    fn warnings(&self) -> Option<(&'static str, &'static str)> {
        let why = "has openshift, which finds nothing: Corten does not speak with the API of OpenShift; set \
                   what it would find in OTEL_RESOURCE_ATTRIBUTES and use env";
        let is_asked = self.detectors.contains(&Detector::Openshift);
        is_asked.then_some(("detectors", why))
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes batches.
    #[attr]
    input: ConsumerHandle,
}

/// Adds what was found, and hands on.
pub type Component = Processing<Detection>;

/// Where to look, and what was found.
pub struct Detection {
    arguments: Arguments,
    around: Around,
    /// What was found, once it is; nothing if the component ended before.
    found: SetOnce<Option<Found>>,
}

impl Processor for Detection {
    type Arguments = Arguments;
    type Exports = Exports;

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(arguments.output.outputs(ctx))
    }

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        Ok(Self {
            around: Around::new(arguments.timeout)?,
            arguments,
            found: SetOnce::new(),
        })
    }

    fn exports(&self, input: Arc<Port>) -> Exports {
        Exports {
            input: ConsumerHandle(input),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        ctx: &ComponentContext,
        _: &mut Effects,
    ) -> Result<(), Refusal> {
        let Some(found) = self.found.wait().await else {
            let message = "the gateway stops before it knows where it runs";
            return Err(Refusal::unavailable("detecting", message));
        };
        let items = batch.items();
        rewrite(batch, ctx, |signal, body| {
            let body = found.add_to(signal, body, self.arguments.r#override)?;
            Some(Edited { body, items })
        })
    }

    async fn run(&self, ctx: &ComponentContext, stop: CancellationToken) -> Result<(), String> {
        let looked = stop
            .run_until_cancelled(self.arguments.look(&self.around))
            .await;
        let found = looked.map(|(found, failures)| {
            if !failures.is_empty() {
                let failures = failures.join("; ");
                tracing::warn!(component = &**ctx.id(), "detectors failed: {failures}");
                ctx.report(Health::unhealthy(failures));
            }
            found
        });
        // Fails only if it is set, which happens once.
        let _ = self.found.set(found);
        stop.cancelled().await;
        Ok(())
    }
}

impl Found {
    /// The request with what was found in each of its resources, or none if all of them had it.
    fn add_to(&self, signal: Signal, body: &[u8], replaces: bool) -> Option<Vec<u8>> {
        edit(signal, body, |resource| {
            resource.attributes(|list| {
                for (name, value) in &self.attributes {
                    let old = list.get(name);
                    if old.is_none() || (replaces && old != Some(value)) {
                        list.set(name, value.lend());
                    }
                }
            });
            if self.is_conventional && Resource::new(resource.bytes()).schema_url().is_empty() {
                resource.set_text(SCHEMA_URL, SCHEMA);
            }
        })
    }
}

#[cfg(test)]
mod tests;
