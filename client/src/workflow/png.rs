//! Reads the graph that ComfyUI writes into the PNGs that it saves.

use atelier_prompt::embed::SIGNATURE;

/// Returns the JSON in a PNG's `prompt` chunk; `None` if the file is no PNG.
pub(super) fn graph_of(file: &[u8]) -> Result<Option<&[u8]>, &'static str> {
    let Some(mut rest) = file.strip_prefix(SIGNATURE) else { return Ok(None) };
    while let Some((kind, data, after)) = chunk(rest) {
        // An animated PNG has it in a chunk of ComfyUI's own.
        if let (b"tEXt" | b"comf", Some(json)) = (kind, data.strip_prefix(b"prompt\0")) {
            return Ok(Some(json));
        }
        rest = after;
    }
    Err("the PNG holds no workflow; use one as ComfyUI saved it, or choose File > Export (API)")
}

/// Splits off a chunk's type and data, and drops its checksum.
fn chunk(bytes: &[u8]) -> Option<(&[u8; 4], &[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (kind, rest) = rest.split_first_chunk()?;
    let (data, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    Some((kind, data, rest.get(4..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_prompt_chunk_is_read() {
        let others = [SIGNATURE, b"\0\0\0\x0btEXtworkflow\0[]crc!"].concat();
        let png = [&others[..], b"\0\0\0\x09tEXtprompt\0{}crc!"].concat();
        assert_eq!(graph_of(&png), Ok(Some(&b"{}"[..])));
        assert!((SIGNATURE.len()..png.len()).all(|end| graph_of(&png[..end]).is_err()));
        assert_eq!(graph_of(b"{}"), Ok(None));
    }
}
