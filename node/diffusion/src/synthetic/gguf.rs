//! Writes the header of a GGUF file.
//!
//! Source: ggml `docs/gguf.md`, version 3.

use std::path::PathBuf;

use super::file::{FilePlan, TensorPlan};
use crate::config::TextEncoderConfig;
use crate::tokenizer::vocabulary::{
    TOKEN_CONTROL, TOKEN_NORMAL, TOKEN_UNUSED, TOKEN_USER_DEFINED, Vocabulary,
};
use crate::weights::gguf::{
    ALIGNMENT_DEFAULT, TYPE_ARRAY, TYPE_F32, TYPE_I32, TYPE_STRING, TYPE_U32,
};

const VERSION: u32 = 3;

/// Encoded key-value pairs.
#[derive(Default)]
pub(super) struct Metadata {
    count: u64,
    bytes: Vec<u8>,
}

impl Metadata {
    fn key(&mut self, key: &str, kind: u32) -> &mut Vec<u8> {
        self.count += 1;
        push_string(&mut self.bytes, key);
        self.bytes.extend(kind.to_le_bytes());
        &mut self.bytes
    }

    fn array(&mut self, key: &str, kind: u32, length: usize) -> &mut Vec<u8> {
        let bytes = self.key(key, TYPE_ARRAY);
        bytes.extend(kind.to_le_bytes());
        bytes.extend((length as u64).to_le_bytes());
        bytes
    }

    pub(super) fn text(&mut self, key: &str, text: &str) {
        push_string(self.key(key, TYPE_STRING), text);
    }

    pub(super) fn integer(&mut self, key: &str, value: usize) {
        self.key(key, TYPE_U32).extend((value as u32).to_le_bytes());
    }

    fn float(&mut self, key: &str, value: f64) {
        self.key(key, TYPE_F32).extend((value as f32).to_le_bytes());
    }

    fn texts(&mut self, key: &str, texts: &[String]) {
        let bytes = self.array(key, TYPE_STRING, texts.len());
        texts.iter().for_each(|text| push_string(bytes, text));
    }

    /// Adds Qwen3's hyperparameters under llama.cpp's keys.
    pub(super) fn qwen3(&mut self, config: &TextEncoderConfig) {
        for (key, value) in [
            ("qwen3.block_count", config.num_hidden_layers),
            ("qwen3.embedding_length", config.hidden_size),
            ("qwen3.feed_forward_length", config.intermediate_size),
            ("qwen3.attention.head_count", config.num_attention_heads),
            ("qwen3.attention.head_count_kv", config.num_key_value_heads),
            ("qwen3.attention.key_length", config.head_dim),
            ("qwen3.attention.value_length", config.head_dim),
        ] {
            self.integer(key, value);
        }
        self.float("qwen3.rope.freq_base", config.rope_theta());
        self.float("qwen3.attention.layer_norm_rms_epsilon", config.rms_norm_eps);
    }

    /// Adds a tokenizer, padded to one token for each of the embedding's `rows`.
    pub(super) fn tokenizer(&mut self, vocabulary: &Vocabulary, rows: usize) {
        let mut tokens: Vec<String> = (0..rows).map(|id| format!("[PAD{id}]")).collect();
        let mut types = vec![TOKEN_UNUSED; rows];
        let ordinary = vocabulary.ids.iter().map(|(token, id)| (*id, token, TOKEN_NORMAL));
        let added = vocabulary.added.iter().map(|(id, token)| {
            (*id, &token.content, if token.special { TOKEN_CONTROL } else { TOKEN_USER_DEFINED })
        });
        for (id, token, kind) in ordinary.chain(added) {
            (tokens[id as usize], types[id as usize]) = (token.clone(), kind);
        }
        self.text("tokenizer.ggml.model", "gpt2");
        self.text("tokenizer.ggml.pre", "qwen2");
        self.texts("tokenizer.ggml.tokens", &tokens);
        let bytes = self.array("tokenizer.ggml.token_type", TYPE_I32, rows);
        bytes.extend(types.into_iter().flat_map(i32::to_le_bytes));
        self.texts("tokenizer.ggml.merges", &vocabulary.merges);
    }
}

/// Plans a GGUF file.
pub(super) fn file(path: PathBuf, metadata: Metadata, tensors: Vec<TensorPlan>) -> FilePlan {
    let mut header = b"GGUF".to_vec();
    header.extend(VERSION.to_le_bytes());
    header.extend((tensors.len() as u64).to_le_bytes());
    header.extend(metadata.count.to_le_bytes());
    header.extend(metadata.bytes);
    let mut offset = 0_u64;
    for tensor in &tensors {
        push_string(&mut header, &tensor.name);
        header.extend((tensor.shape.len() as u32).to_le_bytes());
        header.extend(tensor.shape.iter().rev().flat_map(|axis| (*axis as u64).to_le_bytes()));
        let kind = tensor.encoding.gguf_type().expect("only GGUF's types are chosen");
        header.extend(kind.to_le_bytes());
        header.extend(offset.to_le_bytes());
        offset += tensor.bytes().next_multiple_of(ALIGNMENT_DEFAULT);
    }
    header.resize(header.len().next_multiple_of(ALIGNMENT_DEFAULT as usize), 0);
    FilePlan { path, header, tensors, alignment: ALIGNMENT_DEFAULT }
}

fn push_string(bytes: &mut Vec<u8>, text: &str) {
    bytes.extend((text.len() as u64).to_le_bytes());
    bytes.extend(text.as_bytes());
}
