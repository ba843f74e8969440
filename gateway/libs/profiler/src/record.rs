//! Parses perf ring buffer records: samples and process lifecycle events.
//!
//! Samples of kernel threads have no registers or stack. They are parsed here because the ring
//! buffer library expects both in every sample.

/// Record types, and the flag for a name change caused by `exec`.
const LOST: u32 = 2;
const RENAMED: u32 = 3;
const EXITED: u32 = 4;
const SAMPLE: u32 = 9;
const BY_EXEC: u16 = 1 << 13;

/// The call chain markers that precede kernel and user addresses.
const IN_KERNEL: u64 = -128_i64 as u64;
const IN_PROCESS: u64 = -512_i64 as u64;

/// All values from here on are markers.
const MARKS: u64 = -4095_i64 as u64;

/// The kernel's numbers for the registers that unwinding needs: frame pointer, stack pointer and
/// instruction pointer.
#[cfg(target_arch = "x86_64")]
pub(crate) const REGISTERS: [u32; 3] = [6, 7, 8];

/// On ARM, the link register follows the frame pointer.
#[cfg(target_arch = "aarch64")]
pub(crate) const REGISTERS: [u32; 4] = [29, 30, 31, 32];

/// The register ABI of a 64-bit process.
const ABI_64: u64 = 2;

/// A parsed record.
#[derive(Debug, PartialEq)]
pub(crate) enum PerfRecord<'a> {
    Sample(PerfSample<'a>),
    /// A thread's name changed. With `by_exec`, its process now runs another program.
    Renamed {
        pid: u32,
        tid: u32,
        by_exec: bool,
    },
    Exited {
        pid: u32,
        tid: u32,
    },
    /// This many records were dropped because the buffer was full.
    Lost(u64),
}

/// A sample of one thread.
#[derive(Debug, PartialEq)]
pub(crate) struct PerfSample<'a> {
    pub(crate) pid: u32,
    pub(crate) tid: u32,
    /// Kernel addresses, innermost first.
    pub(crate) kernel: Vec<u64>,
    /// User addresses found by frame pointers.
    pub(crate) chain: Vec<u64>,
    /// The user registers, if they can be used for unwinding.
    pub(crate) registers: Option<[u64; REGISTERS.len()]>,
    /// The copied part of the stack, starting at the stack pointer.
    pub(crate) stack: &'a [u8],
}

/// Parses a record. Returns `None` if it is irrelevant or truncated.
pub(crate) fn parse_record(kind: u32, flags: u16, bytes: &[u8]) -> Option<PerfRecord<'_>> {
    let mut bytes = RecordCursor(bytes);
    match kind {
        SAMPLE => parse_sample(&mut bytes).map(PerfRecord::Sample),
        RENAMED => Some(PerfRecord::Renamed {
            pid: bytes.u32()?,
            tid: bytes.u32()?,
            by_exec: flags & BY_EXEC != 0,
        }),
        EXITED => {
            let pid = bytes.u32()?;
            let _parent = bytes.u32()?;
            let tid = bytes.u32()?;
            Some(PerfRecord::Exited { pid, tid })
        }
        LOST => {
            let _id = bytes.u64()?;
            bytes.u64().map(PerfRecord::Lost)
        }
        _ => None,
    }
}

fn parse_sample<'a>(bytes: &mut RecordCursor<'a>) -> Option<PerfSample<'a>> {
    let pid = bytes.u32()?;
    let tid = bytes.u32()?;

    let mut kernel = Vec::new();
    let mut chain = Vec::new();
    let mut is_kernel = None;
    for _ in 0..bytes.u64()? {
        match (bytes.u64()?, is_kernel) {
            (IN_KERNEL, _) => is_kernel = Some(true),
            (IN_PROCESS, _) => is_kernel = Some(false),
            (MARKS.., _) => is_kernel = None,
            (address, Some(true)) => kernel.push(address),
            (address, Some(false)) => chain.push(address),
            (_, None) => {}
        }
    }

    let abi = bytes.u64()?;
    let mut registers = [0; REGISTERS.len()];
    if abi != 0 {
        for register in &mut registers {
            *register = bytes.u64()?;
        }
    }

    let capacity = usize::try_from(bytes.u64()?).ok()?;
    let stack = match capacity {
        0 => &[][..],
        capacity => {
            let stack = bytes.take(capacity)?;
            &stack[..usize::try_from(bytes.u64()?).ok()?.min(capacity)]
        }
    };

    Some(PerfSample {
        pid,
        tid,
        kernel,
        chain,
        registers: (abi == ABI_64).then_some(registers),
        stack,
    })
}

/// The unparsed rest of a record.
struct RecordCursor<'a>(&'a [u8]);

impl<'a> RecordCursor<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        let bytes = self.take(4)?.try_into().ok()?;
        Some(u32::from_ne_bytes(bytes))
    }

    fn u64(&mut self) -> Option<u64> {
        let bytes = self.take(8)?.try_into().ok()?;
        Some(u64::from_ne_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_words(words: &[u64]) -> Vec<u8> {
        words.iter().flat_map(|word| word.to_ne_bytes()).collect()
    }

    const WHO: u64 = 7 | 8 << 32;

    #[test]
    fn parses_kernel_and_user_parts_of_a_sample() {
        let count = REGISTERS.len() as u64;
        let mut words = vec![
            WHO, 6, IN_KERNEL, 0xf1, 0xf2, IN_PROCESS, 0xa1, 0xa2, ABI_64,
        ];
        words.extend(1..=count);
        words.extend([16, 0xb1, 0xb2, 8]);
        let bytes = encode_words(&words);
        let Some(PerfRecord::Sample(sample)) = parse_record(SAMPLE, 0, &bytes) else {
            panic!("expected a sample");
        };
        assert_eq!((sample.pid, sample.tid), (7, 8));
        assert_eq!(
            (sample.kernel, sample.chain),
            (vec![0xf1, 0xf2], vec![0xa1, 0xa2])
        );
        let registers = sample.registers.unwrap();
        assert!(registers.into_iter().eq(1..=count));
        assert_eq!(sample.stack, 0xb1_u64.to_ne_bytes());
        for end in (0..bytes.len()).step_by(8) {
            assert_eq!(parse_record(SAMPLE, 0, &bytes[..end]), None, "cut at {end}");
        }
    }

    #[test]
    fn kernel_thread_has_no_registers_or_stack() {
        let bytes = encode_words(&[WHO, 2, IN_KERNEL, 0xf1, 0, 0]);
        let Some(PerfRecord::Sample(sample)) = parse_record(SAMPLE, 0, &bytes) else {
            panic!("expected a sample");
        };
        assert_eq!(sample.kernel, [0xf1]);
        assert_eq!((sample.registers, sample.stack), (None, &[][..]));
    }

    #[test]
    fn parses_lifecycle_records() {
        let words = encode_words(&[WHO, 0]);
        let renamed = PerfRecord::Renamed {
            pid: 7,
            tid: 8,
            by_exec: true,
        };
        assert_eq!(parse_record(RENAMED, BY_EXEC, &words), Some(renamed));
        let words = encode_words(&[7 | 1 << 32, 8 | 1 << 32, 0]);
        assert_eq!(
            parse_record(EXITED, 0, &words),
            Some(PerfRecord::Exited { pid: 7, tid: 8 })
        );
        assert_eq!(
            parse_record(LOST, 0, &encode_words(&[1, 5])),
            Some(PerfRecord::Lost(5))
        );
        assert_eq!(parse_record(1, 0, &encode_words(&[1, 5])), None);
    }
}
