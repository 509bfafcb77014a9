//! [Talks](super::talk) that the dice write: of roles, Pod Security, deletions, selectors, YAML and schemas.
//!
//! Problem. These decide by how several things meet: a wildcard and a subresource, a level and a version, a policy and a finalizer. Who
//!          writes a talk thinks of the same meetings as who wrote the code.
//! Idea.    Few words that mean much to each other, put together at random.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::dice::Dice;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const VERBS: &str = r#"get | "*" | bind | escalate"#;
const GROUPS: &str = r#""" | "*" | rbac.authorization.k8s.io"#;
const RESOURCES: &str = r#"pods | pods/log | "*" | "*/log" | "pods/*" | "*/*" | roles | clusterroles"#;
const PATHS: &str = r#"/a | "/a/*" | "/a*" | "/a/**" | /a/b | "*""#;

/// Small worlds of roles and bindings: what their users may do, and what they may give away.
pub(super) fn rights() -> String {
    const PLACES: [&str; 3] = ["", "default", "kube-public"];
    let (mut dice, mut made, mut asked) = (Dice::of("rights"), Vec::new(), Vec::new());
    made.push(format!(
        r#"POST {RBAC}/clusterroles show= {{metadata: {{name: maker}}, rules: [{{verbs: [create], apiGroups: ["*"], resources: ["*"]}}]}}
POST {RBAC}/clusterrolebindings show= {{metadata: {{name: makers}}, roleRef: {{kind: ClusterRole, name: maker}},
  subjects: [{{kind: Group, name: makers}}]}}"#
    ));
    for world in 0..30 {
        for (place, name) in PLACES.into_iter().flat_map(|place| ["a", "b"].map(|name| (place, name))) {
            made.push(role(&mut dice, place, &format!("{name}{world}"), "show="));
            made.push(binding(&mut dice, place, &format!("{name}{world}"), world, "show="));
        }
        for _ in 0..50 {
            let user = dice.one("u | system:serviceaccount:default:u | system:serviceaccount:kube-public:u");
            let (place, group) = (PLACES[dice.roll(PLACES.len())], dice.one("g | u"));
            let options = format!("show= as={user}{world},{group}{world},makers");
            asked.push(match dice.roll(4) {
                0 => role(&mut dice, place, "new", &options),
                1 => binding(&mut dice, place, "new", world, &options),
                _ => format!(
                    "POST /apis/authorization.k8s.io/v1/subjectaccessreviews show=/allowed \
                     {{spec: {{user: {user}{world}, groups: [{group}{world}], {}}}}}",
                    attributes(&mut dice, place)
                ),
            });
        }
    }
    [made.join("\n"), asked.join("\n")].join("\nSETTLE\n")
}

/// Where those of a namespace or of the cluster are made; a `new` one is only tried.
fn collection(place: &str, resource: &str, name: &str) -> String {
    let tried = if name == "new" { "?dryRun=All" } else { "" };
    match place {
        "" => format!("{RBAC}/cluster{resource}{tried}"),
        _ => format!("{RBAC}/namespaces/{place}/{resource}{tried}"),
    }
}

