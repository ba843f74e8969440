//! A gzip encoder for telemetry.
//!
//! Compression is the largest cost of most pipelines. Libraries either index every byte, like
//! libdeflate at level 6, or send up to a third more, like its level 1. This encoder reaches about
//! the size of the former in less than half its time. `docs/benchmarks.md` has the measurements.

mod block;
mod huffman;
mod matcher;
#[cfg(test)]
mod tests;

use self::{block::BlockWriter, matcher::MatchFinder};

/// Deflate, with no name, time or operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// Holds about 400 KiB of tables and buffers, and is meant to be reused.
pub struct GzipEncoder {
    finder: Box<MatchFinder>,
    block: BlockWriter,
}

impl Default for GzipEncoder {
    fn default() -> Self {
        Self {
            finder: MatchFinder::new(),
            block: BlockWriter::default(),
        }
    }
}

impl GzipEncoder {
    /// Compresses the input into one gzip member.
    pub fn compress(&mut self, input: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(input.len() / 4);
        output.extend_from_slice(&HEADER);

        self.finder.reset();
        let mut position = 0;
        loop {
            position = self.finder.fill_block(input, position, &mut self.block);
            let is_last = position == input.len();
            self.block.write_block(is_last, &mut output);
            if is_last {
                break;
            }
        }

        output.extend_from_slice(&libdeflater::crc32(input).to_le_bytes());
        output.extend_from_slice(&(input.len() as u32).to_le_bytes());
        output
    }
}
