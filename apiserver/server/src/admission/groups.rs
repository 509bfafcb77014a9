//! The plugins that look at groups of pods, and at the Workloads that these are made from.

use api::resources;
use api::status::Status;
use apiserver_core::admission::{Plugin, check_template, gang};
use apiserver_core::meta;
use apiserver_core::options::{ListOptions, Query};
use serde_json::Value;

use super::find;
use crate::app::App;
use crate::read;
use crate::router::{Target, unknown_path};

const GROUP: &str = "scheduling.k8s.io";
const VERSION: &str = "v1alpha2";

/// Refuses a new group without its template, and a Job that would outgrow its gang or fall short of it.
pub(super) async fn check(app: &App, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    match (target.resource.group, target.resource.name) {
        (GROUP, "podgroups") if old.is_null() && app.admits(Plugin::PodGroupWorkloadExists) => {
            let name = meta::text(new, "/spec/podGroupTemplateRef/workload/workloadName");
            check_template(new, find(app, GROUP, "workloads", &target.namespace, name).await?.as_ref())
        }
        // Nobody could delete a group that isn't served any more.
        ("batch", "jobs")
            if !old.is_null()
                && old["spec"]["parallelism"] != new["spec"]["parallelism"]
                && app.admits(Plugin::JobValidation)
                && !app.config.runtime_config.is_off(GROUP, VERSION) =>
        {
            Box::pin(check_parallelism(app, &target.namespace, old)).await
        }
        _ => Ok(()),
    }
}

async fn check_parallelism(app: &App, namespace: &str, job: &Value) -> Result<(), Status> {
    let named = gang::named_by(job);
    if !named.is_empty() {
        let group = find(app, GROUP, "podgroups", namespace, named).await?;
        return group.map_or(Ok(()), |group| gang::check(job, &group));
    }
    let groups = resources::find(GROUP, VERSION, "podgroups").ok_or_else(unknown_path)?;
    let objection = |stored| {
        let group = read::decode(groups, &stored).ok().filter(|group| gang::is_made_for(group, job))?;
        gang::check(job, &group).err()
    };
    let all = ListOptions::parse(&Query::parse(""), false)?;
    read::pick(app, &Target::of(groups, namespace, ""), &all, objection).await?.pop().map_or(Ok(()), Err)
}
