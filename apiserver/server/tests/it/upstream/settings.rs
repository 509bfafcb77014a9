//! Both servers are told the same of providers of identities, of service accounts' tokens, of who authorizes and of admission.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use apiserver_server::{AccountTokens, Authorization, Config, Plugin, Providers};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

use super::{Answers, Server, folder, talk};
use crate::outside;
use crate::remote::{asked_last, kubeconfig};

const FLAGS: &str = "--authentication-config=authentication.yaml --admission-control-config-file=admission.yaml
    --service-account-issuer=https://before.example --api-audiences=api,cluster --service-account-max-token-expiration=2h
    --service-account-jwks-uri=https://keys.example/jwks --authorization-mode=Webhook
    --authorization-webhook-config-file=webhook.kubeconfig --authorization-webhook-version=v1";

pub(super) fn tell(config: &mut Config, dir: &Path) -> &'static str {
    let provider = provide(dir);
    let authority = Value::from(read(&dir.join("ca.crt"))).to_string();
    for name in ["authentication.yaml", "admission.yaml", "mutating.yaml", "validating.yaml"] {
        let file = placed(dir, name);
        std::fs::write(&file, read(&file).replace("$provider", &provider).replace("$ca", &authority)).expect("written");
    }
    std::fs::write(dir.join("provider"), provider).expect("written");
    config.authorization = asked_last(kubeconfig(dir, &authorize(dir)));
    config.admission = Some(dir.join("admission.yaml"));
    config.authentication.providers = Some(Providers::File(dir.join("authentication.yaml")));
    config.authentication.account_tokens = Some(AccountTokens {
        signing_key: dir.join("server.key"),
        other_keys: Vec::new(),
        issuers: ["https://kubernetes.default.svc.cluster.local", "https://before.example"].map(str::to_owned).into(),
        audiences: ["api", "cluster"].map(str::to_owned).into(),
        keys_url: Some("https://keys.example/jwks".to_owned()),
        lifetime_max: Some(Duration::from_secs(7200)),
        extends_mounted: true,
    });
    FLAGS
}

/// Two webhooks before the roles. Each answers as its word in the object's name says: `FIRST.SECOND`.
pub(super) fn tell_authorizers(config: &mut Config, dir: &Path) -> &'static str {
    for (index, name) in ["guard", "adviser"].into_iter().enumerate() {
        let address = outside::serve(dir, move |_, review| {
            let words = review["spec"]["resourceAttributes"]["name"].as_str().unwrap_or("");
            let status = match words.split('.').nth(index).unwrap_or("") {
                "away" => return json!({"@code": 503}),
                "late" => return Value::Null,
                "yes" => json!({"allowed": true, "reason": format!("{name} likes it")}),
                "no" => json!({"denied": true, "reason": format!("{name} is against it")}),
                "both" => json!({"allowed": true, "denied": true, "reason": "torn"}),
                _ => {
                    json!({"reason": format!("{name} was asked by {} of {}", review["apiVersion"], review["spec"]["user"])})
                }
            };
            json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "status": status})
        });
        std::fs::rename(kubeconfig(dir, &format!("https://{address}")).kubeconfig, dir.join(name)).expect("renamed");
    }
    config.authorization = Authorization::File(placed(dir, "authorization.yaml"));
    "--authorization-config=authorization.yaml"
}

/// All plugins that are usually off. Who is asked about images answers as the last one's name says.
pub(super) fn tell_plugins(config: &mut Config, dir: &Path) -> &'static str {
    const FLAGS: &str = "--admission-control-config-file=optional.yaml --default-not-ready-toleration-seconds=20
        --default-unreachable-toleration-seconds=40 --enable-admission-plugins=AlwaysPullImages,DenyServiceExternalIPs,\
        EventRateLimit,ExtendedResourceToleration,ImagePolicyWebhook,LimitPodHardAntiAffinityTopology,\
        OwnerReferencesPermissionEnforcement,PodNodeSelector,PodTolerationRestriction";
    let address = outside::serve(dir, |_, review| {
        let mut asked = review["spec"].clone();
        asked.sort_all_objects();
        let status = match asked["containers"].as_array().and_then(|all| all.last()?["image"].as_str()) {
            Some("away") => return json!({"@code": 503}),
            Some("no") => json!({"allowed": false}),
            Some("echo") => json!({"allowed": false, "reason": asked.to_string()}),
            _ => json!({"allowed": true}),
        };
        json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "status": status})
    });
    kubeconfig(dir, &format!("https://{address}"));
    let (_, names) = FLAGS.rsplit_once('=').expect("plugins");
    config.plugins.extend(names.split(',').map(|name| name.parse::<Plugin>().expect("a plugin")));
    (config.admission, config.tolerated_seconds) = (Some(placed(dir, "optional.yaml")), [20, 40]);
    FLAGS
}

/// A copy of a file of settings in a cluster's folder, which is `$dir` in it.
fn placed(dir: &Path, name: &str) -> PathBuf {
    let text = read(&folder().join("settings").join(name)).replace("$dir", &dir.to_string_lossy());
    std::fs::write(dir.join(name), text).expect("written");
    dir.join(name)
}

pub(super) async fn answers(server: &Server, name: &str) -> Answers {
    let (provider, script) = (read(&server.dir.join("provider")), read(&folder().join(name).with_extension("talk")));
    talk::answers(server, &format!("LET provider {provider}\n{script}")).await
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).expect("a file")
}

fn key(dir: &Path) -> EncodingKey {
    EncodingKey::from_ec_pem(read(&dir.join("server.key")).as_bytes()).expect("a key")
}

/// The URL below which each path is an issuer. That at `/inner` calls itself otherwise; `/echo` answers with the token that it is shown.
fn provide(dir: &Path) -> String {
    let keys = json!({"keys": [Jwk::from_encoding_key(&key(dir), Algorithm::ES256).expect("a key")]});
    let address = outside::serve(dir, move |asked, _| {
        let url = format!("https://{}", asked.headers["host"].to_str().expect("text"));
        let issuer = match asked.uri.path().trim_end_matches("/.well-known/openid-configuration") {
            "/keys" => return keys.clone(),
            "/echo" => {
                let shown = asked.headers["authorization"].to_str().expect("text");
                return json!({"@text": shown.strip_prefix("Bearer ")});
            }
            "/inner" => "https://outer.example".to_owned(),
            path => format!("{url}{path}"),
        };
        json!({"issuer": issuer, "jwks_uri": format!("{url}/keys")})
    });
    format!("https://{address}")
}

/// The URL of who allows nothing, and gives `asker` his question as the reason.
fn authorize(dir: &Path) -> String {
    let address = outside::serve(dir, |_, review| {
        let mut asked = review["spec"]["resourceAttributes"].clone();
        asked.sort_all_objects();
        let reason = if review["spec"]["user"] == "asker" { asked.to_string() } else { String::new() };
        json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "status": {"allowed": false, "reason": reason}})
    });
    format!("https://{address}")
}

pub(super) fn sign(dir: &Path, mut claims: Value) -> String {
    let now = UNIX_EPOCH.elapsed().expect("a clock").as_secs();
    (claims["nbf"], claims["exp"]) = (now.into(), (now + 3600).into());
    jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key(dir)).expect("signed")
}

pub(super) fn claims(token: &str) -> Value {
    let claims = jsonwebtoken::dangerous::insecure_decode::<Value>(token).expect("a token").claims;
    let lasts = claims["exp"].as_i64().zip(claims["iat"].as_i64()).map(|(end, begin)| end - begin);
    json!({"iss": claims["iss"], "aud": claims["aud"], "lasts": lasts})
}
