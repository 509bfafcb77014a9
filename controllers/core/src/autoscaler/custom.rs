//! Metrics that adapters serve: of each pod, of one object, or of something outside the cluster.

use api::quantity::{Format, Quantity};
use k8s_openapi::api::autoscaling::v2::{MetricSpec, MetricTarget, MetricValueStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Wire;
use serde_json::Value;

use super::usage::{Sample, Use, milli};
use super::{Observed, Proposal, status};
use crate::pods::{phase, ready_since};

pub(super) fn propose(
    observed: &Observed,
    metric: &MetricSpec,
    items: Result<&[Value], &str>,
    current: i32,
) -> Result<Proposal, String> {
    let (name, target) = match (&metric.pods, &metric.object, &metric.external) {
        (Some(source), ..) => (format!("pods metric {}", source.metric.name), &source.target),
        (_, Some(source), _) => {
            (format!("{} metric {}", source.described_object.kind, source.metric.name), &source.target)
        }
        (.., Some(source)) => (format!("external metric {}", source.metric.name), &source.target),
        _ => return Err(format!("unknown metric source type {:?}", metric.type_)),
    };
    let items = items.map_err(|why| format!("unable to get {name}: {why}"))?;
    let values: Option<Vec<i64>> = items.iter().map(|item| milli(item["value"].as_str()?)).collect();
    let values =
        values.filter(|values| !values.is_empty()).ok_or_else(|| format!("no values of {name} were returned"))?;
    let of_pods = items.iter().zip(&values);
    let samples =
        of_pods.filter_map(|(item, value)| Some((item["describedObject"]["name"].as_str()?, Sample::of(*value))));
    let asked = Use { observed, resource: &name, container: None, samples: samples.collect(), current };
    let (replicas, now) = match &metric.pods {
        Some(_) => asked.by_value(target.average_value.as_ref().map_or("", |value| &value.0))?,
        None => by_sum(&asked, values.into_iter().fold(0, i64::saturating_add), target)?,
    };
    Ok(Proposal { replicas, name, status: status::of_metric(metric, now) })
}

/// By one number, in thousandths, that is to be at the target as it is or divided among the pods.
fn by_sum(asked: &Use<'_>, sum: i64, target: &MetricTarget) -> Result<(i32, MetricValueStatus), String> {
    let wanted = target.average_value.as_ref().or(target.value.as_ref());
    let wanted = wanted
        .and_then(|value| milli(&value.0))
        .filter(|milli| *milli > 0)
        .ok_or("the target's value can't be read")?;
    let (times, current) = (sum as f64 / wanted as f64, f64::from(asked.current));
    let shown = |milli: i64| Some(Wire(Quantity::from_milli(milli, Format::DecimalSi).to_string()));
    let mut now = MetricValueStatus::default();
    let (ratio, replicas) = if target.average_value.is_some() {
        now.average_value = shown((sum as f64 / current.max(1.0)).ceil() as i64);
        (times / current, times)
    } else {
        now.value = shown(sum);
        let ready = asked.observed.pods.iter().filter(|pod| phase(pod) == "Running" && ready_since(pod).is_some());
        (times, if asked.current == 0 { times } else { times * ready.count() as f64 })
    };
    Ok((if asked.current > 0 && asked.is_near(ratio) { asked.current } else { replicas.ceil() as i32 }, now))
}
