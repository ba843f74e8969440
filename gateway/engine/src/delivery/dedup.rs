//! Gives outgoing requests an ID, by which another Corten recognises a retry.

use std::{
    hash::{BuildHasher, RandomState},
    ops::Range,
    sync::LazyLock,
};

use crate::{batch::RequestMetadata, net::forwarding::REQUEST_ID};

/// The ID of a range of items of the request that starts at this record. The seed is random, so that
/// identical data from two nodes, even with cloned disks, is not mistaken for a retry.
pub(super) fn request_id(component: &str, first: wal::Position, items: &Range<u64>) -> u64 {
    static SEED: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    SEED.hash_one((component, first.sequence(), items))
}

/// Adds an outgoing request's ID to its metadata.
pub(crate) fn with_request_id(metadata: RequestMetadata, id: Option<u64>) -> RequestMetadata {
    let Some(id) = id else { return metadata };
    let id = (REQUEST_ID.to_owned(), format!("{id:016x}"));
    RequestMetadata::new(without_request_id(&metadata).chain([id]))
}

/// The headers of a request, except its ID.
pub(crate) fn without_request_id(
    metadata: &RequestMetadata,
) -> impl Iterator<Item = (String, String)> {
    let others = metadata.iter().filter(|(name, _)| *name != REQUEST_ID);
    others.map(|(name, value)| (name.to_owned(), value.to_owned()))
}
