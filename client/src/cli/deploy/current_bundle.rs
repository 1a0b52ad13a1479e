//! `atelier deploy bundle`: writes a bundle for a new or an existing member of a running cluster.
//!
//! The secrets and the operator's settings come from the directory of `cluster init`. The members, and
//! the settings on which all nodes must agree, come from the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use atelier_client::Error;
use atelier_health::Voters;
use atelier_proto::client::v1::{Member, StatusReply};
use atelier_proto::metadata::EPHEMERAL_LABEL;
use futures_util::future::join_all;

use super::args::BundleArgs;
use super::bundle::Bundle;
use super::ca::{Ca, host, names_in};
use super::node_client::NodeClient;
use super::node_config::NodeConfig;
use crate::cli::address::Place;
use crate::cli::cluster::{http_port, listener};
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// Overrides the token of the directory's bundles, after a rotation.
const TOKEN_VARIABLE: &str = "ATELIER_CLUSTER_TOKEN";
const REGION_LABEL: &str = "region";

/// What is known of the running cluster.
#[derive(Default)]
struct Cluster {
    /// The permanent members, by id.
    members: Vec<Member>,
    /// Where members respond that the cluster still has at another address.
    moved: Vec<String>,
    /// The keys on which all nodes must agree, with their values in TOML syntax.
    shared_config: BTreeMap<String, String>,
    /// All keys of `[storage]` and `[backup]`, and those for browsers; one that is not set is empty.
    storage_config: BTreeMap<String, String>,
}

pub(super) async fn run(context: &Context, args: &BundleArgs) -> Result<Exit, Failure> {
    let (ca, originals) = (Ca::read(&args.directory)?, read_bundles(&args.directory)?);
    let mut bundle = credentials(&ca, &originals[0], &args.address)?;
    let token = bundle.settings().text("cluster_token").to_owned();

    let addresses = originals.iter().map(|it| it.settings().address().to_owned());
    let addresses =
        addresses.chain(context.connection.endpoints.clone()).chain([args.address.clone()]);
    let cluster = match ask_cluster(addresses.collect(), &bundle, args).await? {
        Some(cluster) => cluster,
        None => first_layout(&originals, args)?,
    };
    let member = select_member(&cluster.members, args)?;

    let was_here = |it: &NodeConfig| member.is_some_and(|member| member.address == it.address());
    let own = originals.iter().map(Bundle::settings).find(was_here);
    let mut config = own.unwrap_or_else(|| originals[0].settings());
    config.set("cluster_token", token);
    set_address(&mut config, args);
    set_place(&mut config, &cluster, member, args)?;
    set_shared(&mut config, &cluster.shared_config);
    set_storage(&mut config, &cluster);

    bundle.config = config.to_string();
    bundle.moves_from = member.map(|it| it.address.clone()).filter(|it| *it != args.address);

    let mut still_running = None;
    if let Some(member) = member.filter(|_| bundle.moves_from.is_some()) {
        let status = NodeClient::new(&member.address, &bundle)?.status().await;
        let responds = status.is_ok_and(|it| it.node == member.node && !it.stopped);
        still_running = responds.then_some(member);
    }
    bundle.replaces = member.filter(|_| still_running.is_none()).map(|member| member.node);
    bundle.lacks_quorum = !has_quorum_without(&cluster.members, member);

    context.output.bytes(bundle.encode().as_bytes())?;
    note(&match (still_running, bundle.replaces) {
        (Some(Member { node, address, .. }), _) => format!(
            "warning: member {node} still runs at {address}; this bundle moves it with its data, \
             but on an empty disk it only adds a learner"
        ),
        (None, Some(node)) => format!(
            "this bundle is for member {node} at {}: with its data, the node keeps its id; on an \
             empty disk, a new node takes its place",
            args.address
        ),
        (None, None) => format!("this bundle is for a new member at {}", args.address),
    });
    if bundle.lacks_quorum {
        note(
            "the other voters have no quorum, so a node on an empty disk cannot join until they have, or a survivor is recovered",
        );
    }
    Ok(Exit::Ok)
}

