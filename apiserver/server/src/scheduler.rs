//! Questions for the scheduler in this process. They come through the API so that the same people are let in, by the same
//! roles: `post` on the `nonResourceURL`. What they mean is the scheduler's business.

use api::status::Status;
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use tokio::sync::oneshot;

use crate::app::App;
use crate::http::{Body, Call, reply};
use crate::router::unknown_path;

/// Where they are posted.
pub const QUESTIONS_PATH: &str = "/scheduler/questions";

/// A question, and who waits for its answer.
#[derive(Debug)]
pub struct Asked {
    /// The request's body.
    pub question: Bytes,
    /// Takes JSON, or what is wrong with the question.
    pub answer: oneshot::Sender<Result<Vec<u8>, String>>,
}

/// Passes a question on, and its answer back.
pub(crate) async fn ask(app: &App, call: &Call) -> Result<Response<Body>, Status> {
    let scheduler = app.config.scheduler.as_ref().ok_or_else(unknown_path)?;
    if call.method != Method::POST {
        return Err(Status::method_not_allowed_generic());
    }
    // He reads it with whatever parser he likes.
    api::decode::value(&call.body).map_err(|error| Status::bad_request(format!("reading the question: {error}")))?;
    let (answer, answered) = oneshot::channel();
    let sent = scheduler.try_send(Asked { question: call.body.clone(), answer });
    sent.map_err(|_| Status::too_many_requests("the scheduler has other questions to answer", 1))?;
    let answer = answered.await.map_err(|_| Status::internal("the scheduler gave no answer"))?;
    Ok(reply(StatusCode::OK, "application/json", answer.map_err(Status::bad_request)?))
}
