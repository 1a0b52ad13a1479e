//! Where the daemon's words go: standard error for people, standard output and files for programs.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{IsTerminal, Write, stderr, stdout};
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::{Context, Result, bail};
use atelier_peer::config::{Config, LogFormat};
use file_rotate::suffix::AppendCount;
use file_rotate::{ContentLimit, FileRotate, compression::Compression};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt};

/// The name of the newest file; older ones have a number behind it.
const FILE: &str = "atelierd.log";
/// Lines that wait for a disk or a reader. Further ones are dropped: a node never waits for its log.
const LINES_WAITING_MAX: usize = 16 * 1024;

type Sink = Box<dyn Layer<Registry> + Send + Sync>;

/// Keeps files written, and their directory this process's own, until it is dropped.
pub(crate) struct Log {
    _console: Option<WorkerGuard>,
    _files: Option<(WorkerGuard, File)>,
}

/// Begins to log as a configuration says.
///
/// # Errors
/// For a filter that is none, and a directory that cannot be written.
pub(crate) fn start(config: &Config) -> Result<Log> {
    let (writer, console) = match config.log_format {
        LogFormat::Text => console(stderr())?,
        LogFormat::Json => console(stdout())?,
    };
    let mut sinks: Vec<Sink> = vec![match config.log_format {
        LogFormat::Text => {
            fmt::layer().with_writer(writer).with_ansi(stderr().is_terminal()).boxed()
        }
        LogFormat::Json => json(writer),
    }];

    // A directory on a missing mount must not keep a voter from starting.
    let has_directory = !config.log_directory.as_os_str().is_empty();
    let uncreated =
        has_directory.then(|| std::fs::create_dir_all(&config.log_directory).err()).flatten();
    let mut kept = None;
    if has_directory && uncreated.is_none() {
        let own = own(&config.log_directory)?;
        let (writer, worker) = files(config)?;
        sinks.push(json(writer));
        kept = Some((worker, own));
    }
    tracing_subscriber::registry().with(sinks).with(filter(&config.log)?).init();

    if let Some(error) = uncreated {
        let directory = config.log_directory.display();
        tracing::error!(%directory, %error, "cannot create log_directory; no log files until a restart");
    }
    for word in unknown_levels(&config.log) {
        tracing::warn!(
            "log filter: `{word}` is not a level, so it is read as a module; the levels are off, \
         error, warn, info, debug and trace"
        );
    }
    Ok(Log { _console: console, _files: kept })
}

/// Returns a writer for a standard stream. The reader of a pipe, socket or terminal may stall, which
/// would block every task that logs, so a thread writes to those.
fn console(stream: impl AsFd) -> Result<(BoxMakeWriter, Option<WorkerGuard>)> {
    let stream = File::from(stream.as_fd().try_clone_to_owned().context("cannot open the log")?);
    if stream.metadata().is_ok_and(|metadata| metadata.is_file()) {
        return Ok((BoxMakeWriter::new(stream), None));
    }

    let (writer, guard) = in_background(stream);
    Ok((BoxMakeWriter::new(writer), Some(guard)))
}

fn in_background(writer: impl Write + Send + 'static) -> (NonBlocking, WorkerGuard) {
    NonBlockingBuilder::default().buffered_lines_limit(LINES_WAITING_MAX).lossy(true).finish(writer)
}

/// One object a line: timestamp, level, target, the words, and what goes with them.
fn json<W>(writer: W) -> Sink
where
    W: for<'a> fmt::MakeWriter<'a> + Send + Sync + 'static,
{
    fmt::layer().json().flatten_event(true).with_current_span(false).with_writer(writer).boxed()
}

/// Makes a directory, and this process the only one that logs there: of two, each would rename the other's files.
fn own(directory: &Path) -> Result<File> {
    let place = directory.display();
    std::fs::create_dir_all(directory).with_context(|| cannot(directory))?;
    let own = File::open(directory).with_context(|| cannot(directory))?;
    if let Err(TryLockError::WouldBlock) = own.try_lock() {
        bail!("another process logs to {place}; give each node a log_directory of its own");
    }
    Ok(own)
}

fn cannot(directory: &Path) -> String {
    format!("cannot log to {}; make it writable", directory.display())
}

fn files(config: &Config) -> Result<(NonBlocking, WorkerGuard)> {
    let directory: &Path = &config.log_directory;
    let file = directory.join(FILE);
    // Opened here as well: the rotating file itself would panic.
    let opened = OpenOptions::new().create(true).append(true).open(&file);
    opened.with_context(|| cannot(directory))?;
    let kept = AppendCount::new(config.log_files.saturating_sub(1).max(1));
    let limit = ContentLimit::BytesSurpassed(config.log_file_mib * 1024 * 1024);
    let rotating = FileRotate::new(file, kept, limit, Compression::None, None);
    Ok(in_background(rotating))
}

