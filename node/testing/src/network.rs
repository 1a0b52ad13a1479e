//! A network of its own for every peer: one namespace a peer, joined by a bridge, so that a peer can be cut
//! off without being stopped. The tests and the simulation's process rig share it. Needs root.
//!
//! Everything is made inside a namespace that the calling process enters first, so that nothing of the
//! machine's own network changes.

use std::ffi::OsStr;
use std::process::{Command, ExitStatus};

/// Set in the process that runs inside of the namespace.
const INSIDE: &str = "INSIDE_TEST_NETWORK";
/// Each program that is needed, an argument that prints its version, and its Debian package.
const TOOLS: [(&str, &str, &str); 5] = [
    ("ip", "-V", "iproute2"),
    ("unshare", "--version", "util-linux"),
    ("nsenter", "--version", "util-linux"),
    ("nft", "--version", "nftables"),
    ("tc", "-V", "iproute2"),
];
/// The address of the bridge, which is in the caller's namespace.
pub const HUB: &str = "10.77.0.254";

/// Namespaces of the peers 1 to n, each with its own address.
#[derive(Debug)]
pub struct Network {
    names: Vec<String>,
}

/// Names of namespaces are mounts. Here they are the program's own, and gone with it however it ends.
const OWN_NAMES: &str =
    "mkdir -p /run/netns && mount -t tmpfs none /run/netns && exec \"$0\" \"$@\"";

/// Runs this program again inside a network namespace, one of its tests alone where that is named, and returns its
/// success; `None` where it already is inside. `Err` says why this machine cannot.
pub fn enter(test: Option<&str>) -> Result<Option<bool>, String> {
    Ok(enter_with_status(test)?.map(|status| status.success()))
}

/// As [`enter`], and returns how the program ended.
pub fn enter_with_status(test: Option<&str>) -> Result<Option<ExitStatus>, String> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(None);
    }

    for (program, probe, package) in TOOLS {
        if let Err(error) = Command::new(program).arg(probe).output() {
            return Err(format!("{program} is needed ({error}); apt-get install -y {package}"));
        }
    }
    if !rustix::process::geteuid().is_root() {
        return Err("only root makes network namespaces; run it as root".to_owned());
    }

    let apart = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--propagation", "private", "--"]);
        command
    };
    let probe = apart().arg("true").status().map_err(|error| format!("unshare: {error}"))?;
    if !probe.success() {
        return Err("this machine does not let root make network namespaces".to_owned());
    }

    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = apart();
    command.args(["sh", "-c", OWN_NAMES]).arg(program).env(INSIDE, "1");
    let status = match test {
        Some(test) => command.args([test, "--exact", "--nocapture"]).status(),
        None => command.args(std::env::args_os().skip(1)).status(),
    };
    status.map(Some).map_err(|error| format!("unshare: {error}"))
}

impl Network {
    /// Makes the namespaces. The caller is inside of one already, see `enter`.
    pub fn new(peers: u64) -> Network {
        assert!(std::env::var_os(INSIDE).is_some(), "call `enter` first");
        ip("link set lo up");
        ip("link add hub type bridge");
        ip(&format!("addr add {HUB}/24 dev hub"));
        ip("link set hub up");
        let mut network = Network { names: Vec::new() };
        for id in 1..=peers {
            let name = format!("atelier-{}-{id}", std::process::id());
            ip(&format!("netns add {name}"));
            network.names.push(name.clone());
            ip(&format!("link add v{id} type veth peer name eth0 netns {name}"));
            ip(&format!("link set v{id} master hub up"));
            ip(&format!("-n {name} link set lo up"));
            ip(&format!("-n {name} addr add {}/24 dev eth0", Network::host(id)));
            ip(&format!("-n {name} link set eth0 up"));
        }
        network
    }

    /// The address of a peer.
    pub fn host(id: u64) -> String {
        format!("10.77.0.{id}")
    }

