//! A tokenizer with Qwen's size and special tokens that knows only single bytes.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::{SyntheticError, put};
use crate::tokenizer::vocabulary::{AddedToken, Vocabulary};

/// Qwen's special tokens, in the order of their ids.
const SPECIAL: [&str; 26] = [
    "<|endoftext|>",
    "<|im_start|>",
    "<|im_end|>",
    "<|object_ref_start|>",
    "<|object_ref_end|>",
    "<|box_start|>",
    "<|box_end|>",
    "<|quad_start|>",
    "<|quad_end|>",
    "<|vision_start|>",
    "<|vision_end|>",
    "<|vision_pad|>",
    "<|image_pad|>",
    "<|video_pad|>",
    "<tool_call>",
    "</tool_call>",
    "<|fim_prefix|>",
    "<|fim_middle|>",
    "<|fim_suffix|>",
    "<|fim_pad|>",
    "<|repo_name|>",
    "<|file_sep|>",
    "<tool_response>",
    "</tool_response>",
    "<think>",
    "</think>",
];

/// Ids before the special ones in the real vocabulary.
const ORDINARY: usize = 151_643;

/// What the reference renders a prompt by.
const CHAT_TEMPLATE: &str = "{%- for message in messages %}{{- '<|im_start|>' + message.role + '\\n' + message.content + '<|im_end|>' + '\\n' }}{%- endfor %}{%- if add_generation_prompt %}{{- '<|im_start|>assistant\\n' }}{%- if enable_thinking is defined and enable_thinking is false %}{{- '<think>\\n\\n</think>\\n\\n' }}{%- endif %}{%- endif %}";

/// Bytes and special tokens, and no merges.
pub(super) fn vocabulary(vocab_size: usize) -> Result<Vocabulary, SyntheticError> {
    let least = 256 + SPECIAL.len();
    if vocab_size < least {
        return Err(SyntheticError::Vocabulary { got: vocab_size, least });
    }
    let ordinary = ORDINARY.min(vocab_size - SPECIAL.len());
    let bytes = byte_alphabet().into_iter().map(String::from);
    let unused = (256..ordinary).map(|id| format!("unused{id}"));
    // Tags that users may write stand between angle brackets alone.
    let added = SPECIAL
        .map(|content| AddedToken { content: content.into(), special: content.starts_with("<|") });
    Ok(Vocabulary {
        ids: bytes.chain(unused).zip(0..).collect(),
        merges: Vec::new(),
        added: (ordinary as u32..).zip(added).collect(),
    })
}

/// Writes the files of a diffusers directory's `tokenizer` folder.
pub(super) fn write_folder(folder: &Path, vocabulary: &Vocabulary) -> Result<(), SyntheticError> {
    write_vocabulary(folder, vocabulary)?;
    put(&folder.join("tokenizer.json"), format!("{:#}\n", vocabulary.to_json()).as_bytes())
}

/// Writes the files of [`Vocabulary::FILES`].
pub(super) fn write_vocabulary(
    folder: &Path,
    vocabulary: &Vocabulary,
) -> Result<(), SyntheticError> {
    let entry = |(id, token): (&u32, &AddedToken)| {
        let token = json!({"content": token.content, "single_word": false, "lstrip": false,
            "rstrip": false, "normalized": false, "special": token.special});
        (id.to_string(), token)
    };
    let decoder: Map<String, Value> = vocabulary.added.iter().map(entry).collect();
    let config = json!({
        "add_bos_token": false, "add_prefix_space": false, "added_tokens_decoder": decoder,
        "bos_token": null, "chat_template": CHAT_TEMPLATE, "clean_up_tokenization_spaces": false,
        "eos_token": "<|im_end|>", "errors": "replace", "model_max_length": 131_072,
        "pad_token": "<|endoftext|>", "split_special_tokens": false,
        "tokenizer_class": "Qwen2Tokenizer", "unk_token": null,
    });
    put(&folder.join("vocab.json"), json!(vocabulary.ids).to_string().as_bytes())?;
    put(&folder.join("merges.txt"), b"#version: 0.2\n")?;
    put(&folder.join("tokenizer_config.json"), format!("{config:#}\n").as_bytes())
}

/// The characters that stand for the 256 bytes, in the order of their ids: printable ones for
/// themselves, the rest from U+0100 on.
fn byte_alphabet() -> Vec<char> {
    let is_plain = |b: &u32| matches!(b, 33..=126 | 161..=172 | 174..=255);
    let moved = (0..256).filter(|b| !is_plain(b)).enumerate().map(|(i, _)| 256 + i as u32);
    (0..256).filter(is_plain).chain(moved).filter_map(char::from_u32).collect()
}