fn role(dice: &mut Dice, place: &str, name: &str, options: &str) -> String {
    // A large one would seldom be covered.
    let words = if name == "new" { 1 } else { 2 };
    let rules = Vec::from_iter((0..words).map(|_| {
        let (is_of_paths, names) = (place.is_empty() && dice.roll(4) == 0, dice.some(8, r#"x | "*" | """#));
        let mut list = |all| Vec::from_iter((0..words).map(|_| dice.one(all))).join(", ");
        let [verbs, groups, resources, paths] = [VERBS, GROUPS, RESOURCES, PATHS].map(&mut list);
        if is_of_paths {
            format!("{{verbs: [{verbs}], nonResourceURLs: [{paths}]}}")
        } else {
            format!("{{verbs: [{verbs}], apiGroups: [{groups}], resources: [{resources}], resourceNames: [{names}]}}")
        }
    }));
    let (path, rules) = (collection(place, "roles", name), rules.join(", "));
    format!("POST {path} {options} {{metadata: {{name: {name}}}, rules: [{rules}]}}")
}

fn binding(dice: &mut Dice, place: &str, name: &str, world: usize, options: &str) -> String {
    let (kind, role) = (dice.one("Role | ClusterRole | ClusterRole"), dice.one("a | a | b | b | lost"));
    let subject = dice.one(
        "kind: User, name: u | kind: User, name: g | kind: Group, name: g | kind: Group, name: u | kind: ServiceAccount, name: u
         | kind: ServiceAccount, namespace: default, name: u",
    );
    format!(
        "POST {} {options} {{metadata: {{name: {name}}}, roleRef: {{kind: {kind}, name: {role}{world}}}, subjects: [{{{subject}{world}}}]}}",
        collection(place, "rolebindings", name)
    )
}

fn attributes(dice: &mut Dice, place: &str) -> String {
    let verb = dice.one(VERBS);
    if dice.roll(4) == 0 {
        let path = dice.one(r#"/a | /a/ | /ab | /a/b | /a/b/c | "/a/*" | "*""#);
        return format!("nonResourceAttributes: {{verb: {verb}, path: {path}}}");
    }
    let [group, resource, part, name] =
        [GROUPS, r#"pods | pods | roles | "*" | pods/log"#, r#""" | "" | log | "*""#, r#""" | x | y | "*""#]
            .map(|all| dice.one(all));
    format!(
        "resourceAttributes: {{verb: {verb}, group: {group}, resource: {resource}, subresource: {part}, name: {name}, namespace: {place:?}}}"
    )
}

/// Pods in namespaces that enforce one standard and warn of another. The warnings have all reasons, and are compared to the letter.
pub(super) fn standards() -> String {
    // Before 1.19 seccomp differs on purpose, and 1.34 knows nothing later.
    const VERSIONS: &str = "19 | 21 | 22 | 23 | 24 | 25 | 26 | 27 | 29 | 31 | 32 | 33 | 34";
    const NAMESPACES: usize = 24;
    let (mut dice, mut lines) = (Dice::of("standards"), Vec::new());
    for number in 0..NAMESPACES {
        let labels =
            [("enforce", "privileged | privileged | baseline | restricted"), ("warn", "baseline | restricted")];
        let labels = labels.map(|(mode, levels)| {
            let label = format!("pod-security.kubernetes.io/{mode}");
            format!("{label}: {}, {label}-version: v1.{}", dice.one(levels), dice.one(VERSIONS))
        });
        lines.push(format!(
            "POST /api/v1/namespaces show= {{metadata: {{name: n{number}, labels: {{{}}}}}}}
POST /api/v1/namespaces/n{number}/serviceaccounts show= {{metadata: {{name: default}}}}",
            labels.join(", ")
        ));
    }
    lines.push("SETTLE".to_owned());
    for _ in 0..600 {
        let (number, pod) = (dice.roll(NAMESPACES), pod(&mut dice));
        lines.push(format!("POST /api/v1/namespaces/n{number}/pods?dryRun=All show=appArmor {pod}"));
    }
    lines.join("\n")
}

fn pod(dice: &mut Dice) -> String {
    let annotations = dice.some(
        12,
        "container.apparmor.security.beta.kubernetes.io/a: unconfined | container.apparmor.security.beta.kubernetes.io/b: runtime/default",
    );
    let sysctl = dice.one("kernel.shm_rmid_forced | net.ipv4.tcp_rmem | net.ipv4.tcp_fin_timeout | kernel.msgmax");
    let own = context(dice, &format!(r#"sysctls: [{{name: {sysctl}, value: "1"}}]"#));
    let volume = dice.one(
        "hostPath: {path: /} | emptyDir: {} | nfs: {server: a, path: /} | image: {reference: a} | csi: {driver: a}",
    );
    let rest = dice.some(
        12,
        &format!("hostNetwork: true | hostPID: true | hostIPC: true | hostUsers: false | os: {{name: windows}} | volumes: [{{name: v, {volume}}}]"),
    );
    let [a, b] = ["a", "b"].map(|name| container(dice, name));
    format!(
        "{{metadata: {{name: p, annotations: {{{annotations}}}}}, spec: {{containers: [{a}], initContainers: [{b}], securityContext: {own}, {rest}}}}}"
    )
}

fn container(dice: &mut Dice, name: &str) -> String {
    let [added, dropped] =
        [(6, "CHOWN | NET_BIND_SERVICE | NET_RAW | chown"), (2, "ALL | all")].map(|(times, all)| dice.some(times, all));
    let escalates = dice.one("allowPrivilegeEscalation: false | allowPrivilegeEscalation: false | privileged: true");
    let own = context(dice, &format!("capabilities: {{add: [{added}], drop: [{dropped}]}} | {escalates}"));
    let rest =
        dice.some(16, "ports: [{containerPort: 1, hostPort: 1}] | lifecycle: {preStop: {httpGet: {port: 1, host: h}}}");
    format!("{{name: {name}, image: i, securityContext: {own}, {rest}}}")
}

/// What both pods and containers may say of their rights, and some of `more`.
fn context(dice: &mut Dice, more: &str) -> String {
    const PROFILES: &str = "RuntimeDefault | RuntimeDefault | Unconfined";
    let [non_root, user, seccomp, armor, label] = [
        "true | true | false",
        "0 | 5",
        PROFILES,
        PROFILES,
        "type: container_t | type: container_engine_t | type: spc_t | user: u | role: r | level: s0",
    ]
    .map(|all| dice.one(all));
    let usual = dice.some(2, &format!("runAsNonRoot: {non_root} | seccompProfile: {{type: {seccomp}}} | {more}"));
    let rare =
        dice.some(8, &format!("runAsUser: {user} | appArmorProfile: {{type: {armor}}} | seLinuxOptions: {{{label}}}"));
    format!("{{{}}}", Vec::from_iter([usual, rare].into_iter().filter(|part| !part.is_empty())).join(", "))
}

/// Objects with finalizers, deleted by one policy and grace after another, while their finalizers change.
pub(super) fn deletions() -> String {
    const FINALIZERS: [&str; 2] = ["orphan | a.io/a | a.io/b", "a.io/a | foregroundDeletion | a.io/b"];
    const KINDS: [(&str, &str); 4] = [
        ("configmaps", "data: {}"),
        ("events", "involvedObject: {namespace: default}"),
        ("pods", "spec: {containers: [{name: c, image: i}]}"),
        ("pods", "spec: {containers: [{name: c, image: i}], nodeName: node}"),
    ];
    let (mut dice, shown) = (Dice::of("deletions"), "show=/metadata/del,/finalizers,/generation");
    let mut lines =
        vec!["POST /api/v1/namespaces/default/serviceaccounts show= {metadata: {name: default}}".to_owned()];
    let finalizers = |dice: &mut Dice| {
        let all = FINALIZERS[dice.roll(FINALIZERS.len())];
        dice.some(2, all)
    };
    for number in 0..160 {
        let (resource, rest) = KINDS[number % KINDS.len()];
        let (path, held) = (format!("/api/v1/namespaces/default/{resource}"), finalizers(&mut dice));
        lines.push(format!("POST {path} show= {{metadata: {{name: o{number}, finalizers: [{held}]}}, {rest}}}"));
        for _ in 0..3 {
            let (grace, policy) = (dice.one("0 | 100 | 200"), dice.one("Orphan | Foreground | Background"));
            let options = dice.some(2, &format!("gracePeriodSeconds: {grace} | propagationPolicy: {policy}"));
            lines.push(match dice.roll(4) {
                0 => {
                    format!("MERGE {path}/o{number} {shown} {{metadata: {{finalizers: [{}]}}}}", finalizers(&mut dice))
                }
                _ => format!("DELETE {path}/o{number} {shown} {{{options}}}"),
            });
        }
        lines.push(format!("GET {path}/o{number} {shown}"));
    }
    lines.join("\n")
}

/// Label selectors, most of them a token or two away from one that means something.
pub(super) fn selectors() -> String {
    const MAPS: &str = "/api/v1/namespaces/default/configmaps";
    const MEANT: &str =
        "a = 1 | a == | a != 1 | a in ( 1 , 10 ) | b notin ( , in ) | in in ( ) | ! a | b | a > 1 | a < 10";
    const TOKENS: &str = "a | in | notin | 1 | = | == | != | ! | , | ( | ) | > | <";
    let labels = ["", "a: '1'", "a: '', b: in", "a: '10', in: ''"].into_iter().enumerate();
    let made = labels
        .map(|(number, labels)| format!("POST {MAPS} show= {{metadata: {{name: m{number}, labels: {{{labels}}}}}}}"));
    let mut dice = Dice::of("selectors");
    let asked = (0..800).map(|_| {
        let meant = Vec::from_iter((0..=dice.roll(2)).map(|_| dice.one(MEANT))).join(" , ");
        let mut tokens = Vec::from_iter(meant.split(' '));
        for _ in 0..dice.roll(3) {
            let place = dice.roll(tokens.len());
            let (end, others) = (tokens.len().min(place + dice.roll(2)), dice.roll(2));
            tokens.splice(place..end, (0..others).map(|_| dice.one(TOKENS)));
        }
        let text = tokens.join(dice.one("|_|_")).replace('_', " ");
        format!("GET {MAPS}?labelSelector={} show=/metadata/name", utf8_percent_encode(&text, NON_ALPHANUMERIC))
    });
    Vec::from_iter(made.chain(asked)).join("\n")
}

const OPEN: &str = "x-kubernetes-preserve-unknown-fields";

/// The line that defines a kind `K…` of the group `lot.example`, and the path of its objects.
fn define(number: usize, schema: &Value) -> (String, String) {
    let line = format!(
        "POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions show= {{metadata: {{name: k{number}.lot.example}}, \
         spec: {{group: lot.example, scope: Cluster, names: {{plural: k{number}, kind: K{number}}}, \
         versions: [{{name: v1, served: true, storage: true, schema: {{openAPIV3Schema: {schema}}}}}]}}}}"
    );
    (line, format!("/apis/lot.example/v1/k{number}"))
}

/// Words without quotes that are numbers or nearly so, as values and as keys.
pub(super) fn words() -> String {
    const PIECES: &str = "0 | 0 | 1 | 7 | 8 | 12 | _ | . | . | - | + | e | E | x | X | o | b | f | y | n | inf";
    let (mut dice, (definition, path)) = (Dice::of("words"), define(0, &json!({"type": "object", OPEN: true})));
    let asked = (0..1500).map(|_| {
        let word = dice.one("0 | 1 | . | - | + | 0x | 0o | 0b |").to_owned();
        let word = (0..=dice.roll(3)).fold(word, |word, _| word + dice.one(PIECES));
        format!(
            "POST {path}?dryRun=All Content-Type=application/yaml show=/v \
             'apiVersion: lot.example/v1\\nkind: K0\\nmetadata: {{name: a}}\\nv: {{{word} : {word} }}"
        )
    });
    Vec::from_iter([definition, "SETTLE".to_owned()].into_iter().chain(asked)).join("\n")
}

/// Definitions, and objects that nearly fit them, created or applied: what is pruned, told, filled in and refused.
pub(super) fn schemas() -> String {
    let (mut dice, mut made, mut asked) = (Dice::of("schemas"), Vec::new(), Vec::new());
    for number in 0..60 {
        let mut schema = json!({"type": "object", "properties": {"spec": part(&mut dice, 3)}});
        if dice.roll(4) == 0 {
            schema[OPEN] = true.into();
        }
        let (definition, path) = define(number, &schema);
        made.push(definition);
        for _ in 0..8 {
            let spec = near(&mut dice, &schema["properties"]["spec"]);
            let object =
                format!("{{apiVersion: lot.example/v1, kind: K{number}, metadata: {{name: a}}, spec: {spec}}}");
            asked.push(format!("POST {path}?dryRun=All show=/spec {object}"));
            asked.push(format!("APPLY {path}/a?dryRun=All&fieldManager=m show=/spec {object}"));
        }
    }
    [made.join("\n"), asked.join("\n")].join("\nSETTLE\n")
}

fn part(dice: &mut Dice, depth: usize) -> Value {
    let mut schema = match if depth == 0 { dice.roll(3) } else { dice.roll(12) } {
        0 => return json!({"type": "string", "default": "d"}),
        1 => json!({"x-kubernetes-int-or-string": true}),
        2 => json!({OPEN: true}),
        3 => json!({"type": "object"}),
        4 => json!({"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}}),
        5 => json!({"type": "array", "items": part(dice, depth - 1)}),
        6 => json!({"type": "object", "additionalProperties": part(dice, depth - 1)}),
        7 => json!({"type": "object", "additionalProperties": true, "properties": {"a": part(dice, depth - 1)}}),
        _ => json!({"type": "object", "properties": {"a": part(dice, depth - 1), "b": part(dice, depth - 1)}}),
    };
    match dice.roll(6) {
        0 if schema.get("type").is_some() => schema[OPEN] = true.into(),
        1 => schema["nullable"] = true.into(),
        _ => {}
    }
    schema
}

/// A value of a schema, but for a null or a member `z` here and there.
fn near(dice: &mut Dice, schema: &Value) -> Value {
    match schema["type"].as_str() {
        _ if dice.roll(16) == 0 => Value::Null,
        Some("array") => (0..dice.roll(3)).map(|_| near(dice, &schema["items"])).collect(),
        Some("object") => {
            let named =
                schema["properties"].as_object().into_iter().flatten().map(|(name, part)| (name.as_str(), part));
            let others = schema.get("additionalProperties").map(|part| ("m", part));
            let mut object = json!({});
            for (name, part) in named.chain(others).chain([("z", &Value::Null)]) {
                let is_rare_turn = dice.roll(4) == 0;
                if is_rare_turn == (name == "z") {
                    object[name] = near(dice, part);
                }
            }
            object
        }
        None if schema.get("x-kubernetes-int-or-string").is_none() && dice.roll(2) == 0 => json!({"z": 1}),
        _ => dice.one("a | b").into(),
    }
}