    /// A command that will run in a peer's namespace, under its own pid, with a copy of the mounts.
    pub fn command(&self, id: u64, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", self.name(id)]).arg(program);
        command
    }

    /// As [`Network::command`], with the caller's mounts. A copy would keep unmounted disks in use.
    pub fn command_with_same_mounts(&self, id: u64, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.name(id))).arg(program);
        command
    }

    /// Gives the bridge another address.
    pub fn add_hub_address(&self, address: &str) {
        ip(&format!("addr add {address}/24 dev hub"));
    }

    /// Limits the kilobits a second that reach each peer; `None` removes the limit.
    pub fn limit(&self, kilobits: Option<u64>) {
        for id in 1..=self.names.len() {
            let change = match kilobits {
                Some(rate) => {
                    format!("replace dev v{id} root tbf rate {rate}kbit burst 32k latency 400ms")
                }
                None => format!("delete dev v{id} root"),
            };
            let done = Command::new("tc").arg("qdisc").args(change.split(' ')).output();
            // Where two limits overlap the first that ends takes both away.
            let is_done = done.expect("run tc").status.success();
            assert!(is_done || kilobits.is_none(), "tc qdisc {change}");
        }
    }

    /// Drops a share of the packets on their way to each peer.
    pub fn lose(&self, percent: u64) {
        let lost = format!(
            "table inet loss {{ chain in {{ type filter hook input priority 210; \
             ip saddr 10.77.0.0/24 numgen random mod 100 < {percent} drop; }}; }}"
        );
        let rules = format!("table inet loss {{}}; delete table inet loss; {lost}");
        (1..=self.names.len() as u64).for_each(|id| self.nft(id, &rules));
    }

    /// Drops every packet from and to a peer, without telling anybody.
    pub fn cut(&self, id: u64) {
        self.nft(
            id,
            "table inet cut { chain in { type filter hook input priority 0; policy drop; }; \
             chain out { type filter hook output priority 0; policy drop; }; }",
        );
    }

    /// Drops what another peer sends to a port of this one, and nothing else.
    pub fn close(&self, id: u64, port: u16, from: u64) {
        let from = Network::host(from);
        self.nft(
            id,
            &format!(
                "table inet cut {{ chain in {{ type filter hook input priority 0; \
                 ip saddr {from} tcp dport {port} drop; }}; }}"
            ),
        );
    }

    /// Lets a peer accept no connection, and open connections only to one port.
    pub fn dial_out_only(&self, id: u64, port: u16) {
        self.nft(
            id,
            &format!(
                "table inet cut {{ chain in {{ type filter hook input priority 0; policy drop; \
                 tcp sport {port} tcp flags & (syn | ack) != syn accept; }}; \
                 chain out {{ type filter hook output priority 0; policy drop; \
                 tcp dport {port} accept; }}; }}"
            ),
        );
    }

    /// Lets the packets of a peer pass again.
    pub fn heal(&self, id: u64) {
        self.nft(id, "delete table inet cut");
    }

    /// Applies firewall rules in a peer's namespace.
    pub fn nft(&self, id: u64, rules: &str) {
        let done = self.command_with_same_mounts(id, "nft").arg(rules).status().expect("run nft");
        assert!(done.success(), "nft {rules}");
    }

    fn name(&self, id: u64) -> &str {
        &self.names[usize::try_from(id).expect("a small number") - 1]
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for (id, name) in (1..).zip(&self.names) {
            // A deleted namespace keeps its links for a while, and the next network needs the name.
            let _ = Command::new("ip").args(["link", "delete", &format!("v{id}")]).status();
            let _ = Command::new("ip").args(["netns", "delete", name]).status();
        }
        let _ = Command::new("ip").args(["link", "delete", "hub"]).status();
    }
}

fn ip(arguments: &str) {
    let done = Command::new("ip").args(arguments.split(' ')).status().expect("run ip");
    assert!(done.success(), "ip {arguments}");
}
