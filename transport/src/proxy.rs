//! Connections that leave by a proxy of HTTP.
//!
//! As for every program written in Go, `HTTPS_PROXY` names the proxy and `NO_PROXY` the hosts, domains and ranges that are reached
//! without it; this machine itself always is. The proxy is asked for a tunnel, so TLS ends at the server.
//!
//! Source: RFC 9110 §9.3.6; Go `golang.org/x/net/http/httpproxy`.

use std::io;
use std::net::IpAddr;

use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

/// What makes connections for hyper, with or without a proxy.
pub type Connector = BoxCloneSyncService<Uri, TokioIo<TcpStream>, io::Error>;

/// A proxy, and what it is shown. Its password is never printed.
#[derive(Debug, Clone)]
pub struct Proxy(Intercept);

impl Proxy {
    /// The one by which the environment has this server reached, if any.
    pub fn to(server: &Uri) -> Option<Self> {
        Self::chosen(server, &variable("HTTPS_PROXY"), &variable("NO_PROXY"))
    }

    /// The same for the server of a kubeconfig, whose own `proxy-url` knows no exceptions. `found` is what kube has found: that, or
    /// else `HTTPS_PROXY`.
    pub fn of_kubeconfig(server: &Uri, found: Option<&Uri>) -> Option<Self> {
        let found = found?;
        if variable("HTTPS_PROXY").parse::<Uri>().is_ok_and(|general| general == *found) {
            return Self::to(server);
        }
        Matcher::builder().all(found.to_string()).build().intercept(server).map(Self)
    }

    fn chosen(server: &Uri, proxy: &str, exceptions: &str) -> Option<Self> {
        let host = server.host()?.trim_matches(['[', ']']);
        let is_here = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        let port = server.port_u16().unwrap_or(443);
        let exceptions = Vec::from_iter(exceptions.split(',').filter_map(|one| hosts_at(one.trim(), port))).join(",");
        Matcher::builder().https(proxy).no(exceptions.as_str()).build().intercept(server).filter(|_| !is_here).map(Self)
    }

    /// A connection to a server's host and port.
    ///
    /// # Errors
    /// If the proxy can't be reached, refuses, or isn't one of plain HTTP.
    pub async fn tunnel(self, tcp: HttpConnector, server: Uri) -> io::Result<TokioIo<TcpStream>> {
        let proxy = self.0.uri();
        let fault = |why: &dyn std::fmt::Display| {
            let host = server.host().unwrap_or_default();
            io::Error::other(format!("the proxy {proxy}: {why}; NO_PROXY may name {host}, to reach it directly"))
        };
        if proxy.scheme_str() != Some("http") {
            return Err(fault(&"only proxies of http:// are spoken to"));
        }
        let mut tunnel = Tunnel::new(proxy.clone(), tcp);
        if let Some(credentials) = self.0.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        tunnel.oneshot(server.clone()).await.map_err(|error| fault(&error))
    }
}

/// Connects by `tcp`: to the proxy if there is one, else to each server itself.
pub fn connector(tcp: HttpConnector, proxy: Option<Proxy>) -> Connector {
    match proxy {
        None => Connector::new(tcp.map_err(io::Error::other)),
        Some(proxy) => Connector::new(tower::service_fn(move |server| proxy.clone().tunnel(tcp.clone(), server))),
    }
}

/// The hosts that an entry of `NO_PROXY` means at a port, as [`Matcher`] reads them: it knows no ports, and no `*` before a domain.
fn hosts_at(exception: &str, port: u16) -> Option<&str> {
    let hosts = match exception.rsplit_once(':') {
        // The colons of IPv6 name no port, unless the address is in brackets.
        Some((hosts, named)) if hosts.ends_with(']') || !hosts.contains(':') => {
            (named.parse::<u16>() == Ok(port)).then(|| hosts.trim_matches(['[', ']']))?
        }
        _ => exception,
    };
    Some(hosts.strip_prefix('*').filter(|domain| domain.starts_with('.')).unwrap_or(hosts))
}

/// A variable of the environment, in capitals or not; empty if it isn't set.
fn variable(name: &str) -> String {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    set(name).or_else(|| set(&name.to_lowercase())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;

    #[test]
    fn this_machine_and_the_exceptions_are_reached_directly() {
        let is_proxied = |server| {
            Proxy::chosen(&Uri::from_static(server), "proxy.example:3128", ".corp.example, 10.0.0.0/8").is_some()
        };
        assert_eq!(["https://id.example", "https://192.0.2.1:6443"].map(is_proxied), [true; 2]);
        let direct = [
            "https://id.corp.example",
            "https://10.1.2.3:6443",
            "https://localhost",
            "https://127.0.0.2:6443",
            "https://[::1]:6443",
            "http://id.example",
        ];
        assert_eq!(direct.map(is_proxied), [false; 6]);
    }

    #[test]
    fn an_exception_may_have_a_port_or_a_star() {
        for (exception, direct, proxied) in [
            ("a.example, id.example:443", "https://id.example", "https://id.example:8443"),
            ("192.0.2.1:6443", "https://192.0.2.1:6443", "https://192.0.2.1"),
            ("[fd00::1]:6443", "https://[fd00::1]:6443", "https://[fd00::1]"),
            ("fd00::1:443", "https://[fd00::1:443]:6443", "https://[fd00::1]"),
            ("*.corp.example", "https://id.corp.example", "https://id.example"),
        ] {
            let is_proxied =
                |server| Proxy::chosen(&Uri::from_static(server), "proxy.example:3128", exception).is_some();
            assert_eq!([direct, proxied].map(is_proxied), [false, true], "{exception}");
        }
    }

    #[tokio::test]
    async fn a_kubeconfigs_own_proxy_is_asked_for_a_tunnel_even_to_this_machine() {
        let listener = crate::tcp::listen("127.0.0.1:0").await.expect("a port");
        let named = format!("http://ann:secret@{}", listener.local_addr().expect("an address")).parse().expect("a URL");
        let server = Uri::from_static("https://localhost:6443/version");
        let connector = connector(crate::tcp::connector(), Proxy::of_kubeconfig(&server, Some(&named)));
        let client = tokio::spawn(async move {
            connector.oneshot(server).await.expect("a tunnel").into_inner().write_all(b"hello").await.expect("room");
        });
        let (mut stream, mut said) = (BufReader::new(listener.accept().await.expect("a client").0), String::new());
        while stream.read_line(&mut said).await.expect("a line") > "\r\n".len() {}
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("room");
        stream.read_to_string(&mut said).await.expect("the rest");
        client.await.expect("no panic");
        assert!(said.starts_with("CONNECT localhost:6443 ") && said.ends_with("\r\n\r\nhello"), "{said}");
        assert!(said.contains("Proxy-Authorization: Basic YW5uOnNlY3JldA=="), "{said}");
    }
}
