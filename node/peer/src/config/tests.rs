//! What is read from where, and the exact text of what does not fit.

use super::*;

fn sources(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Sources {
    let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let flag = |(key, value): &(&str, &str)| Setting {
        flag: format!("--set {key}"),
        key: (*key).to_owned(),
        value: (*value).to_owned(),
    };
    Sources {
        file: Some(("atelier.toml".to_owned(), file.to_owned())),
        environment: environment.iter().map(pair).collect(),
        flags: flags.iter().map(flag).collect(),
    }
}

/// A file that has what is required, then the given lines.
fn with_required(lines: &str) -> String {
    format!("node = 1\nengine.enabled = false\n{lines}\n")
}

#[track_caller]
fn check(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)], expect: &[&str]) {
    let faults = Config::load(&sources(file, environment, flags)).expect_err("must be refused");
    let told: Vec<String> = faults.0.iter().map(Fault::to_string).collect();
    assert_eq!(told, expect);
}

const NO_ID: &str = "node: expected this node's id, unique in the cluster (such as node = 1, or --node 1), got nothing";
const NO_MODEL: &str = "engine.model: expected a directory, a file or a Hugging Face id, as in --model \
                        Tongyi-MAI/Z-Image-Turbo (or all of engine.transformer, \
                        engine.text_encoder_file and engine.vae; or --no-engine for a node that \
                        only votes), got nothing";

#[test]
fn three_component_files_replace_the_model() {
    let files =
        [("engine.transformer", "t"), ("engine.text_encoder_file", "e"), ("engine.vae", "v")];
    check("node = 1", &[], &files[..2], &[NO_MODEL]);
    let precision = [("ATELIER_ENGINE_PRECISION", "q8_0")];
    let engine = Config::load(&sources("node = 1", &precision, &files)).expect("valid").engine;
    assert_eq!(engine.precision, Precision::Q8_0);
    let int8 = [("ATELIER_ENGINE_PRECISION", "int8")];
    assert_eq!(
        Config::load(&sources("node = 1", &int8, &files)).expect("valid").precision(),
        "int8"
    );
    assert_eq!(engine.missing_path(), Some(Path::new("t")));
    let of_hub = EngineSettings { model: "owner/name".into(), ..Config::default().engine };
    assert_eq!(of_hub.missing_path(), None);
    let fault = "engine.precision: expected auto, f32, bf16, q8_0 or int8, got `f16` (from \
                 ATELIER_ENGINE_PRECISION)";
    check("node = 1", &[("ATELIER_ENGINE_PRECISION", "f16")], &files, &[fault]);
}

#[test]
fn a_joining_node_needs_no_model_but_not_a_part_of_one() {
    let file = "node = 1\njoin = true";
    assert!(!Config::load(&sources(file, &[], &[])).expect("valid").engine.names_a_model());
    check(file, &[], &[("engine.vae", "v")], &[NO_MODEL]);
}

#[test]
fn an_empty_file_lacks_only_what_is_never_guessed() {
    check("", &[], &[], &[NO_ID, NO_MODEL]);
}

#[test]
fn only_a_single_node_starts_without_an_id() {
    let load = |flags: &[(&str, &str)]| {
        let loaded = Config::load_for_start(&sources("engine.enabled = false", &[], flags));
        loaded.map(|config| config.node).map_err(|faults| faults.to_string())
    };
    assert_eq!(load(&[]), Ok(0));
    assert_eq!(load(&[("listen.http", "0.0.0.0:7860")]), Ok(0));
    assert_eq!(load(&[("node", "7")]), Ok(7));
    assert!(load(&[("node", "0")]).is_err_and(|error| error.contains("got `0`")));
    for flag in [
        ("peers", "1=http://a:7861"),
        ("join", "true"),
        ("promote", "true"),
        ("witness", "true"),
        ("accept_two_voters", "true"),
        ("cluster", "studio"),
        ("cluster_token", "0123456789abcdef"),
        ("listen.advertise", "http://a:7861"),
    ] {
        assert!(load(&[flag]).is_err_and(|error| error.contains(NO_ID)), "{flag:?}");
    }
}

