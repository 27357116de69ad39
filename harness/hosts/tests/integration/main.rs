//! Tests of hosts in namespaces, directly and through Debian's sshd. Most need root.

mod faults;
mod lab;
mod machines;
mod processes;
mod ssh;
