//! `atelier demo` against a daemon that is this very test program.
//!
//! The script that stands for `atelierd` runs the test [`stands_in_for_the_daemon`] below, which
//! serves as a peer when its environment says so, and passes at once when it does not.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::commands::{atelier, stderr, stdout};
use super::support::{Peer, World, lock, member, picture};

/// Names the configuration file of a peer to stand in for.
const CONFIG: &str = "TEST_DAEMON_CONFIG";

/// What the stand-in reports of its engine, which then never becomes ready.
const ENGINE: &str = "TEST_DAEMON_ENGINE";
const ONE_FITS: &str = r#"echo '{"device": "cpu", "gpus": 0, "precision": "q8_0",
    "engine_bytes": 13000000000, "available_bytes": 24000000000, "engines": 1}'"#;

struct Place {
    directory: TempDir,
    atelierd: PathBuf,
    model: PathBuf,
}

/// A place with a model, and a daemon that runs these lines of shell with `$config`, `$pids`.
fn place(lines: &str) -> Place {
    let directory = tempfile::tempdir().unwrap();
    let model = directory.path().join("model");
    std::fs::create_dir(&model).unwrap();
    std::fs::write(model.join("model_index.json"), "{}").unwrap();
    let atelierd = directory.path().join("atelierd");
    let pids = directory.path().join("pids");
    let text = format!(
        "#!/bin/sh\n[ $1 != plan ] || . \"$0.plan\"\nconfig=$3\necho $$ >> '{}'\n[ \"$1 $2\" = 'start --config' ] || exit 9\n\
         [ -z \"$ATELIER_MODEL$ATELIER_ENDPOINTS\" ] || exit 8\n{lines}\n",
        pids.display()
    );
    std::fs::write(&atelierd, text).unwrap();
    std::fs::set_permissions(&atelierd, std::fs::Permissions::from_mode(0o755)).unwrap();
    Place { directory, atelierd, model }
}

impl Place {
    fn demo(&self, base_port: u16, more: &[&str]) -> Output {
        self.command(base_port, more).output().unwrap()
    }

    fn command(&self, base_port: u16, more: &[&str]) -> Command {
        let port = base_port.to_string();
        let mut command = atelier(&["demo", "--base-port", &port, "--prompt", "A cat!"]);
        command.arg("--directory").arg(self.directory.path().join("demo"));
        if !more.contains(&"--atelierd") {
            command.arg("--atelierd").arg(&self.atelierd);
        }
        command.args(more);
        // Both are meant for the command and must not reach the daemon.
        command.env("ATELIER_MODEL", &self.model).env("ATELIER_ENDPOINTS", "http://127.0.0.1:1");
        command
    }

    /// Makes the model too large for a toy, and sets the lines of shell of `atelierd plan`.
    fn with_plan(self, lines: &str) -> Self {
        let weights = std::fs::File::create(self.model.join("weights")).unwrap();
        weights.set_len(100 << 20).unwrap();
        std::fs::write(self.atelierd.with_extension("plan"), format!("{lines}\nexit 0\n")).unwrap();
        self
    }

    /// Process ids of the daemons that were started, a line each.
    fn pids(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("pids")).unwrap_or_default()
    }

    /// Fails when a process of a daemon's group is left.
    fn assert_nobody_left(&self, daemons: usize) {
        let pids = self.pids();
        assert_eq!(pids.lines().count(), daemons);
        // The kernel buries what was killed in its own time.
        until("every group is dead", || !pids.lines().any(lives));
    }
}

/// Waits for what another process does.
fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "in vain: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Whether a process of the group runs. One that ended and was not waited for does not.
fn lives(group: &str) -> bool {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(Result::ok);
    let stats = processes.filter_map(|it| std::fs::read_to_string(it.path().join("stat")).ok());
    let in_group = |stat: String| {
        let (_, rest) = stat.rsplit_once(") ")?;
        let fields: Vec<_> = rest.split(' ').collect();
        (fields[0] != "Z" && fields[0] != "X" && fields[2] == group).then_some(())
    };
    stats.filter_map(in_group).next().is_some()
}

