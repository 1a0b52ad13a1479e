//! What a thousand workers cost the leader, and what is lost when half of them and the leader die.

use std::time::{Duration, Instant};

use atelier_client::Scaling;
use tokio::time::sleep;

use crate::crowd::Crowd;
use crate::worker::JOB;
use crate::{Bench, PERIOD, Period, ledger};

impl Bench {
    /// Returns the leader's milliseconds per job with a few workers, and their jobs per second.
    pub(crate) async fn small_crowd(&mut self, token: &str, workers: usize) -> (f64, f64) {
        let crowd = Crowd::start(&self.cluster, token, workers, JOB);
        self.until("all are ready", |it| it.slots == workers as u64).await;
        let rate = workers as f64 / JOB.as_secs_f64();
        let period = self.saturate(workers, rate).await;
        self.until("the queue is empty", is_empty).await;
        crowd.stop();
        self.until("all have left", |it| it.ephemeral_workers == 0).await;
        (self.cost_per_job(workers, &period).await, rate)
    }

    /// Its engines are as much slower as they are more, so the cluster stores images at the same `rate`.
    pub(crate) async fn large_crowd(&mut self, token: &str, workers: usize, small: (f64, f64)) {
        let ((small_cost, rate), alone) = (small, self.measure().await);
        let job = Duration::from_secs_f64(workers as f64 / rate);
        let [doomed, survivors] = [workers / 2, workers.div_ceil(2)]
            .map(|half| Crowd::start(&self.cluster, token, half, job));
        let joined = self.until("all are ready", |it| it.slots == workers as u64).await;
        self.report.row(
            &format!("from 0 to {workers} ready workers"),
            format!("{:.1} s", joined.as_secs_f64()),
            "all start at once".to_owned(),
        );
        self.idle_cost(workers, &alone).await;

        let period = self.saturate(workers, rate).await;
        let leader = self.leader().await;
        drop(doomed);
        self.cluster.kill(&[leader]);
        let killed_ms = crate::unix_ms();
        survivors.hurry();
        sleep(Duration::from_secs(10)).await;
        self.cluster.start_with_model(leader);
        self.cluster.until_ready(leader);
        self.until("the queue is empty", is_empty).await;
        survivors.stop();
        self.until("all have left", |it| it.ephemeral_workers == 0).await;

        let cost = self.cost_per_job(workers, &period).await;
        self.costs.row(
            "a job in the large fleet against one in the small fleet",
            format!("{:.2} ×", cost / small_cost),
            format!("engines take {:.1} s and {} s", job.as_secs_f64(), JOB.as_secs()),
        );
        let jobs = ledger::jobs(&self.admin).await;
        let moved = jobs.iter().filter(|it| it.leases > 1 && it.finished_ms > Some(killed_ms));
        self.report.row(
            &format!(
                "jobs that moved when {} busy workers and the leader were killed",
                workers / 2
            ),
            moved.count().to_string(),
            "any above that number ran on a surviving worker; the leader was down for 10 s".into(),
        );
    }

    async fn idle_cost(&mut self, workers: usize, alone: &Period) {
        let idle = self.measure().await;
        let cpu = (idle.cpu - alone.cpu) / workers as f64;
        let memory = (idle.megabytes - alone.megabytes) / workers as f64;
        self.costs.row(
            &format!("each of {workers} idle workers"),
            format!("{cpu:.3} ms of CPU a second, {memory:.2} MB"),
            format!(
                "{:.0} ms a second and {:.0} MB in all; {:.0} ms and {:.0} MB without workers",
                idle.cpu, idle.megabytes, alone.cpu, alone.megabytes
            ),
        );
    }

    /// Starts the workers' first jobs one by one, so that they end evenly spread. Then measures
    /// the leader while a queue keeps all of them busy.
    async fn saturate(&mut self, workers: usize, rate: f64) -> Period {
        let begun = Instant::now();
        for number in 0..workers {
            let due = Duration::from_secs_f64(number as f64 / rate);
            sleep(due.saturating_sub(begun.elapsed())).await;
            self.ledger.submit(1).await;
        }
        self.ledger.submit((rate * (PERIOD.as_secs_f64() + 5.0)) as usize).await;
        self.measure().await
    }

    async fn cost_per_job(&mut self, workers: usize, period: &Period) -> f64 {
        let jobs = ledger::jobs(&self.admin).await;
        let ends = jobs.iter().filter_map(|job| job.finished_ms);
        let rate =
            ends.filter(|it| period.unix_ms.contains(it)).count() as f64 / PERIOD.as_secs_f64();
        self.costs.row(
            &format!("each job, with {workers} workers"),
            format!("{:.1} ms of CPU", period.cpu / rate),
            format!(
                "{rate:.1} jobs/s; {:.0} ms a second and {:.0} MB in all",
                period.cpu, period.megabytes
            ),
        );
        period.cpu / rate
    }
}

fn is_empty(signal: &Scaling) -> bool {
    signal.jobs_waiting + signal.jobs_running == 0
}
