//! `atelier cluster init`: generates a join token and a configuration or bundle for each node.

pub(super) mod file;
pub(super) mod layout;
pub(super) mod secure;

use std::io::Read;
use std::path::Path;

use super::args::InitArgs;
use crate::cli::address::Place;
use crate::cli::connection::context::Context;
use crate::cli::contexts;
use crate::cli::demo::plan::is_hub_id;
use crate::cli::deploy::ca::CA_CERTIFICATE;
use crate::cli::deploy::new_files::{NewFile, write_all};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::cluster::InitView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;
use file::{configuration, listener};
use layout::{Layout, Role, is_name};
use secure::Credentials;

/// Bytes of chance in a token; printed as twice as many hexadecimal digits.
const TOKEN_BYTES: usize = 32;

pub(super) fn run(context: &Context, args: &InitArgs) -> Result<Exit, Failure> {
    let InitArgs { name, directory, .. } = args;
    if !is_name(name) {
        let what = format!("{name:?} is not a valid cluster name");
        return Err(
            Failure::new(Exit::Usage, what).hint("expected 1 to 64 letters, digits, `-` or `_`")
        );
    }
    let layout = Layout::of(args)?;
    let peers: &[String] = &Vec::from_iter(layout.nodes.iter().map(|node| node.address.clone()));
    check_places(peers)?;
    check_model(args, &layout)?;
    if args.security.bundles {
        contexts::check_unused(name)?;
    }
    let token = token()?;
    let generate = || Credentials::generate(&args.security, &layout);
    let mut credentials = args.security.secure.then(generate).transpose()?;
    let files = write(args, &token, &layout, credentials.as_mut())?;
    match &credentials {
        None => warn_if_exposed(peers),
        // Only with --bundles: a first context redirects every command that names no endpoints.
        Some(Credentials { admin_key, .. }) if args.security.bundles => {
            contexts::add_admin(name, peers, &directory.join(CA_CERTIFICATE), admin_key.clone())?;
        }
        Some(_) => {}
    }
    layout.warning().into_iter().for_each(note);
    if context.output.is_json() {
        let view = InitView { cluster: name.to_owned(), token, files };
        context.output.document(&Document::from(Body::Init(view)))?;
        return Ok(Exit::Ok);
    }
    if let Some(credentials) = credentials {
        note(&format!("wrote {} files to {}", files.len(), directory.display()));
        if args.security.bundles {
            secure::describe_bundles(directory, &layout);
            return Ok(Exit::Ok);
        }
        credentials.describe_files(&layout);
        describe(&layout, args);
        secure::describe_commands(directory, &peers[0]);
        return Ok(Exit::Ok);
    }
    context.output.line(&token)?;
    note(&format!("wrote {}", files.join(", ")));
    describe(&layout, args);
    note(&format!(
        "to add a node later: atelierd start --join {} --token TOKEN --data DIR --model DIR …",
        peers[0]
    ));
    Ok(Exit::Ok)
}

/// Refuses a model that no node would use, and bundles whose voters could not start.
fn check_model(args: &InitArgs, layout: &Layout) -> Result<(), Failure> {
    // A relative path may look like a hub id.
    let is_relative = |path: &Path| path.is_relative() && (path.exists() || !is_hub_id(path));
    let (what, hint) = match &args.model {
        Some(_) if !has_engines(args, layout) => (
            "--model has no effect with --no-engine",
            "leave it out, and run `atelier model add` once the cluster is up",
        ),
        Some(model) if args.security.bundles && is_relative(Path::new(model)) => (
            "--model is a relative path, which the nodes would not find",
            "give its absolute path on the nodes, or a Hugging Face id as hf://OWNER/NAME",
        ),
        None if args.security.bundles && !args.no_engine => (
            "the voters' engines need a model",
            "add --model PATH|ID, or --no-engine if workers will generate the images",
        ),
        _ => return Ok(()),
    };
    Err(Failure::new(Exit::Usage, what).hint(hint))
}

/// `--no-engine` applies only to the voters.
fn has_engines(args: &InitArgs, layout: &Layout) -> bool {
    !args.no_engine || layout.voters().count() < layout.nodes.len()
}

