//! A member's calls for clients in the same process: no socket, the same answers.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tower::BoxError;

use crate::calls::Calls;
use crate::grpc::Service;
use crate::http2::keys;

/// etcd's gRPC services, as a service of tower's for tonic's clients.
#[derive(Clone)]
pub struct LocalCalls {
    service: Service,
    calls: Calls,
}

impl LocalCalls {
    pub(crate) fn new(service: &Service, calls: Calls) -> Self {
        Self { service: service.clone(), calls }
    }
}

impl tower::Service<Request<Body>> for LocalCalls {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Self { service, calls } = self.clone();
        Box::pin(async move {
            let response = match keys::Call::of_request(&request) {
                Some(call) => keys::answer_here(&service, call, request.into_body()).await,
                None => calls.answer(request.map(axum::body::Body::new)).await,
            };
            Ok(response.map(Body::new))
        })
    }
}

/// Transactions without HTTP around them: from the bytes of a `TxnRequest` to those of its `TxnResponse`.
impl tower::Service<Bytes> for LocalCalls {
    type Response = Bytes;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Bytes, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Bytes) -> Self::Future {
        let service = self.service.clone();
        Box::pin(async move { keys::txn_here(&service, request).await })
    }
}
