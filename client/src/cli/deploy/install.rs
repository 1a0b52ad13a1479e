//! `atelier deploy install`: installs a node's bundle or a worker token, and starts its service.

use std::io::{self, ErrorKind, IsTerminal, Read};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use atelier_proto::worker_token::{TokenError, WorkerToken};

use super::args::InstallArgs;
use super::bundle::{Bundle, CONFIG_DIRECTORY, DATA_DIRECTORY};
use super::ca::CA_CERTIFICATE;
use super::host::{self, NODE_USER, has_data, write};
use super::manager::{Managed, NODE, Program, SHARED_WORKER, WORKER};
use super::mounts::missing_mount;
use super::node_config::NodeConfig;
use super::{admission, worker_user};
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// Longer input is refused. A bundle that lists 64 voters has less than half of this.
const INPUT_BYTES_MAX: usize = 64 * 1024;
const CONFIG: &str = "peer.toml";
const TOKEN: &str = "worker.token";
const ENVIRONMENT: &str = "environment";
const WORKER_ENVIRONMENT: &str = "worker.environment";
/// The settings in the Debian package's `peer.toml`, which any bundle replaces.
const PACKAGED_CONFIG: &str =
    "node = 1\ndata = '/var/lib/atelier'\nengine.model = '/usr/share/atelier/toy/model'";

/// A service and its files.
struct Service {
    program: &'static Program,
    /// Names and contents. The file that the service names is last, so it never lacks the others.
    files: Vec<(&'static str, String)>,
    /// With the configuration that is installed. `None` for a worker.
    bundle: Option<Bundle>,
    /// Whether the files and the data that are there belong to the same node or cluster.
    is_renewal: bool,
    /// Whether the node needs a new id, and so cannot use even its own earlier data.
    rejoins: bool,
}

enum Input {
    Node(Bundle),
    Worker(WorkerToken),
}

pub(super) async fn run(context: &Context, args: &InstallArgs) -> Result<Exit, Failure> {
    let (input, directory) = (Input::from_stdin().await?, Path::new(CONFIG_DIRECTORY));
    let mut service = Service::new(input, args, directory)?;
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new(Exit::Failed, "only root can install a service").hint("use sudo"));
    }
    if let Some(point) = service.bundle.as_ref().and_then(|_| missing_mount(&service.data())) {
        let text = format!("the data directory is below {}, which is not mounted", point.display());
        return Err(Failure::new(Exit::Conflict, text)
            .hint("mount it; if its disk is gone for good, remove its line from /etc/fstab, or its mount unit"));
    }

    let is_shared = worker_user::is_shared();
    if is_shared && service.bundle.is_none() && !args.no_start {
        service.program = &SHARED_WORKER;
    }

    let missing = service.missing(directory, &service.data())?;
    let find = || Managed::find(service.program, args.supervisor.as_deref());
    let managed = (!args.no_start).then(find).transpose()?;

    let group = host::service_group(service.program.user)?;
    if is_shared {
        note(
            "warning: this machine's worker still has the user atelier, which can read a node's \
             secrets; see \"Upgrade a worker of release 0.4\" in docs/reference/services.md",
        );
    } else if let Some(worker) = managed.as_ref().filter(|_| service.bundle.is_none()) {
        worker.separate_worker()?;
    }

    let is_current = service.bundle.as_ref().is_some_and(|it| it.settings().is_current());
    if let Some(managed) = managed.as_ref().filter(|_| is_current || !missing.is_empty()) {
        managed.stop()?;
    }
    service.write_files(directory, &missing, group)?;
    if *service.program != SHARED_WORKER {
        service.prepare_environment(directory, group)?;
    }
    if service.bundle.is_none() && managed.as_ref().is_some_and(Managed::is_supervisor) {
        // There, the worker itself reads it.
        host::share(&directory.join(TOKEN), group).context("cannot share the token")?;
    }
    if let Some(bundle) = &service.bundle {
        prepare_data(bundle, args.fresh)?;
    }

    let Some(managed) = managed else { return Ok(Exit::Ok) };
    managed.start()?;
    let Some(bundle) = &service.bundle else { return admission::of_worker(&managed).await };
    let must_join = service.rejoins || (is_current && !args.renew);
    admission::of_node(context, &managed, bundle, must_join).await
}

