//! One machine's connection to the model.

use crate::{Model, Refusal};
use cloud::{Balancer, Change, Cloud, Error, Group, Instance, InstanceType, LaunchFailure, Modification};
use cloud::{SecurityGroup, TargetGroup, Volume};
use rt::lock;
use rt::time::{Timestamp, sleep};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum clock skew that AWS accepts in a signature.
const MAX_SKEW: Duration = Duration::from_secs(300);

/// The [`Cloud`] of a simulated host. Requests and responses take time, so a process can die between the two.
///
/// It does not [advance](Model::advance) the model, because a host does not know the true time.
#[derive(Clone, Debug)]
pub struct Client {
    model: Arc<Mutex<Model>>,
    cluster: String,
    instance: String,
}

impl Client {
    /// Connects the machine `instance`, which the model need not know.
    pub fn new(model: Arc<Mutex<Model>>, instance: &str) -> Self {
        let cluster = lock(&model).cluster.clone();
        Self { model, cluster, instance: instance.to_owned() }
    }

    async fn call<T>(
        &self,
        action: &'static str,
        request: impl FnOnce(&mut Model) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let latency = Duration::from_millis(lock(&self.model).random.range(10..150));
        sleep(latency).await;
        let response = self.connect(action).and_then(|()| request(&mut lock(&self.model)));
        sleep(latency).await;
        response
    }

    fn connect(&self, action: &'static str) -> Result<(), Error> {
        let mut model = lock(&self.model);
        if model.resources.instances.get(&self.instance).is_some_and(|instance| model.is_lost(&instance.zone)) {
            return Err(Error::no_response(action, "no route to host"));
        }
        if Duration::from_nanos(Timestamp::now().unix_ns.abs_diff(model.now.unix_ns)) > MAX_SKEW {
            return Err(model.error(action, Refusal("RequestExpired", "the request has expired".to_owned())));
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl Cloud for Client {
    fn cluster(&self) -> &str {
        &self.cluster
    }

    async fn instances(&self) -> Result<Vec<Instance>, Error> {
        self.call("ec2:DescribeInstances", Model::instances).await
    }

    async fn instance(&self, id: &str) -> Result<Option<Instance>, Error> {
        self.call("ec2:DescribeInstances", |model| model.instance(id)).await
    }

    async fn instance_type(&self, name: &str) -> Result<InstanceType, Error> {
        self.call("ec2:DescribeInstanceTypes", |model| model.instance_type(name)).await
    }

    async fn groups(&self) -> Result<Vec<Group>, Error> {
        self.call("autoscaling:DescribeAutoScalingGroups", Model::groups).await
    }

    async fn launch_failure(&self, group: &str) -> Result<Option<LaunchFailure>, Error> {
        self.call("autoscaling:DescribeScalingActivities", |model| model.launch_failure(group)).await
    }

    async fn volumes(&self) -> Result<Vec<Volume>, Error> {
        self.call("ec2:DescribeVolumes", Model::volumes).await
    }

    async fn volume(&self, id: &str) -> Result<Option<Volume>, Error> {
        self.call("ec2:DescribeVolumes", |model| model.volume(id)).await
    }

    async fn modification(&self, volume: &str) -> Result<Option<Modification>, Error> {
        self.call("ec2:DescribeVolumesModifications", |model| model.modification(volume)).await
    }

    async fn balancers(&self) -> Result<Vec<Balancer>, Error> {
        self.call("elasticloadbalancing:DescribeLoadBalancers", Model::balancers).await
    }

    async fn target_groups(&self) -> Result<Vec<TargetGroup>, Error> {
        self.call("elasticloadbalancing:DescribeTargetGroups", Model::target_groups).await
    }

    async fn security_groups(&self) -> Result<Vec<SecurityGroup>, Error> {
        self.call("ec2:DescribeSecurityGroups", Model::security_groups).await
    }

    async fn apply(&self, change: &Change) -> Result<Option<String>, Error> {
        self.call(change.action(), |model| model.apply(change)).await
    }

    async fn spot_notice(&self) -> Result<Option<Timestamp>, Error> {
        Ok(lock(&self.model).spot_notice(&self.instance))
    }
}
