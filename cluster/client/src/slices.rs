//! An index of EndpointSlices by Service, so that a change of one slice does not need a search through all.

use crate::changes::Change;
use api::ObjectExt;
use api::core::v1::Service;
use api::discovery::v1::EndpointSlice;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Namespace and name of a Service.
pub type ServiceKey = (String, String);

/// Label of a slice with the name of its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Batch period for each endpoint. Updating a Service takes microseconds for each of its endpoints, however few have
/// changed.
const PERIOD_PER_ENDPOINT: Duration = Duration::from_micros(100);
/// Number of endpoints at which the period reaches its maximum of one second, kube-proxy's `minSyncPeriod`.
const MAX_COUNTED_ENDPOINTS: u32 = 10_000;

/// EndpointSlices by Service, then by their own names.
///
/// **Invariant:** it depends only on the last state of each slice (`a_slice_can_change_service_and_be_deleted`).
#[derive(Debug, Default)]
pub struct Slices(BTreeMap<ServiceKey, BTreeMap<Arc<str>, Arc<EndpointSlice>>>);

impl Slices {
    /// Applies a change of the slice `name`. Returns the Services that it affects.
    fn change(
        &mut self,
        name: &Arc<str>,
        old: Option<Arc<EndpointSlice>>,
        new: Option<Arc<EndpointSlice>>,
    ) -> impl Iterator<Item = ServiceKey> + use<> {
        let before = old.as_deref().and_then(service_of_slice);
        if let Some(key) = &before
            && let Some(slices) = self.0.get_mut(key)
        {
            slices.remove(name);
            if slices.is_empty() {
                self.0.remove(key);
            }
        }
        let after = new.as_deref().and_then(service_of_slice);
        if let (Some(key), Some(slice)) = (&after, new) {
            self.0.entry(key.clone()).or_default().insert(name.clone(), slice);
        }
        [before, after].into_iter().flatten()
    }

    /// Applies changes of Services and slices. Returns the affected Services.
    pub fn follow(&mut self, changes: &[Change]) -> BTreeSet<ServiceKey> {
        let services = changes.iter().flat_map(|change| [change.old::<Service>(), change.new::<Service>()]);
        let key = |service: Arc<Service>| (service.namespace().to_owned(), service.name().to_owned());
        let mut concerned: BTreeSet<ServiceKey> = services.flatten().map(key).collect();
        for change in changes {
            concerned.extend(self.change(&change.name, change.old(), change.new()));
        }
        concerned
    }

    /// Returns the time for which to collect changes after an update of these Services, so that the rollout of a large
    /// one takes only a few percent of a core.
    pub fn batch_period(&self, updated: &BTreeSet<ServiceKey>) -> Duration {
        let endpoints: usize =
            updated.iter().flat_map(|key| self.of(key)).map(|slice| api::service::endpoints(slice).len()).sum();
        PERIOD_PER_ENDPOINT * u32::try_from(endpoints).unwrap_or(u32::MAX).min(MAX_COUNTED_ENDPOINTS)
    }

    /// Returns the slices of a Service, in order of name.
    pub fn of(&self, key: &ServiceKey) -> impl Iterator<Item = &EndpointSlice> + Clone {
        self.0.get(key).into_iter().flat_map(|slices| slices.values().map(|slice| &**slice))
    }
}

fn service_of_slice(slice: &EndpointSlice) -> Option<ServiceKey> {
    Some((slice.namespace().to_owned(), slice.labels().get(SERVICE_NAME)?.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;

    /// Returns the key of a Service, and a slice of it with this many endpoints.
    fn slice_of(service: &str, endpoints: usize) -> (ServiceKey, Arc<EndpointSlice>) {
        let metadata = ObjectMeta {
            namespace: Some("default".to_owned()),
            labels: Some([(SERVICE_NAME.to_owned(), service.to_owned())].into()),
            ..ObjectMeta::default()
        };
        let slice =
            EndpointSlice { metadata, endpoints: Some(vec![<_>::default(); endpoints]), ..EndpointSlice::default() };
        (("default".to_owned(), service.to_owned()), Arc::new(slice))
    }

    #[test]
    fn the_batch_period_grows_with_the_endpoints_up_to_a_second() {
        let periods = [10, 3_000, 20_000].map(|count| {
            let (key, slice) = slice_of("a", count);
            let mut slices = Slices::default();
            assert_eq!(slices.change(&"s".into(), None, Some(slice)).count(), 1);
            slices.batch_period(&[key].into()).as_millis()
        });
        assert_eq!(periods, [1, 300, 1_000]);
    }

    #[test]
    fn a_slice_can_change_service_and_be_deleted() {
        let name: Arc<str> = "s".into();
        let (a, first) = slice_of("a", 0);
        let (b, moved) = slice_of("b", 0);
        let mut slices = Slices::default();
        assert!(slices.change(&name, None, Some(first.clone())).eq([a.clone()]));
        assert!(slices.change(&name, Some(first), Some(moved.clone())).eq([a.clone(), b.clone()]));
        assert_eq!((slices.of(&a).count(), slices.of(&b).count()), (0, 1));
        assert!(slices.change(&name, Some(moved), None).eq([b]));
        assert!(slices.0.is_empty());
    }
}
