//! The same answers as kube-apiserver's, thousands of times: to [`variations`], [`grafts`] and [`histories`] of every kind, to all [`methods`], to
//! [`expressions`] and their [`costs`], of its [`roles`] and its [`openapi`] documents, and in [`talk`]s, some of them [`drawn`] by lot
//! and some under other [`settings`].
//!
//! All that kube-apiserver 1.34 said, with the features that are on in 1.36, is in `tests/upstream/answers`. What a program
//! acts on must be the same: codes, reasons, the fields that are blamed, objects, warnings. Where it isn't,
//! `tests/upstream/differences.txt` says why. Messages that are worded otherwise are counted.
//!
//! `KEELSON_RECORD=FOLDER`, a folder with `kube-apiserver` and `etcd`, records the answers anew. For the talk `informers` that store
//! must tell its progress when it is asked: etcd from 3.4.31 or 3.5.13 on, or `keelson` by a link of that name, as when it was recorded.

mod answer;
mod costs;
mod dice;
mod drawn;
mod expressions;
mod gnostic;
mod grafts;
mod histories;
mod methods;
mod moved;
mod openapi;
mod roles;
mod server;
mod settings;
mod talk;
pub(crate) mod variations;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use apiserver_server::{Config, Plugin};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

use self::answer::{Facts, WORDS};
use self::server::{Kubernetes, Server};
use crate::cluster::Cluster;

/// By the names of their cases.
type Answers = BTreeMap<String, Facts>;

/// Plugins that would add to the corpus' objects what differs each time, or needs controllers.
const OFF_FOR_SUBJECTS: &[&str] = &["ServiceAccount", "TaintNodesByCondition"];

fn folder() -> PathBuf {
    PathBuf::from("tests/upstream")
}

#[test]
fn objects_are_completed_and_refused_alike() {
    compare("variations", OFF_FOR_SUBJECTS, 223, variations::answers);
}

#[test]
fn objects_with_parts_of_others_are_completed_and_refused_alike() {
    compare("grafts", OFF_FOR_SUBJECTS, 0, grafts::answers);
}

#[test]
fn objects_that_many_write_in_many_ways_become_the_same() {
    let (theirs, mut ours) = both("histories", OFF_FOR_SUBJECTS, as_it_is, histories::answers);
    // 1.36 has more versions.
    ours.retain(|case, _| theirs.contains_key(case));
    hold("histories", &theirs, &ours, 0);
}

#[test]
fn roles_that_are_drawn_allow_the_same() {
    converse_by_lot("drawn-rights", drawn::rights());
}

#[test]
fn pods_that_are_drawn_meet_the_same_standards() {
    converse_by_lot("drawn-standards", drawn::standards());
}

#[test]
fn deletions_that_are_drawn_leave_the_same() {
    converse_by_lot("drawn-deletions", drawn::deletions());
}

#[test]
fn selectors_that_are_drawn_select_the_same() {
    let script = drawn::selectors();
    compare("drawn-selectors", &[], 0, async |server| talk::answers(server, &script).await);
}

#[test]
fn words_of_yaml_that_are_drawn_mean_the_same() {
    converse_by_lot("drawn-words", drawn::words());
}

#[test]
fn schemas_that_are_drawn_keep_the_same() {
    converse_by_lot("drawn-schemas", drawn::schemas());
}

#[test]
fn bodies_are_read_alike() {
    converse("documents", 20);
}

#[test]
fn each_method_on_each_path_is_answered_alike() {
    compare("methods", OFF_FOR_SUBJECTS, 10, methods::answers);
}

#[test]
fn expressions_mean_the_same() {
    compare("expressions", &[], 0, expressions::answers);
}

#[test]
fn rules_are_estimated_to_cost_the_same() {
    compare_costs("costs", costs::answers);
}

#[test]
fn rules_cost_the_same_when_they_run() {
    compare_costs("running-costs", costs::counted);
}

#[test]
fn a_new_cluster_has_the_same_roles() {
    compare("roles", &[], 0, roles::answers);
}

