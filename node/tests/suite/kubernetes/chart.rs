//! The Helm chart, installed as `docs/guides/kubernetes.md` describes. The test stands in for
//! KEDA's operator.

use std::fs;
use std::process::Command;

use super::control_plane::ControlPlane;
use super::helm::{OPTIONS, helm};
use super::kubelet::{self, Machine, list, name_of, text};
use super::{admin_client, in_namespace, init, run, try_run};
use crate::support::network::Network;
use crate::support::{command_line, picture};
use atelier_client::Client;
use atelier_testing::polling::until;
use serde_json::{Value, json};

const VOTERS: &str = "app.kubernetes.io/component=voter";
const WORKERS: &str = "app.kubernetes.io/component=worker";
/// The GJSON path of a field, unless the signal is stale.
const UNLESS_STALE: &str = "[@this].#(stale==~false).";
const BACKUPS: &str = "workers.replicas=0,\
    voters.extraVolumes[0].name=backups,voters.extraVolumeMounts[0].name=backups,\
    voters.extraVolumes[0].persistentVolumeClaim.claimName=backups,\
    voters.extraVolumeMounts[0].mountPath=/backups,\
    voters.env[0].name=ATELIER_BACKUP_DIRECTORY,voters.env[0].value=/backups";
const SERVICE_NAMES: [&str; 2] = ["atelier", "atelier.default.svc"];

#[test]
fn workers_scale_to_zero_and_back() {
    in_namespace("chart::workers_scale_to_zero_and_back", &["helm"], async {
        let network = Network::new(5);
        let mut plane = ControlPlane::start(&network).await;
        let studio = create_secrets(&plane);
        deploy(&plane, "workers.gpus=0,model.claim=atelier-model");
        start_voters(&mut plane, &network).await;
        let client = admin_client(&studio);

        // The first worker brings the model.
        let first = start_worker(&mut plane, (&network, 4)).await;
        let accepted = client.submit_request(&picture("a red circle", 1, 2)).await.unwrap();
        let first_job = client.follow(accepted.job, |_, _| ()).await.unwrap();
        assert_eq!(client.members().await.unwrap().len(), 4);

        deploy(&plane, "workers.gpus=0,model.claim=atelier-model,workers.replicas=3");
        plane.pods(WORKERS, 3).await;
        assert_service_selects_only_voters(&plane).await;
        deploy(&plane, "workers.gpus=0,workers.replicas=0");
        plane.pods(WORKERS, 0).await;
        assert!(plane.terminate(&first).await.success(), "{}", plane.log(&first));
        await_members(&client, 3).await;
        assert_eq!(client.fetch(&first_job).await.unwrap().len(), 1);

        // An upgrade keeps the number of workers that KEDA chose.
        prepare_keda(&plane, (&network, 5), &studio);
        deploy(&plane, "workers.gpus=0,keda.enabled=true");
        let token = run_cli(&plane, (&network, 5), "worker token rented");
        plane.create_secret("rented", &[format!("--from-literal=token={}", token.trim())]);
        plane.kubectl(&["scale", "deployment/atelier-worker", "--replicas=0"]);
        deploy(&plane, "workers.gpus=0,keda.enabled=true,secrets.workerToken=rented");
        assert_eq!(plane.get("deployment/atelier-worker")["spec"]["replicas"], 0);
        plane.pods(WORKERS, 0).await;
        assert_eq!(read_trigger(&plane, (&network, 5)), 0);

        // The next worker has only a worker token, and fetches the model from the voters.
        let accepted = client.submit_request(&picture("a blue square", 2, 2)).await.unwrap();
        until("the trigger asks for a slot", async || match read_trigger(&plane, (&network, 5)) {
            0 => Err("a job waits, but no slot is needed".to_owned()),
            _ => Ok(()),
        })
        .await;
        plane.kubectl(&["scale", "deployment/atelier-worker", "--replicas=1"]);
        let second = start_worker(&mut plane, (&network, 5)).await;
        assert!(!plane.get(&format!("pod/{second}"))["spec"].to_string().contains("atelier-token"));
        let job = client.follow(accepted.job, |_, _| ()).await.unwrap();
        assert_eq!(job.artifacts.len(), 1, "{job:?}");
        assert_eq!(job.model, first_job.model);
    });
}

