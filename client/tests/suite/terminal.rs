//! Commands on a real terminal: what they ask, and how they leave it.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use atelier_prompt::label::TOY;
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcgetattr, tcsetwinsize};

use super::commands::{JOB, atelier, run, stderr, stdout, submit};
use super::support::{Peer, cluster, lock};

const CTRL_C: &str = "\x03";
const CTRL_D: &str = "\x04";
/// What gives a screen back.
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
/// A command that says nothing for so long is stuck.
const PATIENCE: Duration = Duration::from_secs(30);

/// A command on a pseudo-terminal of its own.
struct Terminal {
    ours: File,
    theirs: OwnedFd,
    modes: String,
    child: Child,
    pieces: Receiver<Vec<u8>>,
    shown: String,
}

impl Terminal {
    fn start(peer: &Peer, args: &[&str]) -> Self {
        Self::of(atelier(args).env("ATELIER_ENDPOINTS", &peer.address))
    }

    fn of(command: &Command) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY;
        let ours = openpt(flags).unwrap();
        grantpt(&ours).unwrap();
        unlockpt(&ours).unwrap();
        let theirs = ioctl_tiocgptpeer(&ours, flags).unwrap();
        let size = Winsize { ws_row: 40, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&theirs, size).unwrap();
        let modes = modes(&theirs);
        let mut command = on_its_own_terminal(command);
        let [stdin, stdout, stderr] = [(); 3].map(|()| theirs.try_clone().unwrap());
        let child = command.stdin(stdin).stdout(stdout).stderr(stderr).spawn().unwrap();
        let ours = File::from(ours);
        let pieces = read_on(ours.try_clone().unwrap());
        Self { ours, theirs, modes, child, pieces, shown: String::new() }
    }

    /// Reads until a text is shown.
    fn until(&mut self, text: &str) {
        let begun = Instant::now();
        while !self.shown.contains(text) {
            let left = PATIENCE.saturating_sub(begun.elapsed());
            let piece = self.pieces.recv_timeout(left);
            let piece = piece.unwrap_or_else(|_| panic!("no {text:?} in {:?}", self.shown));
            self.shown.push_str(&String::from_utf8_lossy(&piece));
        }
    }

    fn type_in(&mut self, keys: &str) {
        self.ours.write_all(keys.as_bytes()).unwrap();
    }

    fn ended(&mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }

    fn is_as_before(&self) -> bool {
        modes(&self.theirs) == self.modes
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Ended already, unless the test failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn modes(terminal: &OwnedFd) -> String {
    format!("{:?}", tcgetattr(terminal).unwrap())
}

/// The same command as the leader of a session with the terminal on its standard input, so that
/// Ctrl-C reaches it. A tool of the system does it: the call between fork and exec is not safe Rust.
fn on_its_own_terminal(plain: &Command) -> Command {
    let mut command = Command::new("setsid");
    command.arg("--ctty").arg(plain.get_program()).args(plain.get_args());
    for (name, value) in plain.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command
}

/// Reads beside the test, which may then stop waiting.
fn read_on(mut from: File) -> Receiver<Vec<u8>> {
    let (to, pieces) = channel();
    std::thread::spawn(move || {
        let mut piece = [0; 4_096];
        while let Ok(length @ 1..) = from.read(&mut piece) {
            if to.send(piece[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    pieces
}

/// Answers the question before a removal, and tells the exit code and whom it removed.
fn asked_to_remove(answer: &str) -> (Option<i32>, Vec<String>, String) {
    let (_world, peers) = cluster(3);
    let remove = ["member", "remove", "3", "--accept-two-voters"];
    let mut terminal = Terminal::start(&peers[0], &remove);
    terminal.until("type 3 ");
    assert!(terminal.shown.contains("tolerates  1 → 0 failures"), "{}", terminal.shown);
    assert!(peers[0].calls("remove_member").is_empty(), "it asks first");
    terminal.type_in(answer);
    let code = terminal.ended();
    if code != Some(0) {
        terminal.until("error:");
    }
    assert!(terminal.is_as_before());
    (code, peers[0].calls("remove_member"), terminal.shown.clone())
}

#[test]
fn the_right_word_removes_a_member() {
    let (code, removed, shown) = asked_to_remove("3\n");
    assert_eq!((code, removed), (Some(0), vec!["3".to_owned()]), "{shown}");
}

#[test]
fn a_wrong_word_changes_nothing() {
    for wrong in ["2\n", "yes\n", "\n", "33\n"] {
        let (code, removed, shown) = asked_to_remove(wrong);
        assert_eq!((code, removed), (Some(1), Vec::new()), "{wrong:?}: {shown}");
    }
}

#[test]
fn no_word_changes_nothing() {
    let (code, removed, shown) = asked_to_remove(CTRL_C);
    assert_eq!((code, removed), (Some(130), Vec::new()), "{shown}");
    let (code, removed, shown) = asked_to_remove(CTRL_D);
    assert_eq!((code, removed), (Some(1), Vec::new()), "{shown}");
}

#[test]
fn what_was_confirmed_is_not_done_to_other_members_than_were_shown() {
    let changes: [(&str, &[&str]); 3] = [
        ("remove_member", &["member", "remove", "4"]),
        ("demote_member", &["member", "demote", "4"]),
        ("replace_member", &["member", "replace", "4", "--by", "http://127.0.0.1:9"]),
    ];
    for (method, change) in changes {
        let (world, peers) = cluster(4);
        let mut terminal = Terminal::start(&peers[0], change);
        terminal.until("type 4 ");
        // Another operator removes one meanwhile.
        lock(&world).members.remove(2);
        terminal.type_in("4\n");
        assert_eq!(terminal.ended(), Some(4), "{}", terminal.shown);
        terminal.until("the members have changed since");
        for method in [method, "add_member"] {
            assert!(peers[0].calls(method).is_empty(), "{method}: {}", terminal.shown);
        }
    }
}

#[test]
fn jobs_are_forgotten_only_when_their_number_is_typed() {
    let (world, peers) = cluster(1);
    submit(&peers[0], JOB);
    for (answer, code, left) in [("2\n", 1, true), (CTRL_C, 130, true), ("1\n", 0, false)] {
        let mut terminal = Terminal::start(&peers[0], &["job", "purge", "--phase", "failed"]);
        terminal.until("type 1 to delete them: ");
        terminal.type_in(answer);
        assert_eq!(terminal.ended(), Some(code), "{answer:?}: {}", terminal.shown);
        assert_eq!(lock(&world).jobs.contains_key(JOB), left, "{answer:?}");
    }
}

/// Looks at the live view, leaves it, and tells the exit code.
fn left_by(leave: impl FnOnce(&mut Terminal)) -> Option<i32> {
    let (_world, peers) = cluster(2);
    let mut terminal = Terminal::start(&peers[0], &["top", "--interval", "100ms"]);
    terminal.until("q or Ctrl-C to quit");
    assert!(terminal.shown.contains("node 1 is the leader"), "{}", terminal.shown);
    assert!(!terminal.is_as_before(), "keys come at once and unseen");
    leave(&mut terminal);
    let code = terminal.ended();
    terminal.until(LEAVE);
    assert!(terminal.is_as_before(), "it is given back as it was");
    code
}

#[test]
fn the_live_view_gives_the_terminal_back() {
    assert_eq!(left_by(|terminal| terminal.type_in("xq")), Some(0));
    assert_eq!(left_by(|terminal| terminal.type_in(CTRL_C)), Some(0));
    let terminate = |terminal: &mut Terminal| {
        let pid = Pid::from_raw(terminal.child.id().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
    };
    assert_eq!(left_by(terminate), Some(130));
}

#[test]
fn the_live_view_gives_the_terminal_back_after_an_error() {
    let (_world, peers) = cluster(1);
    let mut terminal = Terminal::start(&peers[0], &["top", "--endpoints", "nowhere"]);
    terminal.until("the host or port is missing or invalid");
    assert_eq!(terminal.ended(), Some(2));
    let (view, after) = terminal.shown.split_once(LEAVE).unwrap();
    assert!(!view.contains("error:") && after.contains("error:"), "{:?}", terminal.shown);
    assert!(terminal.is_as_before());
}

#[test]
fn the_live_view_goes_on_when_nobody_answers() {
    let (_world, mut peers) = cluster(1);
    let mut terminal = Terminal::start(&peers[0], &["top", "--interval", "100ms"]);
    terminal.until("node 1 is the leader");
    peers[0].kill();
    terminal.until("NO NODE RESPONDS");
    terminal.type_in("q");
    assert_eq!(terminal.ended(), Some(0));
}

#[test]
fn the_toy_model_is_marked_on_a_terminal_and_keeps_its_label_in_a_pipe() {
    let (world, peers) = cluster(1);
    lock(&world).members[0].model = TOY.to_owned();

    for command in [&["status"][..], &["member", "list"]] {
        Terminal::start(&peers[0], command).until(&format!("{TOY} [toy]"));
        assert!(stdout(&run(&peers[0], command)).contains(&format!("\t{TOY}\t")));
    }
    Terminal::start(&peers[0], &["status", "--format", "json"]).until(&format!("{TOY:?}"));
    assert!(stderr(&run(&peers[0], &["status"])).contains("is the toy model"));
}

#[test]
fn status_fits_100_columns_with_long_names_and_addresses() {
    let (world, peers) = cluster(3);
    let model = format!("Tongyi-MAI/Z-Image-Turbo-finetune-2026@{}", "4224c071".repeat(8));
    for member in &mut lock(&world).members {
        member.model.clone_from(&model);
        member.engine = "0.1.0 cuda bf16 NVIDIA H200 NVL, ".repeat(4);
        member.labels.insert("zone".into(), "europe-north-1a-".repeat(8));
        member.draining = true;
    }
    // The path makes the address invalid, so that the CLI shows it without connecting to it.
    lock(&world).members[2].address = format!("{}/{}", peers[2].address, "node-3.".repeat(15));
    let mut terminal = Terminal::start(&peers[0], &["status"]);
    terminal.until("invalid");
    assert_eq!(terminal.ended(), Some(7), "{}", terminal.shown);
    let shown = &terminal.shown;
    assert!(shown.lines().all(|line| line.chars().count() <= 100), "{shown}");
    assert!(shown.contains(&peers[1].address) && shown.contains('…'), "{shown}");
    let joined: String = shown.split_whitespace().collect();
    assert!(joined.contains(&format!("modelon1,2,3:{model}")), "{shown}");
}

#[test]
fn doctor_shows_a_dead_node_first_and_counts_what_is_fine() {
    let (world, mut peers) = cluster(3);
    for member in &mut lock(&world).members {
        member.model = TOY.to_owned();
        member.alive = member.node != 3;
    }
    peers[2].kill();

    let mut terminal = Terminal::start(&peers[0], &["doctor"]);
    terminal.until("is the toy model");

    assert_eq!(terminal.ended(), Some(2));
    let shown = &terminal.shown;
    assert!(shown.starts_with("fail  node 3, answers: "), "{shown}");
    assert!(shown.contains("      - cluster, quorum: 2 of 3 voters alive"), "{shown}");
    assert_eq!(shown.lines().filter(|line| line.starts_with("ok ")).count(), 1, "{shown}");
    assert!(shown.lines().all(|line| line.chars().count() <= 120), "{shown}");
    let piped = stdout(&run(&peers[0], &["doctor"]));
    assert!(piped.contains("\nwarn\tcluster\tquorum\t") && piped.contains("\nok\t"), "{piped}");
}

#[test]
fn colours_can_be_refused() {
    let fails = "cluster recover --config a --atelierd /nowhere";
    for (words, last) in [("--help", "Exit codes"), ("nonsense", "--help"), (fails, "PATH")] {
        for flag in [None, Some("--no-color")] {
            let args: Vec<&str> = flag.into_iter().chain(words.split(' ')).collect();
            let mut terminal =
                Terminal::of(atelier(&args).env_remove("NO_COLOR").env("CLICOLOR", "1"));
            terminal.until(last);
            assert_eq!(terminal.shown.contains('\x1b'), flag.is_none(), "{:?}", terminal.shown);
        }
    }
}

#[test]
fn a_recovery_is_shown_first_and_done_when_the_word_is_typed() {
    // `echo` shows what the daemon is told.
    let recover = atelier(&["cluster", "recover", "--config", "a", "--atelierd", "echo"]);
    for (typed, last, exit) in
        [("lost\n", "--majority-is-lost", 0), ("yes\n", "nothing was changed", 1)]
    {
        let mut terminal = Terminal::of(&recover);
        terminal.until("type lost ");
        assert!(terminal.shown.contains("--dry-run"), "{}", terminal.shown);
        terminal.type_in(typed);
        terminal.until(last);
        assert_eq!(terminal.ended(), Some(exit));
        assert_eq!(terminal.shown.contains("--majority-is-lost"), exit == 0);
    }
}
