//! Packs lines into datagrams for relaying to another StatsD server.

/// The buffer of lines waiting to be relayed.
#[derive(Debug)]
pub struct RelayBuffer {
    waiting: Vec<u8>,
    max: usize,
}

impl RelayBuffer {
    /// Creates a buffer for datagrams of at most `max` bytes.
    pub fn new(max: usize) -> Self {
        let waiting = Vec::new();
        Self { waiting, max }
    }

    /// Adds lines and returns the datagrams that filled up. Lines too long for a datagram are
    /// dropped.
    pub fn add(&mut self, lines: &[u8]) -> Vec<Vec<u8>> {
        let mut full = Vec::new();
        let max = self.max;
        let lines = lines.split(|byte| *byte == b'\n');
        for line in lines.filter(|line| !line.is_empty() && line.len() < max) {
            if self.waiting.len() + line.len() + 1 > max {
                full.push(self.flush());
            }
            self.waiting.extend_from_slice(line);
            self.waiting.push(b'\n');
        }
        full
    }

    /// Takes the partly filled datagram, for periodic flushing.
    pub fn flush(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_share_datagrams() {
        let mut relay = RelayBuffer::new(10);
        assert!(relay.add(b"a:1|c\n").is_empty());
        assert_eq!(relay.add(b"b:1|c\n0123456789"), [b"a:1|c\n"]);
        assert_eq!(relay.flush(), b"b:1|c\n");
        assert!(relay.flush().is_empty());
    }
}
