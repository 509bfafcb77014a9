//! Every kubectl on the machine, doing what people do with it.

use std::path::PathBuf;
use std::process::Command;

use crate::cluster::Cluster;
use crate::programs::kubectls;

pub(crate) struct Kubectl<'a> {
    pub(crate) program: PathBuf,
    pub(crate) cluster: &'a Cluster,
}

impl Kubectl<'_> {
    fn output(&self, arguments: &str, input: &str) -> (bool, String) {
        use std::io::Write as _;
        let mut child = Command::new(&self.program)
            .args(arguments.split_whitespace())
            .env("KUBECONFIG", self.cluster.kubeconfig())
            .env("KUBECACHEDIR", self.cluster.dir.path().join("cache"))
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::piped())
            .spawn()
            .expect("kubectl");
        child.stdin.take().expect("stdin").write_all(input.as_bytes()).expect("write");
        let output = child.wait_with_output().expect("kubectl ends");
        let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        (output.status.success(), text)
    }

    pub(crate) fn ok_with(&self, arguments: &str, input: &str) -> String {
        let (success, text) = self.output(arguments, input);
        assert!(success, "{} {arguments}: {text}", self.program.display());
        text
    }

    pub(crate) fn ok(&self, arguments: &str) -> String {
        self.ok_with(arguments, "")
    }

    pub(crate) fn fails(&self, arguments: &str, input: &str) -> String {
        let (success, text) = self.output(arguments, input);
        assert!(!success, "{} {arguments} should fail: {text}", self.program.display());
        text
    }
}

const MANIFEST: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: NS}
data: {a: '1'}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: NS}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: 'web:1', ports: [{containerPort: 80}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: NS}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80}]}
";

/// One test for all versions: starting an apiserver for each would only cost time.
#[test]
fn every_kubectl_applies_reads_changes_and_deletes() {
    let cluster = Cluster::start();
    for (index, program) in kubectls().into_iter().enumerate() {
        let kubectl = Kubectl { program, cluster: &cluster };
        walk_through(&kubectl, &format!("ns{index}"));
    }
}

