//! Streams to a pod, of the namespace `web` unless another is named: files, terminals, and the protocols of clients other than kubectl.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{SinkExt as _, StreamExt as _};
use http::{Request, Response, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::cluster::Cluster;

/// `kubectl cp` there and back.
pub(crate) fn copy(cluster: &Cluster, pod: &str) {
    let [sent, back] = ["sent", "back"].map(|name| cluster.dir.path().join(name).display().to_string());
    let (bytes, there): (Vec<u8>, _) =
        ((0..1_000_000_u32).flat_map(u32::to_le_bytes).collect(), format!("web/{pod}:/tmp/copied"));
    std::fs::write(&sent, &bytes).expect("written");
    cluster.ok(&["cp", &sent, &there]);
    cluster.ok(&["cp", &there, &back]);
    assert!(std::fs::read(&back).expect("copied") == bytes);
}

/// Runs a line in the pod with a terminal of script(1)'s, whose name is printed first.
pub(crate) fn on_a_terminal(cluster: &Cluster, pod: &str, line: &str) -> Command {
    let inner = cluster.kubectl_command(&["-n", "web", "exec", "-it", pod, "--", "sh", "-c", line]);
    let words =
        std::iter::once(inner.get_program()).chain(inner.get_args()).map(|word| format!("'{}'", word.display()));
    let mut script = Command::new("script");
    script.args(["-qec", &format!("tty; stty rows 24 cols 80; {}", words.collect::<Vec<_>>().join(" ")), "/dev/null"]);
    script.envs(inner.get_envs().filter_map(|(key, value)| Some((key, value?))));
    script
}

/// The pod's terminal is as large as the user's, and grows with it.
pub(crate) fn resize(cluster: &Cluster, pod: &str) {
    let line = r#"for n in $(seq 300); do size=$(busybox stty size); echo $size; test "$size" = "24 132" && break; sleep 0.1; done"#;
    let mut script =
        on_a_terminal(cluster, pod, line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script");
    let mut shown = BufReader::new(script.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let terminal = shown.next().expect("a terminal");
    assert!(shown.any(|size| size.trim() == "24 80"));
    assert!(Command::new("stty").args(["-F", terminal.trim(), "cols", "132"]).status().expect("stty").success());
    assert!(shown.any(|size| size.trim() == "24 132"));
    script.wait().expect("ended");
}

/// Asks for a WebSocket.
async fn handshake(client: &kube::Client, path: &str, protocol: &str) -> Response<kube::client::Body> {
    let request = Request::get(path)
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", generate_key())
        .header("sec-websocket-protocol", protocol);
    client.send(request.body(kube::client::Body::empty()).expect("a request")).await.expect("an answer")
}

async fn open(client: &kube::Client, path: &str, protocol: &str) -> WebSocketStream<TokioIo<Upgraded>> {
    let answer = handshake(client, path, protocol).await;
    assert_eq!(answer.status(), StatusCode::SWITCHING_PROTOCOLS, "{path} in {protocol}");
    assert_eq!(answer.headers()["sec-websocket-protocol"], protocol);
    let connection = TokioIo::new(hyper::upgrade::on(answer).await.expect("upgraded"));
    WebSocketStream::from_raw_socket(connection, Role::Client, None).await
}

/// Says something over a WebSocket; returns all messages that come until it ends. A goodbye must be answered.
async fn exchange(client: &kube::Client, path: &str, protocol: &str, said: &[Message]) -> Vec<Vec<u8>> {
    let mut socket = open(client, path, protocol).await;
    for message in said {
        socket.send(message.clone()).await.expect("sent");
    }
    let heard = socket.filter_map(async |message| message.ok()).collect::<Vec<_>>();
    let heard = tokio::time::timeout(Duration::from_secs(30), heard).await.expect("an end");
    assert!(!said.iter().any(Message::is_close) || heard.iter().any(Message::is_close), "{path}: no goodbye");
    heard.into_iter().filter(|message| !message.is_close()).map(|message| message.into_data().to_vec()).collect()
}

/// What the messages that begin with a channel's number say together.
fn channel(messages: &[Vec<u8>], number: u8) -> String {
    messages.iter().filter_map(|message| message.strip_prefix(&[number])).map(String::from_utf8_lossy).collect()
}

/// Exec, logs and a port, as browsers and the clients for Python and Java ask for them.
pub(crate) fn without_kubectl(cluster: &Cluster, pod: &str) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(cluster.client(None));
    let path = |what: &str| format!("/api/v1/namespaces/web/pods/{pod}/{what}");
    let ask = |what: &str, protocol, said: &[Message]| runtime.block_on(exchange(&client, &path(what), protocol, said));
    let code = |what: &str, protocol| runtime.block_on(handshake(&client, &path(what), protocol)).status();
    let echo = "exec?stdin=1&stdout=1&command=sh&command=-c&command=head+-n1%3Bexit+3";
    assert_eq!(code(echo, "v9.channel.k8s.io"), StatusCode::FORBIDDEN);
    assert_eq!(code("exec?command=true", "v5.channel.k8s.io"), StatusCode::BAD_REQUEST, "without any stream");
    for (protocol, result) in
        [("channel.k8s.io", "exit code 3"), ("v4.channel.k8s.io", r#""reason":"NonZeroExitCode""#)]
    {
        let heard = ask(echo, protocol, &[Message::binary(&b"\0hello\n"[..])]);
        assert_eq!(channel(&heard, 1), "hello\n");
        assert!(channel(&heard, 3).contains(result), "{}", channel(&heard, 3));
    }
    // Only the newest protocol can end an input. kubectl would fall back to SPDY without a word if it were refused.
    let [input, end] = [&b"\0all of it"[..], b"\xff\0"].map(Message::binary);
    assert_eq!(channel(&ask("exec?stdin=1&stdout=1&command=cat", "v5.channel.k8s.io", &[input, end]), 1), "all of it");
    let whole = [Message::binary(vec![0; 1 + (17 << 20)]), Message::binary(&b"\xff\0"[..])];
    let heard = ask("exec?stdin=1&stdout=1&command=busybox&command=wc&command=-c", "v5.channel.k8s.io", &whole);
    assert_eq!((&heard[0][..], channel(&heard, 1).trim().parse::<u32>()), (&[1][..], Ok(17 << 20)));
    let heard = ask("exec?stdin=1&stdout=1&command=cat", "v5.channel.k8s.io", &[Message::binary(vec![0; 33 << 20])]);
    assert!(channel(&heard, 3).contains("Message too long"), "{}", channel(&heard, 3));
    // Ansible answers no goodbye, as it sees none before the connection ends.
    let unanswered = runtime.block_on(async {
        let switched = handshake(&client, &path("exec?stdout=1&command=echo&command=hi"), "v5.channel.k8s.io").await;
        let mut connection = TokioIo::new(hyper::upgrade::on(switched).await.expect("upgraded"));
        tokio::time::timeout(Duration::from_secs(30), tokio::io::copy(&mut connection, &mut tokio::io::sink())).await
    });
    unanswered.expect("an end").expect("in order");
    // So Python's client copies a file in: it writes and hangs up. The runtime would end the input of a shell that closes its output.
    for round in 0..10 {
        let keep = format!("exec?stdin=1&stdout=1&command=sh&command=-c&command=echo%3Bcat%3E/tmp/kept{round}%3Btrue");
        ask(&keep, "v5.channel.k8s.io", &[Message::binary(vec![0; 1 + 100_000]), Message::Close(None)]);
    }
    let count = ["-n", "web", "exec", pod, "--", "sh", "-c", "cat /tmp/kept* | busybox wc -c"];
    cluster.until(&count, |bytes| bytes.trim() == "1000000");
    let hello = STANDARD.encode("hello\n");
    assert_eq!(channel(&ask(echo, "base64.channel.k8s.io", &[Message::text(format!("0{hello}"))]), b'1'), hello);

    let log = ask("log?limitBytes=12", "binary.k8s.io", &[]).concat();
    assert_eq!(
        String::from_utf8_lossy(&log).trim(),
        cluster.ok(&["-n", "web", "logs", pod, "--limit-bytes=12"]).trim()
    );
    assert_eq!(ask("log?limitBytes=12", "base64.binary.k8s.io", &[]).concat(), STANDARD.encode(log).as_bytes());

    let heard =
        ask("portforward?ports=8080", "v4.channel.k8s.io", &[Message::binary(&b"\0GET / HTTP/1.0\r\n\r\n"[..])]);
    assert!(channel(&heard, 0).contains(&format!("hello from {pod}")), "{heard:?}");
}

/// The result of a command that would go on for long, in a pod of the namespace `default`, if `cut` is done once it runs.
pub(crate) fn until_cut_off(cluster: &Cluster, pod: &str, cut: impl FnOnce()) -> String {
    let command = "command=sh&command=-c&command=echo%3Bsleep+60";
    let path = format!("/api/v1/namespaces/default/pods/{pod}/exec?stdout=1&{command}");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let mut socket = open(&cluster.client(None).await, &path, "v5.channel.k8s.io").await;
        while socket.next().await.expect("no end").expect("a message").into_data() != b"\x01\n"[..] {}
        cut();
        let heard = socket.filter_map(async |message| Some(message.ok()?.into_data().to_vec()));
        channel(&heard.collect::<Vec<_>>().await, 3)
    })
}

/// Attaches to a pod of the namespace `default` that repeats one line and ends.
pub(crate) fn attach(cluster: &Cluster, pod: &str, protocol: &str) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(cluster.client(None));
    let path = format!("/api/v1/namespaces/default/pods/{pod}/attach?stdin=1&stdout=1");
    let ask = |said: Message| runtime.block_on(exchange(&client, &path, protocol, &[said]));
    if protocol.contains("base64.") {
        let knock = STANDARD.encode("knock\n");
        assert_eq!(channel(&ask(Message::text(format!("0{knock}"))), b'1'), knock);
    } else {
        assert_eq!(channel(&ask(Message::binary(&b"\0knock\n"[..])), 1), "knock\n", "{protocol}");
    }
}
