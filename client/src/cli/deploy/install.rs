//! `atelier deploy install`: installs a node's bundle or a worker token, and starts its service.

use std::fs::Permissions;
use std::io::{self, ErrorKind, IsTerminal, Read};
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use atelier_files::atomic::{self, Durability};
use atelier_proto::worker_token::{TokenError, WorkerToken};

use super::args::InstallArgs;
use super::bundle::{Bundle, CONFIG_DIRECTORY, DATA_DIRECTORY};
use super::ca::CA_CERTIFICATE;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// Longer input is refused. A bundle that lists 64 voters has less than half of this.
const INPUT_BYTES_MAX: usize = 64 * 1024;
const NODE_UNIT: &str = "atelierd";
const NODE_USER: &str = "atelier";
/// The settings in the Debian package's `peer.toml`, the only file that is ever replaced.
const PACKAGED_CONFIG: &str =
    "node = 1\ndata = '/var/lib/atelier'\nengine.model = '/usr/share/atelier/toy/model'";

/// A systemd unit and its files.
struct Service {
    unit: &'static str,
    /// Names and contents. The file that the unit names is last, so it never lacks the others.
    files: Vec<(&'static str, String)>,
    /// What a node does on an empty disk. `None` for a worker.
    first_start: Option<String>,
    /// Whether the node needs a new id, and so cannot use even its own earlier data.
    rejoins: bool,
}

enum Input {
    Node(Bundle),
    Worker(WorkerToken),
}

pub(super) async fn run(args: &InstallArgs) -> Result<Exit, Failure> {
    let (service, start) = (Service::new(Input::from_stdin().await?, args)?, !args.no_start);
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new(Exit::Failed, "only root can install a service").hint("use sudo"));
    }
    let (unit, directory) = (service.unit, Path::new(CONFIG_DIRECTORY));
    let missing = service.missing(directory, Path::new(DATA_DIRECTORY))?;
    if start {
        check_unit(unit)?;
    }
    // systemd reads a worker's token as root.
    let group = (unit == NODE_UNIT).then(node_group).transpose()?;
    for (name, text) in &missing {
        write(directory, name, text, group)
            .with_context(|| format!("cannot write {CONFIG_DIRECTORY}/{name}"))?;
        note(&format!("wrote {CONFIG_DIRECTORY}/{name}"));
    }
    if missing.is_empty() {
        note("the files are already installed");
    }
    if let Some(first_start) = &service.first_start
        && !has_data(Path::new(DATA_DIRECTORY))?
    {
        // A restore needs it before systemd would create it.
        execute("install", &["-d", "-m700", "-o", NODE_USER, "-g", NODE_USER, DATA_DIRECTORY])?;
        note(first_start);
    }
    if start {
        execute("systemctl", &["enable", unit])?;
        // A node is not ready until the other machines are installed, so this must not wait.
        let action = if missing.is_empty() { "start" } else { "restart" };
        execute("systemctl", &[action, "--no-block", unit])?;
        note(&format!("enabled {unit} and requested its start; for its log: journalctl -u {unit}"));
    }
    Ok(Exit::Ok)
}

impl Input {
    async fn from_stdin() -> Result<Input, Failure> {
        if io::stdin().is_terminal() {
            note("paste a bundle or a worker token, then press Ctrl-D");
        }
        // In another thread, so that Ctrl-C is handled meanwhile.
        let read = tokio::task::spawn_blocking(|| Input::read(io::stdin())).await;
        read.context("cannot read standard input")?.map_err(|why| {
            let hint =
                "`atelier cluster init --secure --bundles` and `atelier worker token` create them";
            Failure::new(Exit::Usage, "standard input is not a bundle or a worker token")
                .why([why])
                .hint(hint)
        })
    }

    fn read(input: impl Read) -> Result<Input, String> {
        let mut bytes = Vec::new();
        input
            .take(INPUT_BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)
            .map_err(|error| error.to_string())?;
        if !(1..=INPUT_BYTES_MAX).contains(&bytes.len()) {
            return Err(format!("it is empty, or longer than {INPUT_BYTES_MAX} bytes"));
        }

        let text = atelier_files::text::decode(&bytes);
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err("it is not UTF-8 or UTF-16".to_owned());
        }