#[test]
fn the_api_describes_itself_alike() {
    let (theirs, mut ours) = both("openapi", &[], as_it_is, openapi::answers);
    // 1.36 has more kinds and fields.
    ours.retain(|case, _| theirs.contains_key(case));
    hold("openapi", &theirs, &ours, 0);
}

#[test]
fn requests_are_read_alike() {
    converse("protocol", 26);
}

#[test]
fn informers_begin_and_pages_follow_alike() {
    let script = script("informers");
    compare("informers", &[], 0, async |server| {
        server.expect_initial_events().await;
        talk::answers(server, &script).await
    });
}

#[test]
fn odd_requests_are_read_alike() {
    converse("corners", 9);
}

#[test]
fn keys_are_held_against_certificates_alike() {
    converse("keys", 0);
}

#[test]
fn deletions_are_judged_and_answered_alike() {
    converse("deletions", 2);
}

#[test]
fn versions_that_will_go_are_warned_of_alike() {
    converse("deprecated", 0);
}

#[test]
fn pods_are_seen_to_go_alike() {
    converse("removals", 0);
}

#[test]
fn kinds_behave_alike() {
    converse("kinds", 6);
}

#[test]
fn objects_are_selected_and_signers_guarded_alike() {
    converse("selectors", 0);
}

#[test]
fn fields_of_features_that_are_off_are_dropped_alike() {
    converse("disabled", 0);
}

#[test]
fn fields_are_owned_alike() {
    converse("apply", 4);
}

#[test]
fn a_scale_without_replicas_means_the_same() {
    converse("scale", 0);
}

#[test]
fn custom_resources_behave_alike() {
    converse("custom", 23);
}

#[test]
fn custom_objects_may_stay_as_invalid() {
    converse("ratchets", 8);
}

#[test]
fn secrets_of_volumes_are_guarded_alike() {
    converse("secrets", 0);
}

#[test]
fn users_may_do_the_same() {
    converse("access", 5);
}

#[test]
fn plugins_admit_alike() {
    converse("admission", 4);
}

#[test]
fn plugins_judge_changes_alike() {
    converse("plugins", 0);
}

#[test]
fn webhooks_and_policies_are_asked_alike() {
    converse("judges", 14);
}

#[test]
fn webhooks_that_have_moved_are_followed_alike() {
    converse("redirections", 2);
}

#[test]
fn a_namespace_that_ends_takes_as_little() {
    converse("endings", 0);
}

#[test]
fn a_node_with_more_rights_is_restricted_alike() {
    converse("nodes", 8);
}

#[test]
fn owners_that_clients_name_count_alike() {
    converse("owners", 0);
}

#[test]
fn what_looks_the_same_or_like_nobodys_is_a_conflict_alike() {
    converse("conflicts", 4);
}

#[test]
fn owners_of_different_versions_meet_alike() {
    converse("versions", 0);
}

#[test]
fn policies_and_webhooks_change_alike() {
    converse("mutations", 3);
}

#[test]
fn judges_see_owners_and_addresses_alike() {
    converse("shown", 0);
}

#[test]
fn rows_show_the_same() {
    converse("rows", 0);
}

#[test]
fn columns_mean_the_same() {
    converse("columns", 0);
}

#[test]
fn a_definition_that_waits_for_its_ca_is_served_alike() {
    converse("placeholders", 1);
}

#[test]
fn the_edges_of_the_protocol_are_alike() {
    converse("edges", 0);
}

#[test]
fn paths_that_lead_nowhere_end_alike() {
    converse("paths", 0);
}

#[test]
fn objects_live_alike() {
    converse("stories", 0);
}

#[test]
fn steps_of_controllers_are_answered_and_seen_alike() {
    converse("sequences", 0);
}

#[test]
fn rare_turns_of_a_life_are_taken_alike() {
    converse("lives", 0);
}

#[test]
fn what_random_objects_met_is_answered_alike() {
    converse("chance", 0);
}

