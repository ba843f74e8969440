//! `ProfilesReceiver`: the export of components that receive profiles.

use std::{any::Any, sync::Arc};

use engine::graph::{ComponentPort, Fanout};
use syntax::{CapsuleValue, FromValue, ToValue, Value, ValueError, value::from_capsule};

/// A component's input for profiles, as a configuration value.
#[derive(Clone, Debug)]
pub struct ProfilesReceiver(pub Arc<ComponentPort>);

/// Returns a fanout to these receivers.
pub fn fanout(receivers: &[ProfilesReceiver]) -> Fanout {
    Fanout::new(receivers.iter().map(|receiver| receiver.0.clone()))
}

impl PartialEq for ProfilesReceiver {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl CapsuleValue for ProfilesReceiver {
    fn type_name(&self) -> &'static str {
        "ProfilesReceiver"
    }

    fn equals(&self, other: &dyn CapsuleValue) -> bool {
        other.as_any().downcast_ref::<Self>() == Some(self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl ToValue for ProfilesReceiver {
    fn to_value(&self) -> Value {
        Value::capsule(self.clone())
    }
}

impl FromValue for ProfilesReceiver {
    fn from_value(value: &Value) -> Result<Self, ValueError> {
        from_capsule::<Self>(value, "ProfilesReceiver").cloned()
    }

    fn type_name() -> String {
        "capsule(ProfilesReceiver)".to_owned()
    }
}

/// Exports of components that only export a receiver.
#[derive(syntax::Exports, Clone, Debug)]
pub struct ReceiverExports {
    /// Receives profiles.
    #[attr]
    pub receiver: ProfilesReceiver,
}
