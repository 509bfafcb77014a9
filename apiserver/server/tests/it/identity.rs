//! Users whom others know: a provider of identities, a proxy in front; and nodes that begin.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use apiserver_server::{Authentication, FrontProxy, OidcProvider, Providers};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::Method;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use p521::ecdsa::signature::Signer as _;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::access::Caller;
use crate::cluster::Cluster;
use crate::judges::until;
use crate::outside;
use crate::wire::{MAPS, call, post};

const ME: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

pub(crate) fn who(caller: &Caller<'_>) -> Value {
    caller.post(ME, &json!({})).1["status"]["userInfo"].clone()
}

/// A cluster that believes a provider of identities.
struct Believer {
    cluster: Cluster,
    issuer: String,
    /// What the provider signs with, and shows under the id `k1`.
    key: Arc<Mutex<EncodingKey>>,
    /// How often it was asked for that.
    asked: Arc<AtomicUsize>,
}

fn fresh_key() -> EncodingKey {
    EncodingKey::from_ec_pem(rcgen::KeyPair::generate().expect("a key").serialize_pem().as_bytes()).expect("a key")
}

fn strong_key(byte: u8) -> p521::ecdsa::SigningKey {
    p521::ecdsa::SigningKey::from_slice(&[[0].as_slice(), &[byte; 65]].concat()).expect("a key")
}

