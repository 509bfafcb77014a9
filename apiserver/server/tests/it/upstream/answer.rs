//! An answer as a set of facts, without what differs each time.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use http::HeaderMap;
use http::response::Parts;
use regex::Regex;
use serde_json::Value;

use crate::frames::events;

/// Lines such as `code 201` and `/spec/replicas = 1`.
pub(super) type Facts = BTreeSet<String>;
/// How a fact begins that is for people to read.
pub(super) const WORDS: &str = "says ";

/// What differs each time, and what stands for it. Talks choose addresses and ports below those that are drawn.
static VOLATILE: LazyLock<[(Regex, &str); 13]> = LazyLock::new(|| {
    [
        ("x{100,}", "x…"),
        // 1.36 counts in bytes.
        ("(no more than [0-9]+) characters", "$1 bytes"),
        ("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|X509SHA256=[0-9a-f]+", "ID"),
        (r"20[2-9][0-9]-[0-9-]+T[0-9:.]+Z", "TIME"),
        (r#"/(resourceVersion|continue|token|caBundle) = ".+""#, "/$1 is set"),
        (r"(-5|-|other|!|x{58})[bcdfghj-np-tv-xz24-9]{5}(?-u:\b)", "${1}RANDOM"),
        (r"10\.96\.([1-9][0-9]*\.[0-9]+|0\.0)", "ADDRESS"),
        ("([nN]odePort) = 3(008[6-9]|009[0-9]|0[1-9][0-9]{2}|[12][0-9]{3})$", "$1 is drawn"),
        (r"127\.0\.0\.1:[0-9]+", "HERE"),
        (":3(008[6-9]|009[0-9]|0[1-9][0-9]{2}|[12][0-9]{3})/", ":DRAWN/"),
        (r#"= "([0-9]+[smhdy]){1,2}"( in a table)"#, "is an age"),
        // Go's own way to write objects, and what they differ in.
        (r"value: [\[{].*[\]}](: |$)", "value: …$1"),
        (r"(?s)(\s*\n|: )@@.*|\s+$", ""),
    ]
    .map(|(pattern, instead)| (Regex::new(pattern).expect("a pattern"), instead))
});

#[derive(Default)]
pub(super) struct Answer {
    pub(super) code: u16,
    pub(super) headers: HeaderMap,
    /// Of a watch, the list of its events.
    pub(super) body: Value,
    pub(super) is_line: bool,
}

impl Answer {
    pub(super) fn new(head: Parts, bytes: &[u8]) -> Self {
        let media = head.headers.get("content-type").and_then(|media| media.to_str().ok()).unwrap_or("");
        let body = match media.split(';').next() {
            Some("application/json") => {
                let mut all: Vec<Value> = serde_json::Deserializer::from_slice(bytes).into_iter().flatten().collect();
                if all.len() == 1 && all[0].get("object").is_none() { all.remove(0) } else { all.into() }
            }
            Some("application/yaml") => serde_norway::from_slice(bytes).expect("YAML"),
            _ if media == "application/vnd.kubernetes.protobuf;stream=watch" => events(bytes).into(),
            Some("application/vnd.kubernetes.protobuf") => api::protobuf::decode_object(bytes).unwrap_or_default(),
            _ => String::from_utf8_lossy(bytes).into(),
        };
        Self { code: head.status.as_u16(), headers: head.headers, body, is_line: bytes.ends_with(b"\n") }
    }

    pub(super) fn is_success(&self) -> bool {
        self.code / 100 == 2
    }

    /// All but who owns which field.
    pub(super) fn facts(&self) -> Facts {
        self.facts_about(|place| !place.contains("/managedFields"))
    }

    /// With those parts of an object whose places are wanted. Of a refusal everything is.
    pub(super) fn facts_about(&self, is_wanted: impl Fn(&str) -> bool) -> Facts {
        let mut facts = vec![format!("code {}", self.code)];
        for name in ["content-type", "warning", "retry-after"] {
            let values = self.headers.get_all(name).iter();
            facts.extend(values.map(|value| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes()))));
        }
        // 1.34 can't know these, and every answer of such a version would differ.
        facts.retain(|fact| !["v1.35+, unavailable", "v1.36+, unavailable"].iter().any(|later| fact.contains(later)));
        note(&self.body, "", &|place| self.code >= 400 || is_wanted(place), &mut facts);
        let steady = |fact| {
            VOLATILE.iter().fold(fact, |fact: String, (what, instead)| what.replace_all(&fact, *instead).into_owned())
        };
        facts.into_iter().map(steady).collect()
    }
}

/// What has come and what has gone.
pub(super) fn news(before: &Facts, after: &Facts) -> Facts {
    let gone = before.difference(after).map(|fact| format!("{fact} no more"));
    after.difference(before).cloned().chain(gone).collect()
}

fn note(value: &Value, place: &str, is_wanted: &dyn Fn(&str) -> bool, facts: &mut Vec<String>) {
    match value {
        // What nobody set is null there and absent here, and Go takes a list without elements for the same.
        Value::Null if !place.ends_with("/nullable") => {}
        Value::Array(list) if list.is_empty() && !matches!(place, "" | "/items" | "/rows") => {}
        Value::Object(map)
            if place != "/details"
                && map.values().all(|inner| inner.is_null() || inner.as_array().is_some_and(Vec::is_empty)) =>
        {
            facts.extend(is_wanted(place).then(|| format!("{place} = {{}}")))
        }
        _ if value["kind"] == "Status" && value["message"].is_string() => {
            let (mut rest, text) = (value.clone(), |of: &Value| of.as_str().unwrap_or("").to_owned());
            let (message, causes) = (rest["message"].take(), rest["details"]["causes"].take());
            let causes = causes.as_array().map_or(&[][..], Vec::as_slice);
            for cause in causes {
                facts.push(format!("blames {} for {}", text(&cause["field"]), text(&cause["reason"])));
                facts.push(format!("{WORDS}{}: {}", text(&cause["field"]), text(&cause["message"])));
            }
            facts.extend(causes.is_empty().then(|| format!("{WORDS}{}", text(&message))));
            note(&rest, place, is_wanted, facts);
        }
        Value::Object(map) => {
            map.iter().for_each(|(name, inner)| note(inner, &format!("{place}/{name}"), is_wanted, facts));
        }
        Value::Array(list) if !list.is_empty() => {
            for (index, inner) in list.iter().enumerate() {
                // The order of owners depends on the second in which each wrote.
                let owner = ["manager", "operation", "subresource"].map(|field| inner[field].as_str().unwrap_or(""));
                let step = if place.ends_with("/managedFields") { owner.join(",") } else { index.to_string() };
                note(inner, &format!("{place}/{step}"), is_wanted, facts);
            }
        }
        _ if !is_wanted(place) => {}
        _ if place.contains("/cells/") => facts.push(format!("{place} = {value} in a table")),
        _ => facts.push(format!("{place} = {value}")),
    }
}

#[test]
fn a_webhooks_port_that_the_kernel_chose_is_no_node_port() {
    let answer = Answer { body: serde_json::json!(["https://127.0.0.1:32800/", "80:31000/TCP"]), ..Answer::default() };
    assert_eq!(Vec::from_iter(answer.facts()), [r#"/0 = "https://HERE/""#, r#"/1 = "80:DRAWN/TCP""#, "code 0"]);
}
