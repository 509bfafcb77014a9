//! Pods, field by field.

use super::*;

fn pod(more: Value) -> Value {
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    merged(json!({"spec": spec}), &json!({ "spec": more }))
}

fn container(more: Value) -> Value {
    pod(json!({"containers": [merged(json!({"name": "c", "image": "i"}), &more)]}))
}

#[test]
fn containers_have_names_and_images() {
    check(
        "Pod",
        json!({"spec": {}}),
        expect![[r#"
        spec.containers: Required value (Required)
    "#]],
    );
    let containers = json!([{"name": "a"}, {"name": "a", "image": " i"}, {"name": "A_", "image": "i"}, {"image": "i"}]);
    check(
        "Pod",
        pod(json!({"containers": containers, "initContainers": [{"name": "a", "image": "i"}]})),
        expect![[r#"
        spec.containers[1].name: Duplicate value: "a" (Duplicate)
        spec.initContainers[0].name: Duplicate value: "a" (Duplicate)
        spec.containers[1].image: Invalid value: " i": must not have leading or trailing whitespace (Invalid)
        spec.containers[0].image: Required value (Required)
        spec.containers[2].name: Invalid value: "A_": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?') (Invalid)
        spec.containers[3].name: Required value (Required)
    "#]],
    );
    let words = json!({"imagePullPolicy": "Often", "terminationMessagePolicy": "None"});
    check(
        "Pod",
        container(words),
        expect![[r#"
        spec.containers[0].terminationMessagePolicy: Unsupported value: "None": supported values: "File", "FallbackToLogsOnError" (NotSupported)
        spec.containers[0].imagePullPolicy: Unsupported value: "Often": supported values: "Always", "IfNotPresent", "Never" (NotSupported)
    "#]],
    );
}

#[test]
fn ports_are_ports() {
    let ports = json!([{"containerPort": 0}, {"containerPort": 70000, "name": "UPPER"}, {"containerPort": 1, "name": "a"},
        {"containerPort": 2, "name": "a", "protocol": "ICMP", "hostPort": 5}, {"containerPort": 3, "hostPort": 5, "protocol": "ICMP"}]);
    check(
        "Pod",
        container(json!({"ports": ports})),
        expect![[r#"
        spec.containers[0].ports[4].hostPort: Duplicate value: "ICMP//5" (Duplicate)
        spec.containers[0].ports[1].name: Invalid value: "UPPER": must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-) (Invalid)
        spec.containers[0].ports[1].name: Invalid value: "UPPER": must contain at least one letter (a-z) (Invalid)
        spec.containers[0].ports[3].name: Duplicate value: "a" (Duplicate)
        spec.containers[0].ports[0].containerPort: Required value (Required)
        spec.containers[0].ports[1].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive (Invalid)
        spec.containers[0].ports[3].protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", "UDP" (NotSupported)
        spec.containers[0].ports[4].protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", "UDP" (NotSupported)
    "#]],
    );
    let ports = json!([{"containerPort": 80, "hostPort": 81}]);
    let one = json!([{"name": "c", "image": "i", "ports": ports}]);
    check(
        "Pod",
        pod(json!({"hostNetwork": true, "containers": one})),
        expect![[r#"
        spec.containers[0].ports[0].hostPort: Invalid value: 81: must match `containerPort` when `hostNetwork` is true (Invalid)
    "#]],
    );
}

#[test]
fn variables_come_from_one_place() {
    let from = |from: Value| json!({"name": "A", "valueFrom": from});
    let env = json!([{"name": ""}, {"name": "a=b"}, from(json!({})),
        merged(from(json!({"fieldRef": {"fieldPath": "metadata.name"}})), &json!({"value": "x"})),
        from(json!({"fieldRef": {"fieldPath": "spec.nodeName"}, "secretKeyRef": {"name": "s", "key": "k"}})),
        from(json!({"fieldRef": {"fieldPath": "status.phase"}})), from(json!({"fieldRef": {"fieldPath": "spec.x"}})),
        from(json!({"fieldRef": {"fieldPath": "metadata.labels['a b']"}})), from(json!({"configMapKeyRef": {}})),
        from(json!({"resourceFieldRef": {"resource": "limits.pods"}})),
        from(json!({"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1k"}}))]);
    check(
        "Pod",
        container(json!({"env": env})),
        expect![[r#"
        spec.containers[0].env[0].name: Required value (Required)
        spec.containers[0].env[1].name: Invalid value: "a=b": a valid environment variable name must consist only of printable ASCII characters other than '=' (Invalid)
        spec.containers[0].env[2].valueFrom: Invalid value: "": must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef` (Invalid)
        spec.containers[0].env[3].valueFrom: Invalid value: "": may not be specified when `value` is not empty (Invalid)
        spec.containers[0].env[4].valueFrom: Invalid value: "": may not have more than one field specified at a time (Invalid)
        spec.containers[0].env[5].valueFrom.fieldRef.fieldPath: Unsupported value: "status.phase": supported values: "metadata.name", "metadata.namespace", "metadata.uid", "spec.nodeName", "spec.serviceAccountName", "status.hostIP", "status.hostIPs", "status.podIP", "status.podIPs" (NotSupported)
        spec.containers[0].env[6].valueFrom.fieldRef.fieldPath: Invalid value: "spec.x": error converting fieldPath: field label not supported: spec.x (Invalid)
        spec.containers[0].env[7].valueFrom.fieldRef: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
        spec.containers[0].env[8].valueFrom.configMapKeyRef.name: Invalid value: "": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
        spec.containers[0].env[8].valueFrom.configMapKeyRef.key: Required value (Required)
        spec.containers[0].env[9].valueFrom.resourceFieldRef.resource: Unsupported value: "limits.pods": supported values: "limits.cpu", "limits.ephemeral-storage", "limits.memory", "requests.cpu", "requests.ephemeral-storage", "requests.memory" (NotSupported)
        spec.containers[0].env[10].valueFrom.resourceFieldRef.divisor: Invalid value: "limits.cpu": only divisor's values 1m and 1 are supported with the cpu resource (Invalid)
    "#]],
    );
    let all = json!([{"prefix": "="}, {"configMapRef": {"name": "a"}, "secretRef": {}}]);
    check(
        "Pod",
        container(json!({"envFrom": all})),
        expect![[r#"
        spec.containers[0].envFrom: Invalid value: "": must specify one of: `configMapRef` or `secretRef` (Invalid)
        spec.containers[0].envFrom: Invalid value: "": may not have more than one field specified at a time (Invalid)
        spec.containers[0].envFrom[0].prefix: Invalid value: "=": a valid environment variable name must consist only of printable ASCII characters other than '=' (Invalid)
        spec.containers[0].envFrom[1].secretRef.name: Required value (Required)
    "#]],
    );
}

#[test]
fn volumes_have_one_source_and_a_name() {
    let volumes = json!([{"name": "a", "emptyDir": {"sizeLimit": "-1"}, "hostPath": {"path": "/a/../b", "type": "Disk"}},
        {"name": "a", "emptyDir": {}}, {"name": "B", "secret": {"defaultMode": 1000}},
        {"name": "c", "configMap": {"items": [{"key": "", "path": "../x"}, {"key": "k", "path": "..x"}]}},
        {"name": "d", "nfs": {"path": "x"}}, {"name": "e", "persistentVolumeClaim": {}}, {"name": "f", "csi": {}},
        {"name": "g", "downwardAPI": {"items": [{"path": "/a"}, {"path": "b", "fieldRef": {"fieldPath": "status.podIP"}},
            {"path": "c", "resourceFieldRef": {"resource": "limits.cpu"}}]}},
        {"name": "h", "hostPath": {"path": "/a/../b", "type": "Disk"}}, {"name": "a", "emptyDir": {}}]);
    check(
        "Pod",
        pod(json!({ "volumes": volumes })),
        expect![[r#"
            spec.volumes[9].name: Duplicate value: "a" (Duplicate)
            spec.volumes[0].hostPath: Forbidden: may not specify more than 1 volume type (Forbidden)
            spec.volumes[0].emptyDir.sizeLimit: Forbidden: SizeLimit field must be a valid resource quantity (Forbidden)
            spec.volumes[2].name: Invalid value: "B": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?') (Invalid)
            spec.volumes[2].secret.secretName: Required value (Required)
            spec.volumes[2].secret.defaultMode: Invalid value: 1000: must be a number between 0 and 0777 (octal), both inclusive (Invalid)
            spec.volumes[3].configMap.name: Required value (Required)
            spec.volumes[3].configMap.items[0].key: Required value (Required)
            spec.volumes[3].configMap.items[0].path: Invalid value: "../x": must not contain '..' (Invalid)
            spec.volumes[3].configMap.items[1].path: Invalid value: "..x": must not start with '..' (Invalid)
            spec.volumes[4].nfs.server: Required value (Required)
            spec.volumes[4].nfs.path: Invalid value: "x": must be an absolute path (Invalid)
            spec.volumes[5].persistentVolumeClaim.claimName: Required value (Required)
            spec.volumes[6].csi.driver: Required value (Required)
            spec.volumes[6].csi.driver: Invalid value: "": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.volumes[7].downwardAPI.path: Invalid value: "/a": must be a relative path (Invalid)
            spec.volumes[7].downwardAPI: Required value: one of fieldRef and resourceFieldRef is required (Required)
            spec.volumes[7].downwardAPI.fieldRef.fieldPath: Unsupported value: "status.podIP": supported values: "metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid" (NotSupported)
            spec.volumes[7].downwardAPI.resourceFieldRef.containerName: Required value (Required)
            spec.volumes[8].hostPath.path: Invalid value: "/a/../b": must not contain '..' (Invalid)
            spec.volumes[8].hostPath.type: Unsupported value: "Disk": supported values: "", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket" (NotSupported)
        "#]],
    );
    let token = json!({"serviceAccountToken": {"path": "t", "expirationSeconds": 1}});
    let files = json!({"secret": {"name": "s", "items": [{"key": "k", "path": "f"}, {"key": "l", "path": "f"}]}, "configMap": {}});
    let volumes = json!([{"name": "a", "projected": {"sources": [token, files]}}]);
    check(
        "Pod",
        pod(json!({ "volumes": volumes })),
        expect![[r#"
            spec.volumes[0].projected.sources[0].serviceAccountToken: Forbidden: must not be specified when serviceAccountName is not set (Forbidden)
            spec.volumes[0].projected.sources[0].serviceAccountToken.expirationSeconds: Invalid value: 1: may not specify a duration less than 10 minutes (Invalid)
            spec.volumes[0].projected.sources[1]: Forbidden: may not specify more than 1 volume type per source (Forbidden)
            spec.volumes[0].projected: Invalid value: "s": conflicting duplicate paths (Invalid)
            spec.volumes[0].projected.sources[1].configMap.name: Required value (Required)
        "#]],
    );
}

#[test]
fn mounts_are_of_volumes_that_there_are() {
    let volumes = json!([{"name": "v", "emptyDir": {}}]);
    let mounts = json!([{"name": "v", "mountPath": "/a"}, {"name": "x", "mountPath": "/a"}, {"name": "v", "subPath": "../b"},
        {"name": "v", "mountPath": "/c", "mountPropagation": "Bidirectional", "recursiveReadOnly": "Enabled"},
        {"name": "v", "mountPath": "/d", "mountPropagation": "Up", "subPath": "a", "subPathExpr": "/b"}]);
    let devices = json!([{"name": "v", "devicePath": "/dev/../x"}, {"name": "y", "devicePath": ""}]);
    let one = json!([{"name": "c", "image": "i", "volumeMounts": mounts, "volumeDevices": devices}]);
    check(
        "Pod",
        pod(json!({"volumes": volumes, "containers": one})),
        expect![[r#"
            spec.containers[0].volumeMounts[0].name: Invalid value: "v": must not already exist in volumeDevices (Invalid)
            spec.containers[0].volumeMounts[1].name: Not found: "x" (NotFound)
            spec.containers[0].volumeMounts[1].mountPath: Invalid value: "/a": must be unique (Invalid)
            spec.containers[0].volumeMounts[2].mountPath: Required value (Required)
            spec.containers[0].volumeMounts[2].name: Invalid value: "v": must not already exist in volumeDevices (Invalid)
            spec.containers[0].volumeMounts[2].mountPath: Invalid value: "": must not already exist as a path in volumeDevices (Invalid)
            spec.containers[0].volumeMounts.subPath: Invalid value: "../b": must not contain '..' (Invalid)
            spec.containers[0].volumeMounts[3].name: Invalid value: "v": must not already exist in volumeDevices (Invalid)
            spec.containers[0].volumeMounts.mountPropagation: Forbidden: Bidirectional mount propagation is available only to privileged containers (Forbidden)
            spec.containers[0].volumeMounts.recursiveReadOnly: Forbidden: may only be specified when readOnly is true (Forbidden)
            spec.containers[0].volumeMounts.recursiveReadOnly: Forbidden: may only be specified when mountPropagation is None or not specified (Forbidden)
            spec.containers[0].volumeMounts[4].name: Invalid value: "v": must not already exist in volumeDevices (Invalid)
            spec.containers[0].volumeMounts.subPathExpr: Invalid value: "/b": must be a relative path (Invalid)
            spec.containers[0].volumeMounts[4].subPathExpr: Invalid value: "/b": subPathExpr and subPath are mutually exclusive (Invalid)
            spec.containers[0].volumeMounts.mountPropagation: Unsupported value: "Up": supported values: "Bidirectional", "HostToContainer", "None" (NotSupported)
            spec.containers[0].volumeDevices[0].name: Invalid value: "v": can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode (Invalid)
            spec.containers[0].volumeDevices[0].devicePath: Invalid value: "/dev/../x": can not contain backsteps ('..') (Invalid)
            spec.containers[0].volumeDevices[0].name: Invalid value: "v": must not already exist in volumeMounts (Invalid)
            spec.containers[0].volumeDevices[1].name: Not found: "y" (NotFound)
            spec.containers[0].volumeDevices[1].devicePath: Required value (Required)
            spec.containers[0].volumeDevices[1].devicePath: Invalid value: "": must not already exist as a path in volumeMounts (Invalid)
        "#]],
    );
}

#[test]
fn probes_and_hooks_do_one_thing() {
    let probe = json!({"successThreshold": 2, "periodSeconds": -1, "terminationGracePeriodSeconds": 0});
    check(
        "Pod",
        container(json!({"livenessProbe": probe, "readinessProbe": probe})),
        expect![[r#"
        spec.containers[0].livenessProbe.terminationGracePeriodSeconds: Invalid value: 0: must be greater than 0 (Invalid)
        spec.containers[0].livenessProbe.successThreshold: Invalid value: 2: must be 1 (Invalid)
        spec.containers[0].readinessProbe.terminationGracePeriodSeconds: Invalid value: 0: must be greater than 0 (Invalid)
        spec.containers[0].readinessProbe.terminationGracePeriodSeconds: Invalid value: 0: must not be set for readinessProbes (Invalid)
        spec.containers[0].livenessProbe: Required value: must specify a handler type (Required)
        spec.containers[0].livenessProbe.periodSeconds: Invalid value: -1: must be greater than or equal to 0 (Invalid)
        spec.containers[0].readinessProbe: Required value: must specify a handler type (Required)
        spec.containers[0].readinessProbe.periodSeconds: Invalid value: -1: must be greater than or equal to 0 (Invalid)
    "#]],
    );
    let http = json!({"path": "/", "port": 0, "scheme": "FTP", "httpHeaders": [{"name": "a b", "value": ""}]});
    let probe = json!({"httpGet": http, "tcpSocket": {"port": "x"}, "exec": {}});
    let lifecycle = json!({"postStart": {}, "preStop": {"sleep": {"seconds": 31}}});
    check(
        "Pod",
        container(json!({"startupProbe": probe, "livenessProbe": {"httpGet": http}, "lifecycle": lifecycle})),
        expect![[r#"
            spec.containers[0].lifecycle.preStop.sleep: Invalid value: 31: must be non-negative and less than terminationGracePeriodSeconds (30) (Invalid)
            spec.containers[0].lifecycle.postStart: Required value: must specify a handler type (Required)
            spec.containers[0].livenessProbe.httpGet.port: Invalid value: 0: must be between 1 and 65535, inclusive (Invalid)
            spec.containers[0].livenessProbe.httpGet.scheme: Unsupported value: "FTP": supported values: "HTTP", "HTTPS" (NotSupported)
            spec.containers[0].livenessProbe.httpGet.httpHeaders: Invalid value: "a b": a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+') (Invalid)
            spec.containers[0].startupProbe.httpGet: Forbidden: may not specify more than 1 handler type (Forbidden)
            spec.containers[0].startupProbe.tcpSocket: Forbidden: may not specify more than 1 handler type (Forbidden)
            spec.containers[0].startupProbe.exec.command: Required value (Required)
        "#]],
    );
    let early =
        json!([{"name": "a", "image": "i", "livenessProbe": {"exec": {"command": ["x"]}}, "restartPolicy": "Often"}]);
    check(
        "Pod",
        pod(json!({ "initContainers": early })),
        expect![[r#"
        spec.initContainers[0].restartPolicy: Unsupported value: "Often": supported values: "Always", "Never", "OnFailure" (NotSupported)
        spec.initContainers[0].livenessProbe: Forbidden: may not be set for init containers without restartPolicy=Always (Forbidden)
    "#]],
    );
}

#[test]
fn resources_are_known_and_enough() {
    let resources = json!({"limits": {"cpu": "1", "bananas": "1", "memory": "-1", "example.com/gpu": "1500m"},
        "requests": {"cpu": "2", "example.com/gpu": "1", "example.com/tpu": "1", "pods": "1"},
        "claims": [{"name": "x"}]});
    check(
        "Pod",
        container(json!({ "resources": resources })),
        expect![[r#"
        spec.containers[0].resources.claims[0]: Not found: "x": must be one of the names in pod.spec.resourceClaims which is empty (NotFound)
        spec.containers[0].resources.limits[bananas]: Invalid value: "bananas": must be a standard resource type or fully qualified (Invalid)
        spec.containers[0].resources.limits[bananas]: Invalid value: "bananas": must be a standard resource for containers (Invalid)
        spec.containers[0].resources.limits[example.com/gpu]: Invalid value: "1500m": must be an integer (Invalid)
        spec.containers[0].resources.limits[memory]: Invalid value: "-1": must be greater than or equal to 0 (Invalid)
        spec.containers[0].resources.requests[bananas]: Invalid value: "bananas": must be a standard resource type or fully qualified (Invalid)
        spec.containers[0].resources.requests[bananas]: Invalid value: "bananas": must be a standard resource for containers (Invalid)
        spec.containers[0].resources.requests[memory]: Invalid value: "-1": must be greater than or equal to 0 (Invalid)
        spec.containers[0].resources.requests[pods]: Invalid value: "pods": must be a standard resource for containers (Invalid)
        spec.containers[0].resources.requests: Invalid value: "2": must be less than or equal to cpu limit of 1 (Invalid)
        spec.containers[0].resources.requests: Invalid value: "1": must be equal to example.com/gpu limit of 1500m (Invalid)
        spec.containers[0].resources.limits: Required value: Limit must be set for non overcommitable resources (Required)
    "#]],
    );
    check(
        "Pod",
        container(json!({"resources": {"limits": {"hugepages-2Mi": "2Mi"}}})),
        expect![[r#"
        spec.containers[0].resources: Forbidden: HugePages require cpu or memory (Forbidden)
    "#]],
    );
    let whole = json!({"resources": {"requests": {"cpu": "1"}},
        "containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}}}]});
    check(
        "Pod",
        pod(whole),
        expect![[r#"
        spec.resources.requests[cpu]: Invalid value: "1": must be greater than or equal to aggregate container requests of 2 (Invalid)
    "#]],
    );
    let claims = json!([{"name": "a"}, {"name": "b", "resourceClaimName": "x", "resourceClaimTemplateName": "y"}]);
    check(
        "Pod",
        pod(json!({ "resourceClaims": claims })),
        expect![[r#"
        spec.resourceClaims[0]: Invalid value: {"name":"a"}: must specify one of: `resourceClaimName`, `resourceClaimTemplateName` (Invalid)
        spec.resourceClaims[1]: Invalid value: {"name":"b","resourceClaimName":"x","resourceClaimTemplateName":"y"}: at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified (Invalid)
    "#]],
    );
}

#[test]
fn security_is_consistent() {
    let context = json!({"runAsUser": -1, "allowPrivilegeEscalation": false, "privileged": true, "procMount": "Unmasked",
        "seccompProfile": {"type": "Localhost"}, "appArmorProfile": {"type": "Own"}});
    check(
        "Pod",
        container(json!({ "securityContext": context })),
        expect![[r#"
            spec.containers[0].securityContext.procMount: Invalid value: "Unmasked": `hostUsers` must be false to use `Unmasked` (Invalid)
            spec.containers[0].securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive (Invalid)
            spec.containers[0].securityContext: Invalid value: {"allowPrivilegeEscalation":false,"appArmorProfile":{"type":"Own"},"privileged":true,"procMount":"Unmasked","runAsUser":-1,"seccompProfile":{"type":"Localhost"}}: cannot set `allowPrivilegeEscalation` to false and `privileged` to true (Invalid)
            spec.containers[0].securityContext.appArmorProfile.type: Unsupported value: "Own": supported values: "Localhost", "RuntimeDefault", "Unconfined" (NotSupported)
            spec.containers[0].securityContext.seccompProfile.localhostProfile: Required value: must be set when seccomp type is Localhost (Required)
        "#]],
    );
    let context = json!({"fsGroup": -1, "supplementalGroups": [-2], "fsGroupChangePolicy": "Never",
        "sysctls": [{"name": "a b", "value": ""}, {"name": "a", "value": ""}, {"name": "a", "value": ""}],
        "seccompProfile": {"type": "RuntimeDefault", "localhostProfile": "x"}});
    let spec = json!({"securityContext": context, "hostPID": true, "shareProcessNamespace": true, "hostUsers": false});
    check(
        "Pod",
        pod(spec),
        expect![[r#"
            spec.securityContext.shareProcessNamespace: Invalid value: true: ShareProcessNamespace and HostPID cannot both be enabled (Invalid)
            spec.HostPID: Forbidden: when `hostUsers` is false (Forbidden)
            spec.securityContext.fsGroup: Invalid value: -1: must be between 0 and 2147483647, inclusive (Invalid)
            spec.securityContext.supplementalGroups[0]: Invalid value: -2: must be between 0 and 2147483647, inclusive (Invalid)
            spec.securityContext.fsGroupChangePolicy: Unsupported value: "Never": supported values: "Always", "OnRootMismatch" (NotSupported)
            spec.securityContext.sysctls[0].name: Invalid value: "a b": must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$ (Invalid)
            spec.securityContext.sysctls[2].name: Duplicate value: "a" (Duplicate)
            spec.securityContext.seccompProfile.localhostProfile: Invalid value: {"localhostProfile":"x","type":"RuntimeDefault"}: can only be set when seccomp type is Localhost (Invalid)
        "#]],
    );
}

#[test]
fn pods_know_where_they_may_go() {
    let tolerations = json!([{}, {"key": "a", "operator": "Exists", "value": "b"}, {"key": "a", "operator": "Near"},
        {"key": "a", "tolerationSeconds": 1, "effect": "NoSchedule"}, {"key": "a b", "effect": "Go"}]);
    check(
        "Pod",
        pod(json!({"tolerations": tolerations, "nodeSelector": {"a": "b c"}})),
        expect![[r#"
        spec.nodeSelector: Invalid value: "b c": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?') (Invalid)
        spec.tolerations[0].operator: Invalid value: "": operator must be Exists when `key` is empty, which means "match all values and all keys" (Invalid)
        spec.tolerations[1].operator: Invalid value: "b": value must be empty when `operator` is 'Exists' (Invalid)
        spec.tolerations[2].operator: Unsupported value: "Near": supported values: "Equal", "Exists" (NotSupported)
        spec.tolerations[3].effect: Invalid value: "NoSchedule": effect must be 'NoExecute' when `tolerationSeconds` is set (Invalid)
        spec.tolerations[4].key: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
        spec.tolerations[4].effect: Unsupported value: "Go": supported values: "NoSchedule", "PreferNoSchedule", "NoExecute" (NotSupported)
    "#]],
    );
    let expressions = json!([{"key": "a", "operator": "In"}, {"key": "a", "operator": "Exists", "values": ["b"]},
        {"key": "a", "operator": "Gt"}, {"key": "", "operator": "Is"}]);
    let fields = json!([{"key": "metadata.uid", "operator": "Exists"}]);
    let term = json!({"matchExpressions": expressions, "matchFields": fields});
    let nodes = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]},
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 101, "preference": {}}]});
    check(
        "Pod",
        pod(json!({"affinity": {"nodeAffinity": nodes}})),
        expect![[r#"
        spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight: Invalid value: 101: must be in the range 1-100 (Invalid)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn' (Required)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[1].values: Forbidden: may not be specified when `operator` is 'Exists' or 'DoesNotExist' (Forbidden)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[2].values: Required value: must be specified single value when `operator` is 'Lt' or 'Gt' (Required)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[3].operator: Invalid value: "Is": not a valid selector operator (Invalid)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[3].key: Invalid value: "": name part must be non-empty (Invalid)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[3].key: Invalid value: "": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchFields[0].operator: Invalid value: "Exists": not a valid selector operator (Invalid)
        spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchFields[0].key: Invalid value: "metadata.uid": not a valid field selector key (Invalid)
    "#]],
    );
    let term = json!({"labelSelector": {"matchExpressions": [{"key": "a", "operator": "Is"}]}, "namespaces": ["A"]});
    let pods = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
    check(
        "Pod",
        pod(json!({"affinity": {"podAntiAffinity": pods}})),
        expect![[r#"
        spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector.matchExpressions[0].operator: Invalid value: "Is": not a valid selector operator (Invalid)
        spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].namespace: Invalid value: "A": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?') (Invalid)
        spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey: Required value: can not be empty (Required)
        spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey: Invalid value: "": name part must be non-empty (Invalid)
        spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey: Invalid value: "": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
    "#]],
    );
    let spread = json!([{"maxSkew": 0, "topologyKey": "", "whenUnsatisfiable": "Wait"}, {"maxSkew": 1, "topologyKey": "a",
        "whenUnsatisfiable": "ScheduleAnyway", "minDomains": 0, "nodeTaintsPolicy": "x", "matchLabelKeys": ["a"]}]);
    check(
        "Pod",
        pod(json!({ "topologySpreadConstraints": spread })),
        expect![[r#"
        spec.topologySpreadConstraints[0].maxSkew: Invalid value: 0: must be greater than zero (Invalid)
        spec.topologySpreadConstraints[0].topologyKey: Required value: can not be empty (Required)
        spec.topologySpreadConstraints[0].whenUnsatisfiable: Unsupported value: "Wait": supported values: "DoNotSchedule", "ScheduleAnyway" (NotSupported)
        spec.topologySpreadConstraints[1].minDomains: Invalid value: 0: must be greater than zero (Invalid)
        spec.topologySpreadConstraints[1].minDomains: Invalid value: 0: can only use minDomains if whenUnsatisfiable=DoNotSchedule, not ScheduleAnyway (Invalid)
        spec.topologySpreadConstraints[1].nodeTaintsPolicy: Unsupported value: "x": supported values: "Honor", "Ignore" (NotSupported)
        spec.topologySpreadConstraints[1].matchLabelKeys: Forbidden: must not be specified when labelSelector is not set (Forbidden)
    "#]],
    );
}

#[test]
fn settings_are_ones_that_there_are() {
    let spec = json!({"restartPolicy": "Often", "dnsPolicy": "Mine", "hostname": "A", "subdomain": "a.b", "nodeName": "A",
        "serviceAccountName": "A", "priorityClassName": "A", "runtimeClassName": "A", "preemptionPolicy": "Often",
        "activeDeadlineSeconds": 0, "terminationGracePeriodSeconds": -1, "os": {"name": "plan9"},
        "readinessGates": [{"conditionType": "a b"}], "schedulingGates": [{"name": "a b"}],
        "hostAliases": [{"ip": "x", "hostnames": ["A"]}], "ephemeralContainers": [{"name": "e", "image": "i"}]});
    check(
        "Pod",
        pod(spec),
        expect![[r#"
            spec.restartPolicy: Unsupported value: "Often": supported values: "Always", "OnFailure", "Never" (NotSupported)
            spec.dnsPolicy: Unsupported value: "Mine": supported values: "ClusterFirstWithHostNet", "ClusterFirst", "Default", "None" (NotSupported)
            spec.serviceAccountName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.nodeName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive (Invalid)
            spec.hostname: Invalid value: "A": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?') (Invalid)
            spec.subdomain: Invalid value: "a.b": must not contain dots (Invalid)
            spec.priorityClassName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.runtimeClassName: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.preemptionPolicy: Unsupported value: "Often": supported values: "PreemptLowerPriority", "Never" (NotSupported)
            spec.schedulingGates[0]: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
            spec.hostAliases[0].ip: Invalid value: "x": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff) (Invalid)
            spec.hostAliases[0].hostnames[0]: Invalid value: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (Invalid)
            spec.os: Unsupported value: "plan9": supported values: "linux", "windows" (NotSupported)
            spec.readinessGates[0].conditionType: Invalid value: "a b": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') (Invalid)
            spec.ephemeralContainers: Forbidden: cannot be set on create (Forbidden)
            spec.nodeName: Forbidden: cannot be set until all schedulingGates have been cleared (Forbidden)
        "#]],
    );
    check(
        "Pod",
        pod(json!({"dnsPolicy": "None"})),
        expect![[r#"
        spec.dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None (Required)
    "#]],
    );
    let config =
        json!({"nameservers": ["a", "1.1.1.1", "::1", "1.1.1.2"], "searches": ["a b", "_x.y."], "options": [{}]});
    check(
        "Pod",
        pod(json!({ "dnsConfig": config })),
        expect![[r#"
        spec.dnsConfig.nameservers: Invalid value: ["a","1.1.1.1","::1","1.1.1.2"]: must not have more than 3 nameservers (Invalid)
        spec.dnsConfig.nameservers[0]: Invalid value: "a": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff) (Invalid)
        spec.dnsConfig.searches[0]: Invalid value: "a b": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*') (Invalid)
        spec.dnsConfig.options[0]: Required value: must not be empty (Required)
    "#]],
    );
}
