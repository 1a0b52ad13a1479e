//! Qwen's tokenizer from its vocabulary and merges, for sources that have no `tokenizer.json`.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Tokenizer, TokenizerError};
use crate::weights::files::Files;

/// The pre-tokenizer's pattern, as Qwen2's.
const PATTERN: &str = r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+";

/// Values of GGUF's `tokenizer.ggml.token_type`.
pub(crate) const TOKEN_NORMAL: i32 = 1;
pub(crate) const TOKEN_CONTROL: i32 = 3;
pub(crate) const TOKEN_USER_DEFINED: i32 = 4;
pub(crate) const TOKEN_UNUSED: i32 = 5;

/// The data of a byte-level BPE tokenizer.
#[derive(Debug, Default)]
pub(crate) struct Vocabulary {
    /// The ids of ordinary tokens.
    pub(crate) ids: BTreeMap<String, u32>,
    /// Pairs of tokens separated by a space, highest priority first.
    pub(crate) merges: Vec<String>,
    /// Tokens that are matched whole, by id.
    pub(crate) added: BTreeMap<u32, AddedToken>,
}

/// A token outside the BPE vocabulary.
#[derive(Debug, Deserialize)]
pub(crate) struct AddedToken {
    pub(crate) content: String,
    #[serde(default)]
    pub(crate) special: bool,
}

impl Vocabulary {
    /// The files of transformers' `Qwen2Tokenizer`.
    pub(crate) const FILES: [&str; 3] = ["vocab.json", "merges.txt", "tokenizer_config.json"];

    /// Reads [`Self::FILES`] from a folder.
    pub(crate) fn read(folder: &Path) -> Result<Self, TokenizerError> {
        #[derive(Deserialize)]
        struct Config {
            added_tokens_decoder: BTreeMap<u32, AddedToken>,
        }
        let [ids, merges, config] = Self::FILES.map(|name| folder.join(name));
        let merges = read_text(&merges)?;
        let merges = merges.lines().filter(|l| !l.is_empty() && !l.starts_with("#version"));
        Ok(Self {
            ids: read_json(&ids)?,
            merges: merges.map(str::to_owned).collect(),
            added: read_json::<Config>(&config)?.added_tokens_decoder,
        })
    }

    /// Whether GGUF metadata describes a tokenizer of Qwen's kind.
    pub(crate) fn is_in(files: &Files) -> bool {
        files.metadata("tokenizer.ggml.model") == Some("gpt2")
            && files.metadata("tokenizer.ggml.pre") == Some("qwen2")
    }

    /// Reads the tokenizer in GGUF metadata.
    ///
    /// Source: ggml `docs/gguf.md`, "Tokenizer".
    pub(crate) fn of_gguf(files: &Files, path: &Path) -> Result<Self, TokenizerError> {
        let lacks = |what: &str| TokenizerError::Parse {
            path: path.into(),
            reason: format!("its metadata has no valid {what}"),
        };
        if !Self::is_in(files) {
            return Err(lacks("tokenizer of type gpt2 with the pre-tokenizer qwen2"));
        }
        let texts = |key: &str| files.texts(key).ok_or_else(|| lacks(key));
        let (tokens, merges) = (texts("tokenizer.ggml.tokens")?, texts("tokenizer.ggml.merges")?);
        let key = "tokenizer.ggml.token_type";
        let types = files.numbers(key).filter(|types| types.len() == tokens.len());
        let types = types.ok_or_else(|| lacks(key))?;
        let mut vocabulary = Self { merges, ..Self::default() };
        for ((id, content), kind) in (0..).zip(tokens).zip(types) {
            match kind as i32 {
                kind @ (TOKEN_CONTROL | TOKEN_USER_DEFINED) => {
                    let special = kind == TOKEN_CONTROL;
                    vocabulary.added.insert(id, AddedToken { content, special });
                }
                TOKEN_UNUSED => {}
                _ => {
                    vocabulary.ids.insert(content, id);
                }
            }
        }
        Ok(vocabulary)
    }

    /// The contents of an equivalent `tokenizer.json`.
    pub(crate) fn to_json(&self) -> Value {
        let added = |(id, token): (&u32, &AddedToken)| {
            json!({"id": id, "content": token.content, "single_word": false, "lstrip": false,
                "rstrip": false, "normalized": false, "special": token.special})
        };
        let added: Vec<Value> = self.added.iter().map(added).collect();
        let byte_level = |prefix: bool, regex: bool| json!({"type": "ByteLevel", "add_prefix_space": prefix, "trim_offsets": prefix, "use_regex": regex});
        let split = json!({"type": "Split", "pattern": {"Regex": PATTERN}, "behavior": "Isolated", "invert": false});
        json!({
            "version": "1.0", "truncation": null, "padding": null, "added_tokens": added,
            "normalizer": {"type": "NFC"},
            "pre_tokenizer": {"type": "Sequence", "pretokenizers": [split, byte_level(false, false)]},
            "post_processor": byte_level(false, false),
            "decoder": byte_level(true, true),
            "model": {"type": "BPE", "dropout": null, "unk_token": null,
                "continuing_subword_prefix": null, "end_of_word_suffix": null, "fuse_unk": false,
                "byte_fallback": false, "ignore_merges": false, "vocab": self.ids,
                "merges": self.merges},
        })
    }

    /// Builds the tokenizer; errors name `path`.
    pub(crate) fn build(&self, path: &Path) -> Result<Tokenizer, TokenizerError> {
        let tokenizer = Tokenizer::parse(self.to_json().to_string().as_bytes(), path)?;
        // The library numbers added tokens consecutively, whatever ids it is given.
        for (id, AddedToken { content, .. }) in &self.added {
            if tokenizer.full.token_to_id(content) != Some(*id) {
                let reason = format!("the id {id} of {content} leaves a gap in the vocabulary");
                return Err(TokenizerError::Parse { path: path.into(), reason });
            }
        }
        Ok(tokenizer)
    }
}

fn read_text(path: &Path) -> Result<String, TokenizerError> {
    std::fs::read_to_string(path)
        .map_err(|source| TokenizerError::Read { path: path.into(), source })
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, TokenizerError> {
    serde_json::from_str(&read_text(path)?)
        .map_err(|error| TokenizerError::Parse { path: path.into(), reason: error.to_string() })
}
