//! A plan that fails is made smaller and fails in the same way; a page tells its story.

use atelier_simulation::cluster::Plan;
use atelier_simulation::core::{Options, Plant, run};
use atelier_simulation::page::Story;
use atelier_simulation::scenario::{Played, Scenario, World};
use atelier_simulation::shrink::shrink;
use atelier_testing::rounds;

/// Runs a plan with a bug.
fn play(scenario: &Scenario) -> Played {
    let Scenario::Core(plan) = scenario else { unreachable!("{scenario:?}") };
    let options = Options { audits: false, plant: Some(Plant::AcceptStaleToken) };
    Played::Core(Box::new(run(plan, options)))
}

/// The property that a plan breaks where the bug is planted.
fn broken(scenario: &Scenario) -> Option<String> {
    play(scenario).broken().map(|broken| broken.property)
}

/// The first seed that shows the bug, when and by which property.
fn failing() -> (Scenario, u64, String) {
    let mut seeds = (1..200).map(|seed| Scenario::of(World::Core, seed));
    let shows = |scenario: Scenario| {
        let played = play(&scenario);
        played.broken().map(|broken| (scenario, played.until_ms(), broken.property))
    };
    seeds.find_map(shows).expect("the bug is found, as another test shows")
}

#[test]
fn a_plan_is_cut_down_to_what_its_failure_needs_and_still_is_a_plan() {
    let (scenario, failed_ms, property) = failing();
    let shrunk = shrink(
        &scenario,
        failed_ms,
        |smaller| broken(smaller).as_ref() == Some(&property),
        || true,
    );
    assert!(shrunk.is_minimal);
    let (before, after) = (scenario.parts(), shrunk.scenario.parts());
    println!("{before} parts became {after} in {} tries", shrunk.tries);
    assert!(3 * after <= before, "{before} parts became {after}");
    let read = Scenario::read(World::Core, &shrunk.scenario.write()).expect("its text is a plan");
    assert_eq!(read, shrunk.scenario);
    assert_eq!(broken(&read), Some(property));
}

#[test]
fn what_comes_after_the_failure_goes_first() {
    let (scenario, failed_ms, property) = failing();
    let mut tried = Vec::new();
    let fails = |smaller: &Scenario| {
        tried.push(smaller.clone());
        broken(smaller).as_ref() == Some(&property)
    };
    shrink(&scenario, failed_ms, fails, || true);
    let Some(Scenario::Core(first)) = tried.first() else { panic!("nothing was tried") };
    let Scenario::Core(whole) = &scenario else { panic!("{scenario:?}") };
    assert!(first.requests.iter().all(|request| request.at_ms <= failed_ms));
    assert!(whole.requests.iter().any(|request| request.at_ms > failed_ms));
}

#[test]
fn a_damaged_plan_is_refused_and_no_failure_of_the_product() {
    let damage = |world: World, old: &str, new: &str| {
        let text = Scenario::of(world, 1).write();
        assert!(text.contains(old), "{text}");
        Scenario::read(world, &text.replacen(old, new, 1)).expect_err("a damaged plan")
    };
    let error = damage(World::Cluster, "\"peers\":3", "\"peers\":0");
    assert_eq!(error, "peers is 0; expected 1 to 9");
    let error = damage(World::Cluster, "\"peer\":1", "\"peer\":99");
    assert!(error.contains(" is 99; expected "), "{error}");
    let error = damage(World::Core, "\"node\":1", "\"node\":99");
    assert!(error.starts_with("the node of a request or a fault is 99; expected 1 to "), "{error}");
}

#[test]
fn a_shrink_without_time_gives_back_what_it_has() {
    let (scenario, failed_ms, property) = failing();
    let mut tries = 0;
    let has_time = || {
        tries += 1;
        tries <= 3
    };
    let shrunk = shrink(
        &scenario,
        failed_ms,
        |smaller| broken(smaller).as_ref() == Some(&property),
        has_time,
    );
    assert!(!shrunk.is_minimal && shrunk.tries == 3);
    assert_eq!(broken(&shrunk.scenario), Some(property));
}

#[test]
fn a_page_shows_processes_leaders_faults_and_operations_of_both_rigs() {
    let cluster = rounds(Plan::brief(1), Plan::of(1));
    for (world, scenario, lanes) in [
        (World::Core, Scenario::of(World::Core, 1), ["leader", "node 1"]),
        (World::Cluster, Scenario::Cluster(cluster), ["machine 1", "operator"]),
    ] {
        let played = scenario.play();
        assert_eq!(played.broken(), None);
        let story = Story::of(&played);
        for name in lanes {
            assert!(story.lanes.iter().any(|lane| lane.name == name), "{name} of {world:?}");
        }
        assert!(!story.faults.is_empty());
        let page = story.page("a seed", None);
        for class in ["life", "lead", "fault", "done"] {
            assert!(page.contains(&format!("<b class={class} ")), "{class} of {world:?}");
        }
        assert!(page.len() < 2_000_000);
    }
}