#[test]
fn what_drawn_requests_met_is_answered_alike() {
    converse("lots", 0);
}

#[test]
fn what_is_void_is_kept_alike() {
    converse("voids", 1);
}

#[test]
fn rare_faults_of_pods_and_workloads_are_refused_alike() {
    converse("faults-of-pods", 3);
}

#[test]
fn rare_faults_of_the_clusters_own_kinds_are_refused_alike() {
    converse("faults-of-cluster", 6);
}

#[test]
fn rare_faults_of_extensions_are_refused_alike() {
    converse("faults-of-extensions", 5);
}

#[test]
fn what_is_seldom_said_is_said_alike() {
    let (script, gate) = (script("seldom"), |_: &mut Config, _: &Path| "--feature-gates=PodCertificateRequest=true");
    let (theirs, ours) = both("seldom", &[], gate, async |server| talk::answers(server, &script).await);
    hold("seldom", &theirs, &ours, 3);
}

#[test]
fn what_kubernetes_own_tests_ask_is_answered_alike() {
    converse("borrowed", 3);
}

#[test]
fn requests_are_audited_alike() {
    let tell = |config: &mut Config, dir: &Path| {
        std::fs::copy(folder().join("settings/audit.yaml"), dir.join("policy")).expect("a policy");
        config.audit = crate::settings::audit_log(&|name| dir.join(name));
        "--audit-policy-file=policy --audit-log-path=theirs.log"
    };
    let script = script("audit");
    let (theirs, ours) = both("audit", &[], tell, async |server| talk::answers(server, &script).await);
    hold("audit", &theirs, &ours, 1);
}

#[test]
fn settings_mean_the_same() {
    converse_under_settings("settings");
}

#[test]
fn groups_that_lie_elsewhere_are_fetched_alike() {
    converse_under_settings("distributed");
}

#[test]
fn authorizers_are_asked_in_the_same_order() {
    converse_when_told("authorizers", settings::tell_authorizers, 0);
}

#[test]
fn plugins_that_are_asked_for_admit_alike() {
    converse_when_told("optional", settings::tell_plugins, 4);
}

fn converse_when_told(name: &str, tell: fn(&mut Config, &Path) -> &'static str, reworded_max: usize) {
    let script = script(name);
    let (theirs, ours) = both(name, &["ServiceAccount"], tell, async |server| talk::answers(server, &script).await);
    hold(name, &theirs, &ours, reworded_max);
}

fn converse_under_settings(name: &str) {
    let (theirs, ours) =
        both(name, &["ServiceAccount"], settings::tell, async |server| settings::answers(server, name).await);
    hold(name, &theirs, &ours, 0);
}

fn script(name: &str) -> String {
    std::fs::read_to_string(folder().join(name).with_extension("talk")).expect("a talk")
}

fn converse(name: &str, reworded_max: usize) {
    let script = script(name);
    compare(name, &[], reworded_max, async |server| talk::answers(server, &script).await);
}

/// Without the words: where several things are at fault, kube-apiserver names them in an order of its own.
fn converse_by_lot(name: &str, script: String) {
    compare(name, &[], 0, async |server| {
        let mut answers = talk::answers(server, &script).await;
        answers.values_mut().for_each(|facts| facts.retain(|fact| !fact.starts_with(WORDS)));
        answers
    });
}

fn compare(name: &str, plugins_off: &[&str], reworded_max: usize, ask: impl AsyncFn(&Server) -> Answers) {
    let (theirs, ours) = both(name, plugins_off, as_it_is, ask);
    hold(name, &theirs, &ours, reworded_max);
}

/// Of the rules that have a cost there: which are refused is compared by [`expressions`].
fn compare_costs(name: &str, ask: impl AsyncFn(&Server) -> Answers) {
    let (mut theirs, mut ours) = both(name, &[], as_it_is, ask);
    theirs.retain(|_, facts| !facts.is_empty());
    ours.retain(|case, _| theirs.contains_key(case));
    hold(name, &theirs, &ours, 0);
}

