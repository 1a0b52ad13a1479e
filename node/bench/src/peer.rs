//! A peer whose engine is done at once: what is left is the queue.
//!
//! The peer is the daemon's own; only the engine is another, and no setting of `atelierd` leads
//! here. Its pictures are the same few bytes, kept by one peer: an acknowledged message has no
//! result that others would have to store. Words in a prompt make it do otherwise.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use atelier_engine::port::{
    Engine, EngineError, EngineEvent, EngineInfo, EngineState, ImageDefaults, Output, Work,
};
use atelier_peer::config::{Config, Setting, Sources};
use atelier_peer::peer::{Listeners, Outside, Peer, Signals};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

const PICTURE: &[u8] = b"drawn at once";
/// A job with this in its prompt fails, every time.
pub const FAILS: &str = "fails at once";
/// A job with this in its prompt has a picture of its own: its parameters.
pub const OWN: &str = "a picture of its own";
/// A job with this in its prompt gets a PNG of 1.5 MB that no other job has.
pub const LARGE: &str = "a large photograph";
/// A job with this in its prompt takes [`PACE`].
pub const SLEEPS: &str = "at an even pace";
/// What a picture takes that is asked for so, whatever the machine does besides.
pub const PACE: Duration = Duration::from_millis(200);

struct InstantEngine {
    state: watch::Sender<EngineState>,
}

impl Engine for InstantEngine {
    fn run(
        &self,
        request: Work,
        _events: mpsc::Sender<EngineEvent>,
        _stop: CancellationToken,
    ) -> BoxFuture<'_, Result<Vec<Output>, EngineError>> {
        let asked = |word: &str| {
            request.parameters.windows(word.len()).any(|found| found == word.as_bytes())
        };
        let answer = if asked(FAILS) {
            Err(EngineError::Failed("as its prompt says".to_owned()))
        } else {
            let data = match () {
                () if asked(LARGE) => large_image(),
                () if asked(OWN) => request.parameters.clone(),
                () => PICTURE.into(),
            };
            Ok(vec![Output {
                image: 0,
                media_type: "image/png".to_owned(),
                data,
                warnings: Vec::new(),
            }])
        };
        let pace = if asked(SLEEPS) { PACE } else { Duration::ZERO };
        Box::pin(async move {
            if !pace.is_zero() {
                tokio::time::sleep(pace).await;
            }
            answer
        })
    }

    fn ready(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }
}

/// Returns the same noise each time, with another text chunk.
fn large_image() -> Bytes {
    const SIDE: u32 = 704;
    static COUNT: AtomicU64 = AtomicU64::new(0);
    static NOISE: LazyLock<Bytes> = LazyLock::new(|| {
        let mut noise = image::RgbImage::new(SIDE, SIDE);
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        atelier_imaging::to_png(&noise)
    });

    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    atelier_prompt::embed::in_png(&NOISE, &format!("{} {number}", std::process::id()))
}

/// The engine, for whoever measures it without a peer.
pub fn engine() -> Arc<dyn Engine> {
    let info = EngineInfo {
        class: "instant".to_owned(),
        model: "none".to_owned(),
        serves: None,
        images: Some(ImageDefaults { width: 64, height: 64, steps: 1, guided: false }),
        files: Arc::default(),
    };
    Arc::new(InstantEngine { state: watch::Sender::new(EngineState::Ready(info)) })
}

/// Runs a peer of this configuration until a signal ends it, or the benchmark that started it ends.
pub fn run(config: &Path) {
    run_with(config, 1);
}

/// The same, with results that so many peers keep.
pub fn run_with(config: &Path, copies: usize) {
    set_parent_process_death_signal(Some(Signal::KILL)).expect("Linux ends it with its parent");
    let text = std::fs::read_to_string(config).expect("a configuration");
    let file = Some((config.display().to_string(), text));
    let copies = Setting {
        flag: "--set".to_owned(),
        key: "jobs.artifact_copies".to_owned(),
        value: copies.to_string(),
    };
    let sources = Sources { file, flags: vec![copies], ..Sources::default() };
    let config = Config::load(&sources).expect("a sound one");
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    runtime.block_on(async {
        let mut signals = Signals::install().expect("signals");
        let listeners = Listeners::bind(&config).expect("free ports");
        let outside = Outside::open(&config, Some(engine())).await.expect("a directory");
        let peer = Peer::start(&config, outside, Some(listeners)).await.expect("a peer");
        peer.ready().await;
        println!("Running on local URL: http://{}", peer.http_address().expect("it listens"));
        signals.next().await;
        peer.stop().await;
    });
}
