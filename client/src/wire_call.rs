//! Lets the command line read protobuf replies, which the health rules take as they are.

use atelier_proto::line::Line;
use tonic::{Request, Response, Status};

use crate::budget::Kind;
use crate::client::Client;
use crate::error::Error;
use crate::service::Service;

impl Client {
    /// Sends a read that needs no leader. Only for the command line; not part of the library's API.
    #[doc(hidden)]
    pub async fn read_wire<Q, R, F>(
        &self,
        message: Q,
        send: impl Fn(Line, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let method = async |line: &mut Line, request| send(line.clone(), request).await;
        self.call(Kind::Local, &Service::new(|line| line), method, message).await
    }
}
