//! Who may write which part of a claim's status.

use serde_json::{Value, json};

use crate::access::{Caller, grant, robot_on, rule};
use crate::cluster::Cluster;
use crate::wire::post;

const GROUP: &str = "resource.k8s.io";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";

/// The field that is blamed, or nothing.
fn write(caller: &Caller<'_>, status: &Value) -> String {
    let patch = json!({"status": status}).to_string();
    let arguments = ["-X", "PATCH", "-H", "Content-Type: application/merge-patch+json", "-d", &patch];
    let (code, answer) = caller.send(&arguments, &format!("{CLAIMS}/c/status"));
    let cause = &answer["details"]["causes"][0];
    assert!(code == 200 || cause["reason"] == "FieldValueForbidden", "{answer}");
    cause["field"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn a_scheduler_gives_devices_and_a_driver_speaks_of_its_own_on_its_node() {
    let cluster = Cluster::start();
    let status = rule("patch", GROUP, "resourceclaims/status", &[]);
    let binding = rule("patch", GROUP, "resourceclaims/binding", &[]);
    let driving = rule("associated-node:patch", GROUP, "resourceclaims/driver", &["a.io"]);
    grant(&cluster, "scheduler", json!({"kind": "User", "name": "alice"}), &[status.clone(), binding]);
    grant(&cluster, "driver", json!({"kind": "Group", "name": "system:serviceaccounts"}), &[status, driving]);
    let scheduler = Caller::with_token(&cluster, "s3cret");
    let (near, far) = (robot_on(&cluster, "here"), robot_on(&cluster, "there"));
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": "c"}}]);
    post(&cluster, CLAIMS, &json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": requests}}}));

    let results = ["a.io", "b.io"].map(|driver| json!({"request": "r", "driver": driver, "pool": "p", "device": "d"}));
    let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["here"]}]}]);
    let given = json!({"allocation": {"devices": {"results": results}, "nodeSelector": {"nodeSelectorTerms": terms}}});
    assert_eq!(write(&near, &given), "status.allocation");
    let mut more = given.clone();
    more["allocation"]["devices"]["results"][1]["adminAccess"] = true.into();
    assert_eq!(write(&scheduler, &more), "status.allocation.devices.results[1].adminAccess");
    assert_eq!(write(&scheduler, &given), "");

    let of = |driver: &str| json!({"devices": [{"driver": driver, "pool": "p", "device": "d"}]});
    for (caller, driver) in [(&scheduler, "a.io"), (&far, "a.io"), (&near, "b.io")] {
        assert_eq!(write(caller, &of(driver)), "status.devices");
    }
    assert_eq!(write(&near, &of("a.io")), "");
    assert_eq!(write(&scheduler, &json!({"devices": null})), "status.devices");
    assert_eq!(write(&scheduler, &json!({"allocation": null, "devices": null})), "", "it goes with the devices");
}
