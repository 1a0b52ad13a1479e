//! A pool of ComfyUI servers in the production layout.

use super::{Production, Worker, eventually};
use crate::comfyui::ComfyUi;
use serde_json::{Value, json};

#[doc(hidden)]
impl Production {
    /// The name of the pool.
    pub const POOL: &str = "studio";

    /// Creates the pool for the tenant `app`, and returns a worker token for it alone.
    #[must_use]
    pub fn add_pool(&self) -> String {
        self.cli(&["pool", "add", Self::POOL, "--protocol", "comfyui"]).ok();
        self.cli(&["config", "set", &format!("pools.tenants.{}=app", Self::POOL)]).ok();
        let out = self.cli(&["worker", "token", "comfy", "--pool", Self::POOL]).ok();
        out.split_whitespace().find(|word| word.starts_with("atw_")).expect("a token").to_owned()
    }

    /// Starts a dial-out worker of the pool, in the new directory `name`.
    #[must_use]
    pub fn start_pool_worker(
        &self,
        name: &str,
        token: &str,
        server: &ComfyUi,
        more: &[&str],
    ) -> Worker {
        let flags = ["--upstream", &server.url(), "--protocol", "comfyui", "--serves", Self::POOL];
        self.start_token_worker(name, token, &[&flags[..], more].concat())
    }

    /// Waits until the pool has exactly this many slots.
    pub fn until_pool_slots(&self, node: u64, slots: u64) {
        eventually(&format!("the pool has {slots} slots"), || {
            (self.get(node, "/api/v1/pools")["pools"][0]["slots"] == slots).then_some(())
        });
    }

    /// Submits a workflow to the pool with the app's key, and returns the job's id.
    #[must_use]
    pub fn submit_workflow(&self, node: u64, workflow: &Value) -> String {
        let request = json!({"pool": Self::POOL, "workflow": workflow});
        let (status, body) = self.http(node, &self.app_key, "/api/v1/workflows", Some(&request));
        assert!((200..300).contains(&status), "{status}: {}", String::from_utf8_lossy(&body));
        let job: Value = serde_json::from_slice(&body).expect("a job");
        job["id"].as_str().expect("an id").to_owned()
    }
}
