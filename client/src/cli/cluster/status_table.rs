//! The layout of `atelier status` on a terminal: a narrow table, with long values below it.

use std::collections::BTreeMap;

use crate::cli::output::json::member::{MemberView, PeerView};
use crate::cli::output::text::{aligned, columns, dash, plain, wrapped};

/// No line is wider than this.
pub(super) const COLUMNS_MAX: usize = 100;
const HEADER: [&str; 8] = ["id", "address", "role", "alive", "term", "applied", "jobs", "state"];
const ADDRESS_COLUMN: usize = 1;

/// Renders one row for each node, followed by the nodes' models, engines and labels.
pub(super) fn render(peers: &[PeerView]) -> String {
    let mut rows: Vec<_> = peers.iter().map(row).collect();
    let narrow = aligned(&HEADER, &rows).lines().map(columns).max().unwrap_or(0);
    let address_columns = COLUMNS_MAX.saturating_sub(narrow) + HEADER[ADDRESS_COLUMN].len();
    for (row, peer) in rows.iter_mut().zip(peers) {
        row[ADDRESS_COLUMN] = elided(&peer.member.address, address_columns);
    }
    let labels = |member: &MemberView| (!member.labels.is_empty()).then(|| member.labels());
    let mut lines = vec![aligned(&HEADER, &rows)];
    lines.extend(details(peers, "model", |member| member.model.clone()));
    lines.extend(details(peers, "engine", |member| member.engine.clone()));
    lines.extend(details(peers, "labels", labels));
    lines.join("\n")
}

/// A node's cells. The address is left empty until the width available for it is known.
fn row(peer: &PeerView) -> Vec<String> {
    let member = &peer.member;
    let jobs = member.leases.zip(member.slots).map(|(leases, slots)| format!("{leases}/{slots}"));
    vec![
        dash(member.node),
        String::new(),
        dash(if member.leader { Some("leader") } else { member.role }),
        dash(member.alive.map(|alive| if alive { "yes" } else { "no" })),
        dash(peer.term),
        dash(peer.applied_index),
        dash(jobs),
        member.state().to_owned(),
    ]
}

/// One wrapped line for each distinct value, with the nodes that have it.
fn details(
    peers: &[PeerView],
    name: &str,
    value: impl Fn(&MemberView) -> Option<String>,
) -> Vec<String> {
    let mut nodes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for member in peers.iter().map(|peer| &peer.member) {
        if let Some(value) = value(member) {
            nodes.entry(value).or_default().push(dash(member.node));
        }
    }
    let line = |(value, nodes): (String, Vec<String>)| {
        wrapped(&format!("{name} on {}: {}", nodes.join(", "), plain(&value)), COLUMNS_MAX)
    };
    nodes.into_iter().map(line).collect()
}

/// Shortens an address in the middle, which keeps the start of the host and the port.
fn elided(address: &str, chars_max: usize) -> String {
    let chars: Vec<char> = address.chars().collect();
    if chars.len() <= chars_max {
        return address.to_owned();
    }
    let tail = chars_max / 3;
    let head = chars_max - tail - 1;
    chars[..head].iter().chain(&['…']).chain(&chars[chars.len() - tail..]).collect()
}
