//! The memory that one request holds while it is read, decompressed and translated.

use std::sync::Arc;

use bytes::Bytes;
use http_body::Body;
use protos::{Budget, FormatError};

use super::body::{self, PacedBodyReader};
use crate::batch::{
    BudgetExhausted, CodecError, MemoryBudget, MemoryReservation, Refusal, RefusalKind, Tenant,
};

/// The smallest amount of memory that a translator is given.
const TRANSLATION_MIN: u64 = 64 << 10;

/// Up to this amount a translator is given eight times its input, which is enough for ordinary
/// data. Larger inputs start with four times their size, so that they are not refused for memory
/// that they may not need.
const TRANSLATION_GENEROUS_MAX: u64 = 16 << 20;

/// One request's reservation in the memory budget. It grows before each allocation.
#[derive(Debug)]
pub struct RequestReservation {
    memory: MemoryBudget,
    reservation: MemoryReservation,
}

impl RequestReservation {
    /// Creates an empty reservation that does not count towards any tenant's fair share.
    pub fn new(memory: MemoryBudget) -> Self {
        let reservation = memory.empty_reservation(None);
        Self {
            memory,
            reservation,
        }
    }

    /// Creates an empty reservation that is limited to the fair share of `tenant`.
    pub fn for_tenant(memory: MemoryBudget, tenant: &Tenant) -> Self {
        let reservation = memory.empty_reservation(Some(tenant.clone()));
        Self {
            memory,
            reservation,
        }
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// If not enough memory is available. The numbers in the error include what the request already
    /// holds.
    pub fn try_grow(&mut self, bytes: u64) -> Result<(), BudgetExhausted> {
        let held = self.bytes();
        self.reservation
            .grow(bytes)
            .map_err(|exhausted| BudgetExhausted {
                wanted: exhausted.wanted.saturating_add(held),
                free: exhausted.free.saturating_add(held),
            })
    }

    /// Like [`RequestReservation::try_grow`], but returns the refusal for the client.
    ///
    /// # Errors
    /// If not enough memory is available.
    pub fn reserve(&mut self, bytes: u64) -> Result<(), Refusal> {
        let result = self.try_grow(bytes);
        result.map_err(|exhausted| self.no_memory(exhausted))
    }

    /// The number of bytes reserved.
    pub fn bytes(&self) -> u64 {
        self.reservation.bytes()
    }

    /// Releases all but `bytes`.
    pub fn shrink_to(&mut self, bytes: u64) {
        self.reservation.shrink_to(bytes);
    }

    /// Reads a body of at most `limit` bytes, and reserves memory as it arrives.
    ///
    /// # Errors
    /// If the body is too large, too slow or incomplete, or if not enough memory is available.
    pub async fn read_body<B: Body<Data = Bytes> + Unpin>(
        &mut self,
        body: &mut PacedBodyReader<B>,
        limit: u64,
    ) -> Result<Bytes, Refusal> {
        let capped = self.cap(limit);
        let result = body::read(body, capped, &mut |bytes| self.try_grow(bytes)).await;
        result.map_err(|error| self.read_failed(error, limit))
    }

    /// Runs a translator on an input of `input_bytes`, with its memory reserved in advance.
    ///
    /// How much a translator needs is only known afterwards. It is run again with twice the memory
    /// each time it reaches the limit in its [`Budget`], so it must be safe to repeat. The memory
    /// of the last attempt stays reserved.
    ///
    /// # Errors
    /// If the input is invalid, or if not enough memory is available.
    pub fn translate<T>(
        &mut self,
        input_bytes: usize,
        mut translator: impl FnMut(&Budget) -> Result<T, FormatError>,
    ) -> Result<T, Refusal> {
        let input = input_bytes as u64;
        let held = self.bytes();
        let limit = self.memory.request_max();
        let limits = Budget::for_bodies(input);

        // A request that needed all of the budget would be retried indefinitely on a busy node.
        let heap_max = (limit - limit / 4).saturating_sub(held).max(4 * input);
        let heap_max = heap_max.min(limits.heap);
        let generous = (8 * input).clamp(TRANSLATION_MIN, TRANSLATION_GENEROUS_MAX);
        let mut heap = generous.max(4 * input).min(heap_max);

        loop {
            self.reserve(held + heap - self.bytes())?;
            match translator(&Budget { heap, ..limits }) {
                Ok(translated) => return Ok(translated),
                Err(error) if !error.is_memory_limit() => {
                    return Err(Refusal::malformed(error.to_string()));
                }
                Err(_) if heap < heap_max => heap = (2 * heap).min(heap_max),
                Err(_) => {
                    return Err(too_large(format!(
                        "translating a request of {input} bytes needs more than {heap} bytes of \
                         memory: send smaller requests, or {}",
                        MemoryBudget::RAISE_REQUEST_MAX
                    )));
                }
            }
        }
    }

    /// Converts this into the reservation that travels with a batch.
    pub fn keep(self) -> Option<Arc<MemoryReservation>> {
        (self.bytes() > 0).then(|| Arc::new(self.reservation))
    }

    /// Like [`RequestReservation::keep`], but first releases all but `bytes`.
    pub fn settle(mut self, bytes: u64) -> Option<Arc<MemoryReservation>> {
        self.shrink_to(bytes);
        self.keep()
    }

    /// The refusal for a failed reservation. It is retryable unless the request can never fit.
    pub fn no_memory(&self, exhausted: BudgetExhausted) -> Refusal {
        let BudgetExhausted { wanted, free } = exhausted;
        let limit = self.memory.request_max();
        if wanted > limit {
            return too_large(format!(
                "request needs more than {limit} bytes of memory: send smaller \
                 requests, or {}",
                MemoryBudget::RAISE_REQUEST_MAX
            ));
        }

        let message = format!(
            "memory budget is used up: the request needs {wanted} bytes, and {free} are available \
             to its tenant"
        );
        Refusal::out_of_memory(message)
    }

    /// Lowers a size limit to the maximum for a request, so that a body that can never fit is refused
    /// before it is read.
    pub(super) fn cap(&self, limit: u64) -> u64 {
        limit.min(self.memory.request_max())
    }

    /// Like [`RequestReservation::unread`], for a body read with a capped limit. `limit` is the size limit
    /// before [`RequestReservation::cap`].
    pub(super) fn read_failed(&self, error: body::BodyError, limit: u64) -> Refusal {
        match error {
            body::BodyError::TooLarge { limit: capped } if capped < limit => {
                self.no_memory(BudgetExhausted {
                    wanted: u64::MAX,
                    free: 0,
                })
            }
            error => self.unread(error),
        }
    }

    /// The refusal for a body that could not be read.
    pub fn unread(&self, error: body::BodyError) -> Refusal {
        match error {
            body::BodyError::TooLarge { .. } => too_large(error.to_string()),
            body::BodyError::Exhausted(exhausted) => self.no_memory(exhausted),
            // Network problems are temporary, so the client must retry.
            body::BodyError::Slow => Refusal::unavailable("slow", error.to_string()),
            body::BodyError::Broken => Refusal::unavailable("broken", error.to_string()),
        }
    }

    /// The refusal for a body that could not be decompressed.
    pub fn decompression_refusal(&self, error: &CodecError) -> Refusal {
        match error {
            CodecError::TooLarge { .. } => too_large(error.to_string()),
            CodecError::Corrupt { .. } => Refusal::malformed(error.to_string()),
            CodecError::Exhausted(exhausted) => self.no_memory(*exhausted),
        }
    }
}

fn too_large(message: String) -> Refusal {
    Refusal {
        kind: RefusalKind::TooLarge,
        reason: "too_large",
        cause: None,
        message: message.into(),
    }
}

#[cfg(test)]
mod tests {
    use protos::fluent;

