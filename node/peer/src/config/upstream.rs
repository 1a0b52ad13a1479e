//! Checks the keys of an upstream against the other keys of `[engine]`.

use super::{Config, fields};
use atelier_state::limits::POOL_NAME_BYTES_MAX;
use atelier_state::pools::{Protocol, is_pool_name};
use std::path::PathBuf;

/// The keys that apply to both kinds of engine.
const COMMON_KEYS: [&str; 1] = ["engine.slots"];

/// `engine.protocol` and `engine.upstream_dir`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolKeys {
    /// `None` for `openai`, whose requests are relayed and belong to no pool.
    pub protocol: Option<Protocol>,
    /// ComfyUI's directory; empty to leave its files there.
    pub directory: PathBuf,
    /// `engine.comfy_org_key_file`.
    pub comfy_org_key_file: PathBuf,
}

impl Config {
    /// Reports each key that is set for the other kind of engine.
    pub(super) fn check_upstream(&self, fault: &mut impl FnMut(&str, &str, String)) {
        let (upstream, defaults) = (&self.engine.upstream, Config::default());
        let is_changed = |field: &&fields::Field| (field.get)(self) != (field.get)(&defaults);
        if !upstream.is_set() {
            if let Some(field) = fields::UPSTREAM.iter().find(is_changed) {
                let expected = format!("the server's URL, because {} is set", field.key);
                fault("engine.upstream", &expected, "nothing".to_owned());
            }
            return;
        }
        if upstream.serves.is_empty() {
            let expected = match self.pool.protocol {
                Some(_) => "the pool's name (--serves), because engine.upstream is set",
                None => "the model name that clients request, because engine.upstream is set",
            };
            fault("engine.serves", expected, "nothing".to_owned());
        }
        self.check_protocol(fault);
        let changed = fields::ENGINE.iter().filter(is_changed);
        for field in changed.filter(|field| !COMMON_KEYS.contains(&field.key)) {
            let expected = "the default, because a node with engine.upstream has no image engine";
            fault(field.key, expected, (field.get)(self));
        }
    }