/// What openraft says of each failed heartbeat, each call to a dead peer and each call to a stopped node, ten
/// times a second and more, is left out.
const QUIET: &str = "openraft=warn,openraft::core::heartbeat=off,openraft::replication=off,\
                     openraft::engine::handler::replication_handler=off,openraft::raft::raft_inner=off";

/// Who did what to the cluster is told also where a peer is told to say little.
const AUDIT: &str = "atelier::audit=info";

/// A later directive outranks an earlier one, so whoever wants to hear more of openraft, or nothing of the acts, can.
pub(crate) fn filter(text: &str) -> Result<EnvFilter> {
    let parse = |all: &str| EnvFilter::try_new(all).with_context(|| format!("log filter `{text}`"));

    // A filter that names only modules turns all others off. A misspelt level must not do that.
    let mut directives = Vec::new();
    if unknown_levels(text).next().is_some() {
        directives.push("warn".to_owned());
    }
    for directive in text.split(',') {
        directives.extend(with_former_modules(&with_standard_level(directive)));
    }
    let directives = directives.join(",");

    // An engine applies the same filter by module, so the node relays every level that can pass it.
    let relayed = parse(&directives)?.max_level_hint().unwrap_or(LevelFilter::TRACE);
    parse(&format!("{QUIET},{AUDIT},atelier::engine={relayed},{directives}"))
}

/// Replaces the level `warning`, as Python and syslog spell it, with `warn`.
fn with_standard_level(directive: &str) -> String {
    let (target, level) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
    match level.eq_ignore_ascii_case("warning") {
        true => format!("{target}warn"),
        false => directive.to_owned(),
    }
}

/// Returns the directives that are neither a level nor clearly about a module. They cannot be
/// refused, because any word may be the name of a crate.
fn unknown_levels(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').filter(|directive| {
        let names_module = directive.starts_with("atelier") || directive.contains(['=', '[', ':']);
        !names_module && with_standard_level(directive).parse::<LevelFilter>().is_err()
    })
}

/// Each module that `atelier_peer` had before it was split, and its present target.
const MOVED: [(&str, &str); 24] = [
    ("artifacts", "atelier_artifacts"),
    ("awaited", "atelier_cluster::waiters"),
    ("backup", "atelier_backup"),
    ("checkpoints", "atelier_artifacts::checkpoints"),
    ("cluster_time", "atelier_cluster::cluster_time"),
    ("engine_link", "atelier_engine::process"),
    ("gateway", "atelier_api"),
    ("gateway", "atelier_http"),
    ("leader", "atelier_cluster::leader"),
    ("lines", "atelier_net::channel_pool"),
    ("liveness", "atelier_cluster::liveness"),
    ("model_files", "atelier_engine::model_files"),
    ("parameters", "atelier_engine::text_to_image"),
    ("peer_service", "atelier_cluster::peer_service"),
    ("ports", "atelier_ports"),
    ("progress", "atelier_cluster::progress"),
    ("proposer", "atelier_cluster::proposer"),
    ("raft", "atelier_codec"),
    ("raft", "atelier_raft"),
    ("real", "atelier_net::system"),
    ("storage", "atelier_storage"),
    ("supervisor", "atelier_cluster::worker"),
    ("tls", "atelier_net::tls"),
    ("traces", "atelier_cluster::traces"),
];

