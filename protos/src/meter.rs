//! Lets a caller account for memory while a request is edited or converted.
//!
//! Output can be thousands of times larger than its input, for example if every item gets a copy of
//! a resource attribute. Measuring the finished output would be too late.

use crate::Budget;
use crate::check::check_message;
use crate::schema::MessageName;

/// Grants or denies memory to a conversion.
pub trait MemoryMeter: Send {
    /// Requests `bytes` more. If this returns false, the conversion stops early, and the meter's
    /// owner must discard its result. All later requests must be denied too.
    fn charge(&mut self, bytes: usize) -> bool;

    /// Returns memory that was charged and has been freed.
    fn release(&mut self, bytes: usize);
}

/// Grants every request.
#[derive(Clone, Copy, Debug)]
pub struct Unmetered;

impl MemoryMeter for Unmetered {
    fn charge(&mut self, _: usize) -> bool {
        true
    }

    fn release(&mut self, _: usize) {}
}

/// The charge for a growing buffer.
#[derive(Debug, Default)]
pub struct BufferCharge {
    length: usize,
}

impl BufferCharge {
    /// The charge for each byte. A buffer is copied when it grows, and the allocator keeps the
    /// smaller buffers for a while.
    pub const FACTOR: usize = 3;

    /// Raises the charge to cover `length` bytes, and returns whether the meter granted it.
    pub fn cover(&mut self, length: usize, meter: &mut dyn MemoryMeter) -> bool {
        let added = length.saturating_sub(self.length);
        self.length += added;
        meter.charge(Self::FACTOR * added)
    }

    /// Returns the charge to the meter.
    pub fn release(self, meter: &mut dyn MemoryMeter) {
        meter.release(Self::FACTOR * self.length);
    }
}

/// Estimates the peak memory of parsing `json` into a `serde_json::Value`, which can be over a
/// hundred times its length. Returns 0 for a document that is too short to be worth scanning.
pub fn json_tree_size(json: &[u8]) -> usize {
    const SCANNED_BYTES_MIN: usize = 4096;
    /// The size of a value when objects preserve their order.
    const VALUE: usize = 72;
    if json.len() < SCANNED_BYTES_MIN {
        return 0;
    }
    let mut size = 2 * json.len();
    let mut is_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_string = !is_string,
            b'\\' => _ = bytes.next(),
            _ if is_string => {}
            // A container starts with capacity for several values, and is copied when it doubles.
            b'[' | b'{' => size += 6 * VALUE,
            b',' => size += 3 * VALUE,
            b':' => size += VALUE,
            _ => {}
        }
    }
    size
}

/// A message of an OTLP request that can be decoded on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestPart {
    /// A `Resource`.
    Resource,
    /// An `InstrumentationScope`.
    Scope,
    /// A `LogRecord`.
    LogRecord,
    /// A `Span`.
    Span,
}

impl RequestPart {
    /// An upper bound of the bytes that decoding a valid `message` of this type allocates.
    pub fn decoded_size(self, message: &[u8]) -> usize {
        let name = match self {
            Self::Resource => MessageName::Resource,
            Self::Scope => MessageName::Scope,
            Self::LogRecord => MessageName::LogRecord,
            Self::Span => MessageName::Span,
        };
        let counts = check_message(name, message, &Budget::UNLIMITED);
        counts.map_or(message.len(), |counts| counts.heap_estimate as usize)
    }
}