#[test]
fn each_fault_names_key_expected_got_and_source() {
    let file = |lines: &str| with_required(lines);
    check(
        &file("raft.heartbeat_ms = \"fast\""),
        &[],
        &[],
        &["raft.heartbeat_ms: expected an integer from 10 to 5000 ms, got `\"fast\"` (from \
         atelier.toml)"],
    );
    check(
        &file("raft.heartbeat_ms = 9"),
        &[],
        &[],
        &["raft.heartbeat_ms: expected an integer from 10 to 5000 ms, got `9` (from atelier.toml)"],
    );
    check(
        &file("raft.hearbeat_ms = 100"),
        &[],
        &[],
        &["raft.hearbeat_ms: unknown key; did you mean raft.heartbeat_ms? (from \
         atelier.toml)"],
    );
    check(
        &file("[listn]\nhttp = \"127.0.0.1:7860\""),
        &[],
        &[],
        &["listn: unknown table; did you mean listen? (from atelier.toml)"],
    );
    check(
        &file("raft = 3"),
        &[],
        &[],
        &["raft: expected a table [raft], got `3` (from atelier.toml)"],
    );
    check(
        &file("join = 1"),
        &[],
        &[],
        &["join: expected true or false, got `1` (from atelier.toml)"],
    );
    check(
        &file("listen.http = \"localhost\""),
        &[],
        &[],
        &["listen.http: expected an IP address and a port, such as 127.0.0.1:7860, got \
         `\"localhost\"` (from atelier.toml)"],
    );
}

#[test]
fn faults_of_environment_and_flags_name_where_they_are_from() {
    let required = with_required("");
    check(
        &required,
        &[("ATELIER_RAFT_HEARTBEAT_MS", "1e2")],
        &[],
        &["raft.heartbeat_ms: expected an integer from 10 to 5000 ms, got `1e2` (from \
         ATELIER_RAFT_HEARTBEAT_MS)"],
    );
    check(
        &required,
        &[("ATELIER_HEARTBEAT_MS", "100")],
        &[],
        &["ATELIER_HEARTBEAT_MS: unknown variable; did you mean \
         ATELIER_RAFT_HEARTBEAT_MS?"],
    );
    check(
        &required,
        &[],
        &[("engine.backend", "rocm")],
        &["engine.backend: expected auto, cpu or cuda, got `rocm` (from --set engine.backend)"],
    );
    check(
        &required,
        &[],
        &[("engine.devices", "cuda:0,cpu")],
        &["engine.devices: expected auto, distinct GPUs such as cuda:0,cuda:2, or one cpu per \
             engine; at most 64, got `cuda:0,cpu` (from --set engine.devices)"],
    );
    check(
        &required,
        &[],
        &[("engine.slot", "2")],
        &["engine.slot: unknown key; did you mean engine.slots? (from --set engine.slot)"],
    );
    check(
        &required,
        &[],
        &[("listen.advertise", "10.0.0.1:7861")],
        &[
            "listen.advertise: expected an address http://host:port, got `10.0.0.1:7861` (from --set \
         listen.advertise)",
        ],
    );
}

