//! Writes the support bundle of `atelier doctor --bundle`.

use std::path::{Path, PathBuf};

use atelier_client::{Client, Status, Survey};
use atelier_files::atomic::{self, Durability};

use crate::cli::failure::{Exit, Failure};
use crate::cli::output::files::check_output;
use crate::cli::output::json::cluster::DoctorView;
use crate::cli::output::json::member::MemberView;
use crate::cli::output::json::queue::{ListView, QueueView, SettingView, VersionView};
use crate::cli::output::json::{self, Body, Document};
use crate::cli::output::text::{dash, note};

/// Ends of names that promise a packed archive.
const PACKED: [&str; 7] = ["gz", "tgz", "bz2", "xz", "zst", "zip", "7z"];

/// Settings, their history, and how full the queue is: what a helper asks for next. What nobody tells is left out.
pub(super) async fn records(client: &Client) -> Vec<(&'static str, Body)> {
    let (settings, history, queue) =
        tokio::join!(client.settings_and_lists(), client.settings_history(), client.queue_stats());
    let settings = settings.ok().map(|(told, lists)| {
        let lists = lists.iter().map(ListView::new).collect();
        let settings = told.settings.iter().map(SettingView::new).collect();
        ("settings.json", Body::Settings { settings_version: told.version, settings, lists })
    });
    let history = history.ok().map(|told| {
        let versions = told.iter().map(VersionView::new).collect();
        ("history.json", Body::SettingsHistory { versions })
    });
    let queue = queue.ok().map(|told| ("queue.json", Body::Queue(QueueView::new(&told, &[], &[]))));
    [settings, history, queue].into_iter().flatten().collect()
}

/// An archive that is to be written. Beside its place first, so that it is there whole or not at all.
pub(super) struct Bundle {
    path: PathBuf,
    file: tempfile::NamedTempFile,
}

impl Bundle {
    /// Checks that it can be written.
    pub(crate) fn begin(path: &Path) -> Result<Self, Failure> {
        check_output(path)?;
        let packed = path.extension().and_then(|extension| extension.to_str());
        if let Some(packed) = packed.filter(|name| PACKED.contains(name)) {
            let what = format!("cannot write {}: the bundle is not compressed", path.display());
            return Err(Failure::new(Exit::Usage, what)
                .hint(format!("use a name that ends in .tar instead of .{packed}")));
        }

        let file = atomic::stage(atomic::directory_of(path), &[], atomic::SECRET)
            .map_err(|error| unwritten(path, &error))?;
        Ok(Self { path: path.to_owned(), file })
    }

    pub(crate) fn write(
        self,
        view: &DoctorView,
        survey: &Survey,
        records: Vec<(&str, Body)>,
    ) -> Result<(), Failure> {
        let Self { path, file } = self;
        fill(file.as_file(), view, survey, records)
            .and_then(|()| atomic::commit(file, &path, Durability::Unsynced))
            .map_err(|error| unwritten(&path, &error))?;
        note(&format!("wrote {}", path.display()));
        Ok(())
    }
}

fn unwritten(path: &Path, error: &std::io::Error) -> Failure {
    let what = format!("the bundle was not written to {}: {error}", path.display());
    Failure::new(Exit::Failed, what).hint("choose another path with --bundle FILE.tar")
}

/// Writes what a helper needs. Neither prompts nor pictures nor tokens are in any of it: what is
/// not asked for cannot leak.
fn fill(
    file: &std::fs::File,
    view: &DoctorView,
    survey: &Survey,
    records: Vec<(&str, Body)>,
) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(file);
    let mut add = |name: &str, text: String| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, format!("atelier/{name}"), text.as_bytes())
    };
    add("doctor.json", json::pretty(&Document::from(Body::Doctor(view.clone()))))?;
    let members = survey.members.iter().map(MemberView::new).collect();
    add("members.json", json::pretty(&Document::from(Body::Members { members })))?;
    for (name, body) in records {
        add(name, json::pretty(&Document::from(body)))?;
    }
    let status = |one: &Status| {
        format!(
            "node {} of cluster {:?}, version {}, leader {}, term {}\n\
             log: last {}, committed {}, applied {}; feature level {}\n\
             jobs: {} queued, {} leased, {} terminal; paused: {}\nstate {}\n",
            one.node,
            one.cluster,
            one.version,
            dash(one.leader),
            one.term,
            one.last_log_index,
            one.commit_index,
            one.applied_index,
            one.features,
            one.queued,
            one.leased,
            one.terminal,
            one.paused,
            one.state_digest,
        )
    };
    let silent = survey.answers.iter().filter_map(|answer| {
        let error = answer.status.as_ref().err()?;
        Some(format!("{}: {error}\n", answer.address))
    });
    let statuses = survey.statuses().map(status);
    add("status.txt", statuses.chain(silent).collect::<Vec<_>>().join("\n"))?;
    add("version.txt", format!("atelier {}\n", env!("CARGO_PKG_VERSION")))?;
    archive.finish()
}
