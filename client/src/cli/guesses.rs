//! The commands and flags that people try because other tools have them.

use atelier_suggest::Guesses;

pub(super) const GUESSES: &Guesses = &[
    (
        &["serve", "server", "start", "run", "up"],
        "`atelierd start` starts a node, and `atelier demo` a local cluster",
    ),
    (&["node", "nodes", "peer", "peers"], "`atelier member list` lists the nodes"),
    (&["login", "connect"], "`atelier context add` saves a cluster's address and your key"),
    (&["version"], "`atelier --version` prints the version"),
    (&["txt2img", "img2img", "draw", "image"], "`atelier generate` generates an image"),
    (&["settings", "set"], "`atelier config get` lists the settings, and `config set` changes one"),
    (&["cancel", "list", "submit", "show"], "`atelier job --help` lists the commands for jobs"),
    (&["--count", "--num", "--batch-size"], "`generate` and `job submit` take --images"),
    (&["--status", "--state"], "`job list` and `job cancel` take --phase"),
    (&["--host", "--url", "--server"], "--endpoints selects the nodes"),
    (&["--json"], "--format json prints JSON"),
];
