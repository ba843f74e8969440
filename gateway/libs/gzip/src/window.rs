//! The recent input, in a ring buffer.
//!
//! Positions are counted modulo 2^16, so the compiler can prove that every read is in bounds.

use wide::u8x16;

const RING_BYTES: usize = 1 << 16;

/// The number of bytes that are compared without a branch.
pub(crate) const STRIDE: u16 = 32;

pub(crate) struct InputWindow {
    /// The start of the ring is repeated after its end, so that no read wraps around.
    bytes: [u8; RING_BYTES + STRIDE as usize],
}

impl InputWindow {
    pub(crate) fn new() -> Self {
        Self { bytes: [0; _] }
    }

    pub(crate) fn write(&mut self, position: u16, input: &[u8]) {
        let start = usize::from(position);
        let (head, wrapped) = input.split_at(input.len().min(RING_BYTES - start));
        self.bytes[start..][..head.len()].copy_from_slice(head);
        self.bytes[..wrapped.len()].copy_from_slice(wrapped);
        self.bytes.copy_within(..usize::from(STRIDE), RING_BYTES);
    }

    #[inline(always)]
    pub(crate) fn byte_at(&self, position: u16) -> u8 {
        self.bytes[usize::from(position)]
    }

    #[inline(always)]
    pub(crate) fn word_at(&self, position: u16) -> u64 {
        u64::from_le_bytes(self.array_at(position.into()))
    }

    /// The number of equal bytes at a position and `distance` before it, up to [`STRIDE`].
    #[inline(always)]
    pub(crate) fn common_prefix(&self, position: u16, distance: u16) -> u16 {
        let earlier = position.wrapping_sub(distance);
        let equal_bytes = |offset: usize| {
            let left = u8x16::from_array(self.array_at(usize::from(position) + offset));
            let right = u8x16::from_array(self.array_at(usize::from(earlier) + offset));
            u64::from(left.simd_eq(right).to_bitmask())
        };
        (equal_bytes(0) | equal_bytes(16) << 16).trailing_ones() as u16
    }

    #[inline(always)]
    fn array_at<const N: usize>(&self, index: usize) -> [u8; N] {
        let bytes = self.bytes[index..].first_chunk();
        *bytes.expect("the ring is followed by one stride")
    }
}
