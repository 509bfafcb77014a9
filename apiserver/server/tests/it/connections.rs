//! Too many connections, and what each may bring along.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use transport::frames::{HEADERS, PREFACE};

use crate::access::Caller;
use crate::cluster::{Cluster, Connection};
use crate::kubectl::Kubectl;
use crate::programs::kubectls;
use crate::websocket::watch;
use crate::wire::{MAPS, post};

const ROOM: usize = 16;

fn crowded() -> Cluster {
    let tokens = "his,bob,u2,system:masters\nhers,eve,u3,system:masters\n";
    Cluster::told(&[("users", tokens)], |config, place| {
        config.authentication.token_file = Some(place("users"));
        config.connections_max = ROOM;
    })
}

#[test]
fn strangers_who_take_all_connections_keep_nobody_out_and_cost_nobody_his() {
    let cluster = crowded();
    let mut watching = watch(&cluster, "his").expect("a watch");
    let mut strangers: Vec<_> = (0..5 * ROOM).map(|_| TcpStream::connect(cluster.address).expect("room")).collect();
    // Before any of their handshakes has taken too long.
    assert_eq!(Caller::with_token(&cluster, "hers").send(&["--max-time", "8"], MAPS).0, 200);
    strangers[0].set_read_timeout(Some(Duration::from_secs(1))).expect("a timeout");
    assert_eq!(strangers[0].read(&mut [0]).ok(), Some(0), "the oldest is closed");
    post(&cluster, MAPS, &json!({"metadata": {"name": "a"}}));
    assert!(watching.read().is_ok_and(|message| message.is_text()));
}

#[test]
fn a_user_who_takes_all_connections_loses_his_oldest_though_they_are_upgraded() {
    let cluster = crowded();
    let mut his = watch(&cluster, "his").expect("a watch");
    let mut hers: Vec<_> = (0..2 * ROOM).map(|_| watch(&cluster, "hers").expect("a watch")).collect();
    assert!(hers[0].read().is_err());
    post(&cluster, MAPS, &json!({"metadata": {"name": "a"}}));
    assert!(his.read().is_ok() && hers[2 * ROOM - 1].read().is_ok());
}

/// The code of the next answer, which is read whole; `None` if the connection has ended.
fn next_code(connection: &mut BufReader<Connection>) -> Option<u16> {
    let head: Vec<String> = connection.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())?;
    connection.read_exact(&mut vec![0; length]).ok()?;
    head[0].split(' ').nth(1)?.parse().ok()
}

/// Python's and Java's clients send a body behind its head, whatever is answered meanwhile, and keep their connections.
#[test]
fn who_is_refused_before_his_body_is_read_keeps_his_connection_unless_that_is_too_long() {
    let cluster = Cluster::start();
    let refused = |headers: &str, said: usize, sent: usize| {
        let mut connection = BufReader::new(cluster.connect());
        let head = format!("POST {MAPS} HTTP/1.1\r\nHost: h\r\n{headers}Content-Length: {said}\r\n\r\n");
        connection.get_mut().write_all(head.as_bytes()).expect("sent");
        let first = next_code(&mut connection);
        let next = [&vec![b'x'; sent][..], b"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n"].concat();
        [first, connection.get_mut().write_all(&next).ok().and_then(|()| next_code(&mut connection))]
    };
    assert_eq!(refused("", 100, 100), [Some(401), Some(200)]);
    assert_eq!(refused("Authorization: Bearer s3cret\r\n", 3 << 20, 3 << 20), [Some(403), Some(200)]);
    assert_eq!(refused("", 8 << 20, 8 << 20), [Some(401), None]);
    // He may send it or not: nothing that follows can be trusted to be a request.
    assert_eq!(refused("Expect: 100-continue\r\n", 1 << 20, 1 << 20), [Some(401), None]);
}

/// Or a pool would send its next request there.
#[test]
fn a_refusal_that_ends_a_connection_says_so() {
    let cluster = Cluster::start();
    for (headers, ends) in [("", false), ("Expect: 100-continue\r\n", true)] {
        for (length, is_too_long) in [(100, false), (8 << 20, true)] {
            let mut connection = BufReader::new(cluster.connect());
            let head = format!("POST {MAPS} HTTP/1.1\r\nHost: h\r\n{headers}Content-Length: {length}\r\n\r\n");
            connection.get_mut().write_all(head.as_bytes()).expect("sent");
            let mut answer = connection.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            assert_eq!(answer.any(|line| line == "connection: close"), ends || is_too_long, "{head}");
        }
    }
}

