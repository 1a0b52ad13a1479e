//! Where this peer draws: which cards there are, and the command of an engine for each.
//!
//! An engine sees its own card alone, as its first.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use atelier_diffusion::backend::HostShare;
use atelier_peer::config::{
    Backend, CACHE_FOLDER, Config, Devices, ENGINES_MAX, EngineSettings, TextEncoder,
};
use atelier_peer::peer::Place;
use tokio::process::Command;

use crate::cards::{self, VISIBLE};
use crate::{frames, hub, worker_token};

/// An engine's share of the host's memory. A flag would stop an older `atelierd` that is put back.
pub(crate) const HOST_SHARE: &str = "ATELIERD_HOST_SHARE";
/// The variables that an engine does not inherit.
const SECRETS: [&str; 3] =
    [worker_token::VARIABLE, "ATELIER_CLUSTER_TOKEN", "ATELIER_CLUSTER_TOKEN_SECONDARY"];

/// Finds a place for each engine that a configuration asks for; a peer that never draws has none.
///
/// A card that is not there has a place as well, whose engine says so and is unfit: the peer votes and draws on the
/// others, as it does when the card breaks.
///
/// # Errors
/// When the system does not tell which program this is.
pub(crate) fn places(config: &Config) -> Result<Vec<Place>> {
    if !config.engine.generates_images() {
        return Ok(Vec::new());
    }
    let program = std::env::current_exe().context("cannot find the path of atelierd")?;
    let seats = seats(&config.engine, &visible_gpus());
    let caches = caches(&config.data, |name| std::env::var_os(name));

    let mut shares = host_shares(&seats).into_iter();
    let mut places = Vec::new();
    for seat in seats {
        let share = if seat.has_device() { shares.next() } else { None };
        places.push(place(seat, share, config, program.clone(), caches.clone()));
    }
    Ok(places)
}

/// Makes this process plan with the host memory that a configuration's first engine would get.
pub(crate) fn plan_as_first_engine(settings: &EngineSettings) {
    if let Some(share) = host_shares(&seats(settings, &visible_gpus())).first() {
        share.apply_to_process();
    }
}

/// Divides the host's memory among the engines that have a device. A single engine needs no share.
fn host_shares(seats: &[Seat]) -> Vec<HostShare> {
    let engines = seats.iter().filter(|seat| seat.has_device()).count();
    if engines < 2 {
        return Vec::new();
    }
    HostShare::divide(engines as u16).collect()
}

/// Returns the backend of a configuration's engines, and the number of GPUs that they can use.
pub(crate) fn backend_and_gpus(settings: &EngineSettings) -> (Backend, usize) {
    let seats = seats(settings, &visible_gpus());
    let gpus = seats.iter().filter(|seat| matches!(seat.card, Some(Ok(_)))).count();
    (seats.first().map_or(settings.backend, |seat| seat.backend), gpus)
}

fn visible_gpus() -> Vec<String> {
    if !cfg!(feature = "cuda") {
        return Vec::new();
    }
    cards::visible()
}

/// Variables that say where an engine and the driver keep compiled kernels, but for those that are `set` already. Their
/// default is the home directory, which a service cannot write to and a container forgets.
fn caches(data: &Path, set: impl Fn(&str) -> Option<OsString>) -> Vec<(&'static str, PathBuf)> {
    let cache = data.join(CACHE_FOLDER);
    // XDG has a relative path ignored.
    let cache = std::path::absolute(&cache).unwrap_or(cache);
    let all = [("CUDA_CACHE_PATH", cache.join("driver")), ("XDG_CACHE_HOME", cache)];
    let get = |name: &str| set(name).filter(|value| !value.is_empty());
    // The hub's cache follows XDG_CACHE_HOME by default, and must stay the one that other nodes share.
    let hub = hub::home(&get).map(|home| ("HF_HOME", home));
    all.into_iter().chain(hub).filter(|(name, _)| get(name).is_none()).collect()
}

/// Where one engine draws.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Seat {
    device: String,
    backend: Backend,
    /// For an engine on a card: its name, or why there is none.
    card: Option<Result<String, String>>,
}

impl Seat {
    fn has_device(&self) -> bool {
        !matches!(self.card, Some(Err(_)))
    }
}

