//! Decoding part of a stored object: the values at a few paths without building the rest, or all but one.

use api::cursor::Cursor;
use serde_json::{Map, Value};

/// The fields that are kept of an object, each with those that are kept of it; none: all of it.
#[derive(Debug, Default)]
pub struct Fields(Vec<(&'static str, Fields)>);

impl Fields {
    /// What is at paths of fields' names, such as `/metadata/labels`. A path leads through each element of a list.
    #[must_use]
    pub fn at(paths: &[&'static str]) -> Self {
        let mut root = Self::default();
        for path in paths {
            steps(path).fold(&mut root, Self::of);
        }
        root
    }

    /// What is kept of a field, from now on.
    fn of(&mut self, name: &'static str) -> &mut Self {
        let known = self.0.iter().position(|(known, _)| *known == name);
        let at = known.unwrap_or_else(|| {
            self.0.push((name, Self::default()));
            self.0.len() - 1
        });
        &mut self.0[at].1
    }

    /// A document with nothing but these. `None` if it is no JSON object, or a path leads through a scalar other than null.
    #[must_use]
    pub fn decode(&self, json: &[u8]) -> Option<Value> {
        let mut json = Cursor::new(json);
        self.read(&mut json).filter(|value| value.is_object() && json.peek().is_none())
    }

    fn read(&self, json: &mut Cursor<'_>) -> Option<Value> {
        match json.peek()? {
            _ if self.0.is_empty() => json.tree(),
            b'{' => {
                let mut kept = Map::new();
                json.members(|name, json| match self.0.iter().find(|(field, _)| field.as_bytes() == name) {
                    Some((field, below)) => below.read(json).map(|value| _ = kept.insert((*field).to_owned(), value)),
                    None => json.skip().map(drop),
                })?;
                Some(kept.into())
            }
            b'[' => {
                let mut kept = Vec::new();
                json.elements(|json| self.read(json).map(|element| kept.push(element)))?;
                Some(kept.into())
            }
            _ => json.tree().filter(Value::is_null),
        }
    }
}

/// The names in a path, as far as a document can be deep. One that begins with a dot is divided by dots, and they may have slashes.
pub(crate) fn steps(path: &str) -> impl Iterator<Item = &str> {
    const STEPS_MAX: usize = 128;
    path.split([if path.starts_with('.') { '.' } else { '/' }]).skip(1).take(STEPS_MAX)
}

/// A document without what is behind fields' names, and that as the text that it is, if it is there.
/// `None` if the document, or anything on the way, is no JSON object.
#[must_use]
pub fn decode_but<'a>(json: &'a [u8], path: &[&str]) -> Option<(Value, Option<&'a str>)> {
    let (mut json, mut apart) = (Cursor::new(json), None);
    let kept = read_but(&mut json, path, &mut apart)?;
    json.peek().is_none().then_some((kept, apart))
}

fn read_but<'a>(json: &mut Cursor<'a>, path: &[&str], apart: &mut Option<&'a str>) -> Option<Value> {
    let mut kept = Map::new();
    json.members(|name, json| {
        let name = str::from_utf8(name).ok()?;
        match path.strip_prefix(&[name]) {
            Some([]) => *apart = Some(str::from_utf8(json.skip()?).ok()?),
            Some(below) => _ = kept.insert(name.to_owned(), read_but(json, below, apart)?),
            None => _ = kept.insert(name.to_owned(), json.tree()?),
        }
        Some(())
    })?;
    Some(kept.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_left_out_is_at_its_path_and_nowhere_else() {
        let json = br#"{"b":1,"a":{"b":[ 2 ],"c":{"b":3}},"d":{"a":{"b":4}}}"#;
        let rest = json!({"b": 1, "a": {"c": {"b": 3}}, "d": {"a": {"b": 4}}});
        assert_eq!(decode_but(json, &["a", "b"]), Some((rest.clone(), Some("[ 2 ]"))));
        assert_eq!(decode_but(rest.to_string().as_bytes(), &["a", "b"]), Some((rest.clone(), None)));
        assert_eq!(decode_but(json, &["b", "a"]), None);
    }

    #[test]
    fn only_what_is_asked_for_is_there() {
        let pod = json!({"metadata": {"name": "p", "labels": {"a": "b", "c\"d": "e"}, "uid": "u"},
            "spec": {"nodeName": "n", "containers": [{"name": "c"}]}, "status": null, "nodeName": 7});
        let fields = Fields::at(&["/metadata/name", "/metadata/labels", "/spec/nodeName", "/status/phase"]);
        let kept = fields.decode(pod.to_string().as_bytes());
        let expected = json!({"metadata": {"name": "p", "labels": {"a": "b", "c\"d": "e"}}, "spec": {"nodeName": "n"}, "status": null});
        assert_eq!(kept, Some(expected));
        let through_a_list = Fields::at(&["/a/b"]).decode(br#"{"a":[{"b":1,"c":2},{"c":3}]}"#);
        assert_eq!(through_a_list, Some(json!({"a": [{"b": 1}, {}]})));
        assert_eq!(Fields::at(&["/a"]).decode(b"[1]"), None);
        assert_eq!(Fields::at(&["/b"]).decode(b"{\"a\":1"), None);
    }
}