fn walk_through(kubectl: &Kubectl<'_>, ns: &str) {
    let manifest = MANIFEST.replace("NS", ns);
    kubectl.ok(&format!("create namespace {ns}"));
    let applied = kubectl.ok_with("apply -f -", &manifest);
    assert!(applied.contains("deployment.apps/web created"), "{applied}");
    let again = kubectl.ok_with("apply -f -", &manifest);
    assert_eq!(again.matches("unchanged").count(), 3, "{again}");
    assert!(kubectl.fails("diff -f -", &manifest.replace("web:1", "web:2")).contains("image: web:2"));
    let changed = kubectl.ok_with("apply -f -", &manifest.replace("web:1", "web:2"));
    assert!(changed.contains("deployment.apps/web configured"), "{changed}");

    let table = kubectl.ok(&format!("-n {ns} get deploy,svc,cm -o wide"));
    for word in ["READY", "web:2", "NodePort", "settings"] {
        assert!(table.contains(word), "{word} in {table}");
    }
    assert_eq!(
        kubectl.ok(&format!("-n {ns} get deploy web -o jsonpath={{.spec.template.spec.containers[0].image}}")),
        "web:2"
    );
    assert!(kubectl.ok(&format!("-n {ns} get all --show-labels -l app=none")).contains("No resources"));
    assert!(
        kubectl
            .ok(&format!("-n {ns} get cm --field-selector metadata.name=settings -o name"))
            .contains("configmap/settings")
    );

    assert!(kubectl.ok("explain pod.spec.nodeName").contains("NodeName"));
    kubectl.ok(&format!("-n {ns} scale deploy web --replicas=5"));
    assert_eq!(kubectl.ok(&format!("-n {ns} get deploy web -o jsonpath={{.spec.replicas}}")), "5");
    // The newer ones send it in protobuf.
    kubectl.ok(&format!("-n {ns} autoscale deploy web --min=2 --max=7"));
    assert_eq!(
        kubectl.ok(&format!("-n {ns} get hpa web -o jsonpath={{.spec.minReplicas}}{{.spec.maxReplicas}}")),
        "27"
    );
    kubectl.ok(&format!("-n {ns} label deploy web tier=front"));
    kubectl.ok(&format!("-n {ns} annotate cm settings note=x"));
    kubectl.ok(&format!("-n {ns} patch cm settings --type=merge -p {{\"data\":{{\"b\":\"2\"}}}}"));
    kubectl.ok(&format!(
        "-n {ns} patch cm settings --type=json -p [{{\"op\":\"replace\",\"path\":\"/data/a\",\"value\":\"9\"}}]"
    ));
    kubectl.ok(&format!("-n {ns} patch deploy web -p {{\"spec\":{{\"template\":{{\"spec\":{{\"containers\":[{{\"name\":\"c\",\"image\":\"web:3\"}}]}}}}}}}}"));
    assert_eq!(kubectl.ok(&format!("-n {ns} get cm settings -o jsonpath={{.data.a}}{{.data.b}}")), "92");
    assert_eq!(
        kubectl.ok(&format!("-n {ns} get deploy web -o jsonpath={{.spec.template.spec.containers[*].image}}")),
        "web:3"
    );

    // Debian's kubectl checks by itself, and waits for conditions only.
    if !kubectl.ok("version --client").contains("1.20.") {
        let typo = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndta: {}\n";
        let strict = kubectl.fails(&format!("-n {ns} create --validate=strict -f -"), typo);
        assert!(strict.contains("unknown field \"dta\""), "{strict}");
        kubectl.ok(&format!("-n {ns} wait --for=jsonpath={{.spec.replicas}}=5 deploy/web --timeout=10s"));
        // The newer ones ask both in protobuf; 1.27 knows a review that 1.36 doesn't serve any more.
        assert!(
            kubectl.ok("version --client").contains("v1.27.") || kubectl.ok("auth whoami").contains("system:masters")
        );
        kubectl.ok(&format!("-n {ns} create serviceaccount robot"));
        assert_eq!(kubectl.ok(&format!("-n {ns} create token robot")).matches('.').count(), 2);
    }
    let taken = kubectl.fails(&format!("-n {ns} create cm settings"), "");
    assert!(taken.contains("configmaps \"settings\" already exists"), "{taken}");
    assert!(kubectl.fails(&format!("-n {ns} get cm nothing"), "").contains("configmaps \"nothing\" not found"));
    let dry = kubectl.ok(&format!("-n {ns} create cm dry --dry-run=server -o name"));
    assert!(dry.contains("configmap/dry"));
    assert!(kubectl.fails(&format!("-n {ns} get cm dry"), "").contains("not found"));

    assert!(kubectl.ok("explain deployment.spec.strategy").contains("rollingUpdate"));
    assert!(kubectl.ok("api-resources").contains("deployments"));
    assert!(kubectl.ok("version").contains("v1.36.0"));
    assert!(kubectl.ok(&format!("-n {ns} describe svc web")).contains("NodePort"));

    let uid = || kubectl.ok(&format!("-n {ns} get cm settings -o jsonpath={{.metadata.uid}}"));
    let before = uid();
    kubectl.ok_with("replace --force -f -", &manifest);
    assert_ne!(uid(), before);
    let may = kubectl.ok("auth can-i --list --as=nobody");
    assert!(may.contains("selfsubjectrulesreviews") && !may.contains("*.*"), "{may}");
    kubectl.ok_with("delete -f - --wait=true --timeout=20s", &manifest);
    assert!(kubectl.ok(&format!("-n {ns} get deploy,svc")).contains("No resources"));
}

#[test]
fn events_are_sorted_by_a_time_that_none_of_them_has() {
    let cluster = Cluster::start();
    let kubectl = Kubectl { program: kubectls().pop().expect("a kubectl"), cluster: &cluster };
    let event = r#"{"apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": "seen"}, "type": "Normal",
        "eventTime": "2026-01-01T00:00:00.000000Z", "reportingController": "a.io/b", "reportingInstance": "c",
        "action": "Look", "reason": "Seen", "regarding": {"kind": "Node", "name": "n"}}"#;
    // One alone isn't sorted.
    for event in [event, &event.replace("seen", "other")] {
        kubectl.ok_with("create -f -", event);
    }
    for sorted in ["events --sort-by=.lastTimestamp", "events.events.k8s.io --sort-by=.deprecatedLastTimestamp"] {
        let shown = kubectl.ok(&format!("get {sorted}"));
        assert!(shown.contains("Seen"), "{sorted}: {shown}");
    }
    // The nulls are no change of what can't change, nor any at all.
    let version = || kubectl.ok("get events seen -o jsonpath={.metadata.resourceVersion}");
    let before = version();
    for resource in ["events", "events.events.k8s.io"] {
        kubectl.ok(&format!("patch {resource} seen --type=merge -p {{}}"));
    }
    assert_eq!(version(), before);
}