#[test]
fn what_no_field_can_say_alone_is_told_too() {
    let file = |lines: &str| with_required(lines);
    check(
        &file("raft.election_ms_min = 200"),
        &[],
        &[],
        &["raft.election_ms_min: expected at least three times raft.heartbeat_ms, got 200"],
    );
    check(
        &file("raft.election_ms_max = 250"),
        &[],
        &[],
        &["raft.election_ms_max: expected more than raft.election_ms_min, got 250"],
    );
    check(
        &file("jobs.lease_ms = 400"),
        &[],
        &[],
        &["jobs.lease_ms: expected at least raft.election_ms_max, got 400"],
    );
    check(
        &file("listen.grpc = \"0.0.0.0:7861\""),
        &[],
        &[],
        &["listen.advertise: expected a URL that peers and clients can connect to, because \
             listen.grpc is a wildcard address, got nothing"],
    );
    check(
        &file("listen.advertise = \"http://0.0.0.0:7861\""),
        &[],
        &[],
        &["listen.advertise: expected a URL that peers and clients can connect to, not a \
             wildcard address, got http://0.0.0.0:7861"],
    );
    check(
        &file("cluster_token = \"hunter2\""),
        &[],
        &[],
        &[
            "cluster_token: expected at least 16 printable characters without spaces, or nothing, got \
         an invalid value (not shown) (from atelier.toml)",
        ],
    );
    check(
        &file("peers = [{ id = 2, address = \"http://b:7861\" }]"),
        &[],
        &[],
        &["peers: expected an entry for this node (1), or join = true, got 2=http://b:7861"],
    );
    check(
        &file("peers = [{ id = 1, address = \"http://a:1\", zone = \"z\" }]"),
        &[],
        &[],
        &["peers: expected a list of { id = 1, address = \"http://host:port\" }, at most 64; \
         in a flag or variable, 1=http://host:port,2=http://host:port, got `[{ address = \
         \"http://a:1\", id = 1, zone = \"z\" }]` (from atelier.toml)"],
    );
    check(
        &required_with_twins(),
        &[],
        &[],
        &["peers: expected unique ids and addresses, got 1=http://a:7861,1=http://b:7861"],
    );
}

#[test]
fn devices_of_another_backend_are_refused() {
    let mismatch = "backend = \"cpu\"\ndevices = \"cuda:0,cuda:2\"";
    check(
        &format!("node = 1\n[engine]\nenabled = false\n{mismatch}\n"),
        &[],
        &[],
        &["engine.devices: expected auto or cpu because engine.backend is cpu, got cuda:0,cuda:2"],
    );
}

#[test]
fn tls_that_is_half_set_is_refused_with_what_is_missing() {
    let settings = |names: &[&str]| {
        let line = |name: &&str| format!("tls.{name} = \"{name}.pem\"\n");
        with_required(&names.iter().map(line).collect::<String>())
    };
    let certificate = "tls.certificate: expected this node's certificate, because tls.key or tls.ca is set, got nothing";
    let key = "tls.key: expected the private key of tls.certificate, got nothing";
    check(&settings(&["key"]), &[], &[], &[certificate]);
    check(&settings(&["certificate"]), &[], &[], &[key]);
    check(&settings(&["ca"]), &[], &[], &[certificate, key]);
    let both = settings(&["certificate", "key"]);
    let config = Config::load(&sources(&both, &[], &[])).expect("one peer dials nobody");
    assert!(config.tls.are_named());
    let ca =
        "tls.ca: expected the CA certificate, which nodes need to verify each other, got nothing";
    let peers = [("ATELIER_PEERS", "1=http://a:7861,2=http://b:7861")];
    check(&both, &peers, &[], &[ca]);
    let all = settings(&["certificate", "key", "ca"]);
    Config::load(&sources(&all, &peers, &[])).expect("nothing is missing");
}

fn required_with_twins() -> String {
    with_required(
        "[[peers]]\nid = 1\naddress = \"http://a:7861\"\n[[peers]]\nid = 1\naddress = \
         \"http://b:7861\"",
    )
}

#[test]
fn all_faults_of_all_sources_are_told_at_once() {
    let file = "nod = 1\nengine.enabled = \"no\"\n";
    let environment = [
        ("ATELIER_CLUSTER", "two words"),
        ("PATH", "/bin"),
        ("ATELIER_ENDPOINTS", "x"),
        ("ATELIER_METADATA", "1"),
        ("ATELIER_URL", "x"),
    ];
    check(
        file,
        &environment,
        &[("raft.entries_kept", "-1")],
        &[
            "engine.enabled: expected true or false, got `\"no\"` (from atelier.toml)",
            "nod: unknown key; did you mean node? (from atelier.toml)",
            "cluster: expected 1 to 64 letters, digits, `-` or `_`, got `two words` (from \
         ATELIER_CLUSTER)",
            "raft.entries_kept: expected an integer from 0 to 10000000 entries, got `-1` (from \
         --set raft.entries_kept)",
            NO_ID,
            NO_MODEL,
        ],
    );
}

