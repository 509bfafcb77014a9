//! Work that leaves nothing to count is compared with work of the same size, by the time that the thread ran.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use proxy_core::dns::zone::Zone;
use serde_json::from_value;

use super::*;

/// Nanoseconds on a core, so that other tests don't count.
fn cost(work: impl FnOnce()) -> u64 {
    let ran = || -> u64 {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("the scheduler's counts");
        text.split(' ').next().and_then(|number| number.parse().ok()).expect("a number")
    };
    let before = ran();
    work();
    ran() - before
}

#[test]
fn addresses_are_named_as_fast_in_whatever_order_they_come() {
    let headless: Service = from_value(service("web", WEB, None, json!({"clusterIP": "None"}))).expect("a Service");
    let [rising, falling] = [0, 0x00ff_ffff_u32].map(|flipped| {
        let addresses = Vec::from_iter((0..100_000).map(|number| Ipv4Addr::from(0x0a00_0000 + (number ^ flipped))));
        let mut slice = slice("web", &[]);
        slice["endpoints"] = addresses.chunks(100).map(|some| json!({"addresses": some, "hostname": "h"})).collect();
        let slice: EndpointSlice = from_value(slice).expect("a slice");
        let mut zone = Zone::new("cluster.local").expect("a domain");
        zone.set_service(&headless);
        cost(|| zone.set_slice(&slice))
    });
    assert!(falling < 3 * rising, "{falling} ns, not {rising}");
}
