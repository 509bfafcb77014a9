//! Events of the audit log that are sent to somebody outside.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use apiserver_core::meta;
use apiserver_server::{AuditWebhook, Auditing};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::{until, within};
use crate::outside;
use crate::remote::kubeconfig;
use crate::settings::{audit_log, noted};
use crate::wire::{MAPS, call, post};

const POLICY: &str = "{kind: Policy, omitStages: [RequestReceived], rules: [{level: Request, users: [admin]}]}";

/// Of each batch the names that were asked for, with commas between.
type Batches = Arc<Mutex<Vec<String>>>;

/// One whose webhook is sent two events at a time, and answers as he is told by the batches so far.
fn heard_by(
    has_log: bool,
    wait_max: Duration,
    answer: impl Fn(&[String]) -> Value + Send + Sync + 'static,
) -> (Cluster, Batches) {
    let batches = Batches::default();
    let heard = batches.clone();
    let cluster = Cluster::told(&[("policy", POLICY)], |config, place| {
        let address = outside::serve(&place(""), move |_, list| {
            assert_eq!([&list["apiVersion"], &list["kind"]], ["audit.k8s.io/v1", "EventList"]);
            let names = meta::items(list, "/items").iter().map(|event| meta::text(event, "/objectRef/name"));
            heard.lock().push(names.collect::<Vec<_>>().join(","));
            answer(&heard.lock())
        });
        let kubeconfig = kubeconfig(&place(""), &format!("https://{address}/")).kubeconfig;
        let webhook = Some(AuditWebhook { kubeconfig, batch_max: 2.try_into().expect("not zero"), wait_max });
        config.audit = audit_log(place).map(|it| Auditing { webhook, log: it.log.filter(|_| has_log), ..it });
    });
    (cluster, batches)
}

fn read(cluster: &Cluster, names: &[&str]) {
    for name in names {
        assert_eq!(call(cluster, Method::GET, &format!("{MAPS}/{name}"), &[], b"").0, 404);
    }
}

#[test]
fn a_batch_is_sent_again_unless_it_is_at_fault_and_the_last_at_the_end() {
    let answer = |batches: &[String]| match batches.len() {
        1 => json!({"@code": 503}),
        2 => json!({"@code": 307}),
        4 => json!({"@code": 415}),
        // As Falco answers.
        _ => json!({"@text": "<html><body>Ok</body></html>"}),
    };
    let (mut cluster, batches) = heard_by(false, Duration::from_secs(3600), answer);
    read(&cluster, &["a", "b", "c", "d", "e", "f", "g"]);
    until("he isn't sent all that is due", || batches.lock().len() == 5);
    cluster.end();
    assert_eq!(*batches.lock(), ["a,b", "a,b", "a,b", "c,d", "e,f", "g"]);
}

#[test]
fn an_event_that_is_too_large_or_unreadable_takes_no_other_with_it() {
    let answer = |batches: &[String]| {
        let code = batches[batches.len() - 1].split(',').find_map(|name| name.parse().ok());
        json!({"@code": code.unwrap_or(200)})
    };
    let (cluster, batches) = heard_by(false, Duration::from_secs(3600), answer);
    read(&cluster, &["413", "b", "c", "400", "e", "f"]);
    until("he isn't sent all", || batches.lock().len() == 7);
    assert_eq!(*batches.lock(), ["413,b", "413", "b", "c,400", "c", "400", "e,f"]);
}

#[test]
fn who_never_answers_holds_up_neither_requests_nor_the_file_nor_the_end() {
    let (mut cluster, batches) = heard_by(true, Duration::from_millis(1), |_| Value::Null);
    read(&cluster, &["a"]);
    until("one event alone isn't sent", || *batches.lock() == ["a"]);
    read(&cluster, &["b", "c"]);
    assert_eq!(noted(&cluster, 3).len(), 3);
    cluster.end();
}

#[test]
fn no_more_waits_for_who_is_away_than_its_bound() {
    let is_back = Arc::new(AtomicBool::new(false));
    let told = is_back.clone();
    let answer = move |_: &[String]| json!({"@code": if told.load(Ordering::Relaxed) { 200 } else { 503 }});
    let (cluster, batches) = heard_by(false, Duration::from_millis(1), answer);
    for number in 0..40 {
        let map = json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "a".repeat(1 << 20)}});
        assert_eq!(post(&cluster, &format!("{MAPS}?dryRun=All"), &map).0, 201);
    }
    read(&cluster, &["small"]);
    is_back.store(true, Ordering::Relaxed);
    within(Duration::from_secs(120), || batches.lock().join(",").ends_with("small").then_some(()).ok_or("no end"));
    let heard = batches.lock().join(",");
    assert_eq!(BTreeSet::from_iter(heard.split(',').filter(|name| name.starts_with('m'))).len(), 31, "{heard}");
}