#[test]
fn a_file_that_is_not_toml_is_one_fault_among_the_others() {
    let faults = Config::load(&sources("node = = 1", &[], &[("engine.enabled", "false")]))
        .expect_err("must be refused");
    assert!(faults.0[0].to_string().starts_with("atelier.toml: invalid TOML: "), "{faults}");
    assert_eq!(faults.0.len(), 2);
    assert!(faults.to_string().starts_with("the configuration has 2 errors\n  "));
}

#[test]
fn flags_outrank_the_environment_which_outranks_the_file() {
    let file = with_required("jobs.lease_ms = 4000\njobs.attempts_max = 4\ncluster = \"file\"");
    let environment = [("ATELIER_JOBS_LEASE_MS", "5000"), ("ATELIER_JOBS_ATTEMPTS_MAX", "5")];
    let config = Config::load(&sources(&file, &environment, &[("jobs.lease_ms", "6000")]))
        .expect("all of it is fine");
    assert_eq!(config.jobs.lease_ms, 6_000);
    assert_eq!(config.jobs.attempts_max, 5);
    assert_eq!(config.cluster, "file");
}

#[test]
fn peers_are_read_alike_from_file_and_environment() {
    let of_file = with_required(
        "peers = [{ id = 1, address = \"http://a:7861\" }, { id = 2, address = \"http://b:7861\" }]",
    );
    let of_file = Config::load(&sources(&of_file, &[], &[])).expect("fine");
    let variable = [("ATELIER_PEERS", "1=http://a:7861, 2=http://b:7861")];
    let of_environment = Config::load(&sources(&with_required(""), &variable, &[])).expect("fine");
    assert_eq!(of_file.peers.len(), 2);
    assert_eq!(of_file, of_environment);
    assert_eq!(of_file.advertised(), "http://a:7861");
}

#[test]
fn the_clients_name_of_the_model_is_known_and_outranked_by_the_full_one() {
    let model = |environment: &[(&str, &str)]| {
        let config = Config::load(&sources("node = 1", environment, &[])).expect("fine");
        config.engine.model.display().to_string()
    };
    assert_eq!(model(&[("ATELIER_MODEL", "/short")]), "/short");
    for order in [[0, 1], [1, 0]] {
        let both = [("ATELIER_MODEL", "/short"), ("ATELIER_ENGINE_MODEL", "/full")];
        assert_eq!(model(&order.map(|i| both[i])), "/full");
    }
}

#[test]
fn a_peer_without_a_list_is_a_cluster_of_itself() {
    let config = Config::load(&sources(&with_required(""), &[], &[])).expect("fine");
    let alone = Member { id: 1, address: "http://127.0.0.1:7861".to_owned() };
    assert_eq!(config.initial_members(), [alone]);
}

#[test]
fn the_printed_file_reads_back_as_the_same_configuration() {
    let required = with_required(
        "data = \"with \\\"quotes\\\"\"\npeers = [{ id = 1, address = \"http://127.0.0.1:7861\" }]",
    );
    let config = Config::load(&sources(&required, &[], &[])).expect("fine");
    let printed = config.to_commented_toml();
    let again = Config::load(&sources(&printed, &[], &[])).expect(&printed);
    assert_eq!(config, again);
}

#[test]
fn the_cluster_token_is_never_printed() {
    let sources = sources(&with_required(""), &[], &[("cluster_token", "0123456789abcdef")]);
    let config = Config::load(&sources).expect("fine");
    let printed = format!("{config:?} {sources:?} {}", config.to_commented_toml());
    assert!(!printed.contains("0123456789abcdef"), "{printed}");
}

#[test]
fn an_admin_key_is_a_fingerprint_and_needs_the_token() {
    let load = |key: &str| {
        let loaded = Config::load(&sources(&with_required(""), &[], &[("auth.admin_key", key)]));
        loaded.expect_err("there is no token").to_string()
    };
    let key = atelier_proto::credentials::new_key(&[7; 40]);
    assert!(load(&key).contains("not the key itself") && !load(&key).contains(&key));
    let fingerprint = Fingerprint::of_key(&key).expect("a key").to_string();
    assert!(load(&fingerprint).contains("because auth.admin_key is set"));
}

