//! `MetricsReceiver`, exported by components that accept Prometheus metrics.

use std::{any::Any, sync::Arc};

use engine::graph::{ComponentPort, Fanout, input_from_value};
use syntax::{CapsuleValue, FromValue, ToValue, Value, ValueError};

/// A component's input for Prometheus metrics, as a configuration value.
#[derive(Clone, Debug)]
pub struct MetricsReceiver(pub Arc<ComponentPort>);

/// Returns a fanout to `receivers`.
pub fn fanout(receivers: &[MetricsReceiver]) -> Fanout {
    Fanout::new(receivers.iter().map(|receiver| receiver.0.clone()))
}

impl PartialEq for MetricsReceiver {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl CapsuleValue for MetricsReceiver {
    fn type_name(&self) -> &'static str {
        "MetricsReceiver"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl ToValue for MetricsReceiver {
    fn to_value(&self) -> Value {
        Value::capsule(self.clone())
    }
}

impl FromValue for MetricsReceiver {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        input_from_value(value, "MetricsReceiver", Self)
    }

    fn type_name() -> String {
        "capsule(MetricsReceiver)".to_owned()
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct ReceiverExports {
    /// Accepts Prometheus metrics.
    #[attr]
    pub receiver: MetricsReceiver,
}
