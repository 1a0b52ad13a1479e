//! Publishes the server's node classes and models, so that equal servers give equal bytes.

use super::client::{Client, SLOW_TIMEOUT, escaped, malformed};
use super::prompt::{FOLDER, is_id};
use super::{Comfy, compute, files};
use crate::health::CHECK_TIMEOUT;
use crate::server::Server;
use crate::transport::Unavailable;
use atelier_engine::pool::CATALOG_BYTES_MAX;
use atelier_workflow::catalog::Offer;
use atelier_workflow::json::{Object, check_size, raw, without_non_finite};
use bytes::Bytes;
use reqwest::StatusCode;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time between two readings.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a reading, as a multiple of its duration. It blocks the server's other routes,
/// and each declined workflow asks for one.
const PAUSE_FACTOR: u32 = 20;
/// Values of `/object_info`.
const VALUES_MAX: usize = 4_000_000;
/// Folders of models; more are left out.
const FOLDERS_MAX: usize = 256;
/// The server lists these as folders of models, but they hold source code and users' data.
const OTHER_FOLDERS: [&str; 3] = ["custom_nodes", "datasets", "download_model_base"];
/// Fields of `/system_stats` that are private, or change while the server runs.
const UNSTABLE: [&str; 5] =
    ["argv", "ram_free", "vram_free", "torch_vram_free", "torch_vram_total"];
/// Fields that differ by a few pages between equal machines, and are rounded down to GiB.
const TOTALS: [&str; 2] = ["ram_total", "vram_total"];

#[derive(Serialize)]
struct Catalog {
    object_info: Box<RawValue>,
    models: Object<Vec<String>>,
    system_stats: Value,
}

impl Comfy {
    /// Reads the catalog regularly, and after a decline. Nodes refuse the models that it lacks.
    pub(super) async fn keep_catalog(&self) -> Infallible {
        loop {
            drop(timeout(REFRESH_INTERVAL, self.catalog_wanted.notified()).await);
            if self.server.is_ready() {
                let begun = Instant::now();
                self.refresh_catalog().await;
                sleep(begun.elapsed() * PAUSE_FACTOR).await;
            }
        }
    }

    /// Keeps the last catalog if it cannot be read, because workflows run without one.
    pub(super) async fn refresh_catalog(&self) {
        match read(&self.server).await {
            Ok(catalog) if *self.catalog.borrow() == catalog => {}
            Ok(catalog) => {
                let bytes = catalog.clone();
                self.offers.update(compute(bytes.len(), move || Offer::all_in(&bytes)).await);
                self.catalog.send_replace(catalog);
            }
            Err(error) => tracing::warn!(%error, "cannot read ComfyUI's node classes and models"),
        }
        files::delete(&self.directory, files::Which::Abandoned).await;
    }
}

async fn read(server: &Server) -> Result<Bytes, Unavailable> {
    let client = Client::new(server).await?;
    let stats = client.read("/system_stats", CHECK_TIMEOUT).await?;
    let classes = client.read("/object_info", SLOW_TIMEOUT).await?;
    let names = |body: &[u8]| serde_json::from_slice::<Vec<String>>(body).ok();
    let folders = names(&client.read("/models", CHECK_TIMEOUT).await?);
    let mut folders = folders.ok_or_else(|| malformed("/models"))?;
    folders.retain(|folder| !OTHER_FOLDERS.contains(&folder.as_str()));
    folders.truncate(FOLDERS_MAX);
    let (mut models, mut bytes) = (Object::default(), classes.len());
    for folder in folders {
        let (status, body) =
            client.get(&format!("/models/{}", escaped(&folder)), SLOW_TIMEOUT).await?;
        bytes += body.len();
        check_length(bytes)?;
        if let Some(names) = names(&body).filter(|_| status == StatusCode::OK) {
            models.insert(&folder, names);
        }
    }
    let catalog = compute(bytes, move || assemble(&classes, models, &stats)).await;
    let catalog = catalog.ok_or_else(|| malformed("/object_info"))?;
    check_length(catalog.len()).map(|()| catalog.into())
}

fn check_length(bytes: usize) -> Result<(), Unavailable> {
    let text = || format!("they exceed {CATALOG_BYTES_MAX} bytes; remove unused custom nodes");
    (bytes <= CATALOG_BYTES_MAX).then_some(()).ok_or_else(|| Unavailable::Misconfigured(text()))
}

pub(super) fn assemble(
    classes: &[u8],
    models: Object<Vec<String>>,
    stats: &[u8],
) -> Option<Vec<u8>> {
    check_size(classes, VALUES_MAX).ok()?;
    let classes: Box<RawValue> = serde_json::from_slice(&without_non_finite(classes)).ok()?;
    let object_info = without_uploads(classes).filter(|it| it.get().starts_with('{'))?;
    let mut system_stats: Value = serde_json::from_slice(&without_non_finite(stats)).ok()?;
    system_stats.get_mut("system").into_iter().for_each(make_stable);
    let devices = system_stats.get_mut("devices").and_then(Value::as_array_mut);
    devices.into_iter().flatten().for_each(make_stable);
    serde_json::to_vec(&Catalog { object_info, models, system_stats }).ok()
}

fn make_stable(stats: &mut Value) {
    let Some(fields) = stats.as_object_mut() else { return };
    fields.retain(|key, _| !UNSTABLE.contains(&key.as_str()));
    for (_, total) in fields.iter_mut().filter(|(key, _)| TOTALS.contains(&key.as_str())) {
        *total = total.as_u64().map(|bytes| (bytes >> 30) << 30).into();
    }
}

fn is_own_folder(choice: &RawValue) -> bool {
    let Some(rest) = choice.get().trim_matches('"').strip_prefix(FOLDER) else { return false };
    rest.is_empty() || is_id(rest.trim_start_matches(['/', '\\']))
}

/// Empties the choices of every input that is marked as an upload: they are other people's files.
///
/// Other choices lose the workers' own folders, which nodes that load datasets list.
/// An input is `[CHOICES, OPTIONS]` or `["COMBO", OPTIONS]`, also within another's options.
fn without_uploads(value: Box<RawValue>) -> Option<Box<RawValue>> {
    let text = value.get();
    if !text.starts_with(['{', '[']) {
        return Some(value);
    }
    if text.starts_with('{') {
        let fields = serde_json::from_str::<Object>(text).ok()?.0.into_iter();
        let fields = fields.map(|(key, value)| Some((key, without_uploads(value)?)));
        return Some(raw(&fields.collect::<Option<Object>>()?));
    }
    let mut items: Vec<Box<RawValue>> = serde_json::from_str(text).ok()?;
    items.retain(|item| !is_own_folder(item));
    let options = items.get(1).and_then(|it| serde_json::from_str::<Object>(it.get()).ok());
    let is_mark =
        |(key, value): &(String, Box<RawValue>)| key.ends_with("_upload") && value.get() == "true";
    if let Some(mut options) = options.filter(|it| it.0.iter().any(is_mark)) {
        let none = || raw(&Vec::<String>::new());
        if options.get("options").is_some() {
            options.insert("options", none());
        }
        if items[0].get().starts_with('[') {
            items[0] = none();
        }
        items[1] = raw(&options);
        return Some(raw(&items));
    }
    Some(raw(&items.into_iter().map(without_uploads).collect::<Option<Vec<_>>>()?))
}