/// Where a node records its fellow members, so that it notices an empty data directory.
const MEMBERS_DIRECTORY: &str = "/var/lib/atelier-members";

fn prepare_data(bundle: &Bundle, is_fresh: bool) -> anyhow::Result<()> {
    let config = bundle.settings();
    let data = config.text("data");
    if is_fresh && host::is_of_a_node(Path::new(data)) {
        let folder =
            host::set_aside(Path::new(data)).with_context(|| format!("cannot empty {data}"))?;
        note(&format!(
            "moved the node's data to {}; delete it once `atelier doctor` misses no copies",
            folder.display()
        ));
    }
    host::create_directory(MEMBERS_DIRECTORY, NODE_USER)?;
    if !has_data(Path::new(data))? {
        // A restore needs it before the service would create it.
        host::create_directory(data, NODE_USER)?;
        note(&config.first_start());
    }
    bundle.replaces.map_or(Ok(()), |member| host::note_replacement(Path::new(data), member))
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
                "`atelier cluster init --secure --bundles`, `atelier deploy bundle` and `atelier worker \
                 token` create them";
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
    fn new(input: Input, args: &InstallArgs, directory: &Path) -> Result<Service, Failure> {
        match input {
            Input::Node(bundle) => Service::of_node(bundle, args, directory),
            Input::Worker(_) if args.join.is_some() || args.fresh || args.data.is_some() => {
                let what = "--join, --fresh and --data need a bundle, but got a worker token";
                Err(Failure::new(Exit::Usage, what)
                    .hint("leave them out; the token names its nodes")
                    .hint(
                        "a worker's directory is ATELIER_DATA in /etc/atelier/worker.environment",
                    ))
            }
            Input::Worker(token) => {
                let installed = atelier_files::text::read(&directory.join(TOKEN)).ok();
                let installed = installed.and_then(|text| text.parse().ok());
                let is_renewal =
                    args.renew || installed.is_some_and(|it| is_same_cluster(&it, &token));
                let files = vec![(TOKEN, format!("{}\n", token.encode()))];
                Ok(Service { program: &WORKER, files, bundle: None, is_renewal, rejoins: false })
            }
        }
    }

    fn of_node(
        mut bundle: Bundle,
        args: &InstallArgs,
        directory: &Path,
    ) -> Result<Service, Failure> {
        let mut config = bundle.settings();
        if args.fresh && !config.is_current() {
            return Err(Failure::new(
                Exit::Usage,
                "--fresh needs a current bundle; nothing was changed",
            )
            .hint("write one with `atelier deploy bundle URL`"));
        }
        if args.fresh && bundle.lacks_quorum {
            let what = "the other voters have no quorum, so an empty node cannot join; nothing was changed";
            return Err(Failure::new(Exit::Conflict, what)
                .hint("start them, or run `atelier cluster recover` on a survivor; then write the bundle again"));
        }
        if let Some(through) = &args.join {
            config.join(through, args.promote);
        }

        let is_renewal = args.renew || config.is_current();
        let mut files = Vec::new();
        let installed = atelier_files::text::read(&directory.join(CONFIG)).ok();
        match installed.filter(|text| is_renewal && !is_packaged(text)) {
            Some(text) => {
                let installed = check_same_node(&text, &bundle, args)?;
                let mut updated = installed.clone();
                updated.update_from(&config);
                if updated == installed {
                    bundle.config = text;
                } else {
                    bundle.config = updated.to_string();
                    // Rewriting it drops the comments.
                    files.push(("peer.toml.previous", text));
                }
            }
            None => {
                args.data.iter().for_each(|data| config.set("data", data.as_str()));
                if config != bundle.settings() {
                    bundle.config = config.to_string();
                }
            }
        }

        files.extend([
            (CA_CERTIFICATE, bundle.ca.clone()),
            ("peer.pem", bundle.certificate.clone()),
            ("peer.key", bundle.key.clone()),
            (CONFIG, bundle.config.clone()),
        ]);
        Ok(Service {
            program: &NODE,
            files,
            bundle: Some(bundle),
            is_renewal,
            rejoins: args.join.is_some(),
        })
    }

    fn data(&self) -> PathBuf {
        self.bundle.as_ref().map_or(DATA_DIRECTORY.into(), |it| it.settings().text("data").into())
    }

    /// Returns the files that are yet to be written. Fails if other files or data are in the way.
    fn missing(&self, directory: &Path, data: &Path) -> Result<Vec<(&str, &str)>, Failure> {
        let conflict = |path: &Path, what: &str| {
            let renewal = match self.bundle {
                Some(_) => {
                    "to renew, move or replace this node, install the output of `atelier deploy bundle`"
                }
                None => "if the cluster has a new CA, add --renew",
            };
            Failure::new(Exit::Conflict, format!("{} {what}; nothing was changed", path.display()))
                .hint(renewal)
                .hint(format!(
                    "if it is no longer needed, stop {} and move it away",
                    self.program.name
                ))
        };
        let unreadable = |path: &Path, error: io::Error| {
            Failure::new(Exit::Failed, format!("cannot read {}: {error}", path.display()))
        };

        let mut missing = Vec::new();
        for (name, text) in &self.files {
            let path = directory.join(name);
            match atelier_files::text::read(&path) {
                Ok(found) if found == *text => continue,
                Ok(found) if self.is_renewal || is_packaged(&found) => {}
                Ok(_) => return Err(conflict(&path, "exists with other contents")),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(unreadable(&path, error)),
            }
            // Purging the package deletes only `peer.toml`. The key shows whose data is left.
            let is_its_place = data == Path::new(DATA_DIRECTORY) || host::is_of_a_node(data);
            let owns_data =
                (missing.is_empty() || (self.is_renewal && is_its_place)) && !self.rejoins;
            if *name == CONFIG
                && !owns_data
                && has_data(data).map_err(|error| unreadable(data, error))?
            {
                return Err(conflict(data, "holds other files, or the data of an earlier node"));
            }
            missing.push((*name, text.as_str()));
        }
        Ok(missing)
    }

    fn write_files(
        &self,
        directory: &Path,
        files: &[(&str, &str)],
        group: u32,
    ) -> anyhow::Result<()> {
        host::allow_gpus(self.program.user)?;
        for (name, text) in files {
            // systemd reads a worker's token as root.
            write(directory, name, text, self.bundle.is_some().then_some(group))
                .with_context(|| format!("cannot write {CONFIG_DIRECTORY}/{name}"))?;
            note(&format!("wrote {CONFIG_DIRECTORY}/{name}"));
        }
        if files.is_empty() {
            note("the files are already installed");
        }
        Ok(())
    }

    /// Lets each service read only its own environment file. Under Supervisor, it does that itself.
    fn prepare_environment(&self, directory: &Path, group: u32) -> anyhow::Result<()> {
        let (of_node, of_worker) =
            (directory.join(ENVIRONMENT), directory.join(WORKER_ENVIRONMENT));
        if host::exposes_secret(&of_node) {
            let path = of_node.display();
            note(&format!("warning: until now, every user could read the secrets in {path}"));
        }

        if of_node.exists() {
            host::share(&of_node, host::service_group(NODE_USER)?)?;
        } else if self.bundle.is_some() {
            // The operator's secrets then go into a file that has the right mode.
            write(directory, ENVIRONMENT, "", Some(group))?;
        }
        if self.bundle.is_some() {
            return Ok(());
        }

        let variables = atelier_files::text::read(&of_node).unwrap_or_default();
        let variables = worker_user::variables_of(&variables);
        if !of_worker.exists() && !variables.is_empty() {
            write(directory, WORKER_ENVIRONMENT, &variables, Some(group))?;
            note(&format!(
                "wrote {} with some variables of {}, which a worker does not read; add any others \
                 that it needs",
                of_worker.display(),
                of_node.display()
            ));
        }
        Ok(host::share(&of_worker, group)?)
    }
}