fn provide(dir: &Path, key: Arc<Mutex<EncodingKey>>, count: Arc<AtomicUsize>) -> String {
    let address = outside::serve(dir, move |asked, _| match asked.uri.path() {
        "/.well-known/openid-configuration" => {
            // As Keycloak does.
            let url = format!("https://{}", asked.headers["host"].to_str().expect("text"));
            json!({"issuer": url, "jwks_uri": format!("{url}/keys")})
        }
        "/keys" => {
            count.fetch_add(1, Ordering::SeqCst);
            let mut jwk = json!(Jwk::from_encoding_key(&key.lock(), Algorithm::ES256).expect("a key"));
            jwk["kid"] = "k1".into();
            let point = p521::ecdsa::VerifyingKey::from(&strong_key(1)).to_encoded_point(false);
            let [x, y] = [point.x(), point.y()].map(|it| URL_SAFE_NO_PAD.encode(it.expect("a coordinate")));
            let strong = json!({"kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "k2", "x": x, "y": y});
            let secret = json!({"kty": "oct", "kid": "k3", "k": "AA"});
            json!({"keys": [{"kty": "EC", "crv": "secp256k1", "x": "AA", "y": "AA"}, jwk, strong, secret]})
        }
        "/echo" => {
            json!({"@text": asked.headers.get("authorization").map_or("", |shown| &shown.to_str().expect("text")[7..])})
        }
        "/round" => json!({"@code": 307, "@location": "round"}),
        other => json!({"@code": 302, "@location": other.strip_prefix("/to/").expect(other)}),
    });
    format!("https://{address}")
}

impl Believer {
    fn start() -> Self {
        let (key, asked, mut issuer) =
            (Arc::new(Mutex::new(fresh_key())), Arc::<AtomicUsize>::default(), String::new());
        let cluster = Cluster::told(&[], |config, place| {
            issuer = provide(place("").as_path(), key.clone(), asked.clone());
            let flags = OidcProvider {
                issuer: issuer.clone(),
                username: "name".to_owned(),
                username_prefix: Some("corp:".to_owned()),
                groups: "teams".to_owned(),
                groups_prefix: "corp:".to_owned(),
                required: Vec::new(),
                client: "cluster".to_owned(),
                ca: Some(place("ca.crt")),
                algorithms: vec!["ES256".to_owned()],
            };
            config.authentication.providers = Some(Providers::One(Box::new(flags)));
        });
        Self { cluster, issuer, key, asked }
    }

    /// The same, by a file that [`Self::tell`] changes.
    fn by_file() -> Self {
        let mut believer = Self::start();
        believer.tell(&json!({}));
        believer.cluster.config.authentication.providers =
            Some(Providers::File(believer.cluster.dir.path().join("users")));
        believer.cluster.restart();
        believer
    }

    fn tell(&self, change: &Value) {
        let dir = self.cluster.dir.path();
        let authority = std::fs::read_to_string(dir.join("ca.crt")).expect("a CA");
        let mut one = json!({"issuer": {"url": self.issuer, "audiences": ["cluster"], "certificateAuthority": authority},
            "claimMappings": {"username": {"claim": "name", "prefix": "corp:"}}});
        api::merge::merge_patch(&mut one, change);
        let said = json!({"kind": "AuthenticationConfiguration", "jwt": [one]});
        std::fs::write(dir.join("users"), said.to_string()).expect("written");
    }

    /// Ann's token, with its claims changed so.
    fn token(&self, key: &EncodingKey, change: &Value) -> String {
        let mut claims =
            json!({"iss": self.issuer, "aud": "cluster", "exp": now() + 600, "name": "ann", "teams": ["ops"]});
        api::merge::merge_patch(&mut claims, change);
        let header = Header { kid: Some("k1".to_owned()), ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, &claims, key).expect("signed")
    }

    fn code(&self, key: &EncodingKey, change: &Value) -> u16 {
        Caller::with_token(&self.cluster, &self.token(key, change)).get("/api").0
    }
}

fn now() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs()
}

#[test]
fn a_provider_of_identities_is_believed_about_its_own() {
    let believer = Believer::start();
    let (cluster, key) = (&believer.cluster, believer.key.lock().clone());
    let ann = believer.token(&key, &json!({}));
    let user = who(&Caller::with_token(cluster, &ann));
    assert_eq!(user, json!({"username": "corp:ann", "groups": ["corp:ops", "system:authenticated"]}));
    let review = json!({"spec": {"token": ann}});
    let (_, reviewed) = post(cluster, "/apis/authentication.k8s.io/v1/tokenreviews", &review);
    assert_eq!(reviewed["status"]["user"]["username"], "corp:ann", "{reviewed}");

    let told = who(&Caller::with_token(cluster, &believer.token(&key, &json!({"jti": "7"}))));
    assert_eq!(told["extra"], json!({"authentication.kubernetes.io/credential-id": ["JTI=7"]}));
    assert_eq!(believer.code(&key, &json!({"nbf": now() + 50})), 200);
    assert_eq!(believer.code(&fresh_key(), &json!({})), 401);
    let untimely = [json!({"exp": now() - 2}), json!({"exp": 1}), json!({"exp": null}), json!({"nbf": now() + 200})];
    for wrong in untimely.into_iter().chain([json!({"aud": "another"}), json!({"aud": null}), json!({"aud": 7})]) {
        assert_eq!(believer.code(&key, &wrong), 401, "{wrong}");
    }
}

#[test]
fn a_token_is_signed_by_the_key_and_algorithm_that_it_names() {
    let [by_flags, by_file] = [Believer::start(), Believer::by_file()];
    let code = |believer: &Believer, header: Value, key: u8| {
        let claims = json!({"iss": believer.issuer, "aud": "cluster", "exp": now() + 600, "name": "ann"});
        let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature: p521::ecdsa::Signature = strong_key(key).sign(signed.as_bytes());
        let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature.to_bytes()));
        Caller::with_token(&believer.cluster, &token).get("/api").0
    };
    assert_eq!(code(&by_file, json!({"alg": "ES512", "kid": "k2"}), 1), 200);
    assert_eq!(code(&by_file, json!({"alg": "ES512"}), 1), 200);
    assert_eq!(code(&by_file, json!({"alg": "ES512"}), 2), 401);
    assert_eq!(code(&by_file, json!({"alg": "ES512", "kid": "k1"}), 1), 401);
    assert_eq!(code(&by_flags, json!({"alg": "ES512"}), 1), 401, "they name ES256 alone");
    // Each is tried with keys of all families.
    for algorithm in ["ES256", "ES384", "RS256", "PS512", "none"] {
        assert_eq!(code(&by_file, json!({"alg": algorithm}), 1), 401, "{algorithm}");
    }
    let claims = json!({"iss": by_file.issuer, "aud": "cluster", "exp": now() + 600, "name": "ann"});
    let forged = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &EncodingKey::from_secret(&[0]));
    assert_eq!(Caller::with_token(&by_file.cluster, &forged.expect("signed")).get("/api").0, 401);
}