/// A daemon that serves, with a child of its own in its group, as the engine is.
fn serving() -> String {
    let own = std::env::current_exe().unwrap();
    format!(
        "sleep 600 &\n{CONFIG}=\"$config\" exec '{}' --exact demo::stands_in_for_the_daemon \
         --nocapture",
        own.display()
    )
}

/// A block of ports of this test's own, below those that the system gives out.
fn some_port() -> u16 {
    static BLOCKS: AtomicU32 = AtomicU32::new(0);
    let block = std::process::id() * 8 + BLOCKS.fetch_add(1, Ordering::Relaxed);
    10_000 + u16::try_from(block % 500).unwrap() * 40
}

#[test]
fn stands_in_for_the_daemon() {
    let Some(config) = std::env::var_os(CONFIG) else { return };
    let text = std::fs::read_to_string(Path::new(&config)).unwrap();
    let value = |key: &str| {
        let line = text.lines().find(|line| line.starts_with(&format!("{key} = "))).unwrap();
        line.split_once(" = ").unwrap().1.trim_matches('"').to_owned()
    };
    std::fs::create_dir_all(value("data")).unwrap();
    let node: u64 = value("node").parse().unwrap();
    let world = Arc::new(Mutex::new(World::default()));
    lock(&world).members = vec![member(node, &format!("http://{}", value("grpc")))];
    lock(&world).engine = std::env::var(ENGINE).ok();
    let is_ready = lock(&world).engine.is_none();
    let _peer = Peer::start(node, value("grpc").parse().unwrap(), world);
    if is_ready {
        println!("Running on local URL: http://{}", value("http"));
    }
    loop {
        std::thread::park();
    }
}

#[test]
fn the_demo_draws_and_leaves_nobody_behind() {
    let place = place(&serving());
    let port = some_port();
    let output = place.demo(port, &["--timeout", "60s"]);
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    assert_eq!(output.status.code(), Some(0), "{text}{}", stderr(&output));
    let file = place.directory.path().join("demo/a-cat-7.png");
    assert_eq!(std::fs::read(&file).unwrap(), picture(0));
    for words in [
        file.to_str().unwrap(),
        "leader   node 1",
        "worker   node 2",
        "cluster startup",
        "queue",
        "encode",
        "denoise",
        "decode",
        "fetch",
        "export ATELIER_ENDPOINTS=http://127.0.0.1:",
        "--model Tongyi-MAI/Z-Image-Turbo",
        "toy",
    ] {
        assert!(text.contains(words), "expected {words:?} in {text}");
    }
    place.assert_nobody_left(3);

    let again = place.demo(port, &["--timeout", "60s"]);
    assert_eq!(again.status.code(), Some(0), "{}", stderr(&again));
    place.assert_nobody_left(6);
    let other_size = place.demo(port, &["--timeout", "60s", "--peers", "2"]);
    assert_eq!(other_size.status.code(), Some(1), "{}", stderr(&other_size));
}

