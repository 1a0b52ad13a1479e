//! The life of a cluster from `atelier cluster init --secure`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use atelier_client::{ApiKey, Client, Options, Tls};
use atelier_proto::credentials::{NODE_CREDENTIAL, node_credential};
use atelier_proto::line::{self, Line};
use atelier_proto::peer::v1::credentials_client::CredentialsClient;
use atelier_proto::peer::v1::files_client::FilesClient;
use atelier_proto::peer::v1::peer_client::PeerClient;
use atelier_proto::peer::v1::raft_client::RaftClient;
use atelier_proto::peer::v1::{DiskRequest, InspectRequest, ListLibraryRequest, LivenessRequest};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};
use tonic::{Code, Request};

use super::access::{self, JOBS, LEVEL, create, succeeds};
use super::clients::{prometheus_scrapes, python_generates};
use crate::support::{Cluster, Setup, command_line, patient, picture, risen};
use atelier_testing::polling::until;

const NAME: &str = "test";
/// The node that joins the first three.
const JOINER: u64 = 4;

#[tokio::test(flavor = "multi_thread")]
async fn a_secure_cluster_is_closed_from_the_start_and_stores_no_secret() {
    let mut secure = Secure::init();
    let (admin, ca) = (secure.admin.clone(), secure.at("ca.pem"));

    // One node of three has no leader, so nothing has been replicated yet.
    secure.cluster.start_one(1);
    assert_eq!(secure.first_status(1, JOBS).await, 401);
    assert_eq!(secure.first_status(1, "/metrics").await, 401);
    secure.cluster.start_these(&[2, 3]);
    risen(&secure.client(1, &admin), LEVEL).await;

    let generate = create(secure.cli(Some(&admin)), "app", "generate");
    let view = create(secure.cli(Some(&admin)), "prometheus", "view");
    python_generates(&secure.cluster, &ca, &generate, &view);
    prometheus_scrapes(&secure.cluster, &ca, &view).await;
    peer_rpcs_need_the_node_credential(&secure).await;

    secure.cluster.start_one(JOINER);
    assert_eq!(secure.first_status(JOINER, JOBS).await, 401);
    let joined = secure.client(JOINER, &generate);
    let (_, generated) = joined.run(&picture("a cat", 1, 2), |_, _| ()).await.unwrap();
    assert!(generated[0].bytes.starts_with(b"\x89PNG"));

    let mut recover = secure.cli(None);
    recover.env_remove("ATELIER_CA");
    recover.args(["auth", "recover", "--config"]).arg(secure.cluster.config(1));
    let recovered: ApiKey = succeeds(&mut recover).parse().unwrap();
    succeeds(secure.cli(Some(&recovered)).args(["key", "revoke", "admin"]));
    let lost = secure.cli(Some(&admin)).args(["key", "list"]).output().unwrap();
    assert!(!lost.status.success(), "the first admin key is revoked");

    no_file_has_a_secret(&secure, &recovered, &[&admin, &generate, &view]).await;
}

async fn peer_rpcs_need_the_node_credential(secure: &Secure) {
    let anonymous = secure.connection(1);
    for line in [anonymous.clone(), secure.admin.authorize(anonymous.clone())] {
        let cluster = || NAME.to_owned();
        let disk = DiskRequest { cluster: cluster(), to: 1, ..Default::default() };
        let library = ListLibraryRequest { cluster: cluster(), refresh: false };
        let liveness = LivenessRequest { cluster: cluster(), without_peers: false };
        for status in [
            RaftClient::new(line.clone()).disk(disk).await.unwrap_err(),
            PeerClient::new(line.clone()).liveness(liveness).await.unwrap_err(),
            FilesClient::new(line.clone()).list_library(library).await.unwrap_err(),
            CredentialsClient::new(line).inspect(InspectRequest {}).await.unwrap_err(),
        ] {
            let code = status.code();
            assert!(matches!(code, Code::Unauthenticated | Code::PermissionDenied), "{status}");
        }
    }
    let mut request = Request::new(InspectRequest {});
    let credential = node_credential(&secure.token).parse().unwrap();
    request.metadata_mut().insert(NODE_CREDENTIAL, credential);
    let reply = CredentialsClient::new(anonymous).inspect(request).await.unwrap();
    assert!(reply.into_inner().same_token);
}

