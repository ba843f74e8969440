//! One attempt of a request: sending it, and applying the response to its progress.

mod dead_letters;
mod decision;
mod far_ahead;
mod halving;
mod histograms;
mod isolation;
mod itemized;
mod old_streams;
pub(crate) mod progress;
mod rejection;
pub(crate) mod request_sender;
mod response;
mod separation;
mod stale_samples;
pub(super) mod sub_request;
pub(super) mod task;
