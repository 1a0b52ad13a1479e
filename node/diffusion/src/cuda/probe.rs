//! Tries a set of libraries in a child process, since a wrong library can crash or hang.

use std::io::{self, BufRead, BufReader};
use std::process::{self, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, thread};

use serde::{Deserialize, Serialize};

use super::search::Environment;
use super::{Cause, Unusable, this_program};

/// Makes the program run the probe and exit.
const VARIABLE: &str = "ATELIERD_CUDA_PROBE";
/// Without persistence mode, the driver needs seconds for each GPU of the machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// What a set of libraries does on a GPU that the driver opens.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    /// The newest CUDA release that the driver supports.
    pub(crate) driver_release: Option<(i32, i32)>,
    /// NVRTC's version, or why it cannot compile for the GPU.
    pub(crate) nvrtc: Result<String, String>,
}

/// An error means that no other set would work either.
pub(super) type Outcome = Result<Probe, Unusable>;

/// In the child process, prints the outcome and exits.
pub(super) fn serve_if_asked() {
    if env::var_os(VARIABLE).is_none() {
        return;
    }

    #[cfg(feature = "cuda")]
    {
        let outcome: Outcome = crate::backend::Card::probe();
        // On a line of its own, since libraries print too.
        println!("\n{}", serde_json::to_string(&outcome).expect("only text and numbers"));
    }
    process::exit(0);
}

pub(super) fn run(environment: &Environment) -> Outcome {
    run_child(environment).unwrap_or_else(|error| {
        let message = format!("cannot start the check of CUDA: {error}; restart this program");
        Err(Unusable::new(Cause::Failed, message))
    })
}

fn run_child(environment: &Environment) -> io::Result<Outcome> {
    let mut program = this_program(environment)?;
    program.env(VARIABLE, "1");
    let mut child = program.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;

    let output = BufReader::new(child.stdout.take().expect("the output is piped"));
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for line in output.split(b'\n').map_while(Result::ok) {
            if let Ok(outcome) = serde_json::from_slice::<Outcome>(&line) {
                _ = sender.send(outcome);
            }
        }
    });

    let received = receiver.recv_timeout(TIMEOUT);
    child.kill()?;
    if matches!(received, Err(RecvTimeoutError::Timeout)) {
        // A process that hangs in the driver may never end, so it is not waited for.
        let message = "the NVIDIA driver does not respond; check nvidia-smi, or reboot";
        return Ok(Err(Unusable::new(Cause::Driver, message)));
    }

    let status = child.wait()?;
    let crashed =
        Probe { driver_release: None, nvrtc: Err(format!("the check crashed ({status})")) };
    Ok(received.unwrap_or(Ok(crashed)))
}
