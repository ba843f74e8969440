//! A gzip encoder for telemetry.
//!
//! Compression is the largest cost of most pipelines. Libraries either index every byte, like
//! libdeflate at level 6, or send up to a third more, like its level 1. This encoder reaches about
//! the size of the former in less than half its time. `make bench-collector` compares them.
//!
//! The encoder is frozen, because a fault in it would corrupt exported data. Change it only to fix
//! a bug.

mod block;
mod huffman;
mod matcher;
#[cfg(test)]
mod tests;
mod window;

use libdeflater::Crc;

use self::{
    block::BlockWriter,
    matcher::{CHUNK_BYTES, MatchFinder},
};

/// Deflate, with no name, time or operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// Holds up to 640 KiB of tables and buffers, and is meant to be reused.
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
        let mut member = self.start_member(input.len());
        member.write(input);
        member.finish()
    }

    /// Starts a gzip member for about `input_bytes` of input, which may arrive in parts.
    pub fn start_member(&mut self, input_bytes: usize) -> MemberWriter<'_> {
        self.finder.reset();
        self.block.reset();

        let mut output = Vec::with_capacity(input_bytes / 4);
        output.extend_from_slice(&HEADER);
        MemberWriter {
            encoder: self,
            checksum: Crc::new(),
            output,
        }
    }
}

/// An unfinished gzip member.
pub struct MemberWriter<'a> {
    encoder: &'a mut GzipEncoder,
    checksum: Crc,
    output: Vec<u8>,
}

impl MemberWriter<'_> {
    /// Appends input.
    pub fn write(&mut self, input: &[u8]) {
        let GzipEncoder { finder, block } = self.encoder;
        for chunk in input.chunks(CHUNK_BYTES) {
            self.checksum.update(chunk);
            finder.add_input(chunk, block);
            if block.is_full() {
                block.write_block(false, &mut self.output);
            }
        }
    }

    /// Returns the complete member.
    pub fn finish(mut self) -> Vec<u8> {
        let GzipEncoder { finder, block } = self.encoder;
        let input_bytes = finder.finish(block);
        block.write_block(true, &mut self.output);

        self.output
            .extend_from_slice(&self.checksum.sum().to_le_bytes());
        self.output
            .extend_from_slice(&(input_bytes as u32).to_le_bytes());
        self.output
    }
}
