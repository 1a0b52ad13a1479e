//! The text of a node's configuration file.

use std::net::IpAddr;

use super::http_port;
use super::layout::{Layout, Role};
use crate::cli::address::Place;
use crate::cli::cluster::args::InitArgs;
use crate::cli::deploy::bundle::DATA_DIRECTORY;

/// The longest round trip for which the server's default timing is meant.
const ROUND_TRIP_MS_DEFAULT: u64 = 100;

const MODEL_COMMENT: &str = "# A model directory in the diffusers layout; enabled = false for a node that \
                      only votes.\n";

/// Returns the file of the node at a position of the layout, counted from 1. `security` holds
/// further sections.
pub(super) fn configuration(
    args: &InitArgs,
    token: &str,
    layout: &Layout,
    number: usize,
    security: &str,
) -> String {
    let (name, node) = (&args.name, &layout.nodes[number - 1]);
    let own = &node.address;
    let Place { host, port } = Place::of(own).expect("addresses were checked when they were read");
    let (host, http) = (listener(&host), http_port(port));
    let (identity, membership) = match &node.role {
        Role::Learner { through } => (
            "# A learner: the cluster gives it an id when it joins.".to_owned(),
            format!("join_through = {through:?}\n"),
        ),
        Role::Voter | Role::Witness => (format!("node = {number}"), initial_members(layout)),
    };
    let regions = match node.region.as_str() {
        "" => String::new(),
        region => format!("region = {region:?}\nprimary_region = {:?}\n", layout.primary()),
    };
    let data = match args.security.bundles {
        true => DATA_DIRECTORY.to_owned(),
        false => format!("atelier-data-{number}"),
    };
    let model = toml::Value::from(args.model.as_deref().unwrap_or_default());
    let model = format!("{MODEL_COMMENT}model = {model}\n");
    let (witness, engine) = match node.role {
        Role::Witness => ("witness = true\n", "enabled = false\n"),
        Role::Voter if args.no_engine => ("", "enabled = false\n"),
        Role::Voter | Role::Learner { .. } => ("", model.as_str()),
    };
    let timing = timing(args.round_trip_ms.unwrap_or_default());
    format!(
        "# `atelierd start --print-config` explains every key.\n\
         {identity}\ncluster = {name:?}\n\
         # Allows a node to join the cluster. Keep it secret, and identical on all nodes.\n\
         cluster_token = {token:?}\n\
         data = {data:?}\n\
         {regions}{witness}{membership}\n\
         [listen]\ngrpc = \"{host}:{port}\"\nhttp = \"{host}:{http}\"\nadvertise = {own:?}\n\n\
         {security}{timing}[engine]\n{engine}"
    )
}

fn initial_members(layout: &Layout) -> String {
    let entry = |(id, address)| format!("  {{ id = {id}, address = {address:?} }},");
    let members: Vec<_> = (1..).zip(layout.voters().map(|it| &it.address)).map(entry).collect();
    let two = if members.len() == 2 { "accept_two_voters = true\n" } else { "" };
    let learners = Vec::from_iter(layout.nodes[members.len()..].iter().map(|it| &it.address));
    let learners =
        if learners.is_empty() { String::new() } else { format!("learners = {learners:?}\n") };
    format!("{two}peers = [\n{}\n]\n{learners}", members.join("\n"))
}

/// Scales the default timing to a longer round trip. `atelier doctor` recommends the same ratios.
fn timing(round_trip_ms: u64) -> String {
    if round_trip_ms <= ROUND_TRIP_MS_DEFAULT {
        return String::new();
    }
    format!(
        "# For round trips of up to {round_trip_ms} ms. Keep these identical on all nodes.\n\
         [raft]\nheartbeat_ms = {}\nelection_ms_min = {}\nelection_ms_max = {}\n\n\
         [jobs]\nlease_ms = {}\n\n",
        round_trip_ms * 3 / 4,
        round_trip_ms * 5 / 2,
        round_trip_ms * 9 / 2,
        (round_trip_ms * 10).max(3_000),
    )
}

