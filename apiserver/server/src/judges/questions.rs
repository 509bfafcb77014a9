//! What expressions ask of `authorizer` in one write.
//!
//! Problem. Expressions are evaluated without waiting, and a webhook that authorizes takes its time.
//! Idea.    A question that only he can answer is noted and fails. Then he is asked, and all is evaluated again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use apiserver_core::authorization::{Attributes, Denial};
use apiserver_core::user::User;
use parking_lot::Mutex;
use serde_json::Value;

use crate::app::App;
use crate::large;

/// An answer may lead to a further question. The cost that a policy may have pays for 28.
const ROUNDS_MAX: usize = 28;
/// Each binding with each parameter has a budget of its own. After so long a write stops for others, and to see if it is still wanted.
const STRETCH: Duration = Duration::from_millis(5);

pub(super) struct Questions {
    app: Arc<App>,
    noted: Mutex<Vec<Question>>,
    /// How long expressions took since it last stopped.
    stretch: Mutex<Duration>,
}

#[derive(Clone)]
struct Question {
    user: User,
    wanted: Value,
    answer: Option<Result<String, Denial>>,
}

impl Questions {
    pub(super) fn new(app: Arc<App>) -> Self {
        Self { app, noted: Mutex::default(), stretch: Mutex::default() }
    }

    /// Why a user may do this, or why not, as far as that is known by now.
    pub(super) fn judge(&self, user: &User, wanted: &Attributes<'_>) -> Result<String, Denial> {
        if let Some(decision) = self.app.access.judge_at_once(user, wanted) {
            return decision;
        }
        let (wanted, mut noted) = (wanted.to_review(), self.noted.lock());
        let answer = match noted.iter().find(|one| one.wanted == wanted && one.user == *user) {
            Some(known) => known.answer.clone(),
            None => {
                noted.push(Question { user: user.clone(), wanted, answer: None });
                None
            }
        };
        answer.unwrap_or_else(|| Err(Denial::unanswered("webhook: one question led to too many others", false)))
    }

    /// What comes of expressions when all that they ask has been answered.
    pub(super) async fn settle<T>(&self, evaluate: impl Fn() -> T) -> T {
        let mut made = self.evaluate(&evaluate).await;
        for _ in 0..ROUNDS_MAX {
            let open = self.noted.lock().iter().cloned().enumerate().find(|(_, one)| one.answer.is_none());
            let Some((at, Question { user, wanted, .. })) = open else { break };
            let Some(wanted) = Attributes::of_review(&wanted) else { break };
            let answer = large::wait_for(Box::pin(self.app.access.judge(&user, &wanted))).await;
            self.noted.lock()[at].answer = Some(answer);
            made = self.evaluate(&evaluate).await;
        }
        made
    }

    async fn evaluate<T>(&self, evaluate: &impl Fn() -> T) -> T {
        if *self.stretch.lock() >= STRETCH {
            *self.stretch.lock() = Duration::ZERO;
            tokio::task::yield_now().await;
        }
        let begun = Instant::now();
        let made = evaluate();
        *self.stretch.lock() += begun.elapsed();
        made
    }
}
