//! Against the RFC's examples, and against `loona-hpack`.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

type Fields = Vec<(Vec<u8>, Vec<u8>)>;

fn decoded(decoder: &mut Decoder, block: &[u8]) -> Option<Fields> {
    let mut fields = Vec::new();
    decoder.decode(block, |(name, value)| fields.push((name.to_vec(), value.to_vec())))?;
    Some(fields)
}

fn borrowed(fields: &Fields) -> impl Iterator<Item = Field<'_>> {
    fields.iter().map(|(name, value)| (&name[..], &value[..]))
}

/// Appendix C.4.
#[test]
fn the_requests_of_the_rfc_are_read() {
    let mut decoder = Decoder::new();
    for (hexadecimal, values, table_bytes) in [
        ("828684418cf1e3c2e5f23a6ba0ab90f4ff", "GET http / www.example.com", 57),
        ("828684be5886a8eb10649cbf", "GET http / www.example.com no-cache", 110),
        ("828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf", "GET https /index.html www.example.com custom-value", 164),
    ] {
        let byte = |at| u8::from_str_radix(&hexadecimal[at..at + 2], 16).expect("a byte");
        let block: Vec<u8> = (0..hexadecimal.len()).step_by(2).map(byte).collect();
        let read: Vec<_> = decoded(&mut decoder, &block).expect("headers").into_iter().map(|field| field.1).collect();
        assert_eq!((&read.join(&b' ')[..], decoder.bytes), (values.as_bytes(), table_bytes));
    }
}

#[test]
fn the_static_table_is_the_others() {
    let all: Vec<u8> = (1..=61).map(|index| INDEXED | index).collect();
    assert_eq!(decoded(&mut Decoder::new(), &all), loona_hpack::Decoder::new().decode(&all).ok());
}

#[test]
fn what_is_damaged_is_refused() {
    for (what, block) in [
        ("index 0", &[0x80][..]),
        ("an index beyond the table", &[0x80 | 62]),
        ("a number without an end", &[0xff; 12]),
        ("a text that is cut", &[0x01, 5, b'a']),
        ("the code for the end within a text", &[0x01, 0x84, 0xff, 0xff, 0xff, 0xff]),
        ("a table of 4,097 bytes", &[0x3f, 0xe2, 0x1f]),
        ("a table's size behind a field", &[0x82, 0x20]),
    ] {
        assert_eq!(decoded(&mut Decoder::new(), block), None, "{what}");
    }
}

fn blocks() -> impl Strategy<Value = Vec<Fields>> {
    let known = prop::sample::select([&USUAL[..], &STATIC[5..9]].concat());
    let field = prop_oneof![
        known.prop_map(|(name, value)| (name.to_vec(), value.to_vec())),
        (vec(b'a'..b'd', 1..3), prop::sample::select(vec![0, 1, 126, 127, 128, 255, 1300, 5000, 17_000]))
            .prop_map(|(name, length)| (name, vec![b'v'; length])),
    ];
    vec(vec(field, 0..8), 1..12)
}

proptest! {
    /// K1.
    #[test]
    fn what_another_writes_is_read(blocks in blocks()) {
        let (mut theirs, mut ours) = (loona_hpack::Encoder::new(), Decoder::new());
        for fields in blocks {
            prop_assert_eq!(decoded(&mut ours, &theirs.encode(borrowed(&fields))), Some(fields));
            prop_assert!(ours.table.iter().map(|(text, _)| text.len() + 32).sum::<usize>() <= TABLE_BYTES_MAX);
        }
    }

    #[test]
    fn another_reads_what_is_written_though_he_gives_up_his_table(blocks in blocks(), given_up in 0..16usize) {
        let (mut ours, mut theirs) = (Encoder::new(|_| true), loona_hpack::Decoder::new());
        for (at, fields) in blocks.into_iter().filter(|fields| !fields.is_empty()).enumerate() {
            if at == given_up {
                ours.limit(0);
            }
            let mut block = Vec::new();
            ours.encode(borrowed(&fields), &mut block);
            prop_assert_eq!(block[0] == RESIZED, at == given_up);
            prop_assert_eq!(theirs.decode(&block).ok(), Some(fields));
        }
    }

    #[test]
    fn coded_texts_are_read_as_by_the_other(text in prop_oneof![vec(any::<u8>(), 0..30), vec(b' '..b'~', 0..30)]) {
        let mut block = vec![0x01, HUFFMAN];
        httlib_huffman::encode(&text, &mut block).expect("any byte has a code");
        block[1] |= block.len() as u8 - 2;
        let expected = Some(vec![(b":authority".to_vec(), text)]);
        prop_assert_eq!(&loona_hpack::Decoder::new().decode(&block).ok(), &expected);
        prop_assert_eq!(decoded(&mut Decoder::new(), &block), expected);
    }
}
