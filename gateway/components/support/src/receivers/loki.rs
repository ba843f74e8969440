//! `loki.LogsReceiver`, exported by components that accept Loki log entries.

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use engine::graph::{ComponentPort, Fanout, input_from_value};
use syntax::{Capsule, CapsuleValue, FromValue, ToValue, Value, ValueError};

/// A component's input for log entries, as a configuration value.
#[derive(Clone, Debug)]
pub struct LogsReceiver(pub Arc<ComponentPort>);

/// Returns a fanout to `receivers`.
pub fn fanout(receivers: &[LogsReceiver]) -> Fanout {
    Fanout::new(receivers.iter().map(|receiver| receiver.0.clone()))
}

impl PartialEq for LogsReceiver {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl CapsuleValue for LogsReceiver {
    fn type_name(&self) -> &'static str {
        "loki.LogsReceiver"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl ToValue for LogsReceiver {
    fn to_value(&self) -> Value {
        Value::Capsule(Capsule::new(Arc::new(self.clone())))
    }
}

impl FromValue for LogsReceiver {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        input_from_value(value, "loki.LogsReceiver", Self)
    }

    fn type_name() -> String {
        "capsule(loki.LogsReceiver)".to_owned()
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct ReceiverExports {
    /// Accepts log entries.
    #[attr]
    pub receiver: LogsReceiver,
}

/// Formats a Unix time in nanoseconds as RFC 3339.
pub fn time(nanoseconds: i64) -> String {
    match u64::try_from(nanoseconds) {
        Ok(nanoseconds) => {
            let time = UNIX_EPOCH + Duration::from_nanos(nanoseconds);
            humantime::format_rfc3339_nanos(time).to_string()
        }
        // `humantime` cannot format times before 1970.
        Err(_) => format!("{nanoseconds} ns"),
    }
}

/// Formats structured metadata as JSON.
pub fn metadata(pairs: &[(String, String)]) -> String {
    let pairs = pairs
        .iter()
        .map(|(name, value)| (name.clone(), value.clone().into()));
    serde_json::Value::Object(pairs.collect()).to_string()
}
