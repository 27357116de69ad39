//! Tests of the client, informers and the driver against a mock API server.

mod client;
mod driver;
mod informer;
