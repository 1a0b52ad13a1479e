//! Clients that submit and cancel without a pause, and what they were told: so much must be there, whatever happens to the
//! peers meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::{Cluster, picture};
use atelier_client::{Client, JobId, Phase};
use tokio::task::JoinHandle;

/// As many as keep a small cluster busy.
const WRITERS: u64 = 6;

/// What was acknowledged: whether a job was cancelled too.
pub type Acknowledged = BTreeMap<JobId, bool>;

/// The clients at work.
pub struct Writers {
    tasks: Vec<JoinHandle<()>>,
    told: Arc<Mutex<Acknowledged>>,
}

impl Writers {
    /// Begins to write, at each peer.
    pub fn start(cluster: &Cluster) -> Writers {
        let told = Arc::<Mutex<Acknowledged>>::default();
        let peers = cluster.ids();
        let writer = |at: usize| {
            let client = cluster.client_of(peers[at % peers.len()]);
            tokio::spawn(write(client, told.clone()))
        };
        Writers { tasks: (0..WRITERS as usize).map(writer).collect(), told }
    }

    /// Waits for the first acknowledgement.
    pub async fn begun(&self) {
        while self.told.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
    }

    /// Ends the clients and returns what they were told, which is something.
    pub async fn end(self) -> Acknowledged {
        for task in self.tasks {
            task.abort();
            assert!(task.await.is_err_and(|end| end.is_cancelled()), "a writer ended by itself");
        }
        let told = self.told.lock().unwrap().clone();
        assert!(!told.is_empty());
        told
    }
}

/// Submits for ever, and cancels some; notes what was acknowledged and nothing else.
async fn write(client: Client, told: Arc<Mutex<Acknowledged>>) {
    for seed in 0..u64::MAX {
        let Ok(accepted) = client.submit_request(&picture("a cat", seed, 0)).await else {
            continue;
        };
        told.lock().unwrap().insert(accepted.job, false);
        if seed % 3 != 0 && client.cancel(accepted.job).await.is_ok() {
            told.lock().unwrap().insert(accepted.job, true);
        }
    }
}

/// Asks peers that have one state for whatever was acknowledged.
pub async fn look_for(cluster: &Cluster, acknowledged: &Acknowledged) {
    // Each is asked for its share of the jobs.
    let clients: Vec<Client> = cluster.ids().into_iter().map(|id| cluster.client_of(id)).collect();
    for ((job, cancelled), client) in acknowledged.iter().zip(clients.iter().cycle()) {
        let found = client.job_info(*job).await;
        let found = found.unwrap_or_else(|error| panic!("{job} was acknowledged: {error}"));
        // A cancellation that nobody was told of may have come through.
        let expected =
            found.phase == Phase::Cancelled || (!cancelled && found.phase == Phase::Queued);
        assert!(expected, "{job} is {:?}, cancelled: {cancelled}", found.phase);
    }
}
