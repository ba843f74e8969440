//! Charges the HTTP responses of one refresh, scrape or poll to the memory budget.
//!
//! The budget is a task-local value, so that every client that the operation uses is covered.

use bytes::Bytes;
use engine::batch::{BudgetExhausted, MemoryBudget, MemoryReservation};
use parking_lot::Mutex;
use serde_json::Value;

tokio::task_local! {
    static OPERATION: OperationMemory;
}

struct OperationMemory {
    budget: MemoryBudget,
    retained: Mutex<MemoryReservation>,
}

/// Runs `operation`, and charges each response that it reads until the body is dropped.
pub fn scope<F: Future>(budget: MemoryBudget, operation: F) -> impl Future<Output = F::Output> {
    let retained = Mutex::new(budget.empty_reservation(None));
    OPERATION.scope(OperationMemory { budget, retained }, operation)
}

/// The most memory that the current operation could get if it were alone.
pub fn bytes_max() -> u64 {
    OPERATION
        .try_with(|memory| memory.budget.request_max())
        .unwrap_or(u64::MAX)
}

/// Charges the items of a page until the operation ends, for listings that collect all pages.
///
/// # Errors
/// Fails if they do not fit in the budget.
pub fn retain(items: &[Value]) -> Result<(), BudgetExhausted> {
    retain_bytes(items.iter().map(value_size).sum())
}

/// Charges `bytes` until the operation ends.
///
/// # Errors
/// Fails if they do not fit in the budget.
pub fn retain_bytes(bytes: usize) -> Result<(), BudgetExhausted> {
    let charge = |memory: &OperationMemory| memory.retained.lock().grow(bytes as u64);
    OPERATION.try_with(charge).unwrap_or(Ok(()))
}

fn value_size(value: &Value) -> usize {
    let content: usize = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(value_size).sum(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| size_of::<String>() + name.len() + value_size(value))
            .sum(),
        _ => 0,
    };
    size_of::<Value>() + content
}

/// The charge for one response. It has no effect outside [`scope`].
pub struct ResponseCharge(Option<MemoryReservation>);

impl ResponseCharge {
    pub fn start() -> Self {
        Self(
            OPERATION
                .try_with(|memory| memory.budget.empty_reservation(None))
                .ok(),
        )
    }

    pub fn grow(&mut self, bytes: u64) -> Result<(), BudgetExhausted> {
        self.0.as_mut().map_or(Ok(()), |held| held.grow(bytes))
    }

    /// Returns a body that releases the charge when it is dropped.
    pub fn attach(self, body: Bytes) -> Bytes {
        match self.0 {
            Some(held) => Bytes::from_owner(ChargedBody { body, _held: held }),
            None => body,
        }
    }
}

struct ChargedBody {
    body: Bytes,
    _held: MemoryReservation,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn retained_pages_add_up_until_the_operation_ends() {
        let budget = MemoryBudget::new(1500);
        let page = [Value::from("x".repeat(1000))];
        let listing = async { [retain(&page).is_ok(), retain(&page).is_ok()] };
        assert_eq!(scope(budget.clone(), listing).await, [true, false]);
        assert_eq!(budget.used(), 0);
    }
}
