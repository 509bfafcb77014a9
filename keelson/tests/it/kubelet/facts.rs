//! All that can be seen of a pod as a set of facts, without what differs each time.

use std::collections::BTreeSet;
use std::process::Output;
use std::sync::LazyLock;

use kube::Client;
use regex::Regex;
use serde_json::Value;

/// Lines such as `/phase = "Running"`, `Normal Started …` and `log c: …`.
pub(super) type Facts = BTreeSet<String>;

/// What differs each time, and what stands for it.
static VOLATILE: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let all = [
        ("[0-9a-f]{64}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "ID"),
        ("20[0-9-]{8}T[0-9:.]+Z", "TIME"),
        (r"\.\.[0-9][0-9_.]+", "..TIME"),
        (r"[0-9]{1,3}(\.[0-9]{1,3}){3}", "IP"),
        ("kube-api-access-[a-z0-9]{5}", "TOKEN"),
        ("capacity: [0-9]+", "capacity: ALL"),
        // 1.35 has added it to the events of a resize.
        (r#","generation":[0-9]+"#, ""),
        (r"usage \([0-9]+\)", "usage (SOME)"),
        (r#"/[^ "]*/\.tmp\w*/(kubelet|data/agent)/"#, "DIR/"),
    ];
    all.map(|(pattern, instead)| (Regex::new(pattern).expect("a pattern"), instead)).into()
});

/// What kubelet 1.34 said, in the words of 1.36. Source: the changelog and sources of 1.35.
pub(super) fn as_of_today(record: String) -> String {
    let changes = [
        ("Created container: [a-z-]+", "Container created"),
        ("Started container [a-z-]+", "Container started"),
        ("already present on machine", "$0 and can be accessed by the pod"),
        ("FILE='1'", "FILE=1"),
    ];
    let change = |text: String, (old, new)| Regex::new(old).expect("a pattern").replace_all(&text, new).into_owned();
    changes.into_iter().fold(record, change)
}

static EXCUSES: LazyLock<String> =
    LazyLock::new(|| std::fs::read_to_string(super::file("differences.txt")).expect("a list"));

/// What only one side says, unless that is known.
pub(super) fn unexplained<'a>(pod: &str, theirs: &'a Facts, ours: &'a Facts) -> impl Iterator<Item = &'a String> {
    theirs.symmetric_difference(ours).filter(move |fact| {
        let (said, mut excuses) =
            (format!("{pod} → {fact}"), EXCUSES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')));
        !excuses.any(|excuse| {
            excuse.split(" … ").try_fold(said.as_str(), |rest, piece| Some(rest.split_once(piece)?.1)).is_some()
        })
    })
}

/// What the API has at a path of the namespace; nothing if it refuses.
async fn get(client: &Client, path: &str) -> String {
    let request = http::Request::get(format!("/api/v1/namespaces/default/{path}")).body(Vec::new());
    client.request_text(request.expect("a request")).await.unwrap_or_default()
}

async fn events(client: &Client, pod: &str) -> Vec<Value> {
    let list = get(client, &format!("events?fieldSelector=involvedObject.name={pod}")).await;
    serde_json::from_value(list.parse::<Value>().unwrap_or_default()["items"].take()).unwrap_or_default()
}

/// Only its status, and how often each event was: `Pulling ×2`.
pub(super) async fn brief(client: &Client, name: &str) -> Facts {
    let count = |event: Value| format!("{} ×{}", event["reason"].as_str().unwrap_or("-"), event["count"]);
    let mut facts = events(client, name).await.into_iter().map(count).collect();
    let pod: Value = get(client, &format!("pods/{name}")).await.parse().unwrap_or_default();
    note(&pod["status"], "", &mut facts);
    facts.into_iter().collect()
}

pub(super) async fn of(client: &Client, name: &str) -> Facts {
    let (mut facts, pod): (_, Value) =
        (Vec::new(), get(client, &format!("pods/{name}")).await.parse().unwrap_or_default());
    note(&pod["status"], "", &mut facts);
    for event in events(client, name).await {
        let parts = [&event["type"], &event["reason"], &event["involvedObject"]["fieldPath"], &event["message"]];
        facts.push(parts.map(|part| part.as_str().unwrap_or("-")).join(" ").replace('\n', "\\n"));
    }
    // What is deleted loses its logs at some time.
    let containers =
        pod["status"]["containerStatuses"].as_array().filter(|_| pod["metadata"]["deletionTimestamp"].is_null());
    for container in containers
        .into_iter()
        .flatten()
        .filter(|one| one["state"]["waiting"].is_null())
        .filter_map(|one| one["name"].as_str())
    {
        let log = get(client, &format!("pods/{name}/log?container={container}")).await;
        facts.extend(log.lines().map(|line| format!("log {container}: {line}")));
    }
    facts.into_iter().map(steady).collect()
}

/// What kubectl has printed, and how it ended.
pub(super) fn answered(output: &Output) -> Facts {
    Facts::from([steady(format!("{:?}", crate::cluster::text(output))), output.status.to_string()])
}

fn steady(fact: String) -> String {
    VOLATILE.iter().fold(fact, |fact, (what, instead)| what.replace_all(&fact, *instead).into_owned())
}

fn note(value: &Value, place: &str, facts: &mut Vec<String>) {
    match value {
        Value::Null => {}
        Value::Object(map) if !map.is_empty() => {
            map.iter().for_each(|(name, inner)| note(inner, &format!("{place}/{name}"), facts))
        }
        Value::Array(list) => {
            let keys = list
                .iter()
                .map(|one| ["mountPath", "name", "type"].iter().find_map(|key| one[key].as_str()).unwrap_or("-"));
            facts.push(format!("{place} are {}", keys.clone().collect::<Vec<_>>().join(", ")));
            keys.zip(list).for_each(|(key, inner)| note(inner, &format!("{place}/{key}"), facts));
        }
        _ => facts.push(format!("{place} = {value}")),
    }
}