fn as_it_is(_: &mut Config, _: &Path) -> &'static str {
    ""
}

/// The answers that were recorded, and ours. `tell` changes our settings, and returns kube-apiserver's flags for the same.
fn both(
    name: &str,
    plugins_off: &[&str],
    tell: fn(&mut Config, &Path) -> &'static str,
    ask: impl AsyncFn(&Server) -> Answers,
) -> (Answers, Answers) {
    // It came after 1.34.
    let off = plugins_off.iter().chain(&["PodResizeValidator"]).map(|name| name.parse().expect("a plugin")).collect();
    let mut flags = "";
    let cluster = Cluster::told(&[], |config, place| {
        config.plugins = &Plugin::usual() - &off;
        flags = tell(config, &place(""));
    });
    let file = folder().join("answers").join(name).with_extension("json.gz");
    if let Some(programs) = std::env::var_os("KEELSON_RECORD") {
        let kubernetes = Kubernetes::start(programs.as_ref(), cluster.dir.path(), plugins_off, flags);
        let theirs = cluster.runtime.block_on(async { ask(&kubernetes.server(&cluster).await).await });
        let zipped = GzEncoder::new(File::create(&file).expect("writable"), Compression::best());
        serde_json::to_writer_pretty(std::io::BufWriter::new(zipped), &theirs).expect("writable");
    }
    let recorded = BufReader::new(GzDecoder::new(File::open(file).expect("recorded answers")));
    let theirs: Answers = serde_json::from_reader(recorded).expect("answers");
    (theirs, cluster.runtime.block_on(async { ask(&Server::ours(&cluster).await).await }))
}

/// Holds our answers against theirs; so many may differ in their wording alone.
fn hold(name: &str, theirs: &Answers, ours: &Answers, reworded_max: usize) {
    let listed = std::fs::read_to_string(folder().join("differences.txt")).expect("a list");
    let lines = listed.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": "));
    let listed =
        Vec::from_iter(lines.filter(|(of, _)| of.split(' ').any(|one| one == name)).map(|(_, pattern)| pattern));
    let mut outdated: BTreeSet<&str> = listed.iter().copied().collect();
    let (mut unexplained, mut explained, mut reworded) = (0, 0, 0);
    let unasked = Facts::from(["not asked".to_owned()]);
    for case in theirs.keys().chain(ours.keys()).collect::<BTreeSet<_>>() {
        let [theirs, ours] = [theirs, ours].map(|answers| answers.get(case).unwrap_or(&unasked));
        let (words, mut facts): (Vec<_>, Vec<_>) =
            theirs.symmetric_difference(ours).partition(|fact| fact.starts_with(WORDS));
        let is_other = !facts.is_empty();
        facts.retain(|fact| {
            let excuse = listed.iter().find(|pattern| is_like(&format!("{case} → {fact}"), pattern));
            excuse.map(|pattern| outdated.remove(pattern)).is_none()
        });
        if facts.is_empty() && (is_other || words.is_empty()) {
            explained += usize::from(is_other);
            continue;
        }
        *(if is_other { &mut unexplained } else { &mut reworded }) += 1;
        println!("{} {case}", if is_other { "differs:" } else { "reworded:" });
        for fact in facts.into_iter().chain(words) {
            println!("  {} {fact}", if ours.contains(fact) { "ours  " } else { "theirs" });
        }
    }
    println!("{name}: {} answers, {explained} differ as listed, {reworded} in wording alone", theirs.len());
    assert_eq!(unexplained, 0, "answers differ from kube-apiserver's");
    assert!(outdated.is_empty(), "these differences are no more: {outdated:?}");
    assert!(reworded <= reworded_max, "more answers than before are worded otherwise");
}

/// Whether a text has the pieces of a pattern, which ` … ` parts, in their order.
fn is_like(text: &str, pattern: &str) -> bool {
    pattern.split(" … ").try_fold(text, |rest, piece| Some(rest.split_once(piece)?.1)).is_some()
}
