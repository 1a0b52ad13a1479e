//! `atelier demo --failover`: kills a worker during a job, and compares the job's result with that of
//! an undisturbed run.

use std::time::Duration;

use atelier_client::{Artifact, Client, Event, Job, JobInfo, JobRequest, NodeId, Phase, Stage};
use tokio::time::{Instant, sleep};

use super::args::{DemoArgs, When};
use super::layout::Layout;
use super::nodes::Peers;
use super::{POLL, able, ready};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::{note, seconds};

/// The toy finishes one image within milliseconds, so its job has so many images and steps.
const TOY_IMAGES: u32 = 12;
const TOY_STEPS: u32 = 16;
/// A job may still finish before its worker is dead.
const TRIES_MAX: usize = 3;

/// Decides whether the demo shows a failover with so many engines.
pub(super) fn is_shown(args: &DemoArgs, engines: usize) -> Result<bool, Failure> {
    let Some(when) = args.failover else { return Ok(false) };
    let (needs, remedy) = match (args.peers, engines) {
        (..3, _) => ("three nodes, so that a majority survives", "use --peers 3"),
        (_, ..2) => ("two engines, and only one fits", "use the toy, or a quantised model"),
        _ => return Ok(true),
    };
    if when == When::Always {
        return Err(Failure::new(Exit::Usage, format!("--failover needs {needs}")).hint(remedy));
    }
    note(&format!("no failover is shown: it needs {needs}"));
    Ok(false)
}

/// Where a worker was killed.
struct Kill {
    node: NodeId,
    image: u32,
    step: u32,
    at: Instant,
    /// Until another worker had the job.
    gap: Option<Duration>,
}

/// Repeats the demo's `first` job with a kill, restarts the node, and returns what happened.
pub(super) async fn show(
    client: &Client,
    layout: &Layout,
    peers: &mut Peers,
    first: &Job,
    mut on_event: impl FnMut(&Event),
) -> Result<Vec<String>, Failure> {
    let Some(image) = &first.parameters else {
        return Err(Failure::new(Exit::Failed, "the first job has no parameters"));
    };
    let (images, steps) = if layout.is_toy { (TOY_IMAGES, TOY_STEPS) } else { (1, image.steps) };
    let request = || {
        let request = JobRequest::new(&image.prompt).raw_prompt(true).seed(image.seed);
        request.width(image.width).height(image.height).steps(steps).images(images)
    };
    let expected = match layout.is_toy {
        true => client.run(&request(), |_, event| on_event(event)).await?.0.artifacts.clone(),
        false => first.artifacts.clone(),
    };

    for _ in 0..TRIES_MAX {
        until_upgraded(client).await;
        let mut kill = None;
        let disturb = |_: &JobInfo, event: &Event| {
            on_event(event);
            observe(event, images, &mut kill, peers);
        };
        // Fetching the images checks their bytes against their digests.
        let (job, _) = client.run(&request(), disturb).await?;
        compare(&expected, &job.artifacts)?;

        let Some(kill) = kill else { continue };
        peers.revive(layout, kill.node).await?;
        ready(peers).await?;
        able(client, peers).await?;
        if job.node != Some(kill.node) {
            return Ok(describe(&kill, &job, images));
        }
    }
    Err(Failure::new(Exit::Failed, "each job finished before its worker could be killed")
        .hint("make the job longer with a larger --size"))
}

/// Waits until the cluster has the feature level of its nodes, from which it records where a job
/// resumes.
async fn until_upgraded(client: &Client) {
    while !client
        .status()
        .await
        .is_ok_and(|status| status.members.iter().all(|member| member.features <= status.features))
    {
        sleep(POLL).await;
    }
}

/// Kills the worker once three eighths of the job are done, and notes when another one has the job.
fn observe(event: &Event, images: u32, kill: &mut Option<Kill>, peers: &Peers) {
    let Some(node) = event.job.node.filter(|_| event.job.phase == Phase::Leased) else { return };
    if let Some(kill) = kill {
        if node != kill.node {
            kill.gap.get_or_insert(kill.at.elapsed());
        }
        return;
    }

    let Some(at) = event.progress.as_ref().filter(|at| at.stage == Stage::Denoise) else { return };
    if 8 * (at.image * at.steps + at.step) >= 3 * images * at.steps {
        peers.kill(node);
        *kill = Some(Kill { node, image: at.image, step: at.step, at: Instant::now(), gap: None });
    }
}

fn compare(expected: &[Artifact], found: &[Artifact]) -> Result<(), Failure> {
    if !expected.is_empty() && found == expected {
        return Ok(());
    }
    let what = "the images after the failover differ from those of the undisturbed run";
    Err(Failure::new(Exit::Failed, what)
        .hint("only engines of one build on one kind of hardware give the same bytes"))
}

fn describe(kill: &Kill, job: &JobInfo, images: u32) -> Vec<String> {
    let place = |image: u32, step: u32| match images {
        1 => format!("step {step}"),
        _ => format!("step {step} of image {}", image + 1),
    };
    let resumed = job.lease_history().pop().map(|it| (it.resumed_image, it.resumed_step));
    let how = match resumed.unwrap_or_default() {
        (0, 0) => "started the job again, since it had no checkpoint yet".to_owned(),
        (image, 0) => format!("resumed the job at image {}", image + 1),
        (image, step) => format!("resumed the job after {}", place(image, step)),
    };
    let later = kill.gap.map(|gap| format!(", {} later", seconds(gap))).unwrap_or_default();
    let result =
        if images == 1 { "the image is".to_owned() } else { format!("all {images} images are") };
    vec![
        format!("node {} was killed after {}", kill.node, place(kill.image, kill.step)),
        format!("node {} {how}{later}", job.node.unwrap_or_default()),
        format!("{result} the same, byte for byte, as in an undisturbed run"),
        format!("node {} is running again", kill.node),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_bytes_fail_the_demo() {
        let image =
            |digest: &str| Artifact { digest: digest.into(), bytes: 1, media_type: String::new() };
        let found = [image("a"), image("b")];
        assert!(compare(&[image("a"), image("b")], &found).is_ok());
        for expected in [vec![image("a"), image("c")], vec![image("a")], Vec::new()] {
            assert_eq!(compare(&expected, &found).map_err(|it| it.exit), Err(Exit::Failed));
        }
    }
}