/// Writes the configurations, then the files that it takes from `credentials`. Returns all paths.
fn write(
    args: &InitArgs,
    token: &str,
    layout: &Layout,
    mut credentials: Option<&mut Credentials>,
) -> Result<Vec<String>, Failure> {
    let file = |number| {
        let security = credentials.as_ref().map(|it| it.sections(number)).unwrap_or_default();
        let text = configuration(args, token, layout, number, &security);
        match &mut credentials {
            Some(credentials) if args.security.bundles => credentials.bundle(number, text),
            _ => NewFile::secret(&format!("peer-{number}.toml"), text),
        }
    };
    let mut files: Vec<_> = (1..=layout.nodes.len()).map(file).collect();
    if let Some(credentials) = credentials {
        files.append(&mut credentials.files);
    }
    write_all(&args.directory, &files)
}

/// Prints which file belongs on which machine, and what to do next.
fn describe(layout: &Layout, args: &InitArgs) {
    let start = "atelierd start --config peer-N.toml";
    let has_engines = has_engines(args, layout);
    let next = match has_engines {
        true if args.model.is_some() => format!("on each machine, any learners last: {start}"),
        true => format!(
            "set engine.model in each file that has it, then on each machine, the learners last: \
             {start}"
        ),
        false => format!(
            "on each machine: {start}\nthen run `atelier model add`, and create a token for the \
             workers: atelier worker token NAME"
        ),
    };
    if layout.nodes.iter().all(|node| node.role == Role::Voter && node.region.is_empty()) {
        let with_engines = format!("set engine.model in each, then on each machine: {start}");
        return note(if has_engines && args.model.is_none() { &with_engines } else { &next });
    }
    for (number, node) in (1..).zip(&layout.nodes) {
        let role = match node.role {
            Role::Voter => "voter",
            Role::Witness => "witness",
            Role::Learner { .. } => "learner",
        };
        note(
            format!("  peer-{number}.toml  {role:7}  {}  {}", node.address, node.region).trim_end(),
        );
    }
    note(&next);
}

/// Warns that the generated files, unlike the server's defaults, listen beyond loopback.
fn warn_if_exposed(peers: &[String]) {
    let mut places = peers.iter().filter_map(|address| Place::of(address));
    if places.any(|place| matches!(listener(&place.host), "0.0.0.0" | "[::]")) {
        note(
            "warning: these files serve HTTP and gRPC on all interfaces, without authentication or \
             encryption; the API is unauthenticated, so anyone who can connect is an \
             administrator; use --secure, or restrict the ports with a firewall",
        );
    }
}

/// Refuses peers that would be one, or would take one another's port: each serves HTTP beside gRPC.
fn check_places(peers: &[String]) -> Result<(), Failure> {
    let places: Vec<_> = peers.iter().map(|address| Place::of(address)).collect();
    for (second, one) in places.iter().enumerate() {
        for (first, other) in places[..second].iter().enumerate() {
            let (Some(one), Some(other)) = (one, other) else { continue };
            if one.host != other.host {
                continue;
            }
            let both = format!(
                "node {} at {} and node {} at {}",
                first + 1,
                peers[first],
                second + 1,
                peers[second]
            );
            if one.port == other.port {
                return Err(Failure::new(Exit::Usage, format!("{both} are the same node"))
                    .hint("list each node once"));
            }
            if http_port(one.port) == other.port || http_port(other.port) == one.port {
                let what = format!("{both} need the same port");
                return Err(Failure::new(Exit::Usage, what)
                    .why(["each node serves HTTP one port below its gRPC port".to_owned()])
                    .hint("use ports at least two apart, such as 7861 and 7871"));
            }
        }
    }
    Ok(())
}

/// HTTP goes below gRPC, as in the daemon's defaults.
pub(crate) const fn http_port(grpc: u16) -> u16 {
    if grpc > 1 { grpc - 1 } else { grpc + 1 }
}

fn token() -> Result<String, Failure> {
    Ok(random::<TOKEN_BYTES>()?.iter().map(|byte| format!("{byte:02x}")).collect())
}

fn random<const BYTES: usize>() -> Result<[u8; BYTES], Failure> {
    let mut bytes = [0; BYTES];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;

    #[test]
    fn tokens_differ_and_are_long() {
        let (one, other) = (token().unwrap(), token().unwrap());
        assert_eq!((one.len(), other.len()), (64, 64));
        assert_ne!(one, other);
    }
}
