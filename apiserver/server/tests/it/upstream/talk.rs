//! Talks: requests that build on each other, one a line, in `tests/upstream/*.talk`.
//!
//! ```text
//! LET name text                 $name stands for the text from here on
//! VERB path [option…] [body]    the body is YAML in braces or brackets and is sent as JSON; behind a ' it is sent as it is
//! SETTLE                        until the server acts on what was written
//! HOOK path {response}          what the webhook at $hook/path answers from here on; its CA is $ca
//! ASKED [show=…]                what webhooks were asked since the last time
//! SIGN name=… {claims}          $… is a token with these claims, signed by the server's key, that holds for an hour
//! CLAIMS 'token                 who made it for whom, and how long it holds
//! ```
//!
//! Verbs are HTTP's, the patches MERGE, JSON, STRATEGIC and APPLY, and EDIT, which reads, merges and replaces. Options:
//! `show=A,B` compares only those parts of the answer whose places contain A or B, `keep=name:/pointer` remembers one,
//! `noted=A,B` compares such parts of what the audit log has of the request instead,
//! `as=user,group…` impersonates, `has=header` looks for one in the answer, and `has=LF` for a line feed at its end; all others are
//! headers of the request.
//! A line that is indented goes on with the last.

use std::collections::BTreeMap;
use std::sync::Arc;

use apiserver_core::meta;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::request::{Builder, Parts};
use parking_lot::Mutex;
use regex::{Captures, Regex};
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};

use super::answer::{Answer, Facts};
use super::{Answers, Server, settings};
use crate::outside;

/// Webhooks of admission and of conversion.
#[derive(Default)]
struct Hooks {
    responses: BTreeMap<String, Value>,
    asked: Vec<Value>,
}

impl Hooks {
    fn answer(&mut self, head: &Parts, review: &Value) -> Value {
        let (path, request) = (head.uri.path(), &review["request"]);
        let mut asked = json!({path: request, "version": review["apiVersion"]});
        if let Some(shown) = head.headers.get("authorization") {
            let has_certificate = head.extensions.get().is_some_and(Option::<Vec<CertificateDer<'static>>>::is_some);
            asked["shown"] = json!([shown.to_str().ok(), has_certificate]);
        }
        self.asked.push(asked);
        if let Some(moved) = self.responses.get(path).filter(|response| response["@code"].is_u64()) {
            return moved.clone();
        }
        let mut response = json!({"uid": request["uid"], "allowed": true, "result": {"status": "Success"}});
        if let Value::Array(mut objects) = request["objects"].clone() {
            for object in &mut objects {
                object["apiVersion"] = request["desiredAPIVersion"].clone();
                if path == "/rename" {
                    rename(object);
                }
            }
            response["convertedObjects"] = objects.into();
        }
        api::merge::merge_patch(&mut response, self.responses.get(path).unwrap_or(&json!({})));
        if response["patch"].is_array() {
            response["patch"] = STANDARD.encode(response["patch"].to_string()).into();
            response["patchType"] = "JSONPatch".into();
        }
        json!({"kind": review["kind"], "apiVersion": review["apiVersion"], "response": response})
    }
}

/// Gives the fields of a boat the names that they have in its version.
fn rename(boat: &mut Value) {
    const NAMES: [[&str; 2]; 3] =
        [["/spec/sails", "/spec/rig/sails"], ["/spec/crew", "/spec/hands"], ["/spec/ports", "/spec/calls"]];
    let is_older = boat["apiVersion"] == "sea.example/v1";
    for [older, newer] in NAMES {
        let (from, to) = if is_older { (newer, older) } else { (older, newer) };
        if let Some(value) = meta::take(boat, from) {
            meta::put(boat, to, value);
        }
    }
    if is_older {
        meta::take(boat, "/spec/rig");
    }
}

/// A line, read.
struct Step<'a> {
    verb: &'a str,
    path: &'a str,
    options: Vec<(&'a str, &'a str)>,
    body: &'a str,
}

impl<'a> Step<'a> {
    fn read(line: &'a str) -> Self {
        let (head, body) = line.split_at(line.find(['{', '[', '\'']).unwrap_or(line.len()));
        let mut words = head.split_whitespace().peekable();
        let (verb, path) = (words.next().expect("a verb"), words.next_if(|word| word.starts_with('/')).unwrap_or(""));
        Self { verb, path, options: words.map(|word| word.split_once('=').expect(line)).collect(), body }
    }

