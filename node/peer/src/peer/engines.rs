//! Starts the engine processes of a node or a worker.

use super::{Stage, TaskSet};
use crate::config::Config;
use atelier_engine::gpu::Cards;
use atelier_engine::port::Engine;
use atelier_engine::process::child::ChildCommand;
use atelier_engine::process::{ChildEngine, ChildSettings, Fleet, OwnCards};
use atelier_ports::tasks::propagate_panic;
use std::sync::Arc;
use std::time::Duration;

/// One engine: its device, and what starts its process.
pub struct Place {
    /// The device as the log names it, for example `cuda:1` or `cpu`.
    pub device: String,
    /// The GPU that only this engine uses, as `CUDA_VISIBLE_DEVICES` names it; `None` on the CPU.
    pub card: Option<String>,
    /// Makes the command of the process.
    pub command: ChildCommand,
}

/// Starts an engine at each place, and combines them into one; `None` without places.
pub(super) fn start(
    tasks: &TaskSet,
    config: &Config,
    places: Vec<Place>,
    cards: Option<Arc<dyn Cards>>,
) -> Option<Arc<dyn Engine>> {
    if places.is_empty() {
        return None;
    }

    let mut engines: Vec<Arc<dyn Engine>> = Vec::new();
    let mut names = Vec::new();
    for Place { device, card, command } in places {
        let _span = tracing::info_span!("engine", %device).entered();
        let stop = tasks.token(Stage::Engines);
        let (engine, keeper) = ChildEngine::spawn(command, child_settings(config), stop);
        tasks.adopt(Stage::Engines, "engine", keeper);
        engines.push(engine);
        names.extend(card);
    }

    let own_cards = match cards {
        Some(cards) if !names.is_empty() => Some(OwnCards { cards, names }),
        _ => None,
    };
    let (fleet, states) = Fleet::spawn(engines, own_cards);
    tasks.spawn_loop(Stage::Engines, "engine states", async {
        // It returns when the engines' tasks have ended, and those report the cause.
        propagate_panic(states.await);
        std::future::pending().await
    });
    Some(fleet)
}

fn child_settings(config: &Config) -> ChildSettings {
    ChildSettings {
        silence: Duration::from_millis(config.engine.silence_ms),
        silence_steps: config.engine.silence_steps,
        start_failures_max: config.engine.start_retries.max(1),
        has_configured_model: config.engine.names_a_model(),
        ..ChildSettings::default()
    }
}