#[test]
fn a_stranger_who_withholds_his_body_loses_his_connection() {
    let cluster = Cluster::start();
    let mut connection = BufReader::new(cluster.connect());
    // Less than any other bound of a connection.
    connection.get_ref().sock.set_read_timeout(Some(Duration::from_secs(50))).expect("a timeout");
    let head = format!("POST {MAPS} HTTP/1.1\r\nHost: h\r\nContent-Length: 100\r\n\r\n");
    connection.get_mut().write_all(head.as_bytes()).expect("sent");
    assert_eq!(next_code(&mut connection), Some(401));
    let end = connection.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(end, Ok(0) | Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)), "{end:?}");
}

#[test]
fn who_speaks_without_tls_is_told_so() {
    let cluster = Cluster::start();
    let asked =
        Command::new("curl").args(["-s", "--noproxy", "*", &format!("http://{}/version", cluster.address)]).output();
    let told = asked.expect("curl");
    assert!(told.status.success() && told.stdout == b"Client sent an HTTP request to an HTTPS server.\n", "{told:?}");
}

#[test]
fn after_a_401_a_client_of_http2_is_to_connect_anew() {
    let cluster = Cluster::start();
    let connections = |token: &str| {
        let url = format!("https://{}/api", cluster.address);
        let mut curl = Command::new("curl");
        curl.args(["-sk", "--http2", "--rate", "2/s", "-w", "%{num_connects}", "--oauth2-bearer", token]);
        String::from_utf8(curl.args([["-o", "/dev/null", &url]; 2].concat()).output().expect("curl").stdout)
    };
    assert_eq!([connections("s3cret"), connections("guessed")], ["10", "11"].map(|text| Ok(text.to_owned())));
}

#[test]
fn the_cipher_is_the_one_that_go_would_choose() {
    let cluster = Cluster::start();
    let [short, long, chacha] = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
    for (offered, chosen) in [(&[long, chacha, short][..], short), (&[chacha, short], chacha), (&[long], long)] {
        let url = format!("https://{}/livez", cluster.address);
        let told = Command::new("curl").args(["-skv", "--tls13-ciphers", &offered.join(":"), &url]).output();
        let told = String::from_utf8(told.expect("curl").stderr).expect("text");
        assert!(told.contains(&format!("using TLSv1.3 / {chosen}")), "{told}");
    }
}

/// A frame of HTTP/2 (RFC 9113 §4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("short").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[test]
fn a_client_that_gives_up_many_requests_at_once_keeps_its_connection() {
    let (headers, reset, goaway, last) = (1, 3, 7, 201);
    let asking = |stream| frame(headers, 5, stream, b"\x82\x87\x04\x08/version\x01\x01a");
    let given_up = (1..last).step_by(2).flat_map(|stream| [asking(stream), frame(reset, 0, stream, &[0, 0, 0, 8])]);
    let all: Vec<u8> = given_up.chain([asking(last)]).flatten().collect();
    let cluster = Cluster::start();
    let mut connection = cluster.connect();
    connection.write_all(&[PREFACE, &frame(4, 0, 0, &[]), &all].concat()).expect("sent");
    let mut head = [0; 9];
    while (head[3], &head[5..]) != (headers, &last.to_be_bytes()[..]) {
        connection.read_exact(&mut head).expect("a frame");
        assert_ne!(head[3], goaway);
        connection.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))]).expect("its payload");
    }
}

/// Each of their bytes would be a header, and stay for as long as the client doesn't read his answer.
#[test]
fn long_trailers_end_their_connection() {
    let cluster = Cluster::start();
    let mut connection = cluster.connect();
    let no_window = frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]);
    let asking = frame(HEADERS, 4, 1, b"\x82\x87\x04\x08/version\x01\x01a");
    let trailers = frame(HEADERS, 5, 1, &[&b"\x40\x01x\x00"[..], &[0xbe; 3900]].concat());
    connection.write_all(&[PREFACE, &no_window, &asking, &trailers].concat()).expect("sent");
    connection.sock.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    let ended = connection.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert_ne!(ended, Err(std::io::ErrorKind::WouldBlock), "it is still open");
}

