//! Declares a unary RPC as one row.

use crate::{Gateway, Listed};
use tonic::Response;

/// Implements methods of a tonic service. Each row has the method, its request, its reply and the
/// operation to await. The first line names the variables that the operations may use.
macro_rules! rpcs {
    (
        |$gateway:ident, $context:ident, $request:ident|
        $($method:ident($Request:ident) -> $Reply:ident = $operation:expr;)+
    ) => {$(
        // The signature that `async_trait` generates; the attribute does not see into a macro.
        #[allow(unused_variables, reason = "some requests are empty")]
        fn $method<'gateway: 'future, 'future>(
            &'gateway $gateway,
            request: tonic::Request<atelier_proto::client::v1::$Request>,
        ) -> futures_util::future::BoxFuture<
            'future,
            Result<tonic::Response<atelier_proto::client::v1::$Reply>, tonic::Status>,
        >
        where
            Self: 'future,
        {
            Box::pin(async move {
                let $context = &$gateway.context_of(&request);
                let $request = request.into_inner();
                Ok($crate::grpc::rows::Respond::respond($operation.await?, $gateway))
            })
        }
    )+};
}
pub(super) use rpcs;

/// The result of an operation that answers with a `T`.
pub(super) trait Respond<T> {
    fn respond(self, gateway: &Gateway) -> Response<T>;
}

impl<T> Respond<T> for T {
    fn respond(self, _: &Gateway) -> Response<T> {
        Response::new(self)
    }
}

impl<T> Respond<T> for Listed<T> {
    fn respond(self, gateway: &Gateway) -> Response<T> {
        gateway.respond(self)
    }
}
