//! Which tenants may use a pool, the settings that list them, and keys that are confined to a pool.

use super::{ask, refused, studio};
use crate::registry::rig::{Rig, STABLE, report};
use crate::story::{check, command};
use crate::workers::{ADDRESS, by, create_key, create_pool_key, enroll, id_of, is_invalid};
use atelier_state::capacity::WorkerMemory;
use atelier_state::fleet::FleetChange;
use atelier_state::limits::SETTINGS_CHANGES_MAX;
use atelier_state::pools::PoolRefusal;
use atelier_state::{Author, Command, NodeId, Refusal, Reply, SetSettings};

#[test]
fn a_comfyui_pool_admits_only_the_default_tenant_until_it_lists_others() {
    check(
        "raise 21 -> done
         add-pool studio -> done
         workflow j1 tenant=acme -> refused: Pool(Tenant)
         list v0 pools.tenants.studio2 +acme -> done
         workflow j1 tenant=acme -> refused: Pool(Tenant)
         list v1 pools.tenants.studio +acme -> done
         workflow j1 tenant=acme -> accepted j1 at 7
         workflow j2 -> refused: Pool(Tenant)
         workflow j2 tenant=* -> refused: Pool(Tenant)
         list v2 pools.tenants.studio -acme +beta -> done
         workflow j1 tenant=acme -> repeat of j1 at 7
         workflow j2 tenant=acme -> refused: Pool(Tenant)
         list v3 pools.tenants.studio +* -> done
         workflow j2 tenant=acme -> accepted j2 at 14
         list v4 pools.tenants.studio -* -beta -> done
         workflow j3 tenant=beta -> refused: Pool(Tenant)
         workflow j3 -> accepted j3 at 17",
    );
}

#[test]
fn a_pool_of_image_servers_admits_everyone_until_it_lists_tenants() {
    check(
        "raise 21 -> done
         add-pool sglang protocol=openai-images -> done
         submit j1 tenant=acme queue=sglang kind=openai_images/v1 -> accepted j1 at 3
         list v0 pools.tenants.sglang +beta -> done
         submit j2 tenant=acme queue=sglang kind=openai_images/v1 -> refused: Pool(Tenant)",
    );
}

#[test]
fn a_list_is_stored_by_item_and_is_no_number() {
    let state = check(
        "raise 21 -> done
         set v0 comfy.pool=1 -> refused: comfy.pool: expected a list of names, got a number or a flag
         list v0 comfy.pool +a +b -> refused: comfy.pool: expected one pool, got 2
         list v0 comfy.pool +a/b -> refused: comfy.pool=a/b: expected a setting, got an unknown one; list them first
         list v0 comfy.pool +a -> done
         list v1 comfy.pool -a +b -> done
         list v2 pools.tenants.b +x=y +acme -> done
         settings -> none",
    );
    let settings = state.settings();
    let lists = settings.lists().into_iter().filter(|it| !it.items.is_empty());
    let lists = lists.map(|it| (it.key, it.items.join(","), it.version));
    let expected = [("comfy.pool", "b", 2), ("pools.tenants.b", "acme,x=y", 3)];
    assert_eq!(Vec::from_iter(lists), expected.map(|it| (it.0.to_owned(), it.1.to_owned(), it.2)));
    assert_eq!(settings.comfy_pool(), Some("b"));
    assert!(state.trail().any(|it| it.act == "set comfy.pool-=a, comfy.pool+=b"));
}

