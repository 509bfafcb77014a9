//! What a small pod costs the apiserver between the request's bytes and the store's: created, looked at for watchers, bound.
//!
//! The pod is that of `keelson bench schedule`: 337 bytes of JSON, 795 once defaults and status are there.
//!
//! Limit: a tree of `serde_json` values takes two allocations a field, ≈ 100 ns; the pod has 30 when it comes and 60 when it is
//! stored. So 3 µs to read it, 6 to read it again.

use std::hint::black_box;

use api::decode::{self, Validation};
use apiserver_core::lifecycle::{self, Moment};
use apiserver_core::{fieldset, kinds, stored};
use benches::schedule;
use criterion::{Criterion, criterion_group, criterion_main};
use serde_json::json;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const NOW: &str = "2026-12-21T18:39:04Z";

fn objects(criterion: &mut Criterion) {
    let pods = api::resources::find("", "v1", "pods").expect("a known resource");
    let mut pod = schedule::pod("plain", "default");
    pod["metadata"]["name"] = json!("plain-1");
    let body = pod.to_string();
    let moment = Moment { now: NOW.to_owned(), unix: 1_797_878_344, uid: "1f9d2b9e".to_owned(), random: [1; 5] };
    let receive = || decode::json(black_box(body.as_bytes()), pods.ty, Validation::Warn).expect("a pod").object;
    let received = receive();
    let prepare = |mut object| {
        lifecycle::prepare_create(pods, "default", &moment, &mut object).expect("a valid pod");
        object
    };
    let created = prepare(received.clone());
    let bytes = stored::encode(&created, "v1", "Pod", None);
    let waiting = stored::decode(&bytes, 17).expect("an object");
    let binding = json!({"metadata": {"name": "plain-1"}, "target": {"kind": "Node", "name": "node-1"}});

    let mut group = criterion.benchmark_group("objects");
    group.bench_function("receive", |b| b.iter(receive));
    group.bench_function("prepare", |b| b.iter(|| prepare(received.clone())));
    group.bench_function("encode", |b| b.iter(|| stored::encode(black_box(&created), "v1", "Pod", None)));
    group.bench_function("glance", |b| b.iter(|| fieldset::glance(pods, black_box(&bytes))));
    group.bench_function("decode", |b| b.iter(|| stored::decode(black_box(&bytes), 17)));
    group.bench_function("bind", |b| b.iter(|| kinds::bind(black_box(&waiting), &binding, NOW)));
    group.finish();
}

criterion_group!(benches, objects);
criterion_main!(benches);
