//! Relabels or drops profiles according to rules.
//!
//! Rules apply to the series labels, not to sample labels inside a profile. A profile without labels is forwarded
//! as it is.
//!
//! ```alloy
//! pyroscope.relabel "prod" {
//!     forward_to = [pyroscope.write.default.receiver]
//!
//!     rule {
//!         source_labels = ["env"]
//!         regex         = "dev"
//!         action        = "drop"
//!     }
//! }
//!
//! pyroscope.write "default" {
//!     endpoint {
//!         url = "http://pyroscope:4040"
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::{
    batch::{Batch, CommitEffects, Consumer, LabeledProfile, Payload, PyroscopePayload, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
    relabel::{RelabelRules, cached_results},
};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use support::{
    component_metrics::{counter, gauge},
    relabeller::{RelabelArguments, Relabeller},
};

use super::{ProfilesReceiver, fanout};

/// Arguments of `pyroscope.relabel`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to forward the remaining profiles to.
    #[attr]
    forward_to: Vec<ProfilesReceiver>,
    #[squash]
    relabel: RelabelArguments,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Receives profiles.
    #[attr]
    receiver: ProfilesReceiver,
    /// The configured rules, for use in other components.
    #[attr]
    rules: RelabelRules,
}

/// The `pyroscope.relabel` component.
pub type Component = ProcessorComponent<ProfileRelabeler>;

/// The relabeling rules and their metrics.
pub struct ProfileRelabeler {
    relabeller: Relabeller,
    processed: Counter,
    written: Counter,
    dropped: Counter,
    known: Gauge,
}

impl Processor for ProfileRelabeler {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "relabel";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let metric = |name, help| counter(ctx, name, help);
        let cache = [
            metric(
                "pyroscope_relabel_cache_hits",
                "Number of profiles relabeled without running a regular expression",
            ),
            metric(
                "pyroscope_relabel_cache_misses",
                "Number of profiles for which a regular expression had to run",
            ),
        ];

        Ok(Self {
            relabeller: Relabeller::new(&arguments.relabel, cache)?,
            processed: metric(
                "pyroscope_relabel_profiles_processed",
                "Number of profiles processed",
            ),
            written: metric(
                "pyroscope_relabel_profiles_written",
                "Number of profiles forwarded after relabeling",
            ),
            dropped: metric(
                "pyroscope_relabel_profiles_dropped",
                "Number of profiles dropped by relabeling",
            ),
            known: gauge(
                ctx,
                "pyroscope_relabel_cache_size",
                "Number of results in the relabel cache, which all components share",
            ),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            receiver: ProfilesReceiver(input),
            rules: self.relabeller.rules().clone(),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        effects: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let relabeled = self.apply(batch.payload.pyroscope()?);
        let received = batch.items();
        let written = relabeled.len() as u64;
        effects.add(&self.processed, received);
        effects.add(&self.written, written);
        effects.add(&self.dropped, received - written);
        batch.payload = Payload::Pyroscope(PyroscopePayload::new(relabeled));
        Ok(())
    }
}

impl ProfileRelabeler {
    fn apply(&self, pyroscope: &PyroscopePayload) -> Vec<LabeledProfile> {
        let mut relabel = self.relabeller.for_batch();
        let profiles = pyroscope.profiles().iter().filter_map(|profile| {
            if profile.labels.is_empty() {
                return Some(profile.clone());
            }
            Some(LabeledProfile {
                labels: relabel(&profile.labels)?,
                content: profile.content.clone(),
            })
        });
        let relabeled = profiles.collect();
        self.known.set(cached_results() as i64);
        relabeled
    }
}