#[test]
fn the_leader_is_stopped_last() {
    // Peer 1 leads; were all asked at once, the others would end after it.
    let serve = serving().replace("exec ", "");
    let place = place(&format!(
        "trap 'case $config in *peer-1.toml) ;; *) sleep 0.5 ;; esac; echo $config >> $0.ends; \
         exit 0' TERM\n{serve} &\nwait"
    ));
    let output = place.demo(some_port(), &["--timeout", "60s"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let ends = std::fs::read_to_string(place.directory.path().join("atelierd.ends")).unwrap();
    let ends: Vec<_> = ends.lines().collect();
    assert_eq!(ends.len(), 3, "{ends:?}");
    assert!(ends[2].ends_with("peer-1.toml"), "{ends:?}");
    place.assert_nobody_left(3);
}

#[test]
fn a_busy_port_moves_the_demo_and_is_told() {
    let place = place(&serving());
    let port = some_port();
    // Whether this or another program holds it, it is busy.
    let _held = std::net::TcpListener::bind(("127.0.0.1", port));
    let output = place.demo(port, &["--peers", "1", "--timeout", "60s"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert!(stderr(&output).contains(&format!("a port in the block at {port} is in use; using ")));
    place.assert_nobody_left(1);
}

#[test]
fn a_daemon_that_dies_is_shown_with_the_end_of_its_log() {
    let place = place("echo 'engine.model: no such directory' >&2; exit 3");
    let output = place.demo(some_port(), &[]);
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("exited with code 3") && text.contains("no such directory"), "{text}");
}

#[test]
fn a_daemon_that_is_never_ready_is_stopped_with_its_children() {
    let place = place("sleep 600 &\nexec sleep 600");
    let output = place.demo(some_port(), &["--peers", "2", "--timeout", "300ms"]);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(stderr(&output).contains("not ready in time"), "{}", stderr(&output));
    place.assert_nobody_left(2);
}

#[test]
fn no_daemon_outlives_a_demo_that_was_killed() {
    let place = place("exec sleep 600");
    let mut demo = place.command(some_port(), &[]).stderr(Stdio::null()).spawn().unwrap();
    until("three daemons are started", || place.pids().lines().count() == 3);
    demo.kill().unwrap();
    demo.wait().unwrap();
    place.assert_nobody_left(3);
}

#[test]
fn a_demo_that_is_terminated_stops_its_daemons_and_says_so() {
    let place = place("exec sleep 600");
    let mut demo = place.command(some_port(), &[]).stderr(Stdio::null()).spawn().unwrap();
    until("three daemons are started", || place.pids().lines().count() == 3);
    let pid = rustix::process::Pid::from_raw(demo.id().try_into().unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    assert_eq!(demo.wait().unwrap().code(), Some(130));
    place.assert_nobody_left(3);
}

#[test]
fn what_is_missing_is_named_before_anything_starts() {
    let place = place("exit 0");
    let absent = place.demo(some_port(), &["--model", "/absent"]);
    assert_eq!(absent.status.code(), Some(2));
    assert!(stderr(&absent).contains("hint: correct --model"), "{}", stderr(&absent));
    let absent = place.demo(some_port(), &["--atelierd", "/absent"]);
    assert_eq!(absent.status.code(), Some(2));
    assert!(stderr(&absent).contains("hint: build it with"), "{}", stderr(&absent));
    place.assert_nobody_left(0);
}

/// The demo with no model and no daemon named, run from `bin/` of the place as after an install.
fn installed(place: &Place, path: &str) -> Command {
    let program = place.directory.path().join("bin/atelier");
    if !program.exists() {
        std::fs::create_dir(program.parent().unwrap()).unwrap();
        // A copy made by this process could leak its open file into another test's child.
        let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_atelier")).arg(&program).status();
        assert!(copied.unwrap().success());
    }
    let mut command = Command::new(program);
    command.args(["demo", "--base-port", &some_port().to_string(), "--timeout", "60s"]);
    command.env_clear().env("PATH", path).current_dir(&place.directory).stdin(Stdio::null());
    command
}

#[test]
fn an_installed_demo_extracts_the_toy_model_and_finds_the_daemon() {
    let place = place(&serving());
    let (home, toy) = (place.directory.path(), place.directory.path().join("demo/toy-model"));
    std::fs::write(place.atelierd.with_extension("plan"), format!("{ONE_FITS}\nexit 0\n")).unwrap();
    let assert_runs_the_toy = |path: &str| {
        let output = installed(&place, path).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        assert!(stderr(&output).contains("the model demo/toy-model"), "{}", stderr(&output));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/diffusion/toy/model");
        let diff = Command::new("diff").args(["-rq", source]).arg(&toy).output().unwrap();
        assert!(diff.status.success(), "src/cli/demo/toy.rs must list every file: {diff:?}");
    };

    let absent = installed(&place, "").output().unwrap();
    assert_eq!(absent.status.code(), Some(2));
    assert!(stderr(&absent).contains("bin/atelierd or on PATH"), "{}", stderr(&absent));
    assert!(!toy.exists());

    let on_path = format!("{}:/usr/bin:/bin", home.display());
    let partial = installed(&place, &on_path).args(["--vae", "vae.safetensors"]).output().unwrap();
    assert_eq!(partial.status.code(), Some(2), "{}", stderr(&partial));
    assert_runs_the_toy(&on_path);

    // Next to the program it needs no PATH, and a damaged model file is restored.
    for name in ["atelierd", "atelierd.plan"] {
        std::fs::rename(home.join(name), home.join("bin").join(name)).unwrap();
    }
    std::fs::write(toy.join("vae/config.json"), "{").unwrap();
    assert_runs_the_toy("/usr/bin:/bin");
    place.assert_nobody_left(6);
}

#[test]
fn only_as_many_engines_start_as_fit_and_they_get_the_model_flags() {
    let environment = "env | grep ^ATELIER_ | sort > $config.env";
    let plan = format!("echo \"$@\" > $0.flags; echo downloading >&2; {ONE_FITS}");
    let place = place(&format!("{environment}\n{}", serving())).with_plan(&plan);
    let flags =
        ["--model", "owner/name@v1", "--text-encoder-file", "qwen.gguf", "--size", "128x64"];
    let mut command = place.command(some_port(), &flags);
    for variable in
        ["ENGINE_PRECISION=auto", "ENGINE_ENABLED=true", "ENGINE_SLOTS=2", "CUDA_WITHOUT=cudnn"]
    {
        let (name, value) = variable.split_once('=').unwrap();
        command.env(format!("ATELIER_{name}"), value);
    }
    let output = command.output().unwrap();
    let (text, notes) = (stdout(&output), stderr(&output));
    assert_eq!(output.status.code(), Some(0), "{notes}");
    let fits =
        "downloading\nan engine needs 13.0 GB in q8_0, 24.0 GB is available: node 1 generates";
    assert!(notes.starts_with(fits), "{notes}");
    assert!(text.contains("dog.png --width 128 --height 64\n") && !text.contains("toy"), "{text}");

    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap();
    assert_eq!(
        read(place.atelierd.with_extension("flags")),
        "plan --json --model owner/name@v1 --text-encoder-file qwen.gguf --precision auto\n"
    );
    let cluster = PathBuf::from(text.rsplit_once("data are in ").unwrap().1.trim());
    let engine = |node: u64| {
        read(cluster.join(format!("peer-{node}.toml")))
            .split_once("[engine]\n")
            .unwrap()
            .1
            .to_owned()
    };
    let first = "model = \"owner/name@v1\"\ntext_encoder_file = \"qwen.gguf\"\nprecision = \"q8_0\"\n\
                 start_retries = 1\n";
    assert_eq!([1, 2, 3].map(engine), [first, "enabled = false\n", "enabled = false\n"]);
    let inherited = read(cluster.join("peer-1.toml.env"));
    assert_eq!(inherited, "ATELIER_CUDA_WITHOUT=cudnn\nATELIER_ENGINE_SLOTS=2\n");
    place.assert_nobody_left(3);
}

#[test]
fn a_model_that_cannot_run_is_refused_with_the_reason_before_any_node_starts() {
    for (plan, expected) in [
        ("echo 'error: the VAE is missing' >&2; exit 1", "error: the VAE is missing\n"),
        (&ONE_FITS.replace("1}", "0}"), "error: the model does not fit: an engine needs 13.0 GB"),
    ] {
        let place = place("exit 0").with_plan(plan);
        let output = place.demo(some_port(), &[]);
        assert_eq!(output.status.code(), Some(1));
        assert!(stderr(&output).starts_with(expected), "{}", stderr(&output));
        place.assert_nobody_left(0);
    }
}

#[test]
fn a_directory_that_holds_no_model_is_a_usage_error() {
    let place = place("exit 0").with_plan("echo 'error: found no transformer' >&2; exit 1");
    std::fs::remove_file(place.model.join("model_index.json")).unwrap();
    let output = place.demo(some_port(), &[]);
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
}

#[test]
fn loading_is_shown_and_an_unfit_engine_ends_the_demo_with_its_reason() {
    let place = place(&serving()).with_plan(ONE_FITS);
    let output = place.command(some_port(), &[]).env(ENGINE, "unfit: no memory").output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let reason = "error: the engine of node 1 is unfit: no memory\n";
    assert!(stderr(&output).contains(reason), "{}", stderr(&output));
    place.assert_nobody_left(3);

    let log = place.directory.path().join("stderr");
    let mut command = place.command(some_port(), &["--timeout", "60s"]);
    command.env(ENGINE, "loading its model, 5000000000 of 20000000000 bytes");
    let mut demo = command.stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    until("progress", || std::fs::read_to_string(&log).unwrap().contains("5.0 of 20.0 GB"));
    demo.kill().unwrap();
    demo.wait().unwrap();
}
