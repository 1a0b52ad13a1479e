//! `cluster init --secure`: the CA, the nodes' certificates and the first admin key.

use std::path::{Path, PathBuf};

use atelier_client::ApiKey;
use atelier_proto::credentials::{Fingerprint, new_key};

use super::layout::Layout;
use super::random;
use crate::cli::address::Place;
use crate::cli::connection::credential::SavedKey;
use crate::cli::deploy::bundle::{Bundle, CONFIG_DIRECTORY};
use crate::cli::deploy::ca::{CA_CERTIFICATE, CA_KEY, Ca, host};
use crate::cli::deploy::new_files::NewFile;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

const ADMIN_KEY: &str = "admin.key";

/// The arguments of `cluster init` for a closed cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct SecureArgs {
    /// Require TLS and API keys; also writes a CA, a certificate for each node, and admin.key
    #[arg(long)]
    pub(super) secure: bool,
    /// Write one peer-N.bundle for each node, for `atelier deploy install`, and save the administrator's context
    #[arg(long, requires = "secure", conflicts_with = "tls_directory")]
    pub(super) bundles: bool,
    /// Where each node will find its TLS files [default: its working directory]
    #[arg(long, requires = "secure", value_name = "DIR")]
    tls_directory: Option<String>,
    /// A further name in every certificate, such as a virtual IP address or DNS name. Repeatable
    #[arg(long = "alt-name", requires = "secure", value_name = "HOST", value_parser = host)]
    alt_names: Vec<String>,
}

/// The generated credentials of a new cluster.
pub(super) struct Credentials {
    pub(super) files: Vec<NewFile>,
    pub(super) admin_key: SavedKey,
    admin: Fingerprint,
    bundles: bool,
    tls_directory: PathBuf,
}

impl Credentials {
    pub(super) fn generate(args: &SecureArgs, layout: &Layout) -> Result<Credentials, Failure> {
        let (ca, ca_files) = Ca::generate()?;
        let mut files = Vec::from(ca_files);
        for (number, node) in (1..).zip(&layout.nodes) {
            let place = Place::of(&node.address).expect("addresses were checked when parsed");
            let own = host(&place.host).map_err(|expected| {
                let what = format!("a certificate cannot name {}: {expected}", place.host);
                Failure::new(Exit::Usage, what)
            })?;
            let hosts = [&[own][..], &args.alt_names].concat();
            files.extend(ca.issue(&format!("peer-{number}"), &hosts)?);
        }
        let key = new_key(&random()?);
        let admin = Fingerprint::of_key(&key).expect("a new key has the format of a key");
        files.push(NewFile::secret(ADMIN_KEY, format!("{key}\n")));
        let admin_key = SavedKey::from(&key.parse::<ApiKey>().expect("a new key is valid"));
        let default = if args.bundles { CONFIG_DIRECTORY } else { "" };
        let tls_directory = args.tls_directory.as_deref().unwrap_or(default).into();
        Ok(Credentials { files, admin_key, admin, bundles: args.bundles, tls_directory })
    }

    /// Returns a node's bundle, into which its certificate and key move from `files`.
    pub(super) fn bundle(&mut self, number: usize, config: String) -> NewFile {
        let find = |files: &[NewFile], name: &str| {
            files.iter().position(|file| file.name == name).expect("the file was generated")
        };
        let ca = self.files[find(&self.files, CA_CERTIFICATE)].text.clone();
        let [certificate, key] = ["pem", "key"].map(|extension| {
            let position = find(&self.files, &format!("peer-{number}.{extension}"));
            self.files.remove(position).text
        });
        let bundle = Bundle { config, certificate, key, ca, ..Bundle::default() };
        NewFile::secret(&format!("peer-{number}.bundle"), bundle.encode())
    }

