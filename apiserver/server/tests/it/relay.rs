//! A relay between an apiserver and its store that loses an answer or the store, or tells of changes late.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// What the relay does with what passes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Mood {
    /// All passes.
    Open,
    /// All passes, until somebody sends these bytes.
    Wait(Vec<u8>),
    /// What the store answers is lost, and nobody else is let in.
    Lose,
    /// All passes, but nobody else is let in.
    Full,
}

#[derive(Debug)]
struct State {
    mood: Mood,
    store: SocketAddr,
    /// Who is connected: his address with his end, and with the store's.
    connected: Vec<(SocketAddr, TcpStream)>,
    /// Who has asked for all that an apiserver stores, as the watch of its hub does.
    watching: Vec<SocketAddr>,
    /// How long each piece that the store sends these is held back.
    lag: Duration,
}

/// Relays to the store until the process ends. Clones are the same relay.
#[derive(Debug, Clone)]
pub(crate) struct Relay {
    pub(crate) url: String,
    state: Arc<Mutex<State>>,
}

impl Relay {
    /// Starts a relay to an URL such as `http://127.0.0.1:2379`.
    pub(crate) fn start(store: &str) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let (connected, watching, lag) = Default::default();
        let state = State { mood: Mood::Open, store: address(store), connected, watching, lag };
        let relay = Self { url, state: Arc::new(Mutex::new(state)) };
        let accepting = relay.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                // Whoever isn't let in finds the connection closed.
                let _ = accepting.connect(client);
            }
        });
        relay
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// From when somebody sends these bytes on, answers are lost, and nobody else is let in.
    pub(crate) fn lose(&self, bytes: &str) {
        self.state().mood = Mood::Wait(bytes.as_bytes().to_vec());
    }

    /// Whoever waits for a lost answer is cut off; whoever comes from now on is let in.
    pub(crate) fn open(&self) {
        self.cut(Mood::Open);
    }

    /// Everybody is cut off, and nobody is let in.
    pub(crate) fn close(&self) {
        self.cut(Mood::Lose);
    }

    /// Everybody is cut off, and finds another store when he comes again.
    pub(crate) fn lead_to(&self, store: &str) {
        self.state().store = address(store);
        self.open();
    }

    /// Everybody is cut off but who watches, and nobody is let in.
    pub(crate) fn leave_only_watches(&self) {
        let spared = self.state().watching.clone();
        self.cut_all_but(&spared, Mood::Full);
    }

    /// Who watches hears of changes so much later, at least.
    pub(crate) fn delay_watches(&self, lag: Duration) {
        self.state().lag = lag;
    }

    fn cut(&self, mood: Mood) {
        self.cut_all_but(&[], mood);
    }

    fn cut_all_but(&self, spared: &[SocketAddr], mood: Mood) {
        let mut state = self.state();
        state.mood = mood;
        for (_, stream) in state.connected.extract_if(.., |(client, _)| !spared.contains(client)) {
            // It may have gone by itself.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    fn connect(&self, client: TcpStream) -> std::io::Result<()> {
        let mut state = self.state();
        if matches!(state.mood, Mood::Lose | Mood::Full) {
            return Ok(());
        }
        let (who, server) = (client.peer_addr()?, TcpStream::connect(state.store)?);
        state.connected.extend([(who, client.try_clone()?), (who, server.try_clone()?)]);
        let (to_client, from_server) = (client.try_clone()?, server.try_clone()?);
        let (asking, answering) = (self.clone(), self.clone());
        std::thread::spawn(move || pass_on(client, server, |sent| asking.hears(who, sent)));
        std::thread::spawn(move || pass_on(from_server, to_client, |_| answering.answers(who)));
        Ok(())
    }

    /// Whether what the store sends passes, once it is due.
    fn answers(&self, whom: SocketAddr) -> bool {
        let lag = Some(self.state()).filter(|state| state.watching.contains(&whom)).map(|state| state.lag);
        std::thread::sleep(lag.unwrap_or_default());
        self.state().mood != Mood::Lose
    }

    /// What a client sends always passes.
    fn hears(&self, who: SocketAddr, sent: &[u8]) -> bool {
        let (mut state, has) = (self.state(), |wanted: &[u8]| memchr::memmem::find(sent, wanted).is_some());
        if matches!(&state.mood, Mood::Wait(wanted) if has(wanted)) {
            state.mood = Mood::Lose;
        }
        if has(b"/registry0") {
            state.watching.push(who);
        }
        true
    }
}

fn address(url: &str) -> SocketAddr {
    url.trim_start_matches("http://").parse().expect("an address")
}

/// Copies what `passes` until one side ends; the rest is lost.
fn pass_on(mut from: TcpStream, mut to: TcpStream, passes: impl Fn(&[u8]) -> bool) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if passes(&buffer[..count]) && to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}
