//! Every run that ever showed a fault, as a plan. A plan keeps its meaning when seeds lose theirs.
//!
//! | plan | what it showed |
//! |---|---|
//! | submitted-again-after-forget | a repeat of a submit that comes after Forget makes the job anew; the checker of executions counted both lives as one |
//! | begun-late-in-an-earlier-life | a worker with a slow view begins under a lease of a job that was forgotten since; the same checker |
//! | leader-waits-without-a-tick | a round of the leader is lost while the clients rest; the model of its loop had stopped its tick and never looked again |
//! | a-leader-with-a-wrong-clock | a bug of the product: a leader whose clock is weeks ahead forgets jobs that have just ended; shown again by the planted bug `own-clock-counts`, from which the plan was cut down |
//! | a-newcomer-with-two-ids | a bug of the product: a newcomer asks again at a peer that lags and is given a second id; nobody ever comes under the first |
//! | a-firewall-that-refuses | written by hand: the others take a leader for dead that lives, and elect while its lease lasts; the planted bug `lease-believed` has it say that a job does not exist which the next leader has accepted |
//! | a-demotion-that-was-not-finished | a bug of the product: a peer whose vote is being taken is removed from the cluster by the next change of members |
//! | two-that-ask-the-same | a bug of the product: of two calls that change a setting alike at the same time, both are told that they made the version |
//! | a-lora-whose-copy-failed | a bug of the product: a failed copy of a LoRA is remembered for a minute, so later jobs have it in one region although both are up |
//! | one-copy-without-a-quorum | a bug of the product: an ephemeral worker settles for one copy while there is no quorum; its result commits after that holder has died, and the image is lost |
//! | a-learner-that-got-no-copies | a bug of the product: a sole voter keeps one copy of the images from before its learner joins, while it runs and while it is down |
//! | a-copy-that-a-slow-link-never-finished | a bug of the product: the copy of a large image times out again and again, although it makes progress |
//! | an-erased-image-that-was-repaired | a bug of the product: a node wakes up with an old state, and copies an erased image to one that has cleared it |
//! | workers-that-come-and-go | written by hand: the only engines are on ephemeral workers, which stop and then vanish together |
//! | a-worker-whose-node-fails | written by hand: during long jobs, a worker loses its node, and then each node fails in turn |
//! | a-revoked-key-and-a-dishonest-worker | written by hand: the workers' key is replaced while jobs run, and a worker with its own key abuses the leases of the others |
//! | a-pool-of-unequal-servers | written by hand: workflows for every model, while the leader and a server fail; one that waits is backed up and restored |
//! | a-greedy-tenant | written by hand: one tenant exceeds the retention limit with images, and then with cancelled jobs |
//! | stars-without-a-bucket | written by hand: a tenant stars more jobs than it may, and then exceeds the retention limit |
//! | webhooks-across-a-failover | written for the planted bugs of webhooks: deliveries are pending during a power cut, and then during a purge |
//! | workers-of-two-sizes | written by hand: one batch fits only the large worker, and one fits none |
//! | a-busy-cluster | written by hand: at its retention limit and with a slow bucket, a cluster without workers is moved to new machines |
//! | a-node-with-another-model | written for the planted bug `lease-to-any-version`: jobs wait while a node with another model is idle |
//! | a-candidate-that-fails-jobs | written for the planted bug `candidate-failure-counts`: a canary that passed its probes fails every job |
//! | two-workers-in-the-primary | written for the planted bug `copy-in-same-region`: both nodes of the primary generate images |
//! | a-standby-that-is-lost | written for the planted bug `vote-moved-across-regions`: the standby's voter is lost, and the only learner is in the primary |

use atelier_simulation::history::Fact;
use atelier_simulation::scenario::{Played, Scenario, World};
use atelier_simulation::timeline;
use std::ffi::OsStr;
use std::fs;
use std::path::Path;

/// Plans that other tests play unchanged, with further assertions. `make test` only reads them here.
const PLAYED_ELSEWHERE: [&str; 9] = [
    "a-busy-cluster.json",
    "a-greedy-tenant.json",
    "a-pool-of-unequal-servers.json",
    "a-revoked-key-and-a-dishonest-worker.json",
    "a-worker-whose-node-fails.json",
    "stars-without-a-bucket.json",
    "webhooks-across-a-failover.json",
    "workers-of-two-sizes.json",
    "workers-that-come-and-go.json",
];

/// A plan of whole peers is one JSON object, one of the core rig has a line for each of its parts.
fn world(path: &Path) -> World {
    match path.extension().and_then(OsStr::to_str) {
        Some("json") => World::Cluster,
        _ => World::Core,
    }
}

#[test]
fn what_failed_once_does_not_fail_again() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/seeds");
    let entries = fs::read_dir(folder).expect("the folder of plans can be read");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    for world_there in [World::Core, World::Cluster] {
        assert!(paths.iter().any(|path| world(path) == world_there), "plans of {world_there:?}");
    }

    let skipped = atelier_testing::rounds(&PLAYED_ELSEWHERE[..], &[]);
    for path in paths {
        let text = fs::read_to_string(&path).expect("a plan can be read");
        let scenario = Scenario::read(world(&path), &text);
        let scenario = scenario.unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        if skipped.iter().any(|name| path.ends_with(name)) {
            continue;
        }

        let played = scenario.play();
        let Some(broken) = played.broken() else { continue };
        let story = match &played {
            Played::Core(run) => {
                run.violation.as_ref().map(|it| timeline::counter_example(&run.history, it))
            }
            _ => None,
        };
        panic!("{}: {broken}\n{}", path.display(), story.unwrap_or_default());
    }
}

#[test]
fn a_plan_of_whole_peers_is_one_for_the_core_rig_too() {
    let (mut faults, mut accepted) = (0, 0);
    // The core rig leaves out the tenant that makes the load of a busy plan.
    for seed in 1..=36 {
        let peers = Scenario::of(World::Cluster, seed).write();
        let core = Scenario::read(World::Core, &peers).expect("the core rig takes it");
        let played = core.play();
        assert_eq!(played.broken(), None, "seed {seed}");
        let Played::Core(run) = played else { panic!("it was played in the core rig") };
        let is = |kind: fn(&Fact) -> bool| run.history.iter().filter(|it| kind(&it.fact)).count();
        faults += is(|fact| matches!(fact, Fact::Fault { .. }));
        accepted += is(|fact| matches!(fact, Fact::Final { .. }));
    }
    assert!(faults > 100 && accepted > 700, "{faults} faults, {accepted} jobs");
}
