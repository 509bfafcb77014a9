//! A key management service beside this server, asked over its socket.
//!
//! Source: `staging/src/k8s.io/kms/apis/v2/api.proto`; KEP-3299.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use apiserver_core::encryption::{Sealed, Seed};
use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::net::UnixStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::app::fresh_uid;

#[derive(Clone, PartialEq, prost::Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(string, tag = "2")]
    healthz: String,
    #[prost(string, tag = "3")]
    key_id: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct DecryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    uid: String,
    #[prost(string, tag = "3")]
    key_id: String,
    #[prost(map = "string, bytes", tag = "4")]
    annotations: HashMap<String, Vec<u8>>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct DecryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    plaintext: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EncryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    plaintext: Vec<u8>,
    #[prost(string, tag = "2")]
    uid: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EncryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
    #[prost(map = "string, bytes", tag = "3")]
    annotations: HashMap<String, Vec<u8>>,
}

/// One service.
#[derive(Debug, Clone)]
pub(crate) struct Kms(Channel);

impl Kms {
    /// Takes the service's `unix://` address; it is connected to when it is asked.
    pub(crate) fn new(endpoint: &str, timeout: Duration) -> Result<Self, String> {
        let path = endpoint.strip_prefix("unix://").filter(|path| !path.is_empty());
        let path = path.ok_or_else(|| format!("the endpoint {endpoint:?} is no unix:// address"))?;
        // An abstract socket. Source: kms `pkg/util` ParseEndpoint.
        let path = PathBuf::from(path.strip_prefix("/@").map_or_else(|| path.to_owned(), |name| format!("\0{name}")));
        let connector = tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        });
        // The address is never used: the connector knows where to go.
        let endpoint = Endpoint::from_static("http://kms.invalid").timeout(timeout);
        Ok(Self(endpoint.connect_with_connector_lazy(connector)))
    }

    async fn ask<Q, A>(&self, method: &'static str, question: Q) -> Result<A, String>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut client = Grpc::new(self.0.clone());
        client.ready().await.map_err(|error| error.to_string())?;
        let answer = client.unary(
            tonic::Request::new(question),
            PathAndQuery::from_static(method),
            ProstCodec::<Q, A>::default(),
        );
        answer.await.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    }

    /// The key by which the service would seal now.
    pub(crate) async fn key(&self) -> Result<String, String> {
        let status: StatusResponse = self.ask("/v2.KeyManagementService/Status", StatusRequest {}).await?;
        match (status.version.as_str(), status.healthz.as_str()) {
            ("v2" | "v2beta1", "ok") => Ok(status.key_id),
            (version, healthz) => Err(format!("it is of version {version:?} and says {healthz:?}")),
        }
    }

    pub(crate) async fn seal(&self, seed: &Seed) -> Result<Sealed, String> {
        let question = EncryptRequest { plaintext: seed.to_vec(), uid: fresh_uid() };
        let sealed: EncryptResponse = self.ask("/v2.KeyManagementService/Encrypt", question).await?;
        Ok(Sealed { encrypted: sealed.ciphertext, key_id: sealed.key_id, annotations: sealed.annotations })
    }

    pub(crate) async fn open(&self, sealed: &Sealed) -> Result<Seed, String> {
        let Sealed { encrypted, key_id, annotations } = sealed.clone();
        let question = DecryptRequest { ciphertext: encrypted, uid: fresh_uid(), key_id, annotations };
        let opened: DecryptResponse = self.ask("/v2.KeyManagementService/Decrypt", question).await?;
        opened.plaintext.try_into().map_err(|_| "what it read is no seed".to_owned())
    }
}
