use expect_test::{Expect, expect};

use super::*;

fn read(text: &str) -> Result<Settings, ConfigError> {
    Settings::read(&format!("apiVersion: {VERSION}\nkind: {KIND}\n{text}"))
}

fn profile(text: &str) -> Profile {
    let mut settings = read(text).unwrap();
    assert_eq!(settings.config.profiles.len(), 1);
    settings.config.profiles.remove(0).1
}

#[test]
fn nothing_said_is_the_default() {
    let settings = read("").unwrap();
    assert_eq!((settings.config, settings.kubeconfig), (Config::default(), None));
    assert_eq!(profile("profiles: [{schedulerName: a, plugins: {}, pluginConfig: []}]"), Profile::default());
}

/// As upstream's documentation has it.
#[test]
fn points_decide_over_all_points() {
    let text = "
profiles:
- schedulerName: mine
  plugins:
    multiPoint:
      enabled: [{name: ImageLocality, weight: 5}]
      disabled: [{name: NodeAffinity}]
    score:
      enabled: [{name: NodeAffinity, weight: 7}]
      disabled: [{name: InterPodAffinity}]
    filter: {disabled: [{name: NodePorts}]}
    postFilter: {disabled: [{name: '*'}]}";
    let profile = profile(text);
    let mut expected = Profile { candidates: None, ..Profile::default() };
    expected.weights = Weights { image_locality: 5, node_affinity: 7, pod_affinity: 0, ..Weights::default() };
    expected.filters.set(scheduler_core::filter::Plugin::NodeAffinity, false);
    expected.filters.set(scheduler_core::filter::Plugin::NodePorts, false);
    assert_eq!(profile, expected);
}