#[test]
fn options_reach_the_pods_and_the_ca_key_is_rejected() {
    in_namespace("chart::options_reach_the_pods_and_the_ca_key_is_rejected", &["helm"], async {
        let network = Network::new(1);
        let plane = ControlPlane::start(&network).await;
        let studio = create_secrets(&plane);
        plane.create_secret("all", &[format!("--from-file={studio}")]);
        for (values, expected) in
            [("secrets.voters=all", "contains ca.key"), ("voters.replicas=5", "lacks peer-4.toml")]
        {
            let result = try_run(&mut helm(plane.file("config"), "install atelier", values));
            assert!(result.as_ref().is_err_and(|error| error.contains(expected)), "{result:?}");
        }

        let credentials = "[default]\naws_access_key_id = a\naws_secret_access_key = b\n";
        fs::write(plane.file("credentials"), credentials).unwrap();
        plane.create_secret("bucket", &[format!("--from-file={}", plane.file("credentials"))]);
        let patch = json!({ "stringData": { "cluster_token_secondary": "0123456789abcdef" } });
        plane.kubectl(&["patch", "secret", "atelier-token", "--patch", &patch.to_string()]);
        deploy(&plane, OPTIONS);

        publish_names(&plane);
        let config_of = |pod: &Value| {
            run(kubelet::container_command(&plane, pod, (&network, 1)).arg("--print-config"))
        };
        let pod = plane.pods(VOTERS, 3).await.remove(0);
        let spread = &pod["spec"]["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"];
        assert_eq!(spread["app.kubernetes.io/component"], "voter");
        assert_eq!(pod["spec"]["securityContext"]["runAsUser"], Value::Null);
        let voter = config_of(&pod);
        assert!(voter.contains("http = \"0.0.0.0:7860\"") && voter.contains("age1ql3z"), "{voter}");
        assert!(voter.contains("url = \"s3://bucket/studio\""), "{voter}");
        let worker = plane.pods(WORKERS, 1).await.remove(0);
        assert_eq!(worker["metadata"]["labels"]["team"], "art");
        assert_eq!(list(&worker["spec"]["containers"][0]["ports"]).len(), 1);
        assert!(config_of(&worker).contains("region = \"north\""));
        assert_eq!(worker["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"], "2");
        for secret in ["atelier-voters", "bucket"] {
            assert!(!worker["spec"].to_string().contains(secret), "a worker gets {secret}");
        }
    });
}

#[test]
fn a_backup_is_restored_into_new_volumes() {
    in_namespace("chart::a_backup_is_restored_into_new_volumes", &["helm"], async {
        let network = Network::new(3);
        let mut plane = ControlPlane::start(&network).await;
        create_secrets(&plane);
        deploy(&plane, BACKUPS);
        start_voters(&mut plane, &network).await;
        run_cli(&plane, (&network, 1), "key create before-the-loss --role view");
        run_cli(&plane, (&network, 1), "cluster backup");
        for id in 1..=3 {
            plane.terminate(&format!("atelier-voter-{id}")).await;
            fs::remove_dir_all(plane.file(&format!("data-atelier-voter-{id}"))).unwrap();
        }

        let restore = format!("{BACKUPS},restore.from=/backups/studio-node-1");
        let refusal =
            || try_run(&mut helm(plane.file("config"), "upgrade --install atelier", &restore));
        assert!(refusal().unwrap_err().contains("helm uninstall"));
        plane.kubectl(&["delete", "statefulset/atelier-voter", "--cascade=foreground"]);
        assert!(refusal().unwrap_err().contains("delete the claim data-atelier-voter-2"));
        plane.kubectl(&["delete", "pvc", "--selector", VOTERS]);
        deploy(&plane, &restore);
        let job = plane.pods("app.kubernetes.io/component=restore", 1).await.remove(0);
        run(&mut kubelet::container_command(&plane, &job, (&network, 2)));

        deploy(&plane, &format!("{BACKUPS},voters.rejoin=true"));
        start_voters(&mut plane, &network).await;
        assert!(run_cli(&plane, (&network, 1), "key list").contains("before-the-loss"));
        let members = run_cli(&plane, (&network, 1), "member list --format name");
        assert_eq!(members.lines().count(), 3, "{members}");
    });
}

fn run_cli(plane: &ControlPlane, machine: Machine<'_>, words: &str) -> String {
    let mut command = kubelet::command_on(plane, machine, command_line());
    command.current_dir(plane.file("studio")).args(["--endpoints", "https://atelier:7861"]);
    run(command.args(["--ca", "ca.pem", "--api-key-file", "admin.key"]).args(words.split(' ')))
}

fn voter_hosts() -> [String; 3] {
    [1, 2, 3].map(|id| format!("atelier-voter-{id}.atelier-voters"))
}

fn publish_names(plane: &ControlPlane) {
    let service = SERVICE_NAMES.map(|name| (1, name.to_owned()));
    kubelet::publish_names(plane, (1..).zip(voter_hosts()).chain(service));
}

/// Returns the directory with the cluster's files.
fn create_secrets(plane: &ControlPlane) -> String {
    let studio = plane.file("studio");
    init(&studio, &voter_hosts(), SERVICE_NAMES.map(|name| ["--alt-name", name]).as_flattened());
    let mut files = vec![format!("--from-file={studio}/ca.pem")];
    for id in 1..=3 {
        files.extend(
            ["toml", "pem", "key"].map(|it| format!("--from-file={studio}/peer-{id}.{it}")),
        );
    }
    plane.create_secret("atelier-voters", &files);
    let config = fs::read_to_string(format!("{studio}/peer-1.toml")).unwrap();
    let token = config.lines().find_map(|line| line.strip_prefix("cluster_token = ")).unwrap();
    let token = format!("--from-literal=cluster_token={}", token.trim_matches('"'));
    plane.create_secret("atelier-token", &[token]);
    studio
}