/// Decides where engines draw, on a machine with such cards.
fn seats(settings: &EngineSettings, cards: &[String]) -> Vec<Seat> {
    let backend = settings.backend;
    let on_card = |number: usize, backend: Backend| {
        let card = cards.get(number).cloned().ok_or_else(|| missing(number, cards.len()));
        Seat { device: format!("cuda:{number}"), backend, card: Some(card) }
    };
    let without =
        |backend: Backend| Seat { device: backend.as_str().to_owned(), backend, card: None };
    match &settings.devices {
        Devices::Cpu(engines) => vec![without(Backend::Cpu); *engines],
        Devices::Cuda(numbers) => {
            numbers.iter().map(|number| on_card(*number as usize, Backend::Cuda)).collect()
        }
        Devices::Auto if backend == Backend::Cpu || cards.is_empty() => vec![without(backend)],
        // An engine whose card is of no use draws on the processor, unless the backend says otherwise. Beside other
        // cards it would take a hundred times as long as they do, so there it is unfit.
        Devices::Auto if cards.len() == 1 => vec![on_card(0, backend)],
        Devices::Auto => {
            (0..cards.len().min(ENGINES_MAX)).map(|card| on_card(card, Backend::Cuda)).collect()
        }
    }
}

fn missing(number: usize, count: usize) -> String {
    let there = match count {
        0 if !cfg!(feature = "cuda") => {
            "this build has no CUDA support; build with --features cuda".to_owned()
        }
        0 => "no GPU was found; check that the driver is loaded".to_owned(),
        1 => "the only GPU is cuda:0".to_owned(),
        _ => format!("the GPUs are cuda:0 to cuda:{}", count - 1),
    };
    format!("cuda:{number} does not exist; {there}")
}

