//! Every kind, written by several managers in every way there is.
//!
//! Problem. [`variations`] and [`grafts`] replace a new object in JSON. Clients patch, apply and speak protobuf, and what becomes of
//!          that depends on who has written what before.
//! Idea.    Each subject is applied. Then, round after round, grafts are tried on it in ways that the dice choose, and the first of a
//!          round that would go through is carried out, twice. An answer is noted by what it changes, owners of fields included.
//!          What has become of the object is then read in every form, and put back. The last third of the rounds meets it while it is
//!          being deleted.
//!
//! Once two servers have carried out different writes, their later answers about that subject differ too: read the first.

use apiserver_core::{meta, storage_form};
use futures::{StreamExt as _, stream};
use http::request::Builder;
use serde_json::{Map, Value, json};

use super::answer::{Answer, Facts, WORDS, news};
use super::dice::Dice;
use super::grafts::{self, Graft, Stock};
use super::variations::{self, Subject, TOGETHER};
use super::{Answers, Server};

/// Cases that are tried on one state of an object.
const ROUND: usize = 4;
/// What of it is a writer's to change.
const OF_METADATA: &[&str] = &["annotations", "finalizers", "labels", "ownerReferences"];
/// Their answers depend on the clock: kube-apiserver writes to two a while behind each change, and a taint gets the second of its write.
const RESTLESS: [&str; 4] = ["APIService", "CustomResourceDefinition", "DeviceTaintRule", "ResourceSlice"];
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

#[derive(Debug, Clone, Copy)]
enum Way {
    Replace,
    /// As client-go's typed clients do.
    Protobuf,
    Merge,
    /// With the same body, in which a list then means more elements.
    Strategic,
    /// The whole subject, by who has made it.
    Apply,
    /// Only what changes, by somebody else.
    Intrude,
    Force,
}

const WAYS: [Way; 7] = [Way::Replace, Way::Protobuf, Way::Merge, Way::Strategic, Way::Apply, Way::Intrude, Way::Force];

/// What a server says to every write, but for the words.
pub(super) async fn answers(server: &Server) -> Answers {
    variations::make_namespaces(server).await;
    let (stock, mut subjects, mut answers) = (grafts::stock(), variations::subjects(), Answers::new());
    subjects
        .retain(|subject| subject.object["metadata"]["name"].is_string() && !RESTLESS.contains(&subject.resource.kind));
    for subject in &subjects {
        let made = Write::new(subject, Way::Apply, &Value::Null, &[]).send(server, "").await;
        assert!(made.is_success(), "{}: {}", subject.name, made.body);
        answers.insert(format!("{} is made", subject.name), made.facts_about(|_| true));
    }
    // Controllers within kube-apiserver say at once what they think of some.
    server.settle().await;
    for subject in &subjects {
        answers.extend(history(server, &stock, subject).await);
    }
    answers.values_mut().for_each(|facts| facts.retain(|fact| !fact.starts_with(WORDS)));
    answers
}

async fn history(server: &Server, stock: &Stock, subject: &Subject) -> Answers {
    let (mut dice, mut answers) = (Dice::of(&format!("history of {}", subject.name)), Answers::new());
    let cases = grafts::cases(stock, subject, OF_METADATA, &mut dice);
    let all_rounds = cases.len().div_ceil(ROUND);
    for (number, cases) in cases.chunks(ROUND).enumerate() {
        if number == all_rounds * 2 / 3 {
            answers.insert(format!("{} {number:03} marked", subject.name), mark(server, subject).await);
        }
        let cases = Vec::from_iter(cases.iter().map(|case| (WAYS[dice.roll(WAYS.len())], &case[..])));
        let of_round = [other_forms(server, subject).await, round(server, subject, &cases).await].into_iter().flatten();
        answers.extend(of_round.map(|(step, facts)| (format!("{} {number:03} {step}", subject.name), facts)));
    }
    answers
}

/// Deletes an object that a finalizer keeps, for as long as nobody takes that away.
async fn mark(server: &Server, subject: &Subject) -> Facts {
    let (path, finalizers) = (path_of(subject), json!(["example.com/keep"]));
    let (stored, case) = (read(server, &path, JSON).await, [("/metadata".to_owned(), "finalizers", &finalizers)]);
    let kept = Write::new(subject, Way::Strategic, &stored.body, &case).send(server, "").await;
    change(&kept, &server.json("DELETE", &path, &json!({})).await)
}

