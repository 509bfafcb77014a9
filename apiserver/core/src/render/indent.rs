//! JSON for people, made of compact JSON piece by piece: a list is never there as a whole.

/// Where in a document the last piece ended.
#[derive(Debug, Default)]
pub struct Indenter {
    depth: usize,
    at: At,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum At {
    #[default]
    Value,
    /// Behind an opening bracket: what is empty stays on its line.
    Opening,
    Text,
    Escape,
}

impl Indenter {
    /// The next piece, with two spaces a level. No line feed ends it, as none does after Go's `MarshalIndent`.
    pub fn piece(&mut self, compact: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(2 * compact.len());
        compact.iter().filter(|byte| **byte != b'\n').for_each(|byte| self.at = self.write(*byte, &mut out));
        out
    }

    fn write(&mut self, byte: u8, out: &mut Vec<u8>) -> At {
        let closes = matches!((self.at, byte), (At::Value | At::Opening, b'}' | b']'));
        self.depth = self.depth.saturating_sub(closes.into());
        if closes != (self.at == At::Opening) {
            self.new_line(out);
        }
        out.push(byte);
        match (self.at, byte) {
            (At::Text, b'\\') => return At::Escape,
            (At::Text, b'"') => {}
            (At::Text | At::Escape, _) | (_, b'"') => return At::Text,
            (_, b'{' | b'[') => {
                self.depth += 1;
                return At::Opening;
            }
            (_, b',') => self.new_line(out),
            (_, b':') => out.push(b' '),
            _ => {}
        }
        At::Value
    }

    fn new_line(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
        out.resize(out.len() + 2 * self.depth, b' ');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_does_not_matter_where_pieces_end() {
        let document = serde_json::json!({"a": [1, {}, [[]], {"b:": "\\\"},\\"}], "c": null});
        for size in 1..8 {
            let mut indenter = Indenter::default();
            let all = format!("{document}\n").as_bytes().chunks(size).flat_map(|piece| indenter.piece(piece)).collect();
            assert_eq!(String::from_utf8(all), Ok(format!("{document:#}")));
        }
    }
}
