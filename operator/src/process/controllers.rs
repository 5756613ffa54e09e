//! When an object is looked at: after a change of its spec or of its parts, and by the clock.
//!
//! Only metadata is watched, and each look reads its object anew. So no decision rests on a cache,
//! and an object that cannot be decoded stops no watch.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::stream::{select, unfold};
use futures::{Stream, StreamExt as _};
use k8s_openapi::api::core::v1::{Namespace, Pod, Secret};
use kube::api::DynamicObject;
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{Predicate as _, WatchStreamExt as _, predicates, watcher};
use kube::{Api, ResourceExt as _};
use parking_lot::Mutex;

use super::metrics::OperatorMetrics;
use crate::api::cell::CellObject;
use crate::api::tenant::{SUSPENDED_LABEL, TENANT_ANNOTATION, TenantObject};
use crate::cell::{self, CELL_LABEL};
use crate::context::Operator;
use crate::objects::{ApiObject, OWNER_LABEL};
use crate::problem::Problem;
use crate::reason::Reason;
use crate::{planes, tenant};

/// Objects of one kind that are looked at together. The others wait, each at most once.
const CONCURRENCY: u16 = 16;

/// A look that hangs is ended then.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Pause after the first failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(250);

pub(crate) async fn run(operator: Arc<Operator>, metrics: Arc<OperatorMetrics>) {
    metrics.is_leader.store(true, Ordering::Relaxed);

    let labelled = |label| watcher::Config::default().labels(label);
    let cell_of = |pod: PartialObjectMeta<Pod>| pod.labels().get(CELL_LABEL).map(|cell| ObjectRef::new(cell));
    let cells = of_kind::<CellObject>(&operator).watches(operator.own_api(), labelled(CELL_LABEL), cell_of);

    let secrets = operator.cluster_api::<PartialObjectMeta<Secret>>();
    let cell_changes = unfold(Arc::clone(&operator), |operator| async {
        operator.cell_changes.notified().await;
        Some(((), operator))
    });
    let job_changes = unfold(Arc::clone(&operator), |operator| async {
        let (namespace, name) = operator.jobs.next_change().await;
        Some((ObjectRef::new(&name).within(&namespace), operator))
    });
    let tenants = of_kind::<TenantObject>(&operator).owns(secrets, labelled(OWNER_LABEL));
    let stores = planes::of_kind(&operator, "DataStore");
    let tenant_of = async |store: DynamicObject| {
        let (namespace, name) = store.annotations().get(TENANT_ANNOTATION)?.split_once('/')?;
        Some(ObjectRef::new(name).within(namespace))
    };

    // Waking is left to the resync, because a tenant that stays idle a little longer does no harm.
    let all_planes = changes_of(planes::of_kind(&operator, planes::PLANE_KIND), "");
    let sleepers = all_planes.filter_map({
        let stores = stores.clone();
        move |plane| planes::store_if_asleep(stores.clone(), plane)
    });
    let store_changes = select(changes_of(stores, OWNER_LABEL), sleepers).filter_map(tenant_of);
    let tenants = tenants.reconcile_all_on(cell_changes).reconcile_on(job_changes).reconcile_on(store_changes);

    let namespaces = changes_of(operator.cluster_api::<PartialObjectMeta<Namespace>>(), SUSPENDED_LABEL);
    tokio::join!(
        namespaces.for_each(async |_| operator.cell_changes.notify_one()),
        drive(cells, cell::reconcile, &operator, &metrics),
        drive(tenants, tenant::reconcile, &operator, &metrics)
    );
}

/// Returns the objects with a label as they change, or all if it is empty. Their kind may be
/// missing, or the role to watch them. The resync then finds the changes, and no other watch is
/// held up.
fn changes_of<K: ApiObject + Send + 'static>(objects: Api<K>, label: &str) -> impl Stream<Item = K> + Send + use<K> {
    let changes = watcher(objects, watcher::Config::default().labels(label)).default_backoff().touched_objects();
    changes.filter_map(|change| ready(change.inspect_err(|error| tracing::debug!(%error, "watch objects")).ok()))
}