#[test]
fn a_providers_new_key_is_fetched_though_it_has_the_old_ones_id() {
    let believer = Believer::start();
    let (old, new) = (believer.key.lock().clone(), fresh_key());
    assert_eq!(believer.code(&old, &json!({})), 200);
    *believer.key.lock() = new.clone();
    Caller::with_token(&believer.cluster, &believer.token(&new, &json!({}))).until("/api", 200);
    assert_eq!(believer.code(&old, &json!({})), 401);
}

#[test]
fn a_provider_is_followed_where_it_has_moved_but_not_out_of_tls() {
    let mut believer = Believer::start();
    believer.cluster.config.authentication.providers = Some(Providers::File(believer.cluster.dir.path().join("users")));
    let (key, issuer) = (believer.key.lock().clone(), believer.issuer.clone());
    let plain = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    plain.set_nonblocking(true).expect("non-blocking");
    for (path, code) in [
        (format!("to//to/{issuer}/.well-known/openid-configuration"), 200),
        ("round".to_owned(), 401),
        (format!("to/http://{}/", plain.local_addr().expect("an address")), 401),
    ] {
        believer.tell(&json!({"issuer": {"discoveryURL": format!("{issuer}/{path}")}}));
        believer.cluster.restart();
        assert_eq!(believer.code(&key, &json!({})), code, "{path}");
    }
    assert!(plain.accept().is_err(), "it was asked without TLS");
}

#[test]
fn groups_are_fetched_by_tls_alone_and_their_token_is_shown_to_no_other_host() {
    let believer = Believer::start();
    let (key, issuer) = (believer.key.lock().clone(), &believer.issuer);
    let other = provide(believer.cluster.dir.path(), believer.key.clone(), Arc::default());
    let plain = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    plain.set_nonblocking(true).expect("non-blocking");
    let open = format!("http://{}", plain.local_addr().expect("an address"));
    for (endpoint, change, code) in [
        (format!("{issuer}/to//echo"), json!({}), 200),
        (format!("{other}/echo"), json!({}), 200),
        (format!("{issuer}/to/{other}/echo"), json!({}), 401),
        (format!("{issuer}/echo"), json!({"exp": 1}), 401),
        (format!("{issuer}/echo"), json!({"iss": open}), 401),
        (format!("{open}/echo"), json!({}), 401),
    ] {
        let source = json!({"endpoint": endpoint, "access_token": believer.token(&key, &change)});
        let refers = json!({"teams": null, "_claim_names": {"teams": "s"}, "_claim_sources": {"s": source}});
        assert_eq!(believer.code(&key, &refers), code, "{endpoint} {change}");
    }
    assert!(plain.accept().is_err(), "it was asked without TLS");
}

#[test]
fn who_hangs_up_does_not_keep_a_providers_keys_from_being_fetched() {
    use std::io::{Read as _, Write as _};
    let believer = Believer::start();
    let (forged, mut connection) = (believer.token(&fresh_key(), &json!({})), believer.cluster.connect());
    // The provider can't answer meanwhile.
    let key = believer.key.lock();
    write!(connection, "GET /api HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {forged}\r\n\r\n").expect("sent");
    until("the provider is asked", || believer.asked.load(Ordering::SeqCst) > 0);
    connection.sock.shutdown(std::net::Shutdown::Write).expect("he hangs up");
    // The server closes its side once it has given the request up.
    let mut answer = Vec::new();
    let _ = connection.read_to_end(&mut answer);
    assert_eq!(String::from_utf8_lossy(&answer), "");
    let own = key.clone();
    drop(key);
    assert_ne!(believer.code(&own, &json!({})), 401);
}