#[test]
fn every_default_is_within_its_own_range() {
    let defaults = Config::default().to_commented_toml().replacen("# node = 0", "node = 1", 1);
    let printed = defaults.replacen("enabled = true", "enabled = false", 1);
    assert!(Config::load(&sources(&printed, &[], &[])).is_ok(), "{printed}");
}

#[test]
fn urls_of_nodes_may_have_https_only_with_tls() {
    let urls = [
        ("peers", "1=https://a:1"),
        ("learners", "https://b:1,http://c:1"),
        ("listen.advertise", "https://a:1"),
    ];
    let tls = with_required("tls.certificate = 'a.pem'\ntls.key = 'a.key'\ntls.ca = 'ca.pem'");
    let config = Config::load(&sources(&tls, &[], &urls)).expect("valid");
    assert_eq!([&config.peers[0].address, &config.listen.advertise], ["http://a:1"; 2]);
    assert_eq!(config.learners, ["http://b:1", "http://c:1"]);

    let faults = Config::load(&sources(&with_required(""), &[], &urls)).expect_err("no TLS").0;
    assert_eq!(Vec::from_iter(faults.iter().map(|it| it.key.as_str())), urls.map(|it| it.0));
    assert!(faults[0].text.contains("tls.certificate"), "{}", faults[0]);
}

#[test]
fn addresses_are_host_and_port() {
    let address = |text| atelier_ports::dial::address_of(text).is_some();
    for fits in ["http://a:1", "http://10.0.0.1:7861", "http://[::1]:7861", "http://a-b.c_d:65535"]
    {
        assert!(address(fits), "{fits}");
    }
    for unfit in [
        "",
        "a:1",
        "https://a:1",
        "http://a",
        "http://a:0",
        "http://a:65536",
        "http://:1",
        "http://a:1/",
        "http://::1:7861",
        "http://a b:1",
    ] {
        assert!(!address(unfit), "{unfit}");
    }
}

#[test]
fn printing_tolerates_missing_keys_but_no_other_fault() {
    let missing = |file: &str| {
        let loaded = Config::load_for_printing(&sources(file, &[], &[]));
        loaded.ok().map(|(_, missing)| missing.iter().map(Fault::to_string).collect::<Vec<_>>())
    };
    assert_eq!(missing(""), Some(vec![NO_MODEL.to_owned()]));
    for broken in ["cluster = \"studio", "jobs.lease_sm = 5000", "node = 0", "jobs.lease_ms = 400"]
    {
        assert_eq!(missing(broken), None, "{broken}");
    }
}

#[test]
fn lists_are_arrays_or_comma_separated() {
    let load = |line: &str| Config::load(&sources(&with_required(line), &[], &[]));
    let array = load("listen.trusted_proxies = ['10.0.0.0/24', '::1']").expect("valid");
    assert_eq!(array.listen.trusted_proxies.to_string(), "10.0.0.0/24,::1/128");
    assert_eq!(load("listen.trusted_proxies = '10.0.0.0/24, ::1'"), Ok(array));
    assert!(load("listen.trusted_proxies = 'proxy.lan'").is_err());
}

#[test]
fn a_collector_needs_no_scheme_or_port() {
    let is_valid = |endpoint| {
        Config::load(&sources(&with_required(""), &[], &[("otlp_endpoint", endpoint)])).is_ok()
    };
    assert!(["", "http://a:4317", "https://a/", "a:4317"].into_iter().all(is_valid));
    assert!(!["ftp://a:1", "https://a/v1/traces", "https://", "a b"].into_iter().any(is_valid));
}

#[test]
fn a_variable_from_a_file_with_crlf_line_endings_is_rejected() {
    let fault = "data: the value ends with a carriage return; save the script or environment file \
                 with LF line endings (from ATELIER_DATA)";
    check(&with_required(""), &[("ATELIER_DATA", "images\r")], &[], &[fault]);
}

#[test]
fn a_new_node_is_told_the_names_for_browsers_only_if_they_are_set() {
    let mut config = Config::default();
    config.listen.hosts = vec!["images.example".to_owned()];

    let told = config.storage_values();

    assert_eq!(told["listen.hosts"], "\"images.example\"");
    assert!(!told.contains_key("listen.cors_origins"));
}
