//! The scheduler's decisions without any I/O, on the workloads of Kubernetes' scheduler_perf.
//!
//! One iteration decides for one pod and puts it where it is to go; once as many were placed as the workload has, the
//! next begins with the cluster as it was.
//!
//! Limit: at 5,000 nodes a decision looks at 500, of each at a verdict of two bytes: 1 KB, ≈ 0.1 µs. Reading the pod
//! object, finding its class and noting the pod are ≈ 1 µs of hashing.

#[path = "scheduler/placing.rs"]
mod placing;
#[path = "scheduler/queued.rs"]
mod queued;
#[path = "scheduler/scenes.rs"]
mod scenes;

use std::cell::LazyCell;
use std::time::Duration;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use scenes::{Scene, Variant};

/// The first is the smoke size.
const SIZES: [u32; 5] = [100, 1000, 5000, 15_000, 100_000];

/// The time that so many decisions take.
fn measure(scene: &Scene, iterations: u64) -> Duration {
    let (all, each) = (usize::try_from(iterations).expect("few"), scene.pods.len());
    (0..all).step_by(each).map(|done| scene.play(each.min(all - done))).sum()
}

fn workloads(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("scheduler");
    group.sample_size(10).throughput(Throughput::Elements(1));
    for nodes in SIZES {
        for ((name, _), variant) in scenes::all().flat_map(|one| Variant::ALL.map(|variant| (one, variant))) {
            // Made only if it is asked for.
            let scene = LazyCell::new(|| Scene::named(name, nodes, variant));
            group.bench_function(format!("{name}/{variant:?}/{nodes}"), |bencher| {
                LazyCell::force(&scene);
                bencher.iter_custom(|iterations| measure(&scene, iterations));
            });
        }
    }
    group.finish();
}

fn queue(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("scheduler");
    group.sample_size(10);
    for nodes in SIZES {
        let (gang, gated) = (LazyCell::new(|| queued::gang(nodes)), LazyCell::new(|| queued::while_gated(nodes)));
        group.throughput(Throughput::Elements(1)).bench_function(format!("gang/{nodes}"), |bencher| {
            bencher.iter_custom(|iterations| (0..iterations).map(|_| gang()).sum());
        });
        let pods = Throughput::Elements(queued::WHILE_GATED_PODS.into());
        group.throughput(pods).bench_function(format!("WhileGated/{nodes}"), |bencher| {
            bencher.iter_custom(|iterations| (0..iterations).map(|_| gated()).sum());
        });
    }
    group.finish();
}

criterion_group!(benches, workloads, queue);
criterion_main!(benches);