    /// Returns the `[tls]` and `[auth]` sections of a node's configuration.
    pub(super) fn sections(&self, number: usize) -> String {
        let stem = if self.bundles { "peer".to_owned() } else { format!("peer-{number}") };
        let path =
            |name: &str| toml::Value::from(self.tls_directory.join(name).display().to_string());
        format!(
            "[tls]\ncertificate = {}\nkey = {}\nca = {}\nclient_certificate_optional = true\n\n\
             [auth]\n# The fingerprint of {ADMIN_KEY}. The cluster is closed from its first request.\n\
             admin_key = \"{}\"\n\n",
            path(&format!("{stem}.pem")),
            path(&format!("{stem}.key")),
            path(CA_CERTIFICATE),
            self.admin,
        )
    }

    /// Prints which files belong on which machine.
    pub(super) fn describe_files(&self, layout: &Layout) {
        let place = match self.tls_directory.as_os_str().is_empty() {
            true => "the directory in which atelierd starts".to_owned(),
            false => self.tls_directory.display().to_string(),
        };
        note(&format!("copy to each machine, into {place}:"));
        for (n, node) in (1..).zip(&layout.nodes) {
            note(&format!(
                "  {}  peer-{n}.toml peer-{n}.pem peer-{n}.key {CA_CERTIFICATE}",
                node.address
            ));
        }
        note(&format!(
            "keep {CA_KEY} and {ADMIN_KEY} secret and off the nodes; clients need {CA_CERTIFICATE} \
             and an API key"
        ));
    }
}

/// Prints the command that installs each bundle.
pub(super) fn describe_bundles(directory: &Path, layout: &Layout) {
    note(&format!("keep {CA_KEY} and {ADMIN_KEY} secret and off the nodes; install each bundle:"));
    for (number, node) in (1..).zip(&layout.nodes) {
        let host = Place::of(&node.address).expect("addresses were checked when parsed").host;
        let file = quoted(&directory.join(format!("peer-{number}.bundle")).display().to_string());
        note(&format!("  ssh root@{host} atelier deploy install <{file}"));
    }
}

/// Prints the first commands for a running cluster.
pub(super) fn describe_commands(directory: &Path, address: &str) {
    let file = |name| quoted(&directory.join(name).display().to_string());
    let endpoint = quoted(&address.replacen("http://", "https://", 1));
    note("then connect, and create a key for each client:");
    note(&format!("  export ATELIER_ENDPOINTS={endpoint} ATELIER_CA={}", file(CA_CERTIFICATE)));
    note(&format!("  export ATELIER_API_KEY=$(cat {})", file(ADMIN_KEY)));
    note("  atelier doctor");
    note("  atelier key create my-app --role generate");
    note("a node added later needs a certificate: atelier deploy certificate NAME HOST");
}

/// Quotes a word for a shell, if it needs that.
fn quoted(word: &str) -> String {
    match word.chars().all(|c| c.is_alphanumeric() || "/-._:".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use clap::Parser;

    use super::*;
    use crate::cli::cluster::args::InitArgs;
    use crate::cli::cluster::init::write;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: InitArgs,
    }

    #[test]
    fn configurations_hold_the_admin_keys_fingerprint_and_secrets_are_private() {
        let directory = tempfile::tempdir().unwrap();
        let line = "init c http://[fd00::7]:7861 --secure --tls-directory /etc/atelier --directory";
        let args = Line::parse_from(line.split(' ').chain(directory.path().to_str())).args;
        let layout = Layout::of(&args).unwrap();
        let mut credentials = Credentials::generate(&args.security, &layout).unwrap();
        write(&args, "t", &layout, Some(&mut credentials)).unwrap();

        let read = |name| std::fs::read_to_string(directory.path().join(name)).unwrap();
        let config: toml::Table = read("peer-1.toml").parse().unwrap();
        let admin = Fingerprint::of_key(read(ADMIN_KEY).trim()).unwrap().to_string();
        assert_eq!(config["auth"]["admin_key"].as_str(), Some(admin.as_str()));
        assert_eq!(config["tls"]["key"].as_str(), Some("/etc/atelier/peer-1.key"));
        assert_eq!(config["tls"]["client_certificate_optional"].as_bool(), Some(true));
        for name in [ADMIN_KEY, CA_KEY, "peer-1.key", "peer-1.toml"] {
            let mode = directory.path().join(name).metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
    }
}
