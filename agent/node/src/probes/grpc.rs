//! A probe by `grpc.health.v1.Health/Check`, whose two messages are written by hand: one field each.
//!
//! Source: `k8s.io/kubernetes/pkg/probe/grpc`, `grpc/health/v1/health.proto`.

use std::time::Duration;

use http::uri::PathAndQuery;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::cri::in_full;

/// gRPC's first pause between two tries to connect.
const CONNECT_AGAIN: Duration = Duration::from_secs(1);
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    /// An index of [`STATUSES`].
    #[prost(uint32, tag = "1")]
    status: u32,
}

/// Runs a connection's tasks until its probe is over. By themselves they end once they have said goodbye, which a pod needn't read.
struct Until(CancellationToken);

impl<Task: Future<Output = ()> + Send + 'static> hyper::rt::Executor<Task> for Until {
    fn execute(&self, task: Task) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

/// Asks the server at a host and port. Unlike other probes, it tries to connect for all of its time.
pub(super) async fn check(place: &str, service: &str, most: Duration) -> Result<(), String> {
    let endpoint = Endpoint::from_shared(format!("http://{place}")).map_err(|error| error.to_string())?;
    let (over, deadline) = (CancellationToken::new(), Instant::now() + most);
    let (endpoint, _over) = (endpoint.executor(Until(over.clone())), over.drop_guard());
    let channel = timeout_at(deadline, connect(&endpoint)).await.map_err(|_| {
        format!("timeout: failed to connect service {place:?} within {most:?}: context deadline exceeded")
    })?;
    let answer = timeout_at(deadline, ask(channel, service)).await;
    match answer.map_err(|_| format!("timeout: health rpc did not complete within {most:?}"))? {
        Ok(status) if status == "SERVING" => Ok(()),
        Ok(status) => Err(format!("service unhealthy (responded with {status:?})")),
        Err(error) if error.code() == Code::Unimplemented => Err(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
            error.message()
        )),
        Err(error) => Err(format!("error: health rpc probe failed: {}", in_full(&error))),
    }
}

async fn connect(endpoint: &Endpoint) -> Channel {
    loop {
        match endpoint.connect().await {
            Ok(channel) => return channel,
            Err(_) => sleep(CONNECT_AGAIN).await,
        }
    }
}

async fn ask(channel: Channel, service: &str) -> Result<String, Status> {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = tonic::Request::new(HealthCheckRequest { service: service.to_owned() });
    let codec = tonic_prost::ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
    let answer = client.unary(request, PathAndQuery::from_static("/grpc.health.v1.Health/Check"), codec).await?;
    let status = answer.into_inner().status;
    Ok(STATUSES.get(status as usize).map_or_else(|| status.to_string(), |name| (*name).to_owned()))
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn a_server_that_pings_and_does_not_read_keeps_no_connection() {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(1).expect("a small buffer");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let listener = socket.listen(1).expect("listening");
        let place = listener.local_addr().expect("an address").to_string();
        let flood = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a probe");
            let (settings, ping) = ([0, 0, 0, 4, 0, 0, 0, 0, 0], [0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]);
            stream.write_all(&settings).await.expect("sent");
            while stream.write_all(&ping.repeat(1000)).await.is_ok() {}
        });
        check(&place, "", Duration::from_secs(2)).await.expect_err("no answer");
        tokio::time::timeout(Duration::from_secs(30), flood).await.expect("it was hung up on").expect("no panic");
    }
}