fn has_quorum_without(members: &[Member], absent: Option<&Member>) -> bool {
    let mut members = members.to_vec();
    for member in members.iter_mut().filter(|it| Some(&**it) == absent) {
        member.alive = false;
    }
    Voters::of(&members).decides()
}

/// Reads `peer-N.bundle`, for the 64 nodes that `cluster init` can write. The result is not empty.
fn read_bundles(directory: &Path) -> Result<Vec<Bundle>, Failure> {
    let read = |path: &Path| {
        let text = atelier_files::text::read(path).map_err(|error| error.to_string());
        text.and_then(|text| Ok(Bundle::decode(&text)?)).map_err(|why| {
            Failure::new(Exit::Usage, format!("cannot read {}: {why}", path.display()))
        })
    };
    let paths = (1..=64).map(|number| directory.join(format!("peer-{number}.bundle")));
    let bundles: Vec<Bundle> =
        paths.filter(|it| it.exists()).map(|it| read(&it)).collect::<Result<_, _>>()?;
    if bundles.is_empty() {
        return Err(Failure::new(
            Exit::Usage,
            format!("{} has no peer-N.bundle", directory.display()),
        )
        .hint("set --directory to where `atelier cluster init --secure --bundles` wrote its files")
        .hint("a cluster without bundles adds a node with `atelierd start --join URL`"));
    }
    Ok(bundles)
}

/// Returns an original bundle with the current token, and a new certificate for an address.
fn credentials(ca: &Ca, original: &Bundle, address: &str) -> Result<Bundle, Failure> {
    let host_of = |address: &str| host(&Place::of(address)?.host).ok();
    let own = host_of(address).ok_or_else(|| {
        Failure::new(Exit::Usage, format!("a certificate cannot name the host of {address}"))
    })?;

    // Those of `cluster init --alt-name`.
    let mut config = original.settings();
    let mut hosts = names_in(&original.certificate).unwrap_or_default();
    hosts.retain(|name| Some(name) != host_of(config.address()).as_ref());
    hosts.push(own);
    let [certificate, key] = ca.issue("peer", &hosts)?.map(|file| file.text);

    if let Some(token) = std::env::var(TOKEN_VARIABLE).ok().filter(|it| !it.trim().is_empty()) {
        config.set("cluster_token", token.trim());
    }
    let (config, ca) = (config.to_string(), ca.certificate.clone());
    Ok(Bundle { config, certificate, key, ca, ..Bundle::default() })
}

/// Asks the nodes with the bundle's own credentials, which shows that those are current. Returns
/// `None` if no member responds.
async fn ask_cluster(
    addresses: Vec<String>,
    bundle: &Bundle,
    args: &BundleArgs,
) -> Result<Option<Cluster>, Failure> {
    let addresses =
        BTreeSet::from_iter(addresses.iter().map(|it| it.replacen("https:", "http:", 1)));
    let clients: Vec<NodeClient> =
        addresses.iter().map(|it| NodeClient::new(it, bundle)).collect::<Result<_, _>>()?;
    let replies = join_all(clients.iter().map(NodeClient::status)).await;

    let statuses =
        replies.iter().zip(&clients).filter_map(|(it, client)| Some((it.as_ref().ok()?, client)));
    let of_members =
        Vec::from_iter(statuses.filter(|(it, _)| !it.stopped && !it.members.is_empty()));
    let Some((newest, _)) =
        of_members.iter().max_by_key(|(it, _)| (it.leader != 0, it.term, it.commit_index))
    else {
        let refusal = replies.iter().filter_map(|it| it.as_ref().err()).find(|it| is_refusal(it));
        return refusal.map_or(Ok(None), |error| Err(outdated(error)));
    };

    let mut cluster = Cluster { members: newest.members.clone(), ..Cluster::default() };
    cluster.members.retain(|member| !member.labels.contains_key(EPHEMERAL_LABEL));
    for (address, reply) in addresses.iter().zip(&replies) {
        let has_moved = |it: &Member| {
            reply.as_ref().is_ok_and(|status| status.node == it.node && status.leader == 0)
                && it.address != *address
        };
        // A tunnel's end means nothing to a node.
        let is_remote =
            Place::of(address).is_some_and(|it| matches!(listener(&it.host), "0.0.0.0" | "[::]"));
        cluster
            .moved
            .extend((is_remote && cluster.members.iter().any(has_moved)).then(|| address.clone()));
    }

    // A witness lacks the keys of the object storage.
    let has_storage = |status: &StatusReply| {
        cluster.members.iter().any(|it| it.node == status.node && !it.witness)
    };
    // A running member keeps its own paths.
    let own = select_member(&cluster.members, args)?.map(|member| member.node);
    let models = of_members.iter().filter(|(status, _)| has_storage(status));
    if let Some((_, client)) = models.min_by_key(|(it, _)| (Some(it.node) != own, it.node)) {
        let greeting = client.greet().await?;
        cluster.shared_config = greeting.shared_config.into_iter().collect();
        cluster.storage_config = greeting.storage_config.into_iter().collect();
    }
    Ok(Some(cluster))
}

