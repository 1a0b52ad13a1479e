//! `atelier model add`: lists a model's files, uploads them, and waits for a second copy.

use std::path::PathBuf;
use std::process::Stdio;

use atelier_client::{Client, Models, NodeModel};
use serde::Deserialize;
use tokio::process::Command;

use super::args::AddArgs;
use super::poll::{Activity, Poller, lacks_space};
use super::{describe, refused, report, upload};
use crate::cli::connection::context::Context;
use crate::cli::daemon::locate;
use crate::cli::failure::{Exit, Failure};
use crate::cli::member::lookup::permanent;
use crate::cli::output::text::{named, note, size};

/// A version survives the loss of a node once this many nodes store it.
const COPIES: usize = 2;

/// The output of `atelierd files`.
#[derive(Debug, Deserialize)]
struct Listing {
    family: String,
    variant_origin: Option<String>,
    files: Vec<ListedFile>,
}

#[derive(Debug, Deserialize)]
struct ListedFile {
    path: String,
    source: PathBuf,
}

pub(super) async fn run(context: &Context, args: AddArgs) -> Result<Exit, Failure> {
    // Listing the files may download gigabytes, so an unusable cluster is reported first.
    let client = upload::client(context, refused).await?;
    let Listing { family, variant_origin, files } = list_files(&args).await?;
    let files: Vec<_> = files.into_iter().map(|file| (file.path, file.source)).collect();
    let (name, author) = (&args.name, args.audit.author());
    let (origin, progress) = (variant_origin.as_deref(), upload::progress(context));
    let added =
        client.add_model_with_origin(name, &family, origin, &files, &author, progress).await;
    let mut models = added.map_err(|error| upload::failure(error, refused))?;
    let Some(version) = models.versions.iter().find(|version| version.name == *name).cloned()
    else {
        return Err(removed(name));
    };
    if !args.no_wait {
        context.say_on_interrupt(format!("{name} is registered; the nodes continue to fetch it"));
        models = wait_for_copies(context, &client, models, &version.id, name).await?;
    }
    let holders = models.nodes.iter().filter(|node| node.stored.contains(&version.id));
    let stored = match holders.map(|node| node.node).collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        holders => format!(", stored on {}", named(holders)),
    };
    if let Some(warning) = describe::guessed_variant(&models, &version.id) {
        note(&format!("warning: {warning}"));
    }
    if models.active.as_ref() != Some(&version.id) {
        note(&format!("switch to it with `atelier model rollout {name}`"));
    }
    let text = format!("added {name} ({}), {}{stored}", version.model, size(version.bytes));
    report(context, models, &text)
}

/// Runs `atelierd files`, which knows the layouts of models and downloads remote ones.
async fn list_files(args: &AddArgs) -> Result<Listing, Failure> {
    let daemon = match &args.atelierd {
        Some(path) => path.clone(),
        None => locate(Exit::Failed)?,
    };
    let mut command = Command::new(&daemon);
    command.arg("files").stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    for (flag, value) in [
        ("--model", &args.source),
        ("--transformer", &args.transformer),
        ("--text-encoder-file", &args.text_encoder_file),
        ("--vae", &args.vae),
        ("--tokenizer", &args.tokenizer),
        ("--config", &args.storage_config),
    ] {
        if let Some(value) = value {
            command.arg(flag).arg(value);
        }
    }
    if let Some(variant) = args.variant.as_ref().filter(|variant| *variant != "auto") {
        command.args(["--variant", variant]);
    }
    // Its standard error, with the download's progress and any error, goes to the user.
    let child = command.spawn().map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot start {}: {error}", daemon.display()))
            .hint("give the path of the server with --atelierd PATH")
    })?;
    let output = child.wait_with_output().await?;
    let failed = |why: String| {
        Failure::new(Exit::Failed, "cannot list the model's files; nothing was added").why([why])
    };
    let upgrade = "use an atelierd of the same version as this program: --atelierd PATH";
    if !output.status.success() {
        let failure = failed(format!("`{} files` failed ({})", daemon.display(), output.status));
        // 2 is a usage error: an older server has no such command.
        return Err(failure.hints((output.status.code() == Some(2)).then(|| upgrade.to_owned())));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| {
        failed(format!("unexpected output of {}: {error}", daemon.display())).hint(upgrade)
    })
}

