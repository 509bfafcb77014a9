//! A document to a tree, noting keys that stand twice in a map.
//!
//! Problem. YAML costs what its author wants: an alias repeats a node of any size, a byte can be three nodes, and each token takes as
//!          long as brackets are open, so that three megabytes of `[` take hours.
//! Idea.    Events are taken one by one, and refused at the first that is too deep or too many. They are kept as they come, each scalar
//!          read once; the tree is made of them afterwards, and pays for each node whenever it passes it.
//!
//! Source: `go.yaml.in/yaml/v2` decode.go.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::events::{self, Event, Marked};
use super::scalar::{self, OWN_TAGS};
use crate::decode::tree::{DUPLICATES_MAX, Room};
use crate::raw::RESERVED;

/// Of lists and maps within each other, as in JSON.
const DEPTH_MAX: usize = 127;
const TOO_DEEP: &str = "recursion limit exceeded";
/// Keys and values, of all documents together.
const NODES_MAX: usize = 1 << 18;
/// What a document may come to when its aliases are followed, in bytes of JSON roughly: more than a request may bring.
const EXPANDED_BYTES_MAX: usize = 4 << 20;
/// What a node counts as beside its text.
const NODE_BYTES: usize = 3;

enum Kind {
    Scalar(Value),
    /// `<<`: as a key, it gives its map the members of others.
    Merge,
    /// Of the node at this place, which is no alias.
    Alias(usize),
    List,
    Map,
}

/// Those of a list or map follow it, keys and values by turns.
struct Node {
    kind: Kind,
    line: u64,
    /// The place behind all that is within it.
    end: usize,
}

impl Node {
    fn fault(&self, why: &str) -> String {
        format!("line {}: {why}", self.line)
    }
}

/// The tree of the one document that says anything, and what is to be told of duplicate keys.
pub(crate) fn parse(yaml: &[u8]) -> Result<(Value, Vec<String>), String> {
    if events::has_tag_directive(yaml, DEPTH_MAX) {
        return Err("%TAG isn't supported".to_owned());
    }
    let nodes = nodes(yaml)?;
    let Some(root) = nodes.first() else { return Ok((Value::Null, Vec::new())) };
    // Kubernetes passes over further documents, and so loses them.
    if let Some(more) = nodes[root.end..].iter().find(|node| !matches!(node.kind, Kind::Scalar(Value::Null))) {
        return Err(more.fault("there is more than one document; send each by itself"));
    }
    let mut builder = Builder { nodes: &nodes, room: Room::of_request(), expanded: 0, duplicates: Vec::new() };
    Ok((builder.value(0, 0)?, builder.duplicates))
}

fn nodes(yaml: &[u8]) -> Result<Vec<Node>, String> {
    let (mut nodes, mut open, mut anchors) = (Vec::<Node>::new(), Vec::<usize>::new(), HashMap::new());
    for marked in events::events(yaml) {
        let (Marked { event, anchor, line }, at) = (marked?, nodes.len());
        let fault = |why: String| format!("line {line}: {why}");
        let kind = match event {
            Event::End => {
                open.pop().into_iter().for_each(|start| nodes[start].end = at);
                continue;
            }
            Event::Scalar { text, tag, is_plain } if text == "<<" && means_merge(tag.as_deref(), is_plain) => {
                Kind::Merge
            }
            Event::Scalar { text, tag, is_plain } => {
                Kind::Scalar(scalar::value(text, tag.as_deref(), is_plain).map_err(fault)?)
            }
            Event::Alias(name) => Kind::Alias(
                *anchors.get(&name).ok_or_else(|| fault(format!("unknown anchor '{name:.64}' referenced")))?,
            ),
            Event::List => Kind::List,
            Event::Map => Kind::Map,
        };
        open.extend(matches!(kind, Kind::List | Kind::Map).then_some(at));
        if open.len() > DEPTH_MAX {
            return Err(fault(TOO_DEEP.to_owned()));
        }
        if at == NODES_MAX {
            return Err(format!("a request may have {NODES_MAX} keys and values in YAML"));
        }
        anchors.extend(anchor.map(|name| (name, at)));
        nodes.push(Node { kind, line, end: at + 1 });
    }
    Ok(nodes)
}

