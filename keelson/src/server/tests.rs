//! What command lines come to.

use super::*;

fn told(name: &str, flags: &str) -> ServerArgs {
    let line = format!("/bin/{name} server --store=s --listen=127.0.0.1:1 --tls-cert-file=c --tls-key-file=k {flags}");
    let arguments = line.split_whitespace().map(str::to_owned).collect();
    read_flags(<crate::Cli as clap::CommandFactory>::command(), arguments).expect("flags").0
}

fn settings(name: &str, flags: &str) -> Result<Config> {
    let args = told(name, flags);
    config(&args, args.store_credentials.towards(&args.store)?)
}

#[test]
fn its_name_says_whose_defaults_it_has() {
    let flags =
        "--client-ca-file=ca --kubelet-client-certificate=c --kubelet-client-key=k -v 2 --authorization-mode=RBAC";
    let seen = |name| {
        let config = settings(name, flags).expect("settings");
        let has_beta = !config.runtime_config.is_off("resource.k8s.io", "v1beta2");
        let restricts_nodes = config.plugins.contains(&Plugin::NodeRestriction);
        let checks_nodes = config.kubelet.expect("a certificate").ca.is_some();
        let wants_credentials = config.authentication.anonymous != Some(true);
        [
            has_beta,
            restricts_nodes,
            checks_nodes,
            wants_credentials,
            config.allows_privileged,
            !told(name, flags).api_only,
        ]
    };
    assert_eq!((seen("keelson"), seen("kube-apiserver")), ([true; 6], [false; 6]));
}

#[test]
fn what_is_said_counts_beside_those_defaults() {
    let of = |flags| settings("kube-apiserver", flags).expect("settings");
    let served = |flags| ["v1beta1", "v1beta2"].map(|it| !of(flags).runtime_config.is_off("resource.k8s.io", it));
    assert_eq!(served("--runtime-config=resource.k8s.io/v1beta2=true"), [false, true]);
    assert_eq!(served("--runtime-config=api/all=true --runtime-config=resource.k8s.io/v1beta2=false"), [true, false]);
    let restricting = of("--enable-admission-plugins=NamespaceLifecycle,NodeRestriction,AlwaysPullImages");
    assert_eq!(&restricting.plugins - &of("").plugins, [Plugin::NodeRestriction, Plugin::AlwaysPullImages].into());
    assert_eq!(&of("").plugins - &of("--disable-admission-plugins=Priority").plugins, [Plugin::Priority].into());
    assert_eq!(of("--default-unreachable-toleration-seconds=7").tolerated_seconds, [300, 7]);
    // As Ansible spells them.
    assert!(of("--allow-privileged=True --service-account-lookup=True --profiling=False").allows_privileged);
    assert_eq!(
        ["", "--encryption-provider-config-automatic-reload"].map(|it| of(it).follows_encryption),
        [false, true]
    );
    assert_eq!(of("--event-ttl=1s --event-ttl=2s").event_ttl, 2);
}

#[test]
fn tls_is_told_as_to_kube_apiserver() {
    let flags = "--tls-min-version=VersionTLS13 --tls-cipher-suites=A,B --tls-sni-cert-key=c,k:a.example,::1 --tls-sni-cert-key=d,l";
    let Config { tls, named_certificates, .. } = settings("kube-apiserver", flags).expect("settings");
    assert_eq!((tls.is_tls13_only, tls.cipher_suites.join(" ")), (true, "A B".to_owned()));
    let shown = named_certificates.iter().map(|it| format!("{:?} {:?} {:?}", it.cert, it.key, it.names));
    assert_eq!(Vec::from_iter(shown), [r#""c" "k" ["a.example", "::1"]"#, r#""d" "l" []"#]);
}

#[test]
fn no_stranger_is_let_in_where_everybody_may_do_everything() {
    for (name, flags) in [("kube-apiserver", ""), ("keelson", "--anonymous-auth --authorization-mode=AlwaysAllow")] {
        assert_eq!(settings(name, flags).expect("settings").authentication.anonymous, Some(false));
    }
}

#[test]
fn a_webhook_is_asked_where_the_modes_put_him_or_else_last() {
    use apiserver_server::{Authorization, Authorizer};
    let place = |modes: &str| {
        let flags =
            format!("--authorization-webhook-config-file=f --authorization-webhook-cache-authorized-ttl=0 {modes}");
        let Authorization::Chain(all) = settings("keelson", &flags).expect("settings").authorization else { panic!() };
        let remembered = [Duration::ZERO, Duration::from_secs(30)];
        all.iter().position(|one| matches!(one, Authorizer::Webhook(it) if it.remembered == remembered))
    };
    assert_eq!(["--authorization-mode=Webhook,RBAC", ""].map(place), [Some(0), Some(2)]);
}

#[test]
fn what_would_guard_less_than_is_asked_for_is_refused() {
    for (flags, why) in [
        ("--authorization-mode=AlwaysAllow,Webhook --authorization-webhook-config-file=f", "nobody would ask"),
        ("--authorization-webhook-config-file=f", "nobody would ask the webhook"),
        ("--authorization-mode=RBAC,Webhook", "needs --authorization-webhook-config-file"),
        ("--enable-admission-plugins=AlwaysDeny", "\"AlwaysDeny\" is no admission plugin"),
        ("--enable-admission-plugins=Priority --disable-admission-plugins=Priority", "both enabled and disabled"),
    ] {
        let refusal = settings("kube-apiserver", flags).expect_err(flags).to_string();
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[test]
fn limits_that_clients_notice_are_those_of_kubernetes() {
    let args = told("keelson", "");
    assert_eq!((args.max_requests_inflight, args.max_mutating_requests_inflight), (400, 200));
    assert_eq!((args.request_timeout.as_secs(), args.min_request_timeout.get()), (60, 30 * 60));
    assert_eq!(args.etcd_compaction_interval, Duration::from_secs(300));
}

#[test]
fn no_time_is_longer_than_go_has_any() {
    assert_eq!(["2562047h", "2562048h"].map(|time| crate::store_args::duration(time).is_ok()), [true, false]);
}
