//! Stands in for a kubelet: runs a pod's command with its environment, volumes and address, and
//! requests its probes. Paths below a mount point are rewritten to a directory of the test.

use std::ffi::OsStr;
use std::fs;
use std::process::Command;

use super::control_plane::ControlPlane;
use super::try_run;
use crate::support::network::Network;
use crate::support::{Setup, today};
use atelier_testing::polling::until;
use serde_json::Value;

/// A network namespace of the test, and its number.
pub(super) type Machine<'a> = (&'a Network, u64);

/// Stands in for the cluster's DNS. Each name resolves to the machine with that number.
pub(super) fn publish_names(plane: &ControlPlane, names: impl Iterator<Item = (u64, String)>) {
    let lines = names.map(|(id, name)| format!("{} {name}\n", Network::host(id)));
    let hosts = lines.collect::<Vec<_>>().concat();
    fs::write(plane.file("hosts"), format!("127.0.0.1 localhost\n{hosts}")).unwrap();
}

pub(super) fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is not a list"))
}

/// Starts a pod's container, as the process with the pod's name.
pub(super) fn start(plane: &mut ControlPlane, pod: &Value, machine: Machine<'_>) {
    let mut command = container_command(plane, pod, machine);
    plane.spawn(name_of(pod), &mut command);
}

/// Waits until all probes of a pod on the machine `id` succeed.
pub(super) async fn await_ready(plane: &ControlPlane, pod: &Value, id: u64) {
    let container = &pod["spec"]["containers"][0];
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let request = &container[probe]["httpGet"];
        let scheme = text(&request["scheme"]).to_lowercase();
        let port = &named(&container["ports"], &request["port"])["containerPort"];
        let url = format!("{scheme}://{}:{port}{}", Network::host(id), text(&request["path"]));
        // Like a kubelet, it does not verify the certificate.
        let arguments = ["-qfksS", "--noproxy", "*", "--max-time", "5", &url];
        until("the probe passes", async || {
            let response = try_run(Command::new("curl").args(arguments));
            response.map_err(|error| format!("{probe}: {error}\n{}", plane.log(name_of(pod))))
        })
        .await;
    }
}

pub(super) fn container_command(
    plane: &ControlPlane,
    pod: &Value,
    machine: Machine<'_>,
) -> Command {
    let container = &pod["spec"]["containers"][0];
    let mounts = list(&container["volumeMounts"]).iter();
    let mounts: Vec<(&str, String)> = mounts
        .map(|it| (text(&it["mountPath"]), prepare_volume(plane, pod, &it["name"])))
        .collect();
    let words = list(&container["command"]);
    assert_eq!(words[0], "atelierd");
    let mut command = command_on(plane, machine, today());
    let relocated = |value: &str| match mounts.iter().find(|(path, _)| value.starts_with(*path)) {
        Some((path, directory)) => value.replacen(*path, directory, 1),
        None => value.to_owned(),
    };
    command.args(words[1..].iter().map(text).map(relocated));
    for variable in list(&container["env"]) {
        let Some(value) = value_of(plane, pod, variable) else { continue };
        command.env(text(&variable["name"]), relocated(&value));
    }
    command
}

/// A command that runs on a machine, and resolves the published names.
pub(super) fn command_on(
    plane: &ControlPlane,
    (network, id): Machine<'_>,
    program: impl AsRef<OsStr>,
) -> Command {
    let mut command = network.command(id, "sh");
    command.args(["-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""]);
    command.arg(plane.file("hosts")).arg(program);
    command
}

/// Returns the directory that stands in for a volume.
fn prepare_volume(plane: &ControlPlane, pod: &Value, name: &Value) -> String {
    let volume = named(&pod["spec"]["volumes"], name);
    let directory = match volume["persistentVolumeClaim"]["claimName"].as_str() {
        Some("atelier-model") => return Setup::default().model.display().to_string(),
        Some(claim) => plane.file(claim),
        None => plane.file(&format!("{}-{}", name_of(pod), text(name))),
    };
    fs::create_dir_all(&directory).unwrap();
    let Some(secret) = volume["secret"]["secretName"].as_str() else { return directory };
    let mut files = plane.secret(secret);
    if let Some(items) = volume["secret"]["items"].as_array() {
        let file = |it: &Value| (text(&it["path"]).to_owned(), files[text(&it["key"])].clone());
        files = items.iter().map(file).collect();
    }
    for (path, content) in files {
        fs::write(format!("{directory}/{path}"), content).unwrap();
    }
    directory
}

/// Returns `None` for an optional key that its Secret lacks.
fn value_of(plane: &ControlPlane, pod: &Value, variable: &Value) -> Option<String> {
    if let Some(value) = variable["value"].as_str() {
        return Some(value.replace("$(POD_NAME)", name_of(pod)));
    }
    if variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name" {
        return Some(name_of(pod).to_owned());
    }
    let reference = &variable["valueFrom"]["secretKeyRef"];
    let value = plane.secret(text(&reference["name"])).remove(text(&reference["key"]));
    assert!(value.is_some() || reference["optional"] == true, "no value for {variable}");
    value
}

fn named<'a>(entries: &'a Value, name: &Value) -> &'a Value {
    let found = list(entries).iter().find(|entry| entry["name"] == *name);
    found.unwrap_or_else(|| panic!("no {name} in {entries}"))
}
