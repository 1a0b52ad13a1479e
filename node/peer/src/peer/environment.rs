//! The ports that a node runs on, real or simulated.

use super::StartError;
use super::credential_dial::CredentialDial;
use crate::config::Config;
use atelier_api::mute::{Mute, MutedDial};
use atelier_artifacts::DirectoryShelf;
use atelier_backup::check_whole;
use atelier_cluster::cluster_time::{ClusterClock, ClusterTime};
use atelier_engine::gpu::Cards;
use atelier_engine::port::Engine;
use atelier_net::redial::Redial;
use atelier_net::system::{SystemClock, SystemEntropy, TonicDial};
use atelier_net::tls::{Tls, TlsDial};
use atelier_ports::blob_store::Shelf;
use atelier_ports::blobs::BlobStore;
use atelier_ports::model_store::ModelStore;
use atelier_ports::tasks;
use atelier_ports::traces::Traces;
use atelier_ports::{Clock, Dial, Entropy, Store};
use atelier_state::limits::FEATURES;
use atelier_storage::SledStore;
use std::path::PathBuf;
use std::sync::Arc;

/// The world of one peer, behind ports.
#[derive(Clone)]
pub struct Outside {
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The way to other peers.
    pub dial: Arc<dyn Dial>,
    /// Where log and state lie.
    pub store: Arc<dyn Store>,
    /// Where results lie.
    pub shelf: Arc<dyn Shelf>,
    /// The object storage, if one is configured.
    pub blobs: Option<Arc<dyn BlobStore>>,
    /// Replaces the model files below [`Outside::files`], in a world without files.
    pub models: Option<Arc<dyn ModelStore>>,
    /// What its listeners prove themselves with; none where they speak plain.
    pub tls: Option<Arc<Tls>>,
    /// Draws; none on a witness.
    pub engine: Option<Arc<dyn Engine>>,
    /// Where the files lie, for whoever looks at the disk; none in a world without files.
    pub files: Option<PathBuf>,
    /// For whoever watches this peer.
    pub instruments: Instruments,
    /// The highest feature level that the process says it understands: `FEATURES`, but in a world that tries how
    /// older versions are upgraded.
    pub features: u32,
}

/// The way to other peers, with TLS where there are certificates.
pub(super) fn dial_by(tls: Option<&Arc<Tls>>) -> Arc<dyn Dial> {
    match tls {
        Some(tls) => Arc::new(TlsDial(tls.clone())),
        None => Arc::new(TonicDial),
    }
}

/// What a peer is watched by, besides its log and its metrics; a peer without any works the same.
#[derive(Clone, Default)]
pub struct Instruments {
    /// Collects traces.
    pub traces: Option<Arc<dyn Traces>>,
    /// The graphics cards of this machine.
    pub cards: Option<Arc<dyn Cards>>,
}

impl Outside {
    /// Makes the clock follow the cluster's time, and connections to peers present the node
    /// credential, leave a wrong node and obey a drill's mute.
    pub(super) fn wrap_ports(&mut self, config: &Config) -> (Arc<ClusterTime>, Mute) {
        let (time, mute) = (Arc::<ClusterTime>::default(), Mute::new(self.clock.clone()));
        self.clock = Arc::new(ClusterClock { own: self.clock.clone(), time: time.clone() });
        let clock = self.clock.clone();
        let dial = Arc::new(Redial::new(self.dial.clone(), clock.clone()));
        let inner = Arc::new(CredentialDial::new(dial, &config.cluster_token, clock));
        self.dial = Arc::new(MutedDial { inner, mute: mute.clone() });
        (time, mute)
    }

    /// Opens the real world: sled and files below the data directory, the system's clock, TCP, with TLS
    /// where it is configured.
    ///
    /// # Errors
    /// As the variants of [`StartError`] say.
    pub async fn open(
        config: &Config,
        engine: Option<Arc<dyn Engine>>,
    ) -> Result<Outside, StartError> {
        let (data, own) = (config.data.clone(), config.clone());
        let opened = tasks::blocking(move || {
            let blobs = super::storage::open(own.storage.as_ref(), own.witness)?;
            let tls = Tls::open_with_tokens(&own.tls, &own.tokens())?;
            check_whole(&data)?;
            let store = SledStore::open(&data)?;
            let shelf = DirectoryShelf::open(data.join("artifacts"))?;
            Ok::<_, StartError>((tls, store, shelf, blobs))
        });
        let (tls, store, shelf, blobs) = opened.await??;
        Ok(Outside {
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(SystemEntropy::open().map_err(StartError::Entropy)?),
            dial: dial_by(tls.as_ref()),
            tls,
            store: Arc::new(store),
            shelf: Arc::new(shelf),
            blobs,
            models: None,
            engine,
            files: Some(config.data.clone()),
            instruments: Instruments::default(),
            features: FEATURES,
        })
    }
}
