use raft::eraftpb::{Entry, Message};
use store_core::wire::PeerQuestion;

use super::*;

#[tokio::test]
async fn what_is_cut_or_too_long_is_refused() {
    let greeting = Greeting { url: "https://a:2380".to_owned(), ..Greeting::default() };
    let mut bytes = Vec::new();
    write_greeting(&mut bytes, &greeting).await.expect("written");
    assert_eq!(read_greeting(&mut bytes.as_slice()).await.expect("read"), greeting);
    for end in 0..bytes.len() {
        assert!(read_greeting(&mut &bytes[..end]).await.is_err(), "{end} bytes of a greeting");
    }
    let http = b"GET /members HTTP/1.1\r\nHost: a\r\n\r\n";
    assert!(read_greeting(&mut http.as_slice()).await.is_err());
    let mut question = Vec::new();
    let asked = Frame::Question(PeerQuestion { nonce: 5, question: None });
    write_frame(&mut question, asked.clone()).await.expect("written");
    assert_eq!(read_frame(&mut question.as_slice()).await.expect("read"), asked);
    assert!(read_frame(&mut &question[..question.len() - 1]).await.is_err());
    let mut ping = Vec::new();
    write_frame(&mut ping, Frame::Ping(7)).await.expect("written");
    assert!(matches!(read_frame(&mut ping.as_slice()).await, Ok(Frame::Ping(7))));
    assert!(read_frame(&mut [0xff; 64].as_slice()).await.is_err(), "a length beyond all bounds");
}

#[tokio::test]
async fn frames_of_any_size_are_read_in_order_and_keep_nothing_of_the_buffer() {
    let append = |bytes| {
        let entries = vec![Entry { data: vec![7; bytes].into(), ..Entry::default() }].into();
        Frame::Raft(Box::new(Message { entries, context: "read".into(), ..Message::default() }))
    };
    let frames = [1, 100_000, 100_000, 3 * SPACE_BYTES_MAX, 5, 1000].map(append);
    let mut bytes = Vec::new();
    for frame in &frames {
        write_frame(&mut bytes, frame.clone()).await.expect("written");
    }
    let (mut rest, mut came, mut read) = (&bytes[..], BytesMut::new(), Vec::new());
    for _ in &frames {
        read.push(next_frame(&mut rest, &mut came).await.expect("a frame").0);
    }
    assert!(read == frames);
    assert!(came.try_reclaim(came.capacity() + 1), "nobody shares it");
    assert!(came.capacity() <= READ_BYTES, "what the large one took is given back");
    assert!(next_frame(&mut &bytes[..9], &mut came).await.is_err(), "cut short");
}
