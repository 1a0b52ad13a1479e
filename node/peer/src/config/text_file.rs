//! Reads the configuration and the files that it names, as editors save them.

use std::path::Path;

/// Reads UTF-8 or UTF-16, with or without a byte order mark, and converts line endings to `\n`.
///
/// Other bytes become U+FFFD. A code page cannot be guessed, but it is harmless in a comment.
///
/// # Errors
/// The file cannot be read.
pub fn read_text_file(path: &Path) -> std::io::Result<String> {
    atelier_files::text::read(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Sources};
    use atelier_files::text::decode;

    fn load(bytes: &[u8]) -> Result<Config, String> {
        let file = Some(("node.toml".to_owned(), decode(bytes)));
        let loaded = Config::load_for_printing(&Sources { file, ..Sources::default() });
        loaded.map(|(config, _)| config).map_err(|faults| faults.to_string())
    }

    #[test]
    fn encodings_and_line_endings_do_not_change_the_result() {
        let clean = "node = 7\ndata = 'D:\\tmp\\Zoë’s 图片'\n";
        let expected = load(clean.as_bytes()).expect("a valid file");
        assert_eq!(expected.data, Path::new("D:\\tmp\\Zoë’s 图片"));
        let crlf = clean.replace('\n', "\r\n");
        for text in [format!("\u{feff}{crlf}"), crlf, clean.replace('\n', "\r")] {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            let files: [Vec<u8>; 3] =
                [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), text.clone().into_bytes()];
            for file in files {
                assert_eq!(load(&file).as_ref(), Ok(&expected), "{file:?}");
            }
        }
        assert_eq!(load(&[b"# Zo\xeb\n", clean.as_bytes()].concat()), Ok(expected));
    }

    #[test]
    fn mistakes_that_are_hard_to_see_are_named() {
        for (file, cause) in [
            (&b"data = \"Zo\xeb\""[..], "save it as UTF-8"),
            (b"data = \x93images\x94", "save it as UTF-8"),
            ("data = “images”".as_bytes(), "typographic quote"),
            ("node = 1\ndata\u{a0}= \"images\"".as_bytes(), "no-break space"),
            ("data = \"images\u{a0}\"".as_bytes(), "no-break space"),
            (br#"data = "C:\Users\me""#, "backslash"),
            (br#"data = "C:\temp\new""#, "backslash"),
        ] {
            let error = load(file).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
    }
}
