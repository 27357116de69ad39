//! Requests to containerd's own service of tasks. Source: containerd's definition of `containerd.services.tasks.v1`.

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct KillRequest {
    #[prost(string, tag = "1")]
    pub(crate) container_id: String,
    #[prost(uint32, tag = "3")]
    pub(crate) signal: u32,
    /// True to signal all processes of the container.
    #[prost(bool, tag = "4")]
    pub(crate) all: bool,
}
