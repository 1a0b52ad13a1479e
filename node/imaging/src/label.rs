//! Labels an image as generated, in its XMP metadata.
//!
//! The label is one `rdf:Description` with IPTC's digital source type and, if there is a producer,
//! the `AIGC` property of China's GB 45438-2025. Pixels are never decoded.

#[cfg(test)]
mod tests;
mod xmp;

use bytes::Bytes;

/// A stored label is recognised by this text, also in the Python client, so it must not change.
const LABEL_START: &str = "<rdf:Description rdf:about=\"\" \
    xmlns:Iptc4xmpExt=\"http://iptc.org/std/Iptc4xmpExt/2008-02-29/\">\
    <Iptc4xmpExt:DigitalSourceType>\
    http://cv.iptc.org/newscodes/digitalsourcetype/trainedAlgorithmicMedia\
    </Iptc4xmpExt:DigitalSourceType>";
const LABEL_END: &str = "</rdf:Description>";
/// A longer element is not a label. One with the longest producer has less than 2 KiB.
const LABEL_BYTES_MAX: usize = 4_096;
const PACKET_START: &str = "<?xpacket begin=\"\u{feff}\" id=\"W5M0MpCehiHzreSzNTczkc9d\"?>\
    <x:xmpmeta xmlns:x=\"adobe:ns:meta/\">\
    <rdf:RDF xmlns:rdf=\"http://www.w3.org/1999/02/22-rdf-syntax-ns#\">";
const PACKET_END: &str = "</rdf:RDF></x:xmpmeta><?xpacket end=\"r\"?>";

/// Returns a PNG, a JPEG or a WebP with a label; `None` for a damaged file or another format.
///
/// The image's id in the label is the digest of `file`. The other properties of an existing packet
/// remain, unless it is unreadable or would outgrow a JPEG's segment.
pub fn add(file: &Bytes, producer: Option<&str>) -> Option<Bytes> {
    if producer.is_none() && is_present(file) {
        return Some(file.clone());
    }
    let aigc = producer.map(|producer| aigc(producer, &blake3::hash(file).to_hex()));
    let label = [LABEL_START, &aigc.unwrap_or_default(), LABEL_END].concat();
    let merged = xmp::read(file).and_then(|packet| {
        let mut packet = without_property(&packet, ":DigitalSourceType")?;
        if producer.is_some() {
            packet = without_property(&packet, ":AIGC")?;
        }
        packet.insert_str(packet.rfind("</rdf:RDF>")?, &label);
        xmp::write(file, &packet)
    });
    merged.or_else(|| with_only(file, &label))
}

/// Whether a file has a label that [`add`] has written.
pub fn is_present(file: &[u8]) -> bool {
    label_of(file).is_some()
}

/// Copies the label of `source`, if it has one, to an image that was made from it.
///
/// The rest of the packet is left out: it may hold a prompt, or a size that is no longer true.
pub fn carry(source: &[u8], derived: Bytes) -> Bytes {
    label_of(source).and_then(|label| with_only(&derived, &label)).unwrap_or(derived)
}

/// Returns an image without its texts, EXIF and XMP, except for a label; `None` as for [`add`].
pub fn strip(file: &Bytes) -> Option<Bytes> {
    Some(carry(file, xmp::write(file, "")?))
}

fn label_of(file: &[u8]) -> Option<String> {
    let packet = xmp::read(file)?;
    let rest = &packet[packet.rfind(LABEL_START)?..];
    let length = rest.find(LABEL_END)? + LABEL_END.len();
    (length <= LABEL_BYTES_MAX).then(|| rest[..length].to_owned())
}

fn with_only(file: &[u8], label: &str) -> Option<Bytes> {
    xmp::write(file, &[PACKET_START, label, PACKET_END].concat())
}

/// Returns China's label, which is JSON in an XML element.
fn aigc(producer: &str, id: &str) -> String {
    let escaped = producer.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        // XML cannot represent these.
        ..' ' | '\u{fffe}' | '\u{ffff}' => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    });
    let producer: String = escaped.collect();
    format!(
        "<TC260:AIGC xmlns:TC260=\"http://www.tc260.org.cn/ns/AIGC/1.0/\">{{\"Label\":\"1\",\
         \"ContentProducer\":\"{producer}\",\"ProduceID\":\"{id}\",\"ReservedCode1\":\"\",\
         \"ContentPropagator\":\"{producer}\",\"PropagateID\":\"{id}\",\"ReservedCode2\":\"\"}}\
         </TC260:AIGC>"
    )
}

/// Removes the elements and attributes whose names end in `suffix`, since XMP forbids a property to
/// occur twice. Returns `None` for malformed XML.
fn without_property(packet: &str, suffix: &str) -> Option<String> {
    let (mut kept, mut rest) = (String::new(), packet);
    while let Some(at) = rest.find('<') {
        kept.push_str(&rest[..at]);
        rest = &rest[at..];
        let literals = [("<!--", "-->"), ("<![CDATA[", "]]>")];
        if let Some((_, end)) = literals.iter().find(|(start, _)| rest.starts_with(start)) {
            let (literal, after) = rest.split_at(rest.find(end)?);
            kept.push_str(literal);
            rest = after;
            continue;
        }
        let (name, after) = rest.split_at(rest.find([' ', '\t', '\r', '\n', '>'])?);
        let (attributes, after) = without_attribute(after, suffix)?;
        rest = after;
        if !name.trim_end_matches('/').ends_with(suffix) {
            kept.extend([name, &attributes]);
        } else if !name.ends_with('/') && !attributes.ends_with("/>") {
            rest = rest.split_once(&format!("</{}", &name[1..]))?.1.split_once('>')?.1;
        }
    }
    Some(kept + rest)
}

/// Reads a tag from after its name. Returns what remains of it, and the text that follows.
fn without_attribute<'a>(mut rest: &'a str, suffix: &str) -> Option<(String, &'a str)> {
    let mut kept = String::new();
    loop {
        let (at, delimiter) = rest.match_indices(['"', '\'', '>']).next()?;
        if delimiter == ">" {
            return Some((kept + &rest[..=at], &rest[at + 1..]));
        }
        let end = at + rest[at + 1..].find(delimiter)? + 2;
        let name = rest[..at].split('=').next()?.trim();
        if !name.ends_with(suffix) || name.starts_with("xmlns:") {
            kept.push_str(&rest[..end]);
        }
        rest = &rest[end..];
    }
}
