//! Checks the keys of an upstream against the other keys of `[engine]`.

use super::{Config, fields};

/// The keys that apply to both kinds of engine.
const COMMON_KEYS: [&str; 1] = ["engine.slots"];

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
            let expected = "the model name that clients request, because engine.upstream is set";
            fault("engine.serves", expected, "nothing".to_owned());
        }
        let changed = fields::ENGINE.iter().filter(is_changed);
        for field in changed.filter(|field| !COMMON_KEYS.contains(&field.key)) {
            let expected = "the default, because a node with engine.upstream has no image engine";
            fault(field.key, expected, (field.get)(self));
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
    fn conflicting_keys_are_errors() {
        let keys = |engine: &str| -> Vec<String> {
            Config::read(&sources(engine)).1.into_iter().map(|fault| fault.key).collect()
        };
        assert_eq!(keys("upstream = 'http://a'"), ["engine.serves"]);
        assert_eq!(keys("serves = 'chat'"), ["engine.upstream"]);
        assert_eq!(keys(&format!("{UPSTREAM}\nmodel = 'm'")), ["engine.model"]);
        assert_eq!(keys(&format!("{UPSTREAM}\nenabled = false")), ["engine.enabled"]);
        assert_eq!(keys(&format!("{UPSTREAM}\ncommand = 'vllm serve'")), ["engine.command"]);
        let faults = Config::load(&sources("upstream = 'http://u:secret@a'\nserves = 'chat'"));
        assert!(!faults.expect_err("it has credentials").to_string().contains("secret"));
    }
}
