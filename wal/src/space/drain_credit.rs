//! Lets a queue that is above its limit accept new data while its backlog drains.

/// The most credit that a queue saves up, which bounds its growth when delivery stops again.
const CREDIT_BYTES_MAX: u64 = 32 << 20;

/// A queue also saves up no more than its backlog divided by this.
const BACKLOG_DIVISOR: u64 = 8;

/// Half of the space that a queue has freed by delivery. The other half brings it back to its limit.
#[derive(Debug, Default)]
pub(crate) struct DrainCredit {
    bytes: u64,
    last_held_bytes: u64,
    last_delivered_bytes: u64,
}

impl DrainCredit {
    /// Adds the progress since the last call, and returns the credit. It can always grow to
    /// `requested_bytes`.
    pub(crate) fn update(
        &mut self,
        held_bytes: u64,
        delivered_bytes: u64,
        requested_bytes: u64,
    ) -> u64 {
        // Delivery behind a pending record frees no space, and eviction has been credited already.
        let shrunk = self.last_held_bytes.saturating_sub(held_bytes);
        let delivered = delivered_bytes.saturating_sub(self.last_delivered_bytes);
        let freed = shrunk.min(delivered);
        self.last_held_bytes = held_bytes;

        let limit = CREDIT_BYTES_MAX.min(held_bytes / BACKLOG_DIVISOR);
        // Records that were delivered out of order count once the cursor has passed them.
        self.last_delivered_bytes = delivered_bytes - (delivered - freed).min(limit);
        self.bytes = (self.bytes + freed / 2).min(limit.max(requested_bytes));
        self.bytes
    }

    /// Records a commit that the credit has admitted.
    pub(crate) fn spend(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.last_held_bytes += bytes;
    }
}