/// Tries all, and carries out the first that would go through, twice.
async fn round(server: &Server, subject: &Subject, cases: &[(Way, &[Graft<'_>])]) -> Answers {
    let stored = read(server, &path_of(subject), JSON).await;
    if !stored.is_success() {
        return Answers::from([("gone".to_owned(), stored.facts())]);
    }
    let writes = Vec::from_iter(cases.iter().map(|&(way, case)| Write::new(subject, way, &stored.body, case)));
    let tried: Vec<Answer> =
        stream::iter(&writes).map(|write| write.send(server, "&dryRun=All")).buffered(TOGETHER).collect().await;
    let noted =
        writes.iter().zip(&tried).map(|(write, tried)| (format!("tried, {}", write.name), change(&stored, tried)));
    let mut answers = Answers::from_iter(noted);
    if let Some(first) = tried.iter().position(Answer::is_success) {
        let (write, (way, case)) = (&writes[first], cases[first]);
        let written = write.send(server, "").await;
        // Who replaces an object must have seen its last version.
        let anew = (write.method == "PUT").then(|| Write::new(subject, way, &written.body, case));
        let again = anew.as_ref().unwrap_or(write).send(server, "").await;
        answers.insert(format!("written, {}", write.name), change(&stored, &written));
        answers.insert(format!("written again, {}", write.name), change(&written, &again));
    }
    answers
}

/// An object as a row; what it has otherwise in protobuf, in each of its versions; and what it comes to if it is put back so.
async fn other_forms(server: &Server, subject: &Subject) -> Answers {
    let (own, path) = (subject.resource, path_of(subject));
    let row = read(server, &path, "application/json;as=Table;v=v1;g=meta.k8s.io").await;
    let row = row.facts_about(|place| place.starts_with("/rows/") && !place.contains("/object/"));
    let (in_json, mut answers) = (read(server, &path, JSON).await, Answers::from([("read as a row".to_owned(), row)]));
    if !in_json.is_success() {
        return answers;
    }
    for version in storage_form::versions(own) {
        let seen = read(server, &path.replacen(&variations::root(own), &variations::root(version), 1), PROTOBUF).await;
        // 1.34 doesn't serve all.
        if seen.is_success() {
            answers.insert(format!("read in {}", version.api_version()), news(&in_json.facts(), &seen.facts()));
        }
    }
    if api::resources::find_subresource(own.group, own.version, own.name, "scale").is_some() {
        answers.insert("read as a scale".to_owned(), read(server, &format!("{path}/scale"), JSON).await.facts());
    }
    let back = Write::new(subject, Way::Protobuf, &in_json.body, &[]).send(server, "").await;
    answers.insert("put back".to_owned(), change(&in_json, &back));
    answers
}

/// What a write has made of an object, or its refusal. A new version that has nothing new would wake each who watches it, its writer too.
fn change(before: &Answer, answer: &Answer) -> Facts {
    let [old, new] = [before, answer].map(|answer| answer.facts_about(|_| true));
    if !answer.is_success() {
        return new;
    }
    let is_another = meta::resource_version(&before.body) != meta::resource_version(&answer.body);
    news(&old, &new).into_iter().chain(is_another.then(|| "a new version".to_owned())).collect()
}

async fn read(server: &Server, path: &str, media: &str) -> Answer {
    server.ask(Builder::new().uri(path).header("accept", media), "").await
}

/// Go writes a time that nobody set as null. Both servers are to be sent the same.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, inner| !inner.is_null());
            map.values_mut().for_each(drop_nulls);
        }
        Value::Array(list) => list.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

fn path_of(subject: &Subject) -> String {
    format!("{}/{}", subject.collection, subject.object["metadata"]["name"].as_str().expect("a name"))
}

/// A request, ready to be sent.
struct Write {
    name: String,
    method: &'static str,
    /// With a query.
    path: String,
    media: &'static str,
    body: Vec<u8>,
}

impl Write {
    /// Of the status if the first graft is, whatever the others are of.
    fn new(subject: &Subject, way: Way, stored: &Value, case: &[Graft<'_>]) -> Self {
        const APPLY: &str = "application/apply-patch+yaml";
        let is_status = case.first().is_some_and(|(place, name, _)| format!("{place}/{name}").starts_with("/status"));
        let mut stored = stored.clone();
        drop_nulls(&mut stored);
        let mut whole = stored.clone();
        if is_status && let Some(status) = subject.object.get("status") {
            whole["status"] = status.clone();
        }
        let (name, whole) = grafts::grafted(&whole, case);
        let (text, patch) = (|body: &Value| body.to_string().into_bytes(), merge_patch(&stored, &whole));
        let part = || {
            let mut part = json!({"apiVersion": stored["apiVersion"], "kind": stored["kind"]});
            part["metadata"] = json!({"name": stored["metadata"]["name"]});
            api::merge::merge_patch(&mut part, &patch);
            text(&part)
        };
        let (method, media, manager, body) = match way {
            Way::Replace => ("PUT", JSON, "editor", text(&whole)),
            Way::Protobuf => ("PUT", PROTOBUF, "controller", api::protobuf::encode_object(&whole).expect("a kind")),
            Way::Merge => ("PATCH", "application/merge-patch+json", "editor", text(&patch)),
            Way::Strategic => ("PATCH", "application/strategic-merge-patch+json", "patcher", text(&patch)),
            Way::Apply => ("PATCH", APPLY, "author", text(&grafts::grafted(&subject.object, case).1)),
            Way::Intrude => ("PATCH", APPLY, "operator", part()),
            Way::Force => ("PATCH", APPLY, "operator&force=true", part()),
        };
        let path = format!("{}{}?fieldManager={manager}", path_of(subject), if is_status { "/status" } else { "" });
        Self { name: format!("{way:?}: {name}"), method, path, media, body }
    }

    async fn send(&self, server: &Server, more_query: &str) -> Answer {
        let request = Builder::new().method(self.method).uri(format!("{}{more_query}", self.path));
        server.ask(request.header("content-type", self.media), self.body.clone()).await
    }
}

/// What makes one object of another. Source: RFC 7386.
fn merge_patch(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return new.clone() };
    let gone = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), Value::Null));
    let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    let changed =
        changed.map(|(name, value)| (name.clone(), merge_patch(old.get(name).unwrap_or(&Value::Null), value)));
    gone.chain(changed).collect::<Map<_, _>>().into()
}
