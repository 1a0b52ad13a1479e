//! The loss of the primary site, and then of every disk. `make disaster` runs it at full size.

use super::*;
use std::time::Instant;

#[test]
fn images_and_their_bytes_survive_a_lost_site_and_the_loss_of_every_disk() {
    let full_size = std::env::var_os("FULL_SIZE_MODEL").map(|path| Model::full_size(path.into()));
    // The bundled model needs many steps, so that the job is still running when it is looked at.
    let steps = if full_size.is_some() { 4 } else { 50 };
    let sized = |prompt: &str, steps: u32| {
        let mut request = request(prompt);
        (request["width"], request["height"], request["steps"]) =
            (256.into(), 256.into(), steps.into());
        request
    };
    let begun = Instant::now();
    let stage = |name: &str| println!("{:5} s  {name}", begun.elapsed().as_secs());
    let Some(mut cluster) = Production::start(full_size.unwrap_or_else(Model::toy)) else { return };
    stage("the cluster is ready");

    let (kept, first) = keep(&cluster, sized("a cat", 2));
    stage("a job is kept");
    let steps_done = |cluster: &Production| {
        let metrics =
            String::from_utf8(cluster.http(PRIMARY, &cluster.admin_key, "/metrics", None).1);
        metrics
            .unwrap()
            .lines()
            .find(|line| line.starts_with("atelier_steps_total"))
            .map(str::to_owned)
    };
    let before = steps_done(&cluster);
    let interrupted = cluster.submit(PRIMARY, &sized("a dog", steps));
    eventually("the primary has done a step", || (steps_done(&cluster) != before).then_some(()));
    cluster.kill(&[PRIMARY]);
    let second = cluster.image(STANDBY, &interrupted);
    assert_eq!(cluster.until_job(STANDBY, &interrupted, |_| true)["node"], STANDBY);
    stage("the standby has finished the primary's job");
    let real = back_up(&cluster);
    stage("the standby has backed up");

    cluster.lose_all_disks();
    cluster.start_all();
    assert_ne!(back_up(&cluster), real);
    let advice = finding(&cluster, "another cluster with this name");
    assert!(advice.contains(&format!("atelierd restore --config FILE --from {real}")), "{advice}");
    stage("the empty cluster has backed up");

    cluster.lose_all_disks();
    let refused = restore(&cluster, &cluster.minio.url(), &[]);
    assert!(refused.code == 1 && refused.text.contains(&real), "{}", refused.text);
    restore(&cluster, &real, &[]).ok();
    stage("the old cluster is restored");
    start_restored(&mut cluster);
    stage("all nodes have joined");
    assert!(
        cluster.image(STANDBY, &kept) == first && cluster.image(PRIMARY, &interrupted) == second
    );
    for (request, image) in [(sized("a cat", 2), first), (sized("a dog", steps), second)] {
        let again = cluster.submit(PRIMARY, &request);
        assert!(cluster.image(PRIMARY, &again) == image, "{request} gives other bytes");
    }
    stage("the same requests give the same bytes");
}
