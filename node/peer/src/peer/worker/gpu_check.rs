//! Finds out whether a worker can use a GPU, before it joins and copies the cluster's model.
//!
//! An engine checks its device first, and sends its first frame only if that passes. So one is
//! started, even without a model, and killed at its first output.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::peer::{Place, RunError};

/// For one engine. After that the worker joins, and the engine's supervisor judges it.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Of an engine's log. One that writes more runs into the timeout.
const LOG_BYTES_MAX: u64 = 1 << 20;

/// Fails if every engine needs a GPU and none can use its own.
pub(super) async fn run(places: &mut [Place]) -> Result<(), RunError> {
    let mut first_fault = None;
    for place in places {
        if !place.device.starts_with("cuda") {
            return Ok(());
        }

        let fault = match (place.command)() {
            Ok(command) => tokio::time::timeout(TIMEOUT, fault_of(command)).await.ok().flatten(),
            Err(fault) => Some(fault),
        };
        let Some(fault) = fault else { return Ok(()) };
        first_fault.get_or_insert(fault);
    }

    match first_fault {
        Some(fault) => Err(RunError::GivenUp(format!("this worker has no usable GPU: {fault}"))),
        None => Ok(()),
    }
}

/// Returns the error of an engine that ends before its first frame.
async fn fault_of(mut command: Command) -> Option<String> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut engine = command.spawn().ok()?;
    let mut stdout = engine.stdout.take()?;
    let mut stderr = engine.stderr.take()?.take(LOG_BYTES_MAX);

    let first_frame = async {
        let has_frame = stdout.read_u8().await.is_ok();
        // Both wait for the exit, so the GPU's memory is free before the next engine measures it.
        let _ = if has_frame { engine.kill().await } else { engine.wait().await.map(drop) };
        has_frame
    };
    let mut log = Vec::new();
    let (has_frame, _) = tokio::join!(first_frame, stderr.read_to_end(&mut log));
    if has_frame {
        return None;
    }

    let log = String::from_utf8_lossy(&log);
    Some(log.lines().last()?.trim_start_matches("error: ").to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKEN: &str = "echo no driver >&2; exit 1";

    fn place(device: &str, script: &'static str) -> Place {
        let command = move || {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            Ok(command)
        };
        Place { device: device.to_owned(), card: None, command: Box::new(command) }
    }

    #[tokio::test]
    async fn a_worker_is_refused_only_if_no_engine_can_use_its_gpu() {
        let error = run(&mut [place("cuda:0", BROKEN), place("cuda:1", BROKEN)]).await;
        assert!(error.expect_err("no GPU").to_string().contains("no driver"));

        let without_model = place("cuda:1", "echo frame; exit 1");
        run(&mut [place("cuda:0", BROKEN), without_model]).await.expect("one GPU is enough");
        run(&mut [place("cpu", BROKEN)]).await.expect("a CPU is not checked");
    }
}
