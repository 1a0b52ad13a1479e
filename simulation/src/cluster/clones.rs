//! Starts a copy of a running peer's disk on another machine, and checks that the copy retires.

use super::context::Context;
use super::hardware::{Hardware, address};
use super::network::SimulatedDial;
use super::rest::Machine;
use atelier_peer::peer::{Peer, StartError};
use atelier_ports::tasks::Group;
use atelier_ports::{Dial, DialError, Line, Purpose};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The machine of a clone. It is none of the plan's.
const MACHINE: u64 = 99;

/// Runs the clone until `until`, and then tries whether its disk starts again.
pub(super) async fn run(context: &Context, peer: u64, until: Instant) {
    let original = context.host(peer);
    if original.peer().is_none() {
        return;
    }
    let clock = original.hardware.clock.clone();
    let copy = Hardware::new(peer, &context.plan.shape, &context.setup, None, clock);
    copy.disk.put_back(&original.hardware.disk.image());

    // Some clones keep the original's address in their configuration.
    let advertised = if context.now_ms() / 1_000 % 48 < 24 { MACHINE } else { peer };
    let first = copy.group(1_000);
    if let Ok(Ok(clone)) = timeout_at(until, start(context, &copy, &first, advertised)).await {
        context.network.join(address(MACHINE), clone.routes(), first.clone());
        sleep_until(until - Duration::from_secs(3)).await;
        context.network.leave(&address(MACHINE));
    }
    first.kill();
    copy.disk.crash();

    let second = copy.group(1_001);
    let started = start(context, &copy, &second, advertised).await;
    second.kill();
    match started {
        Err(error) if error.to_string().contains("copy") => context.count("a clone retires"),
        _ => context.onlooker.accuse("clone", format!("a copy of peer {peer} can still start")),
    }
}

async fn start(
    context: &Context,
    copy: &Hardware,
    group: &Group,
    advertised: u64,
) -> Result<Peer, StartError> {
    // Its random numbers differ from those of every process of the original.
    let life = context.now_ms();
    let mut config = copy.config(life);
    config.listen.advertise = address(advertised);
    for own in config.peers.iter_mut().filter(|member| member.id == copy.id) {
        own.address = address(advertised);
    }

    let dial = SimulatedDial { network: context.network.clone(), from: address(MACHINE) };
    let dial = OwnName { dial, name: config.listen.advertise.clone() };
    let (outside, overrides) = (copy.outside(life, Arc::new(dial)), copy.overrides(life));
    let starting = async move { Peer::start_with(&config, outside, None, overrides).await };
    group.spawn(starting).await.expect("its group is killed only afterwards")
}

/// Resolves the machine's own name to itself, as `/etc/hosts` does.
struct OwnName {
    dial: SimulatedDial,
    name: String,
}

impl Dial for OwnName {
    fn line(&self, to: &str, purpose: Purpose) -> Result<Line, DialError> {
        let resolved = if to == self.name { &self.dial.from } else { to };
        self.dial.line(resolved, purpose)
    }
}
