//! The memory that a component uses while it edits or converts a batch.

use std::sync::Arc;

use protos::MemoryMeter;

use super::{BatchContext, MemoryBudget, MemoryReservation, Refusal, RefusalKind};

/// The reservation grows ahead of use by this fraction (1/n), so that most charges take no lock.
const GROWTH_DIVISOR: u64 = 4;

/// Charges a component's allocations to the request that its batch belongs to.
///
/// After one charge has failed, all fail. Code that only sees the [`MemoryMeter`] stops early, so its
/// result may be used only if [`WorkingMemory::check`] or [`WorkingMemory::attach`] succeeds.
#[derive(Debug)]
pub struct WorkingMemory {
    reservation: MemoryReservation,
    used: u64,
    /// The amount above which the batch is refused permanently.
    bytes_max: u64,
    refusal: Option<Refusal>,
}

impl WorkingMemory {
    /// Starts with nothing reserved.
    pub fn new(budget: &MemoryBudget, context: &BatchContext) -> Self {
        let reservation = match &context.reservation {
            Some(request) => request.sibling(),
            None => budget.empty_reservation(Some(context.tenant.clone())),
        };
        // A request that needed all of the budget would be retried indefinitely on a busy node.
        let available = budget
            .request_max()
            .saturating_sub(reservation.request_bytes());
        Self {
            reservation,
            used: 0,
            bytes_max: available - available / 4,
            refusal: None,
        }
    }

    /// The most that can ever be reserved.
    pub fn bytes_max(&self) -> usize {
        usize::try_from(self.bytes_max).unwrap_or(usize::MAX)
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// As [`WorkingMemory::check`].
    pub fn reserve(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.charge(bytes);
        self.check()
    }

    /// Checks that all charges succeeded.
    ///
    /// # Errors
    /// If one failed. The refusal is retryable unless the batch can never fit.
    pub fn check(&self) -> Result<(), Refusal> {
        self.refusal.clone().map_or(Ok(()), Err)
    }

    /// Keeps `bytes` reserved for a batch's new payload, and releases the rest. The source keeps its
    /// own reservation for the original request.
    ///
    /// # Errors
    /// As [`WorkingMemory::check`].
    pub fn attach(mut self, context: &mut BatchContext, bytes: usize) -> Result<(), Refusal> {
        self.used = 0;
        self.reserve(bytes)?;
        self.reservation.shrink_to(bytes as u64);
        context.reservation = Some(Arc::new(self.reservation));
        Ok(())
    }

    /// Like [`WorkingMemory::attach`], and keeps everything that is still charged.
    ///
    /// # Errors
    /// As [`WorkingMemory::check`].
    pub fn attach_all(self, context: &mut BatchContext) -> Result<(), Refusal> {
        let bytes = self.used as usize;
        self.attach(context, bytes)
    }

    fn grow(&mut self) -> Result<(), Refusal> {
        if self.used > self.bytes_max {
            let message = format!(
                "processing the request needs more than {} bytes of memory: send smaller \
                 requests, or {}",
                self.bytes_max,
                MemoryBudget::RAISE_REQUEST_MAX
            );
            return Err(Refusal {
                kind: RefusalKind::TooLarge,
                reason: "too_large",
                cause: None,
                message: message.into(),
            });
        }

        let missing = self.used - self.reservation.bytes();
        let headroom = (self.used / GROWTH_DIVISOR).min(self.bytes_max - self.used);
        self.reservation
            .grow(missing + headroom)
            .or_else(|_| self.reservation.grow(missing))
            .map_err(|exhausted| Refusal::out_of_memory(exhausted.to_string()))
    }
}

impl MemoryMeter for WorkingMemory {
    fn charge(&mut self, bytes: usize) -> bool {
        self.used = self.used.saturating_add(bytes as u64);
        if self.refusal.is_none() && self.used > self.reservation.bytes() {
            self.refusal = self.grow().err();
        }
        self.refusal.is_none()
    }

    fn release(&mut self, bytes: usize) {
        self.used = self.used.saturating_sub(bytes as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reserved_context(budget: &MemoryBudget, bytes: usize) -> BatchContext {
        let mut context = BatchContext::default();
        let memory = WorkingMemory::new(budget, &context);
        memory.attach(&mut context, bytes).unwrap();
        context
    }

    #[test]
    fn only_request_of_tenant_may_exceed_fair_share() {
        let budget = MemoryBudget::new(1000);
        let context = reserved_context(&budget, 400);
        assert_eq!(WorkingMemory::new(&budget, &context).reserve(450), Ok(()));

        let _second = reserved_context(&budget, 1);
        let refused = WorkingMemory::new(&budget, &context).reserve(450);
        assert!(refused.unwrap_err().is_retryable());
        assert_eq!(budget.used(), 401);
    }

    #[test]
    fn batch_that_can_never_fit_is_refused_permanently() {
        let budget = MemoryBudget::new(1000);
        let mut context = reserved_context(&budget, 400);
        let mut memory = WorkingMemory::new(&budget, &context);
        assert!(!memory.charge(451));
        memory.release(451);
        let refusal = memory.attach(&mut context, 1).unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::TooLarge);
    }
}
