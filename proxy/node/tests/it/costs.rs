//! Work that leaves nothing to count is compared with work of the same size, by the time that the thread ran.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use proxy_core::dns::zone::Zone;
use proxy_core::node::Node;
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

#[test]
fn the_ports_of_a_service_and_of_its_slices_are_added_not_multiplied() {
    let node = Node {
        name: "node".to_owned(),
        addresses: [NODE].into(),
        pods: "10.244.0.0/16".parse().expect("a range"),
        masquerade_neighbours: false,
        zone: None,
        dns: None,
    };
    let ports = |prefix: &str, count: u16| -> Value {
        (1..=count).map(|number| json!({"name": format!("{prefix}{number}"), "port": number})).collect()
    };
    let [few, many] = [1, 10_000].map(|count| {
        let web: Service =
            from_value(service("web", WEB, None, json!({"ports": ports("a", 10_000)}))).expect("a Service");
        let mut slice = slice("web", &[0]);
        slice["ports"] = ports("b", count);
        let slice: EndpointSlice = from_value(slice).expect("a slice");
        cost(|| assert!(proxy_core::build(&node, [&web], [&slice]).skipped.is_empty()))
    });
    assert!(many < 10 * few, "{many} ns, not {few}");
}
