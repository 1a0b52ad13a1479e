//! Keeping jobs without object storage.

use super::*;
use crate::archive::{check_star_in_advance, check_star_space};
use atelier_artifacts::CacheUsage;
use atelier_state::{SetSettings, SettingChange, SettingValue};

/// Job 1 of the tenant `ada` is starred, and has 3 bytes.
async fn world_with_star() -> World {
    let world = world();
    raise_to(&world, features::STARS);
    world.register(1);
    complete(&world, JobId(1), "ada", true, "png".into()).await;
    world
}

#[tokio::test(start_paused = true)]
async fn a_starred_job_is_listed_and_causes_no_finding() {
    let (world, ada) = (world_with_star().await, keyed(Role::Generate, "ada"));
    let page = world.gateway.archive.read_kept_jobs(&ada, None, None, false).await.expect("listed");
    assert_eq!(Vec::from_iter(page.jobs.iter().map(wire::Job::archive)), [Pending]);
    assert!(world.gateway.archive.can_keep() && world.gateway.archive.uses_stars());
    let state = world.gateway.replica.view().state;
    assert_eq!(crate::diagnostics::archive::check(&state, None, u64::MAX), None);
    assert_eq!(atelier_cluster::status::backlog_age_s(&state, u64::MAX), 0);
}

#[tokio::test(start_paused = true)]
async fn a_refused_star_names_its_limit_and_the_remedy() {
    let (world, ada) = (world_with_star().await, keyed(Role::Generate, "ada"));
    for (expected_version, key) in [(0, "stars.jobs_max"), (1, "stars.tenant_jobs_max")] {
        let change = SettingChange { key: key.to_owned(), value: Some(SettingValue::Number(1)) };
        let (changes, author) = (vec![change], Default::default());
        world.log.apply(&[Command::SetSettings(SetSettings { expected_version, changes, author })]);
        let refused =
            world.gateway.submissions.submit_job(&ada, kept_cat()).await.expect_err("refused");
        assert_eq!(refused.code(), Code::FailedPrecondition);
        let message = refused.message();
        assert!(
            message.contains(&format!("{key} is 1")) && message.contains("--undo"),
            "{message}"
        );
    }
    world
        .gateway
        .submissions
        .submit_job(&ada, cat())
        .await
        .expect("a job without a star is accepted");
}

#[tokio::test(start_paused = true)]
async fn stars_leave_half_of_a_limited_image_store() {
    let state = world_with_star().await.gateway.replica.view().state;
    let store = Some(CacheUsage { bytes: 3, bytes_max: 20, is_full: false });
    assert!(check_star_space(&state, store, 7).is_ok());
    let refused = check_star_space(&state, store, 8).expect_err("refused");
    assert!(refused.message().contains("jobs.image_store_mb_max"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_job_with_very_large_images_is_not_starred_in_advance() {
    let state = world_with_star().await.gateway.replica.view().state;
    let outpainted = |result_width: u32| {
        let editing =
            Some(wire::Editing { result_width, result_height: 2_048, ..Default::default() });
        let asked = wire::TextToImage { width: 64, height: 64, editing, ..Default::default() };
        let parameters = prost::Message::encode_to_vec(&asked).into();
        atelier_state::Submit::new(JobId(2), "text_to_image/v6", parameters)
    };
    assert!(check_star_in_advance(&state, &outpainted(2_048)).is_ok());
    let refused = check_star_in_advance(&state, &outpainted(6_000)).expect_err("refused");
    assert!(refused.message().contains("6000x2048"), "{refused}");
}
