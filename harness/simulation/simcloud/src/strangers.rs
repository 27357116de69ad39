//! Resources of another cluster in the same account, which must stay untouched.

use crate::{Model, Refusal};
use cloud::{Group, HealthCheck, NewBalancer, NewTargetGroup, NewVolume, Protocol, Tags, tags};

/// The name of the other cluster and of its resources.
const NAME: &str = "stranger";

impl Model {
    /// Adds one resource of each kind for another cluster, without entries in the ledger. Its instance is `i-stranger`,
    /// and its volume `vol-stranger`.
    ///
    /// # Panics
    /// If it is called twice, or during a fault that refuses creations.
    pub fn add_strangers(&mut self, zone: &str) {
        let (cluster, entries) = (std::mem::replace(&mut self.cluster, NAME.to_owned()), self.ledger.len());
        assert!(self.create_one_of_each(zone).is_ok(), "the strangers' requests are valid");
        self.cluster = cluster;
        self.ledger.truncate(entries);
    }

    fn create_one_of_each(&mut self, zone: &str) -> Result<(), Refusal> {
        let name = || NAME.to_owned();
        let tags =
            [(tags::ROLE, "node"), (tags::CLAIM, "default/data"), (tags::SERVICE, "default/web"), (tags::UID, NAME)];
        let tags = || Tags::from(tags.map(|(key, value)| (key.to_owned(), value.to_owned())));
        self.add_group(Group {
            name: name(),
            zone: zone.to_owned(),
            instance_types: self.hidden.instance_types.keys().take(1).cloned().collect(),
            min: 0,
            max: 10,
            desired: 1,
            launch_suspended: false,
            balanced: false,
            template_version: 1,
            members: Vec::new(),
            tags: tags(),
        });
        self.add_instance(NAME, "i-stranger");
        let random_id = self.create_volume(&NewVolume {
            token: name(),
            zone: zone.to_owned(),
            size_gib: 1,
            volume_type: "gp3".to_owned(),
            iops: None,
            throughput: None,
            kms_key: None,
            tags: tags(),
        })?;
        let (id, volumes) = (format!("vol-{NAME}"), &mut self.edit().volumes);
        if let Some(volume) = volumes.remove(&random_id) {
            volumes.insert(id.clone(), cloud::Volume { id, state: cloud::VolumeState::Available, ..volume });
        }
        let security_group = self.create_security_group(NAME, &tags())?;
        self.create_balancer(&NewBalancer { name: name(), internal: false, security_group, tags: tags() })?;
        let (protocol, port) = (Protocol::Tcp, 30080);
        let health_check = HealthCheck { port, path: None };
        self.create_target_group(&NewTargetGroup { name: name(), protocol, port, health_check, tags: tags() }).map(drop)
    }
}
