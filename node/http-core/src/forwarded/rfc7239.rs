//! Parses the `Forwarded` header. Source: RFC 7239, section 4.

/// What one proxy reported. The values are unquoted but not validated.
#[derive(Default)]
pub(super) struct Element {
    /// The parameter `for`.
    pub client: Option<String>,
    pub host: Option<String>,
    pub proto: Option<String>,
}

impl Element {
    fn set(&mut self, pair: &str) {
        let Some((name, value)) = pair.split_once('=') else { return };
        let value = Some(value.trim().to_owned());
        match name.trim().to_ascii_lowercase().as_str() {
            "for" => self.client = value,
            "host" => self.host = value,
            "proto" => self.proto = value,
            _ => {}
        }
    }
}

/// Returns the elements, starting with the proxy nearest to the client.
///
/// An unclosed quote yields none: it would hide the element that a proxy appended.
pub(super) fn parse(header: &str) -> Vec<Element> {
    let (mut elements, mut element, mut pair) = (Vec::new(), Element::default(), String::new());
    let mut is_quoted = false;
    let mut characters = header.chars().chain([',']);
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => pair.extend(characters.next()),
            ';' | ',' if !is_quoted => {
                element.set(&std::mem::take(&mut pair));
                if character == ',' {
                    elements.push(std::mem::take(&mut element));
                }
            }
            _ => pair.push(character),
        }
    }
    if is_quoted { Vec::new() } else { elements }
}
