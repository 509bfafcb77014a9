use super::*;

#[test]
fn services_are_reached() {
    check(
        "Service",
        json!({"spec": {}}),
        expect![[r#"
        spec.ports: Required value (Required)
    "#]],
    );
    let port = |more: Value| merged(json!({"port": 80}), &more);
    let ports = json!([
        port(json!({"name": "a", "protocol": "ICMP", "targetPort": "x--y"})),
        port(json!({"name": "a"})),
        port(json!({"port": 0}))
    ]);
    check(
        "Service",
        json!({"spec": {"ports": ports}}),
        expect![[r#"
        spec.ports[0].protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", "UDP" (NotSupported)
        spec.ports[1].name: Duplicate value: "a" (Duplicate)
        spec.ports[2].name: Required value (Required)
        spec.ports[2].port: Invalid value: 0: must be between 1 and 65535, inclusive (Invalid)
        spec.ports[0].targetPort: Invalid value: "x--y": must not contain consecutive hyphens (Invalid)
        spec.ports[2].targetPort: Invalid value: 0: must be between 1 and 65535, inclusive (Invalid)
    "#]],
    );
    let twice = json!([port(json!({"name": "a"})), port(json!({"name": "b"}))]);
    check(
        "Service",
        json!({"spec": {"ports": twice}}),
        expect![[r#"
        spec.ports[1]: Duplicate value: {"port":80,"protocol":"TCP"} (Duplicate)
    "#]],
    );
    check(
        "Service",
        json!({"spec": {"type": "Cluster", "ports": [{"port": 1}]}}),
        expect![[r#"
        spec.type: Unsupported value: "Cluster": supported values: "ClusterIP", "ExternalName", "LoadBalancer", "NodePort" (NotSupported)
    "#]],
    );
    check(
        "Service",
        json!({"spec": {"type": "ExternalName", "clusterIP": "None"}}),
        expect![[r#"
            spec.clusterIPs: Forbidden: may not be set for ExternalName services (Forbidden)
            spec.externalName: Required value (Required)
        "#]],
    );
    check(
        "Service",
        json!({"spec": {"type": "NodePort", "clusterIP": "None", "ports": [{"port": 1}]}}),
        expect![[r#"
        spec.clusterIPs[0]: Invalid value: "None": may not be set to 'None' for NodePort services (Invalid)
    "#]],
    );
    let spec = json!({"ports": [{"port": 1}], "externalIPs": ["127.0.0.1", "x", "169.254.0.1", "0.0.0.0"],
        "sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 90000}},
        "loadBalancerSourceRanges": ["10.0.0.0"], "trafficDistribution": "Near", "externalTrafficPolicy": "Own",
        "internalTrafficPolicy": "Own", "healthCheckNodePort": 1, "selector": {"a": "b c"}});
    check(
        "Service",
        json!({"spec": spec}),
        expect![[r#"
            spec.selector: Invalid value: "b c": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?') (Invalid)
            spec.internalTrafficPolicy: Unsupported value: "Own": supported values: "Cluster", "Local" (NotSupported)
            spec.trafficDistribution: Unsupported value: "Near": supported values: "PreferClose", "PreferSameZone", "PreferSameNode" (NotSupported)
            spec.sessionAffinityConfig.clientIP.timeoutSeconds: Invalid value: 90000: must be greater than 0 and less than 86400 (Invalid)
            spec.externalIPs[0]: Invalid value: "127.0.0.1": may not be in the loopback range (127.0.0.0/8, ::1/128) (Invalid)
            spec.externalIPs[1]: Invalid value: "x": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff) (Invalid)
            spec.externalIPs[2]: Invalid value: "169.254.0.1": may not be in the link-local range (169.254.0.0/16, fe80::/10) (Invalid)
            spec.externalIPs[3]: Invalid value: "0.0.0.0": may not be unspecified (0.0.0.0) (Invalid)
            spec.LoadBalancerSourceRanges: Forbidden: may only be used when `type` is 'LoadBalancer' (Forbidden)
            spec.LoadBalancerSourceRanges[0]: Invalid value: "10.0.0.0": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64) (Invalid)
            spec.externalTrafficPolicy: Unsupported value: "Own": supported values: "Cluster", "Local" (NotSupported)
            spec.healthCheckNodePort: Invalid value: 1: may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local' (Invalid)
        "#]],
    );
}

#[test]
fn ways_into_a_cluster_lead_somewhere() {
    check(
        "Ingress",
        json!({"spec": {}}),
        expect![[r#"
        spec: Invalid value: null: either `defaultBackend` or `rules` must be specified (Invalid)
    "#]],
    );
    let path = |more: Value| {
        merged(json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web"}}}), &more)
    };
    let paths = json!([
        path(json!({"path": "a//b/.."})),
        path(json!({"pathType": "Regex", "backend": {"service": null}})),
        path(json!({"pathType": null, "backend": {"service": {"port": {"name": "a", "number": 1}}}})),
        path(json!({"backend": {"resource": {}}}))
    ]);
    let rules = json!([{"host": "*.a.*"}, {"host": "10.0.0.1"}, {"host": "A"}, {"http": {"paths": []}},
        {"http": {"paths": paths}}]);
    let tls = json!([{"hosts": ["*"], "secretName": "A"}]);
    check(
        "Ingress",
        json!({"spec": {"rules": rules, "tls": tls, "ingressClassName": "A"}}),
        expect![[r#"
            spec.rules[0].host: Invalid value: "*.a.*": a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', regex used for validation is '\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.rules[1].host: Invalid value: "10.0.0.1": must be a DNS name, not an IP address (Invalid)
            spec.rules[2].host: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.rules[3].http.paths: Required value (Required)
            spec.ingressClassName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.rules[4].http.paths[0].path: Invalid value: "a//b/..": must be an absolute path (Invalid)
            spec.rules[4].http.paths[0].path: Invalid value: "a//b/..": must not contain '//' (Invalid)
            spec.rules[4].http.paths[0].path: Invalid value: "a//b/..": cannot end with '/..' (Invalid)
            spec.rules[4].http.paths[0].backend: Required value: port name or number is required (Required)
            spec.rules[4].http.paths[1].pathType: Unsupported value: "Regex": supported values: "Exact", "ImplementationSpecific", "Prefix" (NotSupported)
            spec.rules[4].http.paths[1].backend: Invalid value: "": resource or service backend is required (Invalid)
            spec.rules[4].http.paths[2].pathType: Required value: pathType must be specified (Required)
            spec.rules[4].http.paths[3].backend: Invalid value: "": cannot set both resource and service backends (Invalid)
            spec.tls[0].hosts[0]: Invalid value: "*": a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', regex used for validation is '\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.tls[0].secretName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
        "#]],
    );
}

#[test]
fn network_policies_say_who_and_where() {
    let peers = json!([{}, {"ipBlock": {"cidr": "10.0.0.0/33"}}, {"ipBlock": {"cidr": "10.0.0.0/8"}, "podSelector": {}},
        {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16", "10.0.0.0/8", "11.0.0.0/16", "x"]}}, {"ipBlock": {}}]);
    let ports = json!([{"port": 70000}, {"port": "a b"}, {"endPort": 3}, {"port": "web", "endPort": 3},
        {"port": 4, "endPort": 3}, {"protocol": "ICMP"}]);
    let spec = json!({"policyTypes": ["Out"], "podSelector": {"matchExpressions": [{"key": "a", "operator": "Has"}]},
        "ingress": [{"from": peers, "ports": ports}]});
    check(
        "NetworkPolicy",
        json!({"spec": spec}),
        expect![[r#"
            spec.podSelector.matchExpressions[0].operator: Invalid value: "Has": not a valid selector operator (Invalid)
            spec.policyTypes[0]: Unsupported value: "Out": supported values: "Ingress", "Egress" (NotSupported)
            spec.ingress[0].from[0]: Required value: must specify a peer (Required)
            spec.ingress[0].from[1].ipBlock.cidr: Invalid value: "10.0.0.0/33": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64) (Invalid)
            spec.ingress[0].from[2]: Forbidden: may not specify both ipBlock and another peer (Forbidden)
            spec.ingress[0].from[3].ipBlock.except[3]: Invalid value: "x": must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64) (Invalid)
            spec.ingress[0].from[3].ipBlock.except[1]: Invalid value: "10.0.0.0/8": must be a strict subset of `cidr` (Invalid)
            spec.ingress[0].from[3].ipBlock.except[2]: Invalid value: "11.0.0.0/16": must be a strict subset of `cidr` (Invalid)
            spec.ingress[0].from[4].ipBlock.cidr: Required value (Required)
            spec.ingress[0].ports[0].port: Invalid value: 70000: must be between 1 and 65535, inclusive (Invalid)
            spec.ingress[0].ports[1].port: Invalid value: "a b": must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-) (Invalid)
            spec.ingress[0].ports[2].endPort: Invalid value: 3: may not be specified when `port` is not specified (Invalid)
            spec.ingress[0].ports[3].endPort: Invalid value: 3: may not be specified when `port` is non-numeric (Invalid)
            spec.ingress[0].ports[4].endPort: Invalid value: 4: must be greater than or equal to `port` (Invalid)
            spec.ingress[0].ports[5].protocol: Unsupported value: "ICMP": supported values: "TCP", "UDP", "SCTP" (NotSupported)
        "#]],
    );
    check(
        "NetworkPolicy",
        json!({"spec": {"policyTypes": ["Ingress", "Egress", "Ingress"]}}),
        expect![[r#"
        spec.policyTypes: Invalid value: ["Ingress","Egress","Ingress"]: may not specify more than two policyTypes (Invalid)
    "#]],
    );
}
