//! Where lists and watches begin.

use http::Method;

use crate::cluster::Cluster;
use crate::wire::call;

const NAMESPACES: &str = "/api/v1/namespaces";

#[test]
fn who_takes_bookmarks_is_told_where_the_present_ends() {
    let cluster = Cluster::start();
    let path = format!("{NAMESPACES}?watch=1&allowWatchBookmarks=true&timeoutSeconds=1&includeObject=None");
    for form in ["application/json", "application/json;as=Table;v=v1;g=meta.k8s.io"] {
        let events = call(&cluster, Method::GET, &path, &[("accept", form)], b"").1.to_string();
        assert_eq!(events.matches("k8s.io/initial-events-end").count(), 1, "{events}");
    }
}

/// By this cause client-go knows that it must start over, after the store was restored.
#[test]
fn a_version_that_is_still_to_come_is_called_so_however_it_is_meant() {
    let cluster = Cluster::start();
    for meant in ["Exact", "NotOlderThan"] {
        let path = format!("{NAMESPACES}?resourceVersion=999999&resourceVersionMatch={meant}");
        let told = call(&cluster, Method::GET, &path, &[], b"").1;
        assert_eq!(told["details"]["causes"][0]["reason"], "ResourceVersionTooLarge", "{told}");
    }
}