fn means_merge(tag: Option<&str>, is_plain: bool) -> bool {
    tag.map_or(is_plain, |tag| tag.strip_prefix(OWN_TAGS) == Some("merge"))
}

struct Builder<'a> {
    nodes: &'a [Node],
    room: Room,
    /// What the tree has come to so far.
    expanded: usize,
    duplicates: Vec<String>,
}

impl<'a> Builder<'a> {
    /// The node that is meant at a place which lies within `depth` others, and its own place.
    fn visit(&mut self, at: usize, depth: usize) -> Result<(&'a Node, usize), String> {
        let at = if let Kind::Alias(anchored) = self.nodes[at].kind { anchored } else { at };
        let node = &self.nodes[at];
        self.expanded += NODE_BYTES + if let Kind::Scalar(Value::String(text)) = &node.kind { text.len() } else { 0 };
        match node.kind {
            _ if self.expanded > EXPANDED_BYTES_MAX => Err("document contains excessive aliasing".to_owned()),
            // Also what ends an anchor that holds itself.
            Kind::List | Kind::Map if depth >= DEPTH_MAX => Err(node.fault(TOO_DEEP)),
            _ => Ok((node, at)),
        }
    }

    /// The places of what is right within a list or map.
    fn within(&self, at: usize) -> impl Iterator<Item = usize> + use<'a> {
        let nodes = self.nodes;
        let inside = move |place: usize| (place < nodes[at].end).then_some(place);
        std::iter::successors(inside(at + 1), move |last| inside(nodes[*last].end))
    }

    fn value(&mut self, at: usize, depth: usize) -> Result<Value, String> {
        let (node, at) = self.visit(at, depth)?;
        match &node.kind {
            Kind::Scalar(value) => return Ok(value.clone()),
            Kind::Merge => return Ok("<<".into()),
            _ => self.room.take().map_err(|error| error.to_string())?,
        }
        if let Kind::List = node.kind {
            return self.within(at).map(|inner| self.value(inner, depth + 1)).collect();
        }
        let mut map = Map::new();
        self.members(at, depth + 1, &mut map)?;
        Ok(map.into())
    }

    /// Of two with one key the later counts, though it be merged.
    fn members(&mut self, at: usize, depth: usize, map: &mut Map<String, Value>) -> Result<(), String> {
        let mut within = self.within(at);
        while let Some((key, value)) = within.next().zip(within.next()) {
            let (key, _) = self.visit(key, depth)?;
            let name = match &key.kind {
                Kind::Merge => {
                    self.merge(value, depth, map)?;
                    continue;
                }
                Kind::Scalar(said) => scalar::key(said),
                _ => None,
            };
            let name = name.ok_or_else(|| key.fault("a key can't be null, a list or a map"))?;
            if name.starts_with(RESERVED) {
                return Err(key.fault(&format!("no key may begin with {RESERVED}")));
            }
            if map.is_empty() {
                self.room.take_members().map_err(|error| error.to_string())?;
            }
            let inner = self.value(value, depth)?;
            if map.contains_key(&name) && self.duplicates.len() < DUPLICATES_MAX {
                self.duplicates.push(self.nodes[value].fault(&format!("key {name:?} already set in map")));
            }
            map.insert(name, inner);
        }
        Ok(())
    }

    /// Of a map, or of a list of them, in which the earlier count.
    fn merge(&mut self, at: usize, depth: usize, map: &mut Map<String, Value>) -> Result<(), String> {
        let all = if let Kind::List = self.nodes[at].kind { self.within(at).collect() } else { vec![at] };
        // Beforehand: each level of a map that merges itself would hold all of them.
        self.expanded += NODE_BYTES * all.len();
        all.into_iter().rev().try_for_each(|one| match self.visit(one, depth)? {
            (Node { kind: Kind::Map, .. }, at) => self.members(at, depth + 1, map),
            _ => Err(self.nodes[one].fault("map merge requires map or sequence of maps as the value")),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn tree(yaml: impl AsRef<[u8]>) -> Result<Value, String> {
        parse(yaml.as_ref()).map(|(tree, _)| tree)
    }

    #[test]
    fn a_file_may_begin_with_a_byte_order_mark_and_end_with_dashes() {
        let wide = Vec::from_iter("\u{feff}a: é\r\nb: 2\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        for yaml in [&wide, "\u{feff}a: é\nb: 2".as_bytes(), "---\na: é\nb: 2\n---\n# nothing\n".as_bytes()] {
            assert_eq!(tree(yaml), Ok(json!({"a": "é", "b": 2})));
        }
        assert!(tree("a: 1\n---\n---\nb: 2").is_err_and(|why| why.starts_with("line 4: there is more than one")));
    }

    #[test]
    fn nothing_is_dropped_without_a_word() {
        for (yaml, why) in [
            ("a: .inf", "line 1: JSON has no number .inf"),
            ("a: 1\n<<: defaults", "line 2: map merge requires map or sequence of maps as the value"),
            ("a: *b", "line 1: unknown anchor 'b' referenced"),
            ("a: 1\nb: c: d", "line 2: mapping values are not allowed in this context"),
            ("a: \x01", "byte 3: control characters are not allowed"),
        ] {
            assert_eq!(tree(yaml), Err(why.to_owned()));
        }
    }

    #[test]
    fn only_what_the_parser_takes_for_a_token_counts() {
        for level in ["[", "{a: ", r#"["]","#, "[ # ]\n", "[a%,", "- "] {
            assert!(tree(level.repeat(1_000_000)).is_err_and(|why| why.ends_with(TOO_DEEP)), "{level}");
        }
        let many = "[".repeat(1000);
        let flat = [format!("a: '{many}'"), format!("a: |\n  {many}"), format!("# {many}"), "- [a]\n".repeat(1000)];
        assert_eq!(flat.map(|yaml| tree(yaml).is_ok()), [true; 4]);
        let directives = ["%TAG ! tag:a\n---\na: b", "a: b\n...\n%TAG ! tag:a\n---\n", "a: '%TAG'"];
        assert_eq!(directives.map(|yaml| tree(yaml).is_ok()), [false, false, true]);
    }

    #[test]
    fn aliases_make_nothing_deep_or_endless() {
        let chain = String::from_iter((1..200).map(|number| format!("- &a{number} [*a{}]\n", number - 1)));
        for yaml in ["&a [*a]".to_owned(), "&a {<<: *a}".to_owned(), format!("- &a0 x\n{chain}")] {
            assert!(tree(&yaml).is_err_and(|why| why.ends_with(TOO_DEEP)), "{yaml:.20}");
        }
        // These leave nothing in the tree.
        let doubling = (1..60).map(|number| format!("- &a{number} {{<<: [*a{0}, *a{0}]}}\n", number - 1));
        let wide = format!("&a {{<<: [{}*a]}}", "x,".repeat(200_000));
        for yaml in [format!("- &a0 {{}}\n{}", String::from_iter(doubling)), wide] {
            assert_eq!(tree(yaml), Err("document contains excessive aliasing".to_owned()));
        }
    }

    #[test]
    fn nodes_are_counted_also_where_they_are_implied_and_in_further_documents() {
        for (before, part, each, behind) in
            [("[", "a,", 1, "]"), ("[", "? a,", 3, "]"), ("", "?\n", 2, ""), ("a\n", "---\n", 1, "")]
        {
            let is_taken = |parts: usize| nodes(format!("{before}{}{behind}", part.repeat(parts)).as_bytes()).is_ok();
            assert_eq!([NODES_MAX / each - 2, NODES_MAX / each + 1].map(is_taken), [true, false], "{part}");
        }
    }
}
