//! Capsules: opaque handles to runtime objects, such as consumers and authentication handlers.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use super::Object;

/// A type that a capsule can hold.
pub trait CapsuleValue: Any + Send + Sync + fmt::Debug {
    /// Returns the type name for messages and the reference, such as `otelcol.Consumer`.
    fn type_name(&self) -> &'static str;

    /// Whether both handles refer to the same thing.
    fn equals(&self, other: &dyn CapsuleValue) -> bool;

    /// For downcasting.
    fn as_any(&self) -> &dyn Any;

    /// Returns the value's object form, if it has one. This allows field access.
    fn to_object(&self) -> Option<Object> {
        None
    }
}

/// An opaque handle as a value.
#[derive(Clone)]
pub struct Capsule {
    value: Arc<dyn CapsuleValue>,
}

impl Capsule {
    /// Creates a capsule.
    pub fn new(value: Arc<dyn CapsuleValue>) -> Self {
        Self { value }
    }

    /// Returns the inner value if it has type `T`.
    pub fn downcast_ref<T: CapsuleValue>(&self) -> Option<&T> {
        self.value.as_any().downcast_ref()
    }

    /// Returns the inner value.
    pub fn value(&self) -> &Arc<dyn CapsuleValue> {
        &self.value
    }

    /// Returns the inner value's type name.
    pub fn type_name(&self) -> &'static str {
        self.value.type_name()
    }

    /// Creates a placeholder of which only the type is known, for validation.
    pub(crate) fn unknown(type_name: &'static str) -> Self {
        Self::new(Arc::new(UnknownHandle(type_name)))
    }

    /// Whether this is a placeholder.
    pub(crate) fn is_unknown(&self) -> bool {
        self.downcast_ref::<UnknownHandle>().is_some()
    }

    /// Returns the inner value's object form, if any.
    pub fn to_object(&self) -> Option<Object> {
        self.value.to_object()
    }
}

impl PartialEq for Capsule {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.value, &other.value) || self.value.equals(other.value.as_ref())
    }
}

impl fmt::Debug for Capsule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// A placeholder for a handle that does not exist yet, with its type name.
#[derive(Debug)]
struct UnknownHandle(&'static str);

impl CapsuleValue for UnknownHandle {
    fn type_name(&self) -> &'static str {
        self.0
    }

    fn equals(&self, _: &dyn CapsuleValue) -> bool {
        false
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
