//! The options of a connection as an object, for admission webhooks and policies.

use super::ForwardedRequest;
use crate::answer::discovery::options_of;
use crate::request::route::{Target, split_proxy};
use api::Resource;
use api::resource::Connect;
use serde_json::{Value, json};

/// Returns the kind of a connection's options, and the options. Reading a log is a GET, which has no admission.
pub fn of(target: &Target, connect: Connect, asked: &ForwardedRequest<'_>) -> Option<(Resource, Value)> {
    let (kind, query) = (options_of(&target.resource, connect), asked.query);
    let mut options = match connect {
        Connect::Log => return None,
        Connect::Attach | Connect::Exec => {
            let mut options = json!({"container": query.text("container"), "command": query.all("command")});
            for stream in ["stdin", "stdout", "stderr", "tty"] {
                options[stream] = query.flag(stream).into();
            }
            options
        }
        Connect::PortForward => {
            let ports = query.all("ports").iter().flat_map(|ports| ports.split(','));
            json!({"ports": ports.filter_map(|port| port.parse().ok()).collect::<Vec<u16>>()})
        }
        Connect::Proxy => json!({"path": split_proxy(asked.head.uri.path()).map_or("", |(_, rest)| rest)}),
    };
    options.as_object_mut()?.retain(|_, value| *value != json!(false) && *value != json!("") && *value != json!([]));
    options["apiVersion"] = "v1".into();
    options["kind"] = kind.into();
    Some((Resource::of_body(["", "v1", kind, ""], ""), options))
}