#[test]
fn the_changes_of_a_list_are_its_difference_and_all_lists_are_bounded() {
    let mut rig = studio();
    let set = |rig: &mut Rig, key: &str, items: &[&str]| {
        let changes = rig.state.settings().list_changes(key, items)?;
        let (expected_version, author) = (rig.state.settings_version(), Author::default());
        let set = Command::SetSettings(SetSettings { expected_version, changes, author });
        Ok::<_, String>(rig.state.apply(rig.state.applied(), &set))
    };
    let key = "pools.tenants.studio";
    for items in [&["b", "a", "a"][..], &["c", "b"]] {
        assert_eq!(set(&mut rig, key, items), Ok(Reply::Done));
    }
    assert_eq!(rig.state.pool_tenants("studio"), ["b", "c"]);
    assert_eq!(rig.state.settings().list_changes(key, &["b", "c"]), Ok(Vec::new()));
    let names = Vec::from_iter((0..SETTINGS_CHANGES_MAX).map(|it| it.to_string()));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    for (key, items) in [(key, &[""][..]), (key, &names[..]), ("queue.paused", &[][..])] {
        assert!(set(&mut rig, key, items).is_err(), "{key} {items:?}");
    }
    let is_full = |pool: &usize| {
        set(&mut rig, &format!("pools.tenants.p{pool}"), &names).is_ok_and(|it| is_invalid(&it))
    };
    assert_eq!((0..100).find(is_full), Some(4_096 / SETTINGS_CHANGES_MAX - 1));
}

/// Returns a worker with a key for `studio`, and one with a key for any queue.
fn workers(rig: &mut Rig) -> [NodeId; 2] {
    for key in [create_pool_key(1, "confined", "studio"), create_key(2, "plain")] {
        assert_eq!(rig.apply(&key), Reply::Done);
    }
    [1, 2].map(|key| id_of(rig.apply(&enroll(Some(key), key))))
}

fn register(rig: &mut Rig, worker: NodeId, verb: &str, options: &str) -> Reply {
    rig.apply(&by(worker, command(&format!("{verb} n{worker} address={ADDRESS} {options}"))))
}

#[test]
fn a_key_for_a_pool_needs_level_21_and_keeps_its_pool() {
    let key = create_pool_key(1, "confined", "studio");
    assert_eq!(Rig::at_level(20).apply(&key), Reply::Refused(Refusal::Unsupported(20)));
    let mut rig = studio();
    assert_eq!([(); 2].map(|()| rig.apply(&key)), [Reply::Done, Reply::Done]);
    for other in [
        create_key(1, "confined"),
        create_pool_key(1, "confined", "other"),
        create_pool_key(2, "second", "no pool"),
    ] {
        assert!(is_invalid(&rig.apply(&other)), "{other:?}");
    }
}

#[test]
fn a_confined_key_serves_its_pool_and_a_plain_one_any() {
    let mut rig = studio();
    let [confined, plain] = workers(&mut rig);
    for (verb, options) in [("register", ""), ("join", "serves=other")] {
        assert_eq!(register(&mut rig, confined, verb, options), refused(PoolRefusal::KeyScope));
        assert_eq!(register(&mut rig, plain, verb, options), Reply::Done);
    }
    assert!(is_invalid(&register(&mut rig, confined, "register", "serves=studio")));
    assert_eq!(register(&mut rig, confined, "join", "serves=studio"), Reply::Done);
    assert_eq!(rig.apply(&by(confined, command(&format!("catalog n{confined} a")))), Reply::Done);
}

#[test]
fn a_confined_worker_neither_sees_nor_changes_the_models() {
    let mut rig = studio();
    rig.accept(report(1, STABLE));
    let [confined, plain] = workers(&mut rig);
    for (worker, is_allowed) in [(confined, false), (plain, true)] {
        let part = rig.state.part(worker, []);
        assert_eq!([!part.registry.versions.is_empty(), part.target.is_some()], [is_allowed; 2]);
        let memory = FleetChange::ReportMemory(worker, WorkerMemory::new("cpu", "toy", 5, 8_000));
        for own in [Command::ChangeFleet(memory), Command::registry(report(worker.0, STABLE), 7)] {
            assert_eq!(!is_invalid(&rig.apply(&by(worker, own.clone()))), is_allowed, "{own:?}");
        }
    }
}

#[test]
fn no_worker_manages_pools_or_speaks_for_another() {
    let mut rig = studio();
    assert_eq!(ask(&mut rig, "add-pool empty"), Reply::Done);
    let other = format!("join n4 serves=studio address={ADDRESS}");
    for worker in workers(&mut rig) {
        for line in ["add-pool new", "remove-pool empty", "catalog n4 a", &other] {
            assert!(is_invalid(&rig.apply(&by(worker, command(line)))), "{line}");
        }
    }
}