        match text.parse() {
            Ok(token) => Ok(Input::Worker(token)),
            Err(TokenError::Prefix) => Ok(Input::Node(Bundle::decode(&text)?)),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Service {
    fn new(input: Input, args: &InstallArgs) -> Result<Service, Failure> {
        let rejoins = args.join.is_some();
        match input {
            Input::Worker(_) if rejoins => {
                Err(Failure::new(Exit::Usage, "--join needs a bundle, but got a worker token")
                    .hint("leave it out; the token names its nodes"))
            }
            Input::Worker(token) => {
                let files = vec![("worker.token", format!("{}\n", token.encode()))];
                Ok(Service { unit: "atelier-worker", files, first_start: None, rejoins })
            }
            Input::Node(mut bundle) => {
                if let Some(through) = &args.join {
                    bundle.join(through, args.promote);
                }
                let first_start = Some(bundle.first_start());
                let files = vec![
                    (CA_CERTIFICATE, bundle.ca),
                    ("peer.pem", bundle.certificate),
                    ("peer.key", bundle.key),
                    ("peer.toml", bundle.config),
                ];
                Ok(Service { unit: NODE_UNIT, files, first_start, rejoins })
            }
        }
    }

    /// Returns the files that are yet to be written. Fails if other files or data are in the way.
    fn missing(&self, directory: &Path, data: &Path) -> Result<Vec<(&str, &str)>, Failure> {
        let conflict = |path: &Path, what: &str| {
            let (path, unit) = (path.display(), self.unit);
            Failure::new(Exit::Conflict, format!("{path} {what}; nothing was changed")).hint(
                format!("if it is no longer needed, run `systemctl stop {unit}` and move it away"),
            )
        };
        let unreadable = |path: &Path, error: io::Error| {
            Failure::new(Exit::Failed, format!("cannot read {}: {error}", path.display()))
        };
        let mut missing = Vec::new();
        for (name, text) in &self.files {
            let path = directory.join(name);
            match std::fs::read_to_string(&path) {
                Ok(found) if found == *text => continue,
                Ok(found) if found.parse::<toml::Table>() == PACKAGED_CONFIG.parse() => {}
                Ok(_) => return Err(conflict(&path, "exists with other contents")),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(unreadable(&path, error)),
            }
            // Purging the package deletes only `peer.toml`. The key shows whose data is left.
            let owns_data = missing.is_empty() && !self.rejoins;
            if *name == "peer.toml"
                && !owns_data
                && has_data(data).map_err(|error| unreadable(data, error))?
            {
                return Err(conflict(data, "holds the data of an earlier node"));
            }
            missing.push((*name, text.as_str()));
        }
        Ok(missing)
    }
}

fn has_data(directory: &Path) -> io::Result<bool> {
    // A newly formatted disk has `lost+found`.
    Ok(directory.try_exists()?
        && !directory.read_dir()?.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found")))
}

/// Fails unless systemd is running and has the unit.
fn check_unit(unit: &str) -> Result<(), Failure> {
    let hint = "this needs systemd, and the Debian package or the tarball in /usr/local; \
                --no-start only writes the files";
    for arguments in [&["daemon-reload"][..], &["cat", unit]] {
        execute("systemctl", arguments).map_err(|error| Failure::from(error).hint(hint))?;
    }
    Ok(())
}

/// Returns the group of the node's user. Creates both if necessary, since the tarball does not.
fn node_group() -> anyhow::Result<u32> {
    let find = || execute("id", &["-g", NODE_USER]);
    let group = find().or_else(|_| {
        let (home, shell) = (format!("--home-dir={DATA_DIRECTORY}"), "--shell=/usr/sbin/nologin");
        execute("useradd", &["--system", "--user-group", &home, shell, NODE_USER])?;
        find()
    })?;
    group.trim().parse().context("`id -g` did not print a number")
}

/// Writes a file atomically and durably. Only its owner and `group` can ever read it.
fn write(directory: &Path, name: &str, text: &str, group: Option<u32>) -> io::Result<()> {
    if !directory.try_exists()? {
        std::fs::create_dir(directory)?;
        std::fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }

    let file = atomic::stage(directory, text.as_bytes(), atomic::SECRET)?;
    if group.is_some() {
        fchown(file.as_file(), None, group)?;
        file.as_file().set_permissions(Permissions::from_mode(0o640))?;
    }
    atomic::commit(file, &directory.join(name), Durability::Full)
}

/// Runs a program, and returns its standard output.
fn execute(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "`{program} {}` failed: {}",
        arguments.join(" "),
        error.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use crate::cli::deploy::ca::Ca;

    fn bundle() -> String {
        let (ca, [root, _]) = Ca::generate().unwrap();
        let [certificate, key] = ca.issue("peer-1", &[]).unwrap().map(|file| file.text);
        let config = format!("node = 1\ndata = {DATA_DIRECTORY:?}\ncluster_token = 'hidden'\n");
        Bundle { config, certificate, key, ca: root.text }.encode()
    }

    fn service(bundle: &str, join: Option<&str>) -> Service {
        let args = InstallArgs { no_start: true, join: join.map(str::to_owned), promote: false };
        Service::new(Input::read(bundle.as_bytes()).unwrap(), &args).unwrap()
    }

    #[test]
    fn a_bundle_saved_on_windows_gives_the_same_files() {
        let clean = bundle();
        let saved = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
        assert_eq!(service(&saved, None).files, service(&clean, None).files);

        let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(matches!(Input::read(&utf16[..]), Ok(Input::Node(read)) if read.encode() == clean));
        assert!(Input::read(clean.as_bytes().chain(&b"# \xe9"[..])).is_err());
    }

    #[test]
    fn a_node_keeps_its_data_after_a_purge_unless_it_needs_a_new_id() {
        let [config, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (config, data, bundle) = (config.path(), data.path(), bundle());
        let (node, joining) = (service(&bundle, None), service(&bundle, Some("http://a:1")));
        for (name, text) in &node.files[..3] {
            write(config, name, text, None).unwrap();
        }
        let text = joining.missing(config, data).unwrap()[0].1;
        assert!(text.contains("join_through") && !text.contains("node"), "{text}");

        std::fs::create_dir(data.join("log")).unwrap();
        assert_eq!(node.missing(config, data).unwrap().len(), 1);
        assert!(joining.missing(config, data).unwrap_err().what.contains("earlier node"));
    }

    #[test]
    fn damaged_input_is_refused_without_quoting_it() {
        let whole = bundle();
        let key = Bundle::decode(&bundle()).unwrap().key;
        for text in [
            "",
            "atw_hidden",
            &Bundle { key, ..Bundle::decode(&whole).unwrap() }.encode(),
            &whole[..whole.len() - 10],
            &format!("{whole}other = 'hidden'"),
            &whole.replace("'hidden'", "hidden"),
            &whole.replace("PRIVATE KEY", "KEY"),
            &whole.replace("CERTIFICATE", "KEY"),
            &whole.replace(DATA_DIRECTORY, "/srv"),
        ] {
            assert!(!Input::read(text.as_bytes()).err().unwrap().contains("hidden"));
        }
        assert!(Input::read(whole.as_bytes().chain(io::repeat(b'\n'))).is_err());
    }

    #[test]
    fn only_the_unused_packaged_configuration_is_replaced() {
        let [config, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (config, data) = (config.path(), data.path());
        let [node, other] = [(); 2].map(|()| service(&bundle(), None));
        let refusal = |service: &Service| service.missing(config, data).unwrap_err().what;
        let packaged = include_str!("../../../../node/deploy/peer.toml");

        write(config, "peer.toml", &format!("{packaged}slots = 2"), None).unwrap();
        assert!(refusal(&node).contains("peer.toml exists"));

        write(config, "peer.toml", packaged, None).unwrap();
        std::fs::create_dir(data.join("lost+found")).unwrap();
        let missing = node.missing(config, data).unwrap();
        std::fs::create_dir(data.join("raft")).unwrap();
        assert!(refusal(&node).contains("earlier node"));

        for (name, text) in missing {
            write(config, name, text, None).unwrap();
        }
        assert!(node.missing(config, data).unwrap().is_empty());
        assert!(refusal(&other).contains("other contents"));
    }
}
