//! Members and findings for tests.

use atelier_proto::client::v1::{Finding, FindingLevel, Member, MemberRole, WorkerReport};

/// A live voter with one slot. Node 1 is the leader.
pub(crate) fn member(node: u64, model: &str) -> Member {
    let (role, model) = (MemberRole::Voter.into(), model.to_owned());
    Member { node, role, model, leader: node == 1, alive: true, slots: 1, ..Member::default() }
}

/// A ready worker with the key `rented`, attached to node 1.
pub(crate) fn ephemeral(node: u64) -> Member {
    reporting(node, |_| {})
}

pub(crate) fn reporting(node: u64, change: impl FnOnce(&mut WorkerReport)) -> Member {
    let (key, engine) = ("rented".to_owned(), "ready".to_owned());
    let mut report = WorkerReport { key, engine, attached_to: 1, ..WorkerReport::default() };
    change(&mut report);
    let (role, address) = (MemberRole::Learner.into(), format!("worker://gpu-{node}"));
    let worker = Member { role, address, worker: Some(report), ..member(node, "toy@a") };
    labelled(worker, atelier_proto::metadata::EPHEMERAL_LABEL, "true")
}

pub(crate) fn labelled(mut member: Member, key: &str, value: &str) -> Member {
    member.labels.insert(key.to_owned(), value.to_owned());
    member
}

pub(crate) fn level(finding: &Finding) -> &'static str {
    match finding.level() {
        FindingLevel::Ok => "ok",
        FindingLevel::Warn => "warn",
        _ => "fail",
    }
}