#[test]
fn arguments_are_taken_over() {
    let text = "
percentageOfNodesToScore: 30
podInitialBackoffSeconds: 2
clientConnection: {kubeconfig: /etc/scheduler.conf, qps: 50}
leaderElection: {leaderElect: false, leaseDuration: 1m30s}
profiles:
- pluginConfig:
  - name: NodeResourcesFit
    args:
      apiVersion: kubescheduler.config.k8s.io/v1
      kind: NodeResourcesFitArgs
      ignoredResourceGroups: [example.com]
      scoringStrategy:
        type: RequestedToCapacityRatio
        resources: [{name: nvidia.com/gpu, weight: 3}, {name: cpu}]
        requestedToCapacityRatio: {shape: [{utilization: 0, score: 0}, {utilization: 100, score: 10}]}
  - name: PodTopologySpread
    args:
      defaultingType: List
      defaultConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
  - name: DefaultPreemption
    args: {minCandidateNodesPercentage: 20}
  - name: InterPodAffinity
    args: {hardPodAffinityWeight: 9}";
    let settings = read(text).unwrap();
    assert_eq!(settings.config.pauses, Pauses { first_ms: 2000, longest_ms: 10_000 });
    assert_eq!(settings.kubeconfig.as_deref(), Some("/etc/scheduler.conf"));
    assert_eq!(settings.leader_election.milliseconds(), Ok([90_000, 10_000, 2000]));
    let profile = profile(text);
    assert_eq!((profile.share, profile.company.required_weight), (30, 9));
    assert_eq!(profile.candidates.map(|c| (c.share, c.least)), Some((20, 100)));
    assert!(profile.ignored.has("example.com/foo") && !profile.ignored.has("other.com/foo"));
    assert_eq!(profile.spread.map(|constraints| constraints.len()), Some(1));
    let scoring = format!("{:?}", profile.scoring);
    expect![[r#"Scoring { strategy: RequestedToCapacityRatio([(0, 0), (100, 100)]), resources: [(Scalar("nvidia.com/gpu"), 3), (Cpu, 1)] }"#]]
        .assert_eq(&scoring);
}

#[test]
fn extenders_are_taken_as_upstream_takes_them() {
    let text = "extenders:
    - urlPrefix: https://x/scheduler
      filterVerb: filter
      prioritizeVerb: prioritize
      weight: 3
      enableHTTPS: true
      httpTimeout: 100ms
      nodeCacheCapable: true
      ignorable: true
      managedResources: [{name: example.com/gpu, ignoredByScheduler: true}]";
    let config = read(text).unwrap().config;
    let extender = &config.extenders[0];
    assert_eq!((extender.filter.as_deref(), extender.bind.as_deref(), extender.weight), (Some("filter"), None, 3));
    assert_eq!((extender.timeout.as_millis(), extender.tls.insecure), (100, true));
    assert!(config.profiles[0].1.ignored.has("example.com/gpu"), "the scheduler doesn't count what they look after");
}

fn refuses(texts: &[&str], expected: Expect) {
    let shown = texts.iter().map(|text| match read(text) {
        Ok(_) => format!("{text}: taken\n"),
        Err(error) => format!("{error}\n"),
    });
    expected.assert_eq(&shown.collect::<String>());
}

#[test]
fn what_cannot_work_is_named() {
    refuses(
        &[
            "unknown: 1",
            "percentageOfNodesToScore: 101",
            "podMaxBackoffSeconds: 0",
            "podInitialBackoffSeconds: 20",
            "extenders: [{urlPrefix: 'http://x', prioritizeVerb: p}]",
            "extenders: [{urlPrefix: 'http://x', bindVerb: b}, {urlPrefix: 'http://y', bindVerb: b}]",
            "leaderElection: {leaseDuration: soon}",
            "leaderElection: {leaseDuration: 5s}",
            "profiles: [{schedulerName: ''}]",
            "profiles: [{}, {schedulerName: default-scheduler}]",
            "profiles: [{plugins: {score: {enabled: [{name: Mine}]}}}]",
            "profiles: [{plugins: {score: {enabled: [{name: ImageLocality, weight: 400}]}}}]",
            "profiles: [{plugins: {multiPoint: {disabled: [{name: '*'}]}}}]",
            "profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: Best}}}]}]",
            "profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {strategy: 1}}]}]",
            "profiles: [{pluginConfig: [{name: PodTopologySpread, args: {defaultConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: x}]}}]}]",
            "profiles: [{pluginConfig: [{name: ImageLocality, args: {a: 1}}]}]",
        ],
        expect![[r#"
            KubeSchedulerConfiguration: unknown field `unknown`, expected one of `apiVersion`, `kind`, `leaderElection`, `clientConnection`, `percentageOfNodesToScore`, `podInitialBackoffSeconds`, `podMaxBackoffSeconds`, `profiles`, `extenders`, `parallelism`, `enableProfiling`, `enableContentionProfiling`, `delayCacheUntilActive` at line 3 column 1
            percentageOfNodesToScore: 101 is not in 0..=100
            podMaxBackoffSeconds: must be greater than 0
            podMaxBackoffSeconds: must not be less than podInitialBackoffSeconds
            extenders[0].weight: must be greater than 0 for scores to count
            extenders: only one may bind pods
            leaderElection.leaseDuration: "soon" is no duration such as 15s
            leaderElection.leaseDuration: must be greater than renewDeadline
            profiles[0].schedulerName: is empty
            profiles[1].schedulerName: default-scheduler has a profile already
            profiles[0].plugins.score.enabled[0]: "Mine" is no plugin of this scheduler
            profiles[0].plugins.score: NodeResourcesFit, NodeResourcesBalancedAllocation, ImageLocality and plugins of other authors weigh 402 together, and may 300
            profiles[0].plugins.queueSort: no pod gets a node without PrioritySort
            profiles[0].pluginConfig[0].args.scoringStrategy.type: "Best" is no strategy
            profiles[0].pluginConfig[0].args: unknown field `strategy`, expected one of `ignoredResources`, `ignoredResourceGroups`, `scoringStrategy`
            profiles[0].pluginConfig[0].args.defaultingType: must be List for defaultConstraints to count
            profiles[0].pluginConfig[0].args: ImageLocality takes none
        "#]],
    );
    let error = Settings::read("apiVersion: v1\nkind: Pod").unwrap_err();
    assert_eq!(error.to_string(), "apiVersion: \"v1\" is not kubescheduler.config.k8s.io/v1");
}