/// Searches the logs, the data directories with their snapshots, the backups and a support bundle.
async fn no_file_has_a_secret(secure: &Secure, admin: &ApiKey, others: &[&ApiKey]) {
    let (cluster, bundle) = (&secure.cluster, secure.at("bundle.tar"));
    succeeds(secure.cli(Some(admin)).args(["cluster", "snapshot"]));
    secure.client(1, admin).back_up().await.unwrap().expect("node 1 has a backup directory");
    // The exit code depends on this machine's disk.
    secure.cli(Some(admin)).args(["doctor", "--bundle"]).arg(&bundle).output().unwrap();

    let keys = others.iter().chain([&admin]);
    let mut secrets: Vec<String> =
        keys.map(|key| key.expose_secret().rsplit('_').next().unwrap().to_owned()).collect();
    secrets.extend([secure.token.clone(), node_credential(&secure.token)]);
    secrets.push("&signature=".to_owned());
    let mut places = vec![bundle, secure.at("backups")];
    for id in cluster.ids() {
        places.extend([cluster.data_of(id), secure.at(&format!("{id}.log"))]);
    }
    for place in places {
        let files = files_in(&place);
        assert!(!files.is_empty(), "{} is missing or empty", place.display());
        for (path, bytes) in files {
            let text = String::from_utf8_lossy(&bytes);
            let found = secrets.iter().find(|secret| text.contains(*secret));
            assert_eq!(found, None, "in {}", path.display());
        }
    }
}

/// Reads a file or a directory tree, without the files that a running node deletes meanwhile.
fn files_in(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files_in(&entry.path())).collect(),
        Err(_) => fs::read(path).map(|bytes| (path.to_owned(), bytes)).into_iter().collect(),
    }
}

/// A cluster whose configuration files come from `cluster init --secure`.
struct Secure {
    cluster: Cluster,
    admin: ApiKey,
    token: String,
}

impl Secure {
    /// Writes the files, and starts nothing.
    fn init() -> Secure {
        let cluster = Cluster::prepare(Setup { peers: JOINER, ..Setup::default() });
        let directory = cluster.config(1).parent().unwrap();
        let mut init = Command::new(command_line());
        init.args(["cluster", "init", NAME, "--secure", "--directory"]).arg(directory);
        init.arg("--tls-directory").arg(directory);
        succeeds(init.args([1, 2, 3].map(|id| cluster.address(id))));
        fs::create_dir(directory.join("backups")).unwrap();
        let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
        let file = |id: u64| read(&format!("peer-{id}.toml")).parse::<toml::Table>().unwrap();
        let token = file(1)["cluster_token"].as_str().unwrap().to_owned();
        let admin = read("admin.key").parse().unwrap();
        for id in [1, 2, 3] {
            configure(&cluster, id, file(id));
        }
        // Without `[auth]`, the new node can learn the policy only from the cluster.
        let mut joiner = file(1);
        joiner.retain(|key, _| !["node", "peers", "auth"].contains(&key));
        joiner.insert("join_through".to_owned(), cluster.address(1).into());
        configure(&cluster, JOINER, joiner);
        Secure { cluster, admin, token }
    }

    fn at(&self, name: &str) -> PathBuf {
        self.cluster.config(1).with_file_name(name)
    }

    fn ca(&self) -> Vec<u8> {
        fs::read(self.at("ca.pem")).unwrap()
    }

    fn cli(&self, key: Option<&ApiKey>) -> Command {
        let mut command = access::cli(&self.cluster, key);
        command.env("ATELIER_CA", self.at("ca.pem"));
        command
    }

    fn client(&self, id: u64, key: &ApiKey) -> Client {
        let tls = Some(Tls { ca: self.ca(), identity: None, domain: None });
        let options = Options { tls, learn_members: false, ..patient() };
        Client::connect_with_key([self.cluster.address(id)], options, key).unwrap()
    }

    /// Returns a gRPC connection without credentials.
    fn connection(&self, id: u64) -> Line {
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(self.ca()));
        let address = self.cluster.address(id).replace("http:", "https:");
        line::over(Endpoint::from_shared(address).unwrap().tls_config(tls).unwrap().connect_lazy())
    }

    /// Returns the status of a node's first response to an anonymous GET, other than 503.
    async fn first_status(&self, id: u64, path: &str) -> u16 {
        let url = format!("https://{}{path}", self.cluster.http(id));
        until("the node responds", || async {
            let mut curl = Command::new("curl");
            curl.args(["--silent", "--output", "/dev/null", "--write-out", "%{http_code}", &url]);
            let output = curl.arg("--cacert").arg(self.at("ca.pem")).output().unwrap();
            let status: u16 = String::from_utf8(output.stdout).unwrap().parse().unwrap();
            Some(status).filter(|status| ![0, 503].contains(status))
        })
        .await
    }
}

/// Adapts a generated file to the test's ports and directories, and gives it to a node.
fn configure(cluster: &Cluster, id: u64, mut file: toml::Table) {
    let text = |path: &Path| path.display().to_string();
    let (http, advertise) = (cluster.http(id), cluster.address(id));
    let grpc = format!("127.0.0.1:{}", cluster.peers[&id].grpc);
    let (data, model) = (text(&cluster.data_of(id)), text(&cluster.setup.model));
    let (backups, enabled) = (text(&cluster.config(id).with_file_name("backups")), id == 1);
    file.extend(toml::toml! {
        data = data
        log = "debug"
        listen = { http = http, grpc = grpc, advertise = advertise }
        engine = { enabled = enabled, model = model, backend = "cpu" }
        backup = { directory = backups }
    });
    fs::write(cluster.config(id), file.to_string()).unwrap();
}
