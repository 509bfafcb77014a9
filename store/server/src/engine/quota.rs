//! Space: what a member has no room for is refused where it comes in, and told to all.
//!
//! Every member measures by itself, against a setting of its own; that is no reason to refuse anything
//! that is in the log already. So a member above its quota raises an alarm, and the alarm, which is
//! state, refuses. Until it is applied, what is on its way may go beyond the quota: by no more than
//! raft lets wait for commit. A member that is behind may hold what was deleted long ago, so it catches up before it believes its measure.
//!
//! That bound is of the requests' bytes, and a kilobyte of puts that keep their values (`ignore_value`) may add megabytes. Such requests
//! take turns by what they may add.
//! Source: etcd `server/etcdserver/api/v3rpc/quota.go`, `server/storage/quota.go`.

use std::sync::Arc;

use store_core::alarms::{cost, unseen_cost};
use store_core::auth::Asker;
use store_core::errors::RequestError;
use store_core::wire::alarm_request::AlarmAction;
use store_core::wire::command::Request;
use store_core::wire::{AlarmRequest, AlarmType, Command};
use tokio::sync::OwnedSemaphorePermit;

use super::requests::{WAITING_BYTES_MAX, WAITING_MAX};
use super::{Engine, Outcome};

/// What the requests under way at one member may add of values that they don't bring.
pub(super) const UNSEEN_BYTES_MAX: u32 = 64 << 20;

impl Engine {
    /// Whether so many bytes more would fill this member, as far as it has come.
    fn lacks_room(&self, bytes: u64) -> bool {
        self.quota.is_some_and(|quota| self.state.live_bytes().saturating_add(bytes) >= quota)
    }

    fn has_alarm(&self) -> bool {
        self.state.alarms().is_raised_for(self.id, AlarmType::Nospace)
    }

    fn no_space(&self) -> Command {
        let (action, alarm) = (AlarmAction::Activate as i32, AlarmType::Nospace as i32);
        let request = Request::Alarm(AlarmRequest { action, member_id: self.id, alarm });
        Command { request: Some(request), by_member: true, ..Command::default() }
    }

    /// Commits a request that this member has room for.
    pub(super) async fn commit_within_quota(self: &Arc<Self>, asker: &Asker, request: Request) -> Outcome {
        let unseen = self.quota.map_or(0, |_| unseen_cost(&request, self.value_bytes_max));
        if unseen > 0 {
            return Box::pin(self.commit_in_turn(asker, request, unseen)).await;
        }
        self.check_space(&request).await?;
        self.commit(asker, Command { request: Some(request), ..Command::default() }).await
    }

    async fn commit_in_turn(self: &Arc<Self>, asker: &Asker, request: Request, unseen: u64) -> Outcome {
        let turn = self.wait_for_turn(&request, unseen).await?;
        self.check_space(&request).await?;
        let (engine, asker) = (self.clone(), asker.clone());
        // A task of its own: a client who hangs up would end the turn, and leave his command in the log.
        let committed = self.runtime.spawn(async move {
            let _turn = turn;
            engine.commit(&asker, Command { request: Some(request), ..Command::default() }).await
        });
        committed.await.unwrap_or(Err(RequestError::Stopped))
    }

    /// Meanwhile the request counts among those that wait, so their number is bounded too.
    async fn wait_for_turn(&self, request: &Request, unseen: u64) -> Result<OwnedSemaphorePermit, RequestError> {
        let bytes = request.encoded_len().max(WAITING_BYTES_MAX / WAITING_MAX);
        let bytes = u32::try_from(bytes).map_err(|_| RequestError::TooLarge)?;
        let _bytes = self.waiting_bytes.try_acquire_many(bytes).map_err(|_| RequestError::Busy)?;
        let unseen = u32::try_from(unseen).unwrap_or(u32::MAX).min(UNSEEN_BYTES_MAX);
        let turn = tokio::time::timeout(self.patience, self.unseen_bytes.clone().acquire_many_owned(unseen));
        turn.await.map_err(|_| RequestError::Busy)?.map_err(|_| RequestError::Stopped)
    }

    /// Refuses a request that this member has no room for, and raises the alarm.
    async fn check_space(&self, request: &Request) -> Result<(), RequestError> {
        let cost = cost(request);
        if cost > 0 && self.lacks_room(cost) { Box::pin(self.confirm_lack(cost)).await } else { Ok(()) }
    }

    async fn confirm_lack(&self, bytes: u64) -> Result<(), RequestError> {
        self.linearize().await?;
        if !self.lacks_room(bytes) {
            return Ok(());
        }
        // Whoever comes while it is being raised needn't raise it as well.
        if let Ok(_alone) = self.raising.try_acquire()
            && !self.has_alarm()
        {
            tracing::warn!(live = self.state.live_bytes(), quota = self.quota, "no room; raising the alarm NOSPACE");
            if let Err(error) = self.commit(&Asker::Member, self.no_space()).await {
                tracing::warn!(%error, "the alarm NOSPACE may not be raised; the next write tries again");
            }
        }
        Err(RequestError::NoSpace)
    }

    /// Has the alarm raised if what others let in went beyond this member's quota.
    pub(super) fn watch_space(&self) {
        if self.lacks_room(0) && !self.has_alarm() {
            self.overfull.notify_one();
        }
    }

    /// Does that, for the state's thread can't wait for itself to catch up.
    pub(super) async fn raise_alarms(self: Arc<Self>) {
        loop {
            self.overfull.notified().await;
            // Whatever comes of it, the next entries tell whether it is still to be done.
            let _ = self.confirm_lack(0).await;
        }
    }
}
