//! v3election: the leader is the first place of a queue, and its value what it proclaims.
//!
//! Source: etcd `server/etcdserver/api/v3election/election.go`.

use bytes::Bytes;
use store_core::wire::request_op::Request as Op;
use store_core::wire::{DeleteRangeRequest, KeyValue, PutRequest, ResponseHeader, TxnRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::Service;
use super::elections::election_server::Election;
use super::elections::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use super::places::{Caller, created_at, op, prefix, prefix_end, stopped};
use crate::engine::{Bell, Engine};

type Reply<T> = Result<Response<T>, Status>;

/// Proclamations that wait for an observer.
const OBSERVED_MAX: usize = 16;

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}

fn needs_leader(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    leader.ok_or_else(|| Status::unknown(r#""leader" field must be provided"#))
}

async fn proclaim(caller: &Caller, leader: &LeaderKey, value: Bytes) -> Result<Option<ResponseHeader>, Status> {
    let put = PutRequest { key: leader.key.clone(), value, lease: leader.lease, ..PutRequest::default() };
    let (compare, success) = (vec![created_at(&leader.key, leader.rev)], vec![op(Op::RequestPut(put))]);
    let answer = caller.txn(TxnRequest { compare, success, failure: Vec::new() }).await?;
    if answer.succeeded { Ok(answer.header) } else { Err(not_leader()) }
}

async fn resign(caller: &Caller, leader: &LeaderKey) -> Result<Option<ResponseHeader>, Status> {
    let delete = DeleteRangeRequest { key: leader.key.clone(), ..DeleteRangeRequest::default() };
    let (compare, success) = (vec![created_at(&leader.key, leader.rev)], vec![op(Op::RequestDeleteRange(delete))]);
    Ok(caller.txn(TxnRequest { compare, success, failure: Vec::new() }).await?.header)
}

/// Tells each leader that is seen and each of its proclamations; to who is behind all recent changes, the latest.
async fn observe(
    service: Service,
    caller: Caller,
    prefix: Bytes,
    out: mpsc::Sender<Result<LeaderResponse, Status>>,
) -> Result<(), Status> {
    let (engine, bell) = (&service.engine, Bell::new(&service.engine));
    bell.watch(&prefix, &prefix_end(&prefix));
    let mut told = KeyValue::default();
    loop {
        // This also asks whether he may still know.
        let (first, header) = caller.first(&prefix).await?;
        let read_at = header.map_or(0, |header| header.revision);
        engine.revisions().wait_for(|published| *published >= read_at).await.map_err(|_| stopped())?;
        let (quiet, published) = bell.ask();
        let proclaimed = |leader: &KeyValue| proclaimed(engine, leader, quiet.to + 1, published);
        let (before, after) = (proclaimed(&told), first.as_ref().map(proclaimed).unwrap_or_default());
        for kv in before.into_iter().chain(first).chain(after) {
            if !is_same_reign(&kv, &told) || kv.mod_revision > told.mod_revision {
                told = kv.clone();
                if out.send(Ok(LeaderResponse { header, kv: Some(kv) })).await.is_err() {
                    return Ok(());
                }
            }
        }
        // The bell doesn't ring again for what came between the read and the question to it.
        if quiet.to == published || published == read_at {
            tokio::select! {
                () = out.closed() => return Ok(()),
                () = bell.rung() => {}
            }
        }
    }
}

fn is_same_reign(one: &KeyValue, other: &KeyValue) -> bool {
    (&one.key, one.create_revision) == (&other.key, other.create_revision)
}

/// What a leader has said in the revisions `from..=to`, if these are recent.
fn proclaimed(engine: &Engine, leader: &KeyValue, from: i64, to: i64) -> Vec<KeyValue> {
    let mut said = Vec::new();
    engine.each_recent(from, to, |change| {
        said.extend(Some(change.kv()).filter(|kv| !change.is_deletion && is_same_reign(kv, leader)).cloned());
        true
    });
    said
}

#[tonic::async_trait]
impl Election for Service {
    async fn campaign(&self, request: Request<CampaignRequest>) -> Reply<CampaignResponse> {
        let (caller, CampaignRequest { name, lease, value }) = Caller::of(self, request);
        let prefix = prefix(&name);
        let place = caller.queue(&prefix, lease, value.clone()).await?;
        let leader = LeaderKey { name, key: place.key.clone(), rev: place.created, lease: place.lease };
        if place.found.as_ref().is_some_and(|found| *found != value)
            && let Err(error) = proclaim(&caller, &leader, value).await
        {
            // As in etcd: who can't say what it stands for doesn't stand.
            let _ = resign(&caller, &leader).await;
            return Err(error);
        }
        caller.wait_for_turn(&prefix, &place).await?;
        // Beyond etcd, which tells him that he leads though his lease has ended while he waited, and the next one too.
        if !caller.holds(&place).await?.0 {
            return Err(not_leader());
        }
        Ok(Response::new(CampaignResponse { header: place.header, leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> Reply<ProclaimResponse> {
        let (caller, ProclaimRequest { leader, value }) = Caller::of(self, request);
        let header = proclaim(&caller, &needs_leader(leader)?, value).await?;
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Reply<LeaderResponse> {
        let (caller, LeaderRequest { name }) = Caller::of(self, request);
        let (first, header) = caller.first(&prefix(&name)).await?;
        let kv = first.ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(LeaderResponse { header, kv: Some(kv) }))
    }

    type ObserveStream = ReceiverStream<Result<LeaderResponse, Status>>;

    async fn observe(&self, request: Request<LeaderRequest>) -> Reply<Self::ObserveStream> {
        let (caller, LeaderRequest { name }) = Caller::of(self, request);
        let (out, answers) = mpsc::channel(OBSERVED_MAX);
        let service = self.clone();
        tokio::spawn(async move {
            if let Err(error) = observe(service, caller, prefix(&name), out.clone()).await {
                // An observer that went needs no answer.
                let _ = out.send(Err(error)).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(answers)))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Reply<ResignResponse> {
        let (caller, ResignRequest { leader }) = Caller::of(self, request);
        Ok(Response::new(ResignResponse { header: resign(&caller, &needs_leader(leader)?).await? }))
    }
}
