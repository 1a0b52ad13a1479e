//! Workers of served models, for the tests and the benchmark.

use std::fs;

use crate::support::Cluster;

/// Returns the command of a llama.cpp server with the chat model, without its port. Returns `None`
/// if either is not installed.
pub fn llama_server(slots: usize) -> Option<Vec<String>> {
    let temporary = crate::build_directory().with_file_name("tmp");
    let program = temporary.with_file_name("llama").join("bin/llama-server");
    let model = temporary.join("chat.gguf");
    let options = format!(
        "--offline --no-ui --no-warmup --fit off --host 127.0.0.1 --threads 1 --cache-ram 0 \
         --parallel {slots} --ctx-size {}",
        512 * slots
    );
    let command = [program.to_str().unwrap(), "--model", model.to_str().unwrap()];
    let command = command.into_iter().chain(options.split(' ')).map(str::to_owned);
    (program.is_file() && model.is_file()).then(|| command.collect())
}

/// Makes a node the worker of the server on a loopback port. `more` has further keys of `[engine]`.
pub fn serve(cluster: &Cluster, id: u64, model: &str, port: u16, more: &str) {
    let text = fs::read_to_string(cluster.config(id)).unwrap();
    let (rest, _) = text.split_once("[engine]").expect("the last table");
    let slots = cluster.setup.slots;
    let text = format!(
        "{rest}[engine]\nupstream = \"http://127.0.0.1:{port}\"\nserves = {model:?}\n\
         slots = {slots}\n{more}\n"
    );
    fs::write(cluster.config(id), text).unwrap();
}