    use super::*;

    /// Translates a Fluent Forward event of 4 KB in which each of `records` empty records gets a
    /// copy of a long tag.
    fn translate(memory: &MemoryBudget, records: u16) -> Result<u64, Refusal> {
        let event = [
            &b"\x92\xda\x10\x00"[..],
            &[b't'; 4096],
            b"\xdc",
            &records.to_be_bytes(),
            &b"\x92\x01\x80".repeat(records.into()),
        ]
        .concat();
        RequestReservation::new(memory.clone()).translate(event.len(), |budget| {
            assert!(memory.used() >= budget.heap, "memory is reserved first");
            let event = fluent::event(&event, || 0, budget, |_, _| Err(String::new()))?;
            Ok(event.records)
        })
    }

    #[test]
    fn translation_grows_its_reservation_within_the_budget() {
        let memory = MemoryBudget::new(8 << 20);
        assert_eq!(translate(&memory, 100), Ok(100));
        let refusal = translate(&memory, 5000).unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::TooLarge, "{refusal}");
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn translation_is_retryable_while_the_budget_is_in_use() {
        let memory = MemoryBudget::new(8 << 20);
        let _others = memory.reserve((8 << 20) - (128 << 10)).unwrap();
        assert_eq!(translate(&memory, 1), Ok(1));
        assert!(translate(&memory, 100).unwrap_err().is_retryable());
    }
}
