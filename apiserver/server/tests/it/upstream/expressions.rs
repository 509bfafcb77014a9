//! CEL: each line of `tests/upstream/expressions.txt`, and each again with every operand replaced in turn by others; and those of
//! `odd-expressions.txt` as they are.
//!
//! An expression is sent as the rule of a definition that has a default, so one request has it checked and evaluated.

use futures::{StreamExt as _, stream};
use regex::Regex;
use serde_json::{Value, json};

use super::answer::{Answer, Facts};
use super::server::Server;
use super::{Answers, folder};

const OPERAND: &str = r"b?'[^']*'|self\.[a-z]+|(?-u:\b)([0-9]+(\.[0-9]+|u)?|true|false|null)(?-u:\b)";
const OTHERS: &str =
    "0 (-1) 9 1.5 1u '' 'a' true null self.numbers self.texts self.map self.part self.span self.either";

/// What `self` is.
pub(super) fn schema() -> Value {
    let (integer, text) =
        (json!({"type": "integer"}), |format| json!({"type": "string", "format": format, "maxLength": 30}));
    let list = |items: &Value| json!({"type": "array", "items": items, "maxItems": 3});
    let part = json!({"type": "object", "properties": {"a": integer}});
    json!({
        "type": "object",
        "properties": {
            "flag": {"type": "boolean"}, "n": integer, "x": {"type": "number"}, "text": text(""), "none": text(""),
            "data": text("byte"), "time": text("date-time"), "span": text("duration"),
            "either": {"x-kubernetes-int-or-string": true, "maxLength": 30},
            "numbers": list(&integer), "texts": list(&text("")), "part": part, "parts": list(&part),
            "map": {"type": "object", "additionalProperties": integer, "maxProperties": 3},
        },
        "default": {
            "flag": true, "n": 3, "x": 1.5, "text": "ab", "data": "YWI=", "time": "2020-02-03T04:05:06Z", "span": "90m",
            "either": 2, "numbers": [3, 1, 2], "texts": ["a", "b"], "part": {"a": 1}, "parts": [{"a": 1}, {"a": 2}],
            "map": {"a": 1},
        },
    })
}

pub(super) fn lines(corpus: &str) -> Vec<String> {
    let corpus = std::fs::read_to_string(folder().join(corpus)).expect("a corpus");
    corpus.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

/// What a server makes of every expression.
pub(super) async fn answers(server: &Server) -> Answers {
    let (operand, mut all) = (Regex::new(OPERAND).expect("a pattern"), lines("odd-expressions.txt"));
    for line in &lines("expressions.txt") {
        all.push(line.to_owned());
        for found in operand.find_iter(line) {
            all.extend(OTHERS.split(' ').map(|other| [&line[..found.start()], other, &line[found.end()..]].concat()));
        }
    }
    let asked =
        stream::iter(all).map(async |rule| (rule.clone(), Facts::from([outcome(server, &rule).await.to_owned()])));
    asked.buffer_unordered(8).collect().await
}

/// Tries to make a definition whose objects have such a `spec`.
pub(super) async fn define(server: &Server, schema: &Value) -> Answer {
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": schema}}}});
    let definition = json!({"metadata": {"name": "rules.sea.example"},
        "spec": {"group": "sea.example", "scope": "Cluster", "names": {"plural": "rules", "kind": "Rule"}, "versions": [version]}});
    server.json("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All", &definition).await
}

async fn outcome(server: &Server, rule: &str) -> &'static str {
    let mut schema = schema();
    schema["x-kubernetes-validations"] = json!([{"rule": rule}]);
    let answer = define(server, &schema).await;
    let signs = [
        ("rule: Invalid", "is refused"),
        ("rule compile error", "is refused"),
        ("failed rule", "is false"),
        ("default: Invalid", "fails"),
        ("exceeds budget", "is too costly"),
    ];
    match answer.body["message"].as_str() {
        None if answer.code == 201 => "is true",
        said => signs
            .iter()
            .find(|(sign, _)| said.is_some_and(|said| said.contains(sign)))
            .map_or("is not answered", |(_, outcome)| outcome),
    }
}
