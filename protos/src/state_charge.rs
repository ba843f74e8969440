//! Accounts for the memory of state that outlives a request, such as a table of series.

use std::{
    fmt::Debug,
    panic::{RefUnwindSafe, UnwindSafe},
};

/// The reservation grows ahead of use by this fraction (1/n), so that most charges take no lock.
const GROWTH_DIVISOR: usize = 16;

/// One owner's reservation in a shared budget. Dropping it releases the reservation.
pub trait StateMeter: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Raises the reservation to at least `needed` and at most `wanted` bytes, and returns its new
    /// size. Returns `None` if `needed` is not available.
    fn reserve(&mut self, needed: usize, wanted: usize) -> Option<usize>;

    /// Sets the reservation, even if that exceeds the budget.
    fn set(&mut self, bytes: usize);
}

/// The estimated memory of some state. Without a meter, it is unlimited.
#[derive(Debug, Default)]
pub struct StateCharge {
    meter: Option<Box<dyn StateMeter>>,
    used: usize,
    reserved: usize,
    may_exceed: bool,
    is_over_limit: bool,
}

impl StateCharge {
    /// Starts charging to a meter, unless there already is one.
    pub fn attach(&mut self, meter: impl FnOnce() -> Box<dyn StateMeter>) {
        if self.meter.is_none() {
            self.meter = Some(meter());
            self.set(self.used);
        }
    }

    /// Starts a request. If it `may_exceed` the limit, all of its charges succeed.
    pub fn begin_request(&mut self, may_exceed: bool) {
        self.may_exceed = may_exceed;
        self.is_over_limit = false;
    }

    /// Whether the current request has needed more memory than was available.
    pub fn is_over_limit(&self) -> bool {
        self.is_over_limit
    }

    /// Adds `bytes`. If this returns false, nothing has changed, and the state must not grow.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.resize(self.used.saturating_add(bytes))
    }

    /// Like [`StateCharge::grow`], given the new total.
    #[must_use]
    pub fn resize(&mut self, bytes: usize) -> bool {
        if let Some(meter) = self.meter.as_mut().filter(|_| bytes > self.reserved) {
            match meter.reserve(bytes, bytes.saturating_add(bytes / GROWTH_DIVISOR)) {
                Some(reserved) => self.reserved = reserved,
                None => {
                    self.is_over_limit = true;
                    if !self.may_exceed {
                        return false;
                    }
                    self.set(bytes);
                }
            }
        }
        self.used = bytes;
        true
    }

    /// Subtracts `bytes`. They stay reserved for this owner until [`StateCharge::set`].
    pub fn shrink(&mut self, bytes: usize) {
        self.used = self.used.saturating_sub(bytes);
    }

    /// Records that state of `old` bytes now has `new` bytes, regardless of the limit.
    pub(crate) fn replace(&mut self, old: usize, new: usize) {
        self.set(self.used.saturating_add(new).saturating_sub(old));
    }

    /// Records the size of state that already exists, and releases the rest of the reservation.
    pub fn set(&mut self, bytes: usize) {
        self.used = bytes;
        if let Some(meter) = self.meter.as_mut().filter(|_| bytes != self.reserved) {
            meter.set(bytes);
            self.reserved = bytes;
        }
    }
}
