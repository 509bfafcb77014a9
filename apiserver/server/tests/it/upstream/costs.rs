//! What rules are estimated to cost: each line of `tests/upstream/costs.txt` and `expressions.txt`, over a schema with bounds
//! and over one without.
//!
//! A server tells an estimate only of a rule that is too costly, as a factor of the budget, and with six digits only below 1.5.
//! So each rule gets a ballast that costs the whole budget: what is told beyond 1 is the rule's own cost.

use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::answer::Facts;
use super::server::Server;
use super::{Answers, expressions};

/// A rule of each element of a list of 100 is told to the unit; alone, to ten units.
const TIMES: usize = 100;
const BUDGET: usize = 10_000_000;

fn schema() -> Value {
    let text = |most: u32| json!({"type": "string", "maxLength": most});
    let list = |items: Value, most: u32| json!({"type": "array", "items": items, "maxItems": most});
    let words = json!({"type": "object", "additionalProperties": text(13), "maxProperties": 4});
    let crew = json!({"type": "object", "required": ["name", "tags"],
        "properties": {"a": {"type": "integer"}, "name": text(11), "tags": list(text(9), 5), "words": words}});
    let mut properties = expressions::schema()["properties"].take();
    properties["day"] = json!({"type": "string", "format": "date"});
    properties["kind"] = json!({"type": "string", "enum": ["a", "abcdefghijklmnopqrstuvw"]});
    properties["inner"] =
        json!({"type": "object", "x-kubernetes-embedded-resource": true, "properties": {"a": text(1)}});
    properties["crews"] = list(crew, 7);
    properties["words"] = words;
    json!({"type": "object", "properties": properties})
}

fn without_bounds(mut schema: Value) -> Value {
    if let Value::Object(members) = &mut schema {
        members.retain(|name, _| !name.starts_with("max"));
        members.values_mut().for_each(|member| *member = without_bounds(member.take()));
    }
    schema
}

/// What a server says that each rule costs, if it takes the rule at all.
pub(super) async fn answers(server: &Server) -> Answers {
    let rules = ["costs.txt", "expressions.txt"].map(expressions::lines).concat();
    let unbounded = rules.iter().filter(|rule| rule.contains("self")).map(|rule| (rule, false));
    let asked = stream::iter(rules.iter().map(|rule| (rule, true)).chain(unbounded)).map(async |(rule, is_bounded)| {
        let case = format!("{rule}{}", if is_bounded { "" } else { " without bounds" });
        (case, Facts::from_iter(factor(server, rule, is_bounded).await))
    });
    asked.buffer_unordered(8).collect().await
}

async fn factor(server: &Server, rule: &str, is_bounded: bool) -> Option<String> {
    let (mut schema, times) = if is_bounded { (schema(), TIMES) } else { (without_bounds(schema()), 1) };
    let ballast = format!("'a'.split('', {}).all(x, true)", BUDGET / times / 3);
    schema["x-kubernetes-validations"] = json!([{"rule": format!("({rule}) && {ballast}")}]);
    let answer = expressions::define(server, &json!({"type": "array", "items": schema, "maxItems": times})).await;
    let (_, told) = answer.body["message"].as_str()?.split_once("estimated rule cost exceeds budget by factor of ")?;
    Some(format!("costs {} budgets", told.split_once('x')?.0))
}