/// Whether a node runs, but does not share the token or the CA.
fn is_refusal(error: &Error) -> bool {
    error.denial().is_some() || format!("{error:?}").to_lowercase().contains("certificate")
}

fn outdated(error: &Error) -> Failure {
    Failure::new(Exit::Conflict, "the cluster does not accept this directory's token or CA")
        .why([error.to_string()])
        .hint("set --directory to where the latest `atelier cluster init` wrote its files")
        .hint(format!("if you have rotated the cluster token, set {TOKEN_VARIABLE}"))
}

/// Stands in for a cluster that is down because its only voter has moved.
fn first_layout(originals: &[Bundle], args: &BundleArgs) -> Result<Cluster, Failure> {
    if args.member.is_none() {
        return Err(Failure::new(Exit::Unavailable, "no member of the cluster responds")
            .hint("select a running node with --endpoints URL")
            .hint("if the only voter has moved to this address, add --member ID"));
    }
    note("warning: no member responds, so the members are taken from this directory's bundles");

    let member = |bundle: &Bundle| {
        let config = bundle.settings();
        let node = config.get("node").and_then(|it| it.as_integer()?.try_into().ok()).unwrap_or(0);
        let (address, witness) = (config.address().to_owned(), config.is_on("witness"));
        Member { node, address, witness, ..Member::default() }
    };
    Ok(Cluster { members: originals.iter().map(member).collect(), ..Cluster::default() })
}

/// Returns the member that the bundle is for; `None` for a new one.
fn select_member<'a>(
    members: &'a [Member],
    args: &BundleArgs,
) -> Result<Option<&'a Member>, Failure> {
    let there = members.iter().find(|it| Place::of(&it.address) == Place::of(&args.address));
    let member = match args.member {
        Some(node) => Some(members.iter().find(|it| it.node == node).ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("there is no member {node}"))
                .hint("`atelier member list` lists the members")
        })?),
        None => there,
    };

    let http_of = |it: &Member| {
        Place::of(&it.address).map(|place| Place { port: http_port(place.port), ..place })
    };
    if let Some(Member { node, address, .. }) =
        members.iter().find(|it| member.is_none() && http_of(it) == Place::of(&args.address))
    {
        return Err(Failure::new(
            Exit::Usage,
            format!("{} is the HTTP port of member {node}", args.address),
        )
        .hint(format!("give its gRPC address, {address}")));
    }

    match there {
        Some(Member { node, address, .. })
            if args.region.is_some() || args.promote || args.witness =>
        {
            Err(Failure::new(Exit::Conflict, format!("member {node} is at {address}"))
                .hint("for that member, leave out --region, --promote and --witness"))
        }
        _ => Ok(member),
    }
}