fn deploy(plane: &ControlPlane, values: &str) {
    run(&mut helm(plane.file("config"), "upgrade --install --reset-values atelier", values));
}

async fn start_voters(plane: &mut ControlPlane, network: &Network) {
    let pods = plane.pods(VOTERS, 3).await;
    publish_names(plane);
    for ((id, pod), host) in (1..).zip(&pods).zip(voter_hosts()) {
        assert_eq!(format!("{}.{}", name_of(pod), text(&pod["spec"]["subdomain"])), host);
        kubelet::start(plane, pod, (network, id));
    }
    // Workers join through the Service, so the voters must become ready without any.
    for (id, pod) in (1..).zip(&pods) {
        kubelet::await_ready(plane, pod, id).await;
    }
}

/// Starts the only worker, and returns its name when it is ready.
async fn start_worker(plane: &mut ControlPlane, machine: Machine<'_>) -> String {
    let pod = plane.pods(WORKERS, 1).await.remove(0);
    kubelet::start(plane, &pod, machine);
    kubelet::await_ready(plane, &pod, machine.1).await;
    name_of(&pod).to_owned()
}

async fn assert_service_selects_only_voters(plane: &ControlPlane) {
    let service = plane.get("service/atelier");
    let labels = service["spec"]["selector"].as_object().unwrap().iter();
    let labels: Vec<_> = labels.map(|(key, value)| format!("{key}={}", text(value))).collect();
    let pods = plane.pods(&labels.join(","), 3).await;
    assert!(pods.iter().all(|pod| name_of(pod).starts_with("atelier-voter-")));
}

async fn await_members(client: &Client, count: usize) {
    until("the members are complete", async || match client.members().await {
        Ok(members) if members.len() == count => Ok(()),
        other => Err(format!("expected {count} members, got {other:?}")),
    })
    .await;
}

/// Creates KEDA's Secret, and its two kinds of object, without their schemas.
fn prepare_keda(plane: &ControlPlane, machine: Machine<'_>, studio: &str) {
    let token = run_cli(plane, machine, "key create keda --role view");
    let arguments = ["deploy", "certificate", "keda", "keda", "--directory", studio];
    run(Command::new(command_line()).args(arguments));
    let files = ["ca.pem", "keda.pem", "keda.key"].map(|it| format!("--from-file={studio}/{it}"));
    let mut sources = files.to_vec();
    sources.push(format!("--from-literal=token={}", token.trim()));
    plane.create_secret("atelier-keda", &sources);

    let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let file = plane.file("definition.json");
    for kind in ["ScaledObject", "TriggerAuthentication"] {
        let plural = format!("{}s", kind.to_lowercase());
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.keda.sh") },
            "spec": {
                "group": "keda.sh",
                "scope": "Namespaced",
                "names": { "kind": kind, "plural": plural },
                "versions": [{
                    "name": "v1alpha1",
                    "served": true,
                    "storage": true,
                    "schema": { "openAPIV3Schema": schema },
                }],
            },
        });
        fs::write(&file, definition.to_string()).unwrap();
        plane.kubectl(&["create", "--filename", &file]);
        plane.kubectl(&[
            "wait",
            "--for=condition=Established",
            "--timeout=2m",
            "--filename",
            &file,
        ]);
    }
}

/// Reads the scaling signal with the URL, key and CA that the chart gives to KEDA.
fn read_trigger(plane: &ControlPlane, machine: Machine<'_>) -> u64 {
    let scaled = plane.get("scaledobjects.keda.sh/atelier-worker");
    assert_eq!(scaled["spec"]["scaleTargetRef"]["name"], "atelier-worker");
    let trigger = &scaled["spec"]["triggers"][0];
    let name = text(&trigger["authenticationRef"]["name"]);
    let authentication = plane.get(&format!("triggerauthentications.keda.sh/{name}"));
    let parameter = |name: &str| {
        let references = list(&authentication["spec"]["secretTargetRef"]);
        let reference = references.iter().find(|it| it["parameter"] == name).unwrap();
        plane.secret(text(&reference["name"])).remove(text(&reference["key"])).unwrap()
    };
    let mut curl = kubelet::command_on(plane, machine, "curl");
    curl.args(["-qfsS", "--noproxy", "*", "--oauth2-bearer"]).arg(parameter("token"));
    for (flag, name) in [("--cacert", "ca"), ("--cert", "cert"), ("--key", "key")] {
        let file = plane.file(&format!("trigger-{name}"));
        fs::write(&file, parameter(name)).unwrap();
        curl.arg(flag).arg(file);
    }
    let body = run(curl.arg(text(&trigger["metadata"]["url"])));
    let signal: Value = serde_json::from_str(&body).unwrap();
    let field = text(&trigger["metadata"]["valueLocation"]).strip_prefix(UNLESS_STALE).unwrap();
    let value = signal[field].as_u64().filter(|_| signal["stale"] != true);
    value.unwrap_or_else(|| panic!("no value in {body}"))
}
