//! Splits a stream of server-sent events, however its bytes are divided.

/// Collects the data of events. An event that lacks its final blank line is never returned.
#[derive(Debug, Default)]
pub(crate) struct Parser {
    line: Vec<u8>,
    data: Vec<u8>,
    after_carriage_return: bool,
}

impl Parser {
    /// Returns the data of each event that these bytes complete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        let mut events = Vec::new();
        for &byte in bytes {
            match byte {
                b'\n' if self.after_carriage_return => {}
                b'\n' | b'\r' => events.extend(self.end_line()),
                _ => self.line.push(byte),
            }
            self.after_carriage_return = byte == b'\r';
        }
        events
    }

    /// Returns the bytes of the unfinished event.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.line.len() + self.data.len()
    }

    fn end_line(&mut self) -> Option<Vec<u8>> {
        if self.line.is_empty() {
            self.data.pop();
            return Some(std::mem::take(&mut self.data)).filter(|data| !data.is_empty());
        }
        if let Some(value) = self.line.strip_prefix(b"data:") {
            self.data.extend(value.strip_prefix(b" ").unwrap_or(value));
            self.data.push(b'\n');
        }
        self.line.clear();
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_the_same_wherever_the_bytes_are_split() {
        let stream =
            ": ping\n\ndata: 猫\r\n\r\nevent: x\ndata:a\ndata:  b\r\rdata: cut\n".as_bytes();
        for at in 0..=stream.len() {
            let mut parser = Parser::default();
            let events = [parser.push(&stream[..at]), parser.push(&stream[at..])].concat();
            assert_eq!(events, ["猫".as_bytes(), b"a\n b"], "split at {at}");
            assert_eq!(parser.pending_bytes(), 4);
        }
    }
}