    fn all(&self, option: &str) -> impl Iterator<Item = &'a str> {
        self.options.iter().filter(move |(name, _)| *name == option).flat_map(|(_, values)| values.split(','))
    }

    fn tree(&self) -> Value {
        serde_norway::from_str(self.body).expect(self.body)
    }

    async fn ask(&self, server: &Server) -> Answer {
        let (method, media) = match self.verb {
            "MERGE" => ("PATCH", "merge-patch+json"),
            "JSON" => ("PATCH", "json-patch+json"),
            "STRATEGIC" => ("PATCH", "strategic-merge-patch+json"),
            "APPLY" => ("PATCH", "apply-patch+yaml"),
            "EDIT" => ("PUT", "json"),
            method => (method, "json"),
        };
        let mut request = Builder::new().method(method).uri(self.path);
        for (name, value) in self.options.iter().filter(|(name, _)| name.starts_with(char::is_uppercase)) {
            request = request.header(*name, *value);
        }
        for (index, name) in self.all("as").enumerate() {
            request = request.header(if index == 0 { "impersonate-user" } else { "impersonate-group" }, name);
        }
        if !self.body.is_empty() && self.all("Content-Type").next().is_none() {
            request = request.header("content-type", format!("application/{media}"));
        }
        let body = match self.body.strip_prefix('\'') {
            Some(text) => text.replace("\\n", "\n"),
            None if self.body.is_empty() => String::new(),
            None if self.verb == "EDIT" => {
                let mut object = server.json("GET", self.path, &Value::Null).await.body;
                api::merge::merge_patch(&mut object, &self.tree());
                object.to_string()
            }
            None => self.tree().to_string(),
        };
        let answer = server.ask(request, body).await;
        if self.all("noted").next().is_some() { server.noted(&answer) } else { answer }
    }

    fn facts(&self, answer: &Answer) -> Facts {
        let parts = || self.all("show").chain(self.all("noted"));
        let mut facts = match parts().next() {
            None => answer.facts(),
            Some(_) => answer.facts_about(|place| parts().any(|part| !part.is_empty() && place.contains(part))),
        };
        let has = |name: &&str| if *name == "LF" { answer.is_line } else { answer.headers.contains_key(*name) };
        facts.extend(self.all("has").filter(has).map(str::to_owned));
        facts
    }
}

/// What a server says to each step of a script.
pub(super) async fn answers(server: &Server, script: &str) -> Answers {
    let hooks = Arc::new(Mutex::new(Hooks::default()));
    let answering = hooks.clone();
    let address = outside::serve(&server.dir, move |head, review| answering.lock().answer(head, review));
    let authority = STANDARD.encode(std::fs::read(server.dir.join("ca.crt")).expect("the CA"));
    let mut names = BTreeMap::from([("hook".to_owned(), format!("https://{address}")), ("ca".to_owned(), authority)]);
    let (mut answers, named) = (Answers::new(), Regex::new(r"\$([a-zA-Z0-9]+)").expect("a pattern"));
    for written in script.replace("\n  ", " ").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let line = named.replace_all(written, |name: &Captures<'_>| {
            names.get(&name[1]).map_or(&name[0], String::as_str).to_owned()
        });
        if let Some((name, text)) = line.strip_prefix("LET ").and_then(|rest| rest.split_once(' ')) {
            names.insert(name.to_owned(), text.to_owned());
            continue;
        }
        let step = Step::read(&line);
        let answer = match step.verb {
            "SETTLE" => {
                server.settle().await;
                continue;
            }
            "HOOK" => {
                hooks.lock().responses.insert(step.path.to_owned(), step.tree());
                continue;
            }
            "SIGN" => {
                names.extend(step.all("name").map(|name| (name.to_owned(), settings::sign(&server.dir, step.tree()))));
                continue;
            }
            "CLAIMS" => Answer { body: settings::claims(&step.body[1..]), ..Answer::default() },
            "ASKED" => Answer { body: std::mem::take(&mut hooks.lock().asked).into(), ..Answer::default() },
            _ => step.ask(server).await,
        };
        for (name, pointer) in step.all("keep").filter_map(|kept| kept.split_once(':')) {
            names
                .insert(name.to_owned(), answer.body.pointer(pointer).and_then(Value::as_str).unwrap_or("").to_owned());
        }
        answers.insert(format!("{:03} {written}", answers.len()), step.facts(&answer));
    }
    answers
}
