//! Gives each node of a new cluster its role and region: one vote for each site.

use crate::cli::address::{as_http, node_url, of_member};
use crate::cli::cluster::args::InitArgs;
use crate::cli::failure::{Exit, Failure};

/// The region of the witness in a layout with sites.
const WITNESS_REGION: &str = "witness";
/// The members that a cluster can have.
const NODES_MAX: usize = 64;

/// The value of `--site`.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    name: String,
    /// Never empty.
    addresses: Vec<String>,
}

/// The nodes of a new cluster. The voters come first, so a voter's position is its id.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) nodes: Vec<Node>,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) address: String,
    /// Empty in a layout without sites.
    pub(super) region: String,
    pub(super) role: Role,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Role {
    Voter,
    Witness,
    /// Joins through this address, and gets its id from the cluster.
    Learner {
        through: String,
    },
}

/// Parses `NAME=URL,URL`.
pub(crate) fn site(text: &str) -> Result<Site, String> {
    let expected = "expected NAME=URL,…, such as north=http://gpu-1:7861,http://gpu-2:7861";
    let (name, addresses) = text.split_once('=').ok_or(expected)?;
    if !is_name(name) {
        return Err("expected a name of 1 to 64 letters, digits, `-` or `_` before `=`".to_owned());
    }
    let parse = |text| node_url(text).map_err(|error| format!("{text:?}: {error}"));
    let addresses = addresses.split(',').map(parse).collect::<Result<_, _>>()?;
    Ok(Site { name: name.to_owned(), addresses })
}

/// Whether a text can name a cluster or a region.
pub(crate) fn is_name(text: &str) -> bool {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '_';
    (1..=64).contains(&text.len()) && text.chars().all(plain)
}

impl Layout {
    pub(super) fn of(args: &InitArgs) -> Result<Layout, Failure> {
        let node = |address: &str, region: &str, role| Node {
            address: address.to_owned(),
            region: region.to_owned(),
            role,
        };
        let mut nodes = Vec::from_iter(args.peers.iter().map(|it| node(it, "", Role::Voter)));
        for (position, site) in args.sites.iter().enumerate() {
            let is_reserved = site.name == WITNESS_REGION && args.witness.is_some();
            if is_reserved || args.sites[..position].iter().any(|other| other.name == site.name) {
                let what = format!("two sites would be named {}", site.name);
                return Err(Failure::new(Exit::Usage, what).hint(
                    "list a site's nodes in one --site, separated by commas; --witness uses the \
                     name `witness`",
                ));
            }
            let voter = &if args.manual_failover { &args.sites[0] } else { site }.addresses[0];
            for (index, address) in site.addresses.iter().enumerate() {
                let role = match index == 0 && address == voter {
                    true => Role::Voter,
                    false => Role::Learner { through: as_http(voter) },
                };
                nodes.push(node(address, &site.name, role));
            }
        }
        let region = if args.sites.is_empty() { "" } else { WITNESS_REGION };
        nodes.extend(args.witness.iter().map(|address| node(address, region, Role::Witness)));
        for node in &mut nodes {
            node.address = of_member(&node.address, args.security.secure, "--secure")?;
        }
        nodes.sort_by_key(|node| matches!(node.role, Role::Learner { .. }));
        let layout = Layout { nodes };
        layout.check(args)?;
        Ok(layout)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !matches!(node.role, Role::Learner { .. }))
    }

    /// Returns the primary region; empty in a layout without sites.
    pub(super) fn primary(&self) -> &str {
        &self.nodes[0].region
    }

    /// Returns a warning if several nodes depend on a single voter.
    pub(super) fn warning(&self) -> Option<&'static str> {
        (self.voters().count() == 1 && self.nodes.len() > 1).then_some(
            "warning: only node 1 votes, so its loss stops the cluster until you run `atelier \
             cluster recover` on another node; automatic failover needs two sites and --witness",
        )
    }

    fn check(&self, args: &InitArgs) -> Result<(), Failure> {
        if self.nodes.len() > NODES_MAX {
            let what = format!("expected at most {NODES_MAX} nodes, got {}", self.nodes.len());
            return Err(Failure::new(Exit::Usage, what));
        }
        if self.voters().count() != 2 || args.accept_two_voters {
            return Ok(());
        }
        let hints = match (&args.peers[..], args.sites.len()) {
            ([one, other], _) => vec![
                "with a third host, such as your proxy's, add --witness URL: failover is then \
                 automatic and loses nothing"
                    .to_owned(),
                format!(
                    "with only these two, give --site a={one} --site b={other} --manual-failover \
                     instead: the second is a learner, which you recover if the first is lost"
                ),
                "--accept-two-voters keeps this layout".to_owned(),
            ],
            (_, 0) => vec!["use one or three nodes, or add --accept-two-voters".to_owned()],
            (_, 1) => vec!["add a second --site, or leave out --witness".to_owned()],
            _ => vec!["add --witness URL at a third place, or add --manual-failover".to_owned()],
        };
        let why = "both are needed for a quorum, so the failure of either one stops the cluster";
        Err(Failure::new(Exit::Conflict, "there would be two voters")
            .why([why.to_owned()])
            .hints(hints)
            .hint("the manual has each step, in docs/guides/two-machines.md"))
    }
}