#[test]
fn a_file_of_providers_is_followed_while_it_is_of_use() {
    let believer = Believer::by_file();
    let key = believer.key.lock().clone();
    // Each is new, so none is remembered.
    let name = || who(&Caller::with_token(&believer.cluster, &believer.token(&key, &json!({}))))["username"].take();
    assert_eq!(name(), "corp:ann");
    // From now on who asks the provider gets a key that has signed nothing.
    *believer.key.lock() = fresh_key();
    believer.tell(&json!({"claimMappings": {"username": {"prefix": "firm:"}}}));
    until("the file isn't read again, or the keys are lost", || name() == "firm:ann");
    believer.tell(&json!({"claimMappings": {"username": {"prefix": null}}}));
    let (code, _) = call(&believer.cluster, Method::GET, &format!("{MAPS}?watch=1&timeoutSeconds=3"), &[], b"");
    assert_eq!((code.as_u16(), name()), (200, json!("firm:ann")), "a look later");
    believer.tell(&json!({"issuer": {"audiences": ["another"]}}));
    until("a file that was mended isn't read", || name().is_null());
}

/// As kube-apiserver 1.34 does.
#[test]
fn strangers_are_let_in_where_the_settings_say_and_as_roles_allow() {
    let said = "{kind: AuthenticationConfiguration, anonymous: {enabled: true, conditions: [{path: /livez}, {path: /openid/v1/jwks}]}}";
    let cluster = Cluster::told(&[("users", said)], |config, place| {
        crate::cluster::authority(&place(""), "other");
        config.authentication.providers = Some(Providers::File(place("users")));
    });
    let (stranger, keys) = (Caller::stranger(&cluster), "/openid/v1/jwks");
    assert_eq!(
        ["/livez", "/readyz", "/version", "/api", keys].map(|path| stranger.get(path).0),
        [200, 401, 401, 401, 403]
    );
    assert_eq!(Caller::with_token(&cluster, "s3cret").get("/readyz"), (200, "ok".into()));
    let binding = json!({"metadata": {"name": "keys"}, "subjects": [{"kind": "Group", "name": "system:unauthenticated"}],
        "roleRef": {"kind": "ClusterRole", "name": "system:service-account-issuer-discovery"}});
    post(&cluster, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding);
    stranger.until(keys, 200);
    assert_eq!(stranger.get("/.well-known/openid-configuration").0, 401, "the role alone isn't enough");
    let failed = [Caller::with_token(&cluster, "guessed"), Caller::with_certificate(&cluster, "other")];
    assert_eq!(failed.map(|caller| caller.get(keys).0), [401; 2], "who has tried is no stranger");
}

#[test]
fn proxies_must_be_named_if_an_authority_of_theirs_is_the_clients_too() {
    let cluster = Cluster::start();
    let place = |name: &str| cluster.dir.path().join(name);
    crate::cluster::authority(cluster.dir.path(), "front");
    let both = ["front-ca.crt", "ca.crt"].map(|name| std::fs::read_to_string(place(name)).expect("read"));
    std::fs::write(place("both.crt"), both.concat()).expect("write");
    let refusal = |ca: &str, names: Vec<String>| {
        let mut config = cluster.config.clone();
        config.authentication.front_proxy = Some(FrontProxy {
            ca: place(ca),
            names,
            user_headers: vec!["X-Remote-User".to_owned()],
            group_headers: Vec::new(),
            extra_prefixes: Vec::new(),
        });
        let started = cluster.runtime.block_on(apiserver_server::start(config, cluster.shutdown.child_token()));
        started.err().map(|error| error.to_string())
    };
    let why = refusal("both.crt", Vec::new()).expect("refused");
    assert!(why.contains("--requestheader-allowed-names"), "{why}");
    assert_eq!(refusal("both.crt", vec!["front".to_owned()]), None);
    assert_eq!(refusal("front-ca.crt", Vec::new()), None);
}

