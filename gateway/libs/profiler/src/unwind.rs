//! Unwinds a sample's registers and stack copy into return addresses.

use framehop::{CacheNative, FrameAddress, MayAllocateDuringUnwind, UnwindRegsNative};
use framehop::{Unwinder as _, UnwinderNative};

use crate::record::{PerfSample, REGISTERS};

/// The unwinder for one binary.
pub(crate) type Unwinder = UnwinderNative<Vec<u8>, MayAllocateDuringUnwind>;

/// Maximum stack depth. Deeper stacks are recursive and add no information.
const FRAMES_MAX: usize = 256;

/// The unwinding state shared by all samples.
pub(crate) struct UnwindState {
    cache: CacheNative<MayAllocateDuringUnwind>,
    /// Unwinds unknown code by frame pointers.
    plain: Unwinder,
}

/// The code at an address.
pub(crate) enum CodeRegion<'a> {
    /// A binary's unwinder and the virtual address within it.
    Binary(&'a Unwinder, u64),
    /// Code outside any binary, or in one without unwind tables.
    Other,
}

impl UnwindState {
    pub(crate) fn new() -> Self {
        Self {
            cache: CacheNative::new(),
            plain: Unwinder::new(),
        }
    }

    /// Returns the addresses of the user frames, innermost first. All but the first are return
    /// addresses. `code` resolves an address to its code, if any.
    pub(crate) fn addresses<'a>(
        &mut self,
        sample: &PerfSample<'_>,
        code: impl Fn(u64) -> Option<CodeRegion<'a>>,
    ) -> Vec<u64> {
        let Some(registers) = sample.registers else {
            return sample.chain.clone();
        };
        let (frames, is_whole) = self.walk(registers, sample.stack, code);
        if is_whole {
            return frames;
        }
        join_frame_chain(frames, &sample.chain)
    }

    /// Returns the unwound addresses and whether the outermost frame was reached.
    fn walk<'a>(
        &mut self,
        registers: [u64; REGISTERS.len()],
        stack: &[u8],
        code: impl Fn(u64) -> Option<CodeRegion<'a>>,
    ) -> (Vec<u64>, bool) {
        let (mut registers, from, mut address) = initial_registers(registers);
        let mut read = |address: u64| {
            let offset = address.checked_sub(from).ok_or(())?;
            let rest = stack.get(usize::try_from(offset).map_err(drop)?..);
            let bytes = rest.and_then(|rest| rest.first_chunk()).ok_or(())?;
            Ok(u64::from_ne_bytes(*bytes))
        };

        let mut frames = Vec::new();
        while frames.len() < FRAMES_MAX {
            // A return address points past the call, which may be its function's last instruction.
            let is_call = !frames.is_empty();
            let Some(code) = code(address - u64::from(is_call)) else {
                // The instruction pointer is kept even if its code is unknown.
                if !is_call {
                    frames.push(address);
                }
                return (frames, false);
            };
            frames.push(address);
            let (unwinder, inside) = match code {
                CodeRegion::Binary(unwinder, inside) => {
                    (unwinder, inside.saturating_add(is_call.into()))
                }
                CodeRegion::Other => (&self.plain, address),
            };
            let frame_address = if is_call {
                FrameAddress::from_return_address(inside)
            } else {
                Some(FrameAddress::from_instruction_pointer(inside))
            };
            let Some(frame_address) = frame_address else {
                return (frames, false);
            };
            match unwinder.unwind_frame(frame_address, &mut registers, &mut self.cache, &mut read) {
                Ok(Some(0) | None) => return (frames, true),
                Ok(Some(next)) => address = next,
                Err(_) => return (frames, false),
            }
        }
        (frames, true)
    }
}

/// Returns the initial registers, stack pointer and instruction pointer.
#[cfg(target_arch = "x86_64")]
fn initial_registers([frame, stack, instruction]: [u64; 3]) -> (UnwindRegsNative, u64, u64) {
    (
        UnwindRegsNative::new(instruction, stack, frame),
        stack,
        instruction,
    )
}

/// Returns the initial registers, stack pointer and instruction pointer.
#[cfg(target_arch = "aarch64")]
fn initial_registers([frame, link, stack, instruction]: [u64; 4]) -> (UnwindRegsNative, u64, u64) {
    (
        UnwindRegsNative::new(link, stack, frame),
        stack,
        instruction,
    )
}

/// Completes a partly unwound stack from the frame pointer chain.
fn join_frame_chain(mut frames: Vec<u64>, chain: &[u64]) -> Vec<u64> {
    let last = frames.last().copied();
    let at = chain.iter().position(|address| Some(*address) == last);
    match at {
        Some(at) => frames.extend(&chain[at + 1..]),
        None if chain.len() > frames.len() => return chain.to_vec(),
        None => {}
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_pointers_complete_a_partial_stack() {
        assert_eq!(
            join_frame_chain(vec![1, 2, 3], &[1, 3, 4, 5]),
            [1, 2, 3, 4, 5]
        );
        assert_eq!(join_frame_chain(vec![1, 2, 3], &[1, 9]), [1, 2, 3]);
        assert_eq!(join_frame_chain(vec![1], &[1, 7, 8]), [1, 7, 8]);
        assert_eq!(join_frame_chain(vec![1, 2], &[1, 8, 9]), [1, 8, 9]);
        assert_eq!(join_frame_chain(vec![1, 2], &[]), [1, 2]);
    }
}
