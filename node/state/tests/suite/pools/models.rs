//! Workflows go to the worker that has their models loaded.

use super::studio;
use atelier_state::NodeId;
use atelier_state::placement::place_by_models;

#[test]
fn two_models_in_turn_stay_on_a_worker_each() {
    let (mut rig, alive) = (studio(), [NodeId(4), NodeId(5)].into());
    let mut nodes = Vec::new();
    // Odd jobs have one model, and even jobs the other.
    for job in [1, 2, 4, 3, 6, 5] {
        rig.run(&format!("workflow j{job}"));
        let placed = place_by_models(&rig.state, &alive, 1, |job| 1 + job.id().0 as u64 % 2);
        rig.attempt(job, placed[0].node.0, "complete", "");
        nodes.push(placed[0].node.0);
    }
    assert_eq!(nodes, [4, 5, 5, 4, 5, 4]);
}