/// Returns a directive and, if it names `atelier_peer` or one of its former modules, the same
/// directive for the crates that the code moved to.
fn with_former_modules(directive: &str) -> Vec<String> {
    let (target, rest) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
    let mut targets = BTreeSet::from([target]);
    for (module, moved) in MOVED {
        if target == "atelier_peer" {
            targets.extend(moved.split("::").next());
        } else if target.strip_prefix("atelier_peer::") == Some(module) {
            targets.insert(moved);
        }
    }
    targets.into_iter().map(|target| format!("{target}{rest}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn administrative_acts_are_told_unless_somebody_wants_none() {
        let tells = |text| {
            let subscriber = tracing_subscriber::registry().with(filter(text).expect("a filter"));
            tracing::subscriber::with_default(
                subscriber,
                || tracing::enabled!(target: "atelier::audit", tracing::Level::INFO),
            )
        };
        assert!(tells("info") && tells("warn") && tells("atelier_peer=debug"));
        assert!(!tells("warn,atelier::audit=off"));
    }

    #[test]
    fn a_filter_on_atelier_peer_covers_the_crates_that_were_split_from_it() {
        let debugs = |text| {
            let subscriber = tracing_subscriber::registry().with(filter(text).expect("a filter"));
            tracing::subscriber::with_default(subscriber, || {
                let raft = tracing::enabled!(target: "atelier_raft::node", tracing::Level::DEBUG);
                (raft, tracing::enabled!(target: "atelier_cluster::worker", tracing::Level::DEBUG))
            })
        };
        assert_eq!(debugs("info"), (false, false));
        assert_eq!(debugs("info,atelier_peer=debug"), (true, true));
        assert_eq!(debugs("info,atelier_peer::supervisor=debug"), (false, true));
        assert_eq!(debugs("atelier_peer=debug,atelier_raft=warn"), (false, true));
    }

    /// Returns whether a filter passes the node's WARN and INFO, and an engine's DEBUG.
    fn passed(text: &str) -> [bool; 3] {
        let subscriber = tracing_subscriber::registry().with(filter(text).expect("a filter"));
        tracing::subscriber::with_default(subscriber, || {
            [
                tracing::enabled!(target: "atelier_raft", tracing::Level::WARN),
                tracing::enabled!(target: "atelier_raft", tracing::Level::INFO),
                tracing::enabled!(target: "atelier::engine", tracing::Level::DEBUG),
            ]
        })
    }

    #[test]
    fn warning_means_warn() {
        for text in ["warning", "WARNING", "info,atelier_raft=warning", "atelier_peer=Warning"] {
            assert_eq!(passed(text), [true, false, false], "{text}");
            assert_eq!(unknown_levels(text).next(), None);
        }
    }

    #[test]
    fn a_misspelt_level_keeps_the_warnings_or_is_refused() {
        assert_eq!(passed("wran")[..2], [true, false]);
        assert_eq!(passed("info,debgu")[..2], [true, true]);
        assert_eq!(Vec::from_iter(unknown_levels("info,debgu,atelier_api,h2=off,")), ["debgu"]);
        assert!(filter("atelier_raft=wran").is_err());

        assert_eq!(passed("off"), [false; 3]);
        assert_eq!(passed("atelier_api")[..2], [false; 2]);
    }

    #[test]
    fn a_directive_for_a_module_of_the_engine_lets_its_lines_through() {
        assert_eq!(passed("warn,atelier_diffusion=debug"), [true, false, true]);
        assert_eq!(passed("debug,atelier::engine=off"), [true, true, false]);
    }

    #[test]
    fn files_are_bounded_by_bytes_and_by_count() {
        let directory = std::env::temp_dir().join(format!("atelier-log-{}", std::process::id()));
        let mut config = Config::default();
        (config.log_directory, config.log_file_mib, config.log_files) = (directory.clone(), 1, 3);
        let own = own(&directory).expect("nobody else logs there");
        let other = super::own(&directory).expect_err("it is taken").to_string();
        assert!(other.contains("of its own"), "{other}");
        let (mut writer, guard) = files(&config).expect("a directory");
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        for _ in 0..6 {
            // Fewer than wait at most, so that none is dropped.
            for _ in 0..1024 {
                writer.write_all(&line).expect("a queue");
            }
        }
        drop((guard, own));
        super::own(&directory).expect("it is free again");
        let sizes: Vec<u64> = std::fs::read_dir(&directory)
            .expect("it is there")
            .map(|entry| entry.expect("a file").metadata().expect("its size").len())
            .collect();
        std::fs::remove_dir_all(&directory).expect("removed");
        assert_eq!(sizes.len(), 3, "{sizes:?}");
        assert!(sizes.iter().all(|size| *size <= (1 << 20) + 1024), "{sizes:?}");
    }

    #[test]
    fn a_reader_that_stalls_blocks_no_task_and_gets_the_lines_later() {
        use std::io::Read;
        use tracing_subscriber::fmt::MakeWriter;

        let (mut reader, pipe) = std::io::pipe().expect("a pipe");
        let (writer, _guard) = console(pipe).expect("a writer");

        // Far more than a pipe holds.
        let (done, finished) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for _ in 0..4_000 {
                writer.make_writer().write_all(&[b'x'; 1_000]).expect("a line");
            }
            done.send(())
        });
        finished.recv_timeout(std::time::Duration::from_secs(60)).expect("logging does not block");

        reader.read_exact(&mut vec![0; 4_000_000]).expect("no line is lost");
    }
}
