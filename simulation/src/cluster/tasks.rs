//! Runs the operator's tasks, each at its time and beside the others.

use super::chronicle::Event;
use super::clients::{self, Reach};
use super::context::{Context, persist, retry};
use super::features::{Feature, Key, Task};
use super::files::{CONTROLNET, controlnet, lora, lora_name};
use super::fleet::{dishonest, keys};
use super::operator::HOW;
use super::rest::Machine;
use super::sites::Site;
use super::{erasure, intruder, pools, rollouts};
use atelier_client::{
    AnonymousAccess, Author, Client, Error, KeyRole, MutePlan, NewKey, Replacement,
};
use atelier_ports::Log;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::control_nets_client::ControlNetsClient;
use atelier_proto::client::v1::models_client::ModelsClient;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time before a drill's mute begins.
const MUTE_DELAY: Duration = Duration::from_secs(1);
/// How long the operator waits for one upload, or for a backup.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(super) fn play(context: &Arc<Context>) {
    if context.setup.has(Feature::Secure) {
        context.operator.use_key(Key::Root);
        intruder::start(context, None);
    }
    let peers: Vec<u64> = (1..=context.plan.shape.endpoints()).collect();
    let client = clients::operator(&context.operator, context.plan.shape.seed, &peers);
    for (at_ms, task) in context.plan.tasks() {
        if matches!(task, Task::Rehearse | Task::StartNamesake | Task::WipeAll) {
            continue;
        }
        let pending = context.pending(format!("{task:?}"));
        let operator = Operator {
            context: context.clone(),
            client: client.clone(),
            author: Author::default(),
        };
        tokio::spawn(async move {
            let (context, _pending) = (&operator.context, pending);
            context.sleep_until(at_ms).await;
            context.onlooker.tell(Event::Act { text: format!("{task:?}") });
            let is_done = operator.run(task).await.unwrap_or(false);
            let outcome = if is_done { "done" } else { "not done" };
            context.onlooker.tell(Event::ActEnds { text: format!("{task:?}: {outcome}") });
            if is_done {
                context.count(&format!("operator {}", task.name()));
            }
        });
    }
}

struct Operator {
    context: Arc<Context>,
    client: Client,
    author: Author,
}

impl Operator {
    /// Returns whether the cluster did it; `None` if that is unknown.
    async fn run(&self, task: Task) -> Option<bool> {
        let Operator { context, client, author } = self;
        match task {
            Task::CreateKey(key) => self.create_key(key).await,
            Task::RevokeKey(key) => {
                retry(|_| async { client.revoke_key(key.name(), author).await.ok() }).await?;
                intruder::start(context, Some(key));
                Some(true)
            }
            Task::Close => {
                retry(|_| async { client.set_anonymous(AnonymousAccess::None, author).await.ok() })
                    .await?;
                intruder::start(context, None);
                Some(true)
            }
            Task::AddLora(number) => retry(|attempt| self.add_lora(number, attempt)).await,
            Task::RemoveLora(number) => {
                retry(|_| async { decided(client.remove_lora(&lora_name(number), author).await) })
                    .await
            }
            Task::AddControlNet => retry(|attempt| self.add_controlnet(attempt)).await,
            Task::RemoveModel(version) => {
                retry(|_| async {
                    decided(client.remove_model(&format!("v{version}"), author).await)
                })
                .await
            }
            Task::BackUp { peer, full } => {
                let client = context.client_of(&context.operator, peer);
                let made = timeout(WAIT_MAX, client.back_up_to_storage(full)).await.ok()?.ok()?;
                Some(made.is_some())
            }
            Task::SwitchRegion(for_s) => self.switch_region(for_s).await,
            Task::Drill { site, for_s } => self.drill(site, Duration::from_secs(for_s)).await,
            Task::ReplaceWorkerKey => {
                keys::replace(context).await;
                Some(true)
            }
            Task::EraseTenant => erasure::run(context, client).await.map(|()| true),
            Task::ChangeVote { peer, votes, timeout_ms } => {
                let change = async {
                    match votes {
                        true => client.promote_member(peer, HOW).await,
                        false => client.demote_member(peer, HOW).await,
                    }
                };
                decided(timeout(Duration::from_millis(timeout_ms), change).await.ok()?)
            }
            Task::ReplaceOnce { leaves, comes } => self.replace_once(leaves, comes).await,
            Task::ListTenants { both } => {
                pools::list_tenants(context, both).await;
                Some(true)
            }
            Task::AdmitDishonestWorker(for_s) => {
                dishonest::run(context, Duration::from_secs(for_s)).await.map(|()| true)
            }
            Task::Rehearse | Task::StartNamesake | Task::WipeAll => {
                unreachable!("{task:?} needs a cluster of its own")
            }
        }
    }

