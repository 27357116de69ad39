//! A Service without a selector whose owner writes its EndpointSlices, as a service mesh does. The slices overlap and
//! disagree.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, create, delete};
use crate::random::one_of;
use rt::random::Random;
use serde_json::{Value, json};

const SERVICES: [&str; 2] = ["mesh", "other-mesh"];
const SLICES: [&str; 3] = ["mesh-1", "mesh-2", "mesh-3"];

/// Addresses from a range reserved for documentation, so they are unused.
const ADDRESSES: [&str; 3] = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];

pub(crate) fn routine() -> Routine {
    let first = SERVICES.map(|name| create("services", name, &json!({"ports": [{"name": "http", "port": 80}]})));
    Routine { first: first.into(), action, pause_ms: 200..6_000, last: Vec::new() }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = one_of(random, &SLICES);
    let service = SERVICES[usize::from(random.chance(200))];
    let slice = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": (0..random.below(4)).map(|_| draw_endpoint(random)).collect::<Value>(),
    });
    vec![match random.below(8) {
        0..=2 => ApiWrite::create_object("endpointslices", NAMESPACE, name, slice),
        3..=6 => ApiWrite::patch_object("change", "endpointslices", name, NAMESPACE, slice),
        _ => delete("endpointslices", name, "Background"),
    }]
}

fn draw_endpoint(random: &mut Random) -> Value {
    let (serving, terminating) = (random.chance(700), random.chance(400));
    let conditions = json!({"ready": serving && !terminating, "serving": serving, "terminating": terminating});
    json!({"addresses": [one_of(random, &ADDRESSES)], "conditions": random.chance(850).then_some(conditions)})
}
