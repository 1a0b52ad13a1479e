//! The media types of stored files. None of them is one that a browser would run.

/// The type of a file that is no known image, video, sound or JSON object.
pub const UNKNOWN: &str = "application/octet-stream";
/// The type of a workflow's request, manifest and catalog.
pub const JSON: &str = "application/json";

/// Each type as `infer` names it, and its extension. Names in object storage depend on this table.
const TYPES: [(&str, &str); 17] = [
    ("image/png", "png"),
    ("image/jpeg", "jpg"),
    ("image/webp", "webp"),
    ("image/gif", "gif"),
    ("image/avif", "avif"),
    ("image/tiff", "tiff"),
    ("video/mp4", "mp4"),
    ("video/webm", "webm"),
    ("video/x-matroska", "mkv"),
    ("video/quicktime", "mov"),
    ("audio/mpeg", "mp3"),
    ("audio/x-flac", "flac"),
    ("audio/x-wav", "wav"),
    ("audio/ogg", "ogg"),
    ("audio/opus", "opus"),
    (JSON, "json"),
    (UNKNOWN, "bin"),
];

/// Returns the media type of a file, from its first bytes.
pub fn media_type(content: &[u8]) -> &'static str {
    let detected = infer::get(content).map(|it| it.mime_type());
    match TYPES.iter().find(|(known, _)| Some(*known) == detected) {
        Some((known, _)) => known,
        None if content.starts_with(b"{\"") => JSON,
        None => UNKNOWN,
    }
}

/// Returns the extension of a media type; `bin` if [`media_type`] never returns it.
pub fn extension(media_type: &str) -> &'static str {
    TYPES.iter().find(|(known, _)| *known == media_type).map_or("bin", |(_, extension)| extension)
}

/// Returns the media type that has an extension; the inverse of [`extension`].
pub fn of_extension(extension: &str) -> Option<&'static str> {
    TYPES.iter().find(|(_, known)| *known == extension).map(|(media_type, _)| *media_type)
}

/// Returns the extension of a file name in lowercase, if it has a few letters and digits.
pub fn extension_of_name(file_name: &str) -> Option<String> {
    let extension = file_name.rsplit_once('.')?.1.to_ascii_lowercase();
    crate::input_name::is_extension(&extension).then_some(extension)
}
