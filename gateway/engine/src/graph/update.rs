//! Gives new arguments to a running component, instead of replacing it.
//!
//! An update has two steps, so that a failed reload changes nothing. The component prepares it
//! without side effects, and the engine applies it once the whole configuration is valid.

use std::fmt;

use syntax::Value;
use tokio::sync::watch;

use super::ComponentError;

/// A prepared update, or `None` if the change needs a new instance of the component.
pub type UpdateResult = Result<Option<ComponentUpdate>, ComponentError>;

/// A change of a running component's arguments.
#[derive(Debug)]
pub struct ArgumentChange<'a, A> {
    /// The arguments in effect.
    pub old: &'a A,
    /// The new arguments. They equal `old` if only `is_discovery_pending` has changed.
    pub new: &'a A,
    /// Whether `new` depends on discovery that has no result yet, so that targets may be missing.
    pub is_discovery_pending: bool,
}

impl<A: Clone + PartialEq> ArgumentChange<'_, A> {
    /// Whether all arguments other than `field` are unchanged.
    pub fn is_limited_to<T>(&self, field: impl Fn(&mut A) -> &mut T) -> bool {
        let mut old = A::clone(self.old);
        let mut new = A::clone(self.new);
        std::mem::swap(field(&mut old), field(&mut new));
        old == *self.new
    }
}

/// An update that is ready to be applied. Dropping it has no effect.
#[must_use]
pub struct ComponentUpdate {
    pub(super) exports: Option<Value>,
    /// Whether `exports` may lack targets until the component publishes others.
    pub(super) is_pending: bool,
    for_configuration: Option<Box<dyn FnOnce(Self) -> Self + Send>>,
    action: Box<dyn FnOnce() + Send>,
}

impl ComponentUpdate {
    /// Creates an update that calls `action`, which must not block.
    pub fn new(action: impl FnOnce() + Send + 'static) -> Self {
        Self {
            exports: None,
            is_pending: false,
            for_configuration: None,
            action: Box::new(action),
        }
    }

    /// Creates an update that keeps the component running as it is.
    pub fn nothing() -> Self {
        Self::new(|| {})
    }

    /// Creates an update that stores `value` in a channel, even if that has no receiver yet.
    pub fn send<T: Send + Sync + 'static>(channel: &watch::Sender<T>, value: T) -> Self {
        let channel = channel.clone();
        Self::new(move || {
            channel.send_replace(value);
        })
    }

    /// Also replaces the exports. A component that publishes its exports must withdraw
    /// them in the action, because they could be applied later.
    pub fn with_exports(mut self, exports: &impl syntax::Exports) -> Self {
        self.exports = Some(exports.to_object());
        self
    }

    /// Marks the exports as pending if `is_pending`, until the component publishes complete ones.
    pub fn pending_if(self, is_pending: bool) -> Self {
        Self { is_pending, ..self }
    }

    /// Sets how a configuration change extends the update. A component that would publish its new
    /// targets later must export them at once, so that log readers get them in the same swap.
    pub fn on_configuration_change(
        self,
        extend: impl FnOnce(Self) -> Self + Send + 'static,
    ) -> Self {
        Self {
            for_configuration: Some(Box::new(extend)),
            ..self
        }
    }

    /// The update to apply in a configuration change.
    pub(super) fn into_configuration_change(mut self) -> Self {
        match self.for_configuration.take() {
            Some(extend) => extend(self),
            None => self,
        }
    }

    /// Applies the update to the component.
    pub fn apply(self) {
        (self.action)();
    }
}

impl fmt::Debug for ComponentUpdate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ComponentUpdate")
    }
}