#[test]
fn a_proxy_in_front_says_who_is_asking_and_nobody_else_does() {
    let cluster = Cluster::told(&[], |config, place| {
        crate::cluster::authority(place("").as_path(), "front");
        config.authentication.front_proxy = Some(FrontProxy {
            ca: place("front-ca.crt"),
            names: vec!["front".to_owned()],
            user_headers: vec!["X-Remote-User".to_owned()],
            group_headers: vec!["X-Remote-Group".to_owned()],
            extra_prefixes: vec!["X-Remote-Extra-".to_owned()],
        });
    });
    let said = ["-H", "X-Remote-User: jörg", "-H", "X-Remote-Group: dev", "-H", "X-Remote-Extra-Scopes: read"];
    let me = [&said[..], &["-H", "Content-Type: application/json", "-d", "{}"]].concat();
    let (_, by_proxy) = Caller::with_certificate(&cluster, "front").send(&me, ME);
    let user = json!({"username": "jörg", "groups": ["dev", "system:authenticated"], "extra": {"scopes": ["read"]}});
    assert_eq!(by_proxy["status"]["userInfo"], user);
    let (_, by_admin) = Caller::with_certificate(&cluster, "admin").send(&me, ME);
    assert_eq!(by_admin["status"]["userInfo"]["username"], "admin", "whoever isn't a proxy speaks for himself");
    assert_eq!(Caller::with_certificate(&cluster, "front").get("/api").0, 401, "a proxy alone is nobody");
    let stranger = ["-H", "X-Remote-User: system:anonymous", "-H", "X-Remote-Group: system:unauthenticated"];
    assert_eq!(Caller::with_certificate(&cluster, "front").send(&stranger, "/api").0, 403, "nor is whom it calls so");
}

#[test]
fn a_node_begins_by_a_token() {
    let cluster = Cluster::told(&[], |config, _| {
        config.authentication = Authentication { bootstrap_tokens: true, ..config.authentication.clone() };
    });
    let data = |text: &str| STANDARD.encode(text);
    let secret = json!({"metadata": {"name": "bootstrap-token-abcdef"}, "type": "bootstrap.kubernetes.io/token",
        "data": {"token-id": data("abcdef"), "token-secret": data("0123456789abcdef"), "usage-bootstrap-authentication": data("true")}});
    assert_eq!(post(&cluster, "/api/v1/namespaces/kube-system/secrets", &secret).0.as_u16(), 201);
    let user = who(&Caller::with_token(&cluster, "abcdef.0123456789abcdef"));
    assert_eq!(user["username"], "system:bootstrap:abcdef", "{user}");
    assert_eq!(Caller::with_token(&cluster, "abcdef.0123456789abcdee").get("/api").0, 401);
}

#[test]
fn only_the_controllers_get_a_token_for_a_secret_that_outlasts_the_bound() {
    let cluster = Cluster::told(&[], |config, _| {
        config.authentication.account_tokens.as_mut().expect("tokens").lifetime_max = Some(Duration::from_secs(3600));
    });
    let ns = "/api/v1/namespaces/default";
    for resource in ["serviceaccounts", "secrets"] {
        post(&cluster, &format!("{ns}/{resource}"), &json!({"metadata": {"name": "a"}}));
    }
    let lasts = |(user, bound): (&str, Value)| {
        let headers =
            [("content-type", "application/json"), ("impersonate-user", user), ("impersonate-group", "system:masters")];
        let request = json!({"spec": {"expirationSeconds": 9000, "boundObjectRef": bound}}).to_string();
        let (_, mut made) =
            call(&cluster, Method::POST, &format!("{ns}/serviceaccounts/a/token"), &headers, request.as_bytes());
        made["spec"]["expirationSeconds"].take()
    };
    let (controllers, secret) =
        ("system:kube-controller-manager", json!({"apiVersion": "v1", "kind": "Secret", "name": "a"}));
    assert_eq!(
        [(controllers, secret.clone()), (controllers, Value::Null), ("ann", secret)].map(lasts),
        [9000, 3600, 3600]
    );
}
