//! Backend counters, with which a test proves that its fault occurred.

crate::counters::counters! {
    /// A snapshot of a backend's counters.
    Counts of Counters {
        /// Accepted connections, including those that were reset immediately.
        connections,
        /// Connections reset immediately by the refuse-connections fault.
        connections_refused,
        /// Established connections reset by an outage or a response fault.
        connections_reset,
        /// Requests read.
        requests,
        /// Compressed requests.
        compressed,
        /// Items stored.
        items,
        /// Samples and log records rejected as out of order or as conflicting duplicates.
        out_of_order,
        /// Request body bytes, as received.
        bytes,
        /// Requests rejected because they could not be decoded.
        undecodable,
        /// Requests answered with an injected error.
        refused,
        /// Requests that got no response.
        hung,
        /// Requests with a delayed response.
        slowed,
        /// Accepted requests whose response was lost or truncated.
        responses_lost,
        /// Requests with a partial success.
        partial,
    }
}
