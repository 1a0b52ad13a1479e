//! A caller that has lost its access and keeps trying: on every node until that refuses it, and
//! again whenever a node has restarted.

use super::caller::{Caller, secret};
use super::clients::{self, submission};
use super::context::Context;
use super::features::{Feature, Key};
use super::host::Host;
use super::rest::{Broken, Machine, id_in_state};
use crate::checkers::access::Withdrawn;
use atelier_client::{Author, Client, KeyRole, NewKey, Options};
use atelier_ports::Log;
use atelier_state::features;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The number of the first job or key that an intruder tries to create.
const FIRST: u64 = 700_000;
const PAUSE: Duration = Duration::from_secs(1);

/// Starts the holder of a key that was just revoked, or a caller without a key.
pub(super) fn start(context: &Arc<Context>, key: Option<Key>) {
    for host in &context.hosts {
        let (caller, withdrawn) =
            (Caller::new(&context.network, key), Withdrawn::new(context.now_ms()));
        let intruder = Intruder { context: context.clone(), host: host.clone(), key, caller };
        tokio::spawn(intruder.run(withdrawn));
    }
}

/// Checks that no write of an intruder has taken effect, whatever it was told.
pub(super) fn judge(context: &Context) -> Result<(), Broken> {
    let Some(view) = context.newest() else { return Ok(()) };
    for (job, key) in &context.ledger().forbidden {
        if view.state.job(*job).is_some() || view.state.auth().key_named(key).is_some() {
            return Err(("access", format!("the write of {key} was committed without access")));
        }
    }
    Ok(())
}

struct Intruder {
    context: Arc<Context>,
    host: Arc<Host>,
    key: Option<Key>,
    caller: Caller,
}

impl Intruder {
    async fn run(self, mut withdrawn: Withdrawn) {
        let (context, mut starts) = (&self.context, self.host.started.subscribe());
        loop {
            let (started_ms, sent_ms) =
                (context.ms_at(*starts.borrow_and_update()), context.now_ms());
            let is_running = self.host.peer().is_some();
            let (is_served, ()) =
                if is_running { tokio::join!(self.read(), self.write()) } else { (None, ()) };
            match is_served
                .map(|is_served| is_served.then(|| withdrawn.served(sent_ms, started_ms)))
            {
                Some(Some(Ok(()))) => context.count("a node that lags serves a withdrawn key"),
                Some(Some(Err(why))) => return self.accuse(&format!("a read, although {why}")),
                Some(None) => {
                    withdrawn.refused();
                    context.count("a withdrawn access is refused");
                }
                None => {}
            }
            let is_settled = !is_running || is_served == Some(false);
            tokio::select! {
                biased;
                _ = starts.changed() => {}
                () = sleep(PAUSE), if !is_settled => {}
            }
        }
    }

    /// Lists the jobs that the node knows. Returns whether it served or refused that, if it did either.
    async fn read(&self) -> Option<bool> {
        if self.context.setup.has(Feature::Http) && self.host.life().is_multiple_of(2) {
            let fetched =
                self.caller.fetch(self.host.id, "/api/v1/jobs?stale=1&limit=1", None).await;
            return fetched
                .map(|(status, _)| status)
                .filter(|it| [200, 401].contains(it))
                .map(|it| it == 200);
        }
        match self.client().job_infos("", &[], 1, "").await {
            Ok(_) => Some(true),
            Err(error) => error.denial().map(|_| false),
        }
    }

    async fn write(&self) {
        // Below this level, the log does not record who proposed a command.
        let level = self.host.peer().map_or(0, |peer| peer.raft().view().borrow().state.features());
        if level < features::CLUSTER_ID {
            return;
        }
        let number = FIRST + self.context.ledger().forbidden.len() as u64;
        let name = format!("intruder-{number}");
        self.context.ledger().forbidden.push((id_in_state(number), name.clone()));
        let is_accepted = if self.key == Some(Key::FormerAdmin) {
            let new = NewKey::new(name, KeyRole::Admin);
            self.client().create_key(&secret(number), &new, &Author::default()).await.is_ok()
        } else {
            self.client().submit_request(&submission(number)).await.is_ok()
        };
        if is_accepted {
            self.accuse("a write");
        }
    }

    fn client(&self) -> Client {
        let options = Options { stale_reads: true, retries_max: 0, ..Options::default() };
        clients::client_with(
            &self.caller,
            "intruder",
            self.context.plan.shape.seed,
            &[self.host.id],
            options,
        )
    }

    fn accuse(&self, what: &str) {
        let who = self.key.map_or("a caller without a key", Key::name);
        self.context
            .onlooker
            .accuse("access", format!("machine {} allows {who} {what}", self.host.id));
    }
}