/// Makes the command of an engine: this very program.
fn place(
    seat: Seat,
    host_share: Option<HostShare>,
    config: &Config,
    program: PathBuf,
    caches: Vec<(&'static str, PathBuf)>,
) -> Place {
    let Seat { device, backend, card } = seat;
    let (model, log) = (model_arguments(config), config.log.clone());
    let text_encoder = config.engine.text_encoder;
    let records = config.data.join("self-test");
    let own = card.clone().and_then(Result::ok);
    let command = move || {
        let mut command = Command::new(&program);
        command.arg("engine").args(&model);
        command.args(["--backend", backend.as_str(), "--log", &log]).arg("--records").arg(&records);
        if text_encoder != TextEncoder::Auto {
            command.args(["--text-encoder", text_encoder.as_str()]);
        }
        if let Some(share) = host_share {
            command.env(HOST_SHARE, share.to_string());
        }
        command.envs(caches.clone());
        for secret in SECRETS {
            command.env_remove(secret);
        }
        frames::defer_preload(command.as_std_mut());
        if let Some(card) = card.clone().transpose()? {
            // In this order the numbers are those of the driver, of its library and of `nvidia-smi`.
            command.env("CUDA_DEVICE_ORDER", "PCI_BUS_ID").env(VISIBLE, card);
        }
        // Ctrl-C in a terminal is for the peer: it gives the jobs back, then ends its engines.
        command.process_group(0);
        Ok(command)
    };
    Place { device, card: own, command: Box::new(command) }
}

/// The engine's arguments that choose the model.
fn model_arguments(config: &Config) -> Vec<OsString> {
    let settings = &config.engine;
    let paths = [
        ("--model", &settings.model),
        ("--transformer", &settings.transformer),
        ("--text-encoder-file", &settings.text_encoder_file),
        ("--vae", &settings.vae),
        ("--tokenizer", &settings.tokenizer),
    ];
    let set = paths.into_iter().filter(|(_, path)| !path.as_os_str().is_empty());
    let paths = set.flat_map(|(flag, path)| [OsString::from(flag), OsString::from(path)]);
    let variant = config.variant.into_iter().flat_map(|variant| ["--variant", variant]);
    paths.chain(variant.chain(["--precision", config.precision()]).map(OsString::from)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{self, Cli};
    use atelier_diffusion::Placement;
    use atelier_peer::config::Sources;
    use clap::Parser;

    fn named(names: &[&str]) -> Vec<String> {
        names.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn an_engine_keeps_the_users_hub_cache() {
        let set = |name: &str| (name == "HOME").then(|| OsString::from("/home/a"));
        let hub = ("HF_HOME", PathBuf::from("/home/a/.cache/huggingface"));
        assert_eq!(caches(Path::new("/data"), set).last(), Some(&hub));
    }

    #[test]
    fn there_is_an_engine_for_each_device() {
        let check = |devices: Devices, backend: Backend, cards: &[&str], expected: &[&str]| {
            let settings = EngineSettings { devices, backend, ..Config::default().engine };
            let told = seats(&settings, &named(cards)).into_iter().map(|seat| {
                let card = match seat.card {
                    None => String::new(),
                    Some(Ok(card)) => format!(" is {card}"),
                    Some(Err(_)) => " is missing".to_owned(),
                };
                format!("{} {}{card}", seat.backend.as_str(), seat.device)
            });
            assert_eq!(told.collect::<Vec<_>>(), expected);
        };
        check(Devices::Auto, Backend::Auto, &[], &["auto auto"]);
        check(Devices::Auto, Backend::Auto, &["5"], &["auto cuda:0 is 5"]);
        check(Devices::Auto, Backend::Auto, &["2", "0"], &["cuda cuda:0 is 2", "cuda cuda:1 is 0"]);
        check(Devices::Auto, Backend::Cpu, &["0", "1"], &["cpu cpu"]);
        check(Devices::Auto, Backend::Cuda, &[], &["cuda cuda"]);
        check(Devices::Cpu(2), Backend::Auto, &["0"], &["cpu cpu", "cpu cpu"]);
        let asked = Devices::Cuda(vec![1, 2]);
        let expected = ["cuda cuda:1 is 1", "cuda cuda:2 is missing"];
        check(asked, Backend::Auto, &["0", "1"], &expected);
    }

    #[test]
    fn an_engine_is_given_its_own_card_or_says_what_there_is() {
        let config = Config::default();
        let start = |card| {
            let seat =
                Seat { device: "cuda:1".to_owned(), backend: Backend::Cuda, card: Some(card) };
            let mut place =
                place(seat, None, &config, "atelierd".into(), caches(Path::new("/data"), |_| None));
            (place.card, (place.command)())
        };
        let (card, command) = start(Ok("GPU-7".to_owned()));
        assert_eq!(card.as_deref(), Some("GPU-7"));
        let command = command.expect("a card that is there");
        let told = command.as_std().get_envs().map(|(name, value)| {
            format!("{}={}", name.display(), value.unwrap_or("(removed)".as_ref()).display())
        });
        let expected = [
            "ATELIER_CLUSTER_TOKEN=(removed)",
            "ATELIER_CLUSTER_TOKEN_SECONDARY=(removed)",
            "ATELIER_WORKER_TOKEN=(removed)",
            "CUDA_CACHE_PATH=/data/cache/driver",
            "CUDA_DEVICE_ORDER=PCI_BUS_ID",
            "CUDA_VISIBLE_DEVICES=GPU-7",
            "XDG_CACHE_HOME=/data/cache",
        ];
        assert_eq!(told.collect::<Vec<_>>(), expected);
        let (card, command) = start(Err(missing(1, 1)));
        assert_eq!(card, None);
        let error = command.expect_err("a card that is not there");
        assert_eq!(error, "cuda:1 does not exist; the only GPU is cuda:0");
        assert_eq!(missing(9, 4), "cuda:9 does not exist; the GPUs are cuda:0 to cuda:3");
    }

    #[test]
    fn an_engine_is_told_where_the_text_encoder_lives() {
        let check = |word: &str| {
            let environment = [("ATELIER_ENGINE_TEXT_ENCODER".to_owned(), word.to_owned())].into();
            let (mut config, _) = Config::read(&Sources { environment, ..Sources::default() });
            config.engine.model = "model".into();
            let command =
                (places(&config).expect("places").remove(0).command)().expect("a command");
            let arguments = std::iter::once("atelierd".as_ref()).chain(command.as_std().get_args());
            match Cli::try_parse_from(arguments).expect("the flags are there").command {
                cli::Command::Engine(engine) => engine.text_encoder,
                other => panic!("expected an engine, got {other:?}"),
            }
        };
        assert_eq!(check("auto"), None);
        assert_eq!(check("device"), Some(Placement::Device));
        assert_eq!(check("host"), Some(Placement::Host));
    }

    #[test]
    fn several_engines_are_given_shares_of_one_budget() {
        let shares = |engines| {
            let mut config = Config::default();
            config.engine.model = "model".into();
            config.engine.devices = Devices::Cpu(engines);
            let share = |mut place: Place| {
                let command = (place.command)().expect("a command");
                let mut variables = command.as_std().get_envs();
                let text = variables.find(|(name, _)| *name == HOST_SHARE)?.1?.to_str()?;
                Some(text.parse::<HostShare>().expect("a share").to_string())
            };
            places(&config).expect("places").into_iter().filter_map(share).collect::<Vec<_>>()
        };

        assert!(shares(1).is_empty());
        let two = shares(2);
        let budget = two[0].strip_prefix("0/2:").expect("the first of two");
        assert_eq!(two[1], format!("1/2:{budget}"));
    }

    #[test]
    fn a_cache_that_is_named_already_stays_where_it_is() {
        let set =
            |name: &str| Some(OsString::from(if name == "CUDA_CACHE_PATH" { "/x" } else { "" }));
        let here = std::env::current_dir().expect("a directory");
        assert_eq!(caches(Path::new("data"), set), [("XDG_CACHE_HOME", here.join("data/cache"))]);
    }
}