    /// Retries for as long as it takes: an upgrade may have to come first.
    async fn replace_once(&self, leaves: u64, comes: u64) -> Option<bool> {
        let mut status = self.context.host(comes).peer()?.raft().status();
        let by = Replacement::Learner(status.borrow().node.0);
        tokio::select! {
            biased;
            voting = status.wait_for(|it| it.voters.contains(&it.node)) => Some(voting.is_ok()),
            replaced = self.client.replace_member(leaves, &by, HOW) => decided(replaced),
        }
    }

    async fn create_key(&self, key: Key) -> Option<bool> {
        let is_admin = matches!(key, Key::Root | Key::FormerAdmin);
        let new =
            NewKey::new(key.name(), if is_admin { KeyRole::Admin } else { KeyRole::Generate });
        let create = async {
            while self.client.create_key(&key.secret(), &new, &self.author).await.is_err() {
                sleep(Duration::from_secs(3)).await;
            }
        };
        timeout(Duration::from_millis(self.context.plan.shape.heal_ms), create).await.ok()?;
        if key == Key::Root {
            self.context.operator.use_key(key);
        }
        Some(true)
    }

    async fn add_lora(&self, number: u64, attempt: u64) -> Option<bool> {
        let (caller, machine) =
            (&self.context.operator, 1 + (number + attempt) % self.context.plan.shape.endpoints());
        let mut models = ModelsClient::new(caller.line("operator", &caller.address(machine)).ok()?);
        let add = async {
            let weights = Some(rollouts::upload(&mut models, lora(number)).await?);
            let files = Some(wire::LoraFiles { weights, config: None });
            models
                .add_lora(wire::AddLoraRequest { name: lora_name(number), files, author: None })
                .await
        };
        timeout(WAIT_MAX, add).await.ok()?.ok().map(|_| true)
    }

    async fn add_controlnet(&self, attempt: u64) -> Option<bool> {
        let (caller, machine) =
            (&self.context.operator, 1 + attempt % self.context.plan.shape.endpoints());
        let line = caller.line("operator", &caller.address(machine)).ok()?;
        let add = async {
            let file = rollouts::upload(&mut ModelsClient::new(line.clone()), controlnet()).await?;
            let (name, file) = (CONTROLNET.to_owned(), Some(file));
            let request = wire::AddControlNetRequest { name, file, author: None };
            ControlNetsClient::new(line).add_control_net(request).await
        };
        timeout(WAIT_MAX, add).await.ok()?.ok().map(|_| true)
    }

    async fn switch_region(&self, for_s: u64) -> Option<bool> {
        let switch =
            async |region| decided(self.client.switch_region(region, false, &self.author).await);
        let is_switched = retry(|_| switch(Some(Site::South.name()))).await;
        sleep(Duration::from_secs(for_s)).await;
        // It is refused while the primary is unhealthy.
        persist(|_| async { switch(None).await.filter(|is_done| *is_done) }).await;
        is_switched
    }

    async fn drill(&self, site: Site, duration: Duration) -> Option<bool> {
        let context = &self.context;
        let hosts =
            context.hosts.iter().filter(|host| Site::of(host.id) == site && host.peer().is_some());
        let machines: Vec<u64> = hosts.map(|host| host.id).collect();
        let targets = machines.iter().map(|it| context.onlooker.node_of(*it)).collect();
        let plan = MutePlan { targets, duration, delay: MUTE_DELAY, author: self.author.clone() };
        self.client.check_mute(&plan).await.ok()?;
        let at = context.ledger().impaired.len();
        context.ledger().impaired.push((context.now_ms(), u64::MAX / 2, Some(site)));
        let mute =
            async |machine| context.client_of(&context.operator, machine).mute(&plan).await.is_ok();
        let muted = join_all(machines.into_iter().map(mute)).await;
        sleep(MUTE_DELAY + duration).await;
        context.ledger().impaired[at].1 = context.now_ms();
        Some(muted.contains(&true))
    }
}

/// Returns whether a request was carried out or refused; `None` if it should be repeated.
fn decided<T>(result: Result<T, Error>) -> Option<bool> {
    match result {
        Ok(_) => Some(true),
        Err(Error::NotFound { .. } | Error::Conflict { .. } | Error::Invalid { .. }) => Some(false),
        Err(_) => None,
    }
}
