//! Splits a stream of server-sent events, however its bytes are divided.

use crate::object::without_byte_order_mark;

#[derive(Debug, Default)]
pub(crate) struct Event {
    /// Empty for an ordinary message.
    pub(crate) name: Vec<u8>,
    pub(crate) data: Vec<u8>,
}

impl Event {
    pub(crate) fn write(&self, out: &mut String) {
        if !self.name.is_empty() {
            out.extend(["event: ", &String::from_utf8_lossy(&self.name), "\n"]);
        }
        for line in String::from_utf8_lossy(&self.data).split('\n') {
            out.extend(["data: ", line, "\n"]);
        }
        out.push('\n');
    }
}

/// Collects events. An event that lacks its final blank line is never returned.
#[derive(Debug, Default)]
pub(crate) struct Parser {
    line: Vec<u8>,
    event: Event,
    after_carriage_return: bool,
}

impl Parser {
    /// Returns each event that these bytes complete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Vec<Event> {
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
        self.line.len() + self.event.name.len() + self.event.data.len()
    }

    fn end_line(&mut self) -> Option<Event> {
        if self.line.is_empty() {
            self.event.data.pop();
            return Some(std::mem::take(&mut self.event)).filter(|event| !event.data.is_empty());
        }
        let mut parts = without_byte_order_mark(&self.line).splitn(2, |byte| *byte == b':');
        let (field, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let value = value.strip_prefix(b" ").unwrap_or(value);
        match field {
            b"event" if value != b"message" => self.event.name = value.to_vec(),
            b"data" => self.event.data.extend([value, b"\n"].concat()),
            // Older versions of llama.cpp report an error in a field of its own.
            b"error" => self.event = Event { name: field.to_vec(), data: [value, b"\n"].concat() },
            _ => {}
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
        let stream = "\u{feff}data: 猫\r\n\r\n: ping\n\nevent: x\ndata:a\ndata:  b\r\rdata: cut\n"
            .as_bytes();
        for at in 0..=stream.len() {
            let mut parser = Parser::default();
            let events = [parser.push(&stream[..at]), parser.push(&stream[at..])];
            let events: Vec<_> = events.iter().flatten().map(|it| (&*it.name, &*it.data)).collect();
            assert_eq!(events, [(&b""[..], "猫".as_bytes()), (b"x", b"a\n b")], "split at {at}");
            assert_eq!(parser.pending_bytes(), 4);
        }
    }
}
