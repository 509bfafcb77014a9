//! What rules cost: each line of `tests/upstream/costs.txt` and `expressions.txt`. It is estimated over a schema with bounds and
//! over one without, and counted while they run over its default.
//!
//! A server tells an estimate only of a rule that is too costly, as a factor of the budget, and with six digits only below 1.5.
//! So each rule gets a ballast that costs the whole budget: what is told beyond 1 is the rule's own cost. Of a rule that
//! runs it tells only whether that was too costly: there the ballast is searched for with which it just is.

use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::answer::Facts;
use super::server::Server;
use super::{Answers, expressions};

/// A rule of each element of a list of 100 is told to the unit; alone, to ten units.
const TIMES: usize = 100;
const BUDGET: usize = 10_000_000;
/// What is left of a call's million beside the ballast that doesn't change.
const ROOM: usize = 512;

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
    let mut default = expressions::schema()["default"].take();
    let crew = |name: &str| json!({"name": name, "tags": ["abcdefghi", "b"], "words": {"a": "abcdefghijklm"}});
    let longer = json!({"text": "abcdefghij".repeat(3), "texts": ["é".repeat(12), "a", "abcdefghij".repeat(2)],
        "day": "2020-02-03", "kind": "abcdefghijklmnopqrstuvw", "crews": [crew("a"), crew("abcdefghijk")],
        "words": {"abcdefghijkl": "abcdefghijk"}});
    api::merge::merge_patch(&mut default, &longer);
    json!({"type": "object", "properties": properties, "default": default})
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
    schema["default"].take();
    let ballast = format!("'a'.split('', {}).all(x, true)", BUDGET / times / 3);
    schema["x-kubernetes-validations"] = json!([{"rule": format!("({rule}) && {ballast}")}]);
    let answer = expressions::define(server, &json!({"type": "array", "items": schema, "maxItems": times})).await;
    let (_, told) = answer.body["message"].as_str()?.split_once("estimated rule cost exceeds budget by factor of ")?;
    Some(format!("costs {} budgets", told.split_once('x')?.0))
}

/// What each rule costs a server that runs it, if it runs to its end.
pub(super) async fn counted(server: &Server) -> Answers {
    let rules = ["costs.txt", "expressions.txt"].map(expressions::lines).concat();
    let none = room_beside(server, "true").await.expect("a rule that runs");
    let asked = stream::iter(rules).map(async |rule| {
        let cost = room_beside(server, &rule).await.map(|room| format!("costs {}", none - room));
        (rule, Facts::from_iter(cost))
    });
    asked.buffer_unordered(8).collect().await
}

/// The most ballast with which a rule isn't too costly.
async fn room_beside(server: &Server, rule: &str) -> Option<usize> {
    let (mut fits, mut exceeds) = (0, ROOM + 1);
    while exceeds - fits > 1 {
        let ballast = fits.midpoint(exceeds);
        *(if is_too_costly(server, rule, ballast).await? { &mut exceeds } else { &mut fits }) = ballast;
    }
    (fits > 0).then_some(fits)
}

/// `None` if it is refused or fails otherwise.
async fn is_too_costly(server: &Server, rule: &str, ballast: usize) -> Option<bool> {
    let mut schema = schema();
    // To look for one in the other costs 1,022 × 978. An enum has the estimate know their sizes.
    for (name, characters) in [("hay", 10_215), ("needle", 9_775), ("ballast", 10 * ballast - 5)] {
        schema["properties"][name] = json!({"type": "string", "enum": [name[..1].repeat(characters)]});
        schema["default"][name] = name[..1].repeat(characters).into();
    }
    let rule = format!("(({rule}) ? true : true) && !self.hay.contains(self.needle) && self.ballast.trim() != ''");
    schema["x-kubernetes-validations"] = json!([{"rule": rule}]);
    match expressions::define(server, &schema).await.body["message"].as_str() {
        None => Some(false),
        Some(said) => (said.contains("cost limit exceeded") && !said.contains("exceeds budget")).then_some(true),
    }
}
