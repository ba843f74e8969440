//! Decodes an OTLP request one message at a time, because a whole request can take a hundred times
//! its encoded size.

use engine::batch::{Refusal, WorkingMemory};
use protos::{Fields, MemoryMeter, RequestPart, otlp::Message};

/// The field of a resource's or scope's entry that holds the resource or scope itself.
const IDENTITY: u32 = 1;

/// Callers copy a decoded message once while they convert it.
const COPIES: usize = 2;

/// Decodes a log record or span, and charges it to `memory` while `convert` runs.
pub fn with_item<M: Message + Default>(
    part: RequestPart,
    item: &[u8],
    memory: &mut WorkingMemory,
    convert: impl FnOnce(&M, &mut WorkingMemory) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    with_merged(part, [item], memory, convert)
}

/// Like [`with_item`], for the resource or scope in an entry such as `ResourceLogs` or `ScopeLogs`.
pub fn with_identity<M: Message + Default>(
    part: RequestPart,
    entry: &[u8],
    memory: &mut WorkingMemory,
    convert: impl FnOnce(&M, &mut WorkingMemory) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let fields = Fields::new(entry).filter(|field| field.number == IDENTITY);
    with_merged(
        part,
        fields.filter_map(|field| field.value.bytes()),
        memory,
        convert,
    )
}

/// Protobuf merges the occurrences of a message field.
fn with_merged<'a, M: Message + Default>(
    part: RequestPart,
    occurrences: impl IntoIterator<Item = &'a [u8]>,
    memory: &mut WorkingMemory,
    convert: impl FnOnce(&M, &mut WorkingMemory) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut message = M::default();
    let mut charged = 0;
    for encoded in occurrences {
        let bytes = COPIES * part.decoded_size(encoded);
        memory.reserve(bytes)?;
        charged += bytes;
        let merged = message.merge(encoded);
        merged.map_err(|error| Refusal::malformed(error.to_string()))?;
    }
    convert(&message, memory)?;
    memory.release(charged);
    Ok(())
}