fn is_packaged(config: &str) -> bool {
    NodeConfig::parse(config) == NodeConfig::parse(PACKAGED_CONFIG)
}

fn is_same_cluster(one: &WorkerToken, other: &WorkerToken) -> bool {
    match one.tls {
        true => one.ca_sha256.iter().any(|ca| other.ca_sha256.contains(ca)),
        false => one.addresses.iter().any(|address| other.addresses.contains(address)),
    }
}

/// Parses the installed configuration, and fails unless the bundle is for that node.
fn check_same_node(
    installed: &str,
    bundle: &Bundle,
    args: &InstallArgs,
) -> Result<NodeConfig, Failure> {
    let conflict = |what: String| {
        Failure::new(
            Exit::Conflict,
            format!("{CONFIG_DIRECTORY}/{CONFIG} {what}; nothing was changed"),
        )
    };
    let installed =
        NodeConfig::parse(installed).ok_or_else(|| conflict("is not valid TOML".to_owned()))?;
    let (new, address, cluster) =
        (bundle.settings(), installed.address(), installed.text("cluster"));

    let is_same_address = address == new.address() || bundle.moves_from.as_deref() == Some(address);
    // A node without data is no member's, whatever it was.
    let is_empty = has_data(Path::new(installed.text("data"))).is_ok_and(|has| !has);
    if cluster != new.text("cluster") || !(is_same_address || (is_empty && new.is_current())) {
        return Err(conflict(format!("is for another node, {address} of cluster {cluster}"))
            .hint("if that node has moved, write its bundle with `atelier deploy bundle URL --member ID`")
            .hint("if the file is no longer needed, move it away"));
    }

    let data = installed.text("data");
    if !data.starts_with('/') || args.data.as_ref().is_some_and(|wanted| wanted != data) {
        return Err(conflict(format!("has the data directory {data:?}")).hint(
            "stop the node, move its data, and set `data` in that file to the absolute path",
        ));
    }
    Ok(installed)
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
        Bundle { config, certificate, key, ca: root.text, ..Bundle::default() }.encode()
    }

    fn service(bundle: &str, join: Option<&str>) -> Service {
        let args = InstallArgs { join: join.map(str::to_owned), ..InstallArgs::default() };
        let nowhere = tempfile::tempdir().unwrap();
        Service::new(Input::read(bundle.as_bytes()).unwrap(), &args, nowhere.path()).unwrap()
    }

    #[test]
    fn a_secret_that_every_user_can_read_is_noticed() {
        use std::os::unix::fs::PermissionsExt;

        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, mode, is_exposed) in [
            ("ATELIER_LOG=warn\nAWS_SECRET_ACCESS_KEY=hidden\n", 0o644, true),
            ("HF_TOKEN=hidden", 0o604, true),
            ("HF_TOKEN=hidden", 0o640, false),
            ("ATELIER_DATA=/mnt/_KEY", 0o644, false),
        ] {
            std::fs::write(&file, text).unwrap();
            file.as_file().set_permissions(PermissionsExt::from_mode(mode)).unwrap();
            assert_eq!(host::exposes_secret(file.path()), is_exposed, "{text} {mode:o}");
        }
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
    fn a_current_bundle_replaces_only_the_files_of_its_own_node() {
        let [config, data] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let settings = |cluster: &str, host: &str| {
            format!(
                "cluster = '{cluster}'\ndata = {:?}\nlisten.advertise = '{host}'\n",
                data.path()
            )
        };
        write(config.path(), CONFIG, &(settings("studio", "a") + "log = 'debug'"), None).unwrap();
        for name in ["log", "state"] {
            std::fs::create_dir(data.path().join(name)).unwrap();
        }
        let fresh = InstallArgs { fresh: true, ..InstallArgs::default() };
        let install = |cluster, host, moves_from: Option<&str>| {
            let (config_text, moves_from) =
                (settings(cluster, host) + "rejoin = true", moves_from.map(str::to_owned));
            let bundle =
                Bundle { config: config_text, moves_from, ..Bundle::decode(&bundle()).unwrap() };
            let service = Service::new(Input::Node(bundle), &fresh, config.path())?;
            service.missing(config.path(), data.path()).map(|files| files[4].1.to_owned())
        };

        for renewed in [install("studio", "a", None), install("studio", "b", Some("a"))] {
            assert!(renewed.is_ok_and(|it| it.contains("rejoin = true") && it.contains("debug")));
        }
        for refused in [install("studio", "b", None), install("other", "a", None)] {
            assert!(refused.unwrap_err().what.contains("another node"));
        }
    }

    #[test]
    fn only_a_nodes_own_files_are_set_aside() {
        let data = tempfile::tempdir().unwrap();
        for name in ["log", "state", "photos"] {
            std::fs::create_dir(data.path().join(name)).unwrap();
        }

        let folder = host::set_aside(data.path()).unwrap();
        assert!(host::is_of_a_node(&folder) && !host::is_of_a_node(data.path()));
        assert!(data.path().join("photos").exists());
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
            &whole.replace(DATA_DIRECTORY, "relative"),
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
