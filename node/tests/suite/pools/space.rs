//! Results and uploads on small disks.

use super::*;
use crate::support::disk::{Disk, with_own_mounts};
use std::process::Command;

/// Moves the stopped nodes' data to disks of these sizes.
fn move_to_disks(cluster: &mut Production, megabytes: &[u64]) -> Vec<Disk> {
    cluster.kill(&Production::NODES);
    let disks = (1..).zip(megabytes).map(|(node, megabytes)| {
        let [data, moved] =
            ["", ".old"].map(|it| cluster.path(&format!("atelier-data-{node}{it}")));
        std::fs::rename(&data, &moved).unwrap();
        let disk = Disk::mounted(data.with_extension("image"), data, megabytes << 20);
        let copy = Command::new("cp").arg("-aT").arg(moved).arg(&disk.place).status();
        assert!(copy.unwrap().success());
        disk
    });
    let disks = disks.collect();
    cluster.start_all();
    disks
}

#[test]
fn an_oversized_result_waits_alone() {
    with_own_mounts("pools::space::an_oversized_result_waits_alone", || {
        let Some((mut cluster, [server])) = start([Options::default()]) else { return };
        // The second node's limit fits its disk.
        let config = cluster.read("peer-2.toml");
        let mut config: toml::Table = config.parse().unwrap();
        config
            .entry("jobs")
            .or_insert(toml::Table::new().into())
            .as_table_mut()
            .unwrap()
            .insert("image_store_mb_max".into(), 50.into());
        cluster.write("peer-2.toml", config.to_string());
        let _disks = move_to_disks(&mut cluster, &[128, 128]);
        let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
        files(&cluster, PRIMARY, &run(&cluster, &graphs::plain(1)));

        let video = cluster.submit_workflow(PRIMARY, &graphs::video(100 << 20));
        let waiting = cluster.until_job(PRIMARY, &video, |job| job["waiting_reason"] == "storage");

        assert!(waiting.to_string().contains("no node has space for the result"), "{waiting}");
        for _ in 0..3 {
            files(&cluster, PRIMARY, &run(&cluster, &graphs::video(5 << 20)));
        }
        assert_eq!(cluster.get(PRIMARY, &format!("/api/v1/jobs/{video}"))["phase"], "queued");
    });
}

#[test]
fn a_result_whose_reserved_space_disappears_frees_its_worker() {
    with_own_mounts(
        "pools::space::a_result_whose_reserved_space_disappears_frees_its_worker",
        || {
            let Some((mut cluster, [server])) = start([Options::default()]) else { return };
            let disks = move_to_disks(&mut cluster, &[320, 320]);
            let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
            let used = |disk: &Disk| {
                let found = rustix::fs::statvfs(&disk.place).unwrap();
                (found.f_blocks - found.f_bfree) * found.f_frsize
            };
            let before = used(&disks[0]);

            // Once the first part arrives, the rest loses its space.
            let video = cluster.submit_workflow(PRIMARY, &graphs::video(150 << 20));
            let deadline = std::time::Instant::now() + crate::support::PATIENCE;
            while disks.iter().all(|disk| used(disk) < before + (16 << 20)) {
                assert!(std::time::Instant::now() < deadline, "no part arrives");
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
            for disk in &disks {
                let ballast = std::fs::File::create(disk.place.join("ballast")).unwrap();
                rustix::fs::fallocate(ballast, rustix::fs::FallocateFlags::empty(), 0, 120 << 20)
                    .unwrap();
            }

            let waiting =
                cluster.until_job(PRIMARY, &video, |job| job["waiting_reason"] == "storage");
            assert!(waiting.to_string().contains("no node has space for the result"), "{waiting}");
            files(&cluster, PRIMARY, &run(&cluster, &graphs::plain(1)));
        },
    );
}

#[test]
fn a_full_node_accepts_what_another_can_store() {
    with_own_mounts("pools::space::a_full_node_accepts_what_another_can_store", || {
        let Some((mut cluster, [server])) = start([Options::default()]) else { return };
        let disks = move_to_disks(&mut cluster, &[128]);
        let _worker = cluster.start_pool_worker("worker", &cluster.add_pool(), &server, &[]);
        files(&cluster, PRIMARY, &run(&cluster, &graphs::plain(1)));

        // What is left is the log's.
        let disk = rustix::fs::statvfs(&disks[0].place).unwrap();
        let ballast = vec![1; (disk.f_bavail * disk.f_frsize) as usize - (20 << 20)];
        std::fs::write(disks[0].place.join("ballast"), ballast).unwrap();
        eventually("the node notices", || {
            cluster.cli(&["doctor"]).text.contains("reserve").then_some(())
        });

        assert_eq!(pixels(&files(&cluster, PRIMARY, &run(&cluster, &graphs::plain(2)))), plain(2));
    });
}
