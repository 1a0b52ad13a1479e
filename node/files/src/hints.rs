//! Explains the mistakes in a TOML file that are hard to see.

/// The hint for a Windows path in double quotes.
pub const BACKSLASH: &str = "a backslash in double quotes starts an escape such as \\t; write \
                             paths with forward slashes or in single quotes";
const TYPOGRAPHIC_QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];

/// Returns the likely cause of a TOML syntax error at a byte offset.
pub fn syntax_hint(text: &str, offset: usize) -> Option<String> {
    let start = text.get(..offset)?.rfind('\n').map_or(0, |newline| newline + 1);
    let line = text[start..].lines().next()?;
    let backslash = || line.contains('\\').then(|| BACKSLASH.to_owned());
    line.chars().find_map(character_hint).or_else(backslash)
}

/// Returns why a string that is valid TOML cannot be what its author meant.
pub fn value_hint(value: &str) -> Option<String> {
    if value.contains(['\t', '\n', '\r', '\u{8}', '\u{c}', '\u{1b}']) {
        return Some(format!("the value contains a control character: {BACKSLASH}"));
    }
    // File names may contain typographic quotes and unusual spaces, but rarely start with them.
    let ends = [value.chars().next(), value.chars().next_back().filter(|last| is_invisible(*last))];
    let undecoded = value.chars().find(|character| *character == char::REPLACEMENT_CHARACTER);
    ends.into_iter().chain([undecoded]).flatten().find_map(character_hint)
}

/// Returns what is wrong with a character that an editor or a code page has put in.
pub fn character_hint(character: char) -> Option<String> {
    let code = u32::from(character);
    if character == char::REPLACEMENT_CHARACTER {
        Some("the file is not UTF-8 or UTF-16; save it as UTF-8".to_owned())
    } else if TYPOGRAPHIC_QUOTES.contains(&character) {
        Some(format!("{character} is a typographic quote; use straight quotes (\")"))
    } else if is_invisible(character) {
        Some(format!("U+{code:04X} is a no-break space or another invisible character; remove it"))
    } else {
        None
    }
}

fn is_invisible(character: char) -> bool {
    let is_unusual_space = character.is_whitespace() && !character.is_ascii();
    let is_zero_width = matches!(character, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    let is_control = matches!(character, '\u{1a}' | '\u{202a}'..='\u{202e}');
    is_unusual_space || is_zero_width || is_control
}
