//! `cluster init --bundles`: its files and its context. `.ci/deployment-test` installs them.

use std::fs::read_to_string;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::commands::{atelier, code, stderr};

/// Runs `init` in a home directory, checks its exit code, and returns its standard error.
fn init(home: &Path, arguments: &str, expected: i32) -> String {
    let mut command = atelier(&["cluster", "init", "--secure"]);
    command.args(arguments.split(' ')).arg("http://peer-1:7861");
    let output = command.current_dir(home).env("XDG_CONFIG_HOME", home).output().unwrap();
    assert_eq!(code(&output), expected, "{}", stderr(&output));
    stderr(&output)
}

#[test]
fn a_bundle_is_private_and_lacks_the_administrators_keys() {
    let home = tempfile::tempdir().unwrap();
    init(home.path(), "studio --bundles --directory out", 2);
    init(home.path(), "studio --bundles --directory out --model /srv/turbo", 0);

    let out = home.path().join("out");
    assert_eq!(out.read_dir().unwrap().count(), 4);
    assert_eq!(out.join("peer-1.bundle").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let read = |name: &str| read_to_string(out.join(name)).unwrap();
    let bundle = read("peer-1.bundle");
    assert!(bundle.contains("model = \"/srv/turbo\""));
    for (name, is_included) in [("ca.pem", true), ("ca.key", false), ("admin.key", false)] {
        assert_eq!(bundle.contains(read(name).trim()), is_included, "{name}");
    }
}

#[test]
fn init_neither_replaces_a_context_nor_switches_from_one() {
    let home = tempfile::tempdir().unwrap();
    let (home, file) = (home.path(), home.path().join("atelier/contexts.toml"));
    init(home, "loose --directory a", 0);
    assert!(!file.exists());

    init(home, "first --bundles --no-engine --directory b", 0);
    let saved = read_to_string(&file).unwrap();
    assert!(saved.starts_with("current = \"first\""));
    assert!(saved.contains(read_to_string(home.join("b/admin.key")).unwrap().trim()));

    init(home, "first --bundles --no-engine --directory c", 4);
    assert!(!home.join("c").exists());
    let notes = init(home, "second --bundles --no-engine --directory c", 0);
    assert!(notes.contains("atelier context use second"), "{notes}");
    assert!(read_to_string(&file).unwrap().starts_with(&saved));
}

#[test]
fn a_model_that_the_nodes_would_not_load_is_refused() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(home.path().join("demo/toy")).unwrap();
    for (model, cause) in
        [("./toy", "relative"), ("demo/toy", "relative"), ("/toy --no-engine", "no effect")]
    {
        let error = init(home.path(), &format!("studio --bundles --model {model}"), 2);
        assert!(error.contains(cause), "{error}");
    }
    init(home.path(), "studio --bundles --model owner/name", 0);
}

#[test]
fn init_takes_https_addresses_only_for_a_secure_cluster() {
    let home = tempfile::tempdir().unwrap();
    let init = |more: &[&str]| {
        let sites = "--site a=https://a:7861,https://b:7861 --site c=https://c:7861";
        let mut command = atelier(&["cluster", "init", "studio", "--witness", "https://w:7861"]);
        command.args(sites.split(' ')).args(more).current_dir(home.path());
        command.env("XDG_CONFIG_HOME", home.path()).output().unwrap()
    };

    let plain = init(&[]);
    assert_eq!(code(&plain), 2);
    assert!(stderr(&plain).contains("hint: add --secure"), "{}", stderr(&plain));

    let secure = init(&["--secure"]);
    assert_eq!(code(&secure), 0, "{}", stderr(&secure));
    let configs = [1, 4].map(|node| read_to_string(home.path().join(format!("peer-{node}.toml"))));
    for config in configs.map(Result::unwrap) {
        assert!(config.contains("http://a:7861") && !config.contains("https://"), "{config}");
    }
}