async fn wait_for_copies(
    context: &Context,
    client: &Client,
    mut models: Models,
    id: &str,
    name: &str,
) -> Result<Models, Failure> {
    let mut poller = Poller::new(context, client);
    // A copy on an ephemeral worker may vanish at any time, so it does not count. A node without
    // an engine has made the second copy before it registers the version.
    let members = permanent(&client.members().await?);
    let durable = |models: &Models| {
        let mut models = models.clone();
        models.nodes.retain(|node| members.iter().any(|member| member.node == node.node));
        models
    };
    while let Some(lacking) = still_needed(&durable(&models), id, name)? {
        let activity = Activity::waiting(&format!("store {name}"), &lacking);
        poller.warn_of_faults(&models);
        models = poller.next(activity).await?;
        models.version(id).ok_or_else(|| removed(name))?;
    }
    poller.warn_of_faults(&models);
    let durable = durable(&models);
    let stores = || members.iter().filter(|member| !member.witness);
    let is_alone = stores().filter(|member| member.alive).count() < COPIES.min(stores().count());
    if copies(&durable, id) < COPIES.min(durable.nodes.len())
        || durable.nodes.is_empty() && is_alone
    {
        let warning = format!("warning: {name} has one copy until the unresponsive nodes return");
        poller.progress.remark(&warning);
    }
    Ok(models)
}

/// Returns the live nodes that lack a version; `None` once enough nodes store it.
fn still_needed<'a>(
    models: &'a Models,
    id: &str,
    name: &str,
) -> Result<Option<Vec<&'a NodeModel>>, Failure> {
    let lacks = |node: &&NodeModel| node.alive && !node.stored.iter().any(|stored| stored == id);
    let lacking: Vec<_> = models.nodes.iter().filter(lacks).collect();
    let copies = copies(models, id);
    if copies >= COPIES.min(models.nodes.len()) || copies > 0 && lacking.is_empty() {
        return Ok(None);
    }
    if !lacking.is_empty() && lacking.iter().all(|node| lacks_space(node, id)) {
        let what = format!("{name} is registered, but too few nodes can store it");
        return Err(Failure::new(Exit::Failed, what)
            .why(describe::faults(models))
            .hint("free disk space on those nodes; they keep trying")
            .hint(format!("or remove the version: atelier model remove {name}")));
    }
    Ok(Some(lacking))
}

fn copies(models: &Models, id: &str) -> usize {
    models.nodes.iter().filter(|node| node.stored.iter().any(|stored| stored == id)).count()
}

fn removed(name: &str) -> Failure {
    Failure::new(Exit::Conflict, format!("{name} was added, but has been removed since"))
        .hint("`atelier config trail` shows who removed it")
}

#[cfg(test)]
mod tests {
    use atelier_client::{StorageFault, StorageFaultKind};

    use super::super::fixtures::cluster;
    use super::*;

    fn needed(models: &Models) -> Result<Option<usize>, Vec<String>> {
        let lacking = still_needed(models, "222", "v2").map_err(|failure| failure.why)?;
        Ok(lacking.map(|nodes| nodes.len()))
    }

    #[test]
    fn the_wait_ends_with_two_copies_or_when_every_live_node_has_one() {
        let mut models = cluster(3);
        models.nodes[0].stored.push("222".to_owned());
        assert_eq!(needed(&models), Ok(Some(2)));
        let mut alone = models.clone();
        alone.nodes[1..].iter_mut().for_each(|node| node.alive = false);
        assert_eq!(needed(&alone), Ok(None));
        models.nodes[1].stored.push("222".to_owned());
        assert_eq!(needed(&models), Ok(None));
    }

    #[test]
    fn a_full_disk_ends_the_wait_only_if_no_other_node_can_store_a_copy() {
        let (mut models, mut fault) = (cluster(3), StorageFault::default());
        (fault.kind, fault.version) = (StorageFaultKind::Disk, "222".to_owned());
        fault.detail = "1 GB is free".to_owned();
        models.nodes[0].stored.push("222".to_owned());
        models.nodes[1].fault = Some(fault);
        assert_eq!(needed(&models), Ok(Some(2)));
        models.nodes.pop();
        assert_eq!(needed(&models), Err(vec!["node 2 cannot store v2: 1 GB is free".to_owned()]));
    }
}
