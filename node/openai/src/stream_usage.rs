//! Asks a server for the token counts of a stream, and hides them from a client that did not ask.
//!
//! | Server | `include_usage` | `continuous_usage_stats` |
//! |---|---|---|
//! | vLLM, SGLang | A last chunk without choices | `usage` in every chunk, for that chunk's choice |
//! | llama.cpp | The same, and `timings` moves into that chunk | Ignored |
//! | Ollama | A last chunk without choices | Ignored |
//! | Servers that validate strictly | May be refused | Refused |

use crate::completeness::finishes;
use crate::object::Object;
use serde_json::value::RawValue;
use serde_json::{Value, json};

const OPTIONS: &str = "stream_options";
const FINAL: &str = "include_usage";
const CONTINUOUS: &str = "continuous_usage_stats";

/// Which token counts a stream has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum UsageLevel {
    /// No counts.
    Off,
    /// The counts at its end.
    Final,
    /// The counts so far in every chunk too.
    Continuous,
}

impl UsageLevel {
    /// Returns what a request asks for.
    pub(crate) fn of(request: &Object) -> UsageLevel {
        let options = options_of(request);
        match (options.is_on(FINAL), options.is_on(CONTINUOUS)) {
            (true, true) => UsageLevel::Continuous,
            (true, false) => UsageLevel::Final,
            (false, _) => UsageLevel::Off,
        }
    }

    /// Makes a request ask for at least this level.
    pub(crate) fn add_to(self, request: &mut Object) {
        let names: &[&str] = match self {
            UsageLevel::Off => return,
            UsageLevel::Final => &[FINAL],
            UsageLevel::Continuous => &[FINAL, CONTINUOUS],
        };
        let mut options = options_of(request);
        names.iter().for_each(|name| options.set(name, true));
        let raw: Box<RawValue> = serde_json::from_slice(&options.to_bytes()).expect("it is JSON");
        request.set_raw(OPTIONS, raw);
    }

    /// Returns the next lower level if a server's error names one of the options.
    pub(crate) fn after_error(self, body: &[u8]) -> Option<UsageLevel> {
        let text = String::from_utf8_lossy(body);
        let lower =
            if self == UsageLevel::Continuous { UsageLevel::Final } else { UsageLevel::Off };
        [OPTIONS, FINAL, CONTINUOUS].iter().any(|name| text.contains(name)).then_some(lower)
    }
}

fn options_of(request: &Object) -> Object {
    request.raw(OPTIONS).and_then(|raw| Object::parse(raw.as_bytes()).ok()).unwrap_or_default()
}

/// Removes from the chunks of one attempt the counts that the client did not ask for.
#[derive(Debug, Default)]
pub(crate) struct UsageFilter {
    /// The client's level, if the server was asked for more.
    wanted: Option<UsageLevel>,
    /// The latest count, while the client still awaits its final one.
    withheld: Option<Value>,
}

impl UsageFilter {
    pub(crate) fn new(wanted: Option<UsageLevel>) -> UsageFilter {
        UsageFilter { wanted, withheld: None }
    }

    /// Whether the server's last chunk, which has only counts, is removed.
    pub(crate) fn drops_last_chunk(&self) -> bool {
        self.wanted == Some(UsageLevel::Off)
    }

    /// Rewrites a chunk, and returns whether anything is left to send.
    pub(crate) fn apply(&mut self, fields: &mut Object, choices: &[Value]) -> bool {
        let has_usage = fields.raw("usage").is_some();
        match self.wanted {
            Some(UsageLevel::Off) => {
                fields.remove("usage");
                if has_usage && choices.is_empty() {
                    return false;
                }
            }
            Some(UsageLevel::Final) if has_usage && choices.is_empty() => self.withheld = None,
            // Some servers put their only count into the chunk that finishes.
            Some(UsageLevel::Final)
                if has_usage && (self.withheld.is_some() || !choices.iter().any(finishes)) =>
            {
                self.withheld = Some(fields.option("usage"));
                fields.set("usage", Value::Null);
            }
            _ => {}
        }
        true
    }

    /// Returns the chunk with the final count, if the server has sent counts only beside choices.
    pub(crate) fn finish(&mut self) -> Option<Object> {
        let mut fields = Object::default();
        fields.set("usage", self.withheld.take()?);
        fields.set("object", "chat.completion.chunk");
        fields.set("choices", json!([]));
        Some(fields)
    }
}
