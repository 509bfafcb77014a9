//! A store that is away, has gone back in time, or holds what can't be read.

use serde_json::json;

use crate::access::{Caller, robot_on};
use crate::cluster::Cluster;

#[test]
fn without_a_store_a_token_is_not_called_bad() {
    let (cluster, relay) = Cluster::behind_a_relay();
    let (robot, admin) = (robot_on(&cluster, "n"), Caller::with_certificate(&cluster, "admin"));
    let (_, made) = admin.post("/api/v1/namespaces/default/serviceaccounts/robot/token", &json!({"spec": {}}));
    let review = json!({"spec": {"token": made["status"]["token"]}});
    relay.close();
    std::thread::scope(|scope| {
        let reviewed = scope.spawn(|| admin.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).0);
        assert_eq!((robot.get("/api").0, reviewed.join().expect("no panic")), (503, 503));
    });
    assert_eq!(Caller::with_token(&cluster, "made.up.token").get("/api").0, 401);
    relay.open();
    robot.until("/api", 200);
}