/// Returns where a node listens that is dialled at a host. A name may have addresses of either family,
/// and the server takes `[::]` for both, also on a machine without IPv6.
pub(crate) fn listener(host: &str) -> &str {
    match host.parse() {
        Ok(IpAddr::V4(address)) if address.is_loopback() => host,
        Ok(IpAddr::V6(address)) if address.is_loopback() => "[::1]",
        Ok(IpAddr::V4(_)) => "0.0.0.0",
        _ if host == "localhost" => "127.0.0.1",
        _ => "[::]",
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use super::*;
    use clap::Parser;

    const SITES: &str = "--site north=http://n1:7861,http://n2:7861 --site south=http://s1:7861";

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: InitArgs,
    }

    /// Returns the files for a command line, or `None` if it is refused.
    fn files(line: &str) -> Option<Vec<toml::Table>> {
        let words = ["init", "c"].into_iter().chain(line.split(' '));
        let args = Line::try_parse_from(words).ok()?.args;
        let layout = Layout::of(&args).ok()?;
        let file = |number| configuration(&args, "t", &layout, number, "").parse().unwrap();
        Some((1..=layout.nodes.len()).map(file).collect())
    }

    fn column<'a>(files: &'a [toml::Table], key: &str) -> Vec<&'a str> {
        files.iter().map(|file| file.get(key).map_or("", |it| it.as_str().unwrap())).collect()
    }

    #[test]
    fn a_node_listens_at_its_advertised_port_and_address_family() {
        for (host, listens) in [
            ("127.0.0.2", "127.0.0.2"),
            ("[::1]", "[::1]"),
            ("[fd00::7]", "[::]"),
            ("10.0.0.7", "0.0.0.0"),
            ("peer-2", "[::]"),
        ] {
            let listen = &files(&format!("http://{host}:7861")).unwrap()[0]["listen"];
            assert_eq!(listen["grpc"].as_str().unwrap(), format!("{listens}:7861"));
            assert_eq!(listen["http"].as_str().unwrap(), format!("{listens}:7860"));
        }
    }

    #[test]
    fn no_engine_applies_to_the_voters() {
        let files = files(&format!("{SITES} --manual-failover --no-engine")).unwrap();
        let enabled = |file: &toml::Table| file["engine"].get("enabled")?.as_bool();
        assert_eq!(Vec::from_iter(files.iter().map(enabled)), [Some(false), None, None]);
    }

    #[test]
    fn two_voters_name_each_other() {
        let second = &files("http://a:7861 http://b:7861 --accept-two-voters").unwrap()[1];
        assert_eq!(second["node"].as_integer(), Some(2));
        assert_eq!(second["accept_two_voters"].as_bool(), Some(true));
        assert_eq!(second["peers"][0]["address"].as_str(), Some("http://a:7861"));
    }

    #[test]
    fn each_site_gets_one_vote() {
        let files = files(&format!("{SITES} --witness http://w:7861")).unwrap();
        assert_eq!(column(&files, "region"), ["north", "south", "witness", "north"]);
        assert_eq!(column(&files, "primary_region"), ["north"; 4]);
        assert_eq!(column(&files, "join_through"), ["", "", "", "http://n1:7861"]);
        assert_eq!(files[0]["peers"].as_array().unwrap().len(), 3);
        assert_eq!(files[2]["witness"].as_bool(), Some(true));
    }

    #[test]
    fn with_manual_failover_only_the_primary_votes() {
        let files = files(&format!("{SITES} --manual-failover --round-trip-ms 200")).unwrap();
        assert_eq!(column(&files, "join_through"), ["", "http://n1:7861", "http://n1:7861"]);
        assert_eq!(files[2]["raft"]["election_ms_min"].as_integer(), Some(500));
        assert_eq!(files[0]["learners"].to_string(), r#"["http://n2:7861", "http://s1:7861"]"#);
    }

    #[test]
    fn layouts_that_cannot_work_are_refused() {
        for line in [
            SITES,
            "--site a=http://a:1 --witness http://w:1",
            "--site a=http://a:1 --site a=http://b:1 --witness http://w:1",
            "--site a=http://a:1 --site witness=http://b:1 --witness http://w:1",
            "--site a=http://a:1 http://b:1",
            "--site a=",
            "--site =http://a:1",
            "--site http://a:1",
            "--witness http://w:1",
        ] {
            assert_eq!(files(line), None, "{line}");
        }
    }
}
