//! Catches a client that ignores the name which its upload was given.
//!
//! ComfyUI keeps a file's name, so some clients put that into the graph. A server would then load
//! its own older file of that name, and succeed. Only the node that took the upload knows the name.
//! It refuses the graph, because a substitution would make the result depend on the node.

use super::Comfy;
use super::cache::Cache;
use crate::RequestContext;
use crate::messages::comfy as text;
use atelier_proto::client::v1 as wire;
use atelier_workflow::{InputName, Request};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::{Code, Status};

/// How long an upload's original name is refused.
const AGE_MAX: Duration = Duration::from_secs(600);
/// A longer string is not taken for a file's name.
const PATH_BYTES_MAX: usize = 512;

/// The new name and the time of recent uploads, by tenant and original name.
pub(super) type Renamed = Cache<(String, String), (String, Duration), { 1024 * 1024 }>;

impl Comfy {
    /// Stores a file for a prompt, and remembers its original name.
    ///
    /// # Errors
    /// As [`Inputs::put_input`](crate::services::Inputs::put_input).
    pub async fn put_prompt_input(
        &self,
        context: &RequestContext,
        file_name: &str,
        content: Bytes,
    ) -> Result<wire::Input, Status> {
        let input = self.inputs.put_input(context, "", file_name, content).await?;
        let original = without_folders(file_name);
        // A name without an extension, such as `image`, may also be the value of an option.
        let is_distinct = original.contains('.') && InputName::parse(original).is_none();
        if is_distinct && original.len() <= PATH_BYTES_MAX {
            let key = (context.tenant_of("").to_owned(), original.to_owned());
            let bytes = 2 * (key.0.len() + key.1.len()) + input.name.len();
            self.renamed.insert(key, (input.name.clone(), self.clock.now()), bytes);
        }
        Ok(input)
    }

    /// Returns the request, unless it has a recent upload's original name and lacks the new one.
    pub(super) async fn check_upload_names(
        &self,
        context: &RequestContext,
        request: Request,
    ) -> Result<Request, Status> {
        let (names, request) =
            self.requests.beside(move || Ok((file_names(&request), request))).await?;
        let (tenant, now) = (context.tenant_of(""), self.clock.now());
        for original in &names {
            if let Some((name, at)) = self.renamed.get(&(tenant.to_owned(), original.clone()))
                && now.saturating_sub(at) < AGE_MAX
                && !names.contains(&name)
            {
                return Err(text::upload_name_ignored(original, name).status(Code::InvalidArgument));
            }
        }
        Ok(request)
    }
}

/// Returns the string inputs that may name a file, without their folders.
fn file_names(request: &Request) -> BTreeSet<String> {
    let strings = request.graph.nodes().iter().flat_map(|node| node.strings());
    strings
        .filter(|(input, value)| *input != "filename_prefix" && value.len() <= PATH_BYTES_MAX)
        .filter(|(_, value)| value.contains('.'))
        .map(|(_, value)| without_folders(value.trim_end_matches(" [input]")).to_owned())
        .collect()
}

fn without_folders(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}