fn set_address(config: &mut NodeConfig, args: &BundleArgs) {
    if config.address() == args.address && args.listen_port.is_none() {
        return;
    }
    let Place { host, port } =
        Place::of(&args.address).expect("the address was checked when parsed");
    let (host, port) = (listener(&host), args.listen_port.unwrap_or(port));
    config.set("listen.grpc", format!("{host}:{port}"));
    config.set("listen.http", format!("{host}:{}", http_port(port)));
    config.set("listen.advertise", args.address.as_str());
}

/// Sets how the node joins, and its role and region.
fn set_place(
    config: &mut NodeConfig,
    Cluster { members, moved, .. }: &Cluster,
    member: Option<&Member>,
    args: &BundleArgs,
) -> Result<(), Failure> {
    let mut others = Vec::from_iter(members.iter().filter(|it| Some(*it) != member));
    others.sort_by_key(|it| !it.alive);
    let mut through = Vec::from_iter(others.iter().map(|it| it.address.as_str()));
    through.extend(moved.iter().map(String::as_str).filter(|it| *it != args.address));
    // A sole member has nobody to join through, and must still never found a cluster again.
    through.extend(others.is_empty().then_some(args.address.as_str()));
    config.join(&through.join(","), args.promote || args.witness);
    config.set("rejoin", true);

    if member.map_or(args.witness, |it| it.witness) {
        config.remove("engine");
        config.set("engine.enabled", false);
        config.set("witness", true);
    }

    let region = member.and_then(|it| it.labels.get(REGION_LABEL)).or(args.region.as_ref());
    let regions = BTreeSet::from_iter(members.iter().filter_map(|it| it.labels.get(REGION_LABEL)));
    match region {
        Some(region) => {
            if !regions.contains(region) {
                note(&format!("no member is in region {region} yet"));
            }
            config.set("region", region.as_str());
        }
        None if member.is_none() && !regions.is_empty() => {
            let regions = Vec::from_iter(regions.into_iter().map(String::as_str)).join(", ");
            return Err(Failure::new(Exit::Usage, "a new node needs a region")
                .hint(format!("add --region NAME; the cluster has {regions}")));
        }
        None => {}
    }
    Ok(())
}

fn set_shared(config: &mut NodeConfig, shared: &BTreeMap<String, String>) {
    for (key, text) in shared {
        let is_of_storage = key.starts_with("storage.") || key.starts_with("backup.");
        let Ok(value) = text.parse::<toml::Value>() else { continue };
        if value.as_str() == Some("") || (is_of_storage && config.is_on("witness")) {
            continue;
        }
        config.set(key, value);
    }
}

/// Gives a node the cluster's `[storage]` and `[backup]`. A witness at a third site has no NAS.
fn set_storage(config: &mut NodeConfig, Cluster { shared_config, storage_config, .. }: &Cluster) {
    let is_witness = config.is_on("witness");
    if is_witness && !storage_config.get("storage.url").is_some_and(|url| url.contains("s3://")) {
        return;
    }
    for (key, text) in storage_config {
        match text.parse::<toml::Value>() {
            Ok(value) => config.set(key, value),
            Err(_) => config.remove(key),
        }
    }

    if is_witness && config.get("backup.directory").is_some() {
        config.remove("backup.directory");
        if config.get("backup.storage").is_none() {
            config.set("backup.storage", false);
        }
    }

    // An earlier release shares the keys of `[backup]` only if it backs up to the storage.
    let has_storage = config.get("storage.url").is_some();
    if has_storage && storage_config.is_empty() && !shared_config.is_empty() {
        if !shared_config.contains_key("backup.recipients") {
            config.set("backup.storage", false);
        }
        note(
            "the nodes are too old to report all of [storage] and [backup]; compare them on the new machine",
        );
    }

    for key in ["storage.credentials_file", "backup.directory"] {
        if config.get(key).is_some() {
            note(&format!("the machine needs {}, the cluster's {key}", config.text(key)));
        }
    }
    let needs_keys = config.text("storage.url").starts_with("s3:")
        && config.get("storage.credentials_file").is_none()
        && config.text("storage.credentials") != "instance";
    if needs_keys {
        note(
            "the bundle names the cluster's object storage; the machine also needs its credentials",
        );
    }
}