    fn check_protocol(&self, fault: &mut impl FnMut(&str, &str, String)) {
        let (protocol, name) = (self.pool.protocol, &self.engine.upstream.serves);
        if protocol.is_some() && !is_pool_name(name) {
            let expected = format!(
                "a pool's name of at most {POOL_NAME_BYTES_MAX} letters, digits and .-_ that \
                 begins with a letter or a digit"
            );
            fault("engine.serves", &expected, format!("{name:?}"));
        }
        // Its removal would change the reference model of a served name without an operator.
        if protocol.is_none() && self.ephemeral {
            let expected = "comfyui or openai-images (--protocol), because only permanent nodes \
                            serve language and speech models";
            fault("engine.protocol", expected, fields::RELAY.to_owned());
        }
        let is_unused = |key: &str| match key {
            "engine.continuation" => protocol.is_some(),
            "engine.upstream_model" => protocol == Some(Protocol::ComfyUi),
            "engine.upstream_dir" | "engine.comfy_org_key_file" => {
                protocol != Some(Protocol::ComfyUi)
            }
            _ => false,
        };
        let (defaults, word) = (Config::default(), protocol.map_or(fields::RELAY, Protocol::name));
        for field in fields::UPSTREAM.iter().filter(|field| is_unused(field.key)) {
            if (field.get)(self) != (field.get)(&defaults) {
                let expected =
                    format!("the default, because engine.protocol {word} does not use it");
                fault(field.key, &expected, (field.get)(self));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Setting, Sources};
    use super::*;

    const UPSTREAM: &str = "upstream = 'http://127.0.0.1:8000/v1'\nserves = 'chat'";

    fn sources(engine: &str) -> Sources {
        let file = Some(("atelier.toml".to_owned(), format!("node = 1\n[engine]\n{engine}")));
        Sources { file, ..Sources::default() }
    }

    #[test]
    fn an_upstream_needs_no_image_model_and_its_arguments_are_not_logged() {
        let mut sources = sources(&format!("{UPSTREAM}\nslots = 64\ncommand = ['a', 'x,y z']"));
        let config = Config::load(&sources).expect("it is valid");
        assert_eq!(config.engine.upstream.url, "http://127.0.0.1:8000");
        assert_eq!(config.engine.upstream.command, ["a", "x,y z"]);
        assert!(!config.effective().contains("x,y z"));
        let [flag, key, value] = ["--set", "engine.command", r#"["b", "c"]"#].map(str::to_owned);
        sources.flags.push(Setting { flag, key, value });
        assert_eq!(Config::load(&sources).expect("valid").engine.upstream.command, ["b", "c"]);
    }

    #[test]
    fn a_worker_serves_a_pool_and_no_relay() {
        let load = |engine: &str| {
            let text = format!("[engine]\nupstream = 'http://127.0.0.1:8188'\n{engine}");
            let file = Some(("worker.toml".to_owned(), text));
            Config::load_for_worker(&Sources { file, ..Sources::default() })
        };
        let studio = "serves = 'studio'\nprotocol = 'comfyui'";
        let config = load(&format!("{studio}\nupstream_dir = 'a'\n[shutdown]\nhold_ms = 9"));
        let config = config.expect("it is valid");
        assert_eq!(
            (config.pool.protocol, config.of_worker(true).1),
            (Some(Protocol::ComfyUi), vec![])
        );
        assert!(!config.engine.generates_images());
        for (engine, key) in [
            ("serves = 'chat'", "engine.protocol"),
            ("serves = 'studio'\nprotocol = 'comfy'", "engine.protocol"),
            ("protocol = 'comfyui'", "engine.serves"),
            ("serves = 'a/b'\nprotocol = 'openai-images'", "engine.serves"),
            ("serves = 'a'\nprotocol = 'openai-images'\nupstream_dir = 'a'", "engine.upstream_dir"),
            (&format!("{studio}\nupstream_model = 'a'"), "engine.upstream_model"),
            (&format!("{studio}\ncontinuation = 'never'"), "engine.continuation"),
            (&format!("{studio}\nmodel = 'm'"), "engine.model"),
        ] {
            let faults = load(engine).expect_err(engine).0;
            assert_eq!(Vec::from_iter(faults.iter().map(|it| &it.key)), [key], "{engine}");
        }
    }

    #[test]
    fn only_comfyui_takes_a_key_for_paid_nodes() {
        let read = |protocol: &str| {
            let keys = format!("{UPSTREAM}\nprotocol = '{protocol}'\ncomfy_org_key_file = 'key'");
            Config::read(&sources(&keys))
        };

        let (config, faults) = read("comfyui");
        assert!(faults.is_empty());
        assert!(config.pool.comfy_org_key_file.ends_with("key"));

        for protocol in ["openai", "openai-images"] {
            let keys = Vec::from_iter(read(protocol).1.into_iter().map(|fault| fault.key));
            assert_eq!(keys, ["engine.comfy_org_key_file"], "{protocol}");
        }
    }

    #[test]
    fn conflicting_keys_are_errors() {
        let keys = |engine: &str| -> Vec<String> {
            Config::read(&sources(engine)).1.into_iter().map(|fault| fault.key).collect()
        };
        assert_eq!(keys("upstream = 'http://a'"), ["engine.serves"]);
        assert_eq!(keys("serves = 'chat'"), ["engine.upstream"]);
        assert!(keys("protocol = 'comfyui'").contains(&"engine.upstream".to_owned()));
        assert_eq!(keys(&format!("{UPSTREAM}\nmodel = 'm'")), ["engine.model"]);
        assert_eq!(keys(&format!("{UPSTREAM}\nenabled = false")), ["engine.enabled"]);
        assert_eq!(keys(&format!("{UPSTREAM}\ncommand = 'vllm serve'")), ["engine.command"]);
        let faults = Config::load(&sources("upstream = 'http://u:secret@a'\nserves = 'chat'"));
        assert!(!faults.expect_err("it has credentials").to_string().contains("secret"));
    }
}
