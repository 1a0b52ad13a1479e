//! Makes safe file names of those that a worker reports. A worker may be a stranger's.

use atelier_workflow::media;

/// Leaves room for a job id and an index within the 255 bytes that most file systems allow.
const STEM_BYTES_MAX: usize = 120;
/// Formats of outputs that have no media type of their own, and that no system runs.
const DATA_EXTENSIONS: &str =
    "bmp csv exr fbx glb gltf hdr json latent m4a npy obj ply safetensors splat srt stl txt";

/// Returns a stem and an extension that make one visible file name on Linux, macOS and Windows.
///
/// The extension follows the media type, which a node has checked against the bytes.
pub(super) fn parts(reported: &str, media_type: &str) -> (String, String) {
    let name = reported.rsplit(['/', '\\']).next().unwrap_or_default();
    let own = media::extension_of_name(name);
    let is_data = |own: &str| DATA_EXTENSIONS.split(' ').any(|it| it == own);
    let (stem, extension) = match (media::extension(media_type), own.as_deref()) {
        (_, None) => (name, media::extension(media_type)),
        ("bin" | "json", Some(own)) if is_data(own) => (without_extension(name), own),
        ("bin", Some("bin")) => (without_extension(name), "bin"),
        ("bin", Some(_)) => (name, "bin"),
        (extension, Some(_)) => (without_extension(name), extension),
    };
    let stem = stem.replace(|it: char| !it.is_alphanumeric() && !"-_.() ".contains(it), "_");
    let stem = stem.trim_start_matches(['.', '-', ' ']);
    let stem = match stem[..stem.floor_char_boundary(STEM_BYTES_MAX)].trim_end_matches(['.', ' ']) {
        "" => "output".to_owned(),
        stem if is_device(stem) => format!("_{stem}"),
        stem => stem.to_owned(),
    };
    (stem, extension.to_owned())
}

fn without_extension(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// Windows reserves these names, whatever follows their first dot.
fn is_device(stem: &str) -> bool {
    let head = stem.split('.').next().unwrap_or(stem).trim_end().to_ascii_uppercase();
    let port = head.strip_prefix("COM").or_else(|| head.strip_prefix("LPT"));
    ["CON", "PRN", "AUX", "NUL"].contains(&head.as_str())
        || port.is_some_and(|it| it.chars().count() == 1 && it.chars().all(char::is_numeric))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(reported: &str, media_type: &str) -> String {
        let (stem, extension) = parts(reported, media_type);
        format!("{stem}.{extension}")
    }

    #[test]
    fn a_name_is_one_harmless_component() {
        for (reported, expected) in [
            ("ComfyUI_00001_.png", "ComfyUI_00001_.png"),
            ("猫 (1).PNG", "猫 (1).png"),
            ("../../.ssh/authorized_keys", "authorized_keys.png"),
            ("C:\\Windows\\a:b?.png", "a_b_.png"),
            ("..", "output.png"),
            ("", "output.png"),
            ("-rf .png", "rf.png"),
            ("nul.tar.png", "_nul.tar.png"),
            ("COM¹.png", "_COM¹.png"),
            ("a\x1b[2J\u{202e}\0.exe", "a__2J__.png"),
        ] {
            assert_eq!(name(reported, "image/png"), expected);
        }
        assert_eq!(name(&"猫".repeat(200), "image/png").len(), STEM_BYTES_MAX + 4);
    }

    #[test]
    fn a_file_of_an_unknown_type_keeps_only_an_extension_of_data() {
        for (reported, expected) in [
            ("mesh.glb", "mesh.glb"),
            ("a.bin", "a.bin"),
            ("conftest.py", "conftest.py.bin"),
            (".bashrc", "bashrc.bin"),
            ("Makefile", "Makefile.bin"),
        ] {
            assert_eq!(name(reported, media::UNKNOWN), expected);
        }
    }
}