/// None of them is a request, and no credentials are needed for them.
#[test]
fn a_flood_of_frames_starves_nobody() {
    let cluster = Cluster::start();
    let (mut connections, megabytes): (Vec<_>, _) = ((0..32).map(|_| cluster.connect()).collect(), 8);
    let settings = [PREFACE, &frame(4, 0, 0, &[])].concat();
    let unknown = frame(99, 0, 0, &[]).repeat((1 << 20) / 9);
    let flood = |connection: &mut Connection| {
        connection.write_all(&settings).expect("sent");
        (0..megabytes).for_each(|_| connection.write_all(&unknown).expect("sent"));
        connection.sock.shutdown(Shutdown::Write).expect("open");
        // It ends when all has been read, without the courtesies of TLS.
        let _ = connection.read_to_end(&mut Vec::new());
    };
    let (mut alice, mut answers) = (BufReader::new(cluster.connect()), 0);
    std::thread::scope(|scope| {
        let floods: Vec<_> = connections.iter_mut().map(|one| scope.spawn(|| flood(one))).collect();
        while !floods.iter().all(|flood| flood.is_finished()) {
            let asking = b"HEAD /version HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer s3cret\r\n\r\n";
            alice.get_mut().write_all(asking).expect("sent");
            assert!(alice.by_ref().lines().any(|line| line.expect("an answer").is_empty()));
            answers += 1;
        }
    });
    println!("{answers} answers while {} MiB were read", 32 * megabytes);
    assert!(answers >= 32 * megabytes);
}

fn long_selector() -> String {
    (0..5000).fold("a!=v".to_owned(), |all, number| format!("{all},a!={number}"))
}

#[test]
fn kubectl_may_select_by_thousands_of_values() {
    let cluster = Cluster::start();
    let kubectl = Kubectl { program: kubectls().remove(0), cluster: &cluster };
    let selector = &long_selector()[..30_000];
    let selector = selector.rsplit_once(',').expect("parts").0;
    assert!(kubectl.ok(&format!("get namespaces -l {selector}")).contains("kube-system"));
}

fn begin(cluster: &Cluster, request: &str, headers: &str) -> Connection {
    let mut connection = cluster.connect();
    write!(connection, "{request} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer s3cret\r\n{headers}\r\n").expect("sent");
    connection
}

#[test]
fn the_heads_of_requests_that_go_on_count_against_their_user() {
    let cluster = Cluster::told(&[], |config, _| config.user_bytes_max = 4 << 20);
    cluster.trust_alice();
    let alice = Caller::with_token(&cluster, "s3cret");
    let without_body = format!("Content-Length: 10\r\nPadding: {}\r\n", "x".repeat(100_000));
    let unfinished = [(); 50].map(|()| begin(&cluster, &format!("POST {MAPS}"), &without_body));
    alice.until(MAPS, 429);
    drop(unfinished);
    alice.until(MAPS, 200);

    let request = format!("GET {MAPS}?watch=1&labelSelector={}", long_selector());
    let watches = [(); 5].map(|()| {
        let (mut connection, mut line) = (begin(&cluster, &request, ""), [0; 12]);
        connection.read_exact(&mut line).expect("an answer");
        (connection, line)
    });
    assert_eq!([&watches[0].1, &watches[4].1], [b"HTTP/1.1 200", b"HTTP/1.1 429"]);
}

#[test]
fn the_end_waits_for_a_request_that_is_under_way() {
    let mut cluster = Cluster::start();
    cluster.trust_alice();
    let body = r#"{"metadata":{"name":"late"}}"#;
    let head = format!("Content-Type: application/json\r\nContent-Length: {}\r\nExpect: 100-continue\r\n", body.len());
    let mut late = BufReader::new(begin(&cluster, &format!("POST {MAPS}"), &head));
    let status = |from: &mut BufReader<Connection>| {
        from.lines().map(|line| line.expect("an answer")).find(|line| line.starts_with("HTTP/")).expect("a status")
    };
    assert!(status(&mut late).contains(" 100 "), "its body is waited for");
    std::thread::scope(|scope| {
        let ending = scope.spawn(|| cluster.end());
        // Time is the subject: the request outlasts what streams are given.
        std::thread::sleep(Duration::from_secs(5));
        assert!(!ending.is_finished());
        late.get_mut().write_all(body.as_bytes()).expect("sent");
        assert!(status(&mut late).contains(" 201 "));
    });
}

/// As `kubectl exec` through a proxy: streams are always of HTTP/1.1.
#[test]
fn a_request_of_http1_may_name_hundreds_of_groups() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let groups = Vec::from_iter((0..300).map(|number| format!("Impersonate-Group: team-{number}\r\n"))).concat();
    let (headers, mut line) = (format!("Impersonate-User: bob\r\n{groups}"), [0; 12]);
    begin(&cluster, "GET /api", &headers).read_exact(&mut line).expect("an answer");
    assert_eq!(String::from_utf8_lossy(&line), "HTTP/1.1 200");
}