fn of_kind<K: ApiObject<DynamicType = ()> + Send + Sync + 'static>(
    operator: &Operator,
) -> Controller<PartialObjectMeta<K>> {
    let (reader, writer) = reflector::store();
    let changes = watcher(operator.cluster_api::<PartialObjectMeta<K>>(), watcher::Config::default());
    let changes = changes.modify(|object| object.managed_fields_mut().clear()).reflect(writer).applied_objects();
    // A new status must not cause another look: usage changes all the time.
    let changes = changes.predicate_filter(predicates::generation.combine(predicates::annotations), Default::default());
    Controller::for_stream(changes, reader).with_config(controller::Config::default().concurrency(CONCURRENCY))
}

/// Runs a controller. `reconcile` returns the longest time until the next look.
async fn drive<K, F>(
    controller: Controller<K>,
    reconcile: fn(Arc<Operator>, Arc<K>) -> F,
    operator: &Arc<Operator>,
    metrics: &Arc<OperatorMetrics>,
) where
    K: ApiObject<DynamicType = ()> + Send + Sync + 'static,
    F: Future<Output = Result<Duration, Problem>> + Send + 'static,
{
    let backoffs = Arc::new(Mutex::new(Backoffs { max: operator.resync, failed: HashMap::new() }));
    let look = |object: Arc<K>, operator| {
        let backoffs = Arc::clone(&backoffs);
        let metrics = Arc::clone(metrics);
        async move {
            let began = Instant::now();
            let reconciled = Problem::catching("reconcile", Box::pin(reconcile(operator, Arc::clone(&object))));
            let outcome = tokio::time::timeout(LOOK_TIMEOUT, reconciled).await;
            let outcome = outcome.unwrap_or_else(|_| Err(Problem::new(Reason::TimedOut, "the next attempt goes on")));

            let kind = K::kind(&()).to_string();
            let name = object.name_any();
            let reason = outcome.as_ref().map_or_else(|problem| problem.reason.as_str(), |_| "OK");
            if let Err(Problem { reason: cause, message }) = &outcome
                && *cause != Reason::Outdated
            {
                tracing::warn!(kind, namespace = object.namespace(), name, reason, message);
            }
            metrics.count(kind, reason, began.elapsed());

            let pause = backoffs.lock().after(object.uid().unwrap_or_default(), outcome.ok());
            // Objects that were created together are spread over time.
            Ok::<_, Infallible>(Action::requeue(pause.mul_f64(rand::random_range(0.8..1.0))))
        }
    };

    let mut results = controller.run(look, |_, never, _| match *never {}, Arc::clone(operator)).boxed_local();
    while let Some(result) = results.next().await {
        if let Err(controller::Error::QueueError(error)) = result {
            tracing::warn!(%error, "watch objects: check that the chart's CRDs and roles are installed");
        }
    }
}

struct Backoffs {
    max: Duration,
    /// The last pause of each failing object and its beginning, by UID.
    failed: HashMap<String, (Duration, Instant)>,
}

impl Backoffs {
    /// Returns the pause after a look. `wanted` is `None` after a failure.
    fn after(&mut self, uid: String, wanted: Option<Duration>) -> Duration {
        let last = self.failed.remove(&uid);
        if let Some(wanted) = wanted {
            return wanted.clamp(BACKOFF_MIN, self.max);
        }

        // Objects that are gone get no further look.
        self.failed.retain(|_, (_, began)| began.elapsed() < self.max * 10);
        let pause = last.map_or(BACKOFF_MIN, |(pause, _)| self.max.min(pause * 2));
        self.failed.insert(uid, (pause, Instant::now()));
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_until_a_look_succeeds() {
        let mut backoffs = Backoffs { max: Duration::from_secs(1), failed: HashMap::new() };
        let looks =
            [("a", None), ("a", None), ("b", None), ("a", None), ("a", None), ("a", Some(Duration::MAX)), ("a", None)];
        let pauses = looks.map(|(uid, wanted)| backoffs.after(uid.to_string(), wanted).as_millis());
        assert_eq!(pauses, [250, 500, 250, 1_000, 1_000, 1_000, 250]);
    }
}
