//! What only programs written against release 0.3 use.

use super::files::not_found;
use super::{Comfy, FilePath, StoredFile};
use crate::RequestContext;
use atelier_proto::client::v1 as wire;
use bytes::Bytes;
use tonic::Status;

impl Comfy {
    /// Stores a file for a prompt, under a name that follows from its content.
    ///
    /// # Errors
    /// As [`Inputs::put_input`](crate::services::Inputs::put_input).
    pub async fn put_prompt_input(
        &self,
        context: &RequestContext,
        file_name: &str,
        content: Bytes,
    ) -> Result<wire::Input, Status> {
        self.inputs.put_input(context, "", file_name, content).await
    }

    /// As [`Comfy::find_file`], for a file in the folder `output`.
    pub async fn find_named_file(
        &self,
        context: &RequestContext,
        name: &str,
    ) -> Result<StoredFile, Status> {
        let path = FilePath::parse(name, "output").ok_or_else(|| not_found(name))?;
        self.find_file(context, &path).await
    }
}
